//! Public types that describe the state of a Raft group.

use crate::{LogPosition, Member};
use stator_item::{NodeId, ReplicaId};
use std::{collections::BTreeMap, time::Duration};

/// This replica's view of its group's current leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    /// The term of this replica's current vote.
    pub term: u64,
    /// The leader of `term`, if this replica knows of one.
    pub leader: Option<Member>,
    /// Whether this replica believes that it is the leader. It may have been deposed without knowing it: see [`Lease`].
    pub leads: bool,
}

/// Maximum factor by which the clock speeds of two nodes may differ. A node multiplies a duration by this factor when
/// it waits for that duration to pass on another node.
pub const CLOCK_RATIO: u32 = 2;

/// Duration of a cache lease, during which another node may serve cached reads on the leader's behalf. It must fit in
/// the leader lease, so a leader that grants such leases sends extra heartbeats.
pub const CACHE_LEASE_DURATION: Duration = Duration::from_millis(200);

/// The leader lease: the right to serve strongly consistent reads without contacting other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    pub term: u64,
    /// Remaining duration of the lease. Always greater than zero.
    pub left: Duration,
}

/// A group's members. While the voters are changing, this includes both the old and the new voters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    pub voters: BTreeMap<ReplicaId, NodeId>,
    pub learners: BTreeMap<ReplicaId, NodeId>,
    /// Position of the log entry that established this membership, if there is one.
    pub position: Option<LogPosition>,
    /// Whether a change of voters is still in progress (joint consensus).
    pub changing: bool,
}

/// The activity level of a replica, which determines whether it exchanges heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    Active,
    Quiescent,
}

/// The leadership, activity and log positions of one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub leadership: Leadership,
    pub activity: Activity,
    /// Index of the last log entry, whether or not it is durable.
    pub last: Option<u64>,
    pub committed: Option<LogPosition>,
    pub applied: Option<LogPosition>,
    /// The applied position of the durable state. After a crash, the replica would restart from here.
    pub durable: Option<LogPosition>,
    /// Position of the last purged entry. The log starts after it.
    pub purged: Option<LogPosition>,
    /// For each other member, the last entry known to be replicated to it. Empty unless this replica is the leader.
    pub followers: BTreeMap<ReplicaId, Option<LogPosition>>,
}

/// A fatal failure of a replica. The node must stop, because its other replicas may have hit the same
/// error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub replica: ReplicaId,
    pub reason: String,
}

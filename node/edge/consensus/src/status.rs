//! The state of a group, as other crates see it.

use crate::{LogPosition, Member};
use stator_item::{NodeId, ReplicaId};
use std::{collections::BTreeMap, time::Duration};

/// Who leads, as this replica knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    /// The term of the vote that this replica holds.
    pub term: u64,
    /// The leader of `term`, if there is one that this replica has heard of.
    pub leader: Option<Member>,
    /// Whether this replica is that leader. It may not know yet that it was deposed: see [`Lease`].
    pub leads: bool,
}

/// By how much nodes' clocks may differ in speed. What one node counts for another lasts so many times as long.
pub const CLOCK_RATIO: u32 = 2;

/// For how long a leader lets other nodes answer reads. Less than its own lease has left between two heartbeats.
pub const LENT_FOR: Duration = Duration::from_millis(200);

/// The leader's right to answer strong reads by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    pub term: u64,
    /// How long it is still good for, from now. Above zero.
    pub left: Duration,
}

/// A group's members. During a change of voters: the old and the new ones together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    pub voters: BTreeMap<ReplicaId, NodeId>,
    pub learners: BTreeMap<ReplicaId, NodeId>,
    /// The entry that made them members, if it is not the state itself.
    pub position: Option<LogPosition>,
    /// Whether the change to these members is still going on.
    pub changing: bool,
}

/// Whether a group exchanges heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    Active,
    Quiescent,
    /// Quiescent for so long that the replica runs no core. The next message starts one.
    Dormant,
}

/// The state of one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub leadership: Leadership,
    pub activity: Activity,
    /// Index of the last entry of the log, durable or not.
    pub last: Option<u64>,
    pub committed: Option<LogPosition>,
    pub applied: Option<LogPosition>,
    /// The position of the durable state: a replica that crashes now starts from here.
    pub durable: Option<LogPosition>,
    /// The log begins after this.
    pub purged: Option<LogPosition>,
    /// For each other member, the last entry known to be in its log, too. Empty unless this replica leads.
    pub followers: BTreeMap<ReplicaId, Option<LogPosition>>,
}

/// A replica whose core died. Its node must stop, as its other replicas may have met the same error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub replica: ReplicaId,
    pub reason: String,
}

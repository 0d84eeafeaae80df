//! A command, and the conditions under which a replica may carry it out.

use stator_item::Timestamp;
use stator_partition::{Command, CommandId, evaluate::Attempt};
use std::{sync::Arc, time::Duration};

/// What a read must see.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub enum Consistency {
    /// Everything that was acknowledged before it began: answered by the leader, under its lease.
    Strong,
    /// Some earlier state, from any replica that has caught up. A replica that is cut off from its group stops
    /// answering within five seconds: a follower needs contact with its leader, and a leader with a majority.
    Eventual,
}

/// A command for one partition.
#[derive(Clone, Debug)]
pub struct Request {
    /// The same in every attempt.
    pub id: CommandId,
    /// When the first attempt was made; ids born below the partition's mark are refused.
    pub birth: Timestamp,
    /// Whether an earlier attempt may have had its effect.
    pub attempt: Attempt,
    /// The epoch of the partition that the sender knows. Refused if it is older than the epoch in the partition's log. It may be newer, as
    /// a change of replicas raises only the catalog's.
    pub epoch: u64,
    /// On this node's elapsed clock.
    pub deadline: Duration,
    /// Writes are always strong.
    pub consistency: Consistency,
    /// Shared by all attempts.
    pub command: Arc<Command>,
}

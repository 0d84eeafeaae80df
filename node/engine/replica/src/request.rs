//! A command, and the conditions under which a replica may execute it.

use stator_commands::{Command, CommandId};
use stator_item::Timestamp;
use stator_partition::evaluate::Attempt;
use std::{sync::Arc, time::Duration};

/// The consistency that a read requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub enum Consistency {
    /// The read sees every write acknowledged before it started. The leader serves it under its lease.
    Strong,
    /// The read may see stale data, from any replica that has caught up. An isolated replica stops serving reads within
    /// five seconds: a follower needs contact with its leader, and a leader with a majority.
    Eventual,
}

/// A command for one partition.
#[derive(Clone, Debug)]
pub struct Request {
    /// Identifies the command. All attempts use the same id.
    pub id: CommandId,
    /// The time of the first attempt. The partition refuses commands that started too long ago (before its low-water
    /// mark).
    pub start_ts: Timestamp,
    /// Whether this is a retry, in which case an earlier attempt may have taken effect.
    pub attempt: Attempt,
    /// The version (epoch) of the partition's routing information that the sender knows. The request is refused if this
    /// is older than the epoch in the partition's log. It may be newer, because a membership change increments the
    /// epoch only in the catalog.
    pub epoch: u64,
    /// The request's deadline, on this node's monotonic clock.
    pub deadline: Duration,
    /// The consistency of a read. Writes are always strongly consistent.
    pub consistency: Consistency,
    /// The command to execute, shared by all attempts.
    pub command: Arc<Command>,
}

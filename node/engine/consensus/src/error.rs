//! Error types of this crate. The variants are distinguished by how the caller should react.

use stator_environment::DiskError;
use stator_item::{NodeId, ReplicaId};

/// A member of a Raft group: its replica ID and the node that hosts it.
pub type Member = (ReplicaId, NodeId);

/// The reason why a proposal failed or has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// This replica is not the leader, and the proposal will never take effect. Retry on the leader, if one is known.
    #[error("this replica is not the leader of its Raft group")]
    NotLeader { leader: Option<Member> },
    /// Leadership was lost while the proposal was in flight. The proposal may or may not be committed later.
    #[error("this replica lost Raft leadership during a write; the write may or may not be committed")]
    Lost,
    /// Too many proposals are in flight, so nothing was proposed. Shed load or retry later.
    #[error("too many writes are waiting for Raft to commit them: retry later")]
    Overloaded,
    /// The payload exceeds `entry_bytes_max`, so nothing was proposed.
    #[error("a proposal of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// The replica was closed or has failed. The other members may still commit the proposal.
    #[error("the replica has stopped")]
    Stopped,
}

/// The error of any group operation other than a proposal.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConsensusError {
    /// Only the leader can perform this operation. Retry on the leader, if one is known.
    #[error("this replica is not the leader of its Raft group")]
    NotLeader { leader: Option<Member> },
    /// The operation did not finish before its timeout. It may still take effect.
    #[error("{0} timed out")]
    TimedOut(&'static str),
    /// Another membership change is in progress. Retry later.
    #[error("another membership change is in progress")]
    Busy,
    /// The call is not valid in the group's current state. The string gives the reason.
    #[error("{0}")]
    Refused(String),
    /// The replica was closed or has failed.
    #[error("the replica has stopped")]
    Stopped,
    #[error(transparent)]
    Disk(#[from] DiskError),
}

//! The errors of this crate, grouped by how the caller can react.

use stator_catalog::CatalogRefusal;
use stator_consensus::ConsensusError;
use stator_environment::DiskError;

/// The error of a failed catalog change.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ChangeError {
    /// The catalog rejected the change. Nothing was modified.
    #[error(transparent)]
    Refused(#[from] CatalogRefusal),
    /// The catalog leader did not respond in time. The change may still be applied.
    #[error("the catalog did not answer in time")]
    DeadlinePassed,
}

/// The reason why a node cannot participate in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// This node is the only voter of the catalog and has lost its Raft log. A replica must not vote without its log.
    #[error(
        "the Raft log of this node is gone, and no other node has the catalog: restore the log files, or start with \
         an empty data directory"
    )]
    LogGone,
    /// The cluster rejected this node.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

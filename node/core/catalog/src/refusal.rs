//! The reasons to refuse a change of the catalog.

use crate::{
    AuthorityRefusal, DaxRefusal, FunctionRefusal, MappingId, RegionRefusal, ScalingResource, TableStatus,
    cluster::name_nodes,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId};
use std::collections::BTreeSet;

/// Why a change was refused. It changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum CatalogRefusal {
    #[error("the cluster was made already")]
    AlreadyInitialised,
    #[error("the cluster is not made yet")]
    NotInitialised,
    #[error("the join token is unknown, used up or has expired")]
    BadJoinToken,
    #[error("there are {max} join secrets already: revoke some, as `stator join-secret list` shows them")]
    JoinTokensMax { max: usize },
    #[error("node {0} does not exist or was removed")]
    NoSuchNode(NodeId),
    #[error("node {id} has started {known} times already, not {shown}: its data directory was copied or rolled back")]
    DirectorySetBack { id: NodeId, known: u64, shown: u64 },
    #[error("the data has format {needed}, this program reads up to {reads}: start the version that wrote it or later")]
    OldProgram { reads: u32, needed: u32 },
    #[error("node {0} has another data directory")]
    OtherDirectory(NodeId),
    #[error("node {0} is the last one and cannot be removed")]
    LastNode(NodeId),
    #[error(
        "node {node} has the only voting replica of partition {partition}: remove it when others have replicas, as `stator status` shows"
    )]
    OnlyVoter { node: NodeId, partition: PartitionId },
    #[error("there are {max} nodes already")]
    NodesMax { max: usize },
    #[error("Table already exists: {0}")]
    TableExists(String),
    #[error("Table: {0} not found")]
    NoSuchTable(String),
    /// The table is being created, updated or deleted.
    #[error("table {name} is busy: {status:?}")]
    TableBusy { name: String, status: TableStatus },
    #[error("the table is protected against deletion")]
    DeletionProtected(String),
    #[error("index {0} does not exist")]
    NoSuchIndex(String),
    /// The text is DynamoDB's.
    #[error("{0}")]
    LimitExceeded(String),
    /// The update does not fit the table. The text is DynamoDB's.
    #[error("{0}")]
    Invalid(String),
    #[error("partition {0} does not exist")]
    NoSuchPartition(PartitionId),
    #[error("partition {partition} is at epoch {current}")]
    StaleEpoch { partition: PartitionId, current: u64 },
    #[error("partition {0} has a plan already")]
    PlanExists(PartitionId),
    #[error("the plan for partition {0} is not a possible one")]
    BadPlan(PartitionId),
    #[error("access key {0} exists already")]
    AccessKeyExists(String),
    #[error("access key {0} does not exist")]
    NoSuchAccessKey(String),
    #[error("there are {max} access keys already")]
    AccessKeysMax { max: usize },
    #[error("there is no such capacity to scale")]
    NothingToScale(ScalingResource),
    #[error("there is no such scalable target")]
    NoSuchTarget(ScalingResource),
    #[error("scalable target {0} does not exist")]
    NoSuchTargetNumber(u64),
    #[error("scaling policy {name} does not exist")]
    NoSuchPolicy { resource: ScalingResource, name: String },
    #[error("event source mapping {0} does not exist")]
    NoSuchMapping(MappingId),
    #[error("event source mapping {0} has the same source and function")]
    MappingExists(MappingId),
    #[error("event source mapping {0} is being changed")]
    MappingBusy(MappingId),
    /// The stream of a new mapping does not exist or is disabled.
    #[error("there is no such stream")]
    NoSuchStream,
    /// The resource has no policy, or another one than expected.
    #[error("there is no such resource policy")]
    NoSuchResourcePolicy,
    #[error("there would be more than {max} tags")]
    TooManyTags { max: usize },
    #[error(transparent)]
    Function(#[from] FunctionRefusal),
    #[error("a replica in another region is being made or deleted")]
    ReplicasBusy,
    #[error(transparent)]
    Region(#[from] RegionRefusal),
    #[error(transparent)]
    Authority(#[from] AuthorityRefusal),
    #[error(transparent)]
    Dax(#[from] DaxRefusal),
    #[error(
        "without node {node}, {} would have no majority of living voters: no answer from {}. Start what is down. What is gone \
         for good is removed before any node that runs; if even that is refused, see `stator recover`",
        if *.partition == PartitionId::CATALOG { "the catalog".to_owned() } else { format!("partition {}", .partition) },
        name_nodes(.silent)
    )]
    NoMajorityLeft { node: NodeId, partition: PartitionId, silent: BTreeSet<NodeId> },
    #[error(transparent)]
    Archive(#[from] crate::archive::ArchiveRefusal),
    #[error(transparent)]
    Export(#[from] crate::export::ExportRefusal),
    #[error(transparent)]
    Import(#[from] crate::import::ImportRefusal),
}

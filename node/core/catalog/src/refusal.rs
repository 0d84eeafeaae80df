//! The errors with which the catalog refuses a change.

use crate::{
    CaRefusal, MappingId, RegionRefusal, ScalingResource, TableStatus,
    cluster::format_nodes,
    section::{Payload, REFUSAL},
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId};
use std::collections::BTreeSet;

pub(crate) fn group_name(partition: PartitionId) -> String {
    if partition == PartitionId::CATALOG { "the catalog".to_owned() } else { format!("partition {partition}") }
}

/// The reason why a catalog change was refused. A refused change has no effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum CatalogRefusal {
    /// The cluster was already bootstrapped.
    #[error("the cluster has already been initialized by its first node")]
    AlreadyInitialised,
    /// The cluster has not been bootstrapped yet.
    #[error("the cluster is not bootstrapped yet")]
    NotInitialised,
    /// The join token is unknown, used up or expired.
    #[error("the join token is unknown, used up or has expired")]
    BadJoinToken,
    /// The limit on unexpired join tokens is reached.
    #[error(
        "the limit of {max} join secrets has been reached: revoke some of those that `stator join-secret list` shows"
    )]
    JoinTokensMax {
        /// The limit.
        max: usize,
    },
    /// The node never joined or was removed.
    #[error("node {0} does not exist or was removed")]
    NoSuchNode(NodeId),
    /// The node's start counter did not increase, so its data directory is a copy or was rolled back.
    #[error(
        "node {id} has started {known} times, but its data directory counts this as start {reported}: the directory \
         is a copy or was rolled back"
    )]
    DirectoryRolledBack {
        /// The node that was refused.
        id: NodeId,
        /// The start counter that the catalog has recorded.
        known: u64,
        /// The start counter that the node has reported.
        reported: u64,
    },
    /// The node's release cannot read the cluster's data format.
    #[error(
        "the cluster uses data format {needed}, but this stator release only supports up to {reads}: upgrade stator \
         on this node"
    )]
    ReleaseTooOld {
        /// The newest format that the node can read.
        reads: u32,
        /// The data format version that the cluster uses, which the node must be able to read.
        needed: u32,
    },
    /// The node's id belongs to a different data directory.
    #[error("node ID {0} belongs to a different data directory: start the node with its original directory")]
    DirectoryMismatch(NodeId),
    /// Removing the node would leave no node to store replicas.
    #[error("node {0} is the last storage node and cannot be removed")]
    LastNode(NodeId),
    #[error(
        "node {node} has the only voting replica of partition {partition}: wait until `stator status` shows \
         replicas on other nodes, then remove it"
    )]
    /// The node has the only voting replica of a partition.
    OnlyVoter {
        /// The node that was to be removed.
        node: NodeId,
        /// The affected partition.
        partition: PartitionId,
    },
    /// The limit on nodes that ever joined is reached.
    #[error("the limit of {max} nodes has been reached")]
    NodesMax {
        /// The limit.
        max: usize,
    },
    /// A table with this name already exists.
    #[error("Table already exists: {0}")]
    TableExists(String),
    /// No table with this name exists.
    #[error("Table: {0} not found")]
    NoSuchTable(String),
    /// The table is being created, updated or deleted.
    #[error("table {name} is busy (status {status:?}): retry when its current operation has finished")]
    TableBusy {
        /// The table name.
        name: String,
        /// The table's current status.
        status: TableStatus,
    },
    /// The named table has deletion protection enabled.
    #[error("the table is protected against deletion")]
    DeletionProtected(String),
    /// The table has no index with this name.
    #[error("index {0} does not exist")]
    NoSuchIndex(String),
    /// A quota would be exceeded. Holds the message for the client, which is DynamoDB's where one exists.
    #[error("{0}")]
    LimitExceeded(String),
    /// The request is not valid for the table's current state. Holds the message for the client, which is DynamoDB's
    /// where one exists.
    #[error("{0}")]
    Invalid(String),
    /// No partition with this id exists.
    #[error("partition {0} does not exist")]
    NoSuchPartition(PartitionId),
    /// The partition has changed since the proposal was made.
    #[error(
        "partition {partition} changed after this request was prepared; its configuration is now at version {current}"
    )]
    StaleEpoch {
        /// The affected partition.
        partition: PartitionId,
        /// The partition's current epoch.
        current: u64,
    },
    /// The partition already has a pending membership change.
    #[error("partition {0} already has a pending membership change")]
    PlanExists(PartitionId),
    /// The proposed membership of the partition is invalid.
    #[error("the planned set of replicas for partition {0} is invalid")]
    BadPlan(PartitionId),
    /// An access key with this id exists and has a different secret.
    #[error("access key {0} already exists")]
    AccessKeyExists(String),
    /// No access key with this id exists.
    #[error("access key {0} does not exist")]
    NoSuchAccessKey(String),
    /// The limit on access keys is reached.
    #[error("the limit of {max} access keys has been reached")]
    AccessKeysMax {
        /// The limit.
        max: usize,
    },
    /// The table or index has no capacity that auto scaling can manage.
    #[error("the table or index has no provisioned capacity for auto scaling to adjust")]
    NothingToScale(ScalingResource),
    /// No scalable target is registered for the resource.
    #[error("the scalable target does not exist")]
    NoSuchTarget(ScalingResource),
    /// No scalable target has this numeric id.
    #[error("scalable target {0} does not exist")]
    NoSuchTargetNumber(u64),
    /// The scalable target has no policy with this name.
    #[error("scaling policy {name} does not exist")]
    NoSuchPolicy {
        /// The capacity that the target manages.
        resource: ScalingResource,
        /// The policy name.
        name: String,
    },
    /// No event source mapping with this id exists.
    #[error("event source mapping {0} does not exist")]
    NoSuchMapping(MappingId),
    /// The event source mapping with this id already connects the same stream and function.
    #[error("event source mapping {0} already connects this stream to this function: update or delete that mapping")]
    MappingExists(MappingId),
    /// A previous change of the event source mapping is still in progress.
    #[error("event source mapping {0} is being changed")]
    MappingBusy(MappingId),
    /// The stream of a new event source mapping does not exist or is disabled.
    #[error("the stream does not exist or is disabled")]
    NoSuchStream,
    /// The resource has no policy, or its policy is not the expected revision.
    #[error("the resource has no policy with the expected revision")]
    NoSuchResourcePolicy,
    /// The resource would have too many tags.
    #[error("the limit of {max} tags would be exceeded")]
    TooManyTags {
        /// The limit.
        max: usize,
    },
    /// A replica of the global table is being created or deleted.
    #[error("a replica in another region is being created or deleted")]
    ReplicasBusy,
    /// A change to the links between regions was refused.
    #[error(transparent)]
    Region(#[from] RegionRefusal),
    /// A rotation of the certificate authority was refused.
    #[error(transparent)]
    Authority(#[from] CaRefusal),
    #[error(
        "without node {node}, {} would have no majority of live voters: no answer from {}. Start the nodes that \
         are down, or remove permanently lost nodes before any running node. If that is also refused, see \
         `stator recover`",
        group_name(*.partition),
        format_nodes(.silent)
    )]
    /// Removing the node would leave a Raft group without a live majority.
    NoMajorityLeft {
        /// The node that was to be removed.
        node: NodeId,
        /// The affected partition.
        partition: PartitionId,
        /// The unresponsive nodes.
        silent: BTreeSet<NodeId>,
    },
    /// A backup or restore request was refused.
    #[error(transparent)]
    Archive(#[from] crate::archive::ArchiveRefusal),
    /// A change to a service's own catalog state (section) was refused. See
    /// [`CatalogRefusal::of`] and [`CatalogRefusal::get`].
    #[error("{0}")]
    Section(
        #[serde(serialize_with = "Payload::encode::<REFUSAL, _>", deserialize_with = "Payload::decode::<REFUSAL, _>")]
        Payload,
    ),
    /// The partition cannot be split or merged now.
    #[error("partition {partition} cannot be split or merged: {reason}")]
    CannotResize {
        /// The affected partition.
        partition: PartitionId,
        /// The reason, and the remedy if there is one.
        reason: String,
    },
    /// The node would store the data of an encrypted cluster in plain files.
    #[error(
        "this cluster is encrypted, so it refuses a node without a master key: start the node with --master-key, or \
         with --encrypted-disks if its disks are encrypted"
    )]
    MasterKeyNeeded,
    /// The membership change would break [the zone rule](crate::placement::Zones).
    #[error(
        "{} would not survive the loss of zone {zone:?}, which would have too many of its voters: choose a node in \
         another zone",
        group_name(*.partition)
    )]
    ZoneMajority {
        /// The affected partition.
        partition: PartitionId,
        /// The zone with too many voters.
        zone: String,
    },
    /// Without the node, the cluster would have too few zones for [the zone rule](crate::placement::Zones).
    #[error(
        "node {0} is the last of its zone, and with two zones the cluster would not survive the loss of one: add a \
         node in a third zone first. To go on with two zones, stop node {0} and then remove it"
    )]
    LastNodeOfZone(NodeId),
}

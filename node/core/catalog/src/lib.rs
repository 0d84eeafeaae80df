//! The cluster's metadata as a pure state machine: nodes, tables, partitions and access keys. Services add their own
//! state as a [`section`].
//!
//! The catalog is the source of truth for names, ids and descriptions. A partition's own Raft log is the source of
//! truth for its hash range, replicas and epoch. The catalog keeps a copy of these three, and replaces it when a higher
//! epoch is reported.
//!
//! [`Catalog::step`] is deterministic: the same changes produce the same catalog on every node. A refused change has no
//! effect. [`placement`] chooses the nodes of new partitions.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod acceleration;
pub mod anti_entropy;
pub mod archive;
pub mod authority;
mod catalog;
pub mod change;
pub mod clone;
pub mod cluster;
pub mod codec;
pub mod decommission;
pub mod deleted_secrets;
pub mod descriptions;
pub mod encryption;
pub mod global_table;
pub mod hold;
pub mod loading;
mod partition_map;
pub mod placement;
pub mod rebuild;
pub mod recovery;
mod refusal;
pub mod region;
pub mod replica_count;
pub mod resize;
pub mod resource_policy;
pub mod routing;
pub mod section;
mod step;
mod stream_tags;
pub mod strong_table;
pub mod sync;
pub mod system_table;
#[doc(hidden)]
pub mod testing;
mod time_scale;

pub use crate::descriptions::{
    ON_DEMAND_WARM,
    job::{JobId, JobIdError},
    mapping, partition, scaling, secret, table,
};
pub use acceleration::{Acceleration, AcceleratorChange, AcceleratorView, ConsistencyLevel};
pub use authority::{CaChange, CaRefusal, CaRotation, CaRotationStep, ClusterKeys, TrustedAuthorities};
pub use catalog::{Catalog, DeletedTable};
pub use change::{
    BillingMode, BillingSpec, CapacityUpdate, Change, ChangeId, GlobalIndexSpec, IndexUpdate, LocalIndexSpec,
    OnDemandLimit, Outcome, Stamp, StreamUpdate, TableSpec, TableUpdate,
};
pub use cluster::{AccessKey, ClusterIdentity, JoinToken, JoinTokenHash, NodeDescription, NodeInfo, NodeState};
pub use codec::{decode_change, encode_change};
pub use decommission::Decommission;
pub use global_table::{GlobalTableChange, ReplicaAction, ReplicaUpdate};
pub use mapping::{MappingId, StartingPosition};
pub use partition::{
    KeySpan, Member, MembershipPlan, MembershipProposal, PartitionDescription, Role, learners, voters,
};
pub use partition_map::{changed_partitions, partitions_on};
pub use placement::{PARTITION_READ_UNITS, PARTITION_WRITE_UNITS, partitions_needed};
pub use recovery::{Recover, Recovery};
pub use refusal::CatalogRefusal;
pub use region::{
    GlobalTable, LinkOrigin, LinkedRegion, REGION_CONTACTS_MAX, REGIONS_MAX, RegionChange, RegionRefusal, RegionToken,
    RegionTokenHash, Regions, ReplicaStatus, TableReplica,
};
pub use replica_count::ReplicaCount;
pub use resize::{ResizeChange, ResizePlan, Resizes};
pub use resource_policy::{ExpectedPolicy, RESOURCE_POLICIES_BYTES_MAX, ResourcePolicy, ResourcePolicyChange};
pub use routing::Routing;
pub use scaling::{
    SCALING_ACTIVITIES_MAX, SCALING_POLICIES_MAX, ScalableDimension, ScalableTarget, ScalingActivity, ScalingCause,
    ScalingChange, ScalingPolicy, ScalingResource, SuspendedState, TargetTracking,
};
pub use secret::Secret;
pub use step::table_units_max;
pub use stream_tags::stream_tags;
pub use system_table::SystemTable;
pub use table::{
    Billing, CapacityKind, ContributorInsights, DistanceFunction, GlobalIndex, IndexProjection, IndexStatus,
    InsightsMode, KeyAttribute, KeySchema, LocalIndex, OnDemandThroughput, STREAM_RETENTION_MS, StreamDescription,
    StreamLabel, StreamStatus, StreamView, TableClass, TableDescription, TableStatus, Throughput, TimeToLive,
    TimeToLiveStatus, VectorSchema,
};
pub use time_scale::TimeScale;

use stator_item::{NodeId, ReplicaId};

/// The id of the node that bootstraps the cluster.
pub const FIRST_NODE: NodeId = NodeId(1);
/// The id of the catalog's initial and at first only replica, which is on [`FIRST_NODE`].
pub const FIRST_REPLICA: ReplicaId = ReplicaId(1);

/// Default limit on the number of tables in a cluster (DynamoDB's quota).
pub const TABLES_MAX: usize = 2_500;
/// Maximum number of tables that are being created, updated or deleted at the same time (DynamoDB's quota).
pub const TABLES_BUSY_MAX: usize = 500;
/// Maximum number of nodes that can ever join a cluster, including nodes that were removed.
pub const NODES_MAX: usize = 10_000;
/// Maximum number of unexpired join tokens.
pub const JOIN_TOKENS_MAX: usize = 1_000;
/// Maximum number of access keys in a cluster.
pub const ACCESS_KEYS_MAX: usize = 5_000;
/// Maximum number of partitions of a new table.
pub const TABLE_PARTITIONS_MAX: u64 = 1_024;
/// The default of [`table_units_max`] (DynamoDB's default quota, see `DescribeLimits`).
pub const TABLE_UNITS_MAX: u64 = 40_000;
/// Maximum number of global secondary indexes per table (DynamoDB's default quota).
pub const GLOBAL_INDEXES_MAX: usize = 20;
/// Maximum number of vector indexes per table (DynamoDB's default quota).
pub const VECTOR_INDEXES_MAX: usize = 5;
/// Maximum number of non-key attributes projected into all of a table's secondary indexes. An attribute in two indexes
/// counts twice.
pub const INCLUDED_ATTRIBUTES_MAX: usize = 100;
/// Maximum `Timeout` of a function in seconds (Lambda's quota). Derive each limit that must outlast an invocation from
/// it.
pub const FUNCTION_TIMEOUT_S_MAX: u64 = 1_800;

pub(crate) fn done_if(changed: bool) -> Outcome {
    if changed { Outcome::Done } else { Outcome::Unchanged }
}

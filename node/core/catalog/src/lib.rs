//! The cluster's metadata as a pure state machine: nodes, tables, partitions, access keys, event source mappings.
//!
//! The catalog decides names, ids and descriptions. A partition's own log decides its range, replicas and epoch; the catalog has a copy, in
//! which a higher epoch wins.
//!
//! [`Catalog::step`] is deterministic: the same changes give the same catalog on every node. A refused change changes nothing.
//! [`placement`] proposes where replicas should be, and changes nothing.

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
pub mod export;
pub mod function;
pub mod global_table;
pub mod import;
mod job;
pub mod loading;
pub mod mapping;
pub mod partition;
pub mod placement;
pub mod recovery;
mod refusal;
pub mod region;
pub mod resource_policy;
pub mod routing;
pub mod scaling;
pub mod secret;
mod step;
pub mod system_table;
pub mod table;

pub use acceleration::{
    Accelerated, Acceleration, AcceleratorChange, DaxChange, DaxCluster, DaxClusterUpdate, DaxDeed, DaxEvent, DaxKind,
    DaxParameterGroup, DaxRefusal, DaxResource, DaxResources, DaxSubnetGroup, DaxUpdate, Promise,
};
pub use authority::{Authorities, AuthorityChange, AuthorityRefusal, ClusterKeys, Renewal, RenewalStep};
pub use catalog::{Catalog, DeletedTable};
pub use change::{
    BillingMode, BillingSpec, CapacityUpdate, Change, ChangeId, GlobalIndexSpec, IndexUpdate, LocalIndexSpec,
    OnDemandLimit, Outcome, Stamp, StreamUpdate, TableSpec, TableUpdate,
};
pub use cluster::{AccessKey, ClusterIdentity, JoinToken, JoinTokenHash, NodeDescription, NodeInfo, NodeState};
pub use codec::{decode_change, encode_change};
pub use decommission::Decommission;
pub use function::{
    Alias, AliasUpdate, CODE_STORAGE_BYTES_MAX, CONCURRENCY_MAX, EventInvokeConfig, EventInvokeConfigUpdate,
    FUNCTION_TAGS_MAX, FUNCTIONS_BYTES_MAX, Function, FunctionChange, FunctionChangeKind, FunctionCode,
    FunctionConfiguration, FunctionId, FunctionRefusal, FunctionSpec, FunctionUpdate, FunctionVersion, LATEST,
    LoggingConfig, POLICY_BYTES_MAX, Policy, ResolvedQualifier, UNRESERVED_CONCURRENCY_MIN, UPLOAD_AGE_MS_MAX,
    UploadedCode,
};
pub use global_table::{GlobalTableChange, ReplicaAction, ReplicaUpdate};
pub use job::{JobId, JobIdError};
pub use mapping::{
    Destination, MAPPINGS_MAX, MAPPINGS_OF_STREAM_MAX, Mapping, MappingChange, MappingId, MappingSettings,
    MappingState, ProcessingResult, StartingPosition,
};
pub use partition::{
    Member, MembershipPlan, MembershipProposal, PartitionDescription, Role, TokenRange, learners, voters,
};
pub use placement::{PARTITION_READ_UNITS, PARTITION_WRITE_UNITS, partitions_needed};
pub use recovery::{Recover, Recovery};
pub use refusal::CatalogRefusal;
pub use region::{
    GlobalTable, Introduction, LinkedRegion, REGION_CONTACTS_MAX, REGIONS_MAX, RegionChange, RegionRefusal,
    RegionToken, RegionTokenHash, Regions, ReplicaStatus, TableReplica,
};
pub use resource_policy::{ExpectedPolicy, RESOURCE_POLICIES_BYTES_MAX, ResourcePolicy, ResourcePolicyChange};
pub use routing::Routing;
pub use scaling::{
    SCALING_ACTIVITIES_MAX, SCALING_POLICIES_MAX, SCALING_TAGS_MAX, ScalableDimension, ScalableTarget, ScalingActivity,
    ScalingCause, ScalingChange, ScalingPolicy, ScalingResource, SuspendedState, TargetTracking,
};
pub use secret::Secret;
pub use system_table::SystemTable;
pub use table::{
    Billing, CapacityKind, ContributorInsights, DistanceFunction, GlobalIndex, IndexProjection, IndexStatus,
    InsightsMode, KeyAttribute, KeySchema, LocalIndex, OnDemandThroughput, STREAM_RETENTION_MS, StreamDescription,
    StreamLabel, StreamStatus, StreamView, TableClass, TableDescription, TableStatus, Throughput, TimeToLive,
    TimeToLiveStatus, VectorSchema,
};

use stator_item::{NodeId, ReplicaId};

/// The node that makes the cluster.
pub const FIRST_NODE: NodeId = NodeId(1);
/// The catalog's replica on [`FIRST_NODE`], which is its only one at first.
pub const FIRST_REPLICA: ReplicaId = ReplicaId(1);

/// Most tables of a cluster unless a setting says otherwise, DynamoDB's quota.
pub const TABLES_MAX: usize = 2_500;
/// Most tables that are being created, updated or deleted at once, DynamoDB's quota.
pub const TABLES_BUSY_MAX: usize = 500;
/// Most nodes that ever joined.
pub const NODES_MAX: usize = 10_000;
/// Most join tokens that have not expired.
pub const JOIN_TOKENS_MAX: usize = 1_000;
/// Most access keys.
pub const ACCESS_KEYS_MAX: usize = 5_000;
/// Most partitions that a table starts with.
pub const TABLE_PARTITIONS_MAX: u64 = 1_024;
/// Most read and write units a second of one table, DynamoDB's default quota (`DescribeLimits`).
pub const TABLE_UNITS_MAX: u64 = 40_000;
/// Warm throughput with which an on-demand table or index begins.
pub const ON_DEMAND_WARM: Throughput = Throughput { read_units: 12_000, write_units: 4_000 };
/// Most global secondary indexes of a table, DynamoDB's default quota.
pub const GLOBAL_INDEXES_MAX: usize = 20;
/// Most vector indexes of a table, DynamoDB's default quota.
pub const VECTOR_INDEXES_MAX: usize = 5;
/// Most attributes that all global and local secondary indexes of a table may include; one in two indexes counts twice.
pub const INCLUDED_ATTRIBUTES_MAX: usize = 100;

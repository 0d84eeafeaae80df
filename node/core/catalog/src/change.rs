//! Changes of the catalog, and their outcomes.

use crate::{
    acceleration::AcceleratorChange,
    archive::{ArchiveChange, RestoreChange},
    authority::AuthorityChange,
    cluster::{ClusterIdentity, JoinTokenHash, NodeInfo},
    function::{Function, FunctionChange},
    import::{ImportChange, bulk::BulkChange},
    loading::NewTable,
    mapping::{Mapping, MappingChange},
    partition::{Member, MembershipPlan, MembershipProposal},
    region::RegionChange,
    resource_policy::ResourcePolicyChange,
    scaling::ScalingChange,
    secret::Secret,
    system_table::SystemTable,
    table::{
        IndexProjection, InsightsMode, KeyAttribute, KeySchema, OnDemandThroughput, StreamView, TableClass,
        TableDescription, Throughput, VectorSchema,
    },
};
use serde::{Deserialize, Serialize};
use stator_item::{KeyType, NodeId, PartitionId, ReplicaId, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// What the catalog's leader adds to a change when it proposes it, so that the change has the same outcome on every node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// Milliseconds since 1970.
    pub now_ms: u64,
}

/// A random id, the same for all attempts at one change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeId(pub u128);

/// One change of the catalog. Sent twice, it changes nothing or is refused the second time; see [`Change::Once`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// The first start of the first node, which becomes [`FIRST_NODE`](crate::FIRST_NODE).
    InitCluster {
        identity: ClusterIdentity,
        node: NodeInfo,
    },
    /// A node joins; the same directory gets the same id again.
    AddNode {
        node: NodeInfo,
        /// `None` lets any node join, as in the simulation.
        token: Option<JoinTokenHash>,
    },
    /// A node has started again.
    UpdateNode {
        id: NodeId,
        node: NodeInfo,
    },
    /// Removes a node at once, whatever becomes of its groups. For clusters whose format does not have `Decommission` yet.
    RemoveNode {
        id: NodeId,
    },
    AddJoinToken {
        token: JoinTokenHash,
        /// Milliseconds since 1970.
        expires_ms: u64,
        /// How many nodes may join with it; `None`: any number.
        nodes_max: Option<u64>,
    },
    RemoveJoinToken {
        token: JoinTokenHash,
    },
    CreateTable {
        table: Box<TableSpec>,
        /// A setting that overrides what DynamoDB would give.
        partitions: Option<u64>,
        /// A setting that overrides [`TABLES_MAX`](crate::TABLES_MAX).
        tables_max: Option<u64>,
        /// Nodes that do not answer. They get replicas only if there are too few others.
        avoid: Vec<NodeId>,
    },
    UpdateTable {
        name: String,
        update: Box<TableUpdate>,
        /// For a new index, as in `CreateTable`.
        partitions: Option<u64>,
        avoid: Vec<NodeId>,
    },
    DeleteTable {
        name: String,
    },
    /// All partitions of the table have applied the description of that version.
    TableReady {
        id: TableId,
        version: u64,
    },
    /// All partitions of the table are closed, so its name is free.
    TableDeleted {
        id: TableId,
    },
    /// Tags to set, and the names of those to remove.
    ChangeTags {
        table: String,
        set: BTreeMap<String, String>,
        remove: Vec<String>,
    },
    /// Contributor Insights of a table or of one of its global indexes; `None`: disabled.
    ChangeInsights {
        table: String,
        index: Option<String>,
        mode: Option<InsightsMode>,
    },
    /// UpdateTimeToLive.
    ChangeTimeToLive {
        table: String,
        attribute: String,
        enabled: bool,
        /// A setting that allows a change within an hour of the last one.
        at_any_time: bool,
    },
    /// All partitions of the table have taken over the change that was made at `changed_ms`.
    TimeToLiveReady {
        table: TableId,
        changed_ms: u64,
    },
    /// Plans other members for a partition.
    PlanMembers(MembershipProposal),
    /// Removes the plan of that epoch. Only programs before format 4 ask for this: nothing orders it with the group's changes.
    DropPlan {
        partition: PartitionId,
        epoch: u64,
    },
    /// The partition's group has reached its target, which ends the plan. `epoch` follows the plan's. A late message is ignored.
    MembersChanged {
        partition: PartitionId,
        epoch: u64,
        members: Vec<Member>,
    },
    /// A replica has lost its data or may have forgotten a vote. It is replaced by one with another id.
    ReplicaLost {
        replica: ReplicaId,
    },
    CreateAccessKey {
        id: String,
        secret: Secret<Arc<str>>,
        description: String,
        /// Made by the cluster's first start.
        is_root: bool,
    },
    SetAccessKeyDisabled {
        id: String,
        disabled: bool,
    },
    DeleteAccessKey {
        id: String,
    },
    /// Makes the change at most once, however many attempts arrive. Further attempts get the first one's outcome.
    Once {
        id: ChangeId,
        change: Box<Change>,
    },
    /// The index has all items that the table had when the index was created.
    IndexBackfilled {
        table: TableId,
        index: TableId,
    },
    /// All partitions of the index are closed.
    IndexDeleted {
        table: TableId,
        index: TableId,
    },
    /// Removes the streams of a table, which may be deleted, that were disabled a day before `now_ms`.
    ForgetStreams {
        table: TableId,
        /// Not the stamp's time, as the leader's wall clock may be wrong. `u64::MAX` removes a deleted table early.
        now_ms: u64,
    },
    /// Application Auto Scaling.
    Scaling(ScalingChange),
    /// Creates a system table unless it exists.
    CreateSystemTable {
        table: SystemTable,
        avoid: Vec<NodeId>,
    },
    Function(Box<FunctionChange>),
    /// Event source mappings.
    Mapping(Box<MappingChange>),
    /// PutResourcePolicy and DeleteResourcePolicy.
    ResourcePolicy(Box<ResourcePolicyChange>),
    GlobalTable(Box<crate::GlobalTableChange>),
    /// Links with other clusters.
    Region(Box<RegionChange>),
    /// Replaces the cluster's certificate authority.
    Authority(AuthorityChange),
    Accelerator(AcceleratorChange),
    Decommission(crate::Decommission),
    Recover(Box<crate::Recover>),
    Archive(Box<ArchiveChange>),
    Export(Box<crate::export::ExportChange>),
    Import(Box<ImportChange>),
    Bulk(Box<BulkChange>),
    /// Has the group go back to the partition's members or, if it is to go back, to the plan's again. Ignored if the plan has another epoch.
    ReversePlan {
        partition: PartitionId,
        epoch: u64,
    },
    /// Makes this cluster a clone: see [`crate::clone`].
    ResetIdentity(crate::clone::NewIdentity),
}

impl From<ArchiveChange> for Change {
    fn from(change: ArchiveChange) -> Change {
        Change::Archive(Box::new(change))
    }
}

impl Change {
    /// The first format of a cluster whose nodes can all read the change in their log.
    pub fn format(&self) -> u32 {
        match self {
            Change::Accelerator(AcceleratorChange::ClearAttributeLists(_)) => 5,
            Change::GlobalTable(change) if matches!(**change, crate::GlobalTableChange::AntiEntropy { .. }) => 5,
            Change::Accelerator(_) => 2,
            Change::Archive(change) if change.is_safeguard() => crate::archive::SAFEGUARDS_FORMAT,
            Change::Archive(_)
            | Change::Export(_)
            | Change::Import(_)
            | Change::Bulk(_)
            | Change::ReversePlan { .. } => 4,
            Change::ResetIdentity(_) => 5,
            _ => 0,
        }
    }

    /// The table that the change makes in order to load it.
    pub fn new_table(&mut self) -> Option<&mut NewTable> {
        match self {
            Change::Archive(change) => match &mut **change {
                ArchiveChange::Restore(RestoreChange::Begin { table, .. }) => Some(table),
                _ => None,
            },
            Change::Import(change) => match &mut **change {
                ImportChange::Start { table, .. } => Some(table),
                ImportChange::Step(..) => None,
            },
            _ => None,
        }
    }

    /// Wraps the change in [`Change::Once`] if a second attempt would be refused or change something again.
    pub fn once(self, id: ChangeId) -> Change {
        match self {
            Change::Archive(ref change) if !change.needs_once() => self,
            Change::Import(ref change) if matches!(**change, ImportChange::Step(..)) => self,
            Change::Bulk(ref change) if matches!(**change, BulkChange::Step(..)) => self,
            Change::Archive(_)
            | Change::Import(_)
            | Change::Bulk(_)
            | Change::CreateTable { .. }
            | Change::UpdateTable { .. }
            | Change::DeleteTable { .. }
            | Change::ChangeTimeToLive { .. }
            | Change::PlanMembers(_)
            | Change::DeleteAccessKey { .. }
            | Change::Recover(_)
            | Change::Function(_)
            | Change::Mapping(_)
            | Change::ResourcePolicy(_)
            | Change::Accelerator(AcceleratorChange::Dax(_))
            | Change::GlobalTable(_) => Change::Once { id, change: Box::new(self) },
            Change::InitCluster { .. }
            | Change::Export(_)
            | Change::AddNode { .. }
            | Change::UpdateNode { .. }
            | Change::RemoveNode { .. }
            | Change::Decommission(_)
            | Change::AddJoinToken { .. }
            | Change::RemoveJoinToken { .. }
            | Change::TableReady { .. }
            | Change::TableDeleted { .. }
            | Change::ChangeTags { .. }
            | Change::ChangeInsights { .. }
            | Change::TimeToLiveReady { .. }
            | Change::DropPlan { .. }
            | Change::ReversePlan { .. }
            | Change::MembersChanged { .. }
            | Change::ReplicaLost { .. }
            | Change::CreateAccessKey { .. }
            | Change::SetAccessKeyDisabled { .. }
            | Change::IndexBackfilled { .. }
            | Change::IndexDeleted { .. }
            | Change::ForgetStreams { .. }
            | Change::Scaling(_)
            | Change::CreateSystemTable { .. }
            | Change::Region(_)
            | Change::Authority(_)
            | Change::ResetIdentity(_)
            | Change::Accelerator(AcceleratorChange::Accelerate { .. } | AcceleratorChange::AddNode { .. })
            | Change::Accelerator(AcceleratorChange::ClearAttributeLists(_))
            | Change::Once { .. } => self,
        }
    }
}

/// A CreateTable request, checked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableSpec {
    pub name: String,
    pub key: KeySchema,
    pub local_indexes: Vec<LocalIndexSpec>,
    pub billing: BillingSpec,
    /// 0 where the request names none.
    pub warm_throughput: Throughput,
    pub class: TableClass,
    pub deletion_protection: bool,
    pub sse: bool,
    pub tags: BTreeMap<String, String>,
    pub global_indexes: Vec<GlobalIndexSpec>,
    pub stream: Option<StreamView>,
    pub settings_replication: Option<bool>,
    pub resource_policy: Option<Arc<str>>,
}

impl TableSpec {
    /// A table with a string hash key and no optional features.
    pub fn plain(name: &str, hash: &str, billing: BillingSpec) -> TableSpec {
        TableSpec {
            name: name.to_owned(),
            key: KeySchema { hash: KeyAttribute { name: hash.to_owned(), key_type: KeyType::String }, range: None },
            local_indexes: Vec::new(),
            billing,
            warm_throughput: Throughput::default(),
            class: TableClass::Standard,
            deletion_protection: false,
            sse: false,
            tags: BTreeMap::new(),
            global_indexes: Vec::new(),
            stream: None,
            settings_replication: None,
            resource_policy: None,
        }
    }
}

/// A new global secondary index or vector index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GlobalIndexSpec {
    pub name: String,
    pub hash: Vec<KeyAttribute>,
    pub range: Vec<KeyAttribute>,
    pub vector: Option<VectorSchema>,
    pub projection: IndexProjection,
    /// Must fit the table's billing mode.
    pub capacity: CapacityUpdate,
}

/// New capacity of a global index. `None` leaves a member as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CapacityUpdate {
    pub throughput: Option<Throughput>,
    pub on_demand_read: Option<OnDemandLimit>,
    pub on_demand_write: Option<OnDemandLimit>,
    pub warm_read_units: Option<u64>,
    pub warm_write_units: Option<u64>,
}

/// One of `GlobalSecondaryIndexUpdates` or `VectorIndexUpdates`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IndexUpdate {
    Create(GlobalIndexSpec),
    Update { name: String, capacity: CapacityUpdate },
    Delete { name: String },
    DeleteVector { name: String },
}

/// A new local secondary index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalIndexSpec {
    pub name: String,
    pub range: KeyAttribute,
    pub projection: IndexProjection,
}

/// `BillingMode` of a new table, with its throughput.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BillingSpec {
    OnDemand { throughput: Option<OnDemandThroughput> },
    Provisioned { throughput: Throughput },
}

/// `BillingMode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BillingMode {
    OnDemand,
    Provisioned,
}

/// An UpdateTable request, checked. `None` leaves a member as it is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableUpdate {
    pub billing_mode: Option<BillingMode>,
    pub throughput: Option<Throughput>,
    pub on_demand_read: Option<OnDemandLimit>,
    pub on_demand_write: Option<OnDemandLimit>,
    pub warm_read_units: Option<u64>,
    pub warm_write_units: Option<u64>,
    pub class: Option<TableClass>,
    pub deletion_protection: Option<bool>,
    /// `SSESpecification`: whether it is `Enabled`.
    pub sse: Option<bool>,
    pub indexes: Vec<IndexUpdate>,
    pub stream: Option<StreamUpdate>,
    pub settings_replication: Option<bool>,
}

/// `StreamSpecification` of UpdateTable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamUpdate {
    Enable(StreamView),
    Disable,
}

impl TableUpdate {
    /// The members that an index's update has, too.
    pub fn capacity(&self) -> CapacityUpdate {
        let TableUpdate { throughput, on_demand_read, on_demand_write, warm_read_units, warm_write_units, .. } = *self;
        CapacityUpdate { throughput, on_demand_read, on_demand_write, warm_read_units, warm_write_units }
    }
}

impl CapacityUpdate {
    /// The requested warm throughput; 0 where none is requested.
    pub fn warm_throughput(&self) -> Throughput {
        let units = |requested: Option<u64>| requested.unwrap_or_default();
        Throughput { read_units: units(self.warm_read_units), write_units: units(self.warm_write_units) }
    }

    /// The requested on-demand limits; 0 where none is requested.
    pub fn on_demand_limits(&self) -> Throughput {
        let units = |requested: Option<OnDemandLimit>| match requested {
            Some(OnDemandLimit::Units(units)) => units,
            Some(OnDemandLimit::Unlimited) | None => 0,
        };
        Throughput { read_units: units(self.on_demand_read), write_units: units(self.on_demand_write) }
    }
}

/// One member of `OnDemandThroughput`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OnDemandLimit {
    /// -1 on the wire.
    Unlimited,
    Units(u64),
}

/// The outcome of a change that was not refused.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The catalog was as the change would make it.
    Unchanged,
    Done,
    /// The id of the node that joined, now or earlier.
    Node(NodeId),
    /// The table after the change.
    Table(Arc<TableDescription>),
    Planned(MembershipPlan),
    /// The function after the change.
    Function(Arc<Function>),
    /// The mapping after the change.
    Mapping(Arc<Mapping>),
    /// The revision of the new or the removed resource policy.
    ResourcePolicy {
        revision: u64,
    },
    /// The backup, export, import or bulk operation that was begun.
    Job(crate::JobId),
    /// The export that was started, now or by an earlier request with the same token.
    Export(Arc<crate::export::Export>),
}

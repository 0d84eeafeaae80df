//! The catalog's state and its lookup methods. Only [`step`](Catalog::step) changes the state.

use crate::{
    acceleration::Acceleration,
    authority::{CaRotation, PreviousCa},
    change::{ChangeId, Outcome},
    cluster::{AccessKeys, ClusterIdentity, JoinToken, JoinTokenHash, NodeDescription, NodeState},
    global_table::settings::{ReplicaSettings, SettingVersions, SharedSettings},
    partition::{Member, MembershipPlan, PartitionDescription},
    partition_map::Placement,
    region::{GlobalTable, LinkedRegion, RegionToken, RegionTokenHash, Regions, TableReplica, UnlinkedRegion},
    resource_policy::ResourcePolicies,
    routing::Routing,
    scaling::{ScalableDimension, ScalableTarget, ScalingResource},
    section::Payload,
    stream_tags::StreamTags,
    strong_table::StrongTables,
    system_table::SystemTable,
    table::{ContributorInsights, InsightsMode, StreamDescription, StreamLabel, TableDescription, TableStatus},
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId, RegionId, ReplicaId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

/// The last assigned id of each kind. Ids only increase, so none is reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LastIds {
    pub node: NodeId,
    pub table: TableId,
    pub partition: PartitionId,
    pub replica: ReplicaId,
    /// The last id of a scalable target, scaling policy or scaling activity. These share one counter.
    pub scaling: u64,
    /// See [`Catalog::last_function_id`].
    pub function: u64,
    /// The last assigned revision of a resource policy.
    pub resource_policy: u64,
}

/// A deleted table whose streams can still be read. Its partitions hold only their change logs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeletedTable {
    /// The table's last description.
    pub description: Arc<TableDescription>,
    /// The time of the deletion, in milliseconds since 1970.
    pub deleted_ms: u64,
}

/// The cluster's metadata. Clones share the table and partition descriptions through `Arc`.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Catalog {
    /// A counter that increases with every change applied to the catalog.
    pub(crate) revision: u64,
    /// The newest format of stored and transmitted data that all nodes can read. Never decreases.
    pub(crate) format: u32,
    pub(crate) identity: Option<ClusterIdentity>,
    pub(crate) last_ids: LastIds,
    pub(crate) tables: BTreeMap<TableId, Arc<TableDescription>>,
    pub(crate) access_keys: AccessKeys,
    /// The outcomes of recent [`Change::Once`](crate::Change::Once) changes, oldest first, for deduplicating retries.
    pub(crate) recent_outcomes: VecDeque<(ChangeId, Outcome)>,
    /// Deleted tables whose streams can still be read.
    pub deleted_tables: BTreeMap<TableId, DeletedTable>,
    /// The state of the anti-entropy passes, which compare global tables between regions.
    pub anti_entropy: crate::anti_entropy::AntiEntropy,
    /// The metadata of backups, point-in-time recovery and restores.
    pub archive: Arc<crate::archive::Inventory>,
    /// The state that protects backups from wrong clocks.
    pub archive_clocks: crate::archive::Clocks,
    /// The random id of each node's running process. The backup archive's lease file lists the ids that may write to
    /// the archive.
    pub archive_sessions: BTreeMap<NodeId, u64>,
    /// See [`last_secret_deletion`](crate::deleted_secrets::last_secret_deletion).
    pub(crate) last_secret_deletion: u64,
    pub(crate) membership: Membership,
    pub(crate) ca: CaState,
    pub(crate) per_table: PerTable,
    pub(crate) placement: Placement,
    pub(crate) replication: Replication,
    pub(crate) derived: Derived,
    /// The catalog state that services such as Lambda own, by each service's section number. Empty states are omitted.
    pub(crate) sections: BTreeMap<u8, Payload>,
}

/// The cluster's nodes, and the records of joining and leaving.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Membership {
    pub nodes: BTreeMap<NodeId, NodeDescription>,
    pub join_tokens: BTreeMap<JoinTokenHash, JoinToken>,
    /// Cache-only nodes, which store no replicas.
    pub accelerators: BTreeSet<NodeId>,
    /// Nodes that are being decommissioned. Each is removed as soon as it has no replicas.
    pub leaving: BTreeSet<NodeId>,
    /// The end of the last maintenance [hold](crate::hold), in milliseconds since 1970.
    pub hold_until_ms: Option<u64>,
    /// See [`recent_rebuilds`](crate::rebuild::recent_rebuilds).
    pub rebuilds: BTreeMap<NodeId, BTreeMap<u64, u64>>,
    /// Past recoveries from a lost majority (`stator recover`), oldest first.
    pub recoveries: Vec<crate::Recovery>,
    /// See [`history_hash`](crate::recovery::history_hash).
    pub history_hash: u64,
}

/// The state of certificate authority (CA) rotation. The current CA is not stored here, but in the cluster's identity.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct CaState {
    /// The version of the set of trusted certificate authorities (CAs). Increases with each step of a CA rotation.
    pub version: u64,
    pub rotation: Option<CaRotation>,
    pub previous: Option<PreviousCa>,
}

/// State that belongs to a table or index but is not part of its description, because partitions do not need it.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct PerTable {
    /// Contributor Insights settings, by the id of the table or global index.
    pub insights: BTreeMap<TableId, ContributorInsights>,
    pub resource_policies: ResourcePolicies,
    pub stream_tags: StreamTags,
    /// The times at which each table recently switched to on-demand billing, in milliseconds since 1970, oldest first.
    /// Only a few switches per day are allowed.
    pub on_demand_switches: BTreeMap<TableId, Vec<u64>>,
    pub scalable_targets: BTreeMap<ScalableDimension, ScalableTarget>,
    /// The read cache settings of tables that do not use the defaults.
    pub accelerations: BTreeMap<TableId, Acceleration>,
    /// The tables whose [`ReplicaCount`](crate::ReplicaCount) is five.
    pub five_replicas: BTreeSet<TableId>,
    /// Tables that a restore or an import is still loading with items.
    pub loading: BTreeSet<TableId>,
    /// The loading tables whose partitions are built from files.
    pub builds: BTreeMap<TableId, Arc<crate::loading::Builds>>,
}

/// The links with other regions, and the tables that are replicated to them.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Replication {
    /// The other clusters (regions) that this cluster is linked with.
    pub regions: BTreeMap<RegionId, LinkedRegion>,
    /// The secret tokens that allow other clusters to link with this one, keyed by the token's SHA-256 hash.
    pub region_tokens: BTreeMap<RegionTokenHash, RegionToken>,
    pub unlinked_regions: BTreeMap<RegionId, UnlinkedRegion>,
    /// The replication metadata of global tables, which are tables with replicas in other regions.
    pub global_tables: BTreeMap<TableId, Arc<GlobalTable>>,
    /// For each global table, the versions of the settings that it has adopted from other regions.
    pub adopted_settings: BTreeMap<TableId, SettingVersions>,
    /// For each global table, the region-specific setting overrides that were last applied in this region.
    pub applied_overrides: BTreeMap<TableId, ReplicaSettings>,
    /// Global tables whose replica in this region may be disassociated, which turns it into a standalone table.
    pub disassociable: BTreeSet<TableId>,
    /// Global tables whose replica in this region is being deleted without ever having been ACTIVE.
    pub cancelled_replicas: BTreeSet<TableId>,
    /// Records of this region's global table replicas that were deleted or never created, oldest first. They are kept
    /// so that other regions learn of the removal, and so that a stale update does not recreate the table.
    pub former_replicas: VecDeque<(u128, TableReplica)>,
    pub strong: StrongTables,
}

impl Replication {
    /// Returns the settings that a global table of either kind shares with its other regions.
    pub fn settings(&self, table: TableId) -> Option<&SharedSettings> {
        let strong = self.strong.get(table).map(|strong| &strong.global.settings);
        strong.or_else(|| self.global_tables.get(&table).map(|global| &global.settings))
    }

    pub fn settings_mut(&mut self, table: TableId) -> Option<&mut SharedSettings> {
        match self.strong.tables.get_mut(&table).filter(|strong| !strong.has_ended()) {
            Some(strong) => Some(&mut Arc::make_mut(strong).global.settings),
            None => self.global_tables.get_mut(&table).map(|global| &mut Arc::make_mut(global).settings),
        }
    }
}

/// Lookup tables that are not stored, because they follow from the tables and partitions.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Derived {
    /// The ids of user tables by name.
    pub table_ids: Arc<BTreeMap<String, TableId>>,
    /// The map from partition key hashes to partitions.
    pub routing: Routing,
    /// The ids of system tables by name.
    pub system_table_ids: BTreeMap<String, TableId>,
    /// The id of the base table of each global index.
    pub index_owners: BTreeMap<TableId, TableId>,
}

impl Catalog {
    /// Returns the catalog's revision, which increases with every applied change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the cluster format version: the newest format of stored and transmitted data that every node can read.
    /// Operations that need a newer format are refused.
    pub fn format(&self) -> u32 {
        self.format
    }

    /// Returns the cluster's identity, or `None` until the cluster has been bootstrapped.
    pub fn identity(&self) -> Option<&ClusterIdentity> {
        self.identity.as_ref()
    }

    /// Returns a view of this cluster's region and the regions linked with it.
    pub fn regions(&self) -> Regions<'_> {
        Regions(self)
    }

    /// Returns the user table with the given name, in any status. Never returns a system table.
    pub fn table(&self, name: &str) -> Option<&Arc<TableDescription>> {
        self.derived.table_ids.get(name).and_then(|id| self.tables.get(id))
    }

    /// Returns a system table's description, or `None` if it does not exist yet. System tables are created on first
    /// use.
    pub fn system_table(&self, table: SystemTable) -> Option<&Arc<TableDescription>> {
        self.derived.system_table_ids.get(table.name()).and_then(|id| self.tables.get(id))
    }

    /// Returns all access keys.
    pub fn access_keys(&self) -> &AccessKeys {
        &self.access_keys
    }

    /// Returns the resource policies of all tables and streams.
    pub fn resource_policies(&self) -> &ResourcePolicies {
        &self.per_table.resource_policies
    }

    /// Returns the user or system table with the given id.
    pub fn table_by_id(&self, id: TableId) -> Option<&Arc<TableDescription>> {
        self.tables.get(&id)
    }

    /// Returns the table with the given id, or the base table if the id belongs to a global index.
    pub fn owning_table(&self, id: TableId) -> Option<&Arc<TableDescription>> {
        self.tables.get(self.derived.index_owners.get(&id).unwrap_or(&id))
    }

    /// Returns all tables, ordered by id.
    pub fn tables(&self) -> impl ExactSizeIterator<Item = &Arc<TableDescription>> {
        self.tables.values()
    }

    /// Returns the names of user tables in ascending order, starting after the name `after`.
    pub fn table_names<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a str> + use<'a> {
        let from = match after {
            Some(name) => Bound::Excluded(name.to_owned()),
            None => Bound::Unbounded,
        };
        self.derived.table_ids.range((from, Bound::Unbounded)).map(|(name, _)| name.as_str())
    }

    /// Returns all streams that are readable at `now_ms`, each with its table. Includes streams of deleted tables.
    pub fn streams(&self, now_ms: u64) -> impl Iterator<Item = (&Arc<TableDescription>, &StreamDescription)> {
        let deleted = self.deleted_tables.values().map(|table| &table.description);
        let all = self.tables.values().chain(deleted);
        let streams = all.flat_map(|table| table.streams.iter().map(move |stream| (table, stream)));
        streams.filter(move |(_, stream)| !stream.is_expired(now_ms))
    }

    /// Returns a readable stream by table name and stream label. The table may have been deleted.
    pub fn stream(
        &self,
        table: &str,
        label: StreamLabel,
        now_ms: u64,
    ) -> Option<(&Arc<TableDescription>, &StreamDescription)> {
        let is_it =
            |(of, stream): &(&Arc<TableDescription>, &StreamDescription)| of.name == table && stream.label == label;
        self.streams(now_ms).find(is_it)
    }

    /// Returns a readable stream by table id and stream label. The table may have been deleted.
    pub fn stream_of(
        &self,
        table: TableId,
        label: StreamLabel,
        now_ms: u64,
    ) -> Option<(&Arc<TableDescription>, &StreamDescription)> {
        let deleted = || self.deleted_tables.get(&table).map(|table| &table.description);
        let table = self.tables.get(&table).or_else(deleted)?;
        let stream = table.stream_labelled(label).filter(|stream| !stream.is_expired(now_ms))?;
        Some((table, stream))
    }

    /// Returns the tables, including deleted ones, with a stream that was disabled at least a day ago and can be
    /// removed.
    pub fn tables_with_expired_streams(&self, now_ms: u64) -> impl Iterator<Item = TableId> {
        let deleted = self.deleted_tables.values().map(|table| &table.description);
        let is_expired = move |stream: &StreamDescription| stream.is_expired(now_ms);
        let all = self.tables.values().chain(deleted);
        all.filter(move |table| table.streams.iter().any(is_expired)).map(|table| table.id)
    }

    /// Returns the Contributor Insights settings of a table or global index, or `None` if they were never enabled.
    pub fn insights(&self, table_id: TableId) -> Option<&ContributorInsights> {
        self.per_table.insights.get(&table_id)
    }

    /// Returns the tables and global indexes that have Contributor Insights enabled.
    pub fn insights_enabled(&self) -> impl Iterator<Item = (TableId, InsightsMode)> {
        self.per_table.insights.iter().filter_map(|(table_id, insights)| Some((*table_id, insights.mode?)))
    }

    /// Resolves the table and index names of an auto scaling request to ids. Returns `None` if the table or index does
    /// not exist.
    pub fn dimension(&self, resource: &ScalingResource) -> Option<ScalableDimension> {
        let table = self.table(&resource.table).filter(|table| table.status != TableStatus::Deleting)?;
        let index = match &resource.index {
            None => None,
            Some(name) => Some(table.global_index(name).filter(|index| index.is_maintained())?.id),
        };
        Some(ScalableDimension { table: table.id, index, capacity_kind: resource.capacity_kind })
    }

    /// Returns the scalable target that is registered for an auto scaling resource.
    pub fn scalable_target(&self, resource: &ScalingResource) -> Option<&ScalableTarget> {
        self.per_table.scalable_targets.get(&self.dimension(resource)?)
    }

    /// Returns all scalable targets, in a stable order.
    pub fn scalable_targets(&self) -> impl Iterator<Item = (ScalableDimension, &ScalableTarget)> {
        self.per_table.scalable_targets.iter().map(|(dimension, target)| (*dimension, target))
    }

    /// Converts the table and index ids of a scalable dimension to names.
    pub fn scaling_resource(&self, dimension: &ScalableDimension) -> Option<ScalingResource> {
        let table = self.tables.get(&dimension.table)?;
        let index = match dimension.index {
            None => None,
            Some(index) => Some(table.global_index_by_id(index)?.name.clone()),
        };
        Some(ScalingResource { table: table.name.clone(), index, capacity_kind: dimension.capacity_kind })
    }

    /// Returns the provisioned read or write capacity units that `dimension` selects, or `None` if the table or index
    /// is on-demand or not active.
    pub fn provisioned(&self, dimension: &ScalableDimension) -> Option<u64> {
        crate::step::scaling::provisioned(self.tables.get(&dimension.table)?, dimension)
    }

    /// Returns the partition with the given id. The catalog's own Raft group also counts as a partition.
    pub fn partition(&self, id: PartitionId) -> Option<&Arc<PartitionDescription>> {
        self.placement.partitions.get(&id)
    }

    /// Returns all partitions ordered by id, starting with the catalog's own Raft group.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &Arc<PartitionDescription>> {
        self.placement.partitions.values()
    }

    /// Returns the routing table, which maps partition key hashes to partitions.
    pub fn routing(&self) -> &Routing {
        &self.derived.routing
    }

    /// Returns the partition's pending membership change, if any.
    pub fn plan(&self, partition: PartitionId) -> Option<&MembershipPlan> {
        self.placement.plans.get(&partition)
    }

    /// Returns all pending membership changes.
    pub fn plans(&self) -> impl ExactSizeIterator<Item = (PartitionId, &MembershipPlan)> {
        self.placement.plans.iter().map(|(partition, plan)| (*partition, plan))
    }

    /// Returns the partition's current or planned replica on a node. Returns `None` if there is none or the replica has
    /// lost its data.
    pub fn member_on(&self, partition: PartitionId, node: NodeId) -> Option<Member> {
        let planned = self.plan(partition).map(|plan| plan.members.as_slice()).unwrap_or_default();
        let mut all = self.partition(partition)?.members.iter().chain(planned);
        all.find(|member| member.node == node && !self.is_lost(member.replica)).copied()
    }

    /// Returns whether the replica has lost its data and must be replaced.
    pub fn is_lost(&self, replica: ReplicaId) -> bool {
        self.placement.lost_replicas.contains(&replica)
    }

    /// Returns the node with the given id, even if it was removed.
    pub fn node(&self, id: NodeId) -> Option<&NodeDescription> {
        self.membership.nodes.get(&id)
    }

    /// Returns all nodes that ever joined, including removed nodes.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeDescription> {
        self.membership.nodes.values()
    }

    /// Returns the nodes that currently belong to the cluster.
    pub fn joined_nodes(&self) -> impl Iterator<Item = &NodeDescription> {
        self.membership.nodes.values().filter(|node| node.state == NodeState::Joined)
    }

    /// Returns all join tokens with their hashes, including tokens that have expired.
    pub fn join_tokens(&self) -> impl ExactSizeIterator<Item = (&JoinTokenHash, &JoinToken)> {
        self.membership.join_tokens.iter()
    }

    /// Returns whether the node with this data directory id may join with `token` at `now_ms` (milliseconds since
    /// 1970).
    pub fn admits(&self, directory: u128, token: &JoinTokenHash, now_ms: u64) -> bool {
        self.membership.join_tokens.get(token).is_some_and(|token| token.admits(self.node_of(directory), now_ms))
    }

    /// Returns the node that joined with the given data directory id.
    pub(crate) fn node_of(&self, directory: u128) -> Option<NodeId> {
        self.membership.nodes.values().find(|node| node.info.directory == directory).map(|node| node.id)
    }

    /// Rebuilds the derived lookup fields from `tables` and `partitions`.
    pub(crate) fn derive(&mut self) {
        let named = self.tables.values().map(|table| (table.name.clone(), table.id));
        let (system_tables, user_tables) = named.partition(|(name, _)| SystemTable::is_name(name));
        (self.derived.system_table_ids, self.derived.table_ids) = (system_tables, Arc::new(user_tables));
        self.placement.rebuild_index();
        let resizes = crate::Resizes(self);
        self.derived.routing = Routing::of(self.partitions().filter(|partition| !resizes.is_retired(partition.id)));
        self.derived.index_owners = self
            .tables
            .values()
            .flat_map(|table| table.global_indexes.iter().map(|index| (index.id, table.id)))
            .collect();
    }
}

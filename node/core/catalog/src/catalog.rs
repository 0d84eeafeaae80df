//! The catalog's state and its look-ups. Only [`step`](Catalog::step) changes the state.

use crate::{
    acceleration::{Acceleration, DaxResources},
    authority::{FormerAuthority, Renewal},
    change::{ChangeId, Outcome},
    cluster::{AccessKeys, ClusterIdentity, JoinToken, JoinTokenHash, NodeDescription, NodeState},
    function::Functions,
    global_table::settings::{ReplicaSettings, SettingVersions},
    mapping::Mappings,
    partition::{Member, MembershipPlan, PartitionDescription},
    region::{GlobalTable, LinkedRegion, RegionToken, RegionTokenHash, Regions, TableReplica, UnlinkedRegion},
    resource_policy::ResourcePolicies,
    routing::Routing,
    scaling::{ScalableDimension, ScalableTarget, ScalingResource},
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

/// The last id that was given out of each kind. Ids only grow, so none is used twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LastIds {
    pub node: NodeId,
    pub table: TableId,
    pub partition: PartitionId,
    pub replica: ReplicaId,
    /// Shared by scalable targets, policies and activities.
    pub scaling: u64,
    pub function: u64,
    /// The revision of a resource policy.
    pub resource_policy: u64,
}

/// A deleted table whose streams can still be read. Its partitions hold only their change logs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeletedTable {
    pub description: Arc<TableDescription>,
    /// Milliseconds since 1970.
    pub deleted_ms: u64,
}

/// The cluster's metadata. Cloning shares the descriptions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Catalog {
    /// Grows with every change that was made.
    pub(crate) revision: u64,
    /// The newest format of stored and sent data that all nodes can read. Never falls.
    pub(crate) format: u32,
    pub(crate) identity: Option<ClusterIdentity>,
    pub(crate) last_ids: LastIds,
    pub(crate) nodes: BTreeMap<NodeId, NodeDescription>,
    pub(crate) join_tokens: BTreeMap<JoinTokenHash, JoinToken>,
    pub(crate) tables: BTreeMap<TableId, Arc<TableDescription>>,
    /// By the id of the table or global index.
    pub(crate) insights: BTreeMap<TableId, ContributorInsights>,
    pub(crate) resource_policies: ResourcePolicies,
    /// When each table last became on-demand, in milliseconds since 1970, the oldest time first. That may be done only a few times a day.
    pub(crate) on_demand_switches: BTreeMap<TableId, Vec<u64>>,
    pub(crate) scalable_targets: BTreeMap<ScalableDimension, ScalableTarget>,
    pub(crate) partitions: BTreeMap<PartitionId, Arc<PartitionDescription>>,
    pub(crate) plans: BTreeMap<PartitionId, MembershipPlan>,
    pub(crate) lost_replicas: BTreeSet<ReplicaId>,
    pub(crate) access_keys: AccessKeys,
    /// Outcomes of the latest [`Change::Once`](crate::Change::Once), the oldest first.
    pub(crate) recent_outcomes: VecDeque<(ChangeId, Outcome)>,
    /// Deleted tables whose streams can still be read.
    pub deleted_tables: BTreeMap<TableId, DeletedTable>,
    pub(crate) functions: Functions,
    /// The description that `$LATEST` had when the last version was published, if that version got another one.
    pub(crate) latest_descriptions: BTreeMap<crate::FunctionId, String>,
    pub(crate) mappings: Mappings,
    /// Clusters that this one is linked with.
    pub(crate) regions: BTreeMap<RegionId, LinkedRegion>,
    /// With which other clusters may be linked.
    pub(crate) region_tokens: BTreeMap<RegionTokenHash, RegionToken>,
    pub(crate) unlinked_regions: BTreeMap<RegionId, UnlinkedRegion>,
    /// What belongs to tables with replicas in other regions.
    pub(crate) global_tables: BTreeMap<TableId, Arc<GlobalTable>>,
    /// Settings of other regions that global tables have taken over, in which version.
    pub(crate) settings_taken: BTreeMap<TableId, SettingVersions>,
    /// This region's overrides, as its global tables last applied them. Written from format 6 on.
    pub(crate) applied_overrides: BTreeMap<TableId, ReplicaSettings>,
    /// Global tables whose replica here may be taken out of its group.
    pub(crate) disassociable: BTreeSet<TableId>,
    /// Global tables whose replica here is being deleted and never was ACTIVE.
    pub(crate) cancelled_replicas: BTreeSet<TableId>,
    /// This region's replicas of groups that have no table here any more, or got none; the latest last. So that other regions hear of it, and
    /// old news does not make the table again.
    pub(crate) former_replicas: VecDeque<(u128, TableReplica)>,
    /// Passes that compare global tables between regions.
    pub anti_entropy: crate::anti_entropy::AntiEntropy,
    /// Of the authorities that nodes believe. Rises with each step of a renewal.
    pub(crate) authority_version: u64,
    pub(crate) renewal: Option<Renewal>,
    pub(crate) former_authority: Option<FormerAuthority>,
    /// Tables without the default settings.
    pub(crate) accelerations: BTreeMap<TableId, Acceleration>,
    /// Nodes that store nothing.
    pub(crate) accelerators: BTreeSet<NodeId>,
    pub(crate) dax: DaxResources,
    /// Nodes that are removed as soon as they have no replicas.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// The latest last.
    pub(crate) recoveries: Vec<crate::Recovery>,
    /// Backups, point-in-time recovery and restores.
    pub archive: Arc<crate::archive::Inventory>,
    pub archive_clocks: crate::archive::Clocks,
    /// The random id of each node's running process. The archive's lease lists the ids that may write.
    pub archive_sessions: BTreeMap<NodeId, u64>,
    /// Tables that wait for the items of a restore or an import.
    pub(crate) loading: BTreeSet<TableId>,
    pub exports: crate::export::Exports,
    pub imports: crate::import::Jobs<crate::import::TableParameters>,
    pub bulk_operations: crate::import::Jobs<crate::import::bulk::BulkSettings>,
    /// Clients' tables by name. Derived from `tables`.
    pub(crate) table_ids: BTreeMap<String, TableId>,
    /// Derived from `partitions`.
    pub(crate) routing: Routing,
    /// System tables by name. Derived from `tables`.
    pub(crate) system_table_ids: BTreeMap<String, TableId>,
    /// The table of each global index. Derived from `tables`.
    pub(crate) index_owners: BTreeMap<TableId, TableId>,
}

impl Catalog {
    /// Grows with every change that was made.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The newest format of stored and sent data that every node of the cluster can read. Features that need a newer one are refused.
    pub fn format(&self) -> u32 {
        self.format
    }

    /// `None` before the cluster's first start is over.
    pub fn identity(&self) -> Option<&ClusterIdentity> {
        self.identity.as_ref()
    }

    /// This cluster among others.
    pub fn regions(&self) -> Regions<'_> {
        Regions(self)
    }

    /// A client's table, whatever its status. System tables are not found by name.
    pub fn table(&self, name: &str) -> Option<&Arc<TableDescription>> {
        self.table_ids.get(name).and_then(|id| self.tables.get(id))
    }

    /// `None` until the system table is first needed.
    pub fn system_table(&self, table: SystemTable) -> Option<&Arc<TableDescription>> {
        self.system_table_ids.get(table.name()).and_then(|id| self.tables.get(id))
    }

    pub fn functions(&self) -> &Functions {
        &self.functions
    }

    /// Event source mappings.
    pub fn mappings(&self) -> &Mappings {
        &self.mappings
    }

    pub fn access_keys(&self) -> &AccessKeys {
        &self.access_keys
    }

    pub fn resource_policies(&self) -> &ResourcePolicies {
        &self.resource_policies
    }

    pub fn table_by_id(&self, id: TableId) -> Option<&Arc<TableDescription>> {
        self.tables.get(&id)
    }

    /// The table of that id, or the table that has the global index of that id.
    pub fn owning_table(&self, id: TableId) -> Option<&Arc<TableDescription>> {
        self.tables.get(self.index_owners.get(&id).unwrap_or(&id))
    }

    /// All tables, in the order of their ids.
    pub fn tables(&self) -> impl ExactSizeIterator<Item = &Arc<TableDescription>> {
        self.tables.values()
    }

    /// Names of clients' tables in order, those after `after`.
    pub fn table_names<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a str> + use<'a> {
        let from = match after {
            Some(name) => Bound::Excluded(name.to_owned()),
            None => Bound::Unbounded,
        };
        self.table_ids.range((from, Bound::Unbounded)).map(|(name, _)| name.as_str())
    }

    /// All streams that can be read at that time, with their tables. Some of these may be deleted.
    pub fn streams(&self, now_ms: u64) -> impl Iterator<Item = (&Arc<TableDescription>, &StreamDescription)> {
        let deleted = self.deleted_tables.values().map(|table| &table.description);
        let all = self.tables.values().chain(deleted);
        let streams = all.flat_map(|table| table.streams.iter().map(move |stream| (table, stream)));
        streams.filter(move |(_, stream)| !stream.is_over(now_ms))
    }

    /// A stream, by the name of its table, which may be deleted.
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

    /// A stream, by the id of its table, which may be deleted.
    pub fn stream_of(
        &self,
        table: TableId,
        label: StreamLabel,
        now_ms: u64,
    ) -> Option<(&Arc<TableDescription>, &StreamDescription)> {
        let deleted = || self.deleted_tables.get(&table).map(|table| &table.description);
        let table = self.tables.get(&table).or_else(deleted)?;
        let stream = table.stream_labelled(label).filter(|stream| !stream.is_over(now_ms))?;
        Some((table, stream))
    }

    /// Tables, some of them deleted, with streams that were disabled a day ago and can be removed.
    pub fn tables_with_expired_streams(&self, now_ms: u64) -> impl Iterator<Item = TableId> {
        let deleted = self.deleted_tables.values().map(|table| &table.description);
        let is_expired = move |stream: &StreamDescription| stream.is_over(now_ms);
        let all = self.tables.values().chain(deleted);
        all.filter(move |table| table.streams.iter().any(is_expired)).map(|table| table.id)
    }

    /// Contributor Insights of a table or global index; `None`: they were never enabled.
    pub fn insights(&self, table_id: TableId) -> Option<&ContributorInsights> {
        self.insights.get(&table_id)
    }

    /// The tables and global indexes that have Contributor Insights enabled.
    pub fn insights_enabled(&self) -> impl Iterator<Item = (TableId, InsightsMode)> {
        self.insights.iter().filter_map(|(table_id, insights)| Some((*table_id, insights.mode?)))
    }

    /// The ids for the names of a request. `None`: the table or index does not exist.
    pub fn dimension(&self, resource: &ScalingResource) -> Option<ScalableDimension> {
        let table = self.table(&resource.table).filter(|table| table.status != TableStatus::Deleting)?;
        let index = match &resource.index {
            None => None,
            Some(name) => Some(table.global_index(name).filter(|index| index.is_fed())?.id),
        };
        Some(ScalableDimension { table: table.id, index, capacity_kind: resource.capacity_kind })
    }

    pub fn scalable_target(&self, resource: &ScalingResource) -> Option<&ScalableTarget> {
        self.scalable_targets.get(&self.dimension(resource)?)
    }

    /// All scalable targets, in a stable order.
    pub fn scalable_targets(&self) -> impl Iterator<Item = (ScalableDimension, &ScalableTarget)> {
        self.scalable_targets.iter().map(|(dimension, target)| (*dimension, target))
    }

    /// The names for the ids.
    pub fn scaling_resource(&self, dimension: &ScalableDimension) -> Option<ScalingResource> {
        let table = self.tables.get(&dimension.table)?;
        let index = match dimension.index {
            None => None,
            Some(index) => Some(table.global_index_by_id(index)?.name.clone()),
        };
        Some(ScalingResource { table: table.name.clone(), index, capacity_kind: dimension.capacity_kind })
    }

    /// Units of a provisioned capacity; `None`: the table or index is on-demand or not active.
    pub fn provisioned(&self, dimension: &ScalableDimension) -> Option<u64> {
        crate::step::scaling::provisioned(self.tables.get(&dimension.table)?, dimension)
    }

    /// The partition of that id; the catalog's own group is one of them.
    pub fn partition(&self, id: PartitionId) -> Option<&Arc<PartitionDescription>> {
        self.partitions.get(&id)
    }

    /// All partitions in the order of their ids, the catalog's own group first.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &Arc<PartitionDescription>> {
        self.partitions.values()
    }

    /// Finds the partition of a token.
    pub fn routing(&self) -> &Routing {
        &self.routing
    }

    /// The members that a partition will have, if they are being changed.
    pub fn plan(&self, partition: PartitionId) -> Option<&MembershipPlan> {
        self.plans.get(&partition)
    }

    pub fn plans(&self) -> impl ExactSizeIterator<Item = (PartitionId, &MembershipPlan)> {
        self.plans.iter().map(|(partition, plan)| (*partition, plan))
    }

    /// The partition's replica on a node, one of its plan included. `None` also if the replica is lost.
    pub fn member_on(&self, partition: PartitionId, node: NodeId) -> Option<Member> {
        let planned = self.plan(partition).map(|plan| plan.members.as_slice()).unwrap_or_default();
        let mut all = self.partition(partition)?.members.iter().chain(planned);
        all.find(|member| member.node == node && !self.is_lost(member.replica)).copied()
    }

    /// Whether the replica has lost its data and is to be replaced.
    pub fn is_lost(&self, replica: ReplicaId) -> bool {
        self.lost_replicas.contains(&replica)
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeDescription> {
        self.nodes.get(&id)
    }

    /// All nodes that ever joined, removed ones included.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeDescription> {
        self.nodes.values()
    }

    /// Nodes that belong to the cluster.
    pub fn joined_nodes(&self) -> impl Iterator<Item = &NodeDescription> {
        self.nodes.values().filter(|node| node.state == NodeState::Joined)
    }

    /// Some of them may have expired.
    pub fn join_tokens(&self) -> impl ExactSizeIterator<Item = (&JoinTokenHash, &JoinToken)> {
        self.join_tokens.iter()
    }

    /// Whether the node of a data directory may join with a token at that time, in milliseconds since 1970.
    pub fn admits(&self, directory: u128, token: &JoinTokenHash, now_ms: u64) -> bool {
        self.join_tokens.get(token).is_some_and(|token| token.admits(self.node_of(directory), now_ms))
    }

    /// The node that joined with that data directory.
    pub(crate) fn node_of(&self, directory: u128) -> Option<NodeId> {
        self.nodes.values().find(|node| node.info.directory == directory).map(|node| node.id)
    }

    /// Fills the fields that are derived from others.
    pub(crate) fn derive(&mut self) {
        let named = self.tables.values().map(|table| (table.name.clone(), table.id));
        (self.system_table_ids, self.table_ids) = named.partition(|(name, _)| SystemTable::is_name(name));
        self.routing = Routing::of(self.partitions.values());
        self.index_owners = self
            .tables
            .values()
            .flat_map(|table| table.global_indexes.iter().map(|index| (index.id, table.id)))
            .collect();
    }
}

//! One region's view of its strongly consistent global tables, and of the shared clusters that order their writes.
//!
//! The shared cluster's own catalog decides when a table starts and ends. This state follows it. See
//! `docs/design/strong-tables.md`.

pub use crate::step::strong_tables::only_one_replica;

use crate::{
    Catalog, GlobalTable, ReplicaStatus, TableReplica, TableSpec, TableStatus,
    global_table::settings::{ReplicaSettings, SharedSettings},
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, RegionId, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of shared clusters that a region takes part in. Each has its own storage on every node.
pub const SHARED_CLUSTERS_MAX: usize = 4;

/// A cluster whose members are the nodes of three regions. It stores the shared tables of those regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SharedCluster {
    /// The names of the three regions.
    pub regions: BTreeMap<RegionId, String>,
    /// The node of this region that must still bootstrap the cluster, if any.
    pub first_node: Option<NodeId>,
}

/// The progress of a table into and out of strong consistency, in one region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// This region got the request, and may still give up by itself.
    Creating,
    /// This region has asked the shared cluster to activate the table, so only that can end the creation.
    Activating,
    /// Another region got the request. The table serves nobody yet.
    Joining,
    /// Writes and strongly consistent reads go to this table of the shared cluster.
    Active(TableId),
    /// The shared table no longer serves this region, and the partitions must stop following it. Holds the reason if
    /// the creation has failed.
    Ending(Option<String>),
    /// The table is an ordinary one again. Only the status of its former replicas is still shown.
    Ended(Option<String>),
}

/// A local table that is a replica of a strongly consistent global table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StrongTable {
    /// The id of the [`SharedCluster`].
    pub cluster: u128,
    /// The table's id in all regions, its replicas and its shared settings.
    pub global: GlobalTable,
    /// The region that only votes, if there is one.
    pub witness: Option<TableReplica>,
    /// The table's phase in this region.
    pub phase: Phase,
    /// Orders the commands that make partitions follow the shared table. This one starts it, and the next one ends it.
    pub follow_version: u64,
}

impl StrongTable {
    /// Returns whether the table's own partitions take writes again.
    pub fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended(_))
    }

    /// Returns the status that clients see while the table's replicas change, or `None` while they do not.
    pub fn table_status(&self, own: RegionId) -> Option<TableStatus> {
        let is_changing = |replica: &TableReplica| replica.status.is_deleting();
        match self.phase {
            Phase::Joining => Some(TableStatus::Creating),
            _ if self.global.is_deleting(own) => Some(TableStatus::Deleting),
            Phase::Active(_) if !self.global.replicas.values().any(is_changing) => None,
            Phase::Ended(Some(_)) => None,
            _ => Some(TableStatus::Updating),
        }
    }

    /// Sets the status of the witness and of the replicas in other regions.
    pub(crate) fn set_others(&mut self, own: RegionId, status: &ReplicaStatus) {
        let others = self.global.replicas.iter_mut().filter(|(region, _)| **region != own);
        others.map(|(_, replica)| replica).chain(&mut self.witness).for_each(|other| other.status = status.clone());
    }
}

/// The catalog's state of strongly consistent global tables.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StrongTables {
    /// The shared clusters that this region takes part in, by their random ids.
    pub clusters: BTreeMap<u128, SharedCluster>,
    /// This region's replica tables. A witness has none.
    pub tables: BTreeMap<TableId, Arc<StrongTable>>,
}

impl StrongTables {
    /// Returns the state of a table whose writes do not go to its own partitions.
    pub fn get(&self, table: TableId) -> Option<&Arc<StrongTable>> {
        self.tables.get(&table).filter(|strong| !strong.has_ended())
    }

    /// Returns the local table that is the replica of the global table `group`.
    pub fn of_group(&self, group: u128) -> Option<(TableId, &Arc<StrongTable>)> {
        self.tables.iter().find(|(_, strong)| strong.global.group == group).map(|(table, strong)| (*table, strong))
    }
}

/// The regions that an UpdateTable request with `MultiRegionConsistency=STRONG` adds to the table's own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewRegions {
    /// The regions of the new replicas, each with the settings that it overrides.
    pub replicas: Vec<(String, ReplicaSettings)>,
    /// The region of the witness. There is one exactly if there is only one new replica.
    pub witness: Option<String>,
}

/// A change to [`StrongTables`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum StrongTableChange {
    /// Starts to turn a table into a strongly consistent global table (UpdateTable).
    Create {
        /// The table name.
        table: String,
        /// The other two regions.
        regions: NewRegions,
        /// A random id for the global table.
        group: u128,
        /// The shared cluster to use. If this region has none with that id, `first_node` bootstraps it.
        cluster: u128,
        /// The node that got the request.
        first_node: NodeId,
    },
    /// Creates this region's replica table.
    Join {
        /// The table's definition.
        spec: Box<TableSpec>,
        /// The table's state, in [`Phase::Joining`].
        strong: Box<StrongTable>,
        /// The number of partitions to start with.
        partitions: u64,
        /// Unresponsive nodes to avoid.
        avoid: Vec<NodeId>,
    },
    /// Changes a table's phase, if it is still `from`.
    Advance {
        /// The id of the global table.
        group: u128,
        /// The expected phase.
        from: Phase,
        /// The new phase.
        to: Phase,
    },
    /// Takes over the status of each region and any newer settings from the shared cluster.
    Update {
        /// The global table as the shared cluster has it.
        global: GlobalTable,
        /// The witness as the shared cluster has it.
        witness: Option<TableReplica>,
    },
    /// Forgets the former replicas of a table in [`Phase::Ended`].
    Forget(u128),
    /// Deletes this region's replica table, because another region has removed it from the global table.
    DeleteReplica(u128),
    /// Registers a shared cluster that another region has bootstrapped.
    AddCluster(u128, BTreeMap<RegionId, String>),
    /// Records that a shared cluster has been bootstrapped.
    ClusterStarted(u128),
    /// Makes the region's nodes leave a shared cluster and delete its data, unless a table uses it.
    RemoveCluster(u128),
}

impl From<StrongTableChange> for crate::Change {
    fn from(change: StrongTableChange) -> crate::Change {
        crate::Change::StrongTable(Box::new(change))
    }
}

/// Returns the specification of another region's replica of `table`. It has the table's resource policy, so that a
/// replica cannot bypass a `Deny`.
pub fn replica_spec(catalog: &Catalog, table: TableId) -> Option<TableSpec> {
    let resource_policy = catalog.resource_policies().get(table, None).map(|policy| policy.document.clone());
    let spec = crate::global_table::settings::spec((**catalog.table_by_id(table)?).clone());
    Some(TableSpec { resource_policy, ..spec })
}

impl SharedSettings {
    /// Takes over the settings of `other` that are newer. Returns whether there were any.
    pub fn adopt_newer(&mut self, other: &SharedSettings) -> bool {
        let has_newer = other.newer_than(self).next().is_some();
        self.merge(other);
        has_newer
    }
}

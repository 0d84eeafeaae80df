//! Global tables, which have replicas in several regions: the changes to their replicas, and the merging of each
//! region's view of them.

pub mod settings;

use crate::{
    Catalog, CatalogRefusal, GlobalTable, ReplicaStatus, Stamp, TableDescription, TableReplica, TableStatus, step,
    strong_table::Phase, table::GlobalIndex,
};
use serde::{Deserialize, Serialize};
use settings::{ReplicaSettings, SettingName, SettingValue, SharedSettings};
use stator_item::{NodeId, RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A change to the catalog's metadata of a global table.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum GlobalTableChange {
    /// Applies one element of UpdateTable's `ReplicaUpdates`.
    UpdateReplicas {
        /// The table name.
        table: String,
        /// The requested action and its region.
        update: ReplicaUpdate,
        /// A random id that becomes the table's [`GlobalTable::group`] if the table is not yet global.
        group: u128,
    },
    /// Merges another region's view of a global table. This region creates or deletes its own replica if the merged
    /// state requires it.
    MergeReplicas {
        /// The other region's view of the replicas and shared settings.
        known: GlobalTable,
        /// The other region's description of the table. If `known` came in a reply to this region's own request, this
        /// is the local description instead.
        #[serde(with = "stator_format::versioned")]
        description: Box<TableDescription>,
        /// The number of partitions of the table and of each global index, by their ids in `description`. A new replica
        /// gets at least as many, because it takes the same writes.
        source_partitions: BTreeMap<TableId, u64>,
        /// The configured initial number of partitions if the table is created, as in CreateTable.
        partitions: Option<u64>,
        /// Unresponsive nodes to avoid if the table is created.
        avoid: Vec<NodeId>,
    },
    /// Completes the deletion or disassociation of this region's replica once the other regions have received all its
    /// writes. The table is deleted or becomes a single-region table.
    Leave {
        /// The local table's id.
        table: TableId,
    },
    /// Applies the next step that brings the table's settings in line with the other regions.
    SyncSettings {
        /// The table's id.
        table: TableId,
        /// The configured initial number of partitions if an index is created, as in CreateTable.
        partitions: Option<u64>,
        /// Unresponsive nodes to avoid if an index is created.
        avoid: Vec<NodeId>,
    },
    /// Sets the replica's `DisassociationProtectionEnabled` (UpdateTable).
    ProtectReplica {
        /// The table name.
        table: String,
        /// The new `DisassociationProtectionEnabled`.
        enabled: bool,
    },
    /// Updates the table's anti-entropy passes.
    AntiEntropy {
        /// The local table's id.
        table: TableId,
        /// The change to the table's anti-entropy pass.
        change: crate::anti_entropy::PassChange,
    },
}

/// A request to change a global table's replica in one region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaUpdate {
    /// The replica's region (`RegionName`).
    pub region: String,
    /// The change to make to the replica.
    pub action: ReplicaAction,
}

/// An action on a global table's replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ReplicaAction {
    /// Creates the replica with the given setting overrides.
    Create(ReplicaSettings),
    /// Changes the replica's setting overrides.
    Update(ReplicaSettings),
    /// Deletes the replica and its table.
    Delete,
    /// Removes this region's replica from the replication group, but keeps its table.
    Disassociate,
}

impl TableReplica {
    /// Creates the first version of the replica record for the named region.
    pub fn new(region: String, status: ReplicaStatus) -> TableReplica {
        TableReplica { version: 1, status, region }
    }

    /// Returns a copy of this replica record with the requested `status` and the next version number.
    pub(crate) fn with_status(&self, status: ReplicaStatus) -> TableReplica {
        TableReplica { version: self.version + 1, status, ..self.clone() }
    }
}

impl GlobalTable {
    /// Merges another region's view of the same global table. The merge is commutative and idempotent, so all regions
    /// converge regardless of the order and repetition of updates.
    pub fn merge(&mut self, known: &GlobalTable) {
        for (region, remote) in &known.replicas {
            let replica = self.replicas.entry(*region).or_insert_with(|| remote.clone());
            if *replica < *remote {
                replica.clone_from(remote);
            }
        }
        self.settings.merge(&known.settings);
        self.lost.extend(&known.lost);
    }

    /// Returns whether another region's view of the global table (`known`) has information that this view lacks.
    fn is_behind(&self, known: &GlobalTable) -> bool {
        let is_newer = |(region, remote)| self.replicas.get(region).is_none_or(|replica| replica < remote);
        let is_lost = !known.lost.is_subset(&self.lost);
        is_lost || known.replicas.iter().any(is_newer) || known.settings.newer_than(&self.settings).next().is_some()
    }

    /// Returns a version number that increases with every change of any replica's status.
    pub fn version(&self) -> u64 {
        // The result is the sum of `version * 8 + rank` over all replicas, where `rank` numbers the statuses in
        // lifecycle order. The factor 8 exceeds every rank, so the sum also grows when a request increments a replica's
        // version and resets its status to an earlier one.
        let rank = |status: &ReplicaStatus| match status {
            ReplicaStatus::Creating => 0,
            ReplicaStatus::Failed(_) => 1,
            ReplicaStatus::Active => 2,
            ReplicaStatus::Deleting { .. } => 3,
            ReplicaStatus::Disassociating => 4,
            ReplicaStatus::Gone => 5,
        };
        self.replicas.values().map(|replica| replica.version * 8 + rank(&replica.status)).sum()
    }

    /// Returns the replicas in other regions, except those that have been removed.
    pub fn others(&self, own: RegionId) -> impl Iterator<Item = (RegionId, &TableReplica)> {
        let others = self.replicas.iter().filter(move |(id, _)| **id != own);
        others.filter(|(_, replica)| replica.status != ReplicaStatus::Gone).map(|(id, replica)| (*id, replica))
    }

    /// Returns whether the given region's replica is being deleted.
    pub fn is_deleting(&self, region: RegionId) -> bool {
        self.replicas.get(&region).is_some_and(|replica| replica.status.is_deleting())
    }

    /// Returns whether the given region's replica has the given status.
    pub fn has_status(&self, region: RegionId, status: &ReplicaStatus) -> bool {
        self.replicas.get(&region).is_some_and(|replica| replica.status == *status)
    }
}

/// Returns whether this region's replica is still receiving its initial data from other regions, and therefore serves
/// no requests yet.
pub fn is_backfilling(catalog: &Catalog, table: TableId) -> bool {
    let global = catalog.regions().own().zip(catalog.regions().table(table));
    global.is_some_and(|(own, global)| global.has_status(own, &ReplicaStatus::Creating))
        || catalog.replication.strong.get(table).is_some_and(|strong| strong.phase == Phase::Joining)
}

/// Returns whether this region's replica is being deleted. The table is removed once the other regions have received
/// all its writes.
pub fn is_leaving(catalog: &Catalog, table: TableId) -> bool {
    own_replica(catalog, table).is_some_and(|replica| replica.status.is_deleting())
}

/// Returns whether this region's replica is being disassociated from the global table. It becomes a single-region table
/// once the other regions have received its earlier writes.
pub fn is_disassociating(catalog: &Catalog, table: TableId) -> bool {
    own_replica(catalog, table).is_some_and(|replica| replica.status == ReplicaStatus::Disassociating)
}

/// Returns this region's replica record for the table, even if all other replicas have since been removed.
fn own_replica(catalog: &Catalog, table: TableId) -> Option<&TableReplica> {
    catalog.replication.global_tables.get(&table)?.replicas.get(&catalog.regions().own()?)
}

/// Returns the named table with the status that clients see: CREATING while the replica receives its initial data,
/// DELETING while it is being deleted, and UPDATING while it is being disassociated from the global table.
pub fn served_table(catalog: &Catalog, name: &str) -> Option<Arc<TableDescription>> {
    let table = catalog.table(name)?;
    let strong = catalog.replication.strong.tables.get(&table.id);
    let status = match table.status {
        TableStatus::Active if let Some(status) = strong.and_then(|it| it.table_status(catalog.regions().own()?)) => {
            status
        }
        _ if is_backfilling(catalog, table.id) => TableStatus::Creating,
        _ if is_leaving(catalog, table.id) => TableStatus::Deleting,
        _ if is_disassociating(catalog, table.id) => TableStatus::Updating,
        _ => return Some(table.clone()),
    };
    Some(Arc::new(TableDescription { status, ..TableDescription::clone(table) }))
}

/// Returns this region's view of the global table with the id `group`, for replying to another region. Returns `None`
/// if this region never had a replica of that table or no longer has a record of it.
pub fn known_group(catalog: &Catalog, group: u128) -> Option<GlobalTable> {
    if let Some((_, here)) = table_of(catalog, group) {
        return Some(GlobalTable::clone(here));
    }
    let own = catalog.regions().own()?;
    let replica = former_replica(catalog, group)?;
    let replicas = [(own, replica.clone())].into();
    Some(GlobalTable { group, replicas, settings: SharedSettings::default(), lost: BTreeSet::new() })
}

/// Returns whether [`GlobalTableChange::SyncSettings`] would change the table now. Fails if a setting from another
/// region cannot be applied to the table.
pub fn can_sync_settings(catalog: &Catalog, table: TableId, now_ms: u64) -> Result<bool, CatalogRefusal> {
    step::global_tables::next_step(catalog, table, &Stamp { now_ms }).map(|step| step.is_some())
}

/// Returns whether a [`GlobalTableChange::MergeReplicas`] with this view would change the catalog.
pub fn needs_merge(catalog: &Catalog, known: &GlobalTable) -> bool {
    let Some(own) = catalog.regions().own() else { return false };
    match table_of(catalog, known.group) {
        Some((_, here)) => here.is_behind(known),
        None => known.replicas.get(&own).is_some_and(|remote| {
            let concerns_us = remote.status == ReplicaStatus::Creating || remote.status.is_deleting();
            concerns_us && former_replica(catalog, known.group).is_none_or(|former| former < remote)
        }),
    }
}

/// Returns whether the newest time to live setting known to this region expires items by `attribute`. The table's own
/// description may be older than that setting. Always true for a table that never had replicas.
pub fn expires_by(catalog: &Catalog, table: TableId, attribute: &str) -> bool {
    let setting = catalog
        .replication
        .global_tables
        .get(&table)
        .and_then(|global| global.settings.0.get(&SettingName::TimeToLive));
    setting.is_none_or(|setting| matches!(&setting.value, SettingValue::TimeToLive(Some(name)) if name == attribute))
}

/// Returns whether this region has ever deleted, disassociated or failed to create a replica.
pub fn has_former_replicas(catalog: &Catalog) -> bool {
    !catalog.replication.former_replicas.is_empty()
}

/// Returns whether `table` looks like a replica of the global table `group` but is not one. That is the case if it has
/// the name of this region's former replica but is not replicated to `region`, where the global table still exists.
/// Returns `false` for a table that was deliberately disassociated from the global table.
pub fn is_split_from(catalog: &Catalog, table: TableId, (region, group): (RegionId, u128)) -> bool {
    let is_related = |global: &Arc<GlobalTable>| {
        let has_replica = global.replicas.get(&region).is_some_and(|replica| replica.status != ReplicaStatus::Gone);
        // When a table is disassociated from a global table, its `group` id becomes the bitwise complement of the old
        // id.
        has_replica || global.group == !group
    };
    former_replica(catalog, group).is_some() && !catalog.replication.global_tables.get(&table).is_some_and(is_related)
}

/// Returns the local table that is this region's replica of the global table with the id `group`.
pub fn table_of(catalog: &Catalog, group: u128) -> Option<(TableId, &Arc<GlobalTable>)> {
    catalog.regions().tables().find(|(_, global)| global.group == group)
}

/// Returns the record of this region's deleted or never created replica of the global table with the id `group`.
fn former_replica(catalog: &Catalog, group: u128) -> Option<&TableReplica> {
    catalog.replication.former_replicas.iter().find(|(former, _)| *former == group).map(|(_, replica)| replica)
}

/// Returns whether the table is ACTIVE and all its global indexes are queryable, so that only deletion protection could
/// block its deletion.
pub(crate) fn is_idle(catalog: &Catalog, table: TableId) -> bool {
    let is_idle = |table: &Arc<TableDescription>| {
        table.status == TableStatus::Active && table.global_indexes.iter().all(GlobalIndex::is_queryable)
    };
    catalog.table_by_id(table).is_some_and(is_idle)
}

/// Returns the text with which the catalog refuses to change or delete a replica that does not exist.
pub fn no_replica_message(region: &str) -> String {
    format!(
        "Update global table operation failed because one or more replicas were not part of the global table. Please \
         retry the request without these replicas: [{region}]."
    )
}

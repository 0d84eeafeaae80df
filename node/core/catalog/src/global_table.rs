//! Tables that lie in several regions: what is asked of them, and how what regions know of them becomes one.

pub mod settings;

use crate::{
    Catalog, CatalogRefusal, GlobalTable, ReplicaStatus, Stamp, TableDescription, TableReplica, TableStatus, step,
    table::GlobalIndex,
};
use serde::{Deserialize, Serialize};
use settings::{ReplicaSettings, SettingName, SettingValue, SharedSettings};
use stator_item::{NodeId, RegionId, TableId};
use std::{collections::BTreeSet, sync::Arc};

/// From this cluster format on, the partitions of a replica that is being deleted refuse writes, and a replica that is
/// deleted before it was ACTIVE never serves.
pub const REPLICA_DELETION_FORMAT: u32 = 5;

/// A change of what the catalog knows of global tables.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum GlobalTableChange {
    /// `ReplicaUpdates` of UpdateTable.
    UpdateReplicas {
        table: String,
        update: ReplicaUpdate,
        /// Random: becomes [`GlobalTable::group`] if the table is in one region so far.
        group: u128,
    },
    /// Takes what another region knows of a global table. This region makes its own table, or deletes it, if that says so.
    MergeReplicas {
        known: GlobalTable,
        /// The table as the other region has it, or this region's own if `known` came in an answer.
        #[serde(with = "stator_format::versioned")]
        description: Box<TableDescription>,
        /// For a table that is made: as with CreateTable.
        partitions: Option<u64>,
        avoid: Vec<NodeId>,
    },
    /// The other regions have what was written in this one, whose replica is to be deleted or disassociated: so its table goes, or leaves the
    /// group.
    Leave { table: TableId },
    /// The table takes the next step towards the settings that other regions have.
    Follow {
        table: TableId,
        /// For an index that is made: as with CreateTable.
        partitions: Option<u64>,
        avoid: Vec<NodeId>,
    },
    /// `DisassociationProtectionEnabled` of UpdateTable.
    ProtectReplica { table: String, enabled: bool },
    /// Since cluster format 5.
    AntiEntropy { table: TableId, change: crate::anti_entropy::PassChange },
}

/// What is asked of one region's replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaUpdate {
    /// `RegionName`.
    pub region: String,
    pub action: ReplicaAction,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ReplicaAction {
    Create(ReplicaSettings),
    Update(ReplicaSettings),
    Delete,
    /// Takes this region's replica out of the group, and keeps its table.
    Disassociate,
}

impl TableReplica {
    /// The first version of a replica in the region of that name.
    pub fn new(region: String, status: ReplicaStatus) -> TableReplica {
        TableReplica { version: 1, status, region }
    }

    /// The replica after a request that gives it another status.
    pub(crate) fn with(&self, status: ReplicaStatus) -> TableReplica {
        TableReplica { version: self.version + 1, status, ..self.clone() }
    }
}

impl GlobalTable {
    /// Takes what another region knows of the same table. In whatever order regions hear of each other, and however often, all come to know
    /// the same.
    pub fn merge(&mut self, known: &GlobalTable) {
        for (region, told) in &known.replicas {
            let replica = self.replicas.entry(*region).or_insert_with(|| told.clone());
            if *replica < *told {
                replica.clone_from(told);
            }
        }
        self.settings.merge(&known.settings);
        self.lost.extend(&known.lost);
    }

    /// Whether merging with what another region knows would change anything.
    fn lacks(&self, known: &GlobalTable) -> bool {
        let is_news = |(region, told)| self.replicas.get(region).is_none_or(|replica| replica < told);
        let is_lost = !known.lost.is_subset(&self.lost);
        is_lost || known.replicas.iter().any(is_news) || known.settings.newer_than(&self.settings).next().is_some()
    }

    /// Grows with every change of a replica's status.
    pub fn version(&self) -> u64 {
        // A request raises a replica's version by one, and may take its status from the last place back to the first.
        let place = |status: &ReplicaStatus| match status {
            ReplicaStatus::Creating => 0,
            ReplicaStatus::Failed(_) => 1,
            ReplicaStatus::Active => 2,
            ReplicaStatus::Deleting { .. } => 3,
            ReplicaStatus::Disassociating => 4,
            ReplicaStatus::Gone => 5,
        };
        self.replicas.values().map(|replica| replica.version * 8 + place(&replica.status)).sum()
    }

    /// The replicas that are there, or on their way, in other regions.
    pub fn others(&self, own: RegionId) -> impl Iterator<Item = (RegionId, &TableReplica)> {
        let others = self.replicas.iter().filter(move |(id, _)| **id != own);
        others.filter(|(_, replica)| replica.status != ReplicaStatus::Gone).map(|(id, replica)| (*id, replica))
    }

    /// Whether the replica of that region is to go.
    pub fn is_deleting(&self, region: RegionId) -> bool {
        self.replicas.get(&region).is_some_and(|replica| replica.status.is_deleting())
    }

    /// Whether the replica of that region has that status.
    pub fn is(&self, region: RegionId, status: &ReplicaStatus) -> bool {
        self.replicas.get(&region).is_some_and(|replica| replica.status == *status)
    }
}

/// Whether the table gets what other regions have, and so serves no requests yet.
pub fn is_being_filled(catalog: &Catalog, table: TableId) -> bool {
    let global = catalog.regions().own().zip(catalog.regions().table(table));
    global.is_some_and(|(own, global)| global.is(own, &ReplicaStatus::Creating))
}

/// Whether the table goes once other regions have what was written in it.
pub fn is_leaving(catalog: &Catalog, table: TableId) -> bool {
    own_replica(catalog, table).is_some_and(|replica| replica.status.is_deleting())
}

/// Whether the table becomes one of this region alone, once other regions have what was written in it until then.
pub fn is_disassociating(catalog: &Catalog, table: TableId) -> bool {
    own_replica(catalog, table).is_some_and(|replica| replica.status == ReplicaStatus::Disassociating)
}

/// Also of a table whose other replicas have gone meanwhile.
fn own_replica(catalog: &Catalog, table: TableId) -> Option<&TableReplica> {
    catalog.global_tables.get(&table)?.replicas.get(&catalog.regions().own()?)
}

/// The table of that name as requests see it: one that is being filled is CREATING, one that is to go is DELETING, one that leaves its group
/// is UPDATING.
pub fn served_table(catalog: &Catalog, name: &str) -> Option<Arc<TableDescription>> {
    let table = catalog.table(name)?;
    let status = match table.status {
        _ if is_being_filled(catalog, table.id) => TableStatus::Creating,
        _ if is_leaving(catalog, table.id) => TableStatus::Deleting,
        _ if is_disassociating(catalog, table.id) => TableStatus::Updating,
        _ => return Some(table.clone()),
    };
    Some(Arc::new(TableDescription { status, ..TableDescription::clone(table) }))
}

/// What this region answers another one about a group; `None`: it never had a replica of it, or forgot that.
pub fn known_group(catalog: &Catalog, group: u128) -> Option<GlobalTable> {
    if let Some((_, here)) = table_of(catalog, group) {
        return Some(GlobalTable::clone(here));
    }
    let own = catalog.regions().own()?;
    let replica = former_replica(catalog, group)?;
    let replicas = [(own, replica.clone())].into();
    Some(GlobalTable { group, replicas, settings: SharedSettings::default(), lost: BTreeSet::new() })
}

/// Whether [`GlobalTableChange::Follow`] would change the table now. An error: what another region has set does not fit it.
pub fn can_follow(catalog: &Catalog, table: TableId, now_ms: u64) -> Result<bool, CatalogRefusal> {
    step::global_tables::next(catalog, table, &Stamp { now_ms }).map(|step| step.is_some())
}

/// Whether [`GlobalTableChange::MergeReplicas`] with that would change anything.
pub fn is_news(catalog: &Catalog, known: &GlobalTable) -> bool {
    let Some(own) = catalog.regions().own() else { return false };
    match table_of(catalog, known.group) {
        Some((_, here)) => here.lacks(known),
        None => known.replicas.get(&own).is_some_and(|told| {
            let concerns_us = told.status == ReplicaStatus::Creating || told.status.is_deleting();
            concerns_us && former_replica(catalog, known.group).is_none_or(|former| former < told)
        }),
    }
}

/// Whether the newest time to live setting that this region has heard of has items expire by `attribute`. The table's
/// own description may be older than that setting. Always true for a table that never had replicas.
pub fn expires_by(catalog: &Catalog, table: TableId, attribute: &str) -> bool {
    let setting = catalog.global_tables.get(&table).and_then(|global| global.settings.0.get(&SettingName::TimeToLive));
    setting.is_none_or(|setting| matches!(&setting.value, SettingValue::TimeToLive(Some(name)) if name == attribute))
}

/// Whether this region has ever deleted, disassociated or failed to create a replica.
pub fn has_former_replicas(catalog: &Catalog) -> bool {
    !catalog.former_replicas.is_empty()
}

/// Whether `table` has taken the name of this region's former replica of `group`, which still exists in `region`, and
/// is not replicated to that region. A table that was disassociated on purpose does not count.
pub fn is_split_from(catalog: &Catalog, table: TableId, (region, group): (RegionId, u128)) -> bool {
    let is_related = |global: &Arc<GlobalTable>| {
        let has_replica = global.replicas.get(&region).is_some_and(|replica| replica.status != ReplicaStatus::Gone);
        // A table that leaves its group keeps the group's number, inverted.
        has_replica || global.group == !group
    };
    former_replica(catalog, group).is_some() && !catalog.global_tables.get(&table).is_some_and(is_related)
}

/// The table here that belongs to a group.
pub fn table_of(catalog: &Catalog, group: u128) -> Option<(TableId, &Arc<GlobalTable>)> {
    catalog.regions().tables().find(|(_, global)| global.group == group)
}

/// This region's replica of a group that has no table here.
fn former_replica(catalog: &Catalog, group: u128) -> Option<&TableReplica> {
    catalog.former_replicas.iter().find(|(former, _)| *former == group).map(|(_, replica)| replica)
}

/// Whether nothing stands against the table's deletion but its protection.
pub(crate) fn is_idle(catalog: &Catalog, table: TableId) -> bool {
    let is_idle = |table: &Arc<TableDescription>| {
        table.status == TableStatus::Active && table.global_indexes.iter().all(GlobalIndex::is_queryable)
    };
    catalog.table_by_id(table).is_some_and(is_idle)
}

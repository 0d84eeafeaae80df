//! Recovery from a lost majority (`stator recover`). When nodes are permanently lost, the catalog records the surviving
//! replica from which each affected Raft group restarts.

use crate::{
    AcceleratorView, Catalog, CatalogRefusal, Member, Outcome, PartitionDescription, Resizes, Role, Stamp, TableStatus,
    decommission, placement::ReplicaPlacer, resize,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of past recoveries that the catalog keeps.
const RECOVERIES_MAX: usize = 16;
/// The number of ids that a recovery skips in each id counter, so that no id is reused. The surviving catalog replica
/// may lack the latest changes, but those cannot have assigned this many ids.
const IDS_SKIPPED: u64 = 1_000_000;
/// The failure message of a restore whose partitions were recovered. All replicas of the catalog must store the same
/// text, so a change of it needs a new cluster format.
const RESTORE_FAILED: &str = "`stator recover` may have lost some of its items or index entries: start it again";

/// The catalog change that recovers the cluster from a lost majority.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recover {
    /// The nodes that are permanently lost.
    pub lost: BTreeSet<NodeId>,
    /// The Raft groups without a majority, each with its surviving replica. `None` means that no replica survived, and
    /// an empty partition replaces the group.
    pub groups: BTreeMap<PartitionId, Option<Survivor>>,
    /// The highest catalog revision that any surviving node has seen. The surviving catalog replica may have a lower
    /// revision.
    pub known_revision: u64,
}

/// The surviving replica from which a Raft group restarts after losing its majority.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Survivor {
    /// The replica and its node.
    pub member: Member,
    /// The time up to which the replica is known to have all writes, in milliseconds since 1970. 0 if unknown.
    pub written_ms: u64,
}

/// The record of one recovery from a lost majority.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recovery {
    /// The time of the recovery, in milliseconds since 1970.
    pub at_ms: u64,
    /// The nodes that were declared lost.
    pub lost: BTreeSet<NodeId>,
    /// Whether the catalog's own Raft group was restarted from a surviving replica.
    pub of_catalog: bool,
    /// The possible data loss of each affected table, by table name.
    pub losses: BTreeMap<String, Loss>,
}

/// The data that a table may have lost in a recovery. The counts exclude partitions of its global indexes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Loss {
    /// The number of partitions that restarted from a single surviving replica.
    pub restarted: u64,
    /// The earliest [`Survivor::written_ms`] of the restarted partitions.
    pub written_ms: u64,
    /// The number of partitions with no surviving replica, which are now empty.
    pub emptied: u64,
    /// The number of retired partitions with no surviving replica. They had no items, but stream records and changes
    /// that triggers, indexes, regions or Kinesis destinations may not have received.
    pub retired: u64,
    /// The names of the global indexes that may now be inconsistent with the table.
    pub indexes: BTreeSet<String>,
    /// Whether the table has replicas in other regions, which may now be inconsistent with it.
    pub is_global: bool,
}

/// Returns the cluster's most recent recoveries from a lost majority, oldest first.
pub fn recoveries(catalog: &Catalog) -> &[Recovery] {
    &catalog.membership.recoveries
}

/// Returns a number that changes with each recovery. What a task remembers about the state of partitions, such as a
/// setting that they have acknowledged, is only valid while this number is the same.
pub fn recovery_epoch(catalog: &Catalog) -> u64 {
    recoveries(catalog).last().map_or(0, |recovery| recovery.at_ms)
}

/// Returns a hash of the times of all changes.
///
/// A recovery may discard changes that some nodes have applied. The hash distinguishes their catalogs from the
/// recovered catalog at the same revision, because the changes that replace the discarded ones are made later.
pub fn history_hash(catalog: &Catalog) -> u64 {
    catalog.membership.history_hash
}

/// Adds a change to the [`history_hash`], with the multiplier of Fibonacci hashing. Runs after every catalog change.
pub(crate) fn extend_history(catalog: &mut Catalog, at: &Stamp) {
    let hash = &mut catalog.membership.history_hash;
    *hash = (hash.rotate_left(32) ^ at.now_ms).wrapping_mul(0x9e37_79b9_7f4a_7c15);
}

impl Recover {
    /// Returns the record of the possible data loss that this recovery would cause, without applying it.
    pub fn record(&self, catalog: &Catalog, at_ms: u64) -> Recovery {
        let mut losses: BTreeMap<String, Loss> = BTreeMap::new();
        for (partition, survivor) in &self.groups {
            let Some(owner) = catalog.partition(*partition).map(|partition| partition.table) else { continue };
            let Some(table) = catalog.owning_table(owner) else { continue };
            // A retired partition has no items. Only that of a table has changes that others still need.
            let is_retired = Resizes(catalog).is_retired(*partition);
            if is_retired && (owner != table.id || survivor.is_some()) {
                continue;
            }
            let loss = losses.entry(table.name.clone()).or_default();
            let indexes = table.global_indexes.iter().filter(|index| owner == table.id || owner == index.id);
            loss.indexes.extend(indexes.map(|index| index.name.clone()));
            loss.is_global |= catalog.replication.global_tables.contains_key(&owner);
            match survivor {
                _ if owner != table.id => {}
                Some(Survivor { written_ms, .. }) => {
                    loss.written_ms = if loss.restarted == 0 { *written_ms } else { loss.written_ms.min(*written_ms) };
                    loss.restarted += 1;
                }
                None if is_retired => loss.retired += 1,
                None => loss.emptied += 1,
            }
        }
        Recovery { at_ms, lost: self.lost.clone(), of_catalog: self.groups.contains_key(&PartitionId::CATALOG), losses }
    }

    pub(crate) fn apply(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let survives = |node: NodeId| !self.lost.contains(&node) && AcceleratorView(catalog).is_storage_node(node);
        if !catalog.joined_nodes().any(|node| survives(node.id))
            || self.groups.get(&PartitionId::CATALOG) == Some(&None)
        {
            return Err(CatalogRefusal::BadPlan(PartitionId::CATALOG));
        }
        if catalog.membership.recoveries.len() >= RECOVERIES_MAX {
            catalog.membership.recoveries.remove(0);
        }
        catalog.membership.recoveries.push(self.record(catalog, at.now_ms));
        // Advance the catalog's revision and id counters past any values that lost changes may have used. Nodes accept
        // only higher revisions, and ids must never be reused.
        if self.known_revision > catalog.revision {
            catalog.revision = self.known_revision;
            let ids = &mut catalog.last_ids;
            [&mut ids.table.0, &mut ids.partition.0, &mut ids.replica.0].into_iter().for_each(|id| *id += IDS_SKIPPED);
        }
        crate::archive::break_chains_after_recovery(catalog, at);
        let damaged = self.damaged_tables(catalog);
        // Cancel all decommissions, because every surviving node is needed now.
        catalog.membership.leaving.clear();
        self.lost.iter().for_each(|node| decommission::remove(catalog, *node));
        let mut placer = ReplicaPlacer::of(catalog, &[]);
        for (id, survivor) in self.groups {
            recover_group(catalog, &mut placer, id, survivor.map(|survivor| survivor.member));
        }
        crate::loading::end_all_builds(catalog);
        catalog.notify(crate::section::Event::Recovered);
        // A recovered partition may have lost rows that a restore considers delivered, and no check would notice that
        // in a global index.
        for table in damaged {
            crate::archive::fail_restore(catalog, table, RESTORE_FAILED.to_owned(), at);
        }
        Ok(Outcome::Done)
    }

    /// Returns the tables that have a recovered partition, either of their own or of a global index.
    fn damaged_tables(&self, catalog: &Catalog) -> BTreeSet<TableId> {
        let owners = self.groups.keys().filter_map(|id| catalog.owning_table(catalog.partition(*id)?.table));
        owners.map(|table| table.id).collect()
    }
}

/// Makes the survivor the only member of a Raft group. Without a survivor, an empty partition takes over the range.
fn recover_group(catalog: &mut Catalog, placer: &mut ReplicaPlacer, id: PartitionId, survivor: Option<Member>) {
    let (planned_epoch, is_retired) = (catalog.plan(id).map(|plan| plan.epoch), Resizes(catalog).is_retired(id));
    let Some(former) = catalog.placement.remove_partition(id) else {
        return survivor.into_iter().for_each(|member| resize::recover_successor(catalog, id, member));
    };
    match survivor {
        Some(member) => {
            let (epoch, members) =
                (planned_epoch.unwrap_or(former.epoch) + 1, vec![Member { role: Role::Voter, ..member }]);
            let partition = Arc::new(PartitionDescription { epoch, members, ..*former });
            if !is_retired {
                catalog.derived.routing.put(&partition);
            }
            catalog.placement.insert_partition(partition);
        }
        None => {
            resize::forget_lost(catalog, &former);
            if !is_retired {
                placer.add_partition(catalog, former.table, former.span, id.0);
            }
        }
    }
    resend_description(catalog, &former);
}

/// Marks the partition's table as UPDATING, so that the table description is sent to all of the table's partitions
/// again. A recovered partition may lack the description. A running creation or update gets a new version too, because
/// it may already have passed that partition.
fn resend_description(catalog: &mut Catalog, partition: &PartitionDescription) {
    let kept = catalog.owning_table(partition.table).filter(|table| table.status != TableStatus::Deleting);
    if let Some(table) = kept.map(|table| table.id).and_then(|id| catalog.tables.get_mut(&id)) {
        let table = Arc::make_mut(table);
        if table.status == TableStatus::Active {
            table.status = TableStatus::Updating;
        }
        table.version += 1;
    }
}

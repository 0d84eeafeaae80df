//! Unfinished work in the partitions that this node leads.

use super::describe;
use stator_catalog::{Catalog, Mapping, TableDescription, archive::ChainState};
use stator_cluster::{
    Node,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_consumers::{EXPIRY_CONSUMER, function_name};
use stator_item::TableId;
use stator_partition::{PartitionState, archive::BaseSnapshotProgress, cursors};
use stator_replica::Replica;
use std::{collections::BTreeMap, time::Duration};

pub(super) fn pending(node: &Node, catalog: &Catalog) -> Vec<PendingWork> {
    let mut mappings: BTreeMap<TableId, Vec<&Mapping>> = BTreeMap::new();
    for mapping in catalog.mappings().iter().filter(|mapping| mapping.has_started()) {
        mappings.entry(mapping.table).or_default().push(mapping);
    }
    let now_ms = node.environment().clock.wall_ms();
    let mut pending = Vec::new();
    for replica in node.replicas().into_iter().filter(|replica| replica.leadership().leads) {
        let mappings = mappings.get(&replica.table_id()).map(Vec::as_slice).unwrap_or_default();
        let found = replica.applied(|state| {
            let mut scan = Scan { catalog, state, pending: Vec::new() };
            scan.transactions();
            scan.mappings(mappings);
            if let Some(table) = catalog.table_by_id(state.table()) {
                scan.indexes(table);
                scan.regions(table);
                scan.archive(table);
                scan.expiry_backfill(table);
            }
            scan.pending
        });
        pending.extend(found.unwrap_or_default());
        pending.extend(expired_items(&replica, catalog, now_ms));
    }
    pending
}

/// Returns the pending deletion of a partition's expired items. Finding them would require reading rows, so this uses
/// the backlog from the last TTL scan. That scan also reports its own progress.
fn expired_items(replica: &Replica, catalog: &Catalog, now_ms: u64) -> Option<PendingWork> {
    let (_, backlog) = replica.backlogs.of(EXPIRY_CONSUMER).pop()?;
    // If the clock was set back, the items are no longer expired.
    let age_ms = now_ms.checked_sub(backlog.oldest_ms?)?;
    let id = WorkId::in_partition(WorkKind::Expiry, replica.description().id, 0);
    let name = format!("expiry in {}", describe(catalog, replica.table_id()));
    Some(PendingWork::new(id, name).with_age(Duration::from_millis(age_ms)))
}

/// Collects the unfinished work of one partition. Allocates nothing if there is none.
struct Scan<'a> {
    catalog: &'a Catalog,
    state: &'a PartitionState,
    pending: Vec<PendingWork>,
}

impl Scan<'_> {
    fn work(&self, kind: WorkKind, unit: u128, name: String) -> PendingWork {
        PendingWork::new(WorkId::in_partition(kind, self.state.partition(), unit), name)
    }

    /// Returns the pending work of a change log consumer, or `None` if the consumer has processed all records.
    fn log(&self, kind: WorkKind, unit: u128, processed: u64, name: impl FnOnce() -> String) -> Option<PendingWork> {
        let last = self.state.last_change().0;
        (processed < last).then(|| self.work(kind, unit, name()).in_log(processed, last))
    }

    /// Adds the partition's oldest unfinished transaction. Tracking only the oldest is enough, because a stuck
    /// transaction soon becomes the oldest.
    fn transactions(&mut self) {
        let oldest = self.state.unfinished_transactions().map(|unfinished| unfinished.transaction()).min();
        if let Some(oldest) = oldest {
            let name = format!("transaction in {}", describe(self.catalog, self.state.table()));
            self.pending.push(self.work(WorkKind::Transaction, oldest.number, name));
        }
    }

    fn mappings(&mut self, mappings: &[&Mapping]) {
        for mapping in mappings {
            let Some(processed) = cursors::mapping(self.state, mapping.id, mapping.stream) else { continue };
            let function = function_name(&mapping.settings.function);
            let name = || format!("mapping {} from table {} to function {function}", mapping.id, mapping.table_name);
            let work = self.log(WorkKind::Mapping, mapping.id.0, processed.0, name);
            self.pending.extend(work.map(|work| work.paused_if(!mapping.runs())));
        }
    }

    fn indexes(&mut self, table: &TableDescription) {
        for index in table.global_indexes.iter().filter(|index| index.is_maintained()) {
            let Some(cursor) = cursors::index(self.state, index.id) else { continue };
            let unit = u128::from(index.id.0);
            let name = |work: &str| format!("{work} of index {}/{}", table.name, index.name);
            self.pending.extend(self.log(WorkKind::IndexFeed, unit, cursor.processed.0, || name("update")));
            if let Some(row_key) = cursor.copied_to {
                self.pending.push(self.work(WorkKind::IndexBackfill, unit, name("backfill")).at(row_key));
            }
        }
    }

    fn regions(&mut self, table: &TableDescription) {
        let regions = self.catalog.regions();
        let Some((own, global)) = regions.own().zip(regions.table(table.id)) else { return };
        for region in global.partners(own) {
            let Some((cursor, replica)) = cursors::region(self.state, region).zip(global.replicas.get(&region)) else {
                continue;
            };
            let unit = u128::from(region.0);
            let name = |work: &str| format!("{work} of table {} to region {}", table.name, replica.region);
            self.pending.extend(self.log(WorkKind::RegionFeed, unit, cursor.processed.0, || name("replication")));
            if let Some(row_key) = cursor.copied_to {
                self.pending.push(self.work(WorkKind::RegionCopy, unit, name("copy")).at(row_key));
            }
        }
    }

    fn archive(&mut self, table: &TableDescription) {
        let (catalog, state) = (self.catalog, self.state);
        for (id, cursor) in &state.archive().chains {
            if catalog.archive.chain(table.id, *id).is_none_or(|chain| chain.state != ChainState::Open) {
                continue;
            }
            let unit = u128::from(id.0);
            let name = |work: &str| format!("{work} of table {} to the archive", table.name);
            self.pending.extend(self.log(WorkKind::ArchiveLog, unit, cursor.log.up_to.0, || name("upload of changes")));
            if let BaseSnapshotProgress::UpTo(row_key) = &cursor.base_snapshot {
                self.pending.push(self.work(WorkKind::ArchiveCopy, unit, name("copy")).at(row_key));
            }
        }
    }

    fn expiry_backfill(&mut self, table: &TableDescription) {
        if let Some(row_key) = cursors::expiry_backfill(self.state) {
            let name = format!("time to live backfill of table {}", table.name);
            self.pending.push(self.work(WorkKind::ExpiryBackfill, 0, name).at(row_key));
        }
    }
}

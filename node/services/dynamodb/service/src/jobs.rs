//! Starts the background tasks for global indexes, streams and time to live, and lists their unfinished work so that
//! stalls can be detected.

use crate::consumers::{
    expiry::{self, Expiry},
    global_indexes::{GlobalIndexes, WaitingFeeds},
    streams::ShardMaintenance,
};
use prometheus_client::registry::Registry;
use stator_catalog::{
    Catalog, GlobalTable, IndexStatus, ReplicaStatus, STREAM_RETENTION_MS, TableDescription, TableStatus,
    loading::is_loading,
};
use stator_cluster::{
    progress::{PendingWork, WorkId, WorkKind},
    stream_quota::Retention,
};
use stator_faults_service::Faults;
use stator_global_tables_service::are_replicas_changing;
use stator_jobs::{Jobs, Scan, WorkSource, describe};
use stator_partition::cursors;
use std::{sync::Arc, time::Duration};

/// The settings of the jobs for streams and time to live.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobSettings {
    /// How often a node checks the partitions that it leads for stream shards to close or drop.
    pub streams_poll_interval: Duration,
    /// Age at which a non-empty shard is closed and its child shard is opened. AWS uses about four hours.
    pub shard_rollover_age: Duration,
    /// How long a closed shard and its records are retained. At least 24 hours, as in AWS.
    pub shard_retention: Duration,
    /// How often a node looks for expired items, in the partitions that it leads.
    pub expiry_poll_interval: Duration,
}

impl Default for JobSettings {
    fn default() -> JobSettings {
        JobSettings {
            streams_poll_interval: Duration::from_secs(30),
            shard_rollover_age: Duration::from_secs(4 * 60 * 60),
            shard_retention: Duration::from_millis(STREAM_RETENTION_MS),
            expiry_poll_interval: Duration::from_millis(500),
        }
    }
}

impl JobSettings {
    /// Returns how long stream records stay.
    pub fn stream_retention(&self) -> Retention {
        Retention { rollover_age: self.shard_rollover_age, after_closing: self.shard_retention }
    }
}

/// Starts the jobs that update global indexes, maintain stream shards and delete expired items.
pub fn start_jobs(jobs: &mut Jobs, settings: &JobSettings, faults: Option<Arc<Faults>>, registry: &mut Registry) {
    let node = &jobs.node;
    let waiting = WaitingFeeds::default();
    jobs.run_consumer(GlobalIndexes::new(node, waiting.clone(), faults, registry));
    node.run("streams", ShardMaintenance::new(node, settings).run());
    node.run("expiry", Expiry::new(node, settings, registry).run());
    jobs.monitor(TableWork { waiting });
}

struct TableWork {
    waiting: WaitingFeeds,
}

impl WorkSource for TableWork {
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>) {
        for table in catalog.tables() {
            table_changes(catalog, table, pending);
        }
    }

    fn in_partition(&self, scan: &mut Scan) {
        if let Some(table) = scan.catalog.table_by_id(scan.state.table()) {
            indexes(scan, table, &self.waiting);
            expiry_backfill(scan, table);
        }
        scan.pending.extend(expired_items(scan));
    }
}

/// Returns the kinds of local background tasks that must finish before a global table replica can be added or removed.
/// Empty if the change may be waiting for another region.
fn replica_dependencies(catalog: &Catalog, global: &GlobalTable) -> &'static [WorkKind] {
    let Some(own) = catalog.regions().own() else { return &[] };
    let is_any_leaving = global
        .replicas
        .values()
        .any(|replica| matches!(replica.status, ReplicaStatus::Deleting { .. } | ReplicaStatus::Disassociating));
    if global.is_deleting(own) {
        &[WorkKind::RegionCopy, WorkKind::RegionFeed]
    } else if global.has_status(own, &ReplicaStatus::Active) && !is_any_leaving {
        &[WorkKind::RegionCopy]
    } else {
        &[]
    }
}

/// Returns the kinds of background tasks, such as a restore or backup, that can keep a table in this status. A restore
/// may in turn wait for the backup snapshot of its source table.
fn status_dependencies(status: TableStatus) -> &'static [WorkKind] {
    match status {
        TableStatus::Creating => &[WorkKind::Restore, WorkKind::Import, WorkKind::ArchiveCopy],
        TableStatus::Deleting => &[WorkKind::Backup, WorkKind::ArchiveCopy, WorkKind::ArchiveLog],
        TableStatus::Active | TableStatus::Updating => &[],
    }
}

fn table_changes(catalog: &Catalog, table: &TableDescription, pending: &mut Vec<PendingWork>) {
    let change = |name: &str| {
        PendingWork::new(WorkId::new(WorkKind::Table, table.id.0.into()), format!("{name} of table {}", table.name))
    };
    if table.status != TableStatus::Active {
        let (name, is_waiting) = match table.status {
            TableStatus::Creating => ("creation", is_loading(catalog, table.id)),
            TableStatus::Deleting => ("deletion", catalog.archive.has_active_chain(table.id)),
            _ => ("update", false),
        };
        let change = change(name).at((name, table.version)).waiting_if(is_waiting);
        pending.push(change.depends_on(status_dependencies(table.status)));
        return;
    }
    if table.time_to_live.as_ref().is_some_and(|time_to_live| time_to_live.is_changing()) {
        let change = change("time to live change").at(table.version).depends_on(&[WorkKind::ExpiryBackfill]);
        pending.push(change.waiting_if(table.expiry_attribute().is_some()));
    } else if let Some(global) = catalog.regions().table(table.id)
        && are_replicas_changing(global)
    {
        pending.push(change("replica change").waiting_if(true).depends_on(replica_dependencies(catalog, global)));
    }
    for index in table.global_indexes.iter().filter(|index| !index.is_queryable()) {
        let name = if index.status == IndexStatus::Deleting { "deletion" } else { "creation" };
        let change = PendingWork::new(
            WorkId::new(WorkKind::Table, index.id.0.into()),
            format!("{name} of index {}/{}", table.name, index.name),
        );
        let is_waiting = index.status == IndexStatus::Backfilling;
        pending.push(change.at(name).waiting_if(is_waiting).depends_on(&[WorkKind::IndexBackfill]));
    }
}

fn indexes(scan: &mut Scan, table: &TableDescription, waiting: &WaitingFeeds) {
    for index in table.global_indexes.iter().filter(|index| index.is_maintained()) {
        let Some(cursor) = cursors::index(scan.state, index.id) else { continue };
        let unit = u128::from(index.id.0);
        let name = |work: &str| format!("{work} of index {}/{}", table.name, index.name);
        let is_waiting = waiting.contains(scan.state.partition(), index.id);
        let update = scan.log(WorkKind::IndexFeed, unit, cursor.processed.0, || name("update"));
        scan.pending.extend(update.map(|update| update.waiting_if(is_waiting)));
        if let Some(row_key) = cursor.copied_to {
            scan.pending
                .push(scan.work(WorkKind::IndexBackfill, unit, name("backfill")).at(row_key).waiting_if(is_waiting));
        }
    }
}

fn expiry_backfill(scan: &mut Scan, table: &TableDescription) {
    if let Some(row_key) = cursors::expiry_backfill(scan.state) {
        let name = format!("time to live backfill of table {}", table.name);
        scan.pending.push(scan.work(WorkKind::ExpiryBackfill, 0, name).at(row_key));
    }
}

/// Describes a partition's undeleted expired items for stall detection. Uses the result of the last TTL scan, because
/// finding the items again would require reading rows. The TTL scan reports its progress itself.
fn expired_items(scan: &Scan) -> Option<PendingWork> {
    let (_, backlog) = scan.replica.backlogs.of(expiry::NAME).pop()?;
    // If the clock was set back, the items are no longer expired.
    let age_ms = scan.now_ms.checked_sub(backlog.oldest_ms?)?;
    let id = WorkId::in_partition(WorkKind::Expiry, scan.replica.description().id, 0);
    let name = format!("expiry in {}", describe(scan.catalog, scan.replica.table_id()));
    Some(PendingWork::new(id, name).with_age(Duration::from_millis(age_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_cluster::progress::{Progress, WorkState};
    use std::time::Duration;

    #[test]
    fn creating_a_table_may_wait_for_an_import_and_deleting_one_may_wait_for_a_backup() {
        let cases = [
            (TableStatus::Creating, WorkKind::Import, WorkState::Waiting),
            (TableStatus::Creating, WorkKind::Backup, WorkState::Stalled),
            (TableStatus::Deleting, WorkKind::Backup, WorkState::Waiting),
            (TableStatus::Deleting, WorkKind::Import, WorkState::Stalled),
        ];
        for (status, running, expected) in cases {
            let progress = Progress::default();
            progress.set_idle_kinds(WorkKind::ALL.into_iter().filter(|kind| *kind != running).collect());
            let table = PendingWork::new(WorkId::new(WorkKind::Table, 1), String::new()).waiting_if(true);
            let pending = vec![table.depends_on(status_dependencies(status))];
            progress.update(pending.clone(), Duration::ZERO);
            progress.update(pending, 2 * WorkKind::Table.stall_limit());
            assert_eq!(progress.reports()[0].state, expected, "{status:?} while {running:?} runs");
        }
    }
}

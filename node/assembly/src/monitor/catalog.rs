//! Lists the unfinished background work that the catalog leader drives.
//!
//! Work that depends on a backfill or a table copy is listed as waiting, because the partition leaders track those.

use super::describe;
use stator_catalog::{
    Catalog, GlobalTable, IndexStatus, MappingState, ReplicaStatus, TableDescription, TableStatus,
    anti_entropy::is_replicated,
    archive::{BackupState, ChainId, ChainState, RestoreSource},
    loading::is_loading,
};
use stator_cluster::progress::{PendingWork, WorkId, WorkKind};
use stator_item::{PartitionId, TableId};

pub(super) fn pending(catalog: &Catalog) -> Vec<PendingWork> {
    let mut pending = Vec::new();
    for table in catalog.tables() {
        table_changes(catalog, table, &mut pending);
    }
    mapping_changes(catalog, &mut pending);
    anti_entropy(catalog, &mut pending);
    backups(catalog, &mut pending);
    restores(catalog, &mut pending);
    exports_and_imports(catalog, &mut pending);
    replica_moves(catalog, &mut pending);
    pending
}

fn work(kind: WorkKind, unit: u64, name: String) -> PendingWork {
    PendingWork::new(WorkId::new(kind, unit.into()), name)
}

/// Returns whether a regional replica of the global table is being added or removed.
fn are_replicas_changing(global: &GlobalTable) -> bool {
    global.replicas.values().any(|replica| {
        matches!(
            replica.status,
            ReplicaStatus::Creating | ReplicaStatus::Deleting { .. } | ReplicaStatus::Disassociating
        )
    })
}

/// Returns the kinds of work in this cluster that adding or removing a regional replica waits for. Empty if the change
/// may wait for work in another region.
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

/// Returns the kinds of work that may keep a table in this status. A restore may itself wait for the base snapshot of
/// its source table.
fn status_dependencies(status: TableStatus) -> &'static [WorkKind] {
    match status {
        TableStatus::Creating => &[WorkKind::Restore, WorkKind::Import, WorkKind::ArchiveCopy],
        TableStatus::Deleting => &[WorkKind::Backup, WorkKind::ArchiveCopy, WorkKind::ArchiveLog],
        TableStatus::Active | TableStatus::Updating => &[],
    }
}

/// Returns whether the table's partitions are still writing the base snapshot of this backup chain.
fn is_copying(catalog: &Catalog, table: TableId, chain: ChainId) -> bool {
    catalog.archive.chain(table, chain).is_some_and(|chain| chain.is_active() && !chain.has_base_snapshot())
}

fn table_changes(catalog: &Catalog, table: &TableDescription, pending: &mut Vec<PendingWork>) {
    let change = |name: &str| work(WorkKind::Table, table.id.0, format!("{name} of table {}", table.name));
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
        let change = work(WorkKind::Table, index.id.0, format!("{name} of index {}/{}", table.name, index.name));
        let is_waiting = index.status == IndexStatus::Backfilling;
        pending.push(change.at(name).waiting_if(is_waiting).depends_on(&[WorkKind::IndexBackfill]));
    }
}

fn mapping_changes(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    for mapping in catalog.mappings().iter() {
        if !matches!(mapping.state, MappingState::Enabled | MappingState::Disabled) {
            let name = format!("mapping {} of table {} ({})", mapping.id, mapping.table_name, mapping.state.name());
            pending.push(PendingWork::new(WorkId::new(WorkKind::Mapping, mapping.id.0), name).at(mapping.version));
        }
    }
}

fn anti_entropy(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    for (table, global) in catalog.regions().tables().filter(|(table, _)| is_replicated(catalog, *table)) {
        let Some(pass) = catalog.anti_entropy.tables.get(&table).and_then(|passes| passes.running.as_ref()) else {
            continue;
        };
        let id = WorkId::new(WorkKind::AntiEntropy, (u128::from(table.0) << 64) | u128::from(pass.number));
        let name = format!("anti-entropy pass over {}", describe(catalog, table));
        pending.push(PendingWork::new(id, name).at(pass.step).waiting_if(are_replicas_changing(global)));
    }
}

fn backups(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    for chain in catalog.archive.chains.values().filter(|chain| chain.is_active() && !chain.has_base_snapshot()) {
        let name = format!("copy of table {} to the archive", chain.table_name);
        let copy = work(WorkKind::ArchiveCopy, chain.id.0, name).depends_on(&[WorkKind::ArchiveCopy]);
        pending.push(copy.waiting_if(chain.state == ChainState::Open));
    }
    for backup in catalog.archive.backups.values() {
        let (name, is_waiting) = match backup.state {
            BackupState::Creating => ("backup", is_copying(catalog, backup.table.id, backup.chain)),
            BackupState::Deleted => ("deletion of backup", false),
            BackupState::Available | BackupState::Failed(_) => continue,
        };
        let name = format!("{name} {} of table {}", backup.id, backup.table.name);
        let work = PendingWork::new(WorkId::of_job(WorkKind::Backup, backup.id), name);
        pending.push(work.at(backup.point_in_time.is_some()).waiting_if(is_waiting));
    }
}

fn restores(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    for table in catalog.archive.restores.keys() {
        let Some(restore) = catalog.archive.restore(*table) else { continue };
        let is_waiting = match restore.source {
            RestoreSource::Chain(source, chain) => is_copying(catalog, source, chain),
            RestoreSource::Backup(_) | RestoreSource::Manifest { .. } => false,
        };
        let name = format!("restore of table {}", restore.table_name);
        pending.push(work(WorkKind::Restore, table.0, name).at(restore.progress.items).waiting_if(is_waiting));
    }
}

fn exports_and_imports(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    for export in catalog.exports.in_progress() {
        let name = format!("export {} of {}", export.id, describe(catalog, export.table));
        let is_waiting = export.chains.iter().any(|(chain, _)| is_copying(catalog, export.table, *chain));
        let work = PendingWork::new(WorkId::of_job(WorkKind::Export, export.id), name);
        pending.push(work.at((export.read_bytes, export.files.len())).waiting_if(is_waiting));
    }
    let imports = catalog.imports.in_progress().map(|job| ("import", job.id, job.table, &job.progress));
    let bulk = catalog.bulk_operations.in_progress().map(|job| ("bulk operation", job.id, job.table, &job.progress));
    for (name, id, table, progress) in imports.chain(bulk) {
        let name = format!("{name} {id} into {}", describe(catalog, table));
        let position = (progress.objects.len(), progress.records, progress.items);
        pending.push(PendingWork::new(WorkId::of_job(WorkKind::Import, id), name).at(position));
    }
}

/// Lists the planned replica moves. The catalog does not record their progress, so the placement controller reports how
/// much of each snapshot has been sent.
fn replica_moves(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    for (id, _) in catalog.plans() {
        let name = match catalog.partition(id).filter(|_| id != PartitionId::CATALOG) {
            Some(partition) => format!("replica move of partition {id} of {}", describe(catalog, partition.table)),
            None => "replica move of the catalog".to_owned(),
        };
        pending.push(PendingWork::new(WorkId::in_partition(WorkKind::ReplicaMove, id, 0), name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_cluster::progress::{Progress, WorkState};
    use std::time::Duration;

    #[test]
    fn table_creation_or_deletion_is_reported_as_stalled_unless_the_job_it_waits_for_runs() {
        let cases = [
            (TableStatus::Creating, WorkKind::Import, WorkState::Waiting),
            (TableStatus::Creating, WorkKind::Backup, WorkState::Stalled),
            (TableStatus::Deleting, WorkKind::Backup, WorkState::Waiting),
            (TableStatus::Deleting, WorkKind::Import, WorkState::Stalled),
        ];
        for (status, running, expected) in cases {
            let progress = Progress::default();
            progress.set_idle_kinds(WorkKind::ALL.into_iter().filter(|kind| *kind != running).collect());
            let table = work(WorkKind::Table, 1, String::new()).waiting_if(true);
            let pending = vec![table.depends_on(status_dependencies(status))];
            progress.update(pending.clone(), Duration::ZERO);
            progress.update(pending, 2 * WorkKind::Table.stall_limit());
            assert_eq!(progress.reports()[0].state, expected, "{status:?} while {running:?} runs");
        }
    }
}

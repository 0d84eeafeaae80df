//! What `stator status` says of the archive.

use super::CANCELLED;
use crate::{
    admin::{
        Administration,
        health::{ClusterHealth, cluster_health},
    },
    show,
};
use stator_backups::{Archive, Lease};
use stator_catalog::{
    Accelerated, Catalog, TableStatus,
    archive::{BackupState, ChainState, Inventory},
    cluster::name_nodes,
};
use stator_cluster::{Impairment, NoMajority};
use stator_proto::admin::ArchivePlace;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Attempts follow each other sooner: a failure that is older has passed.
const TROUBLE_FOR: Duration = Duration::from_secs(30);
const CHECK_MAX: Duration = Duration::from_secs(3);
/// For so long what cannot be mended is told; and so long a backup may take before it is late.
const HOUR_MS: u64 = 3_600_000;
const PAGE: &str = "docs/backups.md#when-something-fails";

/// `None`: the cluster has no archive.
pub fn place(archive: &Archive, catalog: &Catalog) -> Option<ArchivePlace> {
    (!archive.is_default || Accelerated(catalog).storing_nodes().count() <= 1).then(|| ArchivePlace {
        location: archive.store.objects.location(),
        is_default: archive.is_default,
        key_id: archive.store.keys.key_id().unwrap_or_default().to_owned(),
    })
}

/// What the archive has lately failed with on this node; else empty.
fn recent_failure(archive: &Archive) -> String {
    archive.last_failure().filter(|(_, ago)| *ago < TROUBLE_FOR).map(|(error, _)| error.to_string()).unwrap_or_default()
}

/// Why the archive fails on this node; else empty. With `probe`, an archive that is in use or was chosen is tried now.
pub async fn own_failure(admin: &Administration, catalog: &Catalog, probe: bool) -> String {
    let (archive, is_used) = (&admin.archive, catalog.archive.has_files() || !catalog.archive.schedules.is_empty());
    if !probe {
        return recent_failure(archive);
    }
    if (!is_used && archive.is_default) || !Accelerated(catalog).stores(admin.node.id()) {
        return String::new();
    }
    let tried = async { if is_used { archive.check().await } else { archive.probe().await } };
    match admin.environment.timeout(CHECK_MAX, tried).await {
        None => format!("it does not answer within {} s", CHECK_MAX.as_secs()),
        Some(Err(error)) if error.is_of_archive() => error.to_string(),
        Some(_) => archive.check_keys().map_or_else(
            |error| error.to_string(),
            |()| lost_backups(archive).unwrap_or_else(|| recent_failure(archive)),
        ),
    }
}

fn lost_backups(archive: &Archive) -> Option<String> {
    let lost = Lease(archive).lost_backups();
    let first = lost.first()?;
    let others = if lost.len() > 1 { format!(" and {} more", lost.len() - 1) } else { String::new() };
    Some(format!(
        "it went back to an older state, and has lost the backup {first}{others}. Run `stator archive verify`, make \
         new backups, and delete those that `stator archive list` does not show"
    ))
}

/// Why a backup may make no progress, on whichever node; else empty.
pub async fn backup_trouble(admin: &Administration) -> String {
    let missing = NoMajority::seen_by(&admin.node).map(|missing| format!("there is {missing}"));
    let failures = cluster_health(admin, false).await.archive_failures();
    failures.into_iter().chain(missing).collect::<Vec<_>>().join("; ")
}

/// The same for a restore, which also needs room on the disks.
pub async fn restore_trouble(admin: &Administration) -> String {
    let is_full = |node: &_| admin.node.impairments.of(*node).contains(&Impairment::DiskFull);
    let full: BTreeSet<_> = admin.node.alive().into_iter().filter(is_full).collect();
    let full = (!full.is_empty()).then(|| format!("the disk is nearly full on {}", name_nodes(&full)));
    let other = Some(backup_trouble(admin).await).filter(|trouble| !trouble.is_empty());
    full.into_iter().chain(other).collect::<Vec<_>>().join("; ")
}

/// Each is what is wrong, a colon, and what to do.
pub(in crate::admin) fn warnings(admin: &Administration, catalog: &Catalog, of_nodes: &ClusterHealth) -> Vec<String> {
    let (inventory, mut warnings) = (&catalog.archive, Vec::new());
    warnings.extend(of_nodes.archive_failures().iter().map(|failure| format!("{failure}. {PAGE}")));
    let now_ms = admin.environment.clock.wall_ms();
    let command = |words: String| show::command(&words, &admin.data);
    warnings.extend(late(catalog, now_ms, &command));
    warnings.extend(failed(inventory, now_ms, &command));
    let deleted =
        catalog.tables().filter(|table| table.status == TableStatus::Deleting && inventory.is_writing(table.id));
    // With an archive that works, that is the usual way of things.
    if !warnings.is_empty() {
        warnings.extend(deleted.map(|table| {
            let lists = command(format!("backup list {}", table.name));
            format!(
                "the deletion of table {} waits for its last backup: mend the archive, or delete the CREATING backups that {lists} shows",
                table.name
            )
        }));
    }
    warnings.extend(super::clocks::warnings(catalog, now_ms));
    warnings
}

fn late(catalog: &Catalog, now_ms: u64, command: &dyn Fn(String) -> String) -> Vec<String> {
    let schedules = catalog.archive.schedules.iter();
    let late = schedules.filter(|(table, one)| catalog.archive.late_ms(table, now_ms) > one.every_ms.min(HOUR_MS));
    let told = late.map(|(table, _)| {
        let advice = match catalog.table(table) {
            Some(_) => PAGE.to_owned(),
            None => {
                let off = command(format!("backup schedule {table} --off"));
                format!("the table is gone. {off} ends its schedule, and lets its last scheduled backup expire")
            }
        };
        format!("the scheduled backup of table {table} is late: {advice}")
    });
    told.collect()
}

fn failed(inventory: &Inventory, now_ms: u64, command: &dyn Fn(String) -> String) -> Vec<String> {
    let is_recent = |ms: u64| now_ms < ms.saturating_add(HOUR_MS);
    // Of each table the latest that has ended: a whole backup makes up for those before it.
    let ended =
        inventory.backups.values().filter(|one| matches!(one.state, BackupState::Available | BackupState::Failed(_)));
    let latest: BTreeMap<_, _> = ended.map(|backup| (&backup.table.name, backup)).collect();
    let backups = latest.into_iter().filter_map(|(table, backup)| {
        let BackupState::Failed(reason) = &backup.state else { return None };
        let deletes = command(format!("backup delete {}", backup.id));
        Some(format!("the last backup of table {table} has failed: {reason}. Make another, or {deletes}"))
    });
    let chains = inventory.chains.values().filter_map(|chain| {
        let (ChainState::Ended { until_ms }, Some(reason)) = (chain.state, &chain.failure) else { return None };
        let (table, at) = (&chain.table_name, show::date(until_ms));
        (chain.is_continuous && is_recent(until_ms))
            .then(|| format!("point-in-time recovery of table {table} began anew at {at}: {reason}. {PAGE}"))
    });
    let restores = inventory.restores.values().filter_map(|restore| {
        let (failure, table) = (
            restore.failure.as_ref().filter(|failure| *failure != CANCELLED && is_recent(restore.changed_ms))?,
            &restore.table_name,
        );
        Some(format!("the restore into table {table} has failed: {failure}. {PAGE}"))
    });
    backups.chain(chains).chain(restores).collect()
}

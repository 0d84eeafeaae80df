//! Checks of the backup archive's internal state, which clients cannot see: the reasons why backup chains and restores
//! fail, and any work or data left over after all faults have healed.

use crate::cluster::Cluster;
use parking_lot::Mutex;
use stator_backup_model::archive::{
    Folder,
    layout::{CLAIM, LEASE, MANIFESTS},
};
use stator_backup_service::Settings;
use stator_catalog::{
    Catalog, TableStatus,
    archive::{BackupState, ChainState},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Polling interval, short enough to see every backup chain before the catalog removes it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Substring of the failure reason of a backup chain that exceeded its quota of changes waiting for upload.
pub(crate) const FELL_BEHIND: &str = "behind the changes of a partition";

/// Runs forever and adds unexpected backup and restore failures to `failures`. The simulated object store never loses
/// or corrupts data, so a backup chain may break only by exceeding its quota of changes waiting for upload, and a
/// restore may fail only if its chain breaks. If `is_time_steady`, all clocks are correct, so a recorded clock skew is
/// a failure too.
pub async fn record_failures(cluster: Arc<Cluster>, is_time_steady: bool, failures: Arc<Mutex<BTreeSet<String>>>) {
    let mut revision = 0;
    loop {
        if let Some(catalog) = cluster.newest_catalog().filter(|catalog| catalog.revision() > revision) {
            revision = catalog.revision();
            failures.lock().extend(broken_chains(&catalog));
            let skewed = catalog.archive_clocks.skews.keys().filter(|_| is_time_steady);
            failures
                .lock()
                .extend(skewed.map(|table| {
                    format!("table {table:?} has a recorded clock skew, although all clocks are correct")
                }));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a message for each backup chain that broke for a reason other than too many changes waiting for upload.
pub fn broken_chains(catalog: &Catalog) -> Vec<String> {
    let failed = catalog.archive.chains.values().filter_map(|chain| Some((chain.id, chain.failure.as_ref()?)));
    let failed = failed.filter(|(_, reason)| !reason.contains(FELL_BEHIND));
    failed
        .map(|(chain, reason)| format!("backup chain {chain} broke, although the store lost no data: {reason}"))
        .collect()
}

/// Describes the backup work that is still in progress, and the backup data that is kept although nothing needs it.
/// `is_time_steady` means that no clock was ever wrong. If one was, a dropped backup chain may remain, because its
/// recorded drop time may be in the future.
pub fn leftovers(cluster: &Cluster, is_time_steady: bool) -> Vec<String> {
    let Some(catalog) = cluster.newest_catalog() else { return vec!["no node is up".to_owned()] };
    let inventory = &catalog.archive;
    if inventory.last_chain == Default::default() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for table in catalog.tables().filter(|table| matches!(table.status, TableStatus::Creating | TableStatus::Deleting))
    {
        found.push(format!("table {} is {:?}: {:?}", table.name, table.status, inventory.restores.get(&table.id)));
    }
    for backup in inventory.backups.values() {
        if matches!(backup.state, BackupState::Creating | BackupState::Deleted) {
            found.push(format!("backup {} of chain {} is {:?}", backup.id, backup.chain, backup.state));
        }
    }
    for chain in inventory.chains.values() {
        let is_idle = match chain.state {
            ChainState::Starting => false,
            ChainState::Open => chain.has_base_snapshot() && inventory.is_current(chain),
            ChainState::Ended { .. } => {
                chain.is_released && (chain.is_continuous || inventory.backups_of(chain.id).any(|one| one.is_kept()))
            }
            ChainState::Dropped { .. } => chain.is_released && !is_time_steady,
        };
        found.extend((!is_idle).then(|| format!("{chain:?}")));
    }
    [found, cursors_of_ended_chains(cluster, &catalog), orphaned_files(cluster, &catalog)].concat()
}

fn cursors_of_ended_chains(cluster: &Cluster, catalog: &Catalog) -> Vec<String> {
    let mut found = Vec::new();
    // Check only leaders, because a quiescent follower may lag behind. Replicas are compared by a separate check.
    let replicas = cluster.nodes().into_iter().filter_map(|id| cluster.node(id)).flat_map(|node| node.replicas());
    for replica in replicas.filter(|replica| replica.leadership().leads) {
        let kept = replica.applied(|state| state.archive().chains.keys().copied().collect::<Vec<_>>());
        for chain in kept.into_iter().flatten() {
            if !catalog.archive.chain(replica.table_id(), chain).is_some_and(|chain| chain.is_active()) {
                found.push(format!(
                    "partition {} still keeps changes for inactive backup chain {chain}",
                    replica.description().id
                ));
            }
        }
    }
    found
}

fn orphaned_files(cluster: &Cluster, catalog: &Catalog) -> Vec<String> {
    let folders = catalog.archive.chains.values().map(|chain| Folder::from(&**chain));
    let mut prefixes: Vec<String> = folders.flat_map(|folder| [folder.data(), folder.manifests()]).collect();
    prefixes.push(stator_backup_service::DIVERGED_MARKERS.to_owned());
    // A backup chain that broke because too many changes were waiting for upload may leave files behind. This happens
    // if a backup's manifest had been uploaded but not yet recorded in the catalog.
    if cluster.stores.setup.lock().settings.unstored_bytes_max < Settings::default().unstored_bytes_max {
        for key in cluster.stores.listed_keys() {
            if let Some((folder, _)) = key.strip_prefix(MANIFESTS).and_then(|key| key.split_once("backup-")) {
                prefixes.extend([format!("{MANIFESTS}{folder}"), format!("data/{folder}")]);
            }
        }
    }
    let is_known = |key: &String| key == CLAIM || key == LEASE || prefixes.iter().any(|prefix| key.starts_with(prefix));
    let unknown = cluster.stores.listed_keys().into_iter().filter(|key| !is_known(key));
    unknown.map(|key| format!("archive file {key} belongs to no backup chain")).collect()
}

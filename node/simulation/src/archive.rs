//! What clients cannot see of the archive: why chains and restores fail, and what is left over when all has healed.

use crate::cluster::Cluster;
use parking_lot::Mutex;
use stator_archive::{
    Folder,
    layout::{CLAIM, LEASE, MANIFESTS},
};
use stator_backups::Settings;
use stator_catalog::{
    Catalog, TableStatus,
    archive::{BackupState, ChainState},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// More often than chains are forgotten.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Of the reason for which a chain breaks at its quota.
pub(crate) const FELL_BEHIND: &str = "behind the changes of a partition";

/// Notes, for ever, what fails for no good reason. The simulated store loses and changes nothing, so a chain may break only at its quota,
/// and a restore may fail only with its chain. With `is_time_steady` no clock is ever wrong, so no time may be refused.
pub async fn note_failures(cluster: Arc<Cluster>, is_time_steady: bool, noted: Arc<Mutex<BTreeSet<String>>>) {
    let mut revision = 0;
    loop {
        if let Some(catalog) = cluster.newest_catalog().filter(|catalog| catalog.revision() > revision) {
            revision = catalog.revision();
            noted.lock().extend(broken_chains(&catalog));
            let skewed = catalog.archive_clocks.skews.keys().filter(|_| is_time_steady);
            noted.lock().extend(skewed.map(|table| format!("table {table:?} has a skew, though all clocks are right")));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The chains that have broken otherwise than at their quota.
pub fn broken_chains(catalog: &Catalog) -> Vec<String> {
    let failed = catalog.archive.chains.values().filter_map(|chain| Some((chain.id, chain.failure.as_ref()?)));
    let failed = failed.filter(|(_, reason)| !reason.contains(FELL_BEHIND));
    failed.map(|(chain, reason)| format!("chain {chain} broke, though the store had lost nothing: {reason}")).collect()
}

/// What is still on its way, or stays though nothing needs it. `is_time_steady`: no clock was ever wrong; else a chain may have been
/// dropped at a time that is still to come.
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
        let is_at_rest = match chain.state {
            ChainState::Beginning => false,
            ChainState::Open => chain.is_copied() && inventory.is_current(chain),
            ChainState::Ended { .. } => {
                chain.is_released && (chain.is_continuous || inventory.backups_of(chain.id).any(|one| one.is_kept()))
            }
            ChainState::Dropped { .. } => chain.is_released && !is_time_steady,
        };
        found.extend((!is_at_rest).then(|| format!("{chain:?}")));
    }
    [found, cursors_of_ended_chains(cluster, &catalog), files_of_forgotten_chains(cluster, &catalog)].concat()
}

fn cursors_of_ended_chains(cluster: &Cluster, catalog: &Catalog) -> Vec<String> {
    let mut found = Vec::new();
    // A follower that sleeps may not have heard yet: replicas are compared elsewhere.
    let replicas = cluster.nodes().into_iter().filter_map(|id| cluster.node(id)).flat_map(|node| node.replicas());
    for replica in replicas.filter(|replica| replica.leadership().leads) {
        let kept = replica.applied(|state| state.archive().chains.keys().copied().collect::<Vec<_>>());
        for chain in kept.into_iter().flatten() {
            if !catalog.archive.chain(replica.table_id(), chain).is_some_and(|chain| chain.is_written()) {
                found.push(format!("partition {} keeps its changes for chain {chain}", replica.description().id));
            }
        }
    }
    found
}

fn files_of_forgotten_chains(cluster: &Cluster, catalog: &Catalog) -> Vec<String> {
    let folders = catalog.archive.chains.values().map(|chain| Folder::from(&**chain));
    let mut prefixes: Vec<String> = folders.flat_map(|folder| [folder.data(), folder.manifests()]).collect();
    prefixes.push(stator_backups::DIVERGED_MARKERS.to_owned());
    // A chain that broke at its quota keeps its files if a backup's manifest was stored, but not recorded, before that.
    if cluster.stores.setup.lock().settings.unstored_bytes_max < Settings::default().unstored_bytes_max {
        for key in cluster.stores.listed_keys() {
            if let Some((folder, _)) = key.strip_prefix(MANIFESTS).and_then(|key| key.split_once("backup-")) {
                prefixes.extend([format!("{MANIFESTS}{folder}"), format!("data/{folder}")]);
            }
        }
    }
    let is_known = |key: &String| key == CLAIM || key == LEASE || prefixes.iter().any(|prefix| key.starts_with(prefix));
    let unknown = cluster.stores.listed_keys().into_iter().filter(|key| !is_known(key));
    unknown.map(|key| format!("{key} belongs to no chain")).collect()
}

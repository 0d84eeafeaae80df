//! Detects files that were lost because the archive was rolled back, for example by restoring an older file server
//! snapshot.
//!
//! The check starts when the archive's lease file reverts to an older version. A former leader's delayed lease renewal
//! has the same effect, so only missing files count as evidence of a rollback.

use crate::{
    Archive, ArchiveError, Lease,
    compaction::latest_generation,
    resizes::{ask_routed, unfinished_logs},
};
use stator_backup_model::archive::{Folder, select_segments};
use stator_catalog::{
    JobId, PartitionDescription,
    archive::{BackupState, Chain, ChainChange, ChainId},
};
use stator_commands::archive::{ChainCursor, DescribeArchive};
use stator_item::TableId;
use std::collections::{BTreeSet, VecDeque};

const ROLLED_BACK: &str =
    "the archive went back to an older state and lacks files. Backups may be lost too: run `stator archive verify`";

#[derive(Default)]
pub(crate) struct RollbackCheck {
    /// Whether a check for lost files must be started, because the archive's lease file has reverted to an older
    /// version.
    pub(crate) is_due: bool,
    unchecked_chains: VecDeque<(TableId, ChainId)>,
    lost_backups: Vec<JobId>,
}

impl Lease<'_> {
    /// Returns the available backups whose manifests this process found missing after a rollback of the archive.
    pub fn lost_backups(self) -> Vec<JobId> {
        let (catalog, mut lost) = (self.0.tables.catalog(), self.0.lease.lock().rollback.lost_backups.clone());
        lost.retain(|id| catalog.archive.backup(*id).is_some());
        lost
    }

    /// Continues a pending check for files lost in an archive rollback. Runs for at most about one lease renewal
    /// interval, so that the archive lease is still renewed in time.
    pub(crate) async fn check_rollback(self) -> Result<(), ArchiveError> {
        let (archive, clock) = (self.0, &self.0.environment.clock);
        let is_due = archive.lease.lock().rollback.is_due;
        if is_due {
            let check = start_check(archive).await?;
            archive.lease.lock().rollback = check;
        }
        let until = clock.elapsed() + self.interval();
        while clock.elapsed() < until {
            let Some(id) = archive.lease.lock().rollback.unchecked_chains.pop_front() else { break };
            if let Err(error) = check_chain(archive, id).await {
                // Move the backup chain to the back of the queue, so that an unavailable table does not block the
                // others.
                archive.lease.lock().rollback.unchecked_chains.push_back(id);
                return Err(error);
            }
        }
        Ok(())
    }
}

async fn start_check(archive: &Archive) -> Result<RollbackCheck, ArchiveError> {
    // Read the catalog before listing the manifests, because a backup becomes available only after its manifest is
    // stored.
    let catalog = archive.tables.newest(archive.deadline()).await;
    let manifests: BTreeSet<String> = archive.store.manifests(None).await?.into_iter().collect();
    let lost = catalog.archive.backups.values().filter(|backup| {
        let key = Folder::new(&backup.table.name, backup.chain).manifest(Some(backup.id));
        backup.state == BackupState::Available && !manifests.contains(&key)
    });
    let lost_backups: Vec<JobId> = lost.map(|backup| backup.id).collect();
    tracing::warn!(
        ?lost_backups,
        "the backup archive seems to have been reverted to an older state (its lease file is outdated); checking for \
         missing backup files"
    );
    let unchecked_chains = catalog.archive.chains.keys().copied().collect();
    Ok(RollbackCheck { is_due: false, unchecked_chains, lost_backups })
}

/// Marks an active backup chain as broken if some of its files are missing, so that a new chain starts.
async fn check_chain(archive: &Archive, id: (TableId, ChainId)) -> Result<(), ArchiveError> {
    let chain = archive.tables.catalog().archive.chains.get(&id).filter(|chain| chain.is_active()).cloned();
    let Some(chain) = chain else { return Ok(()) };
    let folder = Folder::from(&*chain);
    let generation = latest_generation(&archive.store, &folder).await?;
    if has_all_files(archive, &chain).await? {
        return Ok(());
    }
    if latest_generation(&archive.store, &folder).await? != generation {
        return Err(ArchiveError::NotYet("the backup chain was compacted during the check"));
    }
    // If the chain has ended meanwhile, its retired partitions may have stopped uploading, and its files may have been
    // deleted. Both happen only after the live partitions have released it.
    if !archive.ask_all(chain.table, &DescribeArchive).await?.iter().all(|status| status.chains.contains_key(&chain.id))
    {
        return Ok(());
    }
    // Before treating files as missing, check that the archive is not just unmounted.
    archive.check().await?;
    tracing::warn!(table = chain.table_name, chain = %chain.id,
        "a table's continuous backup is damaged: {ROLLED_BACK}"
    );
    archive.change_chain(id, ChainChange::Damaged { reason: ROLLED_BACK.to_owned() }).await
}

/// Returns whether the archive still has all log segments that the partitions have recorded as uploaded, and the backup
/// chain's manifest if it was written. Base snapshot files need no check here, because they predate the manifest and
/// were checked when it was written.
async fn has_all_files(archive: &Archive, chain: &Chain) -> Result<bool, ArchiveError> {
    let folder = Folder::from(chain);
    let (catalog, live) = ask_routed(archive, chain.table, &DescribeArchive, None).await?;
    let retired = unfinished_logs(archive, &catalog, chain).await?;
    let statuses =
        live.iter().map(|(one, status)| (one, &**status)).chain(retired.iter().map(|(one, log)| (one, &log.status)));
    let cursors: Vec<(&PartitionDescription, &ChainCursor)> =
        statuses.filter_map(|(partition, status)| Some((&**partition, status.chains.get(&chain.id)?))).collect();
    let manifest = match archive.store.manifest(&folder.manifest(None)).await {
        Err(error) if error.is_damage() => None,
        manifest => Some(manifest?),
    };
    for (partition, ChainCursor { after, log, .. }) in &cursors {
        let mut parts = manifest.iter().flat_map(|manifest| &manifest.parts);
        let after = parts.find(|part| part.partition == partition.id.0).map_or(*after, |part| part.after);
        let mut listed = archive.store.segments(&folder, partition.id.0, None).await?;
        listed.sort();
        let (_, resolved_ms) = select_segments(&listed, (after, log.up_to), log.resolved_ms);
        // A successor without segments has inherited its resolved timestamp.
        if log.segments > 0 && resolved_ms < Some(log.resolved_ms) {
            return Ok(false);
        }
    }
    if !chain.has_base_snapshot() {
        return Ok(true);
    }
    let Some(mut manifest) = manifest else { return Ok(false) };
    if archive.store.select_segments(&mut manifest, u64::MAX).await?.is_err() {
        return Ok(false);
    }
    // The files must lead to each partition, unless one of its predecessors is still uploading.
    let reachable: BTreeSet<u64> = manifest.logs().map(|(range, _)| range.partition).collect();
    let is_waiting = |partition: &PartitionDescription| {
        retired.iter().any(|(other, _)| other.id < partition.id && other.span.intersection(&partition.span).is_some())
    };
    Ok(cursors.iter().all(|(partition, _)| reachable.contains(&partition.id.0) || is_waiting(partition)))
}

//! Compacts each backup chain of point-in-time recovery once an interval.

use super::Shared;
use crate::{
    ArchiveError,
    compaction::{ChainOwner, Compactor},
    controllers::builds::current_catalog,
    layout::measure,
};
use stator_backup_model::archive::{Folder, Manifest, Segment, TableSizes};
use stator_catalog::{
    Catalog, JobId, Outcome,
    archive::{
        ArchiveChange, BackupState, Chain, ChainChange, ChainId, ChainState, chains_needed_for_time_reads,
        needed_from_ms,
    },
};
use stator_item::TableId;
use stator_jobs::Job;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Each compaction needs as much memory as a restore.
pub(super) const CONCURRENT_COMPACTIONS_MAX: usize = 2;
/// A backup keeps up to this many new segments of a partition without merging them.
const BACKUP_SEGMENTS_MAX: usize = 16;

pub(super) struct Compactions(pub Arc<Shared>);

impl Compactions {
    fn is_due(&self, chain: &Chain, now_ms: u64) -> bool {
        let (done_ms, interval) = (chain.compaction.done_ms, self.0.archive.settings.compaction_interval);
        let waited_ms = if done_ms > 0 { now_ms.abs_diff(done_ms) } else { now_ms.saturating_sub(chain.id.0) };
        let has_history = match chain.state {
            ChainState::Open => chain.is_continuous,
            ChainState::Ended { .. } => chain.is_released && (chain.is_continuous || done_ms > 0),
            ChainState::Starting | ChainState::Dropped { .. } => false,
        };
        has_history
            && chain.has_base_snapshot()
            && chain.failure.is_none()
            && Duration::from_millis(waited_ms) >= interval
    }

    /// Returns the chain's next [`merged_ms`](stator_catalog::archive::Compaction::merged_ms).
    async fn compact(&self, catalog: &Catalog, chain: &Chain, now_ms: u64) -> Result<u64, ArchiveError> {
        let (archive, merged_ms) = (&self.0.archive, chain.compaction.merged_ms);
        let owner = Cluster { shared: &self.0, chain, generation: chain.compaction.generation.into(), now_ms };
        let (store, settings, until_ms) = (&archive.store, &archive.settings, chain.until_ms().unwrap_or(u64::MAX));
        let compactor = Compactor { store, settings, folder: Folder::from(chain), until_ms, owner: &owner };
        owner.check_writable().await?;
        if archive.is_chain_shared(catalog, chain).await? {
            return Ok(merged_ms);
        }
        if chains_needed_for_time_reads(catalog, now_ms).contains(&chain.id) {
            let compact = async {
                let merged_ms = compactor.run(merged_ms, needed_from_ms(catalog, chain, now_ms), now_ms).await?;
                compactor.scrub(chain.compaction.done_ms.max(chain.id.0), now_ms).await.map(|()| merged_ms)
            };
            let compacted = compact.await;
            // A deposed leader misses the files that its successor has deleted.
            owner.check_generation().await?;
            return archive.break_if_damaged((chain.table, chain.id), compacted).await;
        }
        if !chain.compaction.is_expired {
            owner.change(ChainChange::Expire { now_ms }).await?;
        }
        compactor.keep_only_backups().await.map(|()| merged_ms)
    }
}

/// Merges the small segments that a backup at `at_ms` would be the first to keep, if `files` has many. A backup can
/// last for years, and compaction frees none of its files. Returns whether it has merged any.
pub(super) async fn merge_for_backup(shared: &Shared, files: &Manifest, at_ms: u64) -> Result<bool, ArchiveError> {
    let (catalog, archive) = (shared.node.catalog(), &shared.archive);
    let chain = catalog.archive.chain(files.table.id, files.chain);
    let Some(chain) = chain.filter(|chain| chain.is_continuous && chain.is_active()) else { return Ok(false) };
    let stored = catalog.archive.backups_of(chain.id).filter(|backup| backup.state == BackupState::Available);
    let merged_ms =
        stored.filter_map(|backup| Some(backup.point_in_time?.at_ms)).fold(chain.compaction.merged_ms, u64::max);
    let is_new = |segment: &&Segment| segment.resolved_ms >= merged_ms;
    if files.logs().all(|(_, segments)| segments.iter().filter(is_new).count() <= BACKUP_SEGMENTS_MAX) {
        return Ok(false);
    }
    let owner = Cluster { shared, chain, generation: chain.compaction.generation.into(), now_ms: at_ms };
    let (store, settings) = (&archive.store, &archive.settings);
    let compactor = Compactor { store, settings, folder: files.folder(), until_ms: at_ms, owner: &owner };
    let merged = compactor.merge_segments(files.clone(), merged_ms).await;
    store.unless_compacted(files, merged).await.map(|_| true)
}

impl Job for Compactions {
    const NAME: &'static str = "compactions";
    const CONCURRENCY: usize = 1_024;
    type Id = (TableId, ChainId);
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<Self::Id> {
        let now_ms = self.0.retention_ms(catalog);
        let mut due: Vec<_> = catalog.archive.chains.values().filter(|chain| self.is_due(chain, now_ms)).collect();
        due.sort_by_key(|chain| chain.compaction.done_ms);
        due.into_iter().map(|chain| (chain.table, chain.id)).collect()
    }

    async fn work(&self, id: &Self::Id) -> Result<(), ArchiveError> {
        let _permit = self.0.compaction_permits.acquire().await;
        let catalog = current_catalog(&self.0.node).await?;
        let now_ms = self.0.retention_ms(&catalog);
        let Some(chain) = catalog.archive.chains.get(id).filter(|chain| self.is_due(chain, now_ms)) else {
            return Ok(());
        };
        let merged_ms = self.compact(&catalog, chain, now_ms).await?;
        tracing::info!(table = chain.table_name, chain = %chain.id, "compacted a backup chain");
        self.0.archive.change_chain(*id, ChainChange::Compacted { done_ms: now_ms, merged_ms }).await
    }

    async fn failed(&self, id: &Self::Id, error: ArchiveError, _stalled: Duration) {
        self.0.record_failure(id, &error);
    }
}

struct Cluster<'a> {
    shared: &'a Shared,
    chain: &'a Chain,
    /// The chain's generation when the compaction began, or the last one that it has got since.
    generation: AtomicU64,
    now_ms: u64,
}

impl Cluster<'_> {
    async fn change(&self, change: ChainChange) -> Result<(), ArchiveError> {
        match self.shared.archive.change(ArchiveChange::Chain(self.chain.table, self.chain.id, change)).await? {
            Outcome::Done => Ok(()),
            _ => Err(ArchiveError::NotYet("the backup chain has changed, or its oldest times are being read")),
        }
    }

    /// Returns the current catalog, unless another compaction has got a generation.
    async fn check_generation(&self) -> Result<Arc<Catalog>, ArchiveError> {
        let catalog = current_catalog(&self.shared.node).await?;
        let known = catalog.archive.chain(self.chain.table, self.chain.id).map(|chain| chain.compaction.generation);
        match known == Some(self.generation.load(Ordering::Relaxed)) {
            true => Ok(catalog),
            false => Err(ArchiveError::NotYet("another node has compacted the backup chain")),
        }
    }

    fn unfinished_backups(&self, catalog: &Catalog) -> BTreeSet<JobId> {
        let backups = catalog.archive.backups_of(self.chain.id);
        backups.filter(|backup| backup.state == BackupState::Creating).map(|backup| backup.id).collect()
    }
}

impl ChainOwner for Cluster<'_> {
    async fn check_writable(&self) -> Result<(), ArchiveError> {
        match self.chain.is_active() {
            true => self.shared.archive.check_chain_writable(self.chain).await,
            false => self.shared.archive.check_writable().await,
        }
    }

    async fn next_generation(&self, from_ms: u64) -> Result<u64, ArchiveError> {
        let generation = self.generation.load(Ordering::Relaxed) + 1;
        self.change(ChainChange::NewBase { generation, from_ms, now_ms: self.now_ms }).await?;
        self.generation.store(generation, Ordering::Relaxed);
        Ok(generation)
    }

    async fn wait_for_backups(&self) -> Result<(), ArchiveError> {
        let Shared { node, archive, .. } = self.shared;
        let awaited = self.unfinished_backups(&*self.check_generation().await?);
        let have_ended = |catalog: &Catalog| self.unfinished_backups(catalog).is_disjoint(&awaited);
        match node.wait_for_catalog(have_ended, node.deadline(archive.settings.stall_timeout)).await {
            true => Ok(()),
            false => Err(ArchiveError::NotYet("a backup of the table is still being created")),
        }
    }

    fn backups(&self) -> BTreeSet<String> {
        let (catalog, folder) = (self.shared.node.catalog(), Folder::from(self.chain));
        let available =
            catalog.archive.backups_of(self.chain.id).filter(|backup| backup.state == BackupState::Available);
        available.map(|backup| folder.manifest(Some(backup.id))).collect()
    }

    async fn sizes(&self) -> Option<TableSizes> {
        let table = self.shared.node.catalog().table_by_id(self.chain.table)?.clone();
        Some(measure(&self.shared.archive, &table).await).filter(|sizes| sizes.items > 0)
    }
}

//! Drives each backup chain from its start to the deletion of its files.

use super::Shared;
use crate::{ArchiveError, layout::measure, resizes::end_in_retired};
use stator_backup_model::archive::{File, Folder, Manifest, PartitionFiles};
use stator_catalog::{
    Catalog, TableDescription, TableStatus,
    archive::{
        BackupState, Chain, ChainChange, ChainId, ChainState, LAST_BACKUP_ATTEMPTS_MAX, chains_needed_for_time_reads,
        needed_chains,
    },
    resize::Resizes,
};
use stator_commands::{Refusal, archive::RetainChains};
use stator_item::TableId;
use stator_jobs::{Job, broadcast};
use stator_mutants::{Mutant, is};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long a running lifecycle step of a backup chain is monitored, so that it can be cancelled if the chain needs a
/// different step.
const STEP_WATCH_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Chains(pub Arc<Shared>);

/// The next step in a backup chain's lifecycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Start,
    /// Write the backup chain's manifest, which is missing or has an outdated table description.
    WriteManifest,
    /// Request a new backup chain, because the operator has configured a different encryption key.
    RollOver,
    End,
    Release,
    Drop,
    Delete,
}

/// The inputs for choosing the next step of each backup chain.
struct StepContext<'a> {
    catalog: &'a Catalog,
    now_ms: u64,
    needed: BTreeSet<ChainId>,
    /// Backup chains for which a backup is still being created.
    awaited: BTreeSet<ChainId>,
    /// Tables that have a split or merge under way.
    resizing: BTreeSet<TableId>,
}

impl StepContext<'_> {
    /// Returns whether the table's partitions must not learn of its chains yet, because one would start in a partition
    /// that is about to retire. The catalog accepts no further plan for such a table, so the wait is short.
    fn waits_for_resize(&self, table: TableId) -> bool {
        self.resizing.contains(&table)
            && self.catalog.archive.chains_of(table).any(|chain| chain.state == ChainState::Starting)
            && !is(Mutant::StartChainDuringResize)
    }

    /// Returns whether a deleted table's final backup has failed so often that it must not be retried until the files
    /// of the failed attempts are deleted.
    fn has_too_many_failed_snapshots(&self, table: TableId) -> bool {
        let chains = self.catalog.archive.chains_of(table);
        let failed = chains.filter(|chain| chain.failure.is_some() && !self.needed.contains(&chain.id));
        self.catalog.table_by_id(table).is_some_and(|table| table.status == TableStatus::Deleting)
            && failed.count() >= LAST_BACKUP_ATTEMPTS_MAX
    }
}

impl Chains {
    fn step_context<'a>(&self, catalog: &'a Catalog) -> StepContext<'a> {
        let now_ms = self.0.retention_ms(catalog);
        let unfinished = catalog.archive.backups.values().filter(|backup| backup.state == BackupState::Creating);
        let awaited = unfinished.map(|backup| backup.chain).collect();
        let resizing = Resizes(catalog).plans().flat_map(|plan| &plan.successors).map(|one| one.table).collect();
        StepContext { catalog, now_ms, needed: needed_chains(catalog, now_ms), awaited, resizing }
    }

    fn step(&self, chain: &Chain, context: &StepContext<'_>) -> Option<Step> {
        let StepContext { catalog, now_ms, needed, awaited, .. } = context;
        let archive = &self.0.archive;
        let key_id = chain.key.as_ref().map(|key| key.key_id.as_str());
        let has_old_key = archive.store.keys.key_id().is_some_and(|given| Some(given) != key_id);
        match chain.state {
            ChainState::Ended { .. } | ChainState::Dropped { .. } if !chain.is_released => {
                (!context.waits_for_resize(chain.table)).then_some(Step::Release)
            }
            ChainState::Dropped { since_ms } => {
                let age = Duration::from_millis(now_ms.saturating_sub(since_ms));
                (age >= archive.settings.deletion_delay).then_some(Step::Delete)
            }
            _ if !needed.contains(&chain.id) => Some(Step::Drop),
            ChainState::Ended { .. } => None,
            ChainState::Starting if context.waits_for_resize(chain.table) => None,
            ChainState::Starting => (!context.has_too_many_failed_snapshots(chain.table)).then_some(Step::Start),
            ChainState::Open if !chain.has_base_snapshot() => Some(Step::WriteManifest),
            ChainState::Open if !catalog.archive.is_current(chain) => {
                (!awaited.contains(&chain.id)).then_some(Step::End)
            }
            ChainState::Open if has_old_key && !chain.needs_rollover => Some(Step::RollOver),
            ChainState::Open => (chain.description_version
                != catalog.table_by_id(chain.table).map(|table| table.version))
            .then_some(Step::WriteManifest),
        }
    }

    /// Runs one lifecycle step of a backup chain and returns the catalog change that records the step.
    async fn run_step(&self, step: Step, chain: &Chain, catalog: &Catalog) -> Result<ChainChange, ArchiveError> {
        let Shared { archive, node, .. } = &*self.0;
        let now_ms = self.0.retention_ms(catalog);
        let (id, folder) = ((chain.table, chain.id), Folder::from(chain));
        Ok(match step {
            Step::Start => {
                archive.check_encryption()?;
                self.sync_partitions(chain.table, catalog).await?;
                let from_ms = archive.barrier_now(chain.table).await?.at_ms;
                let key = archive.store.keys.new_key(|bytes| node.environment().random.fill(bytes));
                ChainChange::Started { from_ms, key }
            }
            Step::WriteManifest => {
                let version = archive.break_if_damaged(id, self.write_manifest(chain, catalog).await).await?;
                ChainChange::ManifestWritten { version }
            }
            Step::RollOver => ChainChange::RequestRollover,
            Step::End if !chains_needed_for_time_reads(catalog, now_ms).contains(&chain.id) => {
                ChainChange::End { until_ms: chain.from_ms }
            }
            Step::End => {
                let until_ms = archive.barrier_now(chain.table).await?.at_ms;
                archive.wait_until_archived(id, until_ms).await?;
                ChainChange::End { until_ms }
            }
            Step::Release => {
                self.sync_partitions(chain.table, catalog).await?;
                // Retired partitions come last. Otherwise their successors would take the logs for complete.
                if !is(Mutant::KeepChainInRetiredPartition) {
                    end_in_retired(archive, &node.catalog(), chain).await?;
                }
                ChainChange::Released
            }
            Step::Drop => ChainChange::Drop { now_ms },
            Step::Delete if archive.is_chain_shared(catalog, chain).await? => {
                tracing::info!(
                    folder = folder.data(),
                    "keeping the files of an expired backup chain, because a copy of this cluster, or the cluster \
                     before a rollback, may have backups that need them"
                );
                ChainChange::Forget
            }
            Step::Delete => {
                archive.check_writable().await?;
                // Delete the manifests first, so that no manifest ever refers to a deleted file.
                archive.store.delete_all(&folder.manifests()).await?;
                archive.store.delete_all(&folder.data()).await?;
                ChainChange::Forget
            }
        })
    }

    async fn sync_partitions(&self, table: TableId, catalog: &Catalog) -> Result<(), Refusal> {
        let chains = catalog.archive.chains_of(table).filter(|chain| chain.is_active()).map(|chain| chain.id).collect();
        broadcast(&self.0.node, table, &RetainChains { last: catalog.archive.last_chain, chains }).await.map(drop)
    }

    /// Waits for the backup chain's base snapshot, then writes the chain's manifest. Returns the version of the table
    /// description written.
    async fn write_manifest(&self, chain: &Chain, catalog: &Catalog) -> Result<u64, ArchiveError> {
        let archive = &self.0.archive;
        let table = catalog.table_by_id(chain.table).ok_or(Refusal::NoSuchTable)?;
        let BaseSnapshot { parts, from_ms, generation, expired } = self.base_snapshot(chain).await?;
        let manifest = Manifest {
            table: TableDescription { tags: BTreeMap::new(), ..TableDescription::clone(table) },
            chain: chain.id,
            is_continuous: chain.is_continuous,
            key: chain.key.clone(),
            from_ms,
            backup: None,
            parts,
            successors: Vec::new(),
            sizes: measure(archive, table).await,
            generation,
            expired,
        };
        archive.check_chain_writable(chain).await?;
        let written = archive.store.write_manifest(&manifest.folder().manifest(None), &manifest).await;
        archive.store.unless_compacted(&manifest, written).await?;
        Ok(table.version)
    }

    /// Waits for the backup chain's base snapshot. All fields come from one manifest, because a compaction may have
    /// changed them since `chain` was read.
    async fn base_snapshot(&self, chain: &Chain) -> Result<BaseSnapshot, ArchiveError> {
        let archive = &self.0.archive;
        let (catalog, cursors) = archive.wait_until_archived((chain.table, chain.id), chain.from_ms).await?;
        let current = catalog.archive.chain(chain.table, chain.id).filter(|current| current.is_active());
        let current = current.ok_or(ArchiveError::NotYet("the backup chain has just ended"))?;
        // Once the chain has a manifest, the partitions that took the snapshot may have retired.
        if current.has_base_snapshot() && !is(Mutant::RewriteManifestFromSuccessors) {
            archive.check_chain_writable(chain).await?;
            let stored = archive.store.manifest(&Folder::from(chain).manifest(None)).await?;
            let Manifest { parts, from_ms, generation, expired, .. } = stored;
            return Ok(BaseSnapshot { parts, from_ms, generation, expired });
        }
        let parts = cursors.into_iter().map(|(partition, cursor)| PartitionFiles {
            partition: partition.id.0,
            token: partition.span.first.token().0,
            shares_token: !partition.span.first.is_token_start(),
            after: cursor.after,
            copied_at: cursor.snapshot_consistent_at().unwrap_or(cursor.log.up_to),
            base_files: cursor.files.iter().map(File::from).collect(),
            segments: Vec::new(),
        });
        Ok(BaseSnapshot { parts: parts.collect(), from_ms: chain.from_ms, generation: 0, expired: BTreeSet::new() })
    }
}

/// The fields of a [`Manifest`] that a compaction changes.
struct BaseSnapshot {
    parts: Vec<PartitionFiles>,
    from_ms: u64,
    generation: u64,
    expired: BTreeSet<u64>,
}

impl Job for Chains {
    const NAME: &'static str = "chains";
    const CONCURRENCY: usize = 1_024;
    type Id = (TableId, ChainId);
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<Self::Id> {
        let context = self.step_context(catalog);
        catalog
            .archive
            .chains
            .iter()
            .filter(|(_, chain)| self.step(chain, &context).is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    async fn work(&self, &id: &Self::Id) -> Result<(), ArchiveError> {
        loop {
            let catalog = self.0.node.catalog();
            let Some(chain) = catalog.archive.chains.get(&id) else { return Ok(()) };
            let Some(step) = self.step(chain, &self.step_context(&catalog)) else { return Ok(()) };
            let running = self.run_step(step, chain, &catalog);
            // Cancel a step that is waiting for the object store if the backup chain now needs another step, such as
            // being ended.
            let is_obsolete = |catalog: &Catalog| {
                catalog.archive.chains.get(&id).and_then(|chain| self.step(chain, &self.step_context(catalog)))
                    != Some(step)
            };
            let obsolete = self.0.node.wait_for_catalog(is_obsolete, self.0.node.deadline(STEP_WATCH_TIMEOUT));
            tokio::select! {
                biased;
                change = running => self.0.archive.change_chain(id, change?).await?,
                true = obsolete => continue,
            }
            tracing::debug!(table = chain.table_name, chain = %chain.id, ?step, "backup chain step completed");
            if self.0.node.catalog().archive.chains.get(&id) == Some(chain) {
                return Ok(());
            }
        }
    }

    async fn failed(&self, id: &Self::Id, error: ArchiveError, _stalled: Duration) {
        self.0.record_failure(id, &error);
    }
}

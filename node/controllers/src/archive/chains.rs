//! A chain from its beginning until its files are gone.

use super::Shared;
use crate::{job::Job, lifecycle::tell_all};
use stator_archive::{File, Folder, Manifest, Part};
use stator_backups::ArchiveError;
use stator_catalog::{
    Catalog, TableDescription, TableStatus,
    archive::{
        BackupState, Chain, ChainChange, ChainId, ChainState, LAST_BACKUP_ATTEMPTS_MAX, chains_read_by_time,
        needed_chains,
    },
};
use stator_item::TableId;
use stator_partition::{Refusal, archive::KeepChains};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// For how long it is watched whether a step is still the one to take.
const STEP_MAX: Duration = Duration::from_secs(600);

pub(super) struct Chains(pub Arc<Shared>);

/// What is to be done next with a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Begin,
    /// Its manifest is missing, or has an old description of the table.
    Describe,
    /// The operator has given another key.
    Renew,
    End,
    Release,
    Drop,
    Delete,
}

/// What the steps of all chains are chosen by.
struct Needs<'a> {
    catalog: &'a Catalog,
    now_ms: u64,
    needed: BTreeSet<ChainId>,
    /// Chains with backups that are not whole yet.
    awaited: BTreeSet<ChainId>,
}

impl Needs<'_> {
    /// Whether the last backup of a deleted table must wait until the files of its failed attempts are deleted.
    fn has_many_failed_copies(&self, table: TableId) -> bool {
        let chains = self.catalog.archive.chains_of(table);
        let failed = chains.filter(|chain| chain.failure.is_some() && !self.needed.contains(&chain.id));
        self.catalog.table_by_id(table).is_some_and(|table| table.status == TableStatus::Deleting)
            && failed.count() >= LAST_BACKUP_ATTEMPTS_MAX
    }
}

impl Chains {
    fn needs<'a>(&self, catalog: &'a Catalog) -> Needs<'a> {
        let now_ms = self.0.retention_ms(catalog);
        let unfinished = catalog.archive.backups.values().filter(|backup| backup.state == BackupState::Creating);
        let awaited = unfinished.map(|backup| backup.chain).collect();
        Needs { catalog, now_ms, needed: needed_chains(catalog, now_ms), awaited }
    }

    fn step(&self, chain: &Chain, needs: &Needs<'_>) -> Option<Step> {
        let Needs { catalog, now_ms, needed, awaited } = needs;
        let archive = &self.0.archive;
        let key_id = chain.key.as_ref().map(|key| key.key_id.as_str());
        let has_old_key = archive.store.keys.key_id().is_some_and(|given| Some(given) != key_id);
        match chain.state {
            ChainState::Ended { .. } | ChainState::Dropped { .. } if !chain.is_released => Some(Step::Release),
            ChainState::Dropped { since_ms } => {
                let age = Duration::from_millis(now_ms.saturating_sub(since_ms));
                (age >= archive.settings.dropped_kept_for).then_some(Step::Delete)
            }
            _ if !needed.contains(&chain.id) => Some(Step::Drop),
            ChainState::Ended { .. } => None,
            ChainState::Beginning => (!needs.has_many_failed_copies(chain.table)).then_some(Step::Begin),
            ChainState::Open if !chain.is_copied() => Some(Step::Describe),
            ChainState::Open if !catalog.archive.is_current(chain) => {
                (!awaited.contains(&chain.id)).then_some(Step::End)
            }
            ChainState::Open if has_old_key && !chain.is_outgrown => Some(Step::Renew),
            ChainState::Open => (chain.described != catalog.table_by_id(chain.table).map(|table| table.version))
                .then_some(Step::Describe),
        }
    }

    /// Does a step, and returns what the catalog is to be told of it.
    async fn take(&self, step: Step, chain: &Chain, catalog: &Catalog) -> Result<ChainChange, ArchiveError> {
        let Shared { archive, node, .. } = &*self.0;
        let now_ms = self.0.retention_ms(catalog);
        let (id, folder) = ((chain.table, chain.id), Folder::from(chain));
        Ok(match step {
            Step::Begin => {
                archive.check_encryption()?;
                self.tell_partitions(chain.table, catalog).await?;
                let from_ms = archive.cut_now(chain.table).await?.at_ms;
                let key = archive.store.keys.new_key(|bytes| node.environment().random.fill(bytes));
                ChainChange::Begun { from_ms, key }
            }
            Step::Describe => {
                let version = archive.break_if_damaged(id, self.describe(chain, catalog).await).await?;
                ChainChange::Described { version }
            }
            Step::Renew => ChainChange::Outgrown,
            Step::End if !chains_read_by_time(catalog, now_ms).contains(&chain.id) => {
                ChainChange::End { until_ms: chain.from_ms }
            }
            Step::End => {
                let until_ms = archive.cut_now(chain.table).await?.at_ms;
                archive.stored(id, until_ms).await?;
                ChainChange::End { until_ms }
            }
            Step::Release => {
                self.tell_partitions(chain.table, catalog).await?;
                ChainChange::Released
            }
            Step::Drop => ChainChange::Drop { now_ms },
            Step::Delete if archive.is_chain_shared(catalog, chain).await? => {
                tracing::info!(
                    folder = folder.data(),
                    "the files of an expired chain stay, as another history may need them"
                );
                ChainChange::Forget
            }
            Step::Delete => {
                archive.check_writable().await?;
                // Manifests first, so that none ever names a file that is gone.
                archive.store.delete_all(&folder.manifests()).await?;
                archive.store.delete_all(&folder.data()).await?;
                ChainChange::Forget
            }
        })
    }

    async fn tell_partitions(&self, table: TableId, catalog: &Catalog) -> Result<(), Refusal> {
        let chains =
            catalog.archive.chains_of(table).filter(|chain| chain.is_written()).map(|chain| chain.id).collect();
        tell_all(&self.0.node, table, &KeepChains { last: catalog.archive.last_chain, chains }).await.map(drop)
    }

    /// Writes the chain's manifest once its copy is whole. Returns the version of the description in it.
    async fn describe(&self, chain: &Chain, catalog: &Catalog) -> Result<u64, ArchiveError> {
        let archive = &self.0.archive;
        let table = catalog.table_by_id(chain.table).ok_or(Refusal::NoSuchTable)?;
        let cursors = archive.stored((chain.table, chain.id), chain.from_ms).await?;
        let parts = catalog.routing().partitions(chain.table).zip(cursors).map(|(partition, cursor)| Part {
            partition: partition.id.0,
            token: partition.tokens.first.0,
            after: cursor.after,
            copied_at: cursor.copied_at().unwrap_or(cursor.log.up_to),
            copy: cursor.files.iter().map(File::from).collect(),
            segments: Vec::new(),
        });
        let manifest = Manifest {
            table: TableDescription { tags: BTreeMap::new(), ..TableDescription::clone(table) },
            chain: chain.id,
            is_continuous: chain.is_continuous,
            key: chain.key.clone(),
            from_ms: chain.from_ms,
            backup: None,
            parts: parts.collect(),
        };
        archive.check_chain_writable(chain).await?;
        archive.store.write_manifest(&manifest.folder().manifest(None), &manifest).await?;
        Ok(table.version)
    }
}

impl Job for Chains {
    const NAME: &'static str = "chains";
    const AT_ONCE: usize = 1_024;
    type Id = (TableId, ChainId);
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<Self::Id> {
        let needs = self.needs(catalog);
        catalog
            .archive
            .chains
            .iter()
            .filter(|(_, chain)| self.step(chain, &needs).is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    async fn work(&self, &id: &Self::Id) -> Result<(), ArchiveError> {
        loop {
            let catalog = self.0.node.catalog();
            let Some(chain) = catalog.archive.chains.get(&id) else { return Ok(()) };
            let Some(step) = self.step(chain, &self.needs(&catalog)) else { return Ok(()) };
            let taken = self.take(step, chain, &catalog);
            // A step that waits for the archive must not hold up what the chain needs by now, such as its end.
            let is_overtaken = |catalog: &Catalog| {
                catalog.archive.chains.get(&id).and_then(|chain| self.step(chain, &self.needs(catalog))) != Some(step)
            };
            let overtaken = self.0.node.catalog_becomes(is_overtaken, self.0.node.deadline(STEP_MAX));
            tokio::select! {
                biased;
                change = taken => self.0.archive.change_chain(id, change?).await?,
                true = overtaken => continue,
            }
            tracing::debug!(table = chain.table_name, chain = %chain.id, ?step, "a chain goes on");
            if self.0.node.catalog().archive.chains.get(&id) == Some(chain) {
                return Ok(());
            }
        }
    }

    async fn failed(&self, id: &Self::Id, error: ArchiveError, _stalled: Duration) {
        self.0.note(id, &error);
    }
}

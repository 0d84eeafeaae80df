//! Keeps two histories of a table out of one chain: `docs/design/archive.md`, "Diverged histories".
//!
//! A cluster that goes back to older data, or runs beside a copy of itself, gives the same sequence numbers to other
//! changes. A reader cannot tell the two apart, and would restore a mix. There are two checks:
//!
//! - Before a process writes into a chain, it compares the stored segments of all partitions with their logs. If the
//!   chain has diverged from the cluster, the cluster starts another one and leaves the files as they are.
//! - After each upload, the leader looks for other segments at the same position, before its cursor moves. So if two
//!   clusters write at once, at least one sees the other, and marks the fork for all readers.

use crate::{Archive, ArchiveError, ChainKey, histories::mark_diverged};
use futures::future::{try_join, try_join_all};
use stator_archive::{Folder, ItemChange, Segment};
use stator_catalog::{
    Catalog,
    archive::{BackupState, Chain, ChainChange, ChainId, Inventory, RECOVERED},
};
use stator_changelog::SequenceNumber;
use stator_cluster::Consistency;
use stator_item::{PartitionId, TableId, Token};
use stator_partition::{
    Refusal,
    archive::{Changes, LogProgress, ReadChanges, ShowArchive},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Bytes of a log that one command reads.
const READ_BYTES_MAX: u64 = 256 * 1024;
/// Each partition that is being compared holds up to two segments in memory.
const PARTITIONS_AT_ONCE: usize = 4;

/// The failure of a chain into which two histories were written. Catalogs store this text: never edit it.
const FORKED: &str = "the archive has changes that this cluster has not made (a copy of it has written there at the \
                      same time)";
/// The failure of a chain that has diverged. Catalogs store this text and [`has_diverged`] compares it: never edit it.
const DIVERGED: &str = "the archive has changes that this cluster has not made (it went back to older data, or a copy \
                        of it has used the archive). They stay in the archive for `stator archive restore`";
/// The failure of a chain that another history has deleted, or that was lost while the cluster was down.
const MISSING: &str = "its files are not in the archive any more. Backups may be lost too: run `stator archive verify`";

/// Whether the catalog knows of another history that may need the chain's files. That history may have backups in a
/// chain that was never compared, and a longer recovery period.
fn is_shared(inventory: &Inventory, chain: &Chain) -> bool {
    matches!(chain.failure.as_deref(), Some(DIVERGED | FORKED | RECOVERED))
        || inventory.chains_of(chain.table).any(|later| later.id > chain.id && has_diverged(later))
}

/// Whether the chain continues with a history that is not this cluster's. The cluster must not write or delete any of
/// its files, because it does not know which backups and recovery periods depend on them.
pub fn has_diverged(chain: &Chain) -> bool {
    chain.failure.as_deref() == Some(DIVERGED)
}

/// For each open chain, the lease epoch in which this process last found it to match the cluster. The lock makes the
/// partitions of a node share one comparison.
pub(crate) type ComparedChains = BTreeMap<ChainId, Arc<futures::lock::Mutex<Option<u64>>>>;

/// How stored segments relate to the cluster's logs, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum History {
    Same,
    /// The segments that the cluster has stored are gone.
    Missing,
    /// The segments have one history, which is not the cluster's.
    Diverged,
    /// The segments contradict each other.
    Forked,
}

impl Archive {
    /// [`Archive::check_writable`], and that an open chain has no other history than this cluster's. Called before
    /// anything is written into the chain. Compares once each time that this process gets the lease.
    ///
    /// # Errors
    /// [`ArchiveError::NotYet`] if there is another history. The chain is then broken.
    pub async fn check_chain_writable(&self, chain: &Chain) -> Result<(), ArchiveError> {
        // The lease comes first, because its previous holder can add segments until then.
        self.check_writable().await?;
        let epoch = self.lease.lock().epoch;
        let entry = {
            let (catalog, mut chains) = (self.tables.catalog(), self.compared.lock());
            if !chains.contains_key(&chain.id) {
                let written = catalog.archive.chains.values().filter(|chain| chain.is_written());
                let written: BTreeSet<ChainId> = written.map(|chain| chain.id).collect();
                chains.retain(|id, _| written.contains(id));
            }
            chains.entry(chain.id).or_default().clone()
        };
        let mut compared_in = entry.lock().await;
        if *compared_in == Some(epoch) {
            return Ok(());
        }
        match compare_chain(self, chain).await? {
            History::Same => {
                *compared_in = Some(epoch);
                return Ok(());
            }
            History::Missing => {
                // An archive that is not mounted lacks files too.
                self.check().await?;
                tracing::warn!(table = chain.table_name, chain = %chain.id, "a chain is broken, as {MISSING}");
                self.change_chain((chain.table, chain.id), ChainChange::Break { reason: MISSING.to_owned() }).await?;
            }
            History::Diverged => {
                self.check_writable().await?;
                break_chain(self, chain, DIVERGED).await?;
            }
            History::Forked => {
                self.check_writable().await?;
                mark_fork(self, chain).await?;
            }
        }
        Err(ArchiveError::NotYet("another chain takes over"))
    }

    /// Checks that no other cluster has written beside `uploaded`, which was just stored at the partition's `cursor`.
    ///
    /// # Errors
    /// [`ArchiveError::NotYet`] if one has. The segment is then deleted, the fork marked, and the chain broken.
    pub async fn check_upload(
        &self,
        chain: &Chain,
        partition: PartitionId,
        cursor: LogProgress,
        uploaded: &Segment,
    ) -> Result<(), ArchiveError> {
        let log = PartitionLog::new(self, chain, partition, cursor)?;
        let (mark, has_conflict) = try_join(self.store.forked_ms(&log.folder), log.has_conflict(uploaded)).await?;
        if mark.is_none() && !has_conflict {
            return Ok(());
        }
        // A copy of the cluster must not break the chain of the original, which holds the lease.
        self.check_writable().await?;
        let key = log.folder.segment(partition.0, uploaded.span()) + &uploaded.file.sha256;
        self.store.objects.delete(&key).await?;
        mark_fork(self, chain).await?;
        Err(ArchiveError::NotYet("another chain takes over"))
    }

    /// Whether the chain's files must stay when it expires, because another history of the cluster may need them.
    pub async fn is_chain_shared(&self, catalog: &Catalog, chain: &Chain) -> Result<bool, ArchiveError> {
        if is_shared(&catalog.archive, chain) {
            return Ok(true);
        }
        if chain.failure.is_none() {
            return Ok(false);
        }
        // A chain that broke for another reason may never have been compared. Unknown backups then show the other
        // history.
        let folder = Folder::from(chain);
        // The other history may have completed a backup that has failed here.
        let own = catalog.archive.backups_of(chain.id).filter(|backup| !matches!(backup.state, BackupState::Failed(_)));
        let backups = own.map(|backup| Some(backup.id));
        let known: BTreeSet<String> = backups.chain([None]).map(|backup| folder.manifest(backup)).collect();
        Ok(self.store.list(&folder.manifests()).await?.iter().any(|manifest| !known.contains(&manifest.key)))
    }

    /// Fails if the files of a broken chain may have another history than this cluster's.
    pub(crate) async fn check_own_history(&self, chain: &Chain) -> Result<(), ArchiveError> {
        if has_diverged(chain) {
            return Err(ArchiveError::Lost(DIVERGED.to_owned()));
        }
        if chain.failure.is_some() && self.store.forked_ms(&Folder::from(chain)).await?.is_some() {
            return Err(ArchiveError::Lost(FORKED.to_owned()));
        }
        Ok(())
    }
}

/// Compares all partitions, because one that matches must not write either if another has diverged: a restore
/// would combine the two.
async fn compare_chain(archive: &Archive, chain: &Chain) -> Result<History, ArchiveError> {
    let statuses = archive.ask_all(chain.table, &ShowArchive).await?;
    let mut logs = Vec::new();
    for (partition, status) in archive.tables.catalog().routing().partitions(chain.table).zip(&statuses) {
        let cursor = status.chains.get(&chain.id).ok_or(ArchiveError::NotYet("the chain has just ended"))?;
        logs.push(PartitionLog::new(archive, chain, partition.id, cursor.log)?);
    }
    // An existing mark stays where it is: this cluster's cursors may be far older than the fork.
    let mark = archive.store.forked_ms(&Folder::from(chain)).await?;
    let is_other = mark.is_some() || has_other_manifest(archive, chain).await?;
    let mut history = if is_other { History::Diverged } else { History::Same };
    for batch in logs.chunks(PARTITIONS_AT_ONCE) {
        let comparisons: Vec<_> = batch.iter().map(PartitionLog::compare).collect();
        history = try_join_all(comparisons).await?.into_iter().fold(history, History::max);
    }
    Ok(history)
}

/// Whether another history has begun the same chain with its own start time and key. That happens if the data was
/// copied while the chain was `Beginning`. Replacing the manifest would make that history's files unreadable.
async fn has_other_manifest(archive: &Archive, chain: &Chain) -> Result<bool, ArchiveError> {
    if chain.is_copied() {
        return Ok(false);
    }
    match archive.store.manifest(&Folder::from(chain).manifest(None)).await {
        Ok(manifest) => Ok((manifest.from_ms, &manifest.key) != (chain.from_ms, &chain.key)),
        Err(error) if error.is_damage() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Breaks a chain, and marks for all readers where it ends: at the last moment that every partition has stored
/// without meeting the other history.
async fn mark_fork(archive: &Archive, chain: &Chain) -> Result<(), ArchiveError> {
    let statuses = archive.ask_all(chain.table, &ShowArchive).await?;
    // `None` is the least. Without all cursors the mark would have no time, and another node has already written it.
    let settled = statuses.iter().map(|status| status.chains.get(&chain.id).map(|cursor| cursor.log.settled_ms));
    let settled_ms = settled.min().flatten().ok_or(ArchiveError::NotYet("the chain has just ended"))?;
    let mark = format!("{}{settled_ms:014}", Folder::from(chain).forked());
    archive.store.objects.put(&mark, Default::default()).await?;
    break_chain(archive, chain, FORKED).await
}

async fn break_chain(archive: &Archive, chain: &Chain, reason: &str) -> Result<(), ArchiveError> {
    // The marker comes first, because a broken chain is not compared again.
    mark_diverged(archive, chain).await?;
    tracing::warn!(table = chain.table_name, chain = %chain.id, "a chain is broken, as {reason}");
    archive.change_chain((chain.table, chain.id), ChainChange::Break { reason: reason.to_owned() }).await
}

/// Compares the log of one partition with its segments in one chain.
struct PartitionLog<'a> {
    archive: &'a Archive,
    folder: Folder,
    key: ChainKey,
    partition: u64,
    place: (TableId, Token),
    cursor: LogProgress,
    is_global: bool,
}

impl<'a> PartitionLog<'a> {
    fn new(
        archive: &'a Archive,
        chain: &Chain,
        partition: PartitionId,
        cursor: LogProgress,
    ) -> Result<PartitionLog<'a>, ArchiveError> {
        let (catalog, folder) = (archive.tables.catalog(), Folder::from(chain));
        let key = archive.store.chain_key(chain.key.as_ref(), &folder.data())?;
        let place = (chain.table, catalog.partition(partition).ok_or(Refusal::NoSuchTable)?.tokens.first);
        let is_global = catalog.regions().table(chain.table).is_some();
        Ok(PartitionLog { archive, folder, key, partition: partition.0, place, cursor, is_global })
    }

    /// Compares all segments that reach beyond the cursor, including those that begin before it.
    async fn compare(&self) -> Result<History, ArchiveError> {
        let stored = self.archive.store.segments(&self.folder, self.partition, None).await?;
        if stored.is_empty() && self.cursor.segments > 0 {
            return Ok(History::Missing);
        }
        let mut segments = self.beyond_cursor(stored);
        // An idle partition can have thousands of empty segments at one position. The latest implies the others.
        segments.dedup_by(|next, kept| next.after == kept.after && next.up_to == next.after);
        for segment in &segments {
            let changes = match self.read_segment(segment).await? {
                Some(changes) => changes,
                None if self.has_other_key(segment).await? => return Ok(History::Diverged),
                None => continue,
            };
            match self.agrees(segment, &changes).await {
                Ok(true) => continue,
                Ok(false) => {}
                // The cursor has moved on, so another node of this cluster has already compared the chain.
                Err(ArchiveError::Partition(Refusal::Trimmed)) => return Ok(History::Same),
                Err(error) => return Err(error),
            }
            // A writer that lost a race may have stopped before it could mark the fork.
            for other in &segments {
                if other.after == segment.after
                    && other != segment
                    && let Some(other_changes) = self.read_segment(other).await?
                    && self.contradict((segment, changes.as_slice()), (other, other_changes.as_slice()))
                {
                    return Ok(History::Forked);
                }
            }
            return Ok(History::Diverged);
        }
        Ok(History::Same)
    }

    /// Whether a segment at the cursor differs from the log. The segments of an earlier leader do not.
    async fn has_conflict(&self, uploaded: &Segment) -> Result<bool, ArchiveError> {
        // The histories may diverge only after a segment that both have.
        let mut positions = BTreeSet::from([self.cursor.up_to]);
        while let Some(after) = positions.pop_first() {
            let stored = self.archive.store.segments(&self.folder, self.partition, Some(after)).await?;
            for other in self.beyond_cursor(stored) {
                if other != *uploaded
                    && let Some(changes) = self.read_segment(&other).await?
                {
                    if !self.agrees(&other, &changes).await? {
                        return Ok(true);
                    }
                    positions.extend((other.up_to > after).then_some(other.up_to));
                }
            }
        }
        Ok(false)
    }

    /// The segments that reach beyond the cursor, in the order of the log.
    fn beyond_cursor(&self, mut segments: Vec<Segment>) -> Vec<Segment> {
        segments.retain(|segment| segment.up_to > self.cursor.up_to || segment.settled_ms > self.cursor.settled_ms);
        segments.sort_by_key(|segment| (segment.after, segment.up_to, Reverse(segment.settled_ms)));
        segments
    }

    /// `None` if the file is damaged: it proves nothing, and a restore that needs it reports the damage.
    async fn read_segment(&self, segment: &Segment) -> Result<Option<Vec<ItemChange>>, ArchiveError> {
        match self.archive.store.changes((&self.folder, self.partition), segment, &self.key).await {
            Err(error) if error.is_damage() => Ok(None),
            changes => changes.map(Some),
        }
    }

    /// Whether a segment that could not be read is intact, and so was encrypted by another history.
    async fn has_other_key(&self, unreadable: &Segment) -> Result<bool, ArchiveError> {
        let name = self.folder.segment(self.partition, unreadable.span()) + &unreadable.file.sha256;
        match self.archive.store.verify_file(&name, &unreadable.file, None).await {
            Err(error) if error.is_damage() => Ok(false),
            verified => verified.map(|()| true),
        }
    }

    /// The read is strongly consistent, so the log has every change that a leader of this cluster can have stored.
    async fn read_log(&self, after: SequenceNumber, bytes_max: u64) -> Result<Changes, ArchiveError> {
        let read = ReadChanges { after, bytes_max };
        Ok(self.archive.door.ask(self.place, read, Consistency::Strong, self.archive.deadline()).await?)
    }

    /// Whether the log has the segment's changes, and no later change at a time that the segment calls settled.
    /// Changes before the cursor are not compared, because the log may have been trimmed there.
    async fn agrees(&self, segment: &Segment, stored: &[ItemChange]) -> Result<bool, ArchiveError> {
        let (mut after, mut bytes_max) = (segment.after.max(self.cursor.up_to), READ_BYTES_MAX);
        let (mut logged, mut bytes_left) = (Vec::new(), total_bytes(stored));
        while after < segment.up_to {
            let read = self.read_log(after, bytes_max).await?;
            if read.up_to > segment.up_to && bytes_max > 1 {
                bytes_max = bytes_max.div_ceil(8);
                continue;
            }
            match bytes_left.checked_sub(total_bytes(&read.changes)) {
                Some(left) if read.up_to > after => (bytes_left, after) = (left, read.up_to),
                _ => return Ok(false),
            }
            logged.extend(read.changes);
        }
        let skipped = if segment.after < self.cursor.up_to { stored.len().saturating_sub(logged.len()) } else { 0 };
        if !self.are_equal(&stored[skipped..], &logged) {
            return Ok(false);
        }
        let later = self.read_log(after, READ_BYTES_MAX).await?.changes;
        Ok(later.iter().all(|change| change.at_ms > segment.settled_ms))
    }

    /// Whether two segments that begin at the same position cannot be of one history.
    fn contradict(&self, one: (&Segment, &[ItemChange]), other: (&Segment, &[ItemChange])) -> bool {
        let ((short, prefix), (_, changes)) = if one.0.up_to <= other.0.up_to { (one, other) } else { (other, one) };
        changes.split_at_checked(prefix.len()).is_none_or(|(head, rest)| {
            !self.are_equal(head, prefix) || rest.iter().any(|change| change.at_ms <= short.settled_ms)
        })
    }

    /// The times of a global table's changes are not compared, because the previous release dated some differently.
    fn are_equal(&self, left: &[ItemChange], right: &[ItemChange]) -> bool {
        left.len() == right.len()
            && left.iter().zip(right).all(|(one, other)| {
                (&one.key, &one.old, &one.new) == (&other.key, &other.old, &other.new)
                    && (self.is_global || one.at_ms == other.at_ms)
            })
    }
}

fn total_bytes(changes: &[ItemChange]) -> usize {
    changes.iter().map(ItemChange::bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::archive::ChainState;

    /// Each chain is a table and a failure. Returns whether each is shared.
    fn shared(chains: &[(u64, Option<&str>)]) -> Vec<bool> {
        let chain = |(id, &(table, failure)): (u64, &(u64, Option<&str>))| Chain {
            id: ChainId(id),
            table: TableId(table),
            table_name: "orders".to_owned(),
            state: ChainState::Dropped { since_ms: 0 },
            is_continuous: false,
            from_ms: 0,
            key: None,
            described: Some(1),
            is_outgrown: false,
            failure: failure.map(str::to_owned),
            is_released: true,
        };
        let chains: Vec<Chain> = (1..).zip(chains).map(chain).collect();
        let mut inventory = Inventory::default();
        inventory.chains.extend(chains.iter().map(|chain| ((chain.table, chain.id), Arc::new(chain.clone()))));
        chains.iter().map(|chain| is_shared(&inventory, chain)).collect()
    }

    #[test]
    fn a_chain_broken_by_recovery_or_a_fork_is_shared_and_a_missing_one_is_not() {
        assert_eq!(shared(&[(1, Some(RECOVERED)), (2, Some(FORKED)), (3, Some(MISSING))]), [true, true, false]);
    }

    #[test]
    fn a_diverged_chain_makes_only_the_earlier_chains_of_its_table_shared() {
        assert_eq!(shared(&[(1, None), (2, None), (1, Some(DIVERGED)), (1, None)]), [true, false, true, false]);
    }
}

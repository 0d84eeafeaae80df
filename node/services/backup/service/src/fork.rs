//! Prevents two histories of a table from being mixed in one backup chain (`docs/design/archive.md`, "Diverged
//! histories").
//!
//! A cluster that was rolled back to older data, or that runs alongside a clone of itself, reuses sequence numbers for
//! different changes. A reader cannot distinguish the two histories and would restore a mix. There are two checks:
//!
//! - Before a process writes to a chain, it compares the archived segments of all partitions with their change logs. If
//!   the chain has diverged from the cluster, the cluster starts a new chain and leaves the files untouched.
//! - After each upload, and before it advances its cursor, the leader looks for other segments at the same position. So
//!   if two clusters write concurrently, at least one sees the other and marks the fork for all readers.

use crate::{
    Archive, ArchiveError, ChainKey,
    compaction::latest_generation,
    histories::mark_diverged,
    resizes::{ask_routed, has_other_end, log_end, unfinished_logs},
};
use futures::future::{try_join, try_join_all};
use stator_backup_model::archive::{Folder, ItemChange, LogEnd, Segment, layout::is_base_manifest};
use stator_catalog::{
    Catalog,
    archive::{BackupState, Chain, ChainChange, ChainId, Inventory, RECOVERED},
};
use stator_changelog::SequenceNumber;
use stator_commands::{
    Refusal,
    archive::{Changes, DescribeArchive, LogProgress, ReadChanges},
};
use stator_item::PartitionId;
use stator_mutants::{Mutant, is};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum bytes of a change log that one command reads.
const READ_BYTES_MAX: u64 = 256 * 1024;
/// Maximum number of partitions compared concurrently. Each holds up to two segments in memory.
const CONCURRENT_PARTITIONS_MAX: usize = 4;

/// The failure reason of a backup chain to which two copies of the cluster wrote conflicting changes. Catalogs store
/// this text, so never edit it.
const FORKED: &str = "the archive has changes that this cluster has not made (a copy of it has written there at the \
                      same time)";
/// The failure reason of a backup chain whose files contain changes that this cluster did not make. Catalogs store this
/// text and [`has_diverged`] compares it, so never edit it.
const DIVERGED: &str = "the archive has changes that this cluster has not made (it went back to older data, or a copy \
                        of it has used the archive). They stay in the archive for `stator archive restore`";
/// The failure reason of a backup chain whose files were deleted by a diverged copy of the cluster, or lost while the
/// cluster was down.
const MISSING: &str = "its files are not in the archive any more. Backups may be lost too: run `stator archive verify`";

/// Returns whether the catalog shows that another cluster may need the backup chain's files. That cluster is either a
/// clone, or this cluster as it was before a rollback. It may keep files longer for point-in-time recovery, or have its
/// own backups in a chain that was never checked for divergence.
fn is_shared(inventory: &Inventory, chain: &Chain) -> bool {
    matches!(chain.failure.as_deref(), Some(DIVERGED | FORKED | RECOVERED))
        || inventory.chains_of(chain.table).any(|later| later.id > chain.id && has_diverged(later))
}

/// Returns whether the backup chain's files continue with changes that this cluster did not make. The cluster must not
/// write or delete any of these files, because it does not know which backups and recovery periods depend on them.
pub fn has_diverged(chain: &Chain) -> bool {
    chain.failure.as_deref() == Some(DIVERGED)
}

/// The backup chains that this process has compared with the cluster's change logs. Each value is the epoch of the
/// archive lease in which the chain was verified. It is behind a lock, so that all partitions of a node share one
/// comparison.
pub(crate) type ComparedChains = BTreeMap<ChainId, Arc<futures::lock::Mutex<Option<u64>>>>;

/// The result of comparing archived segments with the cluster's change logs, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum History {
    Same,
    /// The segments that the cluster uploaded are missing.
    Missing,
    /// The segments are consistent with each other, but not with the cluster's change logs.
    Diverged,
    /// The segments contradict each other.
    Forked,
}

impl Archive {
    /// Runs [`Archive::check_writable`] and checks that the open backup chain contains only this cluster's history.
    /// Call this before writing to the chain. The comparison runs once each time this process acquires the archive
    /// lease.
    ///
    /// # Errors
    /// [`ArchiveError::NotYet`] if the chain contains another history. The chain is then marked as broken.
    pub async fn check_chain_writable(&self, chain: &Chain) -> Result<(), ArchiveError> {
        // Check the archive lease before comparing log segments, because the previous leaseholder can add segments
        // until this process holds the lease.
        self.check_writable().await?;
        let epoch = self.lease.lock().epoch;
        let entry = {
            let (catalog, mut chains) = (self.tables.catalog(), self.compared.lock());
            if !chains.contains_key(&chain.id) {
                let active = catalog.archive.chains.values().filter(|chain| chain.is_active());
                let active: BTreeSet<ChainId> = active.map(|chain| chain.id).collect();
                chains.retain(|id, _| active.contains(id));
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
                // Before treating files as missing, check that the archive is not just unmounted.
                self.check().await?;
                tracing::warn!(table = chain.table_name, chain = %chain.id, "continuous backup is damaged: {MISSING}");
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
        Err(ArchiveError::NotYet("the backup chain is broken and is being replaced"))
    }

    /// Checks that no other cluster has written a conflicting segment at `cursor`, where `uploaded` was just stored.
    ///
    /// # Errors
    /// [`ArchiveError::NotYet`] on a conflict. The uploaded segment is then deleted, a fork marker is written, and the
    /// chain is marked as broken.
    pub async fn check_upload(
        &self,
        chain: &Chain,
        partition: PartitionId,
        cursor: LogProgress,
        uploaded: &Segment,
    ) -> Result<(), ArchiveError> {
        let log = PartitionLog::new(self, chain, partition, cursor)?;
        let (marker, has_conflict) = try_join(self.store.forked_ms(&log.folder), log.has_conflict(uploaded)).await?;
        if marker.is_none() && !has_conflict {
            return Ok(());
        }
        // A clone of the cluster must not mark the backup chain as broken while the original cluster holds the archive
        // lease.
        self.check_writable().await?;
        let key = log.folder.segment(partition.0, uploaded.span()) + &uploaded.file.sha256;
        self.store.objects.delete(&key).await?;
        mark_fork(self, chain).await?;
        Err(ArchiveError::NotYet("the backup chain is broken and is being replaced"))
    }

    /// Returns whether an expired backup chain's files must be kept because another copy of the cluster (a clone, or
    /// this cluster before a rollback) may need them.
    pub async fn is_chain_shared(&self, catalog: &Catalog, chain: &Chain) -> Result<bool, ArchiveError> {
        if is_shared(&catalog.archive, chain) || has_other_base(self, chain).await? {
            return Ok(true);
        }
        if chain.failure.is_none() {
            return Ok(false);
        }
        // This backup chain was marked as broken for a reason other than divergence, so it may never have been checked
        // for writes by a diverged clone of the cluster. To detect such a clone, look for manifests of backups that
        // this cluster does not know.
        let folder = Folder::from(chain);
        // Do not count failed backups as this cluster's own, because a diverged copy of the cluster may have completed
        // them.
        let own = catalog.archive.backups_of(chain.id).filter(|backup| !matches!(backup.state, BackupState::Failed(_)));
        let backups = own.map(|backup| Some(backup.id));
        let known: BTreeSet<String> = backups.chain([None]).map(|backup| folder.manifest(backup)).collect();
        let listed = self.store.list(&folder.manifests()).await?;
        Ok(listed.iter().any(|manifest| !known.contains(&manifest.key) && !is_base_manifest(&manifest.key)))
    }

    /// Fails if the files of a broken backup chain may contain changes that this cluster did not make.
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

/// Compares the backup chain's segments with the change logs of all partitions. If any partition has diverged, none may
/// write, because a restore would combine the two histories.
async fn compare_chain(archive: &Archive, chain: &Chain) -> Result<History, ArchiveError> {
    // List the markers first. A partition that has one and then answers as live was retired only in another history.
    let ends = archive.store.log_ends(&Folder::from(chain)).await?;
    let (catalog, statuses) = ask_routed(archive, chain.table, &DescribeArchive, None).await?;
    let (mut logs, mut has_foreign_end) = (Vec::new(), false);
    for (partition, status) in &statuses {
        let cursor = status.chains.get(&chain.id).ok_or(ArchiveError::NotYet("the backup chain has just ended"))?;
        has_foreign_end |= ends.iter().any(|end| end.partition == partition.id.0) && !is(Mutant::IgnoreForeignLogEnd);
        logs.push(PartitionLog::new(archive, chain, partition.id, cursor.log)?);
    }
    for (partition, log) in unfinished_logs(archive, &catalog, chain).await? {
        let (end, cursor) = (log_end(partition.id, &log), log.status.chains[&chain.id].log);
        has_foreign_end |= has_other_end(&ends, &end);
        logs.push(PartitionLog { end: Some(end), ..PartitionLog::new(archive, chain, partition.id, cursor)? });
    }
    // If a marker file already records when the cluster diverged from a clone or a rolled-back version of itself, do
    // not replace that file. This cluster's upload positions may be far older than the recorded time.
    let marker = archive.store.forked_ms(&Folder::from(chain)).await?;
    let is_other = has_foreign_end || marker.is_some() || has_other_manifest(archive, chain).await?;
    let mut history = if is_other { History::Diverged } else { History::Same };
    for batch in logs.chunks(CONCURRENT_PARTITIONS_MAX) {
        let comparisons: Vec<_> = batch.iter().map(PartitionLog::compare).collect();
        history = try_join_all(comparisons).await?.into_iter().fold(history, History::max);
    }
    Ok(history)
}

/// Returns whether the archive has a manifest for this backup chain with a different start time or encryption key. That
/// happens if the cluster was cloned while the chain was starting, and the other cluster wrote the manifest. Replacing
/// it would make the other cluster's files unreadable.
async fn has_other_manifest(archive: &Archive, chain: &Chain) -> Result<bool, ArchiveError> {
    if chain.has_base_snapshot() {
        return has_other_base(archive, chain).await;
    }
    match archive.store.manifest(&Folder::from(chain).manifest(None)).await {
        Ok(manifest) => Ok((manifest.from_ms, &manifest.key) != (chain.from_ms, &chain.key)),
        Err(error) if error.is_damage() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns whether a compaction that this cluster does not know has changed the backup chain. It may have deleted the
/// segments that would show the other history.
async fn has_other_base(archive: &Archive, chain: &Chain) -> Result<bool, ArchiveError> {
    let generation = latest_generation(&archive.store, &Folder::from(chain)).await?;
    if generation <= chain.compaction.generation {
        return Ok(false);
    }
    let catalog = archive.tables.fresh(archive.deadline()).await;
    let catalog = catalog.ok_or(ArchiveError::NotYet("the catalog has no leader"))?;
    Ok(catalog.archive.chain(chain.table, chain.id).is_none_or(|known| known.compaction.generation < generation))
}

/// Marks a backup chain as broken because both this cluster and a clone of it wrote to the chain. Also writes a marker
/// file with the latest time up to which all partitions were archived without a conflict. Restores cannot go beyond
/// that time.
pub(crate) async fn mark_fork(archive: &Archive, chain: &Chain) -> Result<(), ArchiveError> {
    let statuses = archive.ask_all(chain.table, &DescribeArchive).await?;
    // `None` sorts first, so the minimum is `None` if any partition no longer tracks its upload position in the backup
    // chain. In that case another node has already written the marker file for this conflict.
    let resolved = statuses.iter().map(|status| status.chains.get(&chain.id).map(|cursor| cursor.log.resolved_ms));
    let resolved_ms = resolved.min().flatten().ok_or(ArchiveError::NotYet("the backup chain has just ended"))?;
    let marker = format!("{}{resolved_ms:014}", Folder::from(chain).fork_marker_prefix());
    archive.store.objects.put(&marker, Default::default()).await?;
    break_chain(archive, chain, FORKED).await
}

async fn break_chain(archive: &Archive, chain: &Chain, reason: &str) -> Result<(), ArchiveError> {
    // First write the marker file that records the divergence, and then mark the backup chain as broken, because a
    // broken chain is never checked for divergence again.
    mark_diverged(archive, chain).await?;
    tracing::warn!(table = chain.table_name, chain = %chain.id,
        "a table's continuous backup cannot be continued: {reason}"
    );
    archive.change_chain((chain.table, chain.id), ChainChange::Break { reason: reason.to_owned() }).await
}

/// Compares one partition's change log with its archived segments in one backup chain.
struct PartitionLog<'a> {
    archive: &'a Archive,
    folder: Folder,
    key: ChainKey,
    partition: u64,
    cursor: LogProgress,
    /// The end of the log, if the partition has retired.
    end: Option<LogEnd>,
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
        let is_global = catalog.regions().table(chain.table).is_some();
        Ok(PartitionLog { archive, folder, key, partition: partition.0, cursor, end: None, is_global })
    }

    /// Compares the change log with all archived segments that end after the partition's last recorded upload position
    /// (its archive cursor), including those that begin before that position.
    async fn compare(&self) -> Result<History, ArchiveError> {
        let stored = self.archive.store.segments(&self.folder, self.partition, None).await?;
        if stored.is_empty() && self.cursor.segments > 0 {
            return Ok(History::Missing);
        }
        if self.end.as_ref().is_some_and(|end| !stored.iter().all(|segment| end.admits(segment))) {
            return Ok(History::Diverged);
        }
        let mut segments = self.beyond_cursor(stored);
        // An idle partition can have thousands of empty segments at one log position. Checking the latest one covers
        // the others.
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
                // The partition has recorded a newer upload meanwhile, so another node of this cluster has already
                // checked the backup chain for divergence.
                Err(ArchiveError::Partition(Refusal::Trimmed)) => return Ok(History::Same),
                Err(error) => return Err(error),
            }
            // Two copies of the cluster may have uploaded conflicting log segments, and the copy that lost the race may
            // have stopped before it recorded the conflict in a marker file.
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

    /// Returns whether another archived segment that starts at the same log position as `uploaded` conflicts with the
    /// change log. Segments that an earlier leader of this cluster uploaded do not conflict.
    async fn has_conflict(&self, uploaded: &Segment) -> Result<bool, ArchiveError> {
        // Also check the successors of segments that match the change log, because two copies of the cluster may
        // diverge only after a segment that they share.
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

    /// Returns the segments that end after the partition's last recorded upload position, in log order.
    fn beyond_cursor(&self, mut segments: Vec<Segment>) -> Vec<Segment> {
        segments.retain(|segment| segment.up_to > self.cursor.up_to || segment.resolved_ms > self.cursor.resolved_ms);
        segments.sort_by_key(|segment| (segment.after, segment.up_to, Reverse(segment.resolved_ms)));
        segments
    }

    /// Reads a segment's changes. Returns `None` for a damaged file, which is no evidence of divergence. A restore that
    /// needs the file reports the damage.
    async fn read_segment(&self, segment: &Segment) -> Result<Option<Vec<ItemChange>>, ArchiveError> {
        match self.archive.store.changes((&self.folder, self.partition), segment, &self.key).await {
            Err(error) if error.is_damage() => Ok(None),
            changes => changes.map(Some),
        }
    }

    /// Returns whether a segment that cannot be read still matches its hash. If so, it is not corrupt: a clone of this
    /// cluster encrypted it with a different key.
    async fn has_other_key(&self, unreadable: &Segment) -> Result<bool, ArchiveError> {
        let name = self.folder.segment(self.partition, unreadable.span()) + &unreadable.file.sha256;
        match self.archive.store.verify_file(&name, &unreadable.file, None).await {
            Err(error) if error.is_damage() => Ok(false),
            verified => verified.map(|()| true),
        }
    }

    /// Reads the change log with strong consistency, so the result includes every change that a leader of this cluster
    /// can have archived.
    async fn read_log(&self, after: SequenceNumber, bytes_max: u64) -> Result<Changes, ArchiveError> {
        let read = ReadChanges { after, bytes_max };
        Ok(self
            .archive
            .partition_client
            .ask_partition(PartitionId(self.partition), read, self.archive.deadline())
            .await?)
    }

    /// Returns whether an archived segment matches the change log: the log has the segment's changes, and no further
    /// change with a time at or before the segment's resolved timestamp. Changes that the partition has already
    /// recorded as uploaded are not compared, because they may have been trimmed from the log.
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
        Ok(later.iter().all(|change| change.at_ms > segment.resolved_ms))
    }

    /// Returns whether two segments that start at the same log position contradict each other. If they do, they were
    /// written by two different clusters, such as the original and one started from a copy of its data.
    fn contradict(&self, one: (&Segment, &[ItemChange]), other: (&Segment, &[ItemChange])) -> bool {
        let ((short, prefix), (_, changes)) = if one.0.up_to <= other.0.up_to { (one, other) } else { (other, one) };
        changes.split_at_checked(prefix.len()).is_none_or(|(head, rest)| {
            !self.are_equal(head, prefix) || rest.iter().any(|change| change.at_ms <= short.resolved_ms)
        })
    }

    /// Compares two lists of changes. Timestamps are ignored for global tables, because the time of a replicated change
    /// depends on the partition's replication state when the change is read.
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
    use stator_item::TableId;

    /// Builds a backup chain from each (table, failure reason) pair and returns the result of `is_shared` for each.
    fn shared(chains: &[(u64, Option<&str>)]) -> Vec<bool> {
        let chain = |(id, &(table, failure)): (u64, &(u64, Option<&str>))| Chain {
            id: ChainId(id),
            table: TableId(table),
            table_name: "orders".to_owned(),
            state: ChainState::Dropped { since_ms: 0 },
            is_continuous: false,
            from_ms: 0,
            key: None,
            description_version: Some(1),
            needs_rollover: false,
            failure: failure.map(str::to_owned),
            is_released: true,
            compaction: Default::default(),
        };
        let chains: Vec<Chain> = (1..).zip(chains).map(chain).collect();
        let mut inventory = Inventory::default();
        inventory.chains.extend(chains.iter().map(|chain| ((chain.table, chain.id), Arc::new(chain.clone()))));
        chains.iter().map(|chain| is_shared(&inventory, chain)).collect()
    }

    #[test]
    fn files_of_a_failed_backup_chain_are_not_deleted_if_another_cluster_may_use_them() {
        assert_eq!(shared(&[(1, Some(RECOVERED)), (2, Some(FORKED)), (3, Some(MISSING))]), [true, true, false]);
    }

    #[test]
    fn diverged_backup_chain_and_its_predecessors_count_as_shared_with_another_cluster() {
        assert_eq!(shared(&[(1, None), (2, None), (1, Some(DIVERGED)), (1, None)]), [true, false, true, false]);
    }
}

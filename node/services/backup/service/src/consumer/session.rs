//! Uploads one partition's files for one backup chain while this node leads the partition.

use super::Archiver;
use crate::{
    Archive, ArchiveError, ClockSkews,
    resizes::{ask_routed, log_end, store_log_end},
};
use stator_backup_model::archive::{File, Folder, Segment, encode_changes, encode_rows};
use stator_catalog::archive::{Chain, ChainChange};
use stator_changelog::SequenceNumber;
use stator_commands::{
    archive::{
        ArchiveBarrier, BaseSnapshotProgress, DescribeArchive, DescribeArchiveLog, LogProgress, MoveChain,
        ReadBaseSnapshot, ReadChanges,
    },
    resize::Drain,
    transactions::TransactionId,
};
use stator_jobs::PartitionLeader;
use stator_mutants::{Mutant, is};
use stator_partition::{PartitionState, resize, transactions::UnfinishedTransaction};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Maximum bytes that one read command returns.
const READ_BYTES_MAX: u64 = 256 * 1024;
/// Poll interval while waiting for transactions to finish. Polling is needed because an abort writes no change record
/// that would wake this task.
const RESOLVE_POLL_INTERVAL: Duration = Duration::from_millis(20);
const QUOTA_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that each base snapshot read waits for the node to have no client requests in flight.
const IDLE_WAIT_TIMEOUT: Duration = Duration::from_millis(10);

pub(super) struct Session<'a> {
    archiver: &'a Archiver,
    archive: &'a Archive,
    leader: &'a mut PartitionLeader,
    chain: Arc<Chain>,
    /// The next resolved timestamp (the time up to which all changes are archived), and the transactions that must
    /// finish before it takes effect.
    resolving: Option<(u64, BTreeSet<TransactionId>)>,
    /// When to send the next backup barrier command, which advances the resolved timestamp. The pair holds this time on
    /// the monotonic clock and in milliseconds since 1970.
    next_barrier: Option<(Duration, u64)>,
}

/// The partition's archiving progress, read from its applied state.
struct ArchiveProgress {
    log: LogProgress,
    base_snapshot: BaseSnapshotProgress,
    files: usize,
    last_change: SequenceNumber,
    unstored_bytes: u64,
    items_bytes: u64,
    /// The resolved timestamp: no change after `last_change` can have a time at or before it.
    resolved_ms: u64,
    is_retired: bool,
    /// Whether a split or merge created the partition, and it has not uploaded a segment to this chain yet.
    is_new_successor: bool,
}

impl<'a> Session<'a> {
    pub fn new(archiver: &'a Archiver, leader: &'a mut PartitionLeader, chain: Arc<Chain>) -> Session<'a> {
        Session { archiver, archive: &archiver.archive, leader, chain, resolving: None, next_barrier: None }
    }

    pub async fn run(mut self) -> Result<(), ArchiveError> {
        let (mut is_checked, mut are_predecessors_done) = (false, is(Mutant::ArchiveBeforePredecessors));
        while self.leader.is_leader() {
            let replica = self.leader.replica.clone();
            let Some(progress) = replica.applied(|state| self.read_progress(state)).flatten() else {
                // The backup chain is not active on this replica: the command that starts it is not applied yet, or the
                // command that ends it is already applied.
                self.leader.changed().await;
                continue;
            };
            self.record_backlog(&progress);
            let settings = &self.archive.settings;
            if progress.unstored_bytes > settings.unstored_bytes_max {
                return self.break_chain().await;
            }
            // Compare the archived files with the change log even if there are no new writes, so that a cluster rolled
            // back to older data detects at startup that it has diverged from the archive.
            if !is_checked {
                tokio::select! {
                    biased;
                    checked = self.archive.check_chain_writable(&self.chain) => is_checked = checked.map(|()| true)?,
                    () = self.quota_exceeded() => {}
                }
                continue;
            }
            if progress.is_new_successor && !are_predecessors_done {
                tokio::select! {
                    biased;
                    done = self.wait_for_predecessors() => are_predecessors_done = done.map(|()| true)?,
                    () = self.quota_exceeded() => {}
                }
                continue;
            }
            if progress.is_retired {
                self.end_log(&progress).await?;
                continue;
            }
            let log_is_behind_snapshot = matches!(
                progress.base_snapshot,
                BaseSnapshotProgress::Done { read_at } if read_at > progress.log.up_to
            );
            let is_log_due = progress.resolved_ms > progress.log.resolved_ms
                || log_is_behind_snapshot
                || progress.unstored_bytes >= settings.file_bytes;
            if !is_log_due && matches!(progress.base_snapshot, BaseSnapshotProgress::Done { .. }) {
                self.wait(&progress).await?;
                continue;
            }
            tokio::select! {
                biased;
                stored = self.store_next(&progress, is_log_due) => stored?,
                () = self.quota_exceeded() => {}
            }
        }
        Ok(())
    }

    /// Waits until the partition's predecessors have ended their logs. So each resolved timestamp that a successor
    /// records also covers their changes.
    async fn wait_for_predecessors(&self) -> Result<(), ArchiveError> {
        self.leader.wait_for_predecessors(&self.archiver.node, Drain::Chain(self.chain.id)).await?;
        // Predecessors also drop a chain that has ended, but only after this partition has dropped it.
        match self.leader.ask(DescribeArchiveLog).await?.status.chains.contains_key(&self.chain.id) {
            true => Ok(()),
            false => Err(ArchiveError::NotYet("the backup chain has just ended")),
        }
    }

    /// Uploads the last changes of a retired partition and the marker that names its successors, then drops its cursor.
    async fn end_log(&self, progress: &ArchiveProgress) -> Result<(), ArchiveError> {
        if progress.log.up_to < progress.last_change || progress.resolved_ms > progress.log.resolved_ms {
            return self.store_log(progress).await;
        }
        let log = self.leader.ask(DescribeArchiveLog).await?;
        let end = log_end(self.leader.replica.description().id, &log);
        store_log_end(self.archive, &self.chain, &end).await?;
        tracing::debug!(partition = end.partition, chain = %self.chain.id, "archived the log of a retired partition");
        Ok(self.leader.ask(MoveChain::End { chain: self.chain.id }).await?)
    }

    async fn store_next(&self, progress: &ArchiveProgress, is_log_due: bool) -> Result<(), ArchiveError> {
        if is_log_due {
            self.store_log(progress).await?;
        }
        match &progress.base_snapshot {
            BaseSnapshotProgress::UpTo(after) => self.store_rows(progress.files, after.clone()).await,
            BaseSnapshotProgress::Done { .. } => Ok(()),
        }
    }

    /// Completes when the unarchived changes exceed their quota. Used to cancel calls to a hung object store, which
    /// would otherwise block the base snapshots of other partitions for minutes.
    async fn quota_exceeded(&self) {
        let unstored_bytes = |state: &PartitionState| {
            state.archive().chains.get(&self.chain.id).map(|cursor| state.unstored_bytes(cursor))
        };
        while self.leader.replica.applied(unstored_bytes).flatten() <= Some(self.archive.settings.unstored_bytes_max) {
            self.archiver.node.environment().sleep(QUOTA_POLL_INTERVAL).await;
        }
    }

    fn read_progress(&mut self, state: &PartitionState) -> Option<ArchiveProgress> {
        let cursor = state.archive().chains.get(&self.chain.id)?;
        let barrier_ms = state.archive().barrier_ms;
        let mut resolved_ms = cursor.log.resolved_ms;
        // The intents of a retired partition have moved to its successors, so only they can resolve its last barrier.
        let is_retired = !resize::successors(state).is_empty();
        if barrier_ms > resolved_ms && (!is_retired || is(Mutant::RetiredPartitionResolvesBarrier)) {
            let intents =
                state.unfinished_transactions().filter(|one| matches!(one, UnfinishedTransaction::Intent { .. }));
            let unfinished: BTreeSet<_> = intents.map(|intent| intent.transaction()).collect();
            let (at_ms, waiting) = self.resolving.get_or_insert_with(|| (barrier_ms, unfinished.clone()));
            waiting.retain(|transaction| unfinished.contains(transaction) && !is(Mutant::ResolvedTsIgnoresIntents));
            if waiting.is_empty() {
                resolved_ms = resolved_ms.max(*at_ms);
                self.resolving = None;
            }
        }
        Some(ArchiveProgress {
            log: cursor.log,
            base_snapshot: cursor.base_snapshot.clone(),
            files: cursor.files.len(),
            last_change: state.last_change(),
            unstored_bytes: state.unstored_bytes(cursor),
            items_bytes: state.counts().first().map_or(0, |count| count.bytes),
            resolved_ms,
            is_retired,
            is_new_successor: cursor.log.segments == 0 && !resize::predecessors(state).is_empty(),
        })
    }

    fn record_backlog(&self, progress: &ArchiveProgress) {
        // Estimate the time of the oldest unarchived change as the time at which this node first saw a backlog, or the
        // time of the newest archived change if that is later.
        let known = self.leader.replica.backlogs.of("archive");
        let known = known.iter().find(|(unit, _)| *unit == self.chain.id.0.into()).map(|(_, backlog)| backlog);
        let oldest_ms = known.and_then(|backlog| backlog.oldest_ms).unwrap_or_else(|| self.now_ms());
        self.leader.record_backlog(progress.log.up_to, Some(oldest_ms.max(progress.log.latest_ms)));
    }

    fn now_ms(&self) -> u64 {
        self.archiver.node.environment().clock.wall_ms()
    }

    /// Marks the backup chain as broken, so that changes retained for an unavailable archive do not fill the disks.
    async fn break_chain(&self) -> Result<(), ArchiveError> {
        let megabytes = self.archive.settings.unstored_bytes_max >> 20;
        let reason = format!("the archive fell more than {megabytes} MB behind the changes of a partition");
        self.change(ChainChange::Break { reason: reason.clone() }).await?;
        Err(ArchiveError::Lost(format!("a backup chain of table {} is broken because {reason}", self.chain.table_name)))
    }

    async fn change(&self, change: ChainChange) -> Result<(), ArchiveError> {
        self.archive.change_chain((self.chain.table, self.chain.id), change).await
    }

    /// Uploads a file. `label` builds the file's name from the backup chain's folder and the partition id.
    async fn store(
        &self,
        label: impl FnOnce(&Folder, u64) -> String,
        records: impl FnOnce(&mut Vec<u8>) + Send + 'static,
    ) -> Result<stator_commands::archive::BaseSnapshotFile, ArchiveError> {
        let label = label(&Folder::from(&*self.chain), self.leader.replica.description().id.0);
        let key = self.archive.store.chain_key(self.chain.key.as_ref(), &label)?;
        self.archive.store.write_file(label, key, records).await
    }

    /// Uploads the partition's changes, up to the log position in `progress`, as change log segments. Only the last
    /// segment, which may be empty, advances the resolved timestamp.
    async fn store_log(&self, progress: &ArchiveProgress) -> Result<(), ArchiveError> {
        let (mut from, file_bytes) = (progress.log, self.archive.settings.file_bytes);
        loop {
            self.archive.check_chain_writable(&self.chain).await?;
            let (mut to, mut changes, mut bytes) = (from, Vec::new(), 0);
            while to.up_to < progress.last_change && bytes < file_bytes {
                let read =
                    self.leader.ask(ReadChanges { after: to.up_to, bytes_max: READ_BYTES_MAX.min(file_bytes) }).await?;
                bytes += read.changes.iter().map(|change| change.bytes() as u64).sum::<u64>();
                to.latest_ms = read.changes.iter().map(|change| change.at_ms).fold(to.latest_ms, u64::max);
                to.up_to = read.up_to;
                changes.extend(read.changes);
            }
            // Record a clock skew before the upload, because the skew begins at the last uploaded resolved timestamp.
            // This segment's may be later than writes that have timestamps in the future.
            let partition = self.leader.replica.description().id;
            ClockSkews(self.archive).record(self.chain.table, partition, to.latest_ms).await?;
            let is_last = to.up_to >= progress.last_change;
            to.resolved_ms = if is_last { progress.resolved_ms } else { from.resolved_ms };
            let label = |folder: &Folder, partition| folder.segment(partition, (from.up_to, to.up_to, to.resolved_ms));
            let file = self.store(label, move |out| encode_changes(&changes, out)).await?;
            let stored =
                Segment { after: from.up_to, up_to: to.up_to, resolved_ms: to.resolved_ms, file: File::from(&file) };
            self.archive.check_upload(&self.chain, partition, from, &stored).await?;
            (to.segments, to.bytes) = (from.segments + 1, self.unexpired_bytes(&from, to.resolved_ms) + bytes);
            self.leader.ask(MoveChain::Log { chain: self.chain.id, from, to }).await?;
            if is_last {
                return self.check_growth(&to, progress).await;
            }
            from = to;
        }
    }

    /// Estimates how many of the stored bytes are still within the recovery period at `resolved_ms`. Under a steady
    /// load, this exponential decay converges to the true number.
    fn unexpired_bytes(&self, log: &LogProgress, resolved_ms: u64) -> u64 {
        let period_from_ms = self.archiver.node.catalog().archive.period_from_ms(self.chain.table, resolved_ms);
        let period_ms = period_from_ms.map_or(u64::MAX, |from_ms| (resolved_ms - from_ms).max(1));
        let passed_ms = resolved_ms.saturating_sub(log.resolved_ms.max(self.chain.from_ms)).min(period_ms);
        log.bytes - (u128::from(log.bytes) * u128::from(passed_ms) / u128::from(period_ms)) as u64
    }

    /// Requests a new backup chain if this one has too many changes or files, because a restore must read all of them.
    async fn check_growth(&self, log: &LogProgress, progress: &ArchiveProgress) -> Result<(), ArchiveError> {
        let settings = &self.archive.settings;
        let age = Duration::from_millis(log.latest_ms.saturating_sub(self.chain.from_ms));
        let catalog = self.archiver.node.catalog();
        let known = catalog.archive.chain(self.chain.table, self.chain.id);
        let known = known.filter(|chain| chain.is_continuous && chain.has_base_snapshot() && !chain.needs_rollover);
        let Some(compacted_ms) = known.map(|chain| chain.compaction.done_ms.max(chain.id.0)) else { return Ok(()) };
        let uncompacted = Duration::from_millis(catalog.archive_clocks.retention.now_ms.saturating_sub(compacted_ms));
        let is_large_here = log.bytes > progress.items_bytes.max(settings.chain_bytes_min);
        let needs_rollover = (log.segments > settings.chain_segments_max
            && uncompacted >= settings.uncompacted_age_max)
            || (is_large_here && age >= settings.chain_age_min && self.has_outgrown_table().await?);
        if needs_rollover { self.change(ChainChange::RequestRollover).await } else { Ok(()) }
    }

    /// Returns whether the archived change logs of all partitions together are larger than the table. One hot partition
    /// does not justify a new backup chain, which takes a base snapshot of every partition.
    async fn has_outgrown_table(&self) -> Result<bool, ArchiveError> {
        let statuses = self.archive.ask_all(self.chain.table, &DescribeArchive).await?;
        let cursors = statuses.iter().filter_map(|status| status.chains.get(&self.chain.id));
        let segments_bytes: u64 = cursors.map(|cursor| cursor.log.bytes).sum();
        // Get each partition's size from its reply to a backup barrier command. With timestamp 0, that command changes
        // nothing.
        let sizes = self.archive.ask_all(self.chain.table, &ArchiveBarrier { at_ms: 0 }).await?;
        Ok(segments_bytes > sizes.iter().map(|barrier| barrier.bytes).sum::<u64>())
    }

    /// Uploads the next file of the base snapshot.
    async fn store_rows(&self, files: usize, mut after: bytes::Bytes) -> Result<(), ArchiveError> {
        self.archive.check_chain_writable(&self.chain).await?;
        let (node, file_bytes) = (&self.archiver.node, self.archive.settings.file_bytes);
        let _snapshot_lock = self.archiver.snapshot_lock.lock().await;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let to = loop {
            node.requests().idle(node.environment(), IDLE_WAIT_TIMEOUT).await;
            let page = self
                .leader
                .ask(ReadBaseSnapshot { after: after.clone(), bytes_max: READ_BYTES_MAX.min(file_bytes) })
                .await?;
            let page_bytes = page.rows.iter().map(|row| row.key.len() + row.item.len()).sum();
            node.environment().throttle(page_bytes, stator_environment::Priority::Normal).await;
            bytes += page_bytes as u64;
            after = page.rows.last().map_or(after, |row| row.key.clone());
            rows.extend(page.rows);
            if page.is_last {
                break BaseSnapshotProgress::Done { read_at: page.read_at };
            } else if bytes >= file_bytes {
                break BaseSnapshotProgress::UpTo(after);
            }
        };
        let file = match rows.is_empty() {
            true => None,
            false => Some(self.store(Folder::base_snapshot_prefix, move |out| encode_rows(&rows, out)).await?),
        };
        Ok(self.leader.ask(MoveChain::BaseSnapshot { chain: self.chain.id, files, file, to }).await?)
    }

    /// Waits for new changes. If some changes are newer than the resolved timestamp, sends the table a backup barrier
    /// (a command after which all writes get later timestamps) at the end of the archiving interval. Intervals are
    /// aligned to the wall clock, so that all partitions request the same barrier.
    async fn wait(&mut self, progress: &ArchiveProgress) -> Result<(), ArchiveError> {
        let environment = self.archiver.node.environment();
        let now = environment.clock.elapsed();
        if self.resolving.is_some() {
            environment.sleep(RESOLVE_POLL_INTERVAL).await;
            return Ok(());
        }
        if progress.last_change <= progress.log.up_to && progress.log.latest_ms <= progress.log.resolved_ms {
            self.next_barrier = None;
            self.leader.changed().await;
            return Ok(());
        }
        let (now_ms, interval_ms) = (self.now_ms(), self.archive.settings.interval.as_millis().max(1) as u64);
        let left_ms = interval_ms - now_ms % interval_ms;
        let (due, at_ms) = *self.next_barrier.get_or_insert((now + Duration::from_millis(left_ms), now_ms + left_ms));
        if now < due {
            environment.timeout(due - now, self.leader.changed()).await;
            return Ok(());
        }
        self.next_barrier = None;
        // Use at least the partition's latest write timestamp, because it may be ahead of this node's clock.
        self.apply_barrier(ArchiveBarrier {
            at_ms: at_ms.min(now_ms).max(progress.log.latest_ms).max(progress.log.resolved_ms + 1),
        })
        .await
    }

    /// Sends a backup barrier (a command after which all writes get later timestamps) to all partitions of the table,
    /// including idle ones, because a time is restorable only once every partition's resolved timestamp has reached it.
    /// This partition goes last: if the node crashes midway, the next leader still finds unresolved changes and repeats
    /// the barrier.
    async fn apply_barrier(&self, apply_barrier: ArchiveBarrier) -> Result<(), ArchiveError> {
        let own = self.leader.replica.description().id;
        ask_routed(self.archive, self.chain.table, &apply_barrier, Some(own)).await?;
        self.leader.ask(apply_barrier).await?;
        Ok(())
    }
}

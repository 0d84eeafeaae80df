//! One chain of one partition, while that is led here.

use super::Archiver;
use crate::runner::Led;
use futures::future::try_join_all;
use stator_archive::{File, Folder, Segment, encode_changes, encode_rows};
use stator_backups::{Archive, ArchiveError};
use stator_catalog::archive::{Chain, ChainChange};
use stator_changelog::SequenceNumber;
use stator_cluster::Consistency;
use stator_mutants::{Mutant, is};
use stator_partition::{
    PartitionState,
    archive::{CopyProgress, Cut, LogProgress, MoveChain, ReadChanges, ReadCopy, ShowArchive},
    transactions::{TransactionId, Unfinished},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Bytes that one command reads.
const READ_BYTES_MAX: u64 = 256 * 1024;
/// How often to look whether transactions have ended: one that is aborted leaves no record that would wake the session.
const SETTLE_LOOK_EVERY: Duration = Duration::from_millis(20);
const QUOTA_LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the other partitions may take to be cut.
const CUT_MAX: Duration = Duration::from_secs(5);
/// A copy waits for a lull between requests before each read, but no longer than this.
const YIELD_MAX: Duration = Duration::from_millis(10);

pub(super) struct Session<'a> {
    archiver: &'a Archiver,
    archive: &'a Archive,
    led: &'a mut Led,
    chain: Arc<Chain>,
    /// A cut, and the transactions that had intents after it and still have.
    settling: Option<(u64, BTreeSet<TransactionId>)>,
    /// When the table is to be cut for changes that wait: on the elapsed clock, and in milliseconds since 1970.
    next_cut: Option<(Duration, u64)>,
}

/// The partition as it is applied.
struct Look {
    log: LogProgress,
    copy: CopyProgress,
    files: usize,
    last_change: SequenceNumber,
    unstored_bytes: u64,
    items_bytes: u64,
    /// All that has happened up to then lies at or before `last_change`.
    settled_ms: u64,
}

impl<'a> Session<'a> {
    pub fn new(archiver: &'a Archiver, led: &'a mut Led, chain: Arc<Chain>) -> Session<'a> {
        Session { archiver, archive: &archiver.archive, led, chain, settling: None, next_cut: None }
    }

    pub async fn run(mut self) -> Result<(), ArchiveError> {
        let mut is_checked = false;
        while self.led.is_led() {
            let replica = self.led.replica.clone();
            let Some(look) = replica.applied(|state| self.look(state)).flatten() else {
                // The replica has not applied the chain's beginning yet, or has applied its end.
                self.led.changed().await;
                continue;
            };
            self.note_backlog(&look);
            let settings = &self.archive.settings;
            if look.unstored_bytes > settings.unstored_bytes_max {
                return self.give_up().await;
            }
            // A cluster that has gone back to older data finds it out at its start, also if nobody writes.
            if !is_checked {
                tokio::select! {
                    biased;
                    checked = self.archive.check_chain_writable(&self.chain) => is_checked = checked.map(|()| true)?,
                    () = self.passes_quota() => {}
                }
                continue;
            }
            let lacks_end_of_copy = matches!(look.copy, CopyProgress::Done { read_at } if read_at > look.log.up_to);
            let is_log_due = look.settled_ms > look.log.settled_ms
                || lacks_end_of_copy
                || look.unstored_bytes >= settings.file_bytes;
            if !is_log_due && matches!(look.copy, CopyProgress::Done { .. }) {
                self.wait(&look).await?;
                continue;
            }
            tokio::select! {
                biased;
                stored = self.store_next(&look, is_log_due) => stored?,
                () = self.passes_quota() => {}
            }
        }
        Ok(())
    }

    async fn store_next(&self, look: &Look, is_log_due: bool) -> Result<(), ArchiveError> {
        if is_log_due {
            self.store_log(look).await?;
        }
        match &look.copy {
            CopyProgress::UpTo(after) => self.store_rows(look.files, after.clone()).await,
            CopyProgress::Done { .. } => Ok(()),
        }
    }

    /// Ends when more changes wait than may. A store that hangs holds a call for minutes, and with it the copies of other partitions.
    async fn passes_quota(&self) {
        let unstored_bytes = |state: &PartitionState| {
            state.archive().chains.get(&self.chain.id).map(|cursor| cursor.unstored_bytes(state))
        };
        while self.led.replica.applied(unstored_bytes).flatten() <= Some(self.archive.settings.unstored_bytes_max) {
            self.archiver.node.environment().sleep(QUOTA_LOOK_EVERY).await;
        }
    }

    fn look(&mut self, state: &PartitionState) -> Option<Look> {
        let cursor = state.archive().chains.get(&self.chain.id)?;
        let cut_ms = state.archive().cut_ms;
        let mut settled_ms = cursor.log.settled_ms;
        if cut_ms > settled_ms {
            let intents = state.unfinished_transactions().filter(|one| matches!(one, Unfinished::Intent { .. }));
            let standing: BTreeSet<_> = intents.map(|intent| intent.transaction()).collect();
            let (at_ms, waiting) = self.settling.get_or_insert_with(|| (cut_ms, standing.clone()));
            waiting.retain(|transaction| standing.contains(transaction) && !is(Mutant::SettleThroughIntents));
            if waiting.is_empty() {
                settled_ms = settled_ms.max(*at_ms);
                self.settling = None;
            }
        }
        Some(Look {
            log: cursor.log,
            copy: cursor.copy.clone(),
            files: cursor.files.len(),
            last_change: state.last_change(),
            unstored_bytes: cursor.unstored_bytes(state),
            items_bytes: state.counts().first().map_or(0, |count| count.bytes),
            settled_ms,
        })
    }

    fn note_backlog(&self, look: &Look) {
        let count = look.last_change.0.saturating_sub(look.log.up_to.0);
        // The first change that waits was seen when it was applied, or the session begins: then it is later than all that is stored.
        let known = self.led.replica.backlogs.of("archive");
        let known = known.iter().find(|(unit, _)| *unit == self.chain.id.0.into()).map(|(_, backlog)| backlog);
        let oldest_ms = known.and_then(|backlog| backlog.oldest_ms).unwrap_or_else(|| self.now_ms());
        self.led.note_backlog(count, Some(oldest_ms.max(look.log.latest_ms)));
    }

    fn now_ms(&self) -> u64 {
        self.archiver.node.environment().clock.wall_ms()
    }

    /// An archive that is away must not have the disks filled.
    async fn give_up(&self) -> Result<(), ArchiveError> {
        let megabytes = self.archive.settings.unstored_bytes_max >> 20;
        let reason = format!("the archive fell more than {megabytes} MB behind the changes of a partition");
        self.change(ChainChange::Break { reason: reason.clone() }).await?;
        Err(ArchiveError::Lost(format!("a chain of table {} is broken, as {reason}", self.chain.table_name)))
    }

    async fn change(&self, change: ChainChange) -> Result<(), ArchiveError> {
        self.archive.change_chain((self.chain.table, self.chain.id), change).await
    }

    /// Stores a file under the label that the chain's folder gives it.
    async fn store(
        &self,
        label: impl FnOnce(&Folder, u64) -> String,
        records: impl FnOnce(&mut Vec<u8>) + Send + 'static,
    ) -> Result<stator_partition::archive::CopyFile, ArchiveError> {
        let label = label(&Folder::from(&*self.chain), self.led.replica.description().id.0);
        let key = self.archive.store.chain_key(self.chain.key.as_ref(), &label)?;
        self.archive.store.write_file(label, key, records).await
    }

    /// Stores all changes that were applied at the look. The last segment, which may be empty, says what is settled.
    async fn store_log(&self, look: &Look) -> Result<(), ArchiveError> {
        let (mut from, file_bytes) = (look.log, self.archive.settings.file_bytes);
        loop {
            self.archive.check_chain_writable(&self.chain).await?;
            let (mut to, mut changes, mut bytes) = (from, Vec::new(), 0);
            while to.up_to < look.last_change && bytes < file_bytes {
                let read =
                    self.led.ask(ReadChanges { after: to.up_to, bytes_max: READ_BYTES_MAX.min(file_bytes) }).await?;
                bytes += read.changes.iter().map(|change| change.bytes() as u64).sum::<u64>();
                to.latest_ms = read.changes.iter().map(|change| change.at_ms).fold(to.latest_ms, u64::max);
                to.up_to = read.up_to;
                changes.extend(read.changes);
            }
            let is_last = to.up_to >= look.last_change;
            to.settled_ms = if is_last { look.settled_ms } else { from.settled_ms };
            let label = |folder: &Folder, partition| folder.segment(partition, (from.up_to, to.up_to, to.settled_ms));
            let file = self.store(label, move |out| encode_changes(&changes, out)).await?;
            let stored =
                Segment { after: from.up_to, up_to: to.up_to, settled_ms: to.settled_ms, file: File::from(&file) };
            let partition = self.led.replica.description().id;
            self.archive.check_upload(&self.chain, partition, from, &stored).await?;
            (to.segments, to.bytes) = (from.segments + 1, from.bytes + file.bytes);
            self.led.ask(MoveChain::Log { chain: self.chain.id, from, to }).await?;
            if is_last {
                return self.check_growth(&to, look).await;
            }
            from = to;
        }
    }

    /// A restore reads all segments of its chain, so point-in-time recovery begins a new one now and then.
    async fn check_growth(&self, log: &LogProgress, look: &Look) -> Result<(), ArchiveError> {
        let settings = &self.archive.settings;
        let age = Duration::from_millis(log.latest_ms.saturating_sub(self.chain.from_ms));
        let known = self.archiver.node.catalog().archive.chain(self.chain.table, self.chain.id).cloned();
        if !known.is_some_and(|chain| chain.is_continuous && chain.is_copied() && !chain.is_outgrown) {
            return Ok(());
        }
        let is_large_here = log.bytes > look.items_bytes.max(settings.chain_bytes_least);
        let is_outgrown = log.segments > settings.chain_segments_max
            || age > settings.chain_age_max
            || (is_large_here && age >= settings.chain_age_least && self.has_outgrown_table().await?);
        if is_outgrown { self.change(ChainChange::Outgrown).await } else { Ok(()) }
    }

    /// Whether the segments of all partitions are larger than the table. A new chain copies every partition, so one hot
    /// partition alone does not justify it.
    async fn has_outgrown_table(&self) -> Result<bool, ArchiveError> {
        let statuses = self.archive.ask_all(self.chain.table, &ShowArchive).await?;
        let cursors = statuses.iter().filter_map(|status| status.chains.get(&self.chain.id));
        let segments_bytes: u64 = cursors.map(|cursor| cursor.log.bytes).sum();
        // A cut at time 0 changes nothing, and returns the partition's size.
        let sizes = self.archive.ask_all(self.chain.table, &Cut { at_ms: 0 }).await?;
        Ok(segments_bytes > sizes.iter().map(|moment| moment.bytes).sum::<u64>())
    }

    /// Stores the next file of the copy.
    async fn store_rows(&self, files: usize, mut after: bytes::Bytes) -> Result<(), ArchiveError> {
        self.archive.check_chain_writable(&self.chain).await?;
        let (node, file_bytes) = (&self.archiver.node, self.archive.settings.file_bytes);
        let _copying = self.archiver.copying.lock().await;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let to = loop {
            node.requests().idle(node.environment(), YIELD_MAX).await;
            let page =
                self.led.ask(ReadCopy { after: after.clone(), bytes_max: READ_BYTES_MAX.min(file_bytes) }).await?;
            bytes += page.rows.iter().map(|row| (row.key.len() + row.item.len()) as u64).sum::<u64>();
            after = page.rows.last().map_or(after, |row| row.key.clone());
            rows.extend(page.rows);
            if page.is_last {
                break CopyProgress::Done { read_at: page.read_at };
            } else if bytes >= file_bytes {
                break CopyProgress::UpTo(after);
            }
        };
        let file = match rows.is_empty() {
            true => None,
            false => Some(self.store(Folder::copy, move |out| encode_rows(&rows, out)).await?),
        };
        Ok(self.led.ask(MoveChain::Copy { chain: self.chain.id, files, file, to }).await?)
    }

    /// Waits for news. If there are changes that are not settled, cuts the table at the end of the interval: partitions that do so at once
    /// ask for the same cut.
    async fn wait(&mut self, look: &Look) -> Result<(), ArchiveError> {
        let environment = self.archiver.node.environment();
        let now = environment.clock.elapsed();
        if self.settling.is_some() {
            environment.sleep(SETTLE_LOOK_EVERY).await;
            return Ok(());
        }
        if look.last_change <= look.log.up_to && look.log.latest_ms <= look.log.settled_ms {
            self.next_cut = None;
            self.led.changed().await;
            return Ok(());
        }
        let (now_ms, interval_ms) = (self.now_ms(), self.archive.settings.interval.as_millis().max(1) as u64);
        let left_ms = interval_ms - now_ms % interval_ms;
        let (due, at_ms) = *self.next_cut.get_or_insert((now + Duration::from_millis(left_ms), now_ms + left_ms));
        if now < due {
            environment.timeout(due - now, self.led.changed()).await;
            return Ok(());
        }
        self.next_cut = None;
        // The partition's timestamps may be ahead of the clock.
        self.cut(Cut { at_ms: at_ms.min(now_ms).max(look.log.latest_ms).max(look.log.settled_ms + 1) }).await
    }

    /// The others first, also those that are not written: files give a moment only if all partitions have settled it. Should this node die
    /// in between, its successor still finds changes that are not settled.
    async fn cut(&self, cut: Cut) -> Result<(), ArchiveError> {
        let (node, own) = (&self.archiver.node, self.led.replica.description().id);
        let (door, catalog, deadline) = (node.door(), node.catalog(), node.deadline(CUT_MAX));
        let others = catalog.routing().partitions(self.chain.table).filter(|partition| partition.id != own);
        let places = others.map(|partition| (partition.table, partition.tokens.first));
        try_join_all(places.map(|place| door.ask(place, cut, Consistency::Strong, deadline))).await?;
        self.led.ask(cut).await?;
        Ok(())
    }
}

//! The Raft log's writer thread. It writes the queued records as one batch, syncs the batch and runs the callbacks.
//!
//! **The nonce rule.** A segment has a random key, and a frame's nonce is its offset. An offset must therefore never
//! get other content, not even after a torn write. That holds because only the process that created a segment appends
//! to it, and it writes nothing more after a failure. Recovery rewrites frames only with their own ciphertext.

use super::{
    QueuedRecord, Shared,
    appender::Appender,
    file_worker::FileWorker,
    frame::{self, FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader},
    index::{EntryRun, Segment},
    marker::Marker,
    record::Change,
    recover::{RecoveredLog, location},
    replica_index::Location,
    segment,
};
use crate::{
    error::io_error,
    settings::{Durability, Settings, free_and_reserve_bytes},
};
use stator_encryption::{Encryption, FileCipher, KeyId};
use stator_environment::{DiskError, Random, SystemRandom};
use stator_item::ReplicaId;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

/// Soft limit on the size of a batch. The record that reaches this size is the last one in the batch.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Capacity that the encoding buffer retains between batches.
const BUFFER_BYTES_KEPT: usize = 1 << 20;
/// A written entry stays in memory for one to two of these intervals. Only a lagging follower reads it later.
pub(super) const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The size of the entries that are evicted between two batches. All appends and reads wait meanwhile.
pub(super) const EXPIRY_STEP_BYTES: usize = if cfg!(test) { 256 } else { 128 << 10 };

pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) file_worker: FileWorker,
    directory: PathBuf,
    pub(super) segment_bytes: u64,
    durability: Durability,
    pub(super) encryption: Encryption,
    pub(super) reserve_bytes: Option<u64>,
    pub(super) recent_bytes_max: usize,
    pub(super) active: ActiveSegment,
    salt: u32,
    /// Sequence number of the next batch of records to write.
    batch: u64,
    /// Number of the last durable batch. All earlier batches are durable too.
    synced: u64,
    buffer: Vec<u8>,
    /// Sequence number of the last log operation that has been written.
    pub(super) written: u64,
    /// The time of the next expiry of cached entries, and the sequence number up to which it evicts them.
    next_expiry: (Instant, u64),
    /// Sequence number of the last record queued for copying out of an old segment. Reclaiming of segments pauses until
    /// that record is written.
    pub(super) reclaim_after: u64,
    /// The replica at which the search for live entries in the oldest segment resumes.
    pub(super) moved_up_to: Option<ReplicaId>,
    /// No entries are copied before this time, because the last attempt met a damaged one.
    pub(super) reclaim_paused_until: Option<Instant>,
}

/// The segment that is being written.
pub(super) struct ActiveSegment {
    pub number: u32,
    pub appender: Appender,
    pub cipher: Option<Arc<FileCipher>>,
    capacity: u64,
}

impl Writer {
    /// Makes the recovered log durable and starts a new segment after it.
    pub fn start(
        shared: Arc<Shared>,
        directory: &Path,
        settings: &Settings,
        recovered: RecoveredLog,
    ) -> Result<Writer, DiskError> {
        recovered.make_durable()?;
        let RecoveredLog { index, last_header, next_batch, .. } = recovered;
        let salt = match last_header {
            Some(header) => header.salt,
            None => SystemRandom.next_u64() as u32,
        };
        let header = SegmentHeader {
            number: last_header.map_or(0, |header| header.number) + 1,
            salt,
            first_batch: next_batch,
            reserved_bytes: 0,
            file_id: None,
        };
        // Update the marker file that names the oldest segment first. Creating a segment, below, then updates the
        // marker file that names the newest. A crash may have left both files outdated.
        Marker::Oldest.set(directory, index.segments.keys().next().copied().unwrap_or(header.number))?;
        let mut file_worker = FileWorker::start(directory.to_owned())
            .map_err(|error| crate::error::file_error("start the Raft log's file worker thread", directory, &error))?;
        shared.state.lock().index = index;
        let segment_bytes = settings.segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let format = (&settings.encryption, settings.durability);
        let active = start_segment(&shared, directory, &mut file_worker, format, header, segment_bytes)?;
        drop_empty(&shared, &file_worker, active.number);
        Ok(Writer {
            shared,
            file_worker,
            directory: directory.to_owned(),
            segment_bytes,
            durability: settings.durability,
            encryption: settings.encryption.clone(),
            reserve_bytes: settings.reserve_bytes,
            recent_bytes_max: settings.recent_entries_bytes(),
            active,
            salt,
            batch: next_batch,
            synced: next_batch - 1,
            buffer: Vec::new(),
            written: 0,
            next_expiry: (Instant::now() + EXPIRY_INTERVAL, 0),
            reclaim_after: 0,
            moved_up_to: None,
            reclaim_paused_until: None,
        })
    }

    pub fn run(mut self) {
        while let Some(batch) = self.next_batch() {
            let result = self.write(&batch);
            if let Err(failure) = &result {
                self.fail(failure, &batch);
            }
            for queued in batch {
                if let Some(done) = queued.done {
                    done(queued.refused.map_or_else(|| result.clone(), Err));
                }
            }
            if result.is_ok()
                && let Err(failure) = self.reclaim()
            {
                self.fail(&failure, &[]);
            }
            self.expire_recent(Instant::now());
        }
    }

    /// Evicts old entries from memory, which would otherwise stay after a burst of writes until the next one.
    pub(super) fn expire_recent(&mut self, now: Instant) {
        let (due, sequence) = self.next_expiry;
        // An unfinished expiry stays due, and so continues after the next batch.
        if now >= due && self.shared.state.lock().index.evict_some_recent(sequence, EXPIRY_STEP_BYTES) {
            self.next_expiry = (now + EXPIRY_INTERVAL, self.written);
        }
    }

    /// Waits for queued records and dequeues one batch of them. Returns `None` once the log is closed and the queue is
    /// empty. The batch is empty if only reclaiming was requested, or an expiry is due.
    pub(super) fn next_batch(&self) -> Option<Vec<QueuedRecord>> {
        let mut state = self.shared.state.lock();
        while state.queue.is_empty() {
            if state.stopping {
                return None;
            }
            if std::mem::take(&mut state.is_reclaim_requested)
                || self.shared.wake.wait_until(&mut state, self.next_expiry.0).timed_out()
            {
                break;
            }
        }
        let mut bytes = 0;
        let mut batch = Vec::new();
        while bytes < BATCH_BYTES_MAX
            && let Some(queued) = state.queue.pop_front()
        {
            bytes += queued.bytes();
            batch.push(queued);
        }
        Some(batch)
    }

    pub(super) fn write(&mut self, batch: &[QueuedRecord]) -> Result<(), DiskError> {
        if let Some(failure) = self.shared.state.lock().failure.clone() {
            return Err(failure);
        }
        if batch.is_empty() {
            return Ok(());
        }
        let entries = self.encode(batch);
        if batch.iter().any(|queued| queued.refused.is_none()) {
            let frame_bytes = frame::sealed_bytes(&self.buffer) as u64;
            if self.active.appender.offset() + frame_bytes > self.active.capacity {
                self.roll_over(frame_bytes)?;
            }
            if let Some(cipher) = &self.active.cipher {
                let body_offset = self.active.appender.offset() + FRAME_HEADER_BYTES as u64;
                cipher.apply(body_offset, &mut self.buffer[FRAME_HEADER_BYTES..]);
            }
            frame::seal(&mut self.buffer, self.salt, self.batch, self.synced);
            let started = Instant::now();
            self.active.appender.append(&self.buffer).map_err(|error| io_error("write the Raft log", &error))?;
            self.batch += 1;
            if self.durability == Durability::Strict || batch.iter().any(must_be_synced) {
                self.sync_since(started)?;
            }
        }
        let frame_at = self.active.appender.offset() as usize - self.buffer.len();
        let entries: Vec<Location> =
            entries.into_iter().map(|(at, bytes)| location(self.active.number, frame_at + at, bytes)).collect();
        self.update_index(batch, &entries);
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        if self.active.appender.offset() > self.segment_bytes / 2 {
            self.file_worker.prepare(self.segment_bytes);
        }
        Ok(())
    }

    /// Encodes the batch as an unsealed frame in `buffer`. Returns the offset and length of each entry in that frame.
    fn encode(&mut self, batch: &[QueuedRecord]) -> Vec<(usize, usize)> {
        self.buffer.clear();
        if batch.iter().all(|queued| queued.refused.is_some()) {
            return Vec::new();
        }
        let mut positions = Vec::new();
        let mut lengths = Vec::new();
        self.buffer.resize(FRAME_HEADER_BYTES, 0);
        for queued in batch.iter().filter(|queued| queued.refused.is_none()) {
            queued.change.encode(queued.replica, &mut self.buffer, |at| positions.push(at));
            if let Change::Entries { entries, .. } = &queued.change {
                lengths.extend(entries.iter().map(bytes::Bytes::len));
            }
        }
        positions.into_iter().zip(lengths).collect()
    }

    /// Starts a new segment that has room for a frame of `frame_bytes` bytes.
    pub(super) fn roll_over(&mut self, frame_bytes: u64) -> Result<(), DiskError> {
        self.sync()?;
        segment::close(&self.active.appender.file, self.active.appender.offset())?;
        let header = SegmentHeader {
            number: self.active.number + 1,
            salt: self.salt,
            first_batch: self.batch,
            reserved_bytes: 0,
            file_id: None,
        };
        let capacity = self.segment_bytes.max(frame_bytes + SEGMENT_HEADER_BYTES as u64);
        let format = (&self.encryption, self.durability);
        self.active = start_segment(&self.shared, &self.directory, &mut self.file_worker, format, header, capacity)?;
        Ok(())
    }

    /// Returns whether to replace a segment now, on request or for its data key (`None` if it is plain). That waits
    /// while the disk is nearly full, because it needs a new segment first, and a full disk stops the log.
    pub(super) fn should_rewrite(&self, is_requested: bool, key: Option<KeyId>) -> bool {
        (is_requested || self.encryption.is_outdated(key))
            && free_and_reserve_bytes(&self.directory, self.reserve_bytes).is_none_or(|(free, reserve)| free >= reserve)
    }

    /// Makes all written batches durable.
    pub(super) fn sync(&mut self) -> Result<(), DiskError> {
        self.sync_since(Instant::now())
    }

    /// Like [`sync`](Writer::sync). The metric counts from `start`, because a direct write already waits for the disk.
    fn sync_since(&mut self, start: Instant) -> Result<(), DiskError> {
        if self.synced + 1 == self.batch {
            return Ok(());
        }
        self.active.appender.file.sync_data().map_err(|error| io_error("sync the Raft log", &error))?;
        self.shared.metrics.sync_seconds.observe(start.elapsed().as_secs_f64());
        self.synced = self.batch - 1;
        Ok(())
    }

    /// Updates the index with the locations of the batch's records, and updates the metrics.
    fn update_index(&mut self, batch: &[QueuedRecord], mut locations: &[Location]) {
        let segment = self.active.number;
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        let (mut bytes, mut entries_count) = (0, 0);
        for queued in batch.iter() {
            bytes += queued.bytes();
            self.written = self.written.max(queued.sequence);
            let (replica, sequence) = (queued.replica, queued.sequence);
            match &queued.change {
                _ if queued.refused.is_some() => {}
                Change::Entries { first, entries } => {
                    let (mine, rest) = locations.split_at(entries.len());
                    locations = rest;
                    entries_count += entries.len();
                    match &queued.moved_from {
                        None => state.index.set_locations(replica, sequence, *first, mine),
                        Some(from) => {
                            let run = EntryRun { replica, first: *first, locations: from.clone() };
                            state.index.set_moved_locations(&run, sequence, mine);
                        }
                    }
                }
                Change::Vote(_) => state.index.vote_written(replica, segment),
                Change::Purge(..) => state.index.mark_written(replica, segment),
                Change::Truncate(_) | Change::Remove => {}
            }
        }
        state.queued_bytes = state.queued_bytes.saturating_sub(bytes);
        if let Some(active) = state.index.segments.get_mut(&segment) {
            active.bytes = self.active.appender.offset();
            // A later log operation that is still queued may have made these records obsolete before they were written.
            // Keep the segment until that operation is written too.
            active.released_at = active.released_at.max(state.queue.back().map_or(0, |queued| queued.sequence));
        }
        state.index.evict_recent(self.written, self.recent_bytes_max);
        let metrics = &self.shared.metrics;
        metrics.batch_bytes.observe(self.buffer.len() as f64);
        metrics.batch_entries.observe(entries_count as f64);
        metrics.size_bytes.set(state.index.bytes() as i64);
        metrics.segments.set(state.index.segments.len() as i64);
    }

    /// Marks the log as failed and runs the failure hook. Nothing is written afterwards.
    fn fail(&self, failure: &DiskError, batch: &[QueuedRecord]) {
        let mut state = self.shared.state.lock();
        let bytes: usize = batch.iter().map(QueuedRecord::bytes).sum();
        state.queued_bytes = state.queued_bytes.saturating_sub(bytes);
        if state.failure.is_some() {
            return;
        }
        tracing::error!(error = %failure, "the Raft log can no longer be written");
        state.failure = Some(failure.clone());
        let hook = state.failure_hook.take();
        drop(state);
        if let Some(hook) = hook {
            hook(failure.clone());
        }
    }
}

/// Returns whether a record must be synced even with relaxed durability. A node that loses its vote could vote twice,
/// and a removed replica must not reappear.
fn must_be_synced(queued: &QueuedRecord) -> bool {
    matches!(queued.change, Change::Vote(_) | Change::Remove)
}

const SEGMENT_BYTES_MIN: u64 = 4 << 10;
/// Maximum segment size. It leaves headroom because offsets are 32 bits wide and an oversized batch extends its
/// segment.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Creates a segment. Fills in the `file_id` and the `reserved_bytes` of `header`.
fn start_segment(
    shared: &Shared,
    directory: &Path,
    file_worker: &mut FileWorker,
    (encryption, durability): (&Encryption, Durability),
    mut header: SegmentHeader,
    capacity: u64,
) -> Result<ActiveSegment, DiskError> {
    let cipher = encryption.create_cipher().map(Arc::new);
    header.file_id = cipher.as_ref().map(|cipher| cipher.id());
    let prepared = file_worker.take_prepared(capacity)?;
    let path = segment::activate(directory, &prepared, &mut header, capacity)?;
    let capacity = capacity.max(prepared.capacity);
    let file = Arc::new(prepared.file);
    let appender = Appender::new(Arc::clone(&file), &path, &header.encode(), capacity, durability);
    let segment =
        Segment { file, path, cipher: cipher.clone(), bytes: appender.offset(), live_bytes: 0, released_at: 0 };
    shared.state.lock().index.segments.insert(header.number, segment);
    Ok(ActiveSegment { number: header.number, appender, cipher, capacity })
}

/// Deletes the empty segments left by earlier runs that wrote nothing.
fn drop_empty(shared: &Shared, file_worker: &FileWorker, active: u32) {
    let mut state = shared.state.lock();
    let is_empty =
        |number: &u32, segment: &mut Segment| *number != active && segment.bytes <= SEGMENT_HEADER_BYTES as u64;
    for (_, segment) in state.index.segments.extract_if(.., is_empty) {
        file_worker.remove(segment);
    }
}

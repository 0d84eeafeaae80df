//! The on-disk log that all Raft replicas of a node share.
//!
//! Each call updates the in-memory index and queues a record. The writer thread writes all queued records as one batch,
//! syncs it and runs the callbacks (group commit). Batch n + 1 is written only after batch n is durable. Segments are
//! deleted oldest first, once they hold no live data. Entries that pin an old segment for too long are copied to the
//! newest one.
//!
//! After a failed write or sync, nothing more is written and every call fails. The node must then stop.
//!
//! All groups must share one sync, and encryption and the power-cut tests must intercept file access. The crate
//! raft-log 0.4 allows neither. raft-engine 0.4 allows both, but stores only messages of protobuf 2, and has had no
//! release since April 2024.

mod appender;
mod file_worker;
mod frame;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod index;
mod marker;
mod reclaim;
mod record;
mod recover;
mod replica_index;
mod segment;
mod verify;
mod writer;

#[cfg(test)]
mod tests;

use crate::{error::file_error, metrics::LogMetrics, settings::Settings};
use bytes::Bytes;
use index::{EntrySource, Index, SegmentReader};
use parking_lot::{Condvar, Mutex};
use record::{Change, ENTRY_HEADER_BYTES};
use replica_index::Location;
use stator_encryption::{Backlog, Encryption};
use stator_environment::{DiskError, DoneCallback, Files, RaftLog, ReplicaLogState};
use stator_item::ReplicaId;
use std::{
    collections::VecDeque,
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    thread::{self, JoinHandle},
};
use writer::Writer;

/// Callback that is invoked once, with the error, when the Raft log can no longer be written.
pub type FailureHook = Box<dyn FnOnce(DiskError) + Send>;

/// A [`RaftLog`] stored in segment files. Dropping it blocks until all queued records are written.
pub struct FileLog {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    metrics: LogMetrics,
}

#[derive(Default)]
struct State {
    index: Index,
    queue: VecDeque<QueuedRecord>,
    queued_bytes: usize,
    /// Sequence number of the most recent write operation on the log, such as an append or a purge.
    sequence: u64,
    failure: Option<DiskError>,
    failure_hook: Option<FailureHook>,
    stopping: bool,
    /// Makes the writer thread reclaim segments even if no record is queued.
    is_reclaim_requested: bool,
    /// Segments with a lower number are replaced like those with an old data key.
    replace_before: u32,
    /// The newest segment that was found to be damaged. It and all older ones are reclaimed as soon as possible.
    damaged_segment: Option<u32>,
}

/// A record that is queued for the writer thread.
struct QueuedRecord {
    replica: ReplicaId,
    change: Change,
    sequence: u64,
    /// The previous locations of the entries, if this record copies them out of an old segment.
    moved_from: Option<Vec<Location>>,
    /// Set if the log operation was rejected. The record is then not written, and is queued only so that its callback
    /// runs in order.
    refused: Option<DiskError>,
    done: Option<DoneCallback>,
}

impl FileLog {
    /// Opens the log in `directory`, or creates a new one. A `Damaged` error means that the node's replicas must be
    /// replaced.
    pub fn open(directory: &Path, settings: &Settings, metrics: LogMetrics) -> Result<FileLog, DiskError> {
        let recovered = recover::recover(directory, &settings.encryption)?;
        let shared = Arc::new(Shared { state: Mutex::default(), wake: Condvar::new(), metrics });
        let writer = Writer::start(Arc::clone(&shared), directory, settings, recovered)?;
        FileLog::run(shared, writer)
            .map_err(|error| file_error("start the Raft log's writer thread", directory, &error))
    }

    fn run(shared: Arc<Shared>, writer: Writer) -> io::Result<FileLog> {
        let thread = thread::Builder::new().name("raft-log".into()).spawn(move || writer.run())?;
        Ok(FileLog { shared, thread: Some(thread) })
    }

    /// Returns the total size in bytes of the records that are not yet written.
    pub fn queued_bytes(&self) -> usize {
        self.shared.state.lock().queued_bytes
    }

    /// Returns the size of the segments in `directory` that are plain or have an old data key.
    pub fn backlog(directory: &Path, encryption: &Encryption) -> Result<Backlog, DiskError> {
        let mut backlog = Backlog::default();
        for (_, path) in segment::list(directory)? {
            if let Some((header, bytes)) = segment::header_and_size(&path)? {
                backlog.add(encryption, header.file_id.map(|id| id.key), bytes);
            }
        }
        Ok(backlog)
    }

    /// Starts replacing the segments that are plain or have an old data key, and returns at once. The next write would
    /// start this too. Nothing is replaced while the disk is nearly full.
    pub fn rewrite_outdated_segments(&self) {
        self.shared.state.lock().is_reclaim_requested = true;
        self.shared.wake.notify_one();
    }

    /// Returns a number that is above those of all segments so far, for [`FileLog::replace_segments`].
    pub fn next_segment(&self) -> u32 {
        self.shared.state.lock().index.segments.last_key_value().map_or(0, |(number, _)| number + 1)
    }

    /// Starts replacing the segments with a number below `before`, which erases their purged entries. Returns whether
    /// they are gone from `directory`. Nothing is replaced while the disk is nearly full.
    pub fn replace_segments(&self, directory: &Path, before: u32) -> Result<bool, DiskError> {
        self.shared.state.lock().replace_before = before;
        self.rewrite_outdated_segments();
        Ok(segment::list(directory)?.iter().all(|(number, _)| *number >= before))
    }

    /// Sets the callback to run when the log fails. If the log has already failed, the callback runs immediately.
    pub fn on_failure(&self, hook: FailureHook) {
        let mut state = self.shared.state.lock();
        match state.failure.clone() {
            None => state.failure_hook = Some(hook),
            Some(failure) => {
                drop(state);
                hook(failure);
            }
        }
    }

    /// Queues a change and wakes the writer thread.
    fn call(&self, replica: ReplicaId, change: Change, done: Option<DoneCallback>) {
        self.queue(replica, change, done);
        self.start_sync();
    }

    /// Atomically applies a change to the index and queues its record.
    fn queue(&self, replica: ReplicaId, change: Change, done: Option<DoneCallback>) {
        let mut state = self.shared.state.lock();
        if state.index.is_stale_purge(replica, &change) {
            return;
        }
        state.sequence += 1;
        let sequence = state.sequence;
        let refused = match state.failure.clone() {
            Some(failure) => Some(failure),
            None => state.change(replica, sequence, &change).err(),
        };
        if refused.is_none() || done.is_some() {
            state.enqueue(QueuedRecord { replica, change, sequence, moved_from: None, refused, done });
        }
    }
}

impl State {
    fn change(&mut self, replica: ReplicaId, sequence: u64, change: &Change) -> Result<(), DiskError> {
        match change {
            Change::Entries { first, entries } => {
                let appended = self.index.append(replica, sequence, *first, entries);
                return appended.map_err(|reason| DiskError::Failed { action: "append to the Raft log", reason });
            }
            Change::Vote(vote) => self.index.vote(replica, vote.clone()),
            Change::Truncate(index) => self.index.truncate(replica, sequence, *index),
            Change::Purge(index, mark) => self.index.purge(replica, sequence, *index, mark.clone()),
            Change::Remove => self.index.remove(replica, sequence),
        }
        Ok(())
    }

    fn enqueue(&mut self, queued: QueuedRecord) {
        self.queued_bytes += queued.bytes();
        self.queue.push_back(queued);
    }
}

impl QueuedRecord {
    fn bytes(&self) -> usize {
        self.change.bytes()
    }
}

impl RaftLog for FileLog {
    fn replicas(&self) -> Vec<ReplicaId> {
        self.shared.state.lock().index.replicas()
    }

    fn state(&self, replica: ReplicaId) -> ReplicaLogState {
        self.shared.state.lock().index.state(replica)
    }

    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback) {
        self.append_deferred(replica, entries, done);
        self.start_sync();
    }

    fn append_deferred(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: DoneCallback) {
        let first = entries.first().map_or(0, |(index, _)| *index);
        debug_assert!(
            (first..).zip(&entries).all(|(expected, (index, _))| expected == *index),
            "the entries of an append must have consecutive indexes"
        );
        let entries: Vec<Bytes> = entries.into_iter().map(|(_, entry)| entry).collect();
        self.queue(replica, Change::Entries { first, entries }, Some(done));
    }

    fn start_sync(&self) {
        if !self.shared.state.lock().queue.is_empty() {
            self.shared.wake.notify_one();
        }
    }

    fn save_vote(&self, replica: ReplicaId, vote: Bytes, done: DoneCallback) {
        self.call(replica, Change::Vote(vote), Some(done));
    }

    fn truncate_after(&self, replica: ReplicaId, index: u64) {
        self.call(replica, Change::Truncate(index), None);
    }

    fn purge(&self, replica: ReplicaId, index: u64, mark: Bytes) {
        self.call(replica, Change::Purge(index, mark), None);
    }

    fn read(&self, replica: ReplicaId, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        let sources = self.shared.state.lock().index.read(replica, start, end, bytes_max);
        load_entries(sources)
    }

    fn is_cached(&self, replica: ReplicaId, index: u64) -> bool {
        // The cache evicts the oldest entries first, so it has all later ones too.
        matches!(self.shared.state.lock().index.read(replica, index, index + 1, 0)[..], [(_, EntrySource::Memory(_))])
    }

    fn remove(&self, replica: ReplicaId, done: DoneCallback) {
        self.call(replica, Change::Remove, Some(done));
    }

    fn size(&self) -> u64 {
        self.shared.state.lock().index.bytes()
    }

    fn files(&self) -> Option<&dyn Files> {
        Some(self)
    }
}

impl Drop for FileLog {
    fn drop(&mut self) {
        self.shared.state.lock().stopping = true;
        self.shared.wake.notify_one();
        // A `done` callback may drop the last handle on the writer thread. That thread cannot join itself, and exits on
        // its own.
        if let Some(thread) = self.thread.take().filter(|thread| thread.thread().id() != thread::current().id())
            && thread.join().is_err()
        {
            tracing::error!("the Raft log's writer thread panicked");
        }
    }
}

/// Loads entries from memory or from disk. Entries that are adjacent on disk are fetched with a single read.
fn load_entries(sources: Vec<(u64, EntrySource)>) -> Result<Vec<(u64, Bytes)>, DiskError> {
    let mut entries = Vec::with_capacity(sources.len());
    let mut run: Vec<(u64, Location)> = Vec::new();
    let mut run_file: Option<SegmentReader> = None;
    for (index, source) in sources {
        let follows = match (&source, run.last()) {
            (EntrySource::Disk(location, _), Some((_, last))) => {
                location.segment == last.segment && u64::from(location.offset) == end_of(last)
            }
            _ => false,
        };
        if !follows && let Some(file) = run_file.take() {
            read_run(&file, &std::mem::take(&mut run), &mut entries)?;
        }
        match source {
            EntrySource::Memory(entry) => entries.push((index, entry)),
            EntrySource::Disk(location, file) => {
                run.push((index, location));
                run_file = Some(file);
            }
        }
    }
    if let Some(file) = run_file {
        read_run(&file, &run, &mut entries)?;
    }
    Ok(entries)
}

fn end_of(location: &Location) -> u64 {
    u64::from(location.offset) + ENTRY_HEADER_BYTES as u64 + u64::from(location.bytes)
}

fn read_run(
    segment: &SegmentReader,
    run: &[(u64, Location)],
    entries: &mut Vec<(u64, Bytes)>,
) -> Result<(), DiskError> {
    let (Some((_, first)), Some((_, last))) = (run.first(), run.last()) else { return Ok(()) };
    let start = u64::from(first.offset);
    let mut bytes = vec![0; (end_of(last) - start) as usize];
    let read = segment.file.read_exact_at(&mut bytes, start);
    read.map_err(|error| crate::error::io_error("read the Raft log", &error))?;
    if let Some(cipher) = &segment.cipher {
        cipher.apply(start, &mut bytes);
    }
    let mut bytes = Bytes::from(bytes);
    for (index, location) in run {
        let mut entry = bytes.split_to(ENTRY_HEADER_BYTES + location.bytes as usize);
        if !record::verify_entry(&entry) {
            let position = format!("segment {:08x}, byte {}", location.segment, location.offset);
            return Err(DiskError::Damaged(format!("checksum mismatch in Raft log entry {index} at {position}")));
        }
        entries.push((*index, entry.split_off(ENTRY_HEADER_BYTES)));
    }
    Ok(())
}

/// Returns whether `directory` contains any log segment files.
pub(crate) fn has_segments(directory: &Path) -> std::io::Result<bool> {
    for entry in std::fs::read_dir(directory)? {
        if entry?.path().extension().is_some_and(|extension| extension == "log") {
            return Ok(true);
        }
    }
    Ok(false)
}

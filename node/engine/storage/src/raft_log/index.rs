//! The in-memory index of the Raft log. It records where each entry is stored: in memory, in a segment, or both. The
//! queue of unwritten records is kept separately.
//!
//! Each call on the log gets a sequence number and updates the index immediately. After writing the call's record, the
//! writer thread stores its location. From then on, its entries can be read from the segment and evicted from memory.

use super::{
    record::{Change, ENTRY_HEADER_BYTES},
    replica_index::{Location, ReplicaIndex},
};
use bytes::Bytes;
use stator_encryption::{FileCipher, KeyId};
use stator_environment::{DiskError, ReplicaLogState};
use stator_item::ReplicaId;
use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    ops::Bound,
    path::PathBuf,
    sync::Arc,
};

/// A segment file and the amount of live data in it.
pub(crate) struct Segment {
    pub file: Arc<File>,
    pub path: PathBuf,
    /// `None` if the segment is not encrypted.
    pub cipher: Option<Arc<FileCipher>>,
    /// Number of bytes written to the file.
    pub bytes: u64,
    /// Number of bytes that belong to live entries, which have not been purged, truncated or moved.
    pub live_bytes: u64,
    /// Sequence number of the last log operation (such as a purge) that made data in this segment obsolete. The segment
    /// must be kept until that operation is durable, because a crash would undo the operation.
    pub released_at: u64,
}

impl Segment {
    pub fn data_key(&self) -> Option<KeyId> {
        self.cipher.as_ref().map(|cipher| cipher.id().key)
    }
}

/// Reads from a segment, even after it has been deleted.
pub(crate) struct SegmentReader {
    pub file: Arc<File>,
    pub cipher: Option<Arc<FileCipher>>,
}

/// The source from which an entry can be read: its cached bytes, or its location in a segment file.
pub(crate) enum EntrySource {
    Memory(Bytes),
    Disk(Location, SegmentReader),
}

/// Consecutive entries of one replica that are stored in an old segment.
pub(crate) struct EntryRun {
    pub replica: ReplicaId,
    pub first: u64,
    pub locations: Vec<Location>,
}

/// An append call whose entries are cached in memory.
struct RecentCall {
    replica: ReplicaId,
    sequence: u64,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Index {
    replicas: BTreeMap<ReplicaId, ReplicaIndex>,
    pub segments: BTreeMap<u32, Segment>,
    recent: VecDeque<RecentCall>,
    recent_bytes: usize,
}

/// Memory overhead that is counted for each cached append call, in addition to its entries.
const RECENT_CALL_BYTES: usize = 64;

impl Index {
    pub fn replicas(&self) -> Vec<ReplicaId> {
        self.replicas.iter().filter(|(_, log)| !log.is_blank()).map(|(replica, _)| *replica).collect()
    }

    pub fn state(&self, replica: ReplicaId) -> ReplicaLogState {
        self.replicas.get(&replica).map(ReplicaIndex::state).unwrap_or_default()
    }

    /// Adds entries that have not been written yet. Returns an error message if they do not directly follow the last
    /// entry.
    pub fn append(&mut self, replica: ReplicaId, sequence: u64, first: u64, entries: &[Bytes]) -> Result<(), String> {
        if entries.is_empty() {
            return Ok(());
        }
        let log = self.replicas.entry(replica).or_default();
        log.append(first, entries, sequence)?;
        let bytes = RECENT_CALL_BYTES + entries.iter().map(Bytes::len).sum::<usize>();
        self.recent.push_back(RecentCall { replica, sequence, bytes });
        self.recent_bytes += bytes;
        Ok(())
    }

    pub fn vote(&mut self, replica: ReplicaId, vote: Bytes) {
        self.replicas.entry(replica).or_default().vote = Some(vote);
    }

    pub fn truncate(&mut self, replica: ReplicaId, sequence: u64, index: u64) {
        let Some(log) = self.replicas.get_mut(&replica) else { return };
        log.truncate(index, |location| release(&mut self.segments, location, sequence));
    }

    /// Returns whether `change` is a purge below the replica's current purge index. Such a purge has no effect and must
    /// not be written to disk: it would be mistaken for the replica's latest purge, and the segment that holds the real
    /// latest purge would be deleted.
    pub fn is_stale_purge(&self, replica: ReplicaId, change: &Change) -> bool {
        let Change::Purge(index, _) = change else { return false };
        self.replicas.get(&replica).is_some_and(|log| log.is_purged_beyond(*index))
    }

    pub fn purge(&mut self, replica: ReplicaId, sequence: u64, index: u64, mark: Bytes) {
        let log = self.replicas.entry(replica).or_default();
        log.purge(index, mark, |location| release(&mut self.segments, location, sequence));
    }

    pub fn remove(&mut self, replica: ReplicaId, sequence: u64) {
        let Some(mut log) = self.replicas.remove(&replica) else { return };
        for number in [log.vote_segment, log.purged_segment] {
            if let Some(segment) = self.segments.get_mut(&number) {
                segment.released_at = segment.released_at.max(sequence);
            }
        }
        log.clear(|location| release(&mut self.segments, location, sequence));
    }

    /// Records where on disk the entries of the append with this sequence number were written.
    pub fn set_locations(&mut self, replica: ReplicaId, sequence: u64, first: u64, locations: &[Location]) {
        let Some(log) = self.replicas.get_mut(&replica) else { return };
        for (index, location) in (first..).zip(locations) {
            if log.set_location(index, *location, sequence) {
                occupy(&mut self.segments, *location);
            }
        }
    }

    /// Records the new locations of entries that were copied out of an old segment. Skips entries that were removed or
    /// replaced in the meantime.
    pub fn set_moved_locations(&mut self, run: &EntryRun, sequence: u64, locations: &[Location]) {
        let Some(log) = self.replicas.get_mut(&run.replica) else { return };
        for ((index, from), to) in (run.first..).zip(&run.locations).zip(locations) {
            if log.replace(index, *from, *to) {
                release(&mut self.segments, *from, sequence);
                occupy(&mut self.segments, *to);
            }
        }
    }

    /// Adds entries that were read from a segment during recovery.
    pub fn replay(&mut self, replica: ReplicaId, first: u64, locations: &[Location]) {
        let log = self.replicas.entry(replica).or_default();
        for (location, index) in locations.iter().zip(first..) {
            let before = log.replay(index, *location);
            release(&mut self.segments, before, 0);
            occupy(&mut self.segments, *location);
        }
    }

    /// Finishes recovery. Fails with `Damaged` if the entries of any replica have a gap.
    pub fn finish_replay(&mut self) -> Result<(), DiskError> {
        for (replica, log) in &mut self.replicas {
            log.finish_replay().map_err(|index| {
                DiskError::Damaged(format!("entry {index} of replica {replica} is missing from the Raft log"))
            })?;
        }
        Ok(())
    }

    pub fn vote_written(&mut self, replica: ReplicaId, segment: u32) {
        if let Some(log) = self.replicas.get_mut(&replica) {
            log.vote_segment = segment;
        }
    }

    pub fn mark_written(&mut self, replica: ReplicaId, segment: u32) {
        if let Some(log) = self.replicas.get_mut(&replica) {
            log.purged_segment = segment;
        }
    }

    /// Evicts the oldest written entries from memory until the cache is no larger than `bytes_max`.
    pub fn evict_recent(&mut self, written: u64, bytes_max: usize) {
        while self.recent_bytes > bytes_max {
            let Some(call) = self.recent.pop_front_if(|call| call.sequence <= written) else { return };
            self.recent_bytes -= call.bytes;
            if let Some(log) = self.replicas.get_mut(&call.replica) {
                log.evict_recent(call.sequence);
            }
        }
    }

    /// Evicts about `bytes` of the entries up to the sequence number `written`. Returns whether it evicted all of them.
    pub fn evict_some_recent(&mut self, written: u64, bytes: usize) -> bool {
        self.evict_recent(written, self.recent_bytes.saturating_sub(bytes));
        self.recent_bytes == 0 || self.recent.front().is_none_or(|call| call.sequence > written)
    }

    pub fn read(&self, replica: ReplicaId, start: u64, end: u64, bytes_max: usize) -> Vec<(u64, EntrySource)> {
        let Some(log) = self.replicas.get(&replica) else { return Vec::new() };
        let mut sources = Vec::new();
        let mut bytes = 0;
        for index in start..end {
            let source = match (log.recent(index), log.location(index)) {
                (Some(entry), _) => EntrySource::Memory(entry),
                (None, Some(location)) => match self.segments.get(&location.segment) {
                    Some(Segment { file, cipher, .. }) => {
                        EntrySource::Disk(location, SegmentReader { file: Arc::clone(file), cipher: cipher.clone() })
                    }
                    None => break,
                },
                (None, None) => break,
            };
            bytes += match &source {
                EntrySource::Memory(entry) => entry.len(),
                EntrySource::Disk(location, _) => location.bytes as usize,
            };
            if bytes > bytes_max && !sources.is_empty() {
                break;
            }
            sources.push((index, source));
        }
        sources
    }

    /// Returns the Raft votes and the purge records that are stored in `segment`, so that they can be copied to a newer
    /// segment.
    pub fn metadata_records_in(&self, segment: u32) -> Vec<(ReplicaId, Change)> {
        let kept = self.replicas.iter().flat_map(|(replica, log)| {
            let vote = log.vote.clone().filter(|_| log.vote_segment == segment).map(Change::Vote);
            let purged = log.purged.clone().filter(|_| log.purged_segment == segment);
            let purged = purged.map(|(index, mark)| Change::Purge(index, mark));
            vote.into_iter().chain(purged).map(|change| (*replica, change))
        });
        kept.collect()
    }

    /// Returns about `bytes_max` bytes of live entries in `segment`. They all belong to one replica: the first at or
    /// after `after` that has entries in the segment.
    pub fn live_runs_in(&self, segment: u32, after: Option<ReplicaId>, bytes_max: usize) -> Vec<EntryRun> {
        let replicas = (after.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded);
        let found = self.replicas.range(replicas).find_map(|(replica, log)| {
            let runs = log.runs_in(segment, bytes_max);
            (!runs.is_empty()).then_some((*replica, runs))
        });
        let Some((replica, runs)) = found else { return Vec::new() };
        runs.into_iter().map(|(first, locations)| EntryRun { replica, first, locations }).collect()
    }

    /// Returns whether a replica's entry is still stored at `location`.
    pub fn is_at(&self, replica: ReplicaId, index: u64, location: Location) -> bool {
        self.replicas.get(&replica).and_then(|log| log.location(index)) == Some(location)
    }

    pub fn bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.bytes).sum()
    }

    pub fn live_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.live_bytes).sum()
    }
}

fn release(segments: &mut BTreeMap<u32, Segment>, location: Location, sequence: u64) {
    if let Some(segment) = segments.get_mut(&location.segment) {
        segment.live_bytes = segment.live_bytes.saturating_sub(entry_bytes(location));
        segment.released_at = segment.released_at.max(sequence);
    }
}

fn occupy(segments: &mut BTreeMap<u32, Segment>, location: Location) {
    if let Some(segment) = segments.get_mut(&location.segment) {
        segment.live_bytes += entry_bytes(location);
    }
}

fn entry_bytes(location: Location) -> u64 {
    u64::from(location.bytes) + ENTRY_HEADER_BYTES as u64
}

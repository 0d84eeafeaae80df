//! The in-memory index of one replica's log: its entry locations, its vote and the record of its last purge.

use bytes::Bytes;
use stator_environment::ReplicaLogState;
use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

/// The location of an entry on disk. Its header is at `offset`, followed by `bytes` bytes of data. Segment 0 means that
/// the entry is not written yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Location {
    pub segment: u32,
    pub offset: u32,
    pub bytes: u32,
}

const NO_LOCATION: Location = Location { segment: 0, offset: 0, bytes: 0 };

#[derive(Default)]
pub(crate) struct ReplicaIndex {
    pub vote: Option<Bytes>,
    /// The segment that holds the last written vote. A vote that is still queued does not count, because the previous
    /// vote must survive a crash until the new one is durable.
    pub vote_segment: u32,
    pub purged: Option<(u64, Bytes)>,
    pub purged_segment: u32,
    /// Index of the first entry. Meaningless if there are no entries.
    first: u64,
    locations: VecDeque<Location>,
    /// Entry locations collected during recovery. Entries arrive in any order, with gaps for those that were moved to a
    /// later segment or are purged later. This is a map so that a gap of any size takes no memory.
    replayed: BTreeMap<u64, Location>,
    /// The most recent entries, each with the sequence number of its append call. Always includes all unwritten
    /// entries.
    recent: VecDeque<(u64, Bytes)>,
}

impl ReplicaIndex {
    pub fn state(&self) -> ReplicaLogState {
        ReplicaLogState { vote: self.vote.clone(), purged: self.purged.clone(), last: self.last() }
    }

    pub fn is_blank(&self) -> bool {
        self.vote.is_none() && self.purged.is_none() && self.locations.is_empty()
    }

    fn last(&self) -> Option<u64> {
        (!self.locations.is_empty()).then(|| self.next() - 1)
    }

    fn next(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    fn position(&self, index: u64) -> Option<usize> {
        let position = usize::try_from(index.checked_sub(self.first)?).ok()?;
        (position < self.locations.len()).then_some(position)
    }

    pub fn location(&self, index: u64) -> Option<Location> {
        self.locations.get(self.position(index)?).copied().filter(|location| *location != NO_LOCATION)
    }

    /// Returns the position of entry `index` in `recent`, or `None` if it is not cached.
    fn recent_position(&self, index: u64) -> Option<usize> {
        let not_recent = self.locations.len() - self.recent.len();
        self.position(index)?.checked_sub(not_recent)
    }

    pub fn recent(&self, index: u64) -> Option<Bytes> {
        self.recent.get(self.recent_position(index)?).map(|(_, entry)| entry.clone())
    }

    pub fn append(&mut self, first: u64, entries: &[Bytes], sequence: u64) -> Result<(), String> {
        let purged = self.purged.as_ref().map(|(index, _)| *index);
        if self.locations.is_empty() {
            if purged.is_some_and(|purged| first <= purged) {
                return Err(format!("entry {first} is at or below the purged index {purged:?}"));
            }
            self.first = first;
        } else if first != self.next() {
            return Err(format!("entry {first} does not directly follow the last entry, {:?}", self.last()));
        }
        self.locations.extend(entries.iter().map(|_| NO_LOCATION));
        self.recent.extend(entries.iter().map(|entry| (sequence, entry.clone())));
        Ok(())
    }

    pub fn truncate(&mut self, index: u64, mut released: impl FnMut(Location)) {
        self.replayed.split_off(&index.saturating_add(1)).into_values().for_each(&mut released);
        let kept = index.saturating_add(1).saturating_sub(self.first).min(self.locations.len() as u64) as usize;
        let removed = self.locations.len() - kept;
        self.locations.drain(kept..).for_each(&mut released);
        self.recent.truncate(self.recent.len().saturating_sub(removed));
    }

    pub fn is_purged_beyond(&self, index: u64) -> bool {
        self.purged.as_ref().is_some_and(|(purged, _)| *purged > index)
    }

    pub fn purge(&mut self, index: u64, mark: Bytes, mut released: impl FnMut(Location)) {
        debug_assert!(!self.is_purged_beyond(index), "the purged index must never decrease");
        self.purged = Some((index, mark));
        let above = self.replayed.split_off(&index.saturating_add(1));
        mem::replace(&mut self.replayed, above).into_values().for_each(&mut released);
        let removed = index.saturating_add(1).saturating_sub(self.first).min(self.locations.len() as u64) as usize;
        self.locations.drain(..removed).for_each(&mut released);
        self.first += removed as u64;
        let forgotten = self.recent.len().saturating_sub(self.locations.len());
        self.recent.drain(..forgotten);
        shrink(&mut self.locations);
        shrink(&mut self.recent);
    }

    pub fn clear(&mut self, mut released: impl FnMut(Location)) {
        mem::take(&mut self.replayed).into_values().for_each(&mut released);
        self.locations.drain(..).for_each(released);
        self.recent.clear();
    }

    /// Records where on disk a newly written entry is stored. `sequence` identifies the append call that added the
    /// entry. Returns `false` if the entry has since been removed or replaced. Only the cache `recent` is checked,
    /// because it holds all entries that are not written yet.
    pub fn set_location(&mut self, index: u64, location: Location, sequence: u64) -> bool {
        let recent = self.recent_position(index).and_then(|position| self.recent.get(position));
        if recent.is_none_or(|(call, _)| *call != sequence) {
            return false;
        }
        self.replace(index, NO_LOCATION, location)
    }

    pub fn replace(&mut self, index: u64, from: Location, to: Location) -> bool {
        let position = self.position(index);
        let Some(location) = position.and_then(|position| self.locations.get_mut(position)) else { return false };
        let same = *location == from;
        if same {
            *location = to;
        }
        same
    }

    /// Records an entry's location during recovery, in any order, and returns its previous location.
    pub fn replay(&mut self, index: u64, location: Location) -> Location {
        self.replayed.insert(index, location).unwrap_or(NO_LOCATION)
    }

    /// Finishes recovery. If the entries have a gap, returns the first missing index as the error.
    pub fn finish_replay(&mut self) -> Result<(), u64> {
        let Some((&first, _)) = self.replayed.first_key_value() else { return Ok(()) };
        if let Some((_, missing)) = self.replayed.keys().zip(first..).find(|(index, expected)| *index != expected) {
            return Err(missing);
        }
        self.first = first;
        self.locations = mem::take(&mut self.replayed).into_values().collect();
        Ok(())
    }

    /// Evicts from memory the entries of all appends up to the sequence number `sequence`. These appends must already
    /// be on disk.
    pub fn evict_recent(&mut self, sequence: u64) {
        while self.recent.pop_front_if(|(call, _)| *call <= sequence).is_some() {}
        shrink(&mut self.recent);
    }

    /// Returns about `bytes_max` bytes of the entries stored in `segment`, grouped into runs of consecutive indexes.
    pub fn runs_in(&self, segment: u32, bytes_max: usize) -> Vec<(u64, Vec<Location>)> {
        let mut runs: Vec<(u64, Vec<Location>)> = Vec::new();
        let mut bytes = 0;
        for (index, location) in (self.first..).zip(&self.locations).filter(|(_, location)| location.segment == segment)
        {
            if bytes >= bytes_max {
                break;
            }
            bytes += location.bytes as usize;
            match runs.last_mut() {
                Some((first, run)) if *first + run.len() as u64 == index => run.push(*location),
                _ => runs.push((index, vec![*location])),
            }
        }
        runs
    }
}

/// Releases a queue's excess capacity after a burst.
fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > 64 && queue.capacity() / 4 > queue.len() {
        queue.shrink_to(queue.len() * 2);
    }
}

//! An in-memory, multi-version implementation of [`Rows`]. Snapshots, durable reads and crashes are all implemented as
//! reads at a given batch number.

mod damage;

use bytes::Bytes;
use damage::InjectedDamage;
use parking_lot::RwLock;
use stator_environment::{
    Direction, DiskError, Family, FreeSpace, KeyRange, MaxReadTier, Reservation, RowFiles, Rows, RowsView, SortedFiles,
    Space, WriteBatch,
    disk::{Visit, Write},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

type Key = (Family, Bytes);
/// Keys with their values. A value of `None` is deleted, or newer than the view.
type Block = Vec<(Bytes, Option<Bytes>)>;

/// A scan reads this many rows at a time. As in RocksDB, it costs little if it stops early, and it can fail halfway.
const BLOCK_ROWS: usize = 32;

/// In-memory rows that can simulate a crash: [`MemoryRows::crash`] discards unflushed batches.
pub struct MemoryRows {
    versions: Arc<RwLock<Versions>>,
    space: Arc<Space>,
}

impl Default for MemoryRows {
    fn default() -> MemoryRows {
        let versions = Arc::<RwLock<Versions>>::default();
        let measured = Arc::clone(&versions);
        MemoryRows { versions, space: Space::new(move || measured.read().free_space()) }
    }
}

/// A call of [`SortedFiles`], at which [`MemoryRows::set_full_at`] injects a full disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileStep {
    Put,
    Ingest,
}

#[derive(Default)]
struct Versions {
    /// The versions of each row as (batch number, value), oldest first. A value of `None` is a deletion.
    rows: BTreeMap<Key, VecDeque<(u64, Option<Bytes>)>>,
    /// Sequence number of the last write batch.
    last: u64,
    /// Sequence number of the last write batch that is durable.
    durable: u64,
    /// The sequence numbers of the ingestions since the last flush. They are durable although earlier batches are not.
    ingested: BTreeSet<u64>,
    /// The number of open views (snapshots) at each batch number.
    views: BTreeMap<u64, usize>,
    failure: Option<DiskError>,
    is_nearly_full: bool,
    /// The free space of the empty disk. `None` is unlimited.
    capacity: Option<FreeSpace>,
    full_at: Option<FileStep>,
    write_delay: Duration,
    damage: Option<InjectedDamage>,
    /// The number of damaged files that have been removed.
    removals: u64,
    /// Keys that count as cached, because they were written or read since the last flush. All other rows count as being
    /// on disk only.
    in_memory: BTreeSet<Key>,
}

impl MemoryRows {
    pub fn new() -> MemoryRows {
        MemoryRows::default()
    }

    /// Simulates a crash, which discards unflushed batches. `survivors` receives their number and returns how many of
    /// the oldest survive anyway, as after a background flush. Open views become invalid, and any injected failure is
    /// cleared. Ingested rows always survive.
    pub fn crash(&self, survivors: impl FnOnce(u64) -> u64) {
        let mut versions = self.versions.write();
        let unflushed = versions.last - versions.durable;
        let last = versions.durable + survivors(unflushed).min(unflushed);
        let ingested = std::mem::take(&mut versions.ingested);
        versions.rows.retain(|_, row| {
            row.retain(|(batch, _)| *batch <= last || ingested.contains(batch));
            row.iter_mut().for_each(|(batch, _)| *batch = last.min(*batch));
            !row.is_empty()
        });
        versions.last = last;
        versions.durable = last;
        versions.failure = None;
        versions.in_memory.clear();
    }

    pub fn set_nearly_full(&self, is_nearly_full: bool) {
        self.versions.write().is_nearly_full = is_nearly_full;
    }

    /// Gives the disk a size, such that `space` is free now. Only the current rows take space.
    pub fn set_free_space(&self, space: Option<FreeSpace>) {
        let mut versions = self.versions.write();
        let used = versions.used_bytes();
        versions.capacity = space.map(|space| FreeSpace { free_bytes: space.free_bytes + used, ..space });
    }

    /// Sets the result of [`Rows::write_delay`], as if flushes were behind.
    pub fn set_write_delay(&self, delay: Duration) {
        self.versions.write().write_delay = delay;
    }

    /// Makes `step` of all sorted files fail with [`DiskError::Full`], or none if it is `None`. Batches still succeed,
    /// as they do within the reserve of a real disk.
    pub fn set_full_at(&self, step: Option<FileStep>) {
        self.versions.write().full_at = step;
    }

    /// Injects a disk failure. From now on, every read, write and flush fails.
    pub fn fail(&self, failure: DiskError) {
        self.versions.write().failure = Some(failure);
    }
}

impl Versions {
    fn check(&self) -> Result<(), DiskError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn used_bytes(&self) -> u64 {
        let sizes = self.rows.iter().filter_map(|((_, key), row)| Some(key.len() + row.back()?.1.as_ref()?.len()));
        sizes.sum::<usize>() as u64
    }

    fn free_space(&self) -> Option<FreeSpace> {
        if self.is_nearly_full {
            return Some(FreeSpace { free_bytes: 768 << 20, reserve_bytes: 1 << 30 });
        }
        let capacity = self.capacity?;
        Some(FreeSpace { free_bytes: capacity.free_bytes.saturating_sub(self.used_bytes()), ..capacity })
    }

    fn check_space(&self, step: FileStep) -> Result<(), DiskError> {
        self.check()?;
        if self.full_at == Some(step) { Err(DiskError::Full { action: "write a sorted file" }) } else { Ok(()) }
    }

    /// Returns the value of `row` that would survive a crash.
    fn durable_version(&self, row: &VecDeque<(u64, Option<Bytes>)>) -> Option<Bytes> {
        row.iter().rev().find(|(batch, _)| *batch <= self.durable || self.ingested.contains(batch))?.1.clone()
    }

    /// Reads a row as of batch `at`, accessing no storage tier slower than `tier`.
    fn get_within(
        &mut self,
        tier: MaxReadTier,
        family: Family,
        key: &[u8],
        at: u64,
    ) -> Result<Option<Bytes>, DiskError> {
        self.check()?;
        let key = (family, Bytes::copy_from_slice(key));
        let Some(row) = self.rows.get(&key) else { return Ok(None) };
        let found = version(row, at);
        self.fetch(tier, key)?;
        Ok(found)
    }

    fn fetch(&mut self, tier: MaxReadTier, key: Key) -> Result<(), DiskError> {
        match tier {
            MaxReadTier::Memory if !self.in_memory.contains(&key) => return Err(DiskError::NotInMemory),
            MaxReadTier::Memory => {}
            MaxReadTier::Disk if self.in_memory.contains(&key) => {}
            MaxReadTier::Disk => {
                self.check_damage(&key)?;
                self.in_memory.insert(key);
            }
        }
        Ok(())
    }

    fn set(&mut self, key: Key, value: Option<Bytes>) {
        let oldest_view = self.views.keys().next().copied().unwrap_or(u64::MAX);
        let needed = self.durable.min(oldest_view);
        self.in_memory.insert(key.clone());
        let row = self.rows.entry(key).or_default();
        row.push_back((self.last, value));
        // Drop the row's oldest version once every open snapshot and the durable state see a newer one.
        while row.get(1).is_some_and(|(batch, _)| *batch <= needed) {
            row.pop_front();
        }
    }

    fn keys(
        &self,
        family: Family,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = (&Key, &VecDeque<(u64, Option<Bytes>)>)> {
        let start = (family, range.start.clone());
        let end = match &range.end {
            // Clamp the end, because `BTreeMap::range` panics if the end is before the start.
            Some(end) => Bound::Excluded((family, end.clone().max(range.start.clone()))),
            None => Bound::Unbounded,
        };
        let rows = self.rows.range((Bound::Included(start), end));
        rows.filter(move |((of, _), _)| *of == family)
    }

    fn apply(&mut self, write: Write) {
        match write {
            Write::Put { family, key, value } => self.set((family, key), Some(value)),
            Write::Delete { family, key } => self.set((family, key), None),
            Write::DeleteRange { family, range } => {
                let keys: Vec<Key> = self.keys(family, &range).map(|(key, _)| key.clone()).collect();
                for key in keys {
                    self.set(key, None);
                }
            }
        }
    }
}

fn version(row: &VecDeque<(u64, Option<Bytes>)>, at: u64) -> Option<Bytes> {
    row.iter().rev().find(|(batch, _)| *batch <= at).and_then(|(_, value)| value.clone())
}

impl Rows for MemoryRows {
    fn get_within(&self, tier: MaxReadTier, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let mut versions = self.versions.write();
        let last = versions.last;
        versions.get_within(tier, family, key, last)
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let versions = self.versions.read();
        versions.check()?;
        Ok(versions.rows.get(&(family, Bytes::copy_from_slice(key))).and_then(|row| versions.durable_version(row)))
    }

    fn view_within(&self, tier: MaxReadTier) -> Result<Arc<dyn RowsView>, DiskError> {
        MemoryView::take(&self.versions, tier)
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DiskError> {
        let mut versions = self.versions.write();
        versions.check()?;
        versions.last += 1;
        for write in batch.writes {
            versions.apply(write);
        }
        Ok(())
    }

    fn write_delay(&self) -> Duration {
        self.versions.read().write_delay
    }

    fn flush(&self) -> Result<(), DiskError> {
        let mut versions = self.versions.write();
        versions.check()?;
        versions.durable = versions.last;
        versions.ingested.clear();
        versions.in_memory.clear();
        Ok(())
    }

    fn create_files(&self, family: Family) -> Result<Box<dyn SortedFiles>, DiskError> {
        let reservation = Arc::new(self.space.reserve_as_written());
        Ok(Box::new(MemoryFiles { versions: Arc::clone(&self.versions), family, rows: Vec::new(), reservation }))
    }

    fn compact(&self, _family: Family, _range: &KeyRange) -> Result<(), DiskError> {
        self.versions.read().check()
    }

    fn space(&self) -> &Arc<Space> {
        &self.space
    }

    fn files(&self) -> &dyn RowFiles {
        self
    }

    fn size(&self, family: Family, range: &KeyRange) -> u64 {
        let versions = self.versions.read();
        let sizes = versions.keys(family, range).filter_map(|((_, key), row)| {
            let value = versions.durable_version(row)?;
            Some((key.len() + value.len()) as u64)
        });
        sizes.sum()
    }
}

struct MemoryFiles {
    versions: Arc<RwLock<Versions>>,
    family: Family,
    rows: Vec<(Bytes, Bytes)>,
    reservation: Arc<Reservation>,
}

impl SortedFiles for MemoryFiles {
    fn use_reservation(&mut self, reservation: Arc<Reservation>) {
        self.reservation = reservation;
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), DiskError> {
        self.versions.read().check_space(FileStep::Put)?;
        if self.rows.last().is_some_and(|(last, _)| key <= &last[..]) {
            let reason = "the keys are not in ascending order".to_owned();
            return Err(DiskError::Failed { action: "write a sorted file", reason });
        }
        self.rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        Ok(())
    }

    /// Never flushes, although RocksDB does if a write buffer overlaps the files. Callers must not rely on that.
    fn ingest(self: Box<Self>) -> Result<(), DiskError> {
        self.reservation.consume(self.rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum())?;
        let mut versions = self.versions.write();
        versions.check_space(FileStep::Ingest)?;
        versions.last += 1;
        let batch = versions.last;
        versions.ingested.insert(batch);
        for (key, value) in self.rows {
            let key = (self.family, key);
            versions.set(key.clone(), Some(value));
            versions.in_memory.remove(&key);
        }
        Ok(())
    }
}

struct MemoryView {
    versions: Arc<RwLock<Versions>>,
    at: u64,
    tier: MaxReadTier,
    removals: u64,
}

impl MemoryView {
    fn take(all: &Arc<RwLock<Versions>>, tier: MaxReadTier) -> Result<Arc<dyn RowsView>, DiskError> {
        let mut versions = all.write();
        versions.check()?;
        let at = versions.last;
        *versions.views.entry(at).or_default() += 1;
        Ok(Arc::new(MemoryView { versions: Arc::clone(all), at, tier, removals: versions.removals }))
    }

    fn read_block(&self, family: Family, range: &KeyRange, direction: Direction) -> Result<Block, DiskError> {
        let mut versions = self.versions.write();
        versions.check()?;
        versions.check_view(self.removals)?;
        let rows = versions.keys(family, range).map(|((_, key), row)| (key.clone(), version(row, self.at)));
        let block: Block = match direction {
            Direction::Forward => rows.take(BLOCK_ROWS).collect(),
            Direction::Backward => rows.rev().take(BLOCK_ROWS).collect(),
        };
        block.iter().try_for_each(|(key, _)| versions.fetch(self.tier, (family, key.clone())))?;
        Ok(block)
    }
}

impl RowsView for MemoryView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let mut versions = self.versions.write();
        versions.check_view(self.removals)?;
        versions.get_within(self.tier, family, key, self.at)
    }

    fn scan(&self, family: Family, range: &KeyRange, direction: Direction, visit: Visit<'_>) -> Result<(), DiskError> {
        let mut rest = range.clone();
        loop {
            // The lock is not held between blocks, because the scan's callback may write rows.
            let block = self.read_block(family, &rest, direction)?;
            let mut rows = block.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
            if rows.any(|(key, value)| visit(key, value).is_break()) {
                return Ok(());
            }
            let Some((last, _)) = block.get(BLOCK_ROWS - 1) else { return Ok(()) };
            match direction {
                Direction::Forward => rest.start = [&last[..], &[0]].concat().into(),
                Direction::Backward => rest.end = Some(last.clone()),
            }
        }
    }
}

impl Drop for MemoryView {
    fn drop(&mut self) {
        let mut versions = self.versions.write();
        if let Some(count) = versions.views.get_mut(&self.at) {
            *count -= 1;
            if *count == 0 {
                versions.views.remove(&self.at);
            }
        }
    }
}

//! The sorted runs of an import, whose items arrive in any order. This is an external merge sort on top of the rows.
//!
//! A partition that is being built has no change records, so the runs use the key range of its change log, which is
//! deleted with the replica. A key is `partition | run number | item's row key`. Runs therefore do not overlap, and
//! RocksDB need not compact them.

use super::{BulkLoad, IngestionLock, failed, while_building};
use crate::{ingestion::clear_ranges, rows, shared::Shared};
use bytes::Bytes;
use stator_commands::Refusal;
use stator_environment::{DiskError, Family, KeyRange};
use stator_partition::keys::changes_bounds;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
    sync::Arc,
};

/// The length of the partition id and the run number at the start of a key.
const PREFIX_BYTES: usize = 16;

/// The runs of one partition. All calls block on the disk, and fail with [`Refusal::Unavailable`].
#[derive(Clone)]
pub struct SortedRuns {
    shared: Arc<Shared>,
    lock: IngestionLock,
}

impl SortedRuns {
    pub(crate) fn new(shared: Arc<Shared>, lock: IngestionLock) -> SortedRuns {
        SortedRuns { shared, lock }
    }

    /// Durably adds items, each with its row key and in key order, to a run. They replace those with the same keys.
    pub fn add(&self, run: u64, items: &[(Bytes, Bytes)]) -> Result<(), Refusal> {
        let mut load = BulkLoad::new(self.shared.clone(), self.lock.clone(), Family::Changes)?;
        items.iter().try_for_each(|(row_key, item)| load.put(&self.key(run, row_key), item))?;
        load.ingest()
    }

    /// Starts to merge the first `runs_max` runs whose numbers are at least `first`, or returns `None` if there is no
    /// such run. The merge buffers `buffer_bytes` of each run, plus one item.
    pub fn merge(&self, first: u64, runs_max: usize, buffer_bytes: usize) -> Result<Option<Merge>, Refusal> {
        let mut merge = Merge { runs: self.clone(), heads: BTreeMap::new(), buffer_bytes, next_run: first };
        while merge.heads.len() < runs_max {
            let Some((run, rows)) = self.read(self.key(merge.next_run, &[]), buffer_bytes)? else { break };
            merge.next_run = run.saturating_add(1);
            merge.queue(run, rows);
        }
        Ok((!merge.heads.is_empty()).then_some(merge))
    }

    /// Durably deletes all runs. This must precede the end of the build, after which they would count as changes.
    pub fn clear(&self) -> Result<(), Refusal> {
        while_building(&self.shared, &self.lock, || clear_ranges(&*self.shared.rows, &[(Family::Changes, self.all())]))
    }

    fn all(&self) -> KeyRange {
        rows::range(&changes_bounds(self.shared.partition))
    }

    fn key(&self, run: u64, row_key: &[u8]) -> Bytes {
        [&self.shared.partition.0.to_be_bytes(), &run.to_be_bytes(), row_key].concat().into()
    }

    /// Reads about `bytes_max` from the key `start` on, up to the end of the first row's run. Returns that run too.
    fn read(&self, start: Bytes, bytes_max: usize) -> Result<Option<(u64, RunRows)>, Refusal> {
        let (range, mut found, mut bytes) = (KeyRange { start, ..self.all() }, None, 0);
        let mut visit = |key: &[u8], item: &[u8]| {
            let Some((prefix, row_key)) = key.split_first_chunk::<PREFIX_BYTES>() else {
                return ControlFlow::Continue(());
            };
            let run = u128::from_be_bytes(*prefix) as u64;
            let (first_run, rows) = found.get_or_insert((run, RunRows::new()));
            if run != *first_run {
                return ControlFlow::Break(());
            }
            rows.push_back((Bytes::copy_from_slice(row_key), Bytes::copy_from_slice(item)));
            bytes += key.len() + item.len();
            if bytes < bytes_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let view = self.shared.rows.view();
        let scanned = view.and_then(|view| view.scan_uncached(Family::Changes, &range, &mut visit));
        scanned.map_err(|error: DiskError| failed(&self.shared, &error))?;
        Ok(found)
    }
}

/// Consecutive items of one run, each with its row key.
type RunRows = VecDeque<(Bytes, Bytes)>;

/// Reads several runs in key order. Of the items with one key, it returns only that of the latest run.
pub struct Merge {
    runs: SortedRuns,
    /// The next item of each unfinished run and the buffered items after it, by its row key and its run.
    heads: BTreeMap<(Bytes, Reverse<u64>), (Bytes, RunRows)>,
    buffer_bytes: usize,
    /// The number from which the next merge continues.
    pub next_run: u64,
}

impl Merge {
    /// Returns the next item, or `None` at the end.
    pub fn next_item(&mut self) -> Result<Option<Bytes>, Refusal> {
        let Some((row_key, item)) = self.pop()? else { return Ok(None) };
        while self.heads.first_key_value().is_some_and(|((next, _), _)| *next == row_key) {
            self.pop()?;
        }
        Ok(Some(item))
    }

    fn pop(&mut self) -> Result<Option<(Bytes, Bytes)>, Refusal> {
        let Some(((row_key, Reverse(run)), (item, mut rows))) = self.heads.pop_first() else { return Ok(None) };
        if rows.is_empty() {
            let after = self.runs.key(run, &[&row_key[..], &[0]].concat());
            let more = self.runs.read(after, self.buffer_bytes)?.filter(|(found, _)| *found == run);
            rows = more.map(|(_, rows)| rows).unwrap_or_default();
        }
        self.queue(run, rows);
        Ok(Some((row_key, item)))
    }

    fn queue(&mut self, run: u64, mut rows: RunRows) {
        if let Some((row_key, item)) = rows.pop_front() {
            self.heads.insert((row_key, Reverse(run)), (item, rows));
        }
    }
}

//! Fills and empties whole key ranges without stalling the node's other writes. See `docs/design/ingestion.md`.

use crate::ReplicaDeps;
use bytes::Bytes;
use stator_environment::{
    Direction, DiskError, Family, KeyRange, Priority, Reservation, Rows, SortedFiles, WriteBatch, disk::Write,
};
use std::{ops::ControlFlow, sync::Arc};

/// Files are ingested once they hold this many times the minimum size, which is 64 MiB by default. Ingesting as the
/// rows arrive spreads the resulting compactions over the whole transfer.
const FILE_SIZE_FACTOR: usize = 16;
/// A deleted range is compacted only if it occupies this many bytes, because a compaction also rewrites other rows.
const COMPACT_BYTES_MIN: u64 = 4 << 20;
/// A compaction is charged to the budget in pieces of this size, so that other background work continues in between.
const CHARGE_BYTES: u64 = 1 << 20;

/// Writes rows into empty key ranges: many rows as ingested files, and few rows or `State` rows as ordinary batches.
///
/// The rows of each range must arrive in ascending order. Any of them may become durable before earlier batches, so the
/// caller must first flush a marker that flags the ranges as incomplete. All calls block on the disk.
pub(crate) struct RowWriter {
    rows: Arc<dyn Rows>,
    ranges: Vec<(Family, KeyRange)>,
    ingest_bytes_min: usize,
    /// The position in `ranges` of the pending rows, or `None` if they must not be ingested.
    range: Option<usize>,
    /// The pending rows are in `batch` until they reach `ingest_bytes_min`, and in `files` from then on.
    batch: WriteBatch,
    files: Option<Box<dyn SortedFiles>>,
    pending_bytes: usize,
    /// The space for the files, if it was reserved in advance.
    pub reservation: Option<Arc<Reservation>>,
}

impl RowWriter {
    pub fn new(rows: Arc<dyn Rows>, mut ranges: Vec<(Family, KeyRange)>, ingest_bytes_min: usize) -> RowWriter {
        // The `State` family is small and is rewritten all the time, so files would gain nothing.
        ranges.retain(|(family, _)| *family != Family::State);
        let batch = WriteBatch::default();
        RowWriter {
            rows,
            ranges,
            ingest_bytes_min,
            range: None,
            batch,
            files: None,
            pending_bytes: 0,
            reservation: None,
        }
    }

    pub fn put(&mut self, family: Family, key: Bytes, value: Bytes) -> Result<(), DiskError> {
        let contains = |(of, range): &(Family, KeyRange)| {
            *of == family && range.start <= key && range.end.as_ref().is_none_or(|end| key < *end)
        };
        let range = self.ranges.iter().position(contains);
        // A file must not cross into the next range, because other partitions have rows in between.
        if range != self.range || self.pending_bytes >= self.ingest_bytes_min.saturating_mul(FILE_SIZE_FACTOR) {
            self.finish()?;
            self.range = range;
        }
        self.pending_bytes += key.len() + value.len();
        if let Some(files) = &mut self.files {
            return files.put(&key, &value);
        }
        self.batch.put(family, key, value);
        if self.pending_bytes < self.ingest_bytes_min {
            return Ok(());
        }
        if range.is_none() {
            return self.finish();
        }
        let files = self.files.insert(self.rows.create_files(family)?);
        self.reservation.iter().for_each(|reservation| files.use_reservation(reservation.clone()));
        puts(std::mem::take(&mut self.batch)).try_for_each(|(_, key, value)| files.put(&key, &value))
    }

    /// Adds the pending rows to the store. All rows are durable after the next flush.
    pub fn finish(&mut self) -> Result<(), DiskError> {
        self.pending_bytes = 0;
        match self.files.take() {
            Some(files) => files.ingest(),
            None if self.batch.writes.is_empty() => Ok(()),
            None => self.rows.write(std::mem::take(&mut self.batch)),
        }
    }

    /// If `error` is a full disk, deletes the rows written so far, because they would otherwise keep the disk full.
    pub fn discard_if_full(&mut self, error: &DiskError) {
        if !matches!(error, DiskError::Full { .. }) {
            return;
        }
        (self.batch, self.files) = (WriteBatch::default(), None);
        if let Err(error) = clear_ranges(&*self.rows, &self.ranges) {
            tracing::warn!(%error, "failed to delete the rows of an incomplete replica; the next attempt will retry");
        }
    }
}

/// Returns the family, key and value of each put in `batch`.
pub(crate) fn puts(batch: WriteBatch) -> impl Iterator<Item = (Family, Bytes, Bytes)> {
    batch.writes.into_iter().filter_map(|write| match write {
        Write::Put { family, key, value } => Some((family, key, value)),
        Write::Delete { .. } | Write::DeleteRange { .. } => None,
    })
}

/// Prepares ranges for a [`RowWriter`]: deletes their rows, flushes this and all earlier batches, and frees the space.
/// No other task may be writing the ranges.
pub(crate) fn clear_ranges(rows: &dyn Rows, ranges: &[(Family, KeyRange)]) -> Result<(), DiskError> {
    let mut batch = WriteBatch::default();
    for (family, range) in ranges {
        // Skip an empty range, because a range tombstone would force the ingested files into level 0.
        if !is_empty(rows, *family, range)? {
            batch.delete_range(*family, range.clone());
        }
    }
    rows.write(batch)?;
    rows.flush()?;
    ranges.iter().try_for_each(|(family, range)| compact_if_deleted(rows, *family, range).map(drop))
}

fn is_empty(rows: &dyn Rows, family: Family, range: &KeyRange) -> Result<bool, DiskError> {
    let mut is_empty = true;
    let scanned = rows.view()?.scan(family, range, Direction::Forward, &mut |_, _| {
        is_empty = false;
        ControlFlow::Break(())
    });
    match scanned {
        Err(DiskError::DamagedFile(_)) => Ok(false),
        scanned => scanned.map(|()| is_empty),
    }
}

/// Compacts a range that has no rows but still occupies much space. Returns the bytes that were freed.
fn compact_if_deleted(rows: &dyn Rows, family: Family, range: &KeyRange) -> Result<u64, DiskError> {
    let bytes = rows.size(family, range);
    if bytes < COMPACT_BYTES_MIN || !is_empty(rows, family, range)? {
        return Ok(0);
    }
    rows.compact(family, range)?;
    Ok(bytes.saturating_sub(rows.size(family, range)))
}

/// Frees the disk space of deleted ranges in the background. Ranges that have rows again are skipped.
pub fn compact_removed(deps: &ReplicaDeps, mut ranges: Vec<(Family, KeyRange)>) {
    let (environment, lock, rows) = (deps.environment.clone(), deps.compaction_lock.clone(), deps.rows.clone());
    let task = async move {
        let sized = rows.clone();
        let large = environment.blocking(move || {
            ranges.retain(|(family, range)| sized.size(*family, range) >= COMPACT_BYTES_MIN);
            ranges
        });
        for (family, range) in large.await.unwrap_or_default() {
            let _guard = lock.lock().await;
            let rows = rows.clone();
            let compact = move || -> Result<u64, DiskError> {
                let bytes = compact_if_deleted(&*rows, family, &range)?;
                // A full disk needs the space of the next range at once.
                Ok(if rows.is_nearly_full() { 0 } else { bytes })
            };
            let bytes = environment.on_disk("compact a removed replica", compact).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "the disk space of a removed replica will be freed later");
                0
            });
            // A compaction cannot be paused, so it is charged afterwards and delays the next one.
            for _ in 0..bytes / CHARGE_BYTES {
                environment.throttle(CHARGE_BYTES as usize, Priority::Normal).await;
            }
        }
    };
    deps.environment.tasks.spawn("compact removed replicas", Box::pin(task));
}

#[cfg(test)]
mod tests;

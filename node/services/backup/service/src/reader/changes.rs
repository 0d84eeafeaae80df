//! Reads the changes in the logs of backup chains in key order, folded into one for each item.
//!
//! A partition's log is sorted only when the reader reaches its first token. So the temporary files hold the logs of
//! one partition and its predecessors, not those of the whole table.

use super::{RestorePoint, token_of};
use crate::{ArchiveError, Settings, Store, store::FetchedFile};
use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use stator_backup_model::archive::{FoldMode, ItemChange, PartitionRange, Segment, Sorter, decode_changes};
use stator_environment::Priority;
use std::{cmp::Reverse, io, sync::atomic::Ordering};

/// The most segments that are fetched at a time. If they are large, they are limited to the size of four full files.
const CONCURRENT_READS_MAX: u64 = 16;

/// The log of one partition in one chain.
struct Log {
    point: RestorePoint,
    mode: FoldMode,
    range: PartitionRange,
    segments: Vec<Segment>,
    /// The log's position among those of all chains, oldest first.
    rank: usize,
}

pub(super) struct SortedChanges {
    store: Store,
    /// The logs that are not sorted yet, by descending first token.
    pending: Vec<Log>,
    /// `None` after an error.
    sorter: Option<Sorter>,
    /// Only the items after this key and up to this token are read.
    after: Bytes,
    last: u64,
    batch_bytes: usize,
    file_bytes: u64,
}

impl SortedChanges {
    /// `chains` are oldest first, each with the changes to take from it. There must be at least one.
    pub fn new(chains: &[(RestorePoint, FoldMode)], after: Bytes, last: u64, settings: &Settings) -> SortedChanges {
        let (store, mut pending) = (chains[0].0.store.clone(), Vec::new());
        for (point, mode) in chains {
            for (range, segments) in point.manifest.logs() {
                if range.first_token <= last && token_of(&after) <= range.last_token && !segments.is_empty() {
                    let (point, segments) = (point.clone(), segments.to_vec());
                    pending.push(Log { point, mode: *mode, range, segments, rank: pending.len() });
                }
            }
        }
        pending.sort_by_key(|log| Reverse((log.range.first_token, log.rank)));
        let Settings { fold_bytes_max, batch_bytes, file_bytes, .. } = *settings;
        let sorter = Sorter::new(store.temporary.clone(), fold_bytes_max, |key| store.environment.random.fill(key));
        SortedChanges { store, pending, sorter: Some(sorter), after, last, batch_bytes, file_bytes }
    }

    /// Returns the next changes up to the token `last`, or none if there are no more.
    pub async fn next(&mut self, last: u64) -> Result<Vec<ItemChange>, ArchiveError> {
        loop {
            let unsorted = self.pending.last().map(|log| log.range.first_token);
            let matches = move |key: &[u8]| token_of(key) <= last && unsorted.is_none_or(|first| token_of(key) < first);
            if self.sorter.as_ref().is_none_or(|sorter| sorter.has(matches)) {
                let batch_bytes = self.batch_bytes;
                return self.with_sorter(move |sorter| sorter.take(matches, batch_bytes).map_err(disk_failed)).await;
            }
            match self.pending.pop_if(|log| log.range.first_token <= last) {
                Some(log) => self.sort(log).await?,
                None => return Ok(Vec::new()),
            }
        }
    }

    async fn sort(&mut self, Log { point, mode, range, segments, rank }: Log) -> Result<(), ArchiveError> {
        let mut files = fetch_segments(&point, range.partition, segments, self.file_bytes);
        while let Some(file) = point.unless_compacted(files.try_next().await).await? {
            let (key, after, last) = (point.key.clone(), self.after.clone(), self.last);
            let add = move |sorter: &mut Sorter| {
                let changes = file.open(&key, decode_changes)?;
                let mut requested = changes.iter().filter(|change| change.key > after && token_of(&change.key) <= last);
                requested.try_for_each(|change| sorter.add(change, mode)).map_err(disk_failed)
            };
            self.with_sorter(add).await?;
        }
        self.with_sorter(move |sorter| sorter.end_log(rank).map_err(disk_failed)).await
    }

    /// Runs `work` on a blocking thread, and charges its temporary files to the budget for background I/O.
    async fn with_sorter<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Sorter) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let mut sorter = self.sorter.take().ok_or(ArchiveError::NotYet("an earlier read of the archive has failed"))?;
        let (result, mut sorter) = self.store.blocking(move || work(&mut sorter).map(|done| (done, sorter))).await??;
        let written_bytes = sorter.take_written_bytes();
        self.sorter = Some(sorter);
        self.store.metrics.sorted_bytes.inc_by(written_bytes as u64);
        if written_bytes > 0 {
            self.store.environment.throttle(written_bytes, Priority::Normal).await;
        }
        Ok(result)
    }
}

/// Fetches segments of one partition's log, several at a time, and returns them in order.
pub(crate) fn fetch_segments(
    point: &RestorePoint,
    partition: u64,
    segments: Vec<Segment>,
    file_bytes: u64,
) -> BoxStream<'static, Result<FetchedFile, ArchiveError>> {
    let largest_bytes = segments.iter().map(|segment| segment.file.bytes).fold(1, u64::max);
    let concurrency = (file_bytes.saturating_mul(4) / largest_bytes).clamp(2, CONCURRENT_READS_MAX);
    let (store, folder) = (point.store.clone(), point.manifest.folder());
    let changes_bytes = point.changes_bytes.clone();
    let fetch = move |segment: Segment| {
        changes_bytes.fetch_add(segment.file.bytes, Ordering::Relaxed);
        let (store, label) = (store.clone(), folder.segment(partition, segment.span()));
        async move { store.fetch(label, segment.file).await }
    };
    stream::iter(segments).map(fetch).buffered(concurrency as usize).boxed()
}

fn disk_failed(error: io::Error) -> ArchiveError {
    ArchiveError::TemporaryFile(error.to_string())
}

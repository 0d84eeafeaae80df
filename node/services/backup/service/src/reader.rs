//! Reads a table's items at a point in time, or its changes between two times, from archive files. A reader fetches
//! each file once. Its memory is bounded by `fold_bytes_max` plus a few files.

mod changes;

pub(crate) use changes::fetch_segments;

use crate::{ArchiveError, Settings, Store, store::ChainKey};
use bytes::Bytes;
use changes::SortedChanges;
use stator_backup_model::archive::{FoldMode, ItemChange, Manifest, PartitionFiles, Row, decode_rows};
use stator_mutants::{Mutant, is};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
    sync::{Arc, atomic::AtomicU64},
};

/// A point in time of a table, with the manifest of the files needed to restore it.
#[derive(Clone)]
pub struct RestorePoint {
    store: Store,
    pub(crate) key: ChainKey,
    pub manifest: Arc<Manifest>,
    /// The point in time, in milliseconds since 1970.
    pub at_ms: u64,
    /// The stored bytes of the segments that the readers of this point and its clones have fetched.
    pub(crate) changes_bytes: Arc<AtomicU64>,
}

impl RestorePoint {
    pub(crate) fn new(store: &Store, at_ms: u64, manifest: Manifest) -> Result<RestorePoint, ArchiveError> {
        let key = store.chain_key(manifest.key.as_ref(), &manifest.folder().data())?;
        Ok(RestorePoint {
            store: store.clone(),
            key,
            manifest: Arc::new(manifest),
            at_ms,
            changes_bytes: Arc::default(),
        })
    }

    /// Returns the approximate size of the table's items in bytes.
    pub fn items_bytes(&self) -> u64 {
        crate::layout::items_bytes(&self.manifest)
    }

    /// Returns a reader of the items that have one of the partition key hashes `tokens` and follow the key `after`. An
    /// empty key starts at the first item.
    pub fn items(&self, tokens: RangeInclusive<u64>, after: Bytes, settings: &Settings) -> ItemReader {
        let after = after.max(key_before(*tokens.start()));
        let starts_before = |part: &PartitionFiles| match part.shares_token {
            true => part.token < token_of(&after),
            false => key_before(part.token) <= after,
        };
        let part = self.manifest.parts.iter().rposition(starts_before).unwrap_or(0);
        let chains = [(self.clone(), FoldMode::At(self.at_ms))];
        ItemReader {
            point: self.clone(),
            sorted: SortedChanges::new(&chains, after.clone(), *tokens.end(), settings),
            changes: VecDeque::new(),
            rows: VecDeque::new(),
            after,
            part,
            next_file: None,
            batch_bytes: settings.batch_bytes,
        }
    }

    /// Removes from `keys` the items that changed after `after_ms`. Reads only as many segments as needed.
    pub(crate) async fn remove_changed<T>(
        &self,
        keys: &mut BTreeMap<Bytes, T>,
        after_ms: u64,
    ) -> Result<(), ArchiveError> {
        let folder = self.manifest.folder();
        let logs: Vec<_> = self.manifest.logs().collect();
        for (range, segments) in logs {
            for segment in segments.iter().rev() {
                if !keys.keys().any(|key| range.tokens().contains(&token_of(key))) {
                    break;
                }
                let changes = self.store.changes((&folder, range.partition), segment, &self.key).await;
                for change in self.unless_compacted(changes).await? {
                    if change.at_ms > after_ms {
                        keys.remove(&change.key);
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads the rows of one base snapshot file. Returns `None` if `number` is past the last file.
    async fn rows(&self, part: &PartitionFiles, number: usize) -> Result<Option<Vec<Row>>, ArchiveError> {
        let Some(file) = part.base_files.get(number) else { return Ok(None) };
        let label = self.manifest.folder().base_snapshot_prefix(part.partition);
        self.unless_compacted(self.store.read_file((label, file), &self.key, decode_rows).await).await.map(Some)
    }

    /// See [`Store::unless_compacted`].
    async fn unless_compacted<T>(&self, outcome: Result<T, ArchiveError>) -> Result<T, ArchiveError> {
        self.store.unless_compacted(&self.manifest, outcome).await
    }
}

/// Returns the partition key hash with which an item's key starts, or 0 for the empty key.
pub(crate) fn token_of(key: &[u8]) -> u64 {
    key.first_chunk().map_or(0, |token| u64::from_be_bytes(*token))
}

/// Returns a key that sorts after all items with lower tokens and before all others.
fn key_before(token: u64) -> Bytes {
    Bytes::copy_from_slice(&token.to_be_bytes())
}

/// Reads the items of a token range at a point in time, by merging the base snapshot with the sorted changes.
pub struct ItemReader {
    point: RestorePoint,
    sorted: SortedChanges,
    /// The changes and the base snapshot's rows that have been read but not merged.
    changes: VecDeque<ItemChange>,
    rows: VecDeque<Row>,
    /// The key after which reading started.
    after: Bytes,
    /// The index of the part whose base snapshot is being read.
    part: usize,
    /// The index of the next base snapshot file, or `None` until the file that contains `after` has been found.
    next_file: Option<usize>,
    batch_bytes: usize,
}

impl ItemReader {
    /// Returns the next non-empty batch of items in key order, or `None` once all items up to the token `last` have
    /// been returned. `last` must be one of the reader's tokens, and must not decrease. After an error, create a new
    /// reader from the last key.
    pub async fn next(&mut self, last: u64) -> Result<Option<Vec<Row>>, ArchiveError> {
        let (mut batch, mut bytes, mut has_all_changes) = (Vec::new(), 0, false);
        while batch.is_empty() || bytes < self.batch_bytes {
            let is_in_range = |part: &PartitionFiles| part.token <= last;
            if self.rows.is_empty() && self.point.manifest.parts.get(self.part).is_some_and(is_in_range) {
                if !batch.is_empty() {
                    break;
                }
                self.read_rows().await?;
                continue;
            }
            if self.changes.is_empty() && !has_all_changes {
                self.changes = self.sorted.next(last).await?.into();
                has_all_changes = self.changes.is_empty();
            }
            let copied = self.rows.front().map(|row| &row.key).filter(|key| token_of(key) <= last);
            let row = match self.changes.pop_front_if(|change| copied.is_none_or(|copied| change.key <= *copied)) {
                Some(ItemChange { key, old, new, .. }) => {
                    self.rows.pop_front_if(|row| row.key == key);
                    new.or(old).map(|item| Row { key, item })
                }
                None if copied.is_some() => self.rows.pop_front(),
                None => break,
            };
            batch.extend(row.inspect(|row| bytes += row.key.len() + row.item.len()));
        }
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }

    /// Reads the next base snapshot file of the current part, or moves on to the next part.
    async fn read_rows(&mut self) -> Result<(), ArchiveError> {
        let part = &self.point.manifest.parts[self.part];
        let (number, found) = match self.next_file {
            Some(number) => (number, None),
            None => first_file(&self.point, part, &self.after).await?,
        };
        let rows = if found.is_some() { found } else { self.point.rows(part, number).await? };
        self.rows = rows.into_iter().flatten().filter(|row| row.key > self.after).collect();
        (self.part, self.next_file) =
            if number + 1 < part.base_files.len() { (self.part, Some(number + 1)) } else { (self.part + 1, None) };
        Ok(())
    }
}

/// Finds the base snapshot file that contains `after` by binary search, because the unencrypted manifest lists no item
/// keys. Returns its index, and its rows if the search has read them.
async fn first_file(
    point: &RestorePoint,
    part: &PartitionFiles,
    after: &Bytes,
) -> Result<(usize, Option<Vec<Row>>), ArchiveError> {
    if *after <= key_before(part.token) {
        return Ok((0, None));
    }
    let (mut low, mut high, mut found) = (0, part.base_files.len(), None);
    while high - low > 1 {
        let middle = low.midpoint(high);
        match point.rows(part, middle).await? {
            Some(rows) if rows.first().is_some_and(|first| first.key <= *after) => (low, found) = (middle, Some(rows)),
            Some(_) | None => high = middle,
        }
    }
    Ok(if is(Mutant::ResumeAtNextFile) { (high, None) } else { (low, found) })
}

/// Reads the items that changed within a time range. Each item is returned once, with its old image, its new image and
/// the time of its last change.
pub struct ChangedItemReader(SortedChanges);

impl ChangedItemReader {
    /// Creates a reader of item changes. It covers the time from `after_ms` (exclusive) to the last restore point in
    /// `points`, and the items from the token `first` on whose keys follow `after`. The changes between two restore
    /// points are read from the files of the later one.
    ///
    /// # Errors
    /// [`ArchiveError::Lost`] if `points` is empty, or a chain starts after the changes to be read from it.
    pub fn new(
        points: &[RestorePoint],
        after_ms: u64,
        (first, after): (u64, Bytes),
        settings: &Settings,
    ) -> Result<ChangedItemReader, ArchiveError> {
        let starts = std::iter::once(after_ms).chain(points.iter().map(|point| point.at_ms));
        let lacks_changes = |(point, ms): (&RestorePoint, u64)| ms.saturating_add(1) < point.manifest.from_ms;
        if points.is_empty() || points.iter().zip(starts.clone()).any(lacks_changes) {
            return Err(ArchiveError::Lost("the archive no longer has the start of the requested period".to_owned()));
        }
        let chains = points.iter().zip(starts).map(|(point, ms)| (point.clone(), FoldMode::Between(ms, point.at_ms)));
        let (chains, after) = (Vec::from_iter(chains), after.max(key_before(first)));
        Ok(ChangedItemReader(SortedChanges::new(&chains, after, u64::MAX, settings)))
    }

    /// Like [`ItemReader::next`]. Items with equal old and new images are omitted.
    pub async fn next(&mut self, last: u64) -> Result<Option<Vec<ItemChange>>, ArchiveError> {
        loop {
            let mut changes = self.0.next(last).await?;
            if changes.is_empty() {
                return Ok(None);
            }
            changes.retain(|change| change.old != change.new);
            if !changes.is_empty() {
                return Ok(Some(changes));
            }
        }
    }
}

#[cfg(test)]
mod tests;

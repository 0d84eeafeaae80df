//! Reads a table's items at a point in time, or its changes between two times, from archive files. Memory use is
//! bounded by one file plus `fold_bytes_max`.

use crate::{ArchiveError, Settings, Store, store::ChainKey};
use bytes::Bytes;
use stator_archive::{
    Fold, FoldMode, ItemChange, Manifest, Merge, MergeStep, PartitionFiles, Row, decode_changes, decode_rows,
};
use stator_catalog::TokenRange;
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

/// A point in time of a table, with the manifest of the files needed to restore it.
#[derive(Clone)]
pub struct RestorePoint {
    store: Store,
    key: ChainKey,
    pub manifest: Arc<Manifest>,
    /// The point in time, in milliseconds since 1970.
    pub at_ms: u64,
}

impl RestorePoint {
    pub(crate) fn new(store: &Store, at_ms: u64, manifest: Manifest) -> Result<RestorePoint, ArchiveError> {
        let key = store.chain_key(manifest.key.as_ref(), &manifest.folder().data())?;
        Ok(RestorePoint { store: store.clone(), key, manifest: Arc::new(manifest), at_ms })
    }

    /// Returns the size of the base snapshot in bytes, which approximates the size of the table's items.
    pub fn base_snapshot_bytes(&self) -> u64 {
        self.manifest.parts.iter().flat_map(|part| &part.base_files).map(|file| file.bytes).sum()
    }

    /// Returns the index of the part that contains the keys immediately after `after`.
    pub fn part_of(&self, after: &[u8]) -> usize {
        self.manifest.parts.iter().rposition(|part| part.token.to_be_bytes()[..] <= *after).unwrap_or(0)
    }

    /// Returns a reader of one part's items after the key `after`, in key order. An empty key starts at the first item.
    pub fn items(&self, part: usize, after: Bytes, settings: &Settings) -> ItemReader {
        ItemReader { part, ..ItemReader::new(self, self.tokens_of(part), after, settings) }
    }

    /// Like [`RestorePoint::items`], for any range of partition key hashes.
    pub fn items_in(&self, tokens: TokenRange, after: Bytes, settings: &Settings) -> ItemReader {
        ItemReader::new(self, tokens.first.0..=tokens.last.0, after, settings)
    }

    /// Returns the tokens of a part. If there is no such part, its reader fails before it uses them.
    fn tokens_of(&self, part: usize) -> RangeInclusive<u64> {
        self.manifest.range_of(part).map_or(0..=0, |range| range.tokens())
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
                for change in self.store.changes((&folder, range.partition), segment, &self.key).await? {
                    if change.at_ms > after_ms {
                        keys.remove(&change.key);
                    }
                }
            }
        }
        Ok(())
    }

    fn part(&self, number: usize) -> Result<&PartitionFiles, ArchiveError> {
        self.manifest
            .parts
            .get(number)
            .ok_or_else(|| ArchiveError::Lost(format!("the backup chain has no partition with index {number}")))
    }

    /// Reads the rows of one base snapshot file. Returns `None` if `number` is past the last file.
    async fn rows(&self, part: &PartitionFiles, number: usize) -> Result<Option<Vec<Row>>, ArchiveError> {
        let Some(file) = part.base_files.get(number) else { return Ok(None) };
        let label = self.manifest.folder().base_snapshot_prefix(part.partition);
        self.store.read_file((label, file), &self.key, decode_rows).await.map(Some)
    }

    /// Adds the changes of `tokens` to `fold`, from the logs of all partitions that have held the first of them.
    async fn fold(&self, tokens: RangeInclusive<u64>, mut fold: Fold, mode: FoldMode) -> Result<Fold, ArchiveError> {
        let logs: Vec<_> = self.manifest.logs().filter(|(range, _)| range.tokens().contains(tokens.start())).collect();
        for (range, segments) in logs {
            for segment in segments {
                let tokens = tokens.clone();
                let add = move |records| {
                    let changes = decode_changes(records)?;
                    let requested = changes.iter().filter(|change| tokens.contains(&token_of(&change.key)));
                    requested.for_each(|change| fold.add(change, mode));
                    Ok(fold)
                };
                let label = self.manifest.folder().segment(range.partition, segment.span());
                fold = self.store.read_file((label, &segment.file), &self.key, add).await?;
            }
        }
        Ok(fold)
    }
}

/// Returns the partition key hash with which an item's key starts, or 0 for the empty key.
fn token_of(key: &[u8]) -> u64 {
    key.first_chunk().map_or(0, |token| u64::from_be_bytes(*token))
}

/// Returns a key that sorts after all items with lower tokens and before all others.
fn key_before(token: u64) -> Bytes {
    Bytes::copy_from_slice(&token.to_be_bytes())
}

/// Folds the changes of a token range in successive passes over the log segments.
///
/// A pass stops at the next partition boundary of any chain. So it reads only the logs of one partition and its
/// predecessors, however often the range has been split.
struct FoldPasses {
    /// The backup chains to read, oldest first, each with the changes to take from it.
    chains: Vec<(RestorePoint, FoldMode)>,
    /// The tokens that earlier passes have not completed.
    tokens: RangeInclusive<u64>,
    bytes_max: usize,
}

impl FoldPasses {
    /// Runs the next pass, for the items after the key `after`. All items of the previous pass must have been consumed.
    async fn next(&mut self, after: Bytes) -> Result<Fold, ArchiveError> {
        let (first, last) = (token_of(&after).max(*self.tokens.start()), *self.tokens.end());
        let end = self.boundary_within(first, last).map(key_before);
        let mut fold = Fold::new(after, self.bytes_max).ending_at(end);
        for (point, mode) in &self.chains {
            fold = point.fold(first..=last, fold, *mode).await?;
        }
        self.tokens = fold.end().map_or(first, |end| token_of(end))..=last;
        Ok(fold)
    }

    /// Returns the lowest token above `first` and up to `last` at which a partition begins.
    fn boundary_within(&self, first: u64, last: u64) -> Option<u64> {
        let logs = self.chains.iter().flat_map(|(point, _)| point.manifest.logs());
        logs.map(|(range, _)| range.first_token).filter(|token| first < *token && *token <= last).min()
    }
}

/// Reads the items of a token range at a point in time from the archive.
pub struct ItemReader {
    point: RestorePoint,
    merge: Merge,
    passes: FoldPasses,
    /// The key after which reading started.
    after: Bytes,
    /// The index of the part whose base snapshot is being read.
    part: usize,
    /// The index of the next base snapshot file, or `None` until the file that contains `after` has been found.
    next_file: Option<usize>,
    /// Whether the base snapshot has been read up to the end of the token range.
    has_all_rows: bool,
    batch_bytes: usize,
}

impl ItemReader {
    fn new(point: &RestorePoint, tokens: RangeInclusive<u64>, after: Bytes, settings: &Settings) -> ItemReader {
        let after = after.max(key_before(*tokens.start()));
        let part = point.part_of(&after);
        let chains = vec![(point.clone(), FoldMode::At(point.at_ms))];
        ItemReader {
            point: point.clone(),
            merge: Merge::new(after.clone()),
            passes: FoldPasses { chains, tokens, bytes_max: settings.fold_bytes_max },
            after,
            part,
            next_file: None,
            has_all_rows: false,
            batch_bytes: settings.batch_bytes,
        }
    }

    /// Returns the next non-empty batch of items, or `None` at the end. After an error, create a new reader from the
    /// last key.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>, ArchiveError> {
        loop {
            match self.merge.next(self.batch_bytes) {
                MergeStep::Rows(rows) => return Ok(Some(rows)),
                MergeStep::Done => return Ok(None),
                MergeStep::NeedsRows => {
                    let rows = self.next_rows().await?;
                    self.merge.add_rows(rows);
                }
                MergeStep::NeedsFold(after) => self.merge.set_fold(self.passes.next(after).await?),
            }
        }
    }

    /// Reads the next base snapshot file, without the rows beyond the token range. Returns `None` at the end.
    async fn next_rows(&mut self) -> Result<Option<Vec<Row>>, ArchiveError> {
        let last = *self.passes.tokens.end();
        while !self.has_all_rows {
            let number = match self.next_file {
                Some(number) => number,
                None => self.first_file().await?,
            };
            if let Some(mut rows) = self.point.rows(self.point.part(self.part)?, number).await? {
                let within = rows.partition_point(|row| token_of(&row.key) <= last);
                (self.next_file, self.has_all_rows) = (Some(number + 1), within < rows.len());
                rows.truncate(within);
                return Ok(Some(rows));
            }
            (self.part, self.next_file) = (self.part + 1, Some(0));
            self.has_all_rows = self.point.manifest.parts.get(self.part).is_none_or(|part| part.token > last);
        }
        Ok(None)
    }

    /// Finds the base snapshot file that contains `after` by binary search. The manifest lists no item keys, because it
    /// is not encrypted.
    async fn first_file(&self) -> Result<usize, ArchiveError> {
        let part = self.point.part(self.part)?;
        if self.after <= key_before(part.token) {
            return Ok(0);
        }
        let (mut low, mut high) = (0, part.base_files.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            let rows = self.point.rows(part, middle).await?.unwrap_or_default();
            if rows.first().is_some_and(|first| first.key <= self.after) { low = middle } else { high = middle }
        }
        Ok(if is(Mutant::ResumeAtNextFile) { high } else { low })
    }
}

/// Reads the items of one token range that changed within a time range. Each item is returned once, with its old image,
/// its new image and the time of its last change.
pub struct ChangedItemReader {
    passes: FoldPasses,
    part: usize,
    after: Bytes,
    fold: Option<Fold>,
    batch_bytes: usize,
}

impl ChangedItemReader {
    /// Creates a reader of item changes. It covers the time from `after_ms` (exclusive) to the last restore point in
    /// `points`, and only items whose keys follow `after`. The changes between two restore points are read from the
    /// files of the later one. `part` selects the tokens of that part of the first restore point, because later chains
    /// may have other partitions.
    pub fn new(
        points: &[RestorePoint],
        after_ms: u64,
        (part, after): (usize, Bytes),
        settings: &Settings,
    ) -> ChangedItemReader {
        let Settings { fold_bytes_max, batch_bytes, .. } = *settings;
        let starts = std::iter::once(after_ms).chain(points.iter().map(|point| point.at_ms));
        let chains = points.iter().zip(starts).map(|(point, ms)| (point.clone(), FoldMode::Between(ms, point.at_ms)));
        let tokens = points.first().map_or(0..=0, |point| point.tokens_of(part));
        let passes = FoldPasses { chains: chains.collect(), tokens, bytes_max: fold_bytes_max };
        ChangedItemReader { passes, part, after, fold: None, batch_bytes }
    }

    /// Returns the next non-empty batch in key order, or `None` at the end. Items with equal old and new images are
    /// omitted.
    pub async fn next(&mut self) -> Result<Option<Vec<ItemChange>>, ArchiveError> {
        if let Some((point, _)) = self.passes.chains.first() {
            point.part(self.part)?;
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < self.batch_bytes {
            let mut fold = match self.fold.take() {
                Some(fold) if fold.first_key().is_some() || fold.end().is_none() => fold,
                Some(_) | None => self.passes.next(self.after.clone()).await?,
            };
            let (change, is_last_pass) = (fold.pop(), fold.end().is_none());
            self.fold = Some(fold);
            let change = match change {
                Some(change) => change,
                None if is_last_pass => break,
                None => continue,
            };
            self.after = change.key.clone();
            if change.old != change.new {
                bytes += change.bytes();
                batch.push(change);
            }
        }
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }
}

#[cfg(test)]
mod tests;

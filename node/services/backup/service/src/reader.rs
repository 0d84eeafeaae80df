//! Reads a table's items at a point in time, or its changes between two times, from archive files. Memory use is
//! bounded by one file plus `fold_bytes_max`.

use crate::{ArchiveError, Settings, Store, store::ChainKey};
use bytes::Bytes;
use stator_archive::{
    Fold, FoldMode, ItemChange, Manifest, Merge, MergeStep, PartitionFiles, Row, decode_changes, decode_rows,
};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, sync::Arc};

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

    /// Returns the index of the partition that contains the keys immediately after `after`.
    pub fn part_of(&self, after: &[u8]) -> usize {
        self.manifest.parts.iter().rposition(|part| part.token.to_be_bytes()[..] <= *after).unwrap_or(0)
    }

    /// Returns a reader of one partition's items after the key `after`, in key order. An empty key starts at the first
    /// item.
    pub fn items(&self, part: usize, after: Bytes, settings: &Settings) -> ItemReader {
        let (merge, next_file) = (Merge::new(after.clone()), after.is_empty().then_some(0));
        let Settings { fold_bytes_max, batch_bytes, .. } = *settings;
        ItemReader { point: self.clone(), part, merge, after, next_file, fold_bytes_max, batch_bytes }
    }

    /// Removes from `keys` the items that changed after `after_ms`. Reads only as many segments as needed.
    pub(crate) async fn remove_changed<T>(
        &self,
        keys: &mut BTreeMap<Bytes, T>,
        after_ms: u64,
    ) -> Result<(), ArchiveError> {
        let folder = self.manifest.folder();
        for (number, part) in self.manifest.parts.iter().enumerate() {
            for segment in part.segments.iter().rev() {
                if !keys.keys().any(|key| self.part_of(key) == number) {
                    break;
                }
                for change in self.store.changes((&folder, part.partition), segment, &self.key).await? {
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

    async fn fold(&self, part: usize, mut fold: Fold, mode: FoldMode) -> Result<Fold, ArchiveError> {
        let part = self.part(part)?;
        for segment in &part.segments {
            let add = move |records| {
                decode_changes(records)?.iter().for_each(|change| fold.add(change, mode));
                Ok(fold)
            };
            let label = self.manifest.folder().segment(part.partition, segment.span());
            fold = self.store.read_file((label, &segment.file), &self.key, add).await?;
        }
        Ok(fold)
    }
}

/// Reads one partition's items at a point in time from the archive.
pub struct ItemReader {
    point: RestorePoint,
    part: usize,
    merge: Merge,
    /// The key after which reading started.
    after: Bytes,
    /// The index of the next base snapshot file, or `None` until the file that contains `after` has been found.
    next_file: Option<usize>,
    fold_bytes_max: usize,
    batch_bytes: usize,
}

impl ItemReader {
    /// Returns the next non-empty batch of items, or `None` at the end. After an error, create a new reader from the
    /// last key.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>, ArchiveError> {
        loop {
            match self.merge.next(self.batch_bytes) {
                MergeStep::Rows(rows) => return Ok(Some(rows)),
                MergeStep::Done => return Ok(None),
                MergeStep::NeedsRows => {
                    let number = match self.next_file {
                        Some(number) => number,
                        None => self.first_file().await?,
                    };
                    self.merge.add_rows(self.point.rows(self.point.part(self.part)?, number).await?);
                    self.next_file = Some(number + 1);
                }
                MergeStep::NeedsFold(after) => {
                    let (fold, mode) = (Fold::new(after, self.fold_bytes_max), FoldMode::At(self.point.at_ms));
                    self.merge.set_fold(self.point.fold(self.part, fold, mode).await?);
                }
            }
        }
    }

    /// Finds the base snapshot file that contains `after` by binary search. The manifest lists no item keys, because it
    /// is not encrypted.
    async fn first_file(&self) -> Result<usize, ArchiveError> {
        let part = self.point.part(self.part)?;
        let (mut low, mut high) = (0, part.base_files.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            let rows = self.point.rows(part, middle).await?.unwrap_or_default();
            if rows.first().is_some_and(|first| first.key <= self.after) { low = middle } else { high = middle }
        }
        Ok(if is(Mutant::ResumeAtNextFile) { high } else { low })
    }
}

/// Reads the items of one partition that changed within a time range. Each item is returned once, with its old image,
/// its new image and the time of its last change.
pub struct ChangedItemReader {
    /// The backup chains to read, each with the part of the time range that it covers.
    chains: Vec<(RestorePoint, FoldMode)>,
    part: usize,
    after: Bytes,
    fold: Option<Fold>,
    fold_bytes_max: usize,
    batch_bytes: usize,
}

impl ChangedItemReader {
    /// Creates a reader of item changes. It covers the time from `after_ms` (exclusive) to the last restore point in
    /// `points`, and only items whose keys follow `after`. The changes between two restore points are read from the
    /// files of the later one.
    pub fn new(
        points: &[RestorePoint],
        after_ms: u64,
        (part, after): (usize, Bytes),
        settings: &Settings,
    ) -> ChangedItemReader {
        let Settings { fold_bytes_max, batch_bytes, .. } = *settings;
        let starts = std::iter::once(after_ms).chain(points.iter().map(|point| point.at_ms));
        let chains = points.iter().zip(starts).map(|(point, ms)| (point.clone(), FoldMode::Between(ms, point.at_ms)));
        ChangedItemReader { chains: chains.collect(), part, after, fold: None, fold_bytes_max, batch_bytes }
    }

    /// Returns the next non-empty batch in key order, or `None` at the end. Items with equal old and new images are
    /// omitted.
    pub async fn next(&mut self) -> Result<Option<Vec<ItemChange>>, ArchiveError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < self.batch_bytes {
            let mut fold = match self.fold.take() {
                Some(fold) if fold.first_key().is_some() || fold.end().is_none() => fold,
                Some(_) | None => self.fold_next().await?,
            };
            let change = fold.pop();
            self.fold = Some(fold);
            let Some(change) = change else { break };
            self.after = change.key.clone();
            if change.old != change.new {
                bytes += change.bytes();
                batch.push(change);
            }
        }
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }

    async fn fold_next(&self) -> Result<Fold, ArchiveError> {
        let mut fold = Fold::new(self.after.clone(), self.fold_bytes_max);
        for (point, mode) in &self.chains {
            fold = point.fold(self.part, fold, *mode).await?;
        }
        Ok(fold)
    }
}

//! A table's items at a moment, and what changed between two, read from files. Memory: one file, and the fold's bound.

use crate::{ArchiveError, Settings, Store, store::ChainKey};
use bytes::Bytes;
use stator_archive::{Fold, Folding, ItemChange, Manifest, Merge, Part, Row, Step, decode_changes, decode_rows};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, sync::Arc};

/// A moment of a table, with the files that have it.
#[derive(Clone)]
pub struct Point {
    store: Store,
    key: ChainKey,
    pub manifest: Arc<Manifest>,
    /// Milliseconds since 1970.
    pub at_ms: u64,
}

impl Point {
    pub(crate) fn new(store: &Store, at_ms: u64, manifest: Manifest) -> Result<Point, ArchiveError> {
        let key = store.chain_key(manifest.key.as_ref(), &manifest.folder().data())?;
        Ok(Point { store: store.clone(), key, manifest: Arc::new(manifest), at_ms })
    }

    /// Bytes of the copy: about those of the items.
    pub fn copy_bytes(&self) -> u64 {
        self.manifest.parts.iter().flat_map(|part| &part.copy).map(|file| file.bytes).sum()
    }

    /// The number of the part that has the keys right behind this one.
    pub fn part_of(&self, after: &[u8]) -> usize {
        self.manifest.parts.iter().rposition(|part| part.token.to_be_bytes()[..] <= *after).unwrap_or(0)
    }

    /// The items of a part behind a key, in the order of their keys. An empty key is before all.
    pub fn items(&self, part: usize, after: Bytes, settings: &Settings) -> Items {
        let (merge, next_file) = (Merge::new(after.clone()), after.is_empty().then_some(0));
        let Settings { fold_bytes_max, batch_bytes, .. } = *settings;
        Items { point: self.clone(), part, merge, after, next_file, fold_bytes_max, batch_bytes }
    }

    /// Removes the keys of items that have a change later than `after_ms`. Reads only as many segments as that takes.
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

    fn part(&self, number: usize) -> Result<&Part, ArchiveError> {
        self.manifest.parts.get(number).ok_or_else(|| ArchiveError::Lost(format!("the chain has no part {number}")))
    }

    /// The rows of a file of the copy; `None` behind the last one.
    async fn rows(&self, part: &Part, number: usize) -> Result<Option<Vec<Row>>, ArchiveError> {
        let Some(file) = part.copy.get(number) else { return Ok(None) };
        let label = self.manifest.folder().copy(part.partition);
        self.store.read_file((label, file), &self.key, decode_rows).await.map(Some)
    }

    async fn fold(&self, part: usize, mut fold: Fold, folding: Folding) -> Result<Fold, ArchiveError> {
        let part = self.part(part)?;
        for segment in &part.segments {
            let add = move |records| {
                decode_changes(records)?.iter().for_each(|change| fold.add(change, folding));
                Ok(fold)
            };
            let label = self.manifest.folder().segment(part.partition, segment.span());
            fold = self.store.read_file((label, &segment.file), &self.key, add).await?;
        }
        Ok(fold)
    }
}

/// The items of one part.
pub struct Items {
    point: Point,
    part: usize,
    merge: Merge,
    /// The key behind which the reading began.
    after: Bytes,
    /// `None`: the file of that key is still to be found.
    next_file: Option<usize>,
    fold_bytes_max: usize,
    batch_bytes: usize,
}

impl Items {
    /// The next batch, which is never empty; `None` at the end. After an error, start again after the last key.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>, ArchiveError> {
        loop {
            match self.merge.next(self.batch_bytes) {
                Step::Rows(rows) => return Ok(Some(rows)),
                Step::Done => return Ok(None),
                Step::NeedsRows => {
                    let number = match self.next_file {
                        Some(number) => number,
                        None => self.first_file().await?,
                    };
                    self.merge.add_rows(self.point.rows(self.point.part(self.part)?, number).await?);
                    self.next_file = Some(number + 1);
                }
                Step::NeedsFold(after) => {
                    let (fold, folding) = (Fold::new(after, self.fold_bytes_max), Folding::At(self.point.at_ms));
                    self.merge.set_fold(self.point.fold(self.part, fold, folding).await?);
                }
            }
        }
    }

    /// Found by bisection, as a manifest names no keys: it is not encrypted.
    async fn first_file(&self) -> Result<usize, ArchiveError> {
        let part = self.point.part(self.part)?;
        let (mut low, mut high) = (0, part.copy.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            let rows = self.point.rows(part, middle).await?.unwrap_or_default();
            if rows.first().is_some_and(|first| first.key <= self.after) { low = middle } else { high = middle }
        }
        Ok(if is(Mutant::ResumeAtNextFile) { high } else { low })
    }
}

/// The items of one part that have changed in a stretch of time, each once: before it, after it, and the time of its last change.
pub struct ChangedItems {
    /// Each with its share of the time.
    chains: Vec<(Point, Folding)>,
    part: usize,
    after: Bytes,
    fold: Option<Fold>,
    fold_bytes_max: usize,
    batch_bytes: usize,
}

impl ChangedItems {
    /// The changes behind `after_ms` and up to the last point, of items behind the key `after`. Each point has those behind the one before.
    pub fn new(points: &[Point], after_ms: u64, (part, after): (usize, Bytes), settings: &Settings) -> ChangedItems {
        let Settings { fold_bytes_max, batch_bytes, .. } = *settings;
        let begins = std::iter::once(after_ms).chain(points.iter().map(|point| point.at_ms));
        let chains = points.iter().zip(begins).map(|(point, ms)| (point.clone(), Folding::Between(ms, point.at_ms)));
        ChangedItems { chains: chains.collect(), part, after, fold: None, fold_bytes_max, batch_bytes }
    }

    /// The next batch in key order, which is never empty; `None` at the end. Unchanged items are left out.
    pub async fn next(&mut self) -> Result<Option<Vec<ItemChange>>, ArchiveError> {
        let (mut given, mut bytes) = (Vec::new(), 0);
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
                given.push(change);
            }
        }
        Ok(Some(given).filter(|given| !given.is_empty()))
    }

    async fn fold_next(&self) -> Result<Fold, ArchiveError> {
        let mut fold = Fold::new(self.after.clone(), self.fold_bytes_max);
        for (point, folding) in &self.chains {
            fold = point.fold(self.part, fold, *folding).await?;
        }
        Ok(fold)
    }
}

//! An external merge sort of logged changes, which also folds them into one change per item.
//!
//! Sorted runs that do not fit in memory go to temporary files. These are encrypted with a key that exists only in
//! memory, so nothing can read them after the sort.

use crate::archive::{DataKey, FoldMode, ItemChange, NONCE_BYTES, decode_changes, encode_changes, fold::Fold};
use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Read, Seek, Write},
    sync::Arc,
};

/// A run is written and read in blocks of this size, plus one change.
const BLOCK_BYTES: usize = 128 << 10;
/// This many runs of one size are merged into one, which bounds the open files and their buffers.
const FAN_IN: usize = 64;

/// A file that disappears when it is dropped, or when the process ends. All calls may block on the disk.
pub trait TemporaryFile: Read + Write + Seek + Send {}

impl<T: Read + Write + Seek + Send> TemporaryFile for T {}

/// Creates an empty temporary file. Writes to it must fail before they use the disk's reserve.
pub type TemporaryFiles = Arc<dyn Fn() -> io::Result<Box<dyn TemporaryFile>> + Send + Sync>;

/// Returns temporary files that are kept in memory, for callers without a disk.
pub fn memory_files() -> TemporaryFiles {
    Arc::new(|| Ok(Box::new(io::Cursor::new(Vec::new()))))
}

/// Folded changes in key order.
#[derive(Default)]
struct Run {
    buffered: VecDeque<ItemChange>,
    /// The file with the remaining changes, and the number and stored length of each of its remaining blocks.
    file: Option<Box<dyn TemporaryFile>>,
    blocks: VecDeque<(u64, usize)>,
    /// The memory that a run without a file had at its start.
    memory_bytes: usize,
}

impl Run {
    fn pop(&mut self, key: &DataKey) -> io::Result<Option<ItemChange>> {
        if self.buffered.is_empty()
            && let Some(file) = &mut self.file
            && let Some((number, length)) = self.blocks.pop_front()
        {
            let mut block = vec![0; length];
            file.read_exact(&mut block)?;
            let changes = key.decrypt(&block, &number.to_be_bytes()).and_then(|plain| decode_changes(plain.into()));
            self.buffered = changes.map_err(io::Error::other)?.into();
        }
        Ok(self.buffered.pop_front())
    }
}

/// Reads several runs in key order.
#[derive(Default)]
struct Merge {
    /// The next change of each unfinished run, by its key, the rank of its log and the run's position in that log.
    heads: BTreeMap<(bytes::Bytes, usize, usize), (ItemChange, Run)>,
}

impl Merge {
    fn add(&mut self, (rank, position): (usize, usize), mut run: Run, key: &DataKey) -> io::Result<()> {
        if let Some(change) = run.pop(key)? {
            self.heads.insert((change.key.clone(), rank, position), (change, run));
        }
        Ok(())
    }

    fn first_key(&self) -> Option<&[u8]> {
        self.heads.keys().next().map(|(key, ..)| &key[..])
    }

    /// Returns the combination of all changes with the smallest key.
    fn pop(&mut self, mode: FoldMode, key: &DataKey) -> io::Result<Option<ItemChange>> {
        let mut folded: Option<ItemChange> = None;
        while folded.as_ref().is_none_or(|folded| self.first_key() == Some(&folded.key))
            && let Some(((_, rank, position), (change, run))) = self.heads.pop_first()
        {
            self.add((rank, position), run, key)?;
            folded = Some(match folded {
                Some(earlier) => mode.combine(earlier, change),
                None => change,
            });
        }
        Ok(folded)
    }
}

/// Writes runs to temporary files.
struct RunWriter {
    files: TemporaryFiles,
    /// The number of blocks so far, which is the next nonce.
    blocks: u64,
    written_bytes: usize,
}

impl RunWriter {
    fn write(&mut self, changes: impl Iterator<Item = io::Result<ItemChange>>, key: &DataKey) -> io::Result<Run> {
        let (mut file, mut blocks, mut block) = ((self.files)()?, VecDeque::new(), Vec::new());
        let mut changes = changes.peekable();
        while let Some(change) = changes.next() {
            encode_changes(&[change?], &mut block);
            if block.len() >= BLOCK_BYTES || changes.peek().is_none() {
                let (number, mut nonce) = (self.blocks.to_be_bytes(), [0; NONCE_BYTES]);
                nonce[..number.len()].copy_from_slice(&number);
                key.encrypt(&mut block, 0, &number, nonce);
                file.write_all(&block)?;
                blocks.push_back((self.blocks, block.len()));
                (self.blocks, self.written_bytes) = (self.blocks + 1, self.written_bytes + block.len());
                block.clear();
            }
        }
        file.rewind()?;
        Ok(Run { file: Some(file), blocks, ..Run::default() })
    }
}

/// Sorts and folds the changes of any number of logs in bounded memory. Logs are added one at a time, also between
/// reads. All calls may block on the disk. After an error, the sorter must be dropped.
pub struct Sorter {
    writer: RunWriter,
    key: DataKey,
    bytes_max: usize,
    /// The latest changes of the log that is being added, and the runs with its earlier ones. A run's level is the
    /// number of merges that have produced it.
    fold: Fold,
    runs: Vec<(u32, Run)>,
    /// The complete logs, and the memory of those that are not in files.
    merge: Merge,
    merge_bytes: usize,
    /// The mode of the last added changes. All must have the same kind, and `At` the same time.
    mode: FoldMode,
}

impl Sorter {
    /// Creates a sorter that keeps about `bytes_max` of changes in memory. `fill` must produce random bytes.
    pub fn new(files: TemporaryFiles, bytes_max: usize, fill: impl Fn(&mut [u8])) -> Sorter {
        Sorter {
            writer: RunWriter { files, blocks: 0, written_bytes: 0 },
            key: DataKey::random(fill),
            bytes_max,
            fold: Fold::default(),
            runs: Vec::new(),
            merge: Merge::default(),
            merge_bytes: 0,
            mode: FoldMode::At(u64::MAX),
        }
    }

    /// Adds the next change of the current log. A range of the log may be added again.
    pub fn add(&mut self, change: &ItemChange, mode: FoldMode) -> io::Result<()> {
        self.mode = mode;
        self.fold.add(change, mode);
        if self.fold.bytes > self.bytes_max.saturating_sub(self.merge_bytes) { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        let (mut level, mut run) = (0, self.writer.write(self.fold.take().map(Ok), &self.key)?);
        while let Some(first) = self.runs.len().checked_sub(FAN_IN - 1).filter(|first| self.runs[*first].0 == level) {
            let mut merge = Merge::default();
            for (position, run) in self.runs.drain(first..).map(|(_, run)| run).chain([run]).enumerate() {
                merge.add((0, position), run, &self.key)?;
            }
            let merged = std::iter::from_fn(|| merge.pop(self.mode, &self.key).transpose());
            (level, run) = (level + 1, self.writer.write(merged, &self.key)?);
        }
        self.runs.push((level, run));
        Ok(())
    }

    /// Ends the current log. Of two logs that have changes of one item, the older must have the lower `rank`.
    pub fn end_log(&mut self, rank: usize) -> io::Result<()> {
        // Leave half of the memory to the following logs.
        if self.fold.bytes > (self.bytes_max / 2).saturating_sub(self.merge_bytes) {
            self.spill()?;
        }
        let memory_bytes = self.fold.bytes;
        let last = Run { buffered: self.fold.take().collect(), memory_bytes, ..Run::default() };
        for (position, run) in self.runs.drain(..).map(|(_, run)| run).chain([last]).enumerate() {
            self.merge.add((rank, position), run, &self.key)?;
        }
        self.merge_bytes += memory_bytes;
        Ok(())
    }

    /// Returns whether the ended logs have a change whose key matches. If one does, the smallest must too.
    pub fn has(&self, matches: impl Fn(&[u8]) -> bool) -> bool {
        self.merge.first_key().is_some_and(matches)
    }

    /// Removes combined changes in key order while their keys match, until they reach `bytes_max`.
    pub fn take(&mut self, matches: impl Fn(&[u8]) -> bool, bytes_max: usize) -> io::Result<Vec<ItemChange>> {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while (changes.is_empty() || bytes < bytes_max) && self.has(&matches) {
            changes.extend(self.merge.pop(self.mode, &self.key)?.inspect(|change| bytes += change.bytes()));
        }
        self.merge_bytes = self.merge.heads.values().map(|(_, run)| run.memory_bytes).sum();
        Ok(changes)
    }

    /// Returns the bytes that were written to temporary files since the last call.
    pub fn take_written_bytes(&mut self) -> usize {
        std::mem::take(&mut self.writer.written_bytes)
    }
}

//! The files: each is named by the number of its first line, and each line ends with its number and the hash of the line before.

use ring::{
    digest::{SHA256, digest},
    signature::{Ed25519KeyPair, KeyPair},
};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    path::{Path, PathBuf},
};

/// The name of the event that signs the hash of the line before it.
pub(crate) const SEAL: &str = "Seal";
/// Into so many files the log's room is divided, within these sizes: each takes a seal, and a start reads the last one.
const FILES: u64 = 16;
const FILE_BYTES_MIN: u64 = 4 << 10;
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Far more than any event has. What is longer is read as several lines, none of which is right.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// What a node signs its seals with (Ed25519).
pub struct SealKey(Ed25519KeyPair);

impl SealKey {
    /// `None`: these are not 32 bytes.
    pub fn of(seed: &[u8]) -> Option<SealKey> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(SealKey)
    }

    /// In hexadecimal digits.
    pub fn public(&self) -> String {
        hex::encode(self.0.public_key())
    }

    pub(crate) fn sign(&self, hash: &str) -> String {
        hex::encode(self.0.sign(hash.as_bytes()))
    }
}

/// The end of the log, where lines are added.
pub(crate) struct Chain {
    folder: PathBuf,
    bytes_max: u64,
    file: File,
    file_bytes: u64,
    /// The next line's number.
    pub next: u64,
    /// Empty before the first line.
    pub last_hash: String,
}

impl Chain {
    /// Goes on behind the last whole line, whatever that holds: damage is for [`verify`](crate::verify) to find, and stops no node.
    pub fn open(folder: &Path, bytes_max: u64) -> io::Result<Chain> {
        fs::create_dir_all(folder)?;
        let mut all = files(folder)?;
        let first = all.pop_last().map_or(1, |(first, _)| first);
        let file = open_file(folder, first)?;
        let (count, file_bytes, mut last) = end_of(&file)?;
        file.set_len(file_bytes)?;
        if let Some((_, before)) = all.pop_last().filter(|_| last.is_none()) {
            (_, _, last) = end_of(&File::open(before)?)?;
        }
        let (next, last_hash) = (first.saturating_add(count), last.as_deref().map(hash).unwrap_or_default());
        Ok(Chain { folder: folder.to_owned(), bytes_max, file, file_bytes, next, last_hash })
    }

    /// `event`: an object of JSON with members.
    pub fn append(&mut self, event: &str) -> io::Result<()> {
        let open = event.strip_suffix('}').unwrap_or(event);
        let line = format!("{open},\"sequence\":{},\"previousHash\":\"{}\"}}\n", self.next, self.last_hash);
        self.file.write_all(line.as_bytes())?;
        self.file_bytes += line.len() as u64;
        (self.next, self.last_hash) = (self.next.saturating_add(1), hash(line.as_bytes()));
        Ok(())
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn file_bytes_max(&self) -> u64 {
        (self.bytes_max / FILES).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX)
    }

    pub fn is_file_full(&self) -> bool {
        self.file_bytes >= self.file_bytes_max()
    }

    /// Removes the oldest files until there is room for another one, and begins that.
    pub fn begin_file(&mut self) -> io::Result<()> {
        let mut all = files(&self.folder)?;
        // The last one stays in any case: after a crash the chain goes on from there.
        all.pop_last();
        let sizes: Vec<u64> = all.values().map(|path| fs::metadata(path).map_or(0, |file| file.len())).collect();
        // A file ends some lines beyond its size.
        let mut bytes = sizes.iter().sum::<u64>() + self.file_bytes + 2 * self.file_bytes_max();
        for (path, size) in all.values().zip(sizes) {
            if bytes > self.bytes_max {
                fs::remove_file(path)?;
                bytes -= size;
            }
        }
        (self.file, self.file_bytes) = (open_file(&self.folder, self.next)?, 0);
        Ok(())
    }
}

fn open_file(folder: &Path, first: u64) -> io::Result<File> {
    let file = File::options().read(true).append(true).create(true).open(folder.join(format!("{first:016}.jsonl")))?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}

/// Of the whole lines of a file: their count, their bytes, and the last one.
fn end_of(file: &File) -> io::Result<(u64, u64, Option<Vec<u8>>)> {
    lines(file).try_fold((0, 0, None), |(count, bytes, _), line| {
        line.map(|line| (count + 1, bytes + line.len() as u64, Some(line)))
    })
}

/// By the numbers of their first lines.
pub(crate) fn files(folder: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let first = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".jsonl")?.parse().ok();
    Ok(paths.into_iter().filter_map(|path| Some((first(&path)?, path))).collect())
}

/// With their line feeds. A last one without is being written, or was at a crash, and is left out.
pub(crate) fn lines(file: &File) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let mut reader = BufReader::new(file);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let read = reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        read.map(|bytes| (line.ends_with(b"\n") || bytes as u64 == LINE_BYTES_MAX).then_some(line)).transpose()
    })
}

pub(crate) fn hash(line: &[u8]) -> String {
    hex::encode(digest(&SHA256, line))
}

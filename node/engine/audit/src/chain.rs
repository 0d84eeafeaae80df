//! The audit log's files, which form a hash chain. Each file is named after the sequence number of its first line. Each
//! line ends with its own sequence number and the hash of the previous line.

use crate::encryption::{decode, encode, key_and_size};
use ring::{
    digest::{SHA256, digest},
    signature::{Ed25519KeyPair, KeyPair},
};
use stator_encryption::{Encryption, KeyId};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    path::{Path, PathBuf},
};

/// Event name of a seal: a log line that holds the node's signature over the hash of the previous line.
pub(crate) const SEAL: &str = "Seal";
/// Number of files that the audit log's size limit is divided into. The resulting file size is clamped, because every
/// file costs one signature and the last file is read in full at startup.
const TARGET_FILE_COUNT: u64 = 16;
const FILE_BYTES_MIN: u64 = 4 << 10;
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Maximum line length, far above the size of any event. A longer line is read as several lines, all of them invalid.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// The Ed25519 key with which a node signs (seals) its audit log.
pub struct SealKey(Ed25519KeyPair);

impl SealKey {
    /// Derives the key from a seed. Returns `None` if the seed is not 32 bytes long.
    pub fn from_seed(seed: &[u8]) -> Option<SealKey> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(SealKey)
    }

    /// Returns the public key, hex-encoded.
    pub fn public(&self) -> String {
        hex::encode(self.0.public_key())
    }

    pub(crate) fn sign(&self, hash: &str) -> String {
        hex::encode(self.0.sign(hash.as_bytes()))
    }
}

/// Appends lines to the newest audit log file and maintains the hash chain.
pub(crate) struct Chain {
    folder: PathBuf,
    bytes_max: u64,
    file: File,
    file_bytes: u64,
    encryption: Encryption,
    /// The data key of the file's first line, or `None` if that line is plain.
    file_key: Option<KeyId>,
    /// Sequence number of the next line.
    pub next: u64,
    /// Hex-encoded SHA-256 hash of the last line. Empty if the log has no lines yet.
    pub last_hash: String,
}

impl Chain {
    /// Opens the log for appending after its last complete line. The lines are not validated, so that a corrupt audit
    /// log cannot stop a node. Detecting corruption is the job of [`verify`](crate::verify).
    pub fn open(folder: &Path, bytes_max: u64, encryption: Encryption) -> io::Result<Chain> {
        fs::create_dir_all(folder)?;
        let mut all = files(folder)?;
        let first = all.pop_last().map_or(1, |(first, _)| first);
        let file = open_file(folder, first)?;
        let (count, file_bytes, mut last) = scan_lines(&file)?;
        file.set_len(file_bytes)?;
        if let Some((_, before)) = all.pop_last().filter(|_| last.is_none()) {
            (_, _, last) = scan_lines(&File::open(before)?)?;
        }
        let last_hash =
            last.map(|stored| decode(&encryption, &stored).map_or_else(|_| hash(&stored), |line| hash(&line)));
        let (next, last_hash) = (first.saturating_add(count), last_hash.unwrap_or_default());
        let (file_key, _) = key_and_size(&file_path(folder, first))?;
        Ok(Chain { folder: folder.to_owned(), bytes_max, file, file_bytes, encryption, file_key, next, last_hash })
    }

    /// Appends `event`, which must be a non-empty JSON object, and adds its sequence number and the previous line's
    /// hash.
    pub fn append(&mut self, event: &str) -> io::Result<()> {
        let open = event.strip_suffix('}').unwrap_or(event);
        let line = format!("{open},\"sequence\":{},\"previousHash\":\"{}\"}}\n", self.next, self.last_hash);
        if self.file_bytes == 0 {
            self.file_key = self.encryption.current_key();
        }
        let stored = encode(&self.encryption, line.as_bytes());
        self.file.write_all(&stored)?;
        self.file_bytes += stored.len() as u64;
        (self.next, self.last_hash) = (self.next.saturating_add(1), hash(line.as_bytes()));
        Ok(())
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn file_bytes_max(&self) -> u64 {
        (self.bytes_max / TARGET_FILE_COUNT).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX)
    }

    pub fn is_file_full(&self) -> bool {
        self.file_bytes >= self.file_bytes_max()
    }

    /// Returns whether the file has lines that are plain or have an old data key, while encryption is on.
    pub fn is_file_outdated(&self) -> bool {
        self.file_bytes > 0 && self.encryption.is_outdated(self.file_key)
    }

    /// Starts a new file, after deleting as many of the oldest files as the size limit requires.
    pub fn rotate(&mut self) -> io::Result<()> {
        let mut all = files(&self.folder)?;
        // Never delete the newest file, because the hash chain continues from it after a crash.
        all.pop_last();
        let sizes: Vec<u64> = all.values().map(|path| fs::metadata(path).map_or(0, |file| file.len())).collect();
        // Reserve twice the maximum file size for the new file, because a file can exceed that maximum by a few lines.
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

fn file_path(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("{first:016}.jsonl"))
}

fn open_file(folder: &Path, first: u64) -> io::Result<File> {
    let file = File::options().read(true).append(true).create(true).open(file_path(folder, first))?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}

/// Returns the number of complete lines in a file, their total size in bytes, and the last complete line.
fn scan_lines(file: &File) -> io::Result<(u64, u64, Option<Vec<u8>>)> {
    lines(file).try_fold((0, 0, None), |(count, bytes, _), line| {
        line.map(|line| (count + 1, bytes + line.len() as u64, Some(line)))
    })
}

/// Returns the paths of the log files in `folder`, keyed by the sequence number of their first line.
pub(crate) fn files(folder: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let first = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".jsonl")?.parse().ok();
    Ok(paths.into_iter().filter_map(|path| Some((first(&path)?, path))).collect())
}

/// Iterates over the lines of a file, including their line feeds. An unterminated last line is skipped, because it is
/// still being written or was torn by a crash.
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

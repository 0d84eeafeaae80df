//! The spool: a queue on disk for the stream's records during the copy, which may take longer than the source keeps
//! them.
//!
//! It holds GetRecords responses in the order in which they were read, so a parent shard's come before its children's.
//! Each is a frame: its length (4 bytes), [`Page::since_ms`] (8 bytes), both big-endian, and the response in gzip,
//! which has a checksum. The frames are spread over numbered files, so that those which were applied can be deleted.
//! Only the checkpoint says where the queue starts and ends.

use crate::{Error, https::RESPONSE_BYTES_MAX, shards::HOUR_MS};
use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

const FILE_BYTES_MAX: u64 = if cfg!(test) { 2 << 10 } else { 64 << 20 };
/// The spool stops growing when the disk has less free space than this, or than the spool's own size.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// A spool is useless once its checkpoint is this old, because the source has dropped the records that follow it.
const ABANDONED_AFTER: Duration = Duration::from_millis(25 * HOUR_MS);
const EXTENSION: &str = "spool";

/// Returns the bytes that are available on the file system of `path`, or 0 if that is unknown.
pub fn free_bytes(path: &Path) -> u64 {
    rustix::fs::statvfs(path).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
struct Position {
    file: u64,
    offset: u64,
}

/// The part of the spool that has yet to be applied.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Extent {
    start: Position,
    end: Position,
    pub bytes: u64,
    /// The spooled records are no older than this time, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

pub struct Page {
    /// The body of a GetRecords response.
    pub body: Bytes,
    /// The records of this page and of all later ones are no older than this time.
    pub since_ms: u64,
}

/// The oldest pages of the spool.
pub struct Batch {
    pub pages: Vec<Page>,
    next: Position,
    stored_bytes: u64,
}

impl Extent {
    pub fn new(since_ms: u64) -> Extent {
        Extent { since_ms, ..Extent::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// Removes a batch that the target has acknowledged.
    pub fn advance(&mut self, batch: &Batch) {
        (self.start, self.bytes) = (batch.next, self.bytes.saturating_sub(batch.stored_bytes));
        self.since_ms = batch.pages.iter().map(|page| page.since_ms).fold(self.since_ms, u64::max);
    }
}

pub struct Spool {
    pub folder: PathBuf,
    free_bytes: fn(&Path) -> u64,
}

impl Spool {
    /// Opens the spool of a locked checkpoint, and discards the pages that were added after `saved`.
    pub fn open(checkpoint: &Path, saved: Option<&Extent>, free_bytes: fn(&Path) -> u64) -> Result<Spool, Error> {
        let spool = Spool { folder: checkpoint.with_extension(EXTENSION), free_bytes };
        let Some(saved) = saved else { return spool.remove().map(|()| spool) };
        // The folder and its files are private, because they contain items.
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&spool.folder);
        let opened = created.and_then(|()| {
            spool.remove_files(|number| !(saved.start.file..=saved.end.file).contains(&number))?;
            let last = spool.open_for_writing(saved.end.file)?;
            if last.metadata()?.len() < saved.end.offset {
                return Err(damaged());
            }
            last.set_len(saved.end.offset)
        });
        opened.map_err(|error| spool.failed(error))?;
        Ok(spool)
    }

    fn path(&self, file: u64) -> PathBuf {
        self.folder.join(file.to_string())
    }

    fn open_for_writing(&self, file: u64) -> io::Result<File> {
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(self.path(file))
    }

    fn failed(&self, error: io::Error) -> Error {
        Error::Spool { path: self.folder.clone(), error }
    }

    pub fn is_full(&self, extent: &Extent) -> bool {
        (self.free_bytes)(&self.folder) < extent.bytes.max(FREE_BYTES_MIN)
    }

    pub fn append(&self, extent: &mut Extent, page: &Page) -> Result<(), Error> {
        let (end, bytes) = self.write(extent.end, page).map_err(|error| self.failed(error))?;
        (extent.end, extent.bytes) = (end, extent.bytes + bytes);
        Ok(())
    }

    /// Writes a frame at `at`. Returns the position of the next one, and the frame's size.
    fn write(&self, at: Position, page: &Page) -> io::Result<(Position, u64)> {
        let (frame, file) = (encode(page)?, self.open_for_writing(at.file)?);
        file.write_all_at(&frame, at.offset)?;
        let next = at.after(frame.len() as u64);
        if next.file != at.file {
            file.sync_all()?;
        }
        Ok((next, frame.len() as u64))
    }

    /// Makes the extent's pages durable. A checkpoint that lists them may be saved only afterwards.
    pub fn sync(&self, extent: &Extent) -> Result<(), Error> {
        let synced = self.open_for_writing(extent.end.file).and_then(|file| file.sync_all());
        synced.and_then(|()| File::open(&self.folder)?.sync_all()).map_err(|error| self.failed(error))
    }

    /// Reads the oldest pages, until they have `bytes_min` or the spool ends.
    pub fn read(&self, extent: &Extent, bytes_min: usize) -> Result<Batch, Error> {
        let (mut batch, mut bytes) = (Batch { pages: Vec::new(), next: extent.start, stored_bytes: 0 }, 0);
        while batch.next < extent.end && bytes < bytes_min {
            let read = File::open(self.path(batch.next.file)).and_then(|mut file| {
                file.seek(SeekFrom::Start(batch.next.offset))?;
                decode(file)
            });
            let (page, stored_bytes) = read.map_err(|error| self.failed(error))?;
            bytes += page.body.len();
            batch.pages.push(page);
            (batch.next, batch.stored_bytes) = (batch.next.after(stored_bytes), batch.stored_bytes + stored_bytes);
        }
        Ok(batch)
    }

    /// Deletes the files that a saved checkpoint no longer needs. Without an extent, these are all.
    pub fn release(&self, saved: Option<&Extent>) -> Result<(), Error> {
        let Some(saved) = saved else { return self.remove() };
        self.remove_files(|number| number < saved.start.file).map_err(|error| self.failed(error))
    }

    fn remove_files(&self, is_removed: impl Fn(u64) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_name().to_str().and_then(|name| name.parse().ok()).is_some_and(&is_removed) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Deletes the spooled items if `error` leaves no use for them.
    pub fn remove_after(&self, error: &Error) {
        if error.is_final() {
            // The first error is the one to report. A later migration removes the spool if this fails.
            drop(self.remove());
        }
    }

    pub fn remove(&self) -> Result<(), Error> {
        match fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed(error)),
            _ => Ok(()),
        }
    }
}

impl Position {
    /// Returns the position after a frame of `bytes` that starts here.
    fn after(self, bytes: u64) -> Position {
        match self.offset.saturating_add(bytes) {
            offset if offset < FILE_BYTES_MAX => Position { offset, ..self },
            _ => Position { file: self.file.saturating_add(1), offset: 0 },
        }
    }
}

/// Deletes the spools of the migrations in `folder` that were stopped too long ago to be resumed.
pub fn remove_abandoned(folder: &Path) {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    for spool in paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION)) {
        let saved_at = fs::metadata(spool.with_extension("json")).and_then(|checkpoint| checkpoint.modified());
        let is_old = saved_at.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER));
        if let Ok(lock) = File::open(spool.with_extension("lock"))
            && is_old
            && lock.try_lock().is_ok()
        {
            // A failure concerns only the other migration, and the next run tries again.
            drop(fs::remove_dir_all(&spool));
        }
    }
}

fn damaged() -> io::Error {
    io::Error::other("it is damaged or incomplete. To start over, delete the target table")
}

fn encode(page: &Page) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&page.body)?;
    let compressed = encoder.finish()?;
    let length = u32::try_from(compressed.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes()[..], &page.since_ms.to_be_bytes(), &compressed].concat())
}

/// Reads a frame. Also returns its size.
pub fn decode(mut input: impl Read) -> io::Result<(Page, u64)> {
    let (mut length, mut since_ms, mut body) = ([0; 4], [0; 8], Vec::new());
    input.read_exact(&mut length).and_then(|()| input.read_exact(&mut since_ms)).map_err(|_| damaged())?;
    let compressed_bytes = u64::from(u32::from_be_bytes(length));
    let read = GzDecoder::new(input.take(compressed_bytes)).take(RESPONSE_BYTES_MAX as u64 + 1).read_to_end(&mut body);
    if !read.is_ok_and(|bytes| (1..=RESPONSE_BYTES_MAX).contains(&bytes)) {
        return Err(damaged());
    }
    let page = Page { body: body.into(), since_ms: u64::from_be_bytes(since_ms) };
    Ok((page, (length.len() + since_ms.len()) as u64 + compressed_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_decodes_to_its_page_unless_it_is_truncated_or_its_body_is_changed() {
        let mut rng = fastrand::Rng::with_seed(1);
        for length in 1..40 {
            let page = Page { body: (0..length * 9).map(|_| rng.u8(..4)).collect(), since_ms: rng.u64(..) };
            let frame = encode(&page).unwrap();
            let (decoded, bytes) = decode(&frame[..]).unwrap();
            assert_eq!((&decoded.body, decoded.since_ms, bytes), (&page.body, page.since_ms, frame.len() as u64));
            assert!(decode(&frame[..rng.usize(..frame.len())]).is_err());
            let mut changed = frame.clone();
            changed[rng.usize(12..frame.len())] ^= 1 << rng.u8(..8);
            assert!(decode(&changed[..]).ok().is_none_or(|(decoded, _)| decoded.body == page.body));
        }
    }
}

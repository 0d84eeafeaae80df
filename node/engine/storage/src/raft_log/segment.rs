//! The segment files of the Raft log, named like `0000000a.log`. The next segment is preallocated under the name
//! `prepared`.
//!
//! A file gets its final name only after its header is durable, so a `.log` file with an invalid header is corrupt.

use super::{
    appender::BLOCK_BYTES,
    frame::{SEGMENT_HEADER_BYTES, SegmentHeader},
    marker::Marker,
};
use crate::error::{file_error, io_error};
use rustix::fs::{FallocateFlags, SeekFrom, seek};
use stator_environment::DiskError;
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

const PREPARED: &str = "prepared";

/// A preallocated file that will become the next segment.
pub(crate) struct PreparedSegment {
    pub file: File,
    pub capacity: u64,
}

/// Creates and preallocates the file for the next segment.
pub(crate) fn prepare(directory: &Path, capacity: u64) -> Result<PreparedSegment, DiskError> {
    let path = directory.join(PREPARED);
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(true).mode(0o600).open(&path);
    let file = file.map_err(|error| file_error("create a log segment", &path, &error))?;
    reserve(&file, capacity).map_err(|error| file_error("preallocate a log segment", &path, &error))?;
    Ok(PreparedSegment { file, capacity })
}

/// Turns the preallocated file into a segment of at least `capacity` bytes. Fills in `reserved_bytes`, writes
/// `header`, and renames the file.
pub(crate) fn activate(
    directory: &Path,
    prepared: &PreparedSegment,
    header: &mut SegmentHeader,
    capacity: u64,
) -> Result<PathBuf, DiskError> {
    let path = path(directory, header.number);
    let failed = |error: &io::Error| file_error("start a new log segment", &path, error);
    if capacity > prepared.capacity {
        reserve(&prepared.file, capacity).map_err(|error| failed(&error))?;
    }
    header.reserved_bytes = prepared.file.metadata().map_err(|error| failed(&error))?.len();
    prepared.file.write_all_at(&header.encode(), 0).map_err(|error| failed(&error))?;
    prepared.file.sync_all().map_err(|error| failed(&error))?;
    fs::rename(directory.join(PREPARED), &path).map_err(|error| failed(&error))?;
    sync_directory(directory)?;
    Marker::Newest.set(directory, header.number)?;
    Ok(path)
}

/// Durably deletes a segment. Idempotent.
pub(crate) fn remove(directory: &Path, path: &Path) -> Result<(), DiskError> {
    if let Some((oldest, _)) = list(directory)?.into_iter().find(|(_, other)| other != path) {
        Marker::Oldest.set(directory, oldest)?;
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error("remove a log segment", path, &error)),
        _ => sync_directory(directory),
    }
}

/// Deletes the preallocated file that a previous process left unused, if there is one.
pub(crate) fn remove_prepared(directory: &Path) -> Result<(), DiskError> {
    let path = directory.join(PREPARED);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error("remove a log segment", &path, &error)),
        _ => Ok(()),
    }
}

/// Returns the number and path of each segment in `directory`, sorted by number.
pub(crate) fn list(directory: &Path) -> Result<Vec<(u32, PathBuf)>, DiskError> {
    let failed = |error: io::Error| file_error("list the log segments", directory, &error);
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let number = name.strip_suffix(".log").and_then(|digits| u32::from_str_radix(digits, 16).ok());
        segments.extend(number.map(|number| (number, entry.path())));
    }
    segments.sort();
    Ok(segments)
}

/// Returns the header and the size of a segment, or `None` if it has been deleted.
pub(crate) fn header_and_size(path: &Path) -> Result<Option<(SegmentHeader, u64)>, DiskError> {
    let mut header = [0; SEGMENT_HEADER_BYTES];
    match File::open(path).and_then(|file| file.read_exact_at(&mut header, 0).and_then(|()| file.metadata())) {
        Ok(metadata) => Ok(Some((SegmentHeader::decode(&header, &path.display().to_string())?, metadata.len()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_error("read a log segment", path, &error)),
    }
}

/// The contents of a segment file.
pub(crate) struct Contents {
    pub bytes: Vec<u8>,
    /// Offset of the sparse hole at the end of the file. The bytes from here on are zeros that cost neither time nor
    /// memory until they are accessed. The hole is usually preallocated space, but compressing file systems also turn
    /// written zeros into holes.
    pub hole_at: usize,
}

/// Opens a segment and reads it.
pub(crate) fn read(path: &Path) -> io::Result<(File, Contents)> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut end = 0;
    loop {
        match seek(&file, SeekFrom::Data(end)) {
            Ok(data) => end = seek(&file, SeekFrom::Hole(data))?,
            Err(rustix::io::Errno::NXIO) => break,
            Err(rustix::io::Errno::INVAL | rustix::io::Errno::OPNOTSUPP) => {
                end = file.metadata()?.len();
                break;
            }
            Err(error) => return Err(error.into()),
        }
    }
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len().max(end)).map_err(io::Error::other)?];
    let hole_at = end as usize;
    file.read_exact_at(&mut bytes[..hole_at], 0)?;
    Ok((file, Contents { bytes, hole_at }))
}

/// Rewrites bytes that the segment already contains, which marks their pages dirty so that the next sync writes them to
/// disk.
pub(crate) fn rewrite(file: &File, at: u64, bytes: &[u8]) -> Result<(), DiskError> {
    file.write_all_at(bytes, at).map_err(|error| io_error("rewrite the end of the Raft log", &error))
}

/// Truncates a segment to `bytes` bytes, which frees its unused preallocated space, and syncs it.
pub(crate) fn close(file: &File, bytes: u64) -> Result<(), DiskError> {
    let failed = |error: io::Error| io_error("close a log segment", &error);
    file.set_len(bytes.max(SEGMENT_HEADER_BYTES as u64)).map_err(failed)?;
    file.sync_all().map_err(failed)
}

pub(crate) fn sync_directory(directory: &Path) -> Result<(), DiskError> {
    File::open(directory)
        .and_then(|file| file.sync_all())
        .map_err(|error| file_error("sync a directory", directory, &error))
}

pub(crate) fn path(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("{number:08x}.log"))
}

/// Preallocates `capacity` bytes. Does nothing on file systems without `fallocate`, where the file grows with each
/// write.
fn reserve(file: &File, capacity: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, capacity.next_multiple_of(BLOCK_BYTES as u64)) {
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => Ok(()),
        other => other.map_err(io::Error::from),
    }
}

//! Temporary files in the data directory, in which restores and exports sort archived changes.

use stator_archive::TemporaryFiles;
use stator_environment::Rows;
use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    path::PathBuf,
    sync::{Arc, Weak},
};

/// A file is synced whenever it has grown by this much, so that a Raft log sync never waits behind a large write.
const SYNC_BYTES: usize = 4 << 20;

/// Returns files in `folder` that have no name, so the operating system removes them even after a crash. They leave the
/// disk reserve of `rows` alone.
pub(super) fn temporary_files(folder: PathBuf, rows: Weak<dyn Rows>) -> TemporaryFiles {
    Arc::new(move || {
        Ok(Box::new(UnnamedFile { file: tempfile::tempfile_in(&folder)?, rows: rows.clone(), unsynced_bytes: 0 }))
    })
}

struct UnnamedFile {
    file: File,
    rows: Weak<dyn Rows>,
    unsynced_bytes: usize,
}

impl Write for UnnamedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.rows.upgrade().is_none_or(|rows| rows.is_nearly_full()) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has reached --disk-reserve: add space"));
        }
        if self.unsynced_bytes >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Read for UnnamedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Seek for UnnamedFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

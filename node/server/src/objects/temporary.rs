//! Temporary files in the data directory, in which restores and exports sort archived changes.

use stator_backup_model::archive::TemporaryFiles;
use stator_environment::{Reservation, Space};
use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    path::PathBuf,
    sync::Arc,
};

/// A file is synced whenever it has grown by this much, so that a Raft log sync never waits behind a large write.
const SYNC_BYTES: usize = 4 << 20;

/// Returns files in `folder` that have no name, so the operating system removes them even after a crash. Each write
/// reserves its part of `space`.
pub(super) fn temporary_files(folder: PathBuf, space: Arc<Space>) -> TemporaryFiles {
    Arc::new(move || {
        let (file, reservation) = (tempfile::tempfile_in(&folder)?, space.reserve_as_written());
        Ok(Box::new(UnnamedFile { file, reservation, unsynced_bytes: 0 }))
    })
}

struct UnnamedFile {
    file: File,
    reservation: Reservation,
    unsynced_bytes: usize,
}

impl Write for UnnamedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reservation.consume(bytes.len() as u64).map_err(io::Error::other)?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use stator_environment::space::FreeSpace;

    #[test]
    fn temporary_file_has_no_name_and_refuses_a_write_that_would_reach_the_reserve() {
        let folder = tempfile::tempdir().expect("the folder is created");
        let space = Space::new(|| Some(FreeSpace { free_bytes: 10_000, reserve_bytes: 4_096 }));
        let mut file = temporary_files(folder.path().to_owned(), space)().expect("the file is created");
        assert!(file.write_all(&[0; 1_000]).is_ok() && file.write_all(&[0; 6_000]).is_err());
        assert_eq!(folder.path().read_dir().expect("the folder is readable").count(), 0);
    }
}

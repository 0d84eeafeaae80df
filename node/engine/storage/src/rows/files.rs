//! Writes sorted rows into SST files and ingests them into RocksDB. See `docs/design/ingestion.md`.

use super::{Database, error::rocksdb_error, ffi::SortedFileWriter, options};
use crate::error::file_error;
use rocksdb::IngestExternalFileOptions;
use stator_environment::{DiskError, Family, Reservation, SortedFiles};
use std::{
    collections::VecDeque,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

/// The extension of files that are not ingested yet. They are in RocksDB's directory, where RocksDB ignores them,
/// because it can only move a file within one file system.
const EXTENSION: &str = "ingest";
/// A file is synced whenever it has grown by this much, so that a Raft log sync never waits behind a large write.
const SYNC_BYTES: u64 = 1 << 20;
/// Ingestion waits while level 0 has this many files. All writes slow down at 20 files, and stop at 36.
pub(super) const LEVEL_0_FILES_MAX: u64 = 8;
/// How often the rows are flushed for one file. More than one flush is needed only if its range is being written.
const FLUSHES_MAX: u32 = 3;

const WRITE: &str = "write a sorted file";

pub(super) struct RocksFiles {
    database: Arc<Database>,
    family: Family,
    /// The files that are not ingested yet, in key order. The last one may be open.
    paths: VecDeque<PathBuf>,
    open: Option<OpenFile>,
    last_key: Option<Vec<u8>>,
    reservation: Arc<Reservation>,
}

struct OpenFile {
    writer: SortedFileWriter,
    /// A second descriptor for syncs, because the Rust bindings cannot set the writer's `bytes_per_sync`.
    file: File,
    synced_bytes: u64,
}

impl RocksFiles {
    pub(super) fn new(database: Arc<Database>, family: Family) -> RocksFiles {
        let reservation = Arc::new(database.space.reserve_as_written());
        RocksFiles { database, family, paths: VecDeque::new(), open: None, last_key: None, reservation }
    }

    fn create(&mut self) -> Result<OpenFile, DiskError> {
        self.reservation.consume(0)?;
        let number = self.database.next_file.fetch_add(1, Ordering::Relaxed);
        let path = self.database.db.path().join(format!("{number}.{EXTENSION}"));
        self.paths.push_back(path.clone());
        let options = self.database.file_options[self.family as usize]
            .get_or_init(|| Arc::new(options::sorted_file(self.family, self.database.env.as_ref())));
        let writer = SortedFileWriter::create(options.clone(), &path).map_err(|error| rocksdb_error(WRITE, &error))?;
        let file = File::open(&path).map_err(|error| file_error(WRITE, &path, &error))?;
        Ok(OpenFile { writer, file, synced_bytes: 0 })
    }

    fn ingest_file(&self, path: &Path) -> Result<(), DiskError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // RocksDB would flush while it blocks all writers. A flush of our own lets them continue.
        options.set_allow_blocking_flush(false);
        let (database, mut flushes) = (&self.database, 0);
        let _ingesting = database.damage.ingestions.read();
        loop {
            match database.db.ingest_external_file_cf_opts(database.family(self.family)?, &options, vec![path]) {
                Err(error) if error.as_ref().contains("requires flush") && flushes < FLUSHES_MAX => database.flush()?,
                result => return result.map_err(|error| database.failed_read("ingest a sorted file", &error, None)),
            }
            flushes += 1;
        }
    }
}

impl SortedFiles for RocksFiles {
    fn use_reservation(&mut self, reservation: Arc<Reservation>) {
        self.reservation = reservation;
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), DiskError> {
        // The writer checks the order only within one file.
        if self.last_key.as_deref().is_some_and(|last| key <= last) {
            return Err(DiskError::Failed { action: WRITE, reason: "the keys are not in ascending order".to_owned() });
        }
        key.clone_into(self.last_key.get_or_insert_default());
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.create()?,
        };
        open.writer.put(key, value).map_err(|error| rocksdb_error(WRITE, &error))?;
        let bytes = open.writer.file_size();
        if bytes >= self.database.file_bytes {
            self.reservation.consume(bytes - open.synced_bytes)?;
            return open.writer.finish().map_err(|error| rocksdb_error(WRITE, &error));
        }
        if bytes >= open.synced_bytes + SYNC_BYTES {
            open.file.sync_data().map_err(|error| file_error(WRITE, self.database.db.path(), &error))?;
            self.reservation.consume(bytes - open.synced_bytes)?;
            open.synced_bytes = bytes;
        }
        self.open = Some(open);
        Ok(())
    }

    fn ingest(mut self: Box<Self>) -> Result<(), DiskError> {
        if let Some(mut open) = self.open.take() {
            open.writer.finish().map_err(|error| rocksdb_error(WRITE, &error))?;
        }
        // Ingest one file at a time. Many files at once could fill level 0, and would block writers for longer.
        while let Some(path) = self.paths.front() {
            // A file lands in level 0 if it fits into no lower level.
            self.database.wait_for_level_0(self.family, LEVEL_0_FILES_MAX)?;
            self.reservation.consume(0)?;
            self.ingest_file(path)?;
            self.paths.pop_front();
        }
        Ok(())
    }
}

impl Drop for RocksFiles {
    fn drop(&mut self) {
        self.paths.iter().for_each(|path| remove(path));
    }
}

/// Deletes the files that an earlier process did not ingest. The caller must have opened the database, whose lock
/// excludes other processes.
pub(super) fn remove_leftovers(directory: &Path) -> Result<(), DiskError> {
    let failed = |error| file_error("list the rows' files", directory, &error);
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|extension| extension == EXTENSION) {
            remove(&path);
        }
    }
    Ok(())
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "failed to delete an unused file; the next start will retry");
    }
}

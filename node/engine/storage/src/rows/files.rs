//! Writes sorted rows into SST files and ingests them into RocksDB. See `docs/design/ingestion.md`.

use super::{Database, error::rocksdb_error, ffi::SortedFileWriter, options};
use crate::error::file_error;
use rocksdb::IngestExternalFileOptions;
use stator_environment::{DiskError, Family, SortedFiles};
use std::{
    collections::VecDeque,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

/// The extension of files that are not ingested yet. They are in RocksDB's directory, where RocksDB ignores them,
/// because it can only move a file within one file system.
const EXTENSION: &str = "ingest";
/// A file is synced whenever it has grown by this much, so that a Raft log sync never waits behind a large write.
const SYNC_BYTES: u64 = 1 << 20;
/// Ingestion waits while level 0 has this many files. RocksDB slows down all writes at 20 files, and stops them at 36.
pub(super) const LEVEL_0_FILES_MAX: u64 = 8;
/// The longest wait of one file for compactions of level 0. It is well below the timeout of a snapshot chunk.
const LEVEL_0_TIMEOUT: Duration = Duration::from_secs(15);
const LEVEL_0_POLL_INTERVAL: Duration = Duration::from_millis(10);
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
}

struct OpenFile {
    writer: SortedFileWriter,
    /// A second descriptor for syncs, because the Rust bindings cannot set the writer's `bytes_per_sync`.
    file: File,
    synced_bytes: u64,
}

impl RocksFiles {
    pub(super) fn new(database: Arc<Database>, family: Family) -> RocksFiles {
        RocksFiles { database, family, paths: VecDeque::new(), open: None, last_key: None }
    }

    fn create(&mut self) -> Result<OpenFile, DiskError> {
        self.check_space()?;
        let number = self.database.next_file.fetch_add(1, Ordering::Relaxed);
        let path = self.database.db.path().join(format!("{number}.{EXTENSION}"));
        self.paths.push_back(path.clone());
        let options = self.database.file_options[self.family as usize]
            .get_or_init(|| Arc::new(options::sorted_file(self.family, self.database.env.as_ref())));
        let writer = SortedFileWriter::create(options.clone(), &path).map_err(|error| rocksdb_error(WRITE, &error))?;
        let file = File::open(&path).map_err(|error| file_error(WRITE, &path, &error))?;
        Ok(OpenFile { writer, file, synced_bytes: 0 })
    }

    /// Fails before the disk is really full, because RocksDB rejects all writes once a flush or its manifest has run
    /// out of space. Files may use half of the reserve, so that a node that has just reached the reserve can still
    /// replace a replica by one of the same size.
    fn check_space(&self) -> Result<(), DiskError> {
        match self.database.free_and_reserve_bytes() {
            Some((free, reserve)) if free < reserve / 2 => Err(DiskError::Full { action: WRITE }),
            _ => Ok(()),
        }
    }

    /// Waits for room in level 0, where a file lands if it fits into no lower level.
    fn wait_for_level_0(&self) -> Result<(), DiskError> {
        let deadline = Instant::now() + LEVEL_0_TIMEOUT;
        while self.database.level_0_files(self.family)? >= LEVEL_0_FILES_MAX && Instant::now() < deadline {
            thread::sleep(LEVEL_0_POLL_INTERVAL);
        }
        Ok(())
    }

    fn ingest_file(&self, path: &Path) -> Result<(), DiskError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // RocksDB would flush while it blocks all writers. A flush of our own lets them continue.
        options.set_allow_blocking_flush(false);
        let (database, mut flushes) = (&self.database, 0);
        loop {
            match database.db.ingest_external_file_cf_opts(database.family(self.family)?, &options, vec![path]) {
                Err(error) if error.as_ref().contains("requires flush") && flushes < FLUSHES_MAX => database.flush()?,
                result => return result.map_err(|error| rocksdb_error("ingest a sorted file", &error)),
            }
            flushes += 1;
        }
    }
}

impl SortedFiles for RocksFiles {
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
            return open.writer.finish().map_err(|error| rocksdb_error(WRITE, &error));
        }
        if bytes >= open.synced_bytes + SYNC_BYTES {
            open.file.sync_data().map_err(|error| file_error(WRITE, self.database.db.path(), &error))?;
            open.synced_bytes = bytes;
            self.check_space()?;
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
            self.wait_for_level_0()?;
            self.check_space()?;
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

//! Rewrites the SST files that are plain or have an old data key. RocksDB's compaction does the work, so a crash needs
//! no special recovery.

use super::{LAST_KEY, RocksRows, error::rocksdb_error};
use crate::error::file_error;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};
use stator_encryption::{Backlog, FileId, HEADER_BYTES, KeyId};
use stator_environment::DiskError;
use std::{
    cmp::Reverse,
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

const REWRITE: &str = "rewrite a file of rows";

impl RocksRows {
    /// Returns the size of the outdated files that can contain keys or values. Reads the header of every file.
    pub fn backlog(&self) -> Result<Backlog, DiskError> {
        let (directory, mut backlog) = (self.database.db.path(), Backlog::default());
        let failed = |error: io::Error| file_error("list the rows' files", directory, &error);
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // The manifest holds the first and last key of each file. RocksDB starts a new one at each start, but not
            // on request, so a manifest with an old data key is not counted.
            let is_manifest = name.starts_with("MANIFEST-");
            if (is_manifest || name.ends_with(".sst") || name.ends_with(".ingest"))
                && let Some((key, bytes)) = key_and_size(&path)?
                && (key.is_none() || !is_manifest)
            {
                backlog.add(&self.database.settings.encryption, key, bytes);
            }
        }
        Ok(backlog)
    }

    /// Compacts the key range of one outdated file, and returns that file's size. Returns `None` if RocksDB uses no
    /// outdated file. Blocks for up to several seconds.
    pub fn rewrite_outdated_file(&self) -> Result<Option<u64>, DiskError> {
        let db = &self.database.db;
        let live_files = || db.live_files().map_err(|error| rocksdb_error(REWRITE, &error));
        let mut files = live_files()?;
        // Start with the last level. Its files have narrow ranges, and compacting those also rewrites the files above.
        files.sort_by_key(|file| Reverse(file.level));
        for LiveFile { name, column_family_name, start_key, end_key, .. } in files {
            let Some((key, bytes)) = key_and_size(&db.path().join(name.trim_start_matches('/')))? else { continue };
            let Some(family) = db.cf_handle(&column_family_name) else { continue };
            if !self.database.settings.encryption.is_outdated(key) {
                continue;
            }
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            // Otherwise RocksDB would only move a file that overlaps no other. It skips the files that it just wrote.
            options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
            let end = end_key.unwrap_or_else(|| LAST_KEY.to_vec());
            db.compact_range_cf_opt(family, start_key, Some(end), &options);
            // The bindings do not return the result of a compaction.
            if live_files()?.iter().any(|file| file.name == name) {
                let reason = format!("RocksDB did not compact {name}: see the file LOG in {}", db.path().display());
                return Err(DiskError::Failed { action: REWRITE, reason });
            }
            return Ok(Some(bytes));
        }
        Ok(None)
    }
}

/// Returns a file's data key (`None` if it is plain) and its size. Returns `None` if the file has been deleted.
fn key_and_size(path: &Path) -> Result<Option<(Option<KeyId>, u64)>, DiskError> {
    let read = |file: File| -> io::Result<(Option<KeyId>, u64)> {
        // Take the size first, so that a file that is just being created counts as empty instead of as plain.
        let (bytes, mut header) = (file.metadata()?.len(), Vec::new());
        file.take(HEADER_BYTES as u64).read_to_end(&mut header)?;
        Ok((FileId::from_header(&header).map(|id| id.key), bytes))
    };
    match File::open(path).and_then(read) {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_error("read the header of a file of rows", path, &error)),
    }
}

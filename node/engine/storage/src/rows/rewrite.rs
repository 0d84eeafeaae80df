//! Rewrites the SST files that are plain, have an old data key or contain deleted secrets. RocksDB's compaction does
//! the work, so a crash needs no special recovery.

use super::{LAST_KEY, RocksRows, error::rocksdb_error};
use crate::error::file_error;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};
use stator_encryption::{Backlog, Encryption, FileId, HEADER_BYTES, KeyId};
use stator_environment::{DiskError, Family, Files, KeyRange, RowFiles};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

const REWRITE: &str = "rewrite a file of rows";

/// The data key of each file whose header has been read, or `None` for a plain file. A process never reuses a name.
pub(super) type FileKeys = BTreeMap<PathBuf, Option<KeyId>>;

impl RocksRows {
    /// Returns the size of the outdated files that can contain keys or values.
    pub fn backlog(&self) -> Result<Backlog, DiskError> {
        let (directory, mut backlog) = (self.database.db.path(), Backlog::default());
        let failed = |error: io::Error| file_error("list the rows' files", directory, &error);
        let paths = fs::read_dir(directory).map_err(failed)?.map(|entry| Ok(entry?.path()));
        let paths = paths.collect::<io::Result<BTreeSet<_>>>().map_err(failed)?;
        self.database.file_keys.lock().retain(|path, _| paths.contains(path));
        for path in paths {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // The manifest holds the first and last key of each file. RocksDB starts a new one at each start, but not
            // on request, so a manifest with an old data key is not counted.
            let is_manifest = name.starts_with("MANIFEST-");
            if (is_manifest || name.ends_with(".sst") || name.ends_with(".ingest"))
                && let Some((key, bytes)) = self.outdated_file(&path)?
                && (key.is_none() || !is_manifest)
            {
                backlog.add(&self.database.settings.encryption, key, bytes);
            }
        }
        Ok(backlog)
    }

    /// Compacts the key range of one outdated file, and returns that file's size. Returns `None` if RocksDB uses no
    /// outdated file. Blocks for up to several seconds. Fails with `Full` if the new file does not fit.
    pub fn rewrite_outdated_file(&self) -> Result<Option<u64>, DiskError> {
        let db = &self.database.db;
        let live_files = || db.live_files().map_err(|error| rocksdb_error(REWRITE, &error));
        let mut files = live_files()?;
        // Start with the last level. Its files have narrow ranges, and compacting those also rewrites the files above.
        files.sort_by_key(|file| Reverse(file.level));
        for LiveFile { name, column_family_name, start_key, end_key, .. } in files {
            let Some((_, bytes)) = self.outdated_file(&db.path().join(name.trim_start_matches('/')))? else { continue };
            let Some(family) = db.cf_handle(&column_family_name) else { continue };
            let _reservation = self.database.space.reserve(bytes, 0)?;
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

    /// Returns the data key and the size of a file, unless it has the current key or has been deleted. Reads the header
    /// only once, because each step of a rotation looks at all files.
    fn outdated_file(&self, path: &Path) -> Result<Option<(Option<KeyId>, u64)>, DiskError> {
        let (encryption, known) =
            (&self.database.settings.encryption, self.database.file_keys.lock().get(path).copied());
        let found = match known {
            Some(key) if !encryption.is_outdated(key) => None,
            Some(key) => fs::metadata(path).ok().map(|file| (key, file.len())),
            None => key_and_size(path)?,
        };
        if let Some((key, _)) = found.filter(|(_, bytes)| *bytes >= HEADER_BYTES as u64) {
            self.database.file_keys.lock().insert(path.to_owned(), key);
        }
        Ok(found.filter(|(key, _)| encryption.is_outdated(*key)))
    }

    /// Returns the directory of the rows' files.
    pub fn path(&self) -> &Path {
        self.database.db.path()
    }

    /// Returns the position after all writes so far, for [`RocksRows::erase_old_values`].
    pub fn write_position(&self) -> u64 {
        self.database.db.latest_sequence_number()
    }

    /// Rewrites the files of `range` without the values that were replaced or deleted up to `position`. Returns `false`
    /// while a view still needs them, or a damaged file makes the compaction fail.
    pub fn erase_old_values(&self, family: Family, range: &KeyRange, position: u64) -> Result<bool, DiskError> {
        let db = &self.database.db;
        let oldest_view = db.property_int_value("rocksdb.oldest-snapshot-sequence");
        let oldest_view = oldest_view.map_err(|error| rocksdb_error(REWRITE, &error))?;
        // The bindings do not return the result of a compaction.
        let has_damage = || -> Result<bool, DiskError> {
            Ok(self.database.may_have_damage() && self.database.damaged()?.iter().any(|file| file.family == family))
        };
        if oldest_view.is_some_and(|oldest| (1..position).contains(&oldest)) || has_damage()? {
            return Ok(false);
        }
        self.database.flush()?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        db.compact_range_cf_opt(self.database.family(family)?, Some(&range.start), Some(super::end(range)), &options);
        Ok(!has_damage()?)
    }
}

/// Deletes the files that RocksDB would keep with an old data key, and that it writes again when it opens.
pub(super) fn remove_outdated_metadata(directory: &Path, encryption: &Encryption) -> Result<(), DiskError> {
    let Ok(entries) = fs::read_dir(directory) else { return Ok(()) };
    for path in entries.flatten().map(|entry| entry.path()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if (name == "IDENTITY" || name.starts_with("OPTIONS-"))
            && key_and_size(&path)?.is_some_and(|(key, _)| key.is_some() && encryption.is_outdated(key))
        {
            fs::remove_file(&path).map_err(|error| file_error("remove a file with an old data key", &path, &error))?;
        }
    }
    Ok(())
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

//! Finds and removes damaged SST files. See "Damaged files" in `docs/design/disks.md`.

mod ffi;

pub(super) use ffi::options_with_listener;

use super::{
    Database, FAMILIES, LAST_KEY, end,
    error::{read_error, rocksdb_error},
    is_empty, name,
    pressure::MEASURE_INTERVAL,
};
use crate::error::outdated_view;
use bytes::Bytes;
use ffi::Failure;
use parking_lot::{Mutex, RwLock};
use rocksdb::{ColumnFamily, ReadOptions};
use stator_environment::{DamagedFile, DiskError, Family, Files, KeyRange, RowFiles, StoredFile};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

/// The size of the rows that are rewritten at a time. All other writes wait meanwhile.
const REWRITE_BYTES: usize = 512 << 10;
/// The longest wait for a running compaction or flush.
const BUSY_TIMEOUT: Duration = Duration::from_secs(120);
/// While compactions fail, the newest files of level 0 are merged once it has this many.
const LEVEL_0_FILES_MAX: usize = 12;
/// A merge takes at least this many files, and then each older one that is smaller than those taken together.
const MERGED_FILES_MIN: usize = 4;

#[derive(Default)]
pub(super) struct Damage {
    /// The numbers of the files that a failed read or compaction may have needed.
    suspected: Mutex<BTreeSet<u64>>,
    /// The numbers of the files that have failed their verification.
    known: Mutex<BTreeSet<u64>>,
    removals: AtomicU64,
    /// Writes and ingestions share these locks, and a rewrite excludes them. An ingestion may take long, so it has its
    /// own lock, for which a rewrite waits without blocking the writes.
    pub writes: RwLock<()>,
    pub ingestions: RwLock<()>,
}

impl Damage {
    pub fn is_known(&self) -> bool {
        !self.known.lock().is_empty()
    }

    pub fn removals(&self) -> u64 {
        self.removals.load(Ordering::SeqCst)
    }

    /// Fails if a file has been removed since a view was taken. The view would silently lack that file's rows.
    pub fn check_view(&self, removals: u64) -> Result<(), DiskError> {
        if self.removals() == removals { Ok(()) } else { Err(outdated_view()) }
    }
}

/// An SST file that the database uses.
struct LiveFile {
    number: u64,
    bytes: u64,
    family: Family,
    level: i32,
    range: KeyRange,
}

/// Returns the number of the first SST file that `text` names.
fn file_number(text: &str) -> Option<u64> {
    text.split_once(".sst")?.0.rsplit('/').next()?.parse().ok()
}

fn failed(action: &'static str, failure: Failure) -> DiskError {
    match failure {
        Failure::Damaged(reason) => DiskError::DamagedFile(reason),
        Failure::Busy => DiskError::Failed { action, reason: "a compaction has not finished in time".to_owned() },
        Failure::Other(reason) => DiskError::Failed { action, reason },
    }
}

impl Database {
    /// Returns the files by level. In level 0, the newest is first.
    fn live_files(&self) -> Result<Vec<LiveFile>, DiskError> {
        let files = self.db.live_files().map_err(|error| rocksdb_error("list the rows' files", &error))?;
        let files = files.into_iter().filter_map(|file| {
            let after_last = [file.end_key.unwrap_or_else(|| LAST_KEY.to_vec()), vec![0]].concat();
            Some(LiveFile {
                number: file_number(&file.name)?,
                bytes: file.size as u64,
                family: FAMILIES.into_iter().find(|family| name(*family) == file.column_family_name)?,
                level: file.level,
                range: KeyRange { start: file.start_key.unwrap_or_default().into(), end: Some(after_last.into()) },
            })
        });
        Ok(files.collect())
    }

    /// Converts the error of a read of `keys`, from the first to the last, and records the files that may be damaged.
    pub(super) fn failed_read(
        &self,
        action: &'static str,
        error: &rocksdb::Error,
        keys: Option<(Family, &[u8], &[u8])>,
    ) -> DiskError {
        let error = read_error(action, error);
        let DiskError::DamagedFile(reason) = &error else { return error };
        if let Some(number) = file_number(reason) {
            self.damage.suspected.lock().insert(number);
        } else if let Some((family, first, last)) = keys {
            let files = self.live_files().unwrap_or_default().into_iter().filter(|file| file.family == family);
            let read = files.filter(|file| &file.range.start[..] <= last && first < end(&file.range));
            self.damage.suspected.lock().extend(read.map(|file| file.number));
        }
        error
    }

    /// Reads the first rows of `range`. Returns a batch that replaces their part of the range, and the next key.
    fn copy_rows(&self, family: Family, range: &KeyRange) -> Result<(rocksdb::WriteBatch, Option<Bytes>), DiskError> {
        let (handle, mut options) = (self.family(family)?, ReadOptions::default());
        options.set_iterate_upper_bound(end(range));
        let (mut rows, mut copies, mut bytes) = (self.db.raw_iterator_cf_opt(handle, options), Vec::new(), 0);
        rows.seek(&range.start);
        while let Some((key, value)) = rows.item().filter(|_| bytes < REWRITE_BYTES) {
            copies.push((key.to_vec(), value.to_vec()));
            bytes += key.len() + value.len();
            rows.next();
        }
        let keys = Some((family, &range.start[..], end(range)));
        rows.status().map_err(|error| self.failed_read("rewrite rows", &error, keys))?;
        let (mut batch, next) = (rocksdb::WriteBatch::default(), rows.key());
        // The damaged file may have the tombstones that hide older rows.
        batch.delete_range_cf(handle, &range.start[..], next.unwrap_or(end(range)));
        copies.iter().for_each(|(key, value)| batch.put_cf(handle, key, value));
        Ok((batch, next.map(Bytes::copy_from_slice)))
    }

    /// Runs `work` while RocksDB starts no compactions, and repeats it until those that were running have ended.
    fn without_compactions(
        &self,
        action: &'static str,
        family: Family,
        work: impl Fn(&ColumnFamily) -> Result<(), Failure>,
    ) -> Result<(), DiskError> {
        let (handle, deadline) = (self.family(family)?, Instant::now() + BUSY_TIMEOUT);
        let disable = |value| self.db.set_options_cf(handle, &[("disable_auto_compactions", value)]);
        let done = disable("true").map_err(|error| rocksdb_error(action, &error)).and_then(|()| {
            loop {
                match work(handle) {
                    Err(Failure::Busy) if Instant::now() < deadline => thread::sleep(MEASURE_INTERVAL),
                    done => break done.map_err(|failure| failed(action, failure)),
                }
            }
        });
        disable("false").map_err(|error| rocksdb_error(action, &error)).and(done)
    }
}

impl Files for Database {
    fn list(&self) -> Result<Vec<StoredFile>, DiskError> {
        Ok(self.live_files()?.iter().map(|file| StoredFile { number: file.number, bytes: file.bytes }).collect())
    }

    fn verify(&self, number: u64) -> Result<bool, DiskError> {
        let Err(failure) = ffi::verify_file(self.family(Family::Items)?, number) else { return Ok(true) };
        match failure {
            _ if self.live_files()?.iter().all(|file| file.number != number) => Ok(true),
            // The system reports an unreadable sector in this way.
            Failure::Other(reason) if !reason.contains("Input/output error") => {
                Err(DiskError::Failed { action: "verify a file of rows", reason })
            }
            Failure::Busy => Err(failed("verify a file of rows", failure)),
            Failure::Damaged(reason) | Failure::Other(reason) => {
                if self.damage.known.lock().insert(number) {
                    tracing::error!(file = number, reason, "a file of rows is damaged");
                }
                Ok(false)
            }
        }
    }

    fn may_have_damage(&self) -> bool {
        let inputs = self.family(Family::Items).map(ffi::take_failed_inputs).unwrap_or_default();
        let (known, mut suspected) = (self.damage.known.lock(), self.damage.suspected.lock());
        if !inputs.iter().any(|input| known.contains(input)) {
            suspected.extend(inputs);
        }
        !known.is_empty() || !suspected.is_empty()
    }
}

impl RowFiles for Database {
    fn damaged(&self) -> Result<Vec<DamagedFile>, DiskError> {
        let suspected = std::mem::take(&mut *self.damage.suspected.lock());
        let unknown = &suspected - &*self.damage.known.lock();
        unknown.into_iter().try_for_each(|number| self.verify(number).map(drop))?;
        let (checked, mut files) = (self.damage.known.lock().clone(), self.live_files()?);
        files.retain(|file| checked.contains(&file.number));
        let is_gone = |number: &u64| checked.contains(number) && files.iter().all(|file| file.number != *number);
        self.damage.known.lock().retain(|number| !is_gone(number));
        Ok(files
            .into_iter()
            .map(|LiveFile { number, family, range, .. }| DamagedFile { number, family, range })
            .collect())
    }

    fn rewrite(&self, family: Family, range: &KeyRange) -> Result<(), DiskError> {
        let mut rest = range.clone();
        while !is_empty(&rest) {
            if self.are_write_buffers_full() {
                self.flush()?;
            }
            // Load the blocks into the cache first, so that the other writers do not wait for the disk.
            self.copy_rows(family, &rest)?;
            let _exclusive = (self.damage.ingestions.write(), self.damage.writes.write());
            let (batch, next) = self.copy_rows(family, &rest)?;
            self.write(batch)?;
            let Some(next) = next else { break };
            rest.start = next;
        }
        Ok(())
    }

    fn remove(&self, file: &DamagedFile) -> Result<(), DiskError> {
        const ACTION: &str = "remove a damaged file";
        self.flush()?;
        self.damage.removals.fetch_add(1, Ordering::SeqCst);
        self.without_compactions(ACTION, file.family, |handle| ffi::remove_file(handle, file.number))?;
        self.damage.known.lock().remove(&file.number);
        // This deletes obsolete files now, instead of after the next flush.
        let deleted = self.db.disable_file_deletions().and_then(|()| self.db.enable_file_deletions());
        deleted.map_err(|error| rocksdb_error(ACTION, &error))
    }

    fn compact_around(&self, damaged: &DamagedFile) -> Result<(), DiskError> {
        let (known, mut files) = (self.damage.known.lock().clone(), self.live_files()?);
        files.retain(|file| file.family == damaged.family && file.level == 0);
        let (mut numbers, mut bytes) = (Vec::new(), 0);
        for file in files.iter().take_while(|file| !known.contains(&file.number)) {
            if numbers.len() >= MERGED_FILES_MIN && file.bytes > bytes {
                break;
            }
            numbers.push(file.number);
            bytes += file.bytes;
        }
        if files.len() < LEVEL_0_FILES_MAX || numbers.len() < MERGED_FILES_MIN {
            return Ok(());
        }
        let _reservation = self.space.reserve(bytes, 0)?;
        self.without_compactions("merge files of level 0", damaged.family, |handle| {
            ffi::merge_level_0(handle, &numbers)
        })
    }
}

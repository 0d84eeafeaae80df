//! Tests the RocksDB behavior that Stator relies on: a crash preserves a prefix of whole batches, and corruption is
//! detected.

mod contract;
mod damage;
mod encrypted;
mod ingestion;
mod layouts;
mod pressure;

use super::*;
use crate::settings::RESERVE_BYTES;
use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};
use tempfile::TempDir;

fn open(directory: &Path) -> RocksRows {
    let settings = Settings { memory_bytes: 8 << 20, ..Settings::default() };
    RocksRows::open(directory, &settings).expect("open the database")
}

/// Writes a row and, in another column family, the applied index, as a replica does when it applies an entry.
fn apply(rows: &RocksRows, index: u64) {
    let mut batch = WriteBatch::default();
    batch.put(Family::Items, index.to_be_bytes().to_vec(), noise(index));
    batch.put(Family::State, &b"applied"[..], index.to_be_bytes().to_vec());
    rows.write(batch).expect("written");
}

/// Returns 1 KiB of incompressible bytes that differ for every seed.
fn noise(seed: u64) -> Vec<u8> {
    let mut state = seed;
    let words = std::iter::repeat_with(|| {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        state.to_be_bytes()
    });
    words.take(128).flatten().collect()
}

fn number(value: Option<Bytes>) -> u64 {
    value.map_or(0, |bytes| u64::from_be_bytes(bytes[..].try_into().expect("the value should be eight bytes long")))
}

/// Simulates a process kill by taking a point-in-time copy of the database's files.
fn kill(directory: &Path) -> TempDir {
    loop {
        let copy = tempfile::tempdir().expect("create a temp directory");
        let before = files(directory);
        // Compaction may delete files during the copy. It always changes the manifest, so an unchanged listing means
        // that the copy is consistent.
        let copied = before.iter().all(|(path, _)| {
            let name = path.file_name().expect("get the file name");
            fs::copy(path, copy.path().join(name)).is_ok()
        });
        if copied && files(directory) == before {
            return copy;
        }
    }
}

/// Returns the path and size of each file in `directory`.
fn files(directory: &Path) -> BTreeMap<PathBuf, Option<u64>> {
    let paths = fs::read_dir(directory).expect("listed").map(|entry| entry.expect("read a directory entry").path());
    paths.map(|path| (path.clone(), fs::metadata(&path).ok().map(|file| file.len()))).collect()
}

#[test]
fn rows_and_applied_index_are_consistent_after_kill() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    // Write more than the write buffers hold, to trigger a background flush.
    let last = 3000;
    (1..=last).for_each(|index| apply(&rows, index));
    rows.flush().expect("flushed");
    (last + 1..last + 100).for_each(|index| apply(&rows, index));
    let durable = number(rows.get_durable(Family::State, b"applied").expect("read"));
    let killed = kill(directory.path());
    let found = open(killed.path());
    let applied = number(found.get(Family::State, b"applied").expect("read"));
    assert!(
        applied >= last && applied == durable,
        "the applied index is {applied} after the kill, but {durable} was reported as durable"
    );
    for index in 1..last + 100 {
        let there = found.get(Family::Items, &index.to_be_bytes()).expect("read").is_some();
        assert_eq!(there, index <= applied, "row {index}, applied {applied}");
    }
}

#[test]
fn reads_and_scans_of_corrupted_sst_block_fail_as_damaged() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    (1..=300).for_each(|index| apply(&rows, index));
    rows.flush().expect("flushed");
    drop(rows);
    let table = largest_table(directory.path());
    let mut bytes = fs::read(&table).expect("read the SST file");
    bytes[1000] ^= 1;
    fs::write(&table, bytes).expect("written");
    let rows = open(directory.path());
    let reads = (1..=300_u64).map(|index| rows.get(Family::Items, &index.to_be_bytes()));
    let damaged = reads.filter(|read| matches!(read, Err(DiskError::DamagedFile(_)))).count();
    assert!((1..100).contains(&damaged), "only reads of the corrupted block should fail, but {damaged} failed");
    let all = KeyRange { start: Bytes::new(), end: None };
    let view = rows.view().expect("create a view");
    let scanned = view.scan(Family::Items, &all, Direction::Forward, &mut |_, _| std::ops::ControlFlow::Continue(()));
    assert!(matches!(scanned, Err(DiskError::DamagedFile(_))), "{scanned:?}");
}

/// In queues and tables with expiring items, a scan for the first item must not have to skip every item that was ever
/// deleted.
#[test]
fn tombstones_skipped_by_scans_are_compacted_away() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    // The default write buffers are large enough that their size never triggers a flush here.
    let rows = RocksRows::open(directory.path(), &Settings::default()).expect("open the database");
    let write_all = |write: &dyn Fn(&mut WriteBatch, Vec<u8>)| {
        let mut batch = WriteBatch::default();
        (0..20_000_u64).for_each(|number| write(&mut batch, number.to_be_bytes().to_vec()));
        rows.write(batch).expect("written");
    };
    write_all(&|batch, key| batch.put(Family::Items, key, &b"value"[..]));
    rows.flush().expect("flushed");
    write_all(&|batch, key| batch.delete(Family::Items, key));
    let family = rows.database.family(Family::Items).expect("get the column family");
    let left = || {
        let buffered = rows.database.db.property_int_value_cf(family, "rocksdb.num-deletes-active-mem-table");
        let range = KeyRange { start: Bytes::new(), end: Some(Bytes::from_static(&[1])) };
        buffered.expect("read the property").expect("the property should exist") + rows.size(Family::Items, &range)
    };
    assert!(left() > 0, "there should be tombstones to compact");
    let deadline = Instant::now() + Duration::from_secs(60);
    while left() > 0 {
        assert!(Instant::now() < deadline, "the tombstones were not compacted away in time");
        assert!(scan_items(&*rows.view().expect("create a view")).expect("scanned") <= 1);
        // Write another row, because RocksDB waits for the next write before it flushes a write buffer that is marked
        // for flushing.
        let mut other = WriteBatch::default();
        other.put(Family::Items, &b"other"[..], &b"value"[..]);
        rows.write(other).expect("written");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn deleting_a_key_range_on_a_small_disk_frees_space_even_if_no_writes_follow() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let settings = Settings::default().for_disk_bytes(150 << 20);
    let rows = RocksRows::open(directory.path(), &settings).expect("open the database");
    // Write 12 MiB, which is far too little to trigger a compaction with the settings for a large disk.
    (0..12 << 10).for_each(|index| apply(&rows, index));
    rows.flush().expect("flushed");
    let all = KeyRange { start: Bytes::new(), end: None };
    assert!(rows.size(Family::Items, &all) > 10 << 20);
    let mut batch = WriteBatch::default();
    batch.delete_range(Family::Items, all.clone());
    rows.write(batch).expect("written");
    rows.flush().expect("flushed");
    let deadline = Instant::now() + Duration::from_secs(60);
    // Data below the size of RocksDB's base level may remain uncompacted.
    while rows.size(Family::Items, &all) > 5 << 20 {
        assert!(Instant::now() < deadline, "the deleted range's disk space was not freed in time");
        thread::sleep(Duration::from_millis(20));
    }
}

fn largest_table(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory).expect("listed").map(|entry| entry.expect("read a directory entry").path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    tables.max_by_key(|path| fs::metadata(path).expect("read the metadata").len()).expect("an SST file should exist")
}

#[test]
fn store_reports_sizes_and_metrics_and_a_snapshot_outlives_the_database_handle() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    let mut registry = Registry::default();
    rows.register(&mut registry);
    (1..=300).for_each(|index| apply(&rows, index));
    rows.flush().expect("flushed");
    let range = |end| KeyRange { start: Bytes::from_static(&[0]), end };
    let size = rows.size(Family::Items, &range(None));
    assert!(size > 250_000, "{size}");
    assert_eq!(rows.size(Family::Items, &range(Some(Bytes::from_static(&[0])))), 0);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("text");
    let value = text.lines().find_map(|line| line.strip_prefix("stator_storage_rows_table_bytes "));
    assert!(value.is_some_and(|bytes| bytes.parse::<u64>().is_ok_and(|bytes| bytes > 250_000)), "{text}");

    let view = rows.view().expect("create a view");
    let mut batch = WriteBatch::default();
    batch.delete_range(Family::Items, range(None));
    rows.write(batch).expect("written");
    assert_eq!(rows.get(Family::Items, &7_u64.to_be_bytes()).expect("read"), None);
    drop(rows);
    assert!(view.get(Family::Items, &7_u64.to_be_bytes()).expect("read").is_some());
}

/// Scans the whole `Items` column family and returns the number of rows.
fn scan_items(view: &dyn RowsView) -> Result<usize, DiskError> {
    let mut count = 0;
    let all = KeyRange { start: Bytes::new(), end: None };
    view.scan(Family::Items, &all, Direction::Forward, &mut |_, _| {
        count += 1;
        std::ops::ControlFlow::Continue(())
    })?;
    Ok(count)
}

#[test]
fn memory_only_read_of_uncached_row_fails_instead_of_reading_disk() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    (1..=300).for_each(|index| apply(&rows, index));
    let key = 7_u64.to_be_bytes();
    let in_memory = |rows: &RocksRows| rows.get_within(MaxReadTier::Memory, Family::Items, &key);
    assert!(in_memory(&rows).is_ok_and(|row| row.is_some()), "an unflushed row should be readable from memory");
    drop(rows);

    let rows = open(directory.path());
    assert!(matches!(in_memory(&rows), Err(DiskError::NotInMemory)));
    let view = rows.view_within(MaxReadTier::Memory).expect("create a view");
    assert!(matches!(view.get(Family::Items, &key), Err(DiskError::NotInMemory)));
    assert!(
        matches!(scan_items(&*view), Err(DiskError::NotInMemory)),
        "the scan should fail instead of skipping uncached rows"
    );
    let found = rows.get(Family::Items, &key).expect("read");
    assert_eq!(in_memory(&rows).expect("the row's block should be cached now"), found);
    assert!(matches!(scan_items(&*view), Err(DiskError::NotInMemory)), "the other blocks should still be uncached");
    assert_eq!(scan_items(&*rows.view().expect("create a view")).expect("scanned"), 300);
    assert_eq!(scan_items(&*view).expect("all blocks should be cached now"), 300);
}

#[test]
fn background_flush_is_atomic_across_column_families() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    // Writes stop when all write buffers are full, so a flush is certain to finish long before this loop ends.
    let is_flushed = (1..50_000).any(|index| {
        while !rows.write_delay().is_zero() {
            thread::sleep(Duration::from_millis(1));
        }
        apply(&rows, index);
        rows.get_durable(Family::Items, &1_u64.to_be_bytes()).expect("read").is_some()
    });
    assert!(is_flushed);
    let killed = kill(directory.path());
    let found = open(killed.path());
    let applied = number(found.get(Family::State, b"applied").expect("read"));
    assert_eq!(scan_items(&*found.view().expect("create a view")).expect("scanned") as u64, applied);
}

#[test]
fn size_counts_only_the_given_column_family_and_key_range() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    (0..400).for_each(|index| apply(&rows, index));
    rows.flush().expect("flushed");
    let key = |index: u64| Bytes::from(index.to_be_bytes().to_vec());
    for (family, start, end, kilobytes) in [
        (Family::Items, 100, Some(200), 70..130),
        (Family::Items, 100, None, 270..340),
        (Family::Items, 200, Some(100), 0..1),
        (Family::Changes, 0, None, 0..1),
    ] {
        let size = rows.size(family, &KeyRange { start: key(start), end: end.map(key) });
        assert!(kilobytes.contains(&(size >> 10)), "{size} bytes of {family:?} from {start} to {end:?}");
    }
}

#[test]
fn delete_of_unbounded_range_includes_the_highest_keys() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    let mut batch = WriteBatch::default();
    batch.put(Family::Items, vec![0xff; 31], Bytes::new());
    batch.delete_range(Family::Items, KeyRange { start: Bytes::new(), end: None });
    rows.write(batch).expect("written");
    assert_eq!(scan_items(&*rows.view().expect("create a view")).expect("scanned"), 0);
}

#[test]
fn disk_is_nearly_full_when_free_space_is_below_reserve() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let disk = rustix::fs::statvfs(directory.path()).expect("read the file system's size");
    let [free, all] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks * disk.f_frsize);
    let default = (free > 2 * RESERVE_BYTES || free > all / 2).then_some((None, false));
    for (reserve_bytes, expected) in
        [(Some(0), false), (Some(free / 8), false), (Some(all), all > 0)].into_iter().chain(default)
    {
        let settings = Settings { reserve_bytes, ..Settings::default() };
        let rows = RocksRows::open(directory.path(), &settings).expect("open the database");
        assert_eq!(rows.is_nearly_full(), expected, "reserve of {reserve_bytes:?} bytes, {free} bytes free");
    }
}

//! Tests of sorted files: where RocksDB puts them, and what remains of them after a crash or an error.

use super::*;
use crate::memory::MemoryRows;

/// Opens a database whose sorted files have 64 KiB.
fn open_with_small_files(directory: &Path) -> RocksRows {
    let mut rows = RocksRows::open(directory, &Settings::default()).expect("open the database");
    Arc::get_mut(&mut rows.database).expect("the database has no other user").file_bytes = 64 << 10;
    rows
}

fn key(number: u64) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

fn range(numbers: std::ops::Range<u64>) -> KeyRange {
    KeyRange { start: key(numbers.start), end: Some(key(numbers.end)) }
}

/// Writes rows of 1 KiB into sorted files.
fn sorted(rows: &dyn Rows, numbers: std::ops::Range<u64>) -> Box<dyn SortedFiles> {
    let mut files = rows.create_files(Family::Items).expect("created");
    numbers.for_each(|number| files.put(&key(number), &noise(number)).expect("written"));
    files
}

fn delete(rows: &dyn Rows, numbers: std::ops::Range<u64>) {
    let mut batch = WriteBatch::default();
    batch.delete_range(Family::Items, range(numbers));
    rows.write(batch).expect("written");
}

fn count(rows: &dyn Rows) -> usize {
    scan_items(&*rows.view().expect("create a view")).expect("scanned")
}

fn pending_files(directory: &Path) -> usize {
    files(directory).keys().filter(|path| path.extension().is_some_and(|extension| extension == "ingest")).count()
}

fn levels(rows: &RocksRows) -> Vec<i32> {
    let files = rows.database.db.live_files().expect("list the files");
    files.iter().filter(|file| file.column_family_name == name(Family::Items)).map(|file| file.level).collect()
}

#[test]
fn ingested_rows_survive_a_crash_that_loses_an_earlier_batch() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let (real, model) = (open(directory.path()), MemoryRows::new());
    for rows in [&real as &dyn Rows, &model] {
        let mut batch = WriteBatch::default();
        batch.put(Family::State, &b"marker"[..], Bytes::new());
        rows.write(batch).expect("written");
        sorted(rows, 0..10).ingest().expect("ingested");
    }
    let killed = kill(directory.path());
    model.crash(|_| 0);
    for rows in [&open(killed.path()) as &dyn Rows, &model] {
        assert_eq!((count(rows), rows.get(Family::State, b"marker").expect("read")), (10, None));
    }
}

#[test]
fn key_that_is_not_ascending_is_rejected_even_at_the_start_of_a_file() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let (real, model) = (open_with_small_files(directory.path()), MemoryRows::new());
    for rows in [&real as &dyn Rows, &model] {
        let mut files = rows.create_files(Family::Items).expect("created");
        let large: Vec<u8> = (0..100).flat_map(noise).collect();
        (0..2).for_each(|number| files.put(&key(number), &large).expect("written"));
        assert!(matches!(files.put(&key(1), b""), Err(DiskError::Failed { .. })));
    }
}

#[test]
fn files_that_are_not_ingested_are_invisible_and_deleted_by_a_drop_or_a_restart() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open_with_small_files(directory.path());
    let files = sorted(&rows, 0..300);
    let killed = kill(directory.path());
    assert!(pending_files(killed.path()) > 2 && count(&rows) == 0);
    drop(files);
    assert_eq!((count(&open(killed.path())), pending_files(killed.path()), pending_files(directory.path())), (0, 0, 0));
    sorted(&rows, 0..300).ingest().expect("ingested");
    assert_eq!((count(&rows), pending_files(directory.path())), (300, 0));
}

#[test]
fn full_disk_fails_sorted_files_but_not_batches() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let settings = Settings { reserve_bytes: Some(u64::MAX), ..Settings::default() };
    let rows = RocksRows::open(directory.path(), &settings).expect("open the database");
    let mut files = rows.create_files(Family::Items).expect("created");
    assert!(matches!(files.put(b"key", b"value"), Err(DiskError::Full { .. })));
    apply(&rows, 1);
    rows.flush().expect("flushed");
}

#[test]
fn compaction_of_a_deleted_range_frees_its_space_and_lets_new_files_reach_the_last_level() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open_with_small_files(directory.path());
    for _ in 0..10 {
        sorted(&rows, 0..300).ingest().expect("ingested");
        assert!(levels(&rows).iter().all(|level| *level == 6), "{:?}", levels(&rows));
        delete(&rows, 0..300);
        rows.flush().expect("flushed");
        rows.compact(Family::Items, &range(0..300)).expect("compacted");
        assert_eq!(rows.size(Family::Items, &range(0..300)), 0);
    }
}

/// Each snapshot has more files than the 36 at which RocksDB stops all writes.
#[test]
fn level_0_stays_small_after_many_snapshots_whose_files_fit_into_no_other_level() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open_with_small_files(directory.path());
    // Other partitions have rows on both sides of the range, so the files of every level span it.
    [0, 10_000].into_iter().for_each(|number| apply(&rows, number));
    rows.flush().expect("flushed");
    rows.compact(Family::Items, &range(0..10_001)).expect("compacted");
    sorted(&rows, 1..2).ingest().expect("ingested");
    assert!(levels(&rows).contains(&0), "a file should land in level 0 even though it overlaps no key");
    for _ in 0..3 {
        // The deletion is not flushed, so RocksDB refuses the first attempt to ingest.
        delete(&rows, 1..10_000);
        sorted(&rows, 1..3_001).ingest().expect("ingested");
        let level_0 = rows.database.level_0_files(Family::Items).expect("counted");
        assert!(level_0 <= files::LEVEL_0_FILES_MAX + 1, "{level_0} files in level 0");
        assert_eq!(count(&rows), 3_002);
    }
}

#[test]
fn concurrent_flushes_each_make_their_callers_writes_durable() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = &open(directory.path());
    thread::scope(|scope| {
        for number in 0..16 {
            scope.spawn(move || {
                apply(rows, number);
                rows.flush().expect("flushed");
                assert!(rows.get_durable(Family::Items, &key(number)).expect("read").is_some());
            });
        }
    });
}

#[test]
fn uncached_scan_leaves_the_rows_on_disk() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    sorted(&rows, 0..100).ingest().expect("ingested");
    let mut visited = 0;
    let mut visit = |_: &[u8], _: &[u8]| {
        visited += 1;
        std::ops::ControlFlow::Continue(())
    };
    rows.view().expect("create a view").scan_uncached(Family::Items, &range(0..100), &mut visit).expect("scanned");
    assert_eq!(visited, 100);
    assert!(matches!(rows.get_within(MaxReadTier::Memory, Family::Items, &key(50)), Err(DiskError::NotInMemory)));
}

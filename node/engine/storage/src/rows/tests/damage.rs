//! Tests that a damaged SST file stops no writes, and can be removed from any level.

use super::*;
use stator_environment::DamagedFile;
use std::ops::Range as Keys;

fn key(number: u64) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

fn range(keys: Keys<u64>) -> KeyRange {
    KeyRange { start: key(keys.start), end: Some(key(keys.end)) }
}

fn delete(rows: &RocksRows, keys: Keys<u64>) {
    let mut batch = WriteBatch::default();
    batch.delete_range(Family::Items, range(keys));
    rows.write(batch).expect("written");
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Returns rows 0 to 299 and 500, of which those near 0 are unreadable, and the path of the damaged file. That file has
/// the tombstone of row 400, which an older file holds.
fn damaged_rows(directory: &Path, is_in_level_0: bool) -> (RocksRows, PathBuf) {
    let rows = open(directory);
    apply(&rows, 400);
    rows.flush().expect("flushed");
    (0..300).chain([500]).for_each(|index| apply(&rows, index));
    delete(&rows, 400..401);
    rows.flush().expect("flushed");
    if !is_in_level_0 {
        rows.compact(Family::Items, &range(0..501)).expect("compacted");
    }
    drop(rows);
    let table = largest_table(directory);
    let mut bytes = fs::read(&table).expect("read the SST file");
    bytes[1000] ^= 1;
    fs::write(&table, bytes).expect("written");
    (open(directory), table)
}

fn flush_more(rows: &RocksRows, count: u64) {
    for _ in 0..count {
        [100, 200].into_iter().for_each(|index| apply(rows, index));
        rows.flush().expect("the rows should stay writable");
    }
}

fn only_damaged_file(rows: &RocksRows) -> DamagedFile {
    let mut found = Vec::new();
    wait_until("the damage to be found", || {
        found = if rows.files().may_have_damage() { rows.files().damaged().expect("listed") } else { Vec::new() };
        !found.is_empty()
    });
    assert_eq!(found.len(), 1);
    found.remove(0)
}

#[test]
fn verification_fails_only_for_the_damaged_file() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let (rows, table) = damaged_rows(directory.path(), true);
    assert!(!rows.files().may_have_damage() && rows.files().verify(u64::MAX).expect("a deleted file is intact"));
    let mut files = rows.files().list().expect("listed");
    assert!(files.len() > 2);
    files.retain(|file| !rows.files().verify(file.number).expect("verified"));
    let file = only_damaged_file(&rows);
    assert_eq!((files.len(), files[0].number), (1, file.number));
    assert!(table.ends_with(format!("{:06}.sst", file.number)));
}

#[test]
fn compaction_that_meets_a_damaged_file_reports_it_and_stops_no_writes() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let (rows, _) = damaged_rows(directory.path(), true);
    flush_more(&rows, 4);
    let file = only_damaged_file(&rows);
    for _ in 0..crate::rows::pressure::LEVEL_0_FILES.start {
        flush_more(&rows, 1);
        rows.files().compact_around(&file).expect("merged");
    }
    assert!(rows.database.level_0_files(Family::Items).expect("counted") <= 12);
    assert_eq!(rows.get(Family::Items, &key(200)).expect("read"), Some(noise(200).into()));
}

#[test]
fn erasure_whose_compaction_meets_a_damaged_file_does_not_report_success() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let (rows, _) = damaged_rows(directory.path(), true);
    let erase = |family| rows.erase_old_values(family, &range(0..501), rows.write_position()).expect("attempted");
    assert_eq!([Family::Items, Family::State].map(erase), [false, true]);
}

#[test]
fn removal_of_a_damaged_file_keeps_the_rewritten_rows_and_revives_none() {
    for is_in_level_0 in [true, false] {
        let directory = tempfile::tempdir().expect("create a temp directory");
        let (rows, table) = damaged_rows(directory.path(), is_in_level_0);
        flush_more(&rows, 4);
        let rewritten = rows.files().rewrite(Family::Items, &range(0..50));
        assert!(matches!(rewritten, Err(DiskError::DamagedFile(_))), "{rewritten:?}");
        let (file, old_view) = (only_damaged_file(&rows), rows.view().expect("create a view"));
        rows.files().rewrite(Family::Items, &KeyRange { start: key(50), ..file.range.clone() }).expect("rewritten");
        delete(&rows, 0..50);
        rows.files().remove(&file).expect("removed");
        assert!(matches!(old_view.get(Family::Items, &key(60)), Err(DiskError::DamagedFile(_))));
        assert!(matches!(scan_items(&*old_view), Err(DiskError::DamagedFile(_))));
        wait_until("the deletion of the file", || !table.exists());
        assert_eq!(rows.files().damaged().expect("listed"), []);
        wait_until("a compaction", || rows.database.level_0_files(Family::Items).expect("counted") < 4);
        let killed = kill(directory.path());
        for rows in [rows, open(killed.path())] {
            assert_eq!(scan_items(&*rows.view().expect("create a view")).expect("scanned"), 251);
            assert_eq!(rows.get(Family::Items, &key(60)).expect("read"), Some(noise(60).into()));
        }
    }
}

#[test]
fn rewrite_loses_no_concurrent_write() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let rows = open(directory.path());
    thread::scope(|scope| {
        let writer = scope.spawn(|| (0..2_000).for_each(|index| apply(&rows, index * 7 % 2_000)));
        while !writer.is_finished() {
            rows.files().rewrite(Family::Items, &range(0..2_000)).expect("rewritten");
        }
    });
    assert_eq!(scan_items(&*rows.view().expect("create a view")).expect("scanned"), 2_000);
}

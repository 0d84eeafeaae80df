//! Tests deferred appends, and the report of which entries are cached.

use super::*;

fn append_deferred(log: &FileLog, replica: ReplicaId) -> Receiver<Result<(), DiskError>> {
    let (done, result) = waiter();
    log.append_deferred(replica, entries(1, 2, 10), done);
    result
}

#[test]
fn deferred_appends_are_readable_at_once_and_durable_after_start_sync() {
    let directory = directory();
    let log = open(directory.path());
    let results = [QUIET, BUSY].map(|replica| append_deferred(&log, replica));
    assert_eq!(log.read(BUSY, 1, 3, usize::MAX).expect("readable"), entries(1, 2, 10));
    log.start_sync();
    for result in results {
        result.recv().expect("done should be called").expect("durable");
    }
    let on_disk = recovered(directory.path()).expect("recover the log");
    assert_eq!(on_disk.into_iter().map(|(_, _, entries)| entries).collect::<Vec<_>>(), vec![entries(1, 2, 10); 2]);
}

#[test]
fn deferred_append_is_written_when_the_log_is_dropped() {
    let directory = directory();
    let log = open(directory.path());
    let result = append_deferred(&log, QUIET);
    drop(log);
    result.recv().expect("done should be called").expect("durable");
    assert_eq!(open(directory.path()).state(QUIET).last, Some(2));
}

#[test]
fn is_cached_is_false_for_evicted_and_missing_entries() {
    let directory = directory();
    let settings = Settings { memory_bytes: 0, ..Settings::default() };
    let log = FileLog::open(directory.path(), &settings, LogMetrics::default()).expect("open the log");
    for index in 1..=4 {
        append(&log, QUIET, index, 1, settings.recent_entries_bytes() / 2).expect("durable");
    }
    assert_eq!([1, 4, 5].map(|index| log.is_cached(QUIET, index)), [false, true, false]);
}

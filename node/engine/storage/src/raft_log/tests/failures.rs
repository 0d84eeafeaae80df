//! Tests the Raft log with modified or missing files, and its behavior on failure and shutdown.

use super::*;
use rustix::fs::{FallocateFlags, fallocate};
use std::time::Duration;

const FIRST: &str = "00000001.log";

/// Creates a log of three segments with three batches each.
fn three_segments() -> TempDir {
    let directory = directory();
    let log = open(directory.path());
    (1..=9).for_each(|index| append(&log, QUIET, index, 1, 1100).expect("durable"));
    directory
}

/// Returns the segment's bytes with `reserved_bytes` replaced in the header.
pub(super) fn with_reserved_bytes(mut bytes: Vec<u8>, reserved_bytes: u64) -> Vec<u8> {
    let mut header = frame::SegmentHeader::decode(&bytes, "sample").expect("decode the header");
    header.reserved_bytes = reserved_bytes;
    bytes[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.encode());
    bytes
}

#[test]
fn a_new_segment_records_its_preallocated_length() {
    let directory = directory();
    drop(open(directory.path()));
    let bytes = fs::read(directory.path().join(FIRST)).expect("read the segment");
    let header = frame::SegmentHeader::decode(&bytes, FIRST).expect("decode the header");
    let is_preallocated = bytes.len() > SEGMENT_HEADER_BYTES;
    assert_eq!(header.reserved_bytes, if is_preallocated { small().segment_bytes } else { 0 });
}

#[test]
fn opening_a_preallocated_segment_that_is_truncated_inside_a_frame_fails() {
    let (whole, batches) = sample();
    let whole = with_reserved_bytes(whole, 4096);
    for cut in SEGMENT_HEADER_BYTES + 1..=whole.len() {
        let directory = directory_with(&whole[..cut]);
        let found = recovered(directory.path());
        if let Some((_, expected)) = batches.iter().find(|(end, _)| *end == cut) {
            assert_eq!(&found.expect("a segment that ends between frames should be recovered"), expected);
        } else {
            assert!(
                matches!(found, Err(DiskError::Damaged(reason)) if reason.contains("truncated")),
                "truncated at {cut}"
            );
            assert_eq!(fs::read(directory.path().join(FIRST)).expect("read the segment"), &whole[..cut]);
        }
    }
}

/// The second file length simulates a power cut during `segment::close`: the new length is durable, but the last frame
/// is not.
#[test]
fn opening_a_preallocated_segment_with_a_torn_last_frame_succeeds() {
    let (whole, batches) = sample();
    let whole = with_reserved_bytes(whole, 4096);
    for length in [4096, whole.len()] {
        for written in [0, 8, frame::FRAME_HEADER_BYTES] {
            let mut torn = whole[..batches[6].0 + written].to_vec();
            torn.resize(length, 0);
            assert_eq!(
                recovered(directory_with(&torn).path()).expect("a torn write should be tolerated"),
                batches[6].1
            );
        }
    }
}

#[test]
fn renamed_segment_or_segment_of_another_log_is_reported_as_damaged() {
    let (own, other) = (three_segments(), three_segments());
    let last = own.path().join("00000003.log");
    let renamed = own.path().join("00000004.log");
    fs::rename(&last, &renamed).expect("renamed");
    assert!(matches!(recovered(own.path()), Err(DiskError::Damaged(_))));
    fs::rename(&renamed, &last).expect("renamed");
    assert!(recovered(own.path()).is_ok());
    fs::copy(other.path().join("00000003.log"), &last).expect("copied");
    assert!(matches!(recovered(own.path()), Err(DiskError::Damaged(_))));
}

#[test]
fn opening_without_the_oldest_or_newest_segment_fails_until_it_is_put_back() {
    for name in [FIRST, "00000003.log"] {
        let directory = three_segments();
        let (path, aside) = (directory.path().join(name), directory.path().join("aside"));
        fs::rename(&path, &aside).expect("move the segment away");
        for _ in 0..2 {
            let opened = FileLog::open(directory.path(), &small(), LogMetrics::default());
            assert!(matches!(opened, Err(DiskError::Damaged(reason)) if reason.contains(name)), "{name}");
        }
        fs::rename(&aside, &path).expect("move the segment back");
        assert_eq!(open(directory.path()).read(QUIET, 1, 10, usize::MAX).expect("readable"), entries(1, 9, 1100));
    }
}

#[test]
fn deleting_the_oldest_segment_records_the_next_one_as_oldest() {
    let directory = three_segments();
    segment::remove(directory.path(), &directory.path().join(FIRST)).expect("removed");
    assert!(recover::recover(directory.path(), &Encryption::default()).is_ok());
    fs::remove_file(directory.path().join("00000002.log")).expect("removed");
    assert!(matches!(recovered(directory.path()), Err(DiskError::Damaged(_))));
}

/// A crash can leave a marker file outdated or missing.
#[test]
fn opening_the_log_repairs_the_files_that_mark_its_oldest_and_newest_segments() {
    for outdated in ["newest-00000002", "no-marker"] {
        let directory = three_segments();
        let path = directory.path();
        fs::rename(path.join("newest-00000003"), path.join(outdated)).expect("renamed");
        assert_eq!(open(path).state(QUIET).last, Some(9));
        assert!(path.join("oldest-00000001").exists() && path.join("newest-00000004").exists(), "{outdated}");
    }
}

#[test]
fn stale_frame_after_last_batch_is_not_replayed() {
    let (segment, batches) = sample();
    let first_vote = &segment[SEGMENT_HEADER_BYTES..batches[0].0];
    let directory = directory_with(&[&segment, first_vote].concat());
    assert_eq!(recovered(directory.path()).expect("the stale frame should count as a torn write"), batches[7].1);
}

#[test]
fn corrupt_batch_written_after_restart_is_not_mistaken_for_torn_write() {
    let directory = three_segments();
    let log = open(directory.path());
    (10..12).for_each(|index| append(&log, QUIET, index, 1, 100).expect("durable"));
    drop(log);
    let file =
        fs::OpenOptions::new().write(true).open(directory.path().join("00000004.log")).expect("open the segment");
    file.write_all_at(b"x", 150).expect("written");
    assert!(matches!(recovered(directory.path()), Err(DiskError::Damaged(_))));
}

#[test]
fn raft_log_recovers_entries_whose_zeros_are_stored_as_a_hole_in_a_sparse_file() {
    let directory = directory();
    let log = FileLog::open(directory.path(), &Settings::default(), LogMetrics::default()).expect("open the log");
    // Entry 256 consists of zeros, because each entry is filled with the low byte of its index.
    append(&log, QUIET, 256, 2, 300_000).expect("durable");
    drop(log);
    let file = fs::OpenOptions::new().write(true).open(directory.path().join(FIRST)).expect("open the segment");
    // Ignore errors: on a file system without sparse files, the zeros simply stay.
    let _ = fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 1 << 17, 1 << 17);
    assert!(open(directory.path()).read(QUIET, 256, 258, usize::MAX).expect("readable") == entries(256, 2, 300_000));
}

#[test]
fn log_recovery_rewrites_every_batch_that_was_written_without_fsync() {
    let directory = directory();
    let settings = Settings { durability: Durability::Relaxed, ..small() };
    let log = FileLog::open(directory.path(), &settings, LogMetrics::default()).expect("open the log");
    vote(&log, QUIET, "mine").expect("durable");
    let synced = log.size();
    (1..=3).for_each(|index| append(&log, QUIET, index, 1, 10).expect("written"));
    drop(log);
    let found = recover::recover(directory.path(), &Encryption::default()).expect("recover the log");
    let file = fs::OpenOptions::new().write(true).open(directory.path().join(FIRST)).expect("open the segment");
    file.write_all_at(&[0; 1000], synced).expect("written");
    found.make_durable().expect("rewrite the tail");
    assert_eq!(open(directory.path()).read(QUIET, 1, 9, usize::MAX).expect("readable"), entries(1, 3, 10));
}

#[test]
fn dropping_the_log_writes_all_queued_records() {
    let directory = directory();
    let log = open(directory.path());
    (1..=200).for_each(|index| log.append(QUIET, entries(index, 1, 10), waiter().0));
    log.truncate_after(QUIET, 199);
    drop(log);
    assert_eq!(open(directory.path()).state(QUIET).last, Some(199));
}

#[test]
fn log_write_queued_behind_a_failed_batch_also_fails() {
    let directory = directory();
    let settings = Settings { durability: Durability::Relaxed, ..Settings::default() };
    let shared = Arc::new(Shared { state: Mutex::default(), wake: Condvar::new(), metrics: LogMetrics::default() });
    let recovered = recover::recover(directory.path(), &Encryption::default()).expect("recover the log");
    let mut writer =
        Writer::start(Arc::clone(&shared), directory.path(), &settings, recovered).expect("start the writer");
    // The first batch fails when its vote is synced. The second batch needs no sync, but must fail too.
    writer.active.appender.file = Arc::new(fs::File::create("/dev/null").expect("open /dev/null"));
    let log = FileLog { shared: Arc::clone(&shared), thread: None };
    let (done, result) = waiter();
    log.save_vote(QUIET, Bytes::new(), waiter().0);
    log.append(QUIET, entries(1, 1, 4 << 20), waiter().0);
    log.append(QUIET, entries(2, 1, 1), done);
    drop(log);
    writer.run();
    assert!(matches!(result.try_recv(), Ok(Err(DiskError::Failed { .. }))));
    assert_eq!(shared.state.lock().queued_bytes, 0);
}

#[test]
fn corrupt_entry_found_while_reclaiming_keeps_its_segment_only_until_it_is_purged() {
    let directory = directory();
    append(&open(directory.path()), QUIET, 1, 1, 500).expect("durable");
    let log = open(directory.path());
    let file = fs::OpenOptions::new().write(true).open(directory.path().join(FIRST)).expect("open the segment");
    file.write_all_at(b"x", 300).expect("written");
    for index in 1..20 {
        log.purge(BUSY, index - 1, Bytes::new());
        append(&log, BUSY, index, 1, 3000).expect("the log should stay writable");
    }
    assert!(log.may_have_damage());
    log.purge(QUIET, 1, Bytes::new());
    wait_until_repaired(&log);
    drop(log);
    assert_eq!(open(directory.path()).state(BUSY).last, Some(19));
}

#[test]
fn segment_that_fails_its_verification_is_replaced_with_its_votes_and_intact_entries() {
    let directory = directory();
    let log = open(directory.path());
    append(&log, BUSY, 1, 1, 500).expect("durable");
    log.purge(BUSY, 1, Bytes::new());
    append(&log, QUIET, 1, 2, 500).expect("durable");
    vote(&log, QUIET, "vote").expect("durable");
    let number = log.list().expect("listed")[0].number;
    assert!(log.verify(number).expect("verified") && !log.may_have_damage());
    let file = fs::OpenOptions::new().write(true).open(directory.path().join(FIRST)).expect("open the segment");
    file.write_all_at(b"x", 300).expect("written");
    assert!(!log.verify(number).expect("verified"));
    wait_until_repaired(&log);
    drop(log);
    let log = open(directory.path());
    assert_eq!(log.read(QUIET, 1, 3, usize::MAX).expect("read"), entries(1, 2, 500));
    assert_eq!(log.state(QUIET).vote, Some(Bytes::from_static(b"vote")));
}

fn wait_until_repaired(log: &FileLog) {
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while log.may_have_damage() {
        assert!(std::time::Instant::now() < deadline, "the damaged segment was not deleted in time");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn failure_hook_that_is_set_after_the_failure_runs_at_once() {
    let directory = directory();
    let log = open(directory.path());
    log.shared.state.lock().failure = Some(DiskError::Full { action: "write" });
    let (sender, failed) = channel();
    log.on_failure(Box::new(move |failure| drop(sender.send(failure))));
    assert!(failed.try_recv().is_ok());
}

#[test]
fn relaxed_durability_syncs_when_starting_or_deleting_a_segment_or_removing_a_replica() {
    let directory = directory();
    let mut registry = Registry::default();
    let settings = Settings { durability: Durability::Relaxed, ..small() };
    let log = FileLog::open(directory.path(), &settings, LogMetrics::new(&mut registry)).expect("open the log");
    (1..=2).for_each(|index| append(&log, QUIET, index, 1, 3000).expect("written"));
    assert_eq!(syncs(&registry), 1, "a segment should be synced before the next one is started");
    log.purge(QUIET, 1, Bytes::new());
    // The second append lands in a later batch than the purge, so the purge is fully processed by then.
    (3..=4).for_each(|index| append(&log, QUIET, index, 1, 1).expect("written"));
    assert_eq!(syncs(&registry), 2, "the log should sync before it deletes the first segment");
    let (done, result) = waiter();
    log.remove(QUIET, done);
    assert!(result.recv().is_ok_and(|result| result.is_ok()));
    assert_eq!(syncs(&registry), 3);
}

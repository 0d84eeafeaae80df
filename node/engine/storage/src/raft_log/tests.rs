//! Tests the Raft log against truncated files, flipped bits, full disks and idle replicas.

mod contract;
mod deferred;
mod encrypted;
mod failures;

use super::{
    frame::{self, FORMAT_VERSION, SEGMENT_HEADER_BYTES},
    *,
};
use crate::settings::Durability;
use failures::with_reserved_bytes;
use prometheus_client::registry::Registry;
use std::{
    fs,
    os::unix::fs::FileExt,
    path::PathBuf,
    process::Command,
    sync::mpsc::{Receiver, channel},
};
use tempfile::TempDir;

const QUIET: ReplicaId = ReplicaId(1);
const BUSY: ReplicaId = ReplicaId(2);

fn small() -> Settings {
    Settings { segment_bytes: 4096, ..Settings::default() }
}

fn open(directory: &Path) -> FileLog {
    FileLog::open(directory, &small(), LogMetrics::default()).expect("open the log")
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("create a temp directory")
}

fn waiter() -> (DoneCallback, Receiver<Result<(), DiskError>>) {
    let (sender, receiver) = channel();
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

fn entries(from: u64, count: u64, bytes: usize) -> Vec<(u64, Bytes)> {
    (from..from + count).map(|index| (index, Bytes::from(vec![index as u8; bytes]))).collect()
}

/// Appends `count` entries of `bytes` bytes each, starting at index `from`, and waits for the result.
fn append(log: &FileLog, replica: ReplicaId, from: u64, count: u64, bytes: usize) -> Result<(), DiskError> {
    let (done, result) = waiter();
    log.append(replica, entries(from, count, bytes), done);
    result.recv().expect("done should be called")
}

fn vote(log: &FileLog, replica: ReplicaId, vote: &'static str) -> Result<(), DiskError> {
    let (done, result) = waiter();
    log.save_vote(replica, Bytes::from_static(vote.as_bytes()), done);
    result.recv().expect("done should be called")
}

/// Returns the number of log syncs, as reported by the metrics.
fn syncs(registry: &Registry) -> u64 {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, registry).expect("text");
    let count = text.lines().find_map(|line| line.strip_prefix("stator_storage_log_sync_seconds_count "));
    count.and_then(|count| count.parse().ok()).expect("the metrics should include the sync count")
}

/// The observable contents of a log: the state and entries of every replica.
type LogDump = Vec<(ReplicaId, ReplicaLogState, Vec<(u64, Bytes)>)>;

fn dump(index: &Index) -> LogDump {
    let replica = |replica: ReplicaId| {
        let sources = index.read(replica, 0, 1000, usize::MAX);
        let start = index.state(replica).purged.map_or(1, |(purged, _)| purged + 1);
        let sources = if sources.is_empty() { index.read(replica, start, 1000, usize::MAX) } else { sources };
        (replica, index.state(replica), load_entries(sources).expect("readable"))
    };
    index.replicas().into_iter().map(replica).collect()
}

fn recovered(directory: &Path) -> Result<LogDump, DiskError> {
    let recovered = recover::recover(directory, &Encryption::default())?;
    recovered.make_durable()?;
    Ok(dump(&recovered.index))
}

/// Builds a one-segment log. Returns its bytes and, for each batch, its end offset and the log contents after it.
fn sample() -> (Vec<u8>, Vec<(usize, LogDump)>) {
    let directory = directory();
    let log = open(directory.path());
    let mut batches = Vec::new();
    for step in 0..8 {
        match step {
            0 => vote(&log, QUIET, "term 1").expect("durable"),
            1 => append(&log, QUIET, 1, 3, 5).expect("durable"),
            2 => append(&log, BUSY, 7, 2, 17).expect("durable"),
            3 => log.truncate_after(QUIET, 2),
            4 => append(&log, QUIET, 3, 1, 9).expect("durable"),
            5 => log.purge(QUIET, 1, Bytes::from_static(b"mark")),
            6 => vote(&log, QUIET, "term 2").expect("durable"),
            _ => append(&log, QUIET, 4, 1, 1).expect("durable"),
        }
        // Truncate and purge have no callback, so wait for the queue to drain to give each its own batch.
        while log.queued_bytes() > 0 {
            std::thread::yield_now();
        }
        let state = log.shared.state.lock();
        batches.push((state.index.bytes() as usize, dump(&state.index)));
    }
    drop(log);
    let bytes = fs::read(directory.path().join("00000001.log")).expect("read the segment");
    (bytes[..batches[7].0].to_vec(), batches)
}

/// Creates a log directory with one segment, on tmpfs if possible, because the tests open hundreds of these logs.
fn directory_with(segment: &[u8]) -> TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap_or_else(|_| directory());
    fs::write(directory.path().join("00000001.log"), segment).expect("written");
    directory
}

#[test]
fn log_truncated_at_any_byte_recovers_all_complete_batches() {
    // Without preallocation, a crash can leave a file of any length.
    let (segment, batches) = sample();
    let segment = with_reserved_bytes(segment, 0);
    for cut in SEGMENT_HEADER_BYTES..=segment.len() {
        let expected = batches.iter().rev().find(|(end, _)| *end <= cut);
        let expected = expected.map(|(_, dump)| dump.clone()).unwrap_or_default();
        let behind = [&[][..], &[0; 300], &[0xa5; 300]][cut % 3];
        let directory = directory_with(&[&segment[..cut], behind].concat());
        let found = recovered(directory.path()).expect("a torn tail should not count as corruption");
        // The truncated batch may be recovered too if it lost only zero bytes. This happens if those bytes were
        // padding, or if the test appended zeros in their place.
        assert!(found == expected || found == next(&segment, &batches, cut), "log truncated at byte {cut}");
        assert_eq!(recovered(directory.path()).expect("reopen the log"), found, "truncated at {cut}");
    }
}

/// Returns the expected log contents if cutting the segment at offset `cut` removes only zero bytes from a batch, which
/// therefore survives. Returns an empty log if there is no such batch.
fn next(segment: &[u8], batches: &[(usize, LogDump)], cut: usize) -> LogDump {
    let batch = batches.iter().find(|(end, _)| *end > cut && segment[cut..*end].iter().all(|byte| *byte == 0));
    batch.map(|(_, dump)| dump.clone()).unwrap_or_default()
}

#[test]
fn bit_flip_before_last_batch_is_detected_unless_in_padding() {
    let (segment, batches) = sample();
    let whole = &batches[7].1;
    let mut refused = 0;
    for position in 0..batches[6].0 {
        let mut flipped = segment.clone();
        flipped[position] ^= 0x10;
        match recovered(directory_with(&flipped).path()) {
            Err(DiskError::Damaged(_)) => refused += 1,
            Ok(found) if found == *whole => assert_eq!(segment[position], 0, "only padding may change undetected"),
            other => panic!("byte {position}: {other:?}"),
        }
    }
    assert!(refused > batches[6].0 * 9 / 10);
}

#[test]
fn bit_flip_or_missing_file_in_older_segments_is_reported_as_damaged() {
    let directory = directory();
    let log = open(directory.path());
    for index in 1..20 {
        append(&log, QUIET, index, 1, 1000).expect("durable");
    }
    drop(log);
    let first = directory.path().join("00000001.log");
    let whole = fs::read(&first).expect("read the segment");
    // Corrupt the last frame of the first segment. Recovery can tell this from a torn write only because a later
    // segment exists, which proves that the frame was durable.
    let mut flipped = whole.clone();
    flipped[whole.len() - 100] ^= 1;
    fs::write(&first, &flipped).expect("written");
    assert!(matches!(recovered(directory.path()), Err(DiskError::Damaged(_))));
    assert_eq!(fs::read(&first).expect("read the segment"), flipped, "recovery should not modify a corrupt file");
    fs::write(&first, whole).expect("written");
    assert!(recovered(directory.path()).is_ok());
    fs::remove_file(directory.path().join("00000003.log")).expect("removed");
    assert!(matches!(recovered(directory.path()), Err(DiskError::Damaged(_))), "a missing segment should be detected");
}

#[test]
fn segment_with_newer_format_is_rejected_with_its_version_in_the_error() {
    let mut segment = sample().0;
    segment[8] = FORMAT_VERSION + 1;
    let checksum = crc32c::crc32c(&segment[..60]);
    segment[60..64].copy_from_slice(&checksum.to_le_bytes());
    let error = recovered(directory_with(&segment).path()).expect_err("recovery should fail").to_string();
    assert!(error.contains("format 3") && error.contains("start a newer stator"), "{error}");
}

#[test]
fn log_frame_proves_that_earlier_writes_were_synced_only_if_it_belongs_to_the_same_log() {
    let mut frame = vec![0; frame::FRAME_HEADER_BYTES];
    frame.extend_from_slice(b"records");
    frame::seal(&mut frame, 1234, 9, 8);
    assert!(frame::proves_durable(&frame, 1234, 8));
    assert!(!frame::proves_durable(&frame, 1234, 9));
    assert!(!frame::proves_durable(&frame, 1235, 8));
}

#[test]
fn callbacks_run_in_call_order_and_appends_share_syncs() {
    let directory = directory();
    let mut registry = Registry::default();
    let metrics = LogMetrics::new(&mut registry);
    let log = FileLog::open(directory.path(), &Settings::default(), metrics).expect("open the log");
    let (sender, order) = channel();
    for call in 0..2000_u64 {
        let sender = sender.clone();
        let done = Box::new(move |result: Result<(), DiskError>| {
            sender.send((call, result.is_ok())).expect("send to the test thread");
        });
        log.append(ReplicaId(call % 7), entries(1 + call / 7, 1, 100), done);
        assert_eq!(log.state(ReplicaId(call % 7)).last, Some(1 + call / 7), "an append should be visible at once");
    }
    drop(sender);
    let order: Vec<_> = order.iter().collect();
    assert_eq!(order, (0..2000).map(|call| (call, true)).collect::<Vec<_>>());
    assert!(syncs(&registry) < 1000, "appends should share syncs, but there were {}", syncs(&registry));
    assert_eq!(log.queued_bytes(), 0);
}

#[test]
fn non_consecutive_append_is_rejected_and_changes_nothing() {
    let directory = directory();
    let log = open(directory.path());
    append(&log, QUIET, 5, 2, 1).expect("the first append may start at any index");
    for from in [8, 6, 1] {
        assert!(matches!(append(&log, QUIET, from, 1, 1), Err(DiskError::Failed { .. })), "append at index {from}");
    }
    log.purge(QUIET, 100, Bytes::new());
    assert!(append(&log, QUIET, 7, 1, 1).is_err(), "an append below the purged index should fail");
    append(&log, QUIET, 101, 1, 1).expect("an append right after the purged index should succeed");
    drop(log);
    let log = open(directory.path());
    assert_eq!(log.state(QUIET).last, Some(101));
}

/// A gap in the entry indexes can span nearly all of `u64`. It must be reported without allocating memory for it.
#[test]
fn gap_in_replayed_entries_is_reported_as_damaged_unless_purged() {
    let location = |offset| Location { segment: 1, offset, bytes: 1 };
    let far = u64::MAX - 1;
    let mut index = Index::default();
    index.replay(QUIET, 1, &[location(0), location(8)]);
    index.replay(QUIET, far, &[location(16)]);
    let result = index.finish_replay();
    assert!(matches!(&result, Err(DiskError::Damaged(text)) if text.starts_with("entry 3 of")), "{result:?}");
    index.purge(QUIET, 0, far - 1, Bytes::from_static(b"mark"));
    index.finish_replay().expect("a purged gap should be accepted");
    assert_eq!(index.state(QUIET).last, Some(far));
}

#[test]
fn idle_replica_does_not_prevent_reclaiming_segments_of_busy_replica() {
    let directory = directory();
    let mut log = open(directory.path());
    vote(&log, QUIET, "mine").expect("durable");
    append(&log, QUIET, 1, 3, 700).expect("durable");
    log.purge(QUIET, 1, Bytes::from_static(b"one"));
    let quiet = |log: &FileLog| (log.state(QUIET), log.read(QUIET, 2, 9, usize::MAX).expect("readable"));
    let before = quiet(&log);
    let mut index = 1;
    for round in 0..30 {
        for _ in 0..10 {
            append(&log, BUSY, index, 1, 600).expect("durable");
            log.purge(BUSY, index - 1, Bytes::new());
            index += 1;
        }
        if round % 10 == 9 {
            drop(log);
            log = open(directory.path());
        }
        assert!(log.size() < 10 * 4096, "the log grew to {} bytes", log.size());
        assert_eq!(quiet(&log), before, "round {round}");
    }
    drop(log);
    let files = segment::list(directory.path()).expect("listed").len();
    assert!(files < 10, "too many segment files remain: {files}");
}

#[test]
fn segment_is_kept_while_purge_of_its_entries_is_still_queued() {
    const BATCH_BYTES: usize = 4 << 20;
    let directory = directory();
    let log = Arc::new(open(directory.path()));
    let (sender, sizes) = channel();
    let (caller, shared) = (Arc::clone(&log), Arc::clone(&log.shared));
    // Make the four log operations from the writer thread, so that all are queued before the first is written.
    let calls = move |_| {
        caller.append(QUIET, entries(1, 1, BATCH_BYTES), waiter().0);
        caller.append(BUSY, entries(1, 1, BATCH_BYTES), waiter().0);
        let send_size = move |_| sender.send(shared.state.lock().index.bytes()).expect("send to the test thread");
        caller.append(BUSY, entries(2, 1, BATCH_BYTES), Box::new(send_size));
        caller.purge(QUIET, 1, Bytes::new());
    };
    log.remove(QUIET, Box::new(calls));
    assert!(sizes.recv().expect("done should be called") > 3 * BATCH_BYTES as u64, "a segment was deleted too early");
}

#[test]
fn reading_a_segment_skips_its_preallocated_space() {
    let directory = directory();
    let log = FileLog::open(directory.path(), &Settings::default(), LogMetrics::default()).expect("open the log");
    append(&log, QUIET, 1, 1, 10).expect("durable");
    drop(log);
    let path = directory.path().join("00000001.log");
    let reserved = fs::metadata(&path).expect("stat the segment").len();
    let (_, contents) = segment::read(&path).expect("readable");
    // Some file systems do not preallocate, and some report holes at a coarser granularity.
    assert!(contents.hole_at <= 1 << 20, "{} bytes read of {reserved}", contents.hole_at);
    assert!(reserved == Settings::default().segment_bytes || reserved <= 1 << 20, "{reserved} bytes");
}

#[test]
fn restarts_without_writes_do_not_accumulate_empty_segments() {
    let directory = directory();
    append(&open(directory.path()), QUIET, 1, 1, 10).expect("durable");
    for _ in 0..5 {
        drop(open(directory.path()));
    }
    assert_eq!(open(directory.path()).state(QUIET).last, Some(1));
    assert!(segment::list(directory.path()).expect("listed").len() <= 2);
}

#[test]
fn entry_larger_than_segment_size_is_stored_and_read() {
    let directory = directory();
    let log = open(directory.path());
    append(&log, QUIET, 1, 2, 20_000).expect("durable");
    append(&log, QUIET, 3, 1, 10).expect("durable");
    drop(log);
    let log = open(directory.path());
    assert_eq!(log.read(QUIET, 1, 4, usize::MAX).expect("readable").len(), 3);
    assert_eq!(log.read(QUIET, 1, 4, 20_000).expect("readable").len(), 1);
    assert_eq!(log.read(QUIET, 1, 4, 0).expect("readable").len(), 1, "the first entry is always returned");
}

#[test]
fn read_of_entry_corrupted_on_disk_fails() {
    let directory = directory();
    let log = open(directory.path());
    append(&log, QUIET, 1, 1, 500).expect("durable");
    drop(log);
    let log = open(directory.path());
    let file = fs::OpenOptions::new().write(true).open(directory.path().join("00000001.log")).expect("open the file");
    file.write_all_at(b"x", 300).expect("written");
    assert!(matches!(log.read(QUIET, 1, 2, usize::MAX), Err(DiskError::Damaged(_))));
}

#[test]
fn relaxed_durability_syncs_votes_but_not_appends() {
    let directory = directory();
    let mut registry = Registry::default();
    let metrics = LogMetrics::new(&mut registry);
    let settings = Settings { durability: Durability::Relaxed, ..Settings::default() };
    let log = FileLog::open(directory.path(), &settings, metrics).expect("open the log");
    append(&log, QUIET, 1, 1, 10).expect("written");
    append(&log, QUIET, 2, 1, 10).expect("written");
    assert_eq!(syncs(&registry), 0);
    vote(&log, QUIET, "mine").expect("durable");
    assert_eq!(syncs(&registry), 1);
    drop(log);
    // Only a later frame can prove that a frame was synced. None was written after the only sync, so corruption is
    // treated as a torn write.
    let path = directory.path().join("00000001.log");
    let mut bytes = fs::read(&path).expect("read the segment");
    bytes[100] ^= 1;
    fs::write(&path, bytes).expect("written");
    assert_eq!(recovered(directory.path()).expect("corruption should count as a torn write"), LogDump::new());
}

/// Opens a log whose writes to the active segment succeed, but whose syncs fail.
fn open_without_sync(directory: &Path) -> FileLog {
    let shared = Arc::new(Shared { state: Mutex::default(), wake: Condvar::new(), metrics: LogMetrics::default() });
    let recovered = recover::recover(directory, &Encryption::default()).expect("recover the log");
    let mut writer = Writer::start(Arc::clone(&shared), directory, &small(), recovered).expect("start the writer");
    // `/dev/null` accepts all writes, but syncing it fails.
    let device = fs::OpenOptions::new().write(true).open("/dev/null").expect("open /dev/null");
    (writer.active.appender.file, writer.active.appender.direct) = (Arc::new(device), None);
    FileLog::run(shared, writer).expect("start the writer thread")
}

#[test]
fn all_log_operations_fail_after_a_failed_sync() {
    let directory = directory();
    append(&open(directory.path()), QUIET, 1, 1, 10).expect("durable");
    let log = open_without_sync(directory.path());
    let (sender, failed) = channel();
    log.on_failure(Box::new(move |failure| drop(sender.send(failure))));
    let is_sync = |failure: &DiskError| matches!(failure, DiskError::Failed { action: "sync the Raft log", .. });
    assert!(append(&log, QUIET, 2, 1, 10).is_err_and(|failure| is_sync(&failure)));
    assert!(failed.recv().is_ok_and(|failure| is_sync(&failure)));
    log.truncate_after(QUIET, 1);
    for _ in 0..3 {
        assert!(vote(&log, BUSY, "late").is_err_and(|failure| is_sync(&failure)));
        assert!(append(&log, QUIET, 3, 1, 10).is_err_and(|failure| is_sync(&failure)));
    }
    assert_eq!((log.queued_bytes(), log.state(BUSY).vote), (0, None));
    drop(log);
    let log = open(directory.path());
    assert_eq!((log.state(QUIET).last, log.replicas()), (Some(1), vec![QUIET]));
}

#[test]
fn recovery_rewrites_last_batch_that_may_exist_only_in_page_cache() {
    let (segment, batches) = sample();
    let directory = directory_with(&segment);
    let found = recover::recover(directory.path(), &Encryption::default()).expect("recover the log");
    // Simulate a failed sync of the last batch. Recovery has read the batch from the page cache, but the batch never
    // reached the disk and is now evicted from the cache.
    let lost = [&segment[..batches[6].0], &vec![0; segment.len() - batches[6].0]].concat();
    let path = directory.path().join("00000001.log");
    fs::OpenOptions::new().write(true).open(&path).and_then(|file| file.write_all_at(&lost, 0)).expect("written");
    found.make_durable().expect("rewrite the tail");
    assert_eq!(recovered(directory.path()).expect("reopen the log"), dump(&found.index));
    assert_eq!(fs::read(&path).expect("read the segment"), segment, "only the lost batch should be rewritten");
}

#[test]
fn failed_deletion_of_oldest_segment_leaves_no_gap_between_segments() {
    let directory = directory();
    let log = open(directory.path());
    let path = directory.path().join("00000001.log");
    append(&log, QUIET, 1, 1, 3000).expect("durable");
    // Replace the segment with a directory, so that deleting it as a file fails.
    let aside = directory.path().join("aside");
    fs::rename(&path, &aside).expect("move the segment away");
    fs::create_dir(&path).expect("create a directory at the segment's path");
    for index in 2..10 {
        append(&log, QUIET, index, 1, 3000).expect("durable");
        log.purge(QUIET, index - 1, Bytes::new());
    }
    drop(log);
    fs::remove_dir(&path).expect("removed");
    fs::rename(&aside, &path).expect("move the segment back");
    assert_eq!(open(directory.path()).state(QUIET).last, Some(9));
}

#[test]
fn full_disk_fails_all_later_log_operations_with_disk_full_error() {
    let program = std::env::current_exe().expect("get the path of the test binary");
    let mount = directory();
    let script = format!(
        "mount -t tmpfs -o size=64k tmpfs {0} && exec \"$0\" --exact --ignored --nocapture {1}",
        mount.path().display(),
        "raft_log::tests::full_disk_child_process_in_64_kb_tmpfs"
    );
    let mut command = Command::new("unshare");
    command.args(["-Urm", "sh", "-c", &script]).arg(program).env("STATOR_TEST_FULL_DISK", mount.path());
    let child = command.output();
    match child {
        Ok(output) if output.status.success() => {
            let stdout = String::from_utf8_lossy(&output.stdout);
            assert!(stdout.contains("1 passed"), "{stdout}");
        }
        Ok(output) if String::from_utf8_lossy(&output.stdout).contains("running 1 test") => {
            panic!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
        }
        other => println!("skipped the full disk test: cannot mount a tmpfs in a user namespace here: {other:?}"),
    }
}

#[test]
#[ignore = "run by full_disk_fails_all_later_log_operations_with_disk_full_error inside a small file system"]
fn full_disk_child_process_in_64_kb_tmpfs() {
    let Some(mount) = std::env::var_os("STATOR_TEST_FULL_DISK").map(PathBuf::from) else { return };
    let log = open(&mount);
    let (sender, failed) = channel();
    log.on_failure(Box::new(move |failure| drop(sender.send(failure))));
    let failure = (1..100).find_map(|index| append(&log, QUIET, index, 1, 1500).err());
    assert!(matches!(failure, Some(DiskError::Full { .. })), "{failure:?}");
    assert!(matches!(failed.recv(), Ok(DiskError::Full { .. })));
    assert!(matches!(vote(&log, BUSY, "late"), Err(DiskError::Full { .. })));
    assert_eq!(log.queued_bytes(), 0);
    let (sender, failed) = channel();
    log.on_failure(Box::new(move |failure| drop(sender.send(failure))));
    assert!(failed.try_recv().is_ok(), "a hook set after the failure should run immediately");
    drop(log);
    assert!(FileLog::open(&mount, &small(), LogMetrics::default()).is_err_and(|e| matches!(e, DiskError::Full { .. })));
}

#[test]
fn last_entry_is_recovered_when_its_trailing_zeros_are_a_sparse_hole() {
    const BYTES: usize = 300_000;
    let directory = directory();
    let log = open(directory.path());
    // Entry 256 consists of zeros, because each entry is filled with the low byte of its index.
    append(&log, BUSY, 256, 1, BYTES).expect("written");
    drop(log);
    let (_, path) = segment::list(directory.path()).expect("listed").pop().expect("a segment should exist");
    let file = fs::OpenOptions::new().write(true).open(path).expect("open the segment");
    let length = file.metadata().expect("read the file's metadata").len();
    file.set_len(length / 2).and_then(|()| file.set_len(length)).expect("turn the second half into a hole");
    assert!(open(directory.path()).read(BUSY, 256, 257, BYTES).expect("readable") == entries(256, 1, BYTES));
}

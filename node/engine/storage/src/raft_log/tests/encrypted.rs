//! Tests the encrypted Raft log: its nonces after torn writes, switching encryption on, and rotation.

use super::*;
use stator_encryption::DataKeys;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// The entries of `append` repeat one byte, so a long run of a small number is plain text.
fn has_plain_entry(directory: &Path) -> bool {
    let is_entry = |run: &[u8]| run[0] != 0 && run.iter().all(|byte| *byte == run[0]);
    let segments = segment::list(directory).expect("list the segments");
    segments.iter().any(|(_, path)| fs::read(path).expect("read the segment").windows(32).any(is_entry))
}

fn open_with(directory: &Path, encryption: &Encryption) -> Result<FileLog, DiskError> {
    let settings = Settings { encryption: encryption.clone(), reserve_bytes: Some(0), ..small() };
    FileLog::open(directory, &settings, LogMetrics::default())
}

fn rewrite_all(log: &FileLog, directory: &Path, encryption: &Encryption) {
    let deadline = Instant::now() + Duration::from_secs(60);
    log.rewrite_outdated_segments();
    while !FileLog::backlog(directory, encryption).expect("read the headers").is_empty() {
        assert!(Instant::now() < deadline, "outdated segments remain");
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn encrypted_log_hides_its_entries_and_opens_only_with_its_keys() {
    let (directory, encryption) = (directory(), Encryption::new(DataKeys::generate()));
    let log = open_with(directory.path(), &encryption).expect("open the log");
    (0..10).for_each(|batch| append(&log, QUIET, 1 + 3 * batch, 3, 300).expect("durable"));
    drop(log);
    assert!(!has_plain_entry(directory.path()));
    for other in [Encryption::default(), Encryption::new(DataKeys::generate())] {
        assert!(matches!(open_with(directory.path(), &other), Err(DiskError::Failed { .. })));
    }
    let log = open_with(directory.path(), &encryption).expect("open the log");
    assert_eq!(log.read(QUIET, 2, 31, usize::MAX).expect("readable"), entries(2, 29, 300));
}

/// Each start writes the same entry with the same batch number at the same offset, and that write is then torn. A
/// repeated key and nonce would therefore repeat the ciphertext.
#[test]
fn ten_thousand_torn_writes_never_reuse_a_key_stream() {
    // Use a tmpfs, because each start syncs several times.
    let directory = tempfile::tempdir_in("/dev/shm").expect("create a temp directory");
    let encryption = Encryption::new(DataKeys::generate());
    let body_at = SEGMENT_HEADER_BYTES + frame::FRAME_HEADER_BYTES;
    let mut ciphertexts = BTreeSet::new();
    // Tear the frame's header or its body, but not its last bytes, whose ciphertext could be zero by chance.
    for torn_at in (SEGMENT_HEADER_BYTES..body_at + 80).cycle().take(10_000) {
        let log = open_with(directory.path(), &encryption).expect("a torn write should not prevent opening");
        assert_eq!(log.state(QUIET).last, None);
        append(&log, QUIET, 1, 1, 100).expect("durable");
        drop(log);
        let (_, newest) = segment::list(directory.path()).expect("list the segments").pop().expect("a segment");
        let mut bytes = fs::read(&newest).expect("read the segment");
        assert!(ciphertexts.insert(bytes[body_at..body_at + 100].to_vec()), "a key and nonce were used twice");
        bytes[torn_at..].fill(0);
        fs::write(&newest, bytes).expect("write the segment");
    }
}

#[test]
fn idle_log_is_rewritten_after_switching_encryption_on_and_after_a_rotation() {
    let (directory, encryption) = (directory(), Encryption::new(DataKeys::generate()));
    let log = open(directory.path());
    vote(&log, QUIET, "a vote").expect("durable");
    (1..=20).for_each(|index| append(&log, QUIET, index, 1, 500).expect("durable"));
    drop(log);
    let backlog = || FileLog::backlog(directory.path(), &encryption).expect("read the headers");
    assert!(has_plain_entry(directory.path()) && backlog().plain_bytes > 10_000);

    let log = open_with(directory.path(), &encryption).expect("open the log");
    rewrite_all(&log, directory.path(), &encryption);
    assert!(!has_plain_entry(directory.path()));
    encryption.set_keys(encryption.keys().expect("encryption is on").rotated());
    rewrite_all(&log, directory.path(), &encryption);
    drop(log);

    let log = open_with(directory.path(), &encryption).expect("open the log");
    assert_eq!(log.read(QUIET, 1, 21, usize::MAX).expect("readable"), entries(1, 20, 500));
    assert_eq!(log.state(QUIET).vote, Some(Bytes::from_static(b"a vote")));
}

#[test]
fn replacing_segments_erases_purged_entries_and_keeps_the_others() {
    let (directory, kept) = (directory(), ReplicaId(QUIET.0 + 1));
    let log = open_with(directory.path(), &Encryption::default()).expect("open the log");
    append(&log, QUIET, 1, 3, 300).expect("durable");
    append(&log, kept, 1, 3, 16).expect("durable");
    log.purge(QUIET, 3, Bytes::new());
    assert!(has_plain_entry(directory.path()));
    let (before, deadline) = (log.next_segment(), Instant::now() + Duration::from_secs(60));
    while !log.replace_segments(directory.path(), before).expect("list the segments") {
        assert!(Instant::now() < deadline, "old segments remain");
        thread::sleep(Duration::from_millis(5));
    }
    drop(log);
    assert!(!has_plain_entry(directory.path()));
    let log = open_with(directory.path(), &Encryption::default()).expect("open the log");
    assert_eq!(log.read(kept, 1, 4, usize::MAX).expect("readable"), entries(1, 3, 16));
}

//! Tests of the stored log and state, and of the offline log check.

use super::{log::MemoryLog, state::ListState, *};
use crate::{Digest, StateMachine, check_log, encoding::PurgeMark, log_store::LogStore};
use stator_environment::RaftLog;

/// Returns a log with entries 0 to 6 of term 2, whose read limit is two entries at a time.
async fn filled_log() -> (TestCluster, LogStore) {
    let mut cluster = TestCluster::new(1, Settings { append_bytes_max: 40, ..settings() });
    let log = cluster.boot(1).0.log_of(replica(1));
    log.append_durably(&entries(2, 0..=6)).await.expect("the entries should be written");
    (cluster, log)
}

#[test]
fn reading_the_log_stops_at_the_size_limit_and_fails_at_a_damaged_entry() {
    run(async {
        let (_cluster, log) = filled_log().await;
        assert_eq!(log.read_all(1, 9).expect("the read should succeed"), entries(2, 1..=6));
        assert_eq!(log.read(1, 7).expect("the read should succeed"), entries(2, 1..=2));
        log.log.append(replica(1), vec![(7, Bytes::from_static(b"?"))], Box::new(drop));
        assert!(log.read_all(0, 9).is_err() && log.last().is_err());
    });
}

#[test]
fn log_end_is_the_last_entry_or_the_purged_position() {
    run(async {
        let (_cluster, log) = filled_log().await;
        for (purged, kept, last) in
            [(at(2, 1), 5, at(2, 5)), (at(2, 2), 3, at(2, 3)), (at(2, 2), 2, at(2, 2)), (at(3, 9), 9, at(3, 9))]
        {
            log.purge_applied(purged);
            log.log.truncate_after(replica(1), kept);
            assert_eq!(log.last().expect("the log should be readable"), Some(last));
            assert_eq!(
                log.read_all(purged.index + 1, 20).expect("the read should succeed"),
                entries(2, purged.index + 1..=last.index)
            );
            let position_at = |index| log.position_at(index).expect("the read should succeed");
            assert_eq!([purged.index - 1, purged.index].map(position_at), [None, Some(purged)]);
        }
    });
}

#[test]
fn crash_while_starting_a_snapshot_install_leaves_the_log_intact_or_marked_incomplete() {
    for changes in 0..3 {
        run(async {
            let (cluster, log) = filled_log().await;
            cluster.log(1).lose_changes_after(changes);
            log.begin_install(at(2, 20)).expect("the installation should start");
            assert!(log.summary().expect("a log").is_installing() || log.last().expect("a log") == Some(at(2, 6)));
        });
    }
}

#[test]
fn snapshot_digest_changes_if_any_chunk_is_changed_or_reordered() {
    let digest = |numbers: [u64; 3]| {
        let list = ListState::default();
        let entry = |(index, number)| crate::Committed {
            position: at(1, index),
            payload: Some(payload(number)),
            membership: None,
        };
        list.apply((0..).zip(numbers).map(entry).collect()).expect("the entries should be applied");
        Digest::of(&*list.snapshot().expect("pinned")).expect("the read should succeed")
    };
    let whole = digest([1, 2, 3]);
    assert_eq!((whole, whole.position, whole.bytes), (digest([1, 2, 3]), Some(at(1, 2)), 24));
    for other in [[9, 2, 3], [1, 9, 3], [1, 2, 9], [2, 1, 3]] {
        assert_ne!(digest(other).hash, whole.hash);
    }
}

/// Returns a log with a vote of term 3 and one entry for each of `terms`, starting at index `first`.
fn log_of(first: u64, terms: &[u64]) -> MemoryLog {
    let log = MemoryLog::default();
    log.save_vote(replica(1), encode(&leader(3, 2)), Box::new(drop));
    for (index, term) in (first..).zip(terms) {
        add(&log, index, encode_entry(&entries(*term, index..=index)[0]));
    }
    log
}

fn add(log: &MemoryLog, index: u64, entry: Bytes) {
    log.append(replica(1), vec![(index, entry)], Box::new(drop));
}

/// Runs the offline log check and returns the index range that it saw and the number of problems found. An entry with
/// the payload 7 counts as invalid.
fn check(log: &MemoryLog, applied: Option<LogPosition>) -> (Option<(u64, u64)>, usize) {
    let checked = check_log(log, replica(1), applied, &|bytes| (*bytes == payload(7)).then(String::new))
        .expect("the read should succeed");
    (checked.entries, checked.findings.len())
}

#[test]
fn check_log_reports_invalid_entries_and_votes() {
    run(async {
        assert_eq!(check(&MemoryLog::default(), None), (None, 0));
        for (first, terms, findings) in [
            (0, [0, 1, 1, 3], 0),
            (1, [1, 2, 2, 2], 0),
            (0, [0, 2, 1, 1], 1),
            (1, [3, 2, 3, 2], 2),
            (0, [0, 1, 1, 4], 1),
        ] {
            assert_eq!(check(&log_of(first, &terms), None), (Some((first, first + 3)), findings), "{terms:?}");
        }
        assert_eq!(check(&log_of(0, &[1; 8]), None), (Some((0, 7)), 1), "an invalid payload should be reported");
        assert_eq!(
            check(&log_of(2, &[1; 2]), None),
            (None, 1),
            "missing entries at the start of the log should be reported"
        );
        let log = log_of(0, &[1; 4]);
        add(&log, 4, Bytes::from_static(b"?"));
        assert_eq!(check(&log, None).1, 1, "an undecodable entry should be reported");
        log.lose_entry(replica(1), 2);
        assert_eq!(check(&log, None), (Some((0, 4)), 1), "a gap in the log should be reported");

        let log = log_of(0, &[]);
        log.save_vote(replica(1), Bytes::from_static(b"?"), Box::new(drop));
        assert_eq!(check(&log, None).1, 1, "a damaged vote should be reported");
        // Each entry is large enough to need its own read, and the last entry has a lower term.
        let (log, large) = (MemoryLog::default(), Bytes::from(vec![0; 3 << 20]));
        for (index, term) in (0..).zip([2, 2, 1]) {
            add(&log, index, encode_entry(&entry(at(term, index), large.clone())));
        }
        assert_eq!(
            check(&log, None),
            (Some((0, 2)), 2),
            "the decreasing term and the missing vote should both be reported"
        );
    });
}

#[test]
fn raft_log_check_reports_an_inconsistent_record_of_the_last_purged_entry() {
    let purged = |position| encode(&PurgeMark::Applied(position));
    for (index, mark, applied, expected) in [
        (2, purged(at(2, 2)), Some(at(2, 2)), (Some((3, 4)), 0)),
        (3, purged(at(2, 3)), None, (Some((4, 4)), 0)),
        (4, purged(at(2, 4)), Some(at(2, 9)), (None, 0)),
        (2, purged(at(2, 2)), Some(at(2, 1)), (Some((3, 4)), 1)),
        (2, purged(at(3, 2)), None, (Some((3, 4)), 1)),
        (2, purged(at(2, 1)), None, (None, 1)),
        (2, Bytes::from_static(b"?"), None, (Some((3, 4)), 1)),
        (2, encode(&PurgeMark::Installing(at(3, 9))), Some(at(1, 1)), (None, 0)),
    ] {
        run(async {
            let log = log_of(0, &[2; 5]);
            log.purge(replica(1), index, mark.clone());
            assert_eq!(check(&log, applied), expected, "{index} {mark:?} {applied:?}");
        });
    }
}

//! Tests of how backup chains start and advance, retain the change log, and keep a partition from quiescing.

use super::*;
use crate::{
    parts::{Merge, Part},
    test_helpers::{
        assert_needs_table, assert_refused_after_close, changes_nothing, halves, send_write, send_writes, write_all,
        write_at,
    },
};
use stator_commands::{
    Close,
    archive::{BaseSnapshotFile, BaseSnapshotProgress, ChainCursor, DescribeArchiveLog},
    resize::Drain,
};
use stator_item::PartitionId;

const FIRST: ChainId = ChainId(1);
const SECOND: ChainId = ChainId(2);

fn cursor(leader: &Leader, chain: ChainId) -> ChainCursor {
    ask(leader, DescribeArchive).chains[&chain].clone()
}

fn logged(up_to: u64, resolved_ms: u64, latest_ms: u64) -> LogProgress {
    LogProgress { up_to: SequenceNumber(up_to), resolved_ms, latest_ms, segments: 0, bytes: 0 }
}

fn done(read_at: u64) -> BaseSnapshotProgress {
    BaseSnapshotProgress::Done { read_at: SequenceNumber(read_at) }
}

fn store(leader: &mut Leader, chain: ChainId, to: LogProgress) {
    let from = cursor(leader, chain).log;
    send_write(leader, MoveChain::Log { chain, from, to });
}

/// Returns a leader with the given backup chains and three change records, written at 2,000, 3,000 and 4,000 ms.
fn with_chains(chains: &[u64]) -> Leader {
    let mut leader = Leader::of(table(false, false));
    send_writes(&mut leader, [keep(2, chains)]);
    (2..=4).for_each(|a| write_at(&mut leader, a * 1_000, &format!("put a={a}")));
    leader
}

#[test]
fn new_backup_chain_starts_at_the_end_of_the_change_log_and_cannot_restart_once_removed() {
    let started = |after| ChainCursor {
        after: SequenceNumber(after),
        log: logged(after, 0, 0),
        files: Vec::new(),
        base_snapshot: BaseSnapshotProgress::UpTo(Bytes::new()),
    };
    let mut leader = with_chains(&[2]);
    send_writes(&mut leader, [keep(3, &[2, 3])]);
    assert_eq!(ask(&leader, DescribeArchive).chains, [(SECOND, started(0)), (ChainId(3), started(3))].into());
    send_writes(&mut leader, [keep(3, &[]), keep(2, &[2]), keep(3, &[2, 3])]);
    assert_eq!(chain_ids(&leader), [0; 0], "a delayed command must not lower the highest chain id seen");
}

#[test]
fn change_record_is_kept_until_every_backup_chain_has_stored_it() {
    for (slow, fast) in [(FIRST, SECOND), (SECOND, FIRST)] {
        let mut leader = with_chains(&[1, 2]);
        let all_bytes = leader.replica.state.change_log().kept_bytes();
        for (chain, up_to, first_kept, stored_ms) in
            [(fast, 2, 1, Some(3_999)), (slow, 1, 2, Some(3_999)), (fast, 3, 2, None), (slow, 2, 3, None)]
        {
            store(&mut leader, chain, logged(up_to, 0, 0));
            assert_eq!(leader.replica.state.changes(), Some((SequenceNumber(first_kept), SequenceNumber(3))));
            assert_eq!(ask(&leader, DescribeArchive).stored_ms, stored_ms);
            assert_eq!(leader.replica.state.unstored_bytes(&cursor(&leader, chain)), all_bytes / 3 * (3 - up_to));
        }
    }
}

#[test]
fn last_archived_time_comes_from_the_backup_chain_whose_base_snapshot_is_complete() {
    let mut leader = with_chains(&[1, 2]);
    send_write(&mut leader, MoveChain::BaseSnapshot { chain: FIRST, files: 0, file: None, to: done(1) });
    store(&mut leader, FIRST, logged(1, 0, 0));
    store(&mut leader, SECOND, logged(3, 0, 0));
    assert_eq!(ask(&leader, DescribeArchive).stored_ms, Some(2_999));
    send_write(&mut leader, MoveChain::BaseSnapshot { chain: SECOND, files: 0, file: None, to: done(3) });
    assert_eq!(ask(&leader, DescribeArchive).stored_ms, None);
}

#[test]
fn backup_progress_report_is_ignored_if_its_file_count_differs_from_the_saved_count() {
    let mut leader = with_chains(&[1, 2]);
    let other = cursor(&leader, FIRST);
    let file = |bytes| BaseSnapshotFile { sha256: [7; 32], bytes };
    let up_to = |key| BaseSnapshotProgress::UpTo(Bytes::from_static(key));
    for (files, bytes, to, expected_files, expected) in [
        (1, Some(9), up_to(b"z"), &[][..], up_to(b"")),
        (0, Some(1), up_to(b"a"), &[1], up_to(b"a")),
        (0, Some(9), up_to(b"z"), &[1], up_to(b"a")),
        (1, Some(2), up_to(b"b"), &[1, 2], up_to(b"b")),
        (2, None, done(3), &[1, 2], done(3)),
        (2, Some(9), done(2), &[1, 2], done(3)),
    ] {
        send_write(&mut leader, MoveChain::BaseSnapshot { chain: SECOND, files, file: bytes.map(file), to });
        let files = expected_files.iter().copied().map(file).collect();
        assert_eq!(cursor(&leader, SECOND), ChainCursor { files, base_snapshot: expected, ..other.clone() });
    }
    assert_eq!(cursor(&leader, FIRST), other);
}

#[test]
fn backup_progress_update_is_ignored_if_it_does_not_start_at_the_stored_position() {
    let mut leader = with_chains(&[1]);
    let saved = LogProgress { segments: 4, bytes: 5, ..logged(1, 2, 3) };
    store(&mut leader, FIRST, saved);
    for from in [
        LogProgress { up_to: SequenceNumber(2), ..saved },
        LogProgress { resolved_ms: 0, ..saved },
        LogProgress { segments: 3, ..saved },
    ] {
        send_write(&mut leader, MoveChain::Log { chain: FIRST, from, to: logged(3, 9, 9) });
        assert_eq!(cursor(&leader, FIRST).log, saved, "{from:?}");
    }
}

#[test]
fn partition_does_not_quiesce_until_every_backup_chain_has_caught_up() {
    for (copy, log, barrier_ms, copied_at, is_active) in [
        (done(3), logged(3, 5_000, 5_000), 5_000, Some(3), false),
        (done(2), logged(3, 5_000, 4_000), 0, Some(2), false),
        (BaseSnapshotProgress::UpTo(Bytes::new()), logged(3, 5_000, 5_000), 5_000, None, true),
        (done(3), logged(2, 5_000, 5_000), 5_000, None, true),
        (done(2), logged(2, 5_000, 5_000), 5_000, Some(2), true),
        (done(3), logged(3, 5_000, 5_001), 5_000, Some(3), true),
        (done(3), logged(3, 5_000, 5_000), 5_001, Some(3), true),
    ] {
        let mut leader = with_chains(&[1, 2]);
        for (chain, to, log) in [(FIRST, done(3), logged(3, 9_000, 0)), (SECOND, copy.clone(), log)] {
            send_write(&mut leader, MoveChain::BaseSnapshot { chain, files: 0, file: None, to });
            store(&mut leader, chain, log);
        }
        send_write(&mut leader, ArchiveBarrier { at_ms: barrier_ms });
        assert_eq!(cursor(&leader, SECOND).snapshot_consistent_at(), copied_at.map(SequenceNumber), "{copy:?} {log:?}");
        assert_eq!(leader.replica.state.has_unconsumed_changes(), is_active, "{copy:?} {log:?} {barrier_ms}");
    }
}

#[test]
fn backup_barrier_returns_the_item_count_and_size_of_the_partition() {
    let mut leader = Leader::of(table(true, false));
    write_all(&mut leader, ["put a=1 r=1 n=1", "put a=1 r=2"]);
    assert_eq!(
        send_write(&mut leader, ArchiveBarrier { at_ms: 1_000 }),
        PointInTime { at_ms: 1_000, items: 2, bytes: 15 }
    );
    assert_eq!(ask(&leader, DescribeArchive).items, 2);
    assert_eq!(
        leader.replica.state.last_timestamp().wall_ms,
        1_001,
        "the barrier moves the partition's timestamp past its own time"
    );
    send_writes(&mut leader, [ArchiveBarrier { at_ms: 3_000 }, ArchiveBarrier { at_ms: 2_000 }]);
    assert_eq!(leader.replica.state.archive().barrier_ms, 3_000);
    assert!(changes_nothing(&mut leader, ArchiveBarrier { at_ms: 3_000 }));

    leader.now_ms = 5_000;
    leader.evaluate(&command("put a=2 r=1"));
    leader.now_ms = 6_000;
    assert_eq!(
        send_write(&mut leader, ArchiveBarrier { at_ms: 3_001 }).at_ms,
        5_000,
        "the barrier's reply covers in-flight writes"
    );
    assert_eq!(
        (leader.replica.state.archive().barrier_ms, leader.replica.state.last_timestamp().wall_ms),
        (3_001, 6_000)
    );
}

#[test]
fn write_is_recorded_for_a_backup_whose_start_is_proposed_but_not_yet_applied() {
    let is_recorded = |leader: &mut Leader, line| leader.evaluate(&command(line)).effects.unwrap().change.is_some();
    let fill = Command::from(fill_of(["a=9"]));
    let mut leader = Leader::of(table(false, false));
    leader.evaluate(&keep(0, &[]));
    assert!(!is_recorded(&mut leader, "put a=1"));
    let entries =
        [ArchiveBarrier { at_ms: 1 }.into(), keep(1, &[1]), Seal.into(), keep(1, &[]), keep(2, &[2]), keep(2, &[])]
            .map(|command| {
                leader.evaluate(&command);
                leader.propose().unwrap()
            });
    leader.commit(&entries[0]);
    assert!(is_recorded(&mut leader, "put a=2"));
    leader.commit(&entries[1]);
    let late = leader.evaluate(&fill);
    assert_eq!((late.effects, late.based_on), (None, Some(entries[2].number)));
    leader.commit(&entries[2]);
    let late = leader.evaluate(&fill);
    assert_eq!((late.effects, late.based_on), (None, None));
    leader.commit(&entries[3]);
    assert!(is_recorded(&mut leader, "put a=3"), "the second chain is still in flight");
    leader.commit(&entries[4]);
    leader.commit(&entries[5]);
    assert!(!is_recorded(&mut leader, "put a=4"));
}

#[test]
fn backup_chains_end_when_the_table_is_deleted() {
    let mut leader = with_chains(&[1]);
    send_write(&mut leader, Close);
    assert_eq!((leader.replica.state.archive(), leader.replica.state.changes()), (&Archive::default(), None));
    assert_refused_after_close(keep(1, &[1]));
    assert_refused_after_close(ArchiveBarrier { at_ms: 1 });
    assert_refused_after_close(Seal);
    assert_needs_table(fill_of(["a=1"]));
    assert_needs_table(DescribeArchive);
    assert_needs_table(ReadBaseSnapshot { after: Bytes::new(), bytes_max: 1 });
    assert_needs_table(ReadChanges { after: SequenceNumber(0), bytes_max: 1 });
}

/// Returns a leader that has stored two of its three changes in `FIRST`, and has no base snapshot in `SECOND`.
fn before_resize(resolved_ms: u64) -> Leader {
    let mut leader = with_chains(&[1, 2]);
    send_write(&mut leader, MoveChain::BaseSnapshot { chain: FIRST, files: 0, file: None, to: done(1) });
    store(&mut leader, FIRST, LogProgress { segments: 2, bytes: 100, ..logged(2, resolved_ms, 3_000) });
    send_writes(&mut leader, [Command::from(Seal), ArchiveBarrier { at_ms: resolved_ms + 1_000 }.into()]);
    leader
}

fn inherited(log: LogProgress) -> ChainCursor {
    ChainCursor { after: log.up_to, log, files: Vec::new(), base_snapshot: done(log.up_to.0) }
}

#[test]
fn split_continues_each_chain_that_has_a_base_snapshot_after_the_last_record() {
    let leader = before_resize(2_500);
    let mut expected = leader.replica.state.archive().clone();
    expected.chains = [(FIRST, inherited(LogProgress { bytes: 50, ..logged(3, 2_500, 4_000) }))].into();
    assert_eq!(halves(&leader, Token(5)).map(|half| half.archive), [expected.clone(), expected]);
}

#[test]
fn merge_keeps_the_earlier_resolved_timestamp_and_the_later_barrier() {
    let (left, mut right) = (before_resize(2_500), before_resize(2_200));
    write_at(&mut right, 6_000, "put a=6");
    let merge = |left: &Leader, right: &Leader| {
        let (left, right, id) = (&left.replica.state, &right.replica.state, PartitionId(9));
        let at = Merge {
            left: left.progress.clone(),
            right: right.progress.clone(),
            sources: (id, id),
            partition: id,
            now_ms: 0,
        };
        Archive::merge(left.archive(), right.archive(), &at)
    };
    let mut expected = left.replica.state.archive().clone();
    expected.chains = [(FIRST, inherited(LogProgress { bytes: 200, ..logged(4, 2_200, 6_000) }))].into();
    assert_eq!([merge(&left, &right), merge(&right, &left)], [expected.clone(), expected]);
    send_writes(&mut right, [keep(2, &[])]);
    assert!(merge(&left, &right).chains.is_empty(), "a chain that one source has dropped has ended");
}

#[test]
fn retired_partition_serves_its_log_and_names_its_successors() {
    let mut source = before_resize(2_500);
    // `resize` also checks that each successor's rows load as the same state.
    let [mut left, mut right]: [Leader; 2] = resize(&mut [&mut source], Some(Token(5))).try_into().ok().unwrap();
    let log = ask(&source, DescribeArchiveLog);
    assert_eq!((log.last_change.0, log.barrier_ms, log.status.stored_ms), (3, 3_500, Some(3_999)));
    assert_eq!(log.successors, [&left, &right].map(|one| (one.replica.state.partition(), one.replica.state.span())));
    assert_eq!(change_times(&source), [2_000, 3_000, 4_000]);
    for command in [keep(2, &[]), ArchiveBarrier { at_ms: 9_000 }.into()] {
        assert!(matches!(refusal(&mut source, command), Some(Refusal::Retired { .. })));
    }
    send_write(&mut source, MoveChain::End { chain: FIRST });
    assert_eq!(chain_ids(&source), [2]);
    let mut merged = resize(&mut [&mut left, &mut right], None).remove(0);
    write_at(&mut merged, 7_000, "put a=7");
    let read = ask(&merged, ReadChanges { after: cursor(&merged, FIRST).after, bytes_max: u64::MAX });
    assert_eq!((read.changes.len(), read.up_to.0), (1, 4));
}

#[test]
fn partition_is_drained_for_a_chain_only_after_its_cursor_is_dropped() {
    let mut leader = before_resize(2_500);
    store(&mut leader, FIRST, logged(3, 4_000, 4_000));
    let drained = |leader: &Leader| {
        let state = &leader.replica.state;
        [Drain::Chain(FIRST), Drain::Chain(SECOND), Drain::All]
            .map(|one| state.archive().is_drained(one, &state.progress))
    };
    assert_eq!(drained(&leader), [false; 3]);
    send_write(&mut leader, MoveChain::End { chain: FIRST });
    assert_eq!(drained(&leader), [true, false, false]);
    send_write(&mut leader, MoveChain::End { chain: SECOND });
    assert_eq!(drained(&leader), [true; 3]);
}

#[test]
fn barrier_and_status_report_an_estimated_count_below_zero_as_zero() {
    let mut leader = with_chains(&[1]);
    leader.replica.state.counts.values_mut().for_each(|count| (count.items, count.bytes) = (u64::MAX, u64::MAX));
    assert_eq!(ask(&leader, DescribeArchive).items, 0);
    let point = send_write(&mut leader, ArchiveBarrier { at_ms: 0 });
    assert_eq!((point.items, point.bytes), (0, 0));
}

//! Tests of a table's deliveries to a global index across splits and merges of either.

use super::*;
use crate::testing::successors::{key_in_quarter, merge, split};
use stator_commands::resize::Drain;
use stator_item::KeyPosition;

const MIDDLE: Token = Token(1 << 63);

fn put(leader: &mut Leader, quarter: u64, n: u32) {
    write_all(leader, [format!("put {} n={n}", key_in_quarter(quarter))]);
}

/// Returns the delivery of all changes after the source's cursor.
fn pending(source: &Leader) -> Delivery {
    let feed = ask(source, ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: u64::MAX });
    let Feed { start_sequence, after, up_to, changes, page, .. } = *feed;
    let (source, page) = (source.replica.state.span(), page.map(|(rows, _)| rows).unwrap_or_default());
    Delivery { index: BY_N, source, start_sequence, after, up_to, changes, page }
}

/// Returns the number of findings and of skipped pairs when the index is compared with the table.
fn compare(sources: &[&Leader], receiver: &Leader) -> (u64, u64) {
    fn stored(leader: &Leader) -> StoredPartition<'_> {
        StoredPartition { state: &leader.replica.state, rows: &leader.replica.store }
    }
    let sources: Vec<_> = sources.iter().map(|source| stored(source)).collect();
    let compared = compare_index(BY_N, &sources, &[stored(receiver)]).unwrap();
    (compared.report.findings_count, compared.skipped_pairs)
}

#[test]
fn late_delivery_of_a_source_is_ignored_once_a_successor_has_delivered() {
    let table = described(1, &[BY_N]);
    let (mut source, mut receiver) = (Leader::of(table.clone()), index_of(&table, BY_N));
    put(&mut source, 0, 1);
    let before_split = pending(&source);
    let [mut left, mut right] = split(&mut source, MIDDLE);
    assert_eq!(compare(&[&source, &left, &right], &receiver), (0, 2), "the source has not delivered yet");
    deliver_all(&source, &mut receiver);
    put(&mut left, 0, 2);
    // The two halves end at different positions, and the merged partition begins after the higher one.
    (3..6).for_each(|n| put(&mut right, 3, n));
    let before_merge = pending(&left);
    deliver_all(&left, &mut receiver);
    deliver_all(&right, &mut receiver);
    send_write(&mut receiver, before_split.clone());
    assert_eq!(compare(&[&source, &left, &right], &receiver), (0, 0));

    let mut merged = merge(&mut left, &mut right);
    put(&mut merged, 0, 6);
    deliver_all(&merged, &mut receiver);
    for late in [before_split, before_merge] {
        send_write(&mut receiver, late);
    }
    assert_eq!(compare(&[&merged], &receiver), (0, 0));
    assert_eq!(receiver.replica.state.counts()[0].items, 2);
    assert_eq!(receiver.replica.state.parts.received.0.ranges(KeySpan::ALL).len(), 1);
}

#[test]
fn position_of_a_range_is_the_highest_of_the_ranges_that_overlap_it() {
    let mut receiver = index_of(&described(1, &[BY_N]), BY_N);
    let mut deliver = |source, up_to| {
        let (start_sequence, up_to, changes, page) = (SequenceNumber(0), SequenceNumber(up_to), vec![], vec![]);
        let delivery = Delivery { index: BY_N, source, start_sequence, after: start_sequence, up_to, changes, page };
        let reply = send_write(&mut receiver, delivery);
        let ranges = receiver.replica.state.parts.received.0.ranges(range(0, 99)).into_iter();
        let ranges = ranges.map(|(span, positions)| (span, positions.get(KeyPosition::MIN)));
        (
            reply.up_to.0,
            ranges.map(|(span, up_to)| (span.first.token().0, span.last.token().0, up_to.0)).collect::<Vec<_>>(),
        )
    };
    assert_eq!(deliver(range(0, 99), 5), (5, vec![(0, 99, 5)]));
    let divided = vec![(0, 39, 5), (40, 59, 8), (60, 99, 5)];
    assert_eq!(deliver(range(40, 59), 8), (8, divided.clone()));
    assert_eq!(deliver(range(0, 99), 6), (8, divided));
    assert_eq!(deliver(range(20, 79), 9), (9, vec![(0, 19, 5), (20, 79, 9), (80, 99, 5)]));
}

#[test]
fn retired_source_delivers_its_records_and_leaves_the_backfill_to_its_successors() {
    let mut source = Leader::of(described(1, &[]));
    put(&mut source, 0, 1);
    send_write(&mut source, described(2, &[BY_N]));
    put(&mut source, 3, 2);
    let successors = split(&mut source, MIDDLE);
    let Delivery { changes, page, up_to, .. } = pending(&source);
    assert_eq!((changes.len(), page.len()), (1, 0));
    assert_eq!(successors.each_ref().map(|half| pending(half).page.len()), [1, 1]);
    assert!(matches!(refusal(&mut source, DescribeFeeds), Some(Refusal::Retired { .. })));

    let is_drained = |source: &Leader| [Drain::Index(BY_N), Drain::All, Drain::Index(NEAR)].map(|it| ask(source, it));
    assert_eq!(is_drained(&source), [false, false, true]);
    send_write(&mut source, MoveFeed::new(BY_N, up_to, Backfill::Done));
    assert_eq!(is_drained(&source), [true; 3]);
    assert!(successors.iter().chain([&source]).all(|leader| run_check(&leader.replica).findings.is_empty()));
}

#[test]
fn releasing_a_feed_drains_a_retired_source_and_is_refused_by_others() {
    let mut source = Leader::of(described(1, &[BY_N]));
    put(&mut source, 0, 1);
    assert!(matches!(refusal(&mut source, MoveFeed::release(BY_N)), Some(Refusal::Invalid(_))));
    split(&mut source, MIDDLE);
    [NEAR, BY_N].into_iter().for_each(|index| send_write(&mut source, MoveFeed::release(index)));
    assert!(ask(&source, Drain::All) && source.replica.state.changes().is_none());
}

#[test]
fn both_successors_of_an_index_partition_keep_its_positions() {
    let table = described(1, &[BY_N]);
    let (mut source, mut receiver) = (Leader::of(table.clone()), index_of(&table, BY_N));
    put(&mut source, 0, 1);
    deliver_all(&source, &mut receiver);
    let positions = receiver.replica.state.parts.received.clone();
    assert!(split(&mut receiver, MIDDLE).iter().all(|half| half.replica.state.parts.received == positions));
    assert!(matches!(refusal(&mut receiver, pending(&source)), Some(Refusal::Retired { .. })));
}

#[test]
fn merged_index_partition_applies_only_the_changes_that_each_half_lacks() {
    let (low, high) = (1, MIDDLE.0 + 1);
    for (ahead, behind) in [(low, high), (high, low)] {
        let mut halves = split(&mut index_of(&described(1, &[BY_N]), BY_N), MIDDLE);
        let delivery = |up_to, changes: &[IndexRow], page: &[IndexRow]| {
            let (zero, up_to, changes, page) = (SequenceNumber(0), SequenceNumber(up_to), changes.into(), page.into());
            Delivery { index: BY_N, source: KeySpan::ALL, start_sequence: zero, after: zero, up_to, changes, page }
        };
        let [old, lacked, new] = [(1, ahead, 10), (2, behind, 20), (3, ahead, 30)]
            .map(|(sequence, token, bytes)| index_row(sequence, token, Some(bytes)));
        send_write(&mut halves[usize::from(ahead == high)], delivery(3, &[old.clone(), new], &[]));
        let [left, right] = &mut halves;
        let mut merged = merge(left, right);

        let reply = send_write(&mut merged, delivery(2, &[old.clone(), lacked], &[old]));
        assert_eq!((reply.up_to.0, merged.replica.state.counts()[0].bytes), (3, 20 + 30));
        send_write(&mut merged, delivery(3, &[], &[]));
        let positions = merged.replica.state.parts.received.0.get(KeyPosition::MIN);
        assert_eq!(positions.ranges(KeySpan::ALL), [(KeySpan::ALL, SequenceNumber(3))]);
    }
}

//! Tests how an index partition applies batches of changes: its rows, its counters and its position in each table
//! partition's change log.

use super::*;
use crate::test_helpers::{assert_needs_table, changes_nothing, halves, is_invalid, refusal};
use stator_catalog::{TimeToLive, TimeToLiveStatus};
use stator_commands::{Ask, expiry::Expire};
use stator_rows::expiry::Window;

/// Returns the leader of an index partition that owns the partition key hashes 0 to 99.
fn receiver() -> Leader {
    Leader::with(Replica::of(PartitionId(9), BY_N, range(0, 99)), described(1, &[BY_N, BY_SI]))
}

/// Returns an empty batch of index changes from a table partition that learned of the index at change record 2.
fn delivery(source: KeySpan, after: u64, up_to: u64) -> Delivery {
    let (start_sequence, after, up_to) = (SequenceNumber(2), SequenceNumber(after), SequenceNumber(up_to));
    Delivery { index: BY_N, source, start_sequence, after, up_to, changes: Vec::new(), page: Vec::new() }
}

#[test]
fn index_rows_and_counters_reflect_the_latest_change_to_each_entry() {
    let mut receiver = receiver();
    let (put, delete) = (|at, token, bytes| index_row(at, token, Some(bytes)), |at, token| index_row(at, token, None));
    // Each case is a batch of index changes, followed by the expected change log position, write units and index entry
    // sizes.
    for ((after, up_to), changes, page, (position, units), sizes) in [
        ((2, 4), vec![put(3, 1, 3_000), put(4, 1, 10)], vec![put(4, 2, 2_000)], (4, 6), &[10, 2_000][..]),
        ((4, 4), vec![], vec![put(4, 3, 30)], (4, 0), &[10, 2_000, 30]),
        ((2, 3), vec![], vec![put(3, 4, 99)], (4, 0), &[10, 2_000, 30]),
        ((5, 6), vec![delete(6, 1)], vec![put(6, 4, 99)], (4, 0), &[10, 2_000, 30]),
        ((3, 6), vec![delete(4, 1), delete(5, 2), delete(6, 9)], vec![], (6, 3), &[10, 30]),
        ((6, 7), vec![delete(7, 1), put(7, 3, 40)], vec![put(7, 1, 11), put(7, 3, 41)], (7, 2), &[11, 41]),
    ] {
        let delivered = send_write(&mut receiver, Delivery { changes, page, ..delivery(KeySpan::ALL, after, up_to) });
        assert_eq!(
            (delivered.up_to, delivered.units),
            (SequenceNumber(position), Units::whole(units)),
            "{after} {up_to}"
        );
        let stored =
            rows(&mut receiver.replica).values().map(|stored| row::split_row(stored).unwrap().item_bytes as u64);
        assert_eq!(stored.collect::<Vec<_>>(), sizes, "{after} {up_to}");
        let count = IndexCount { index: IndexNumber::ITEMS, items: sizes.len() as u64, bytes: sizes.iter().sum() };
        assert_eq!(receiver.replica.state.counts(), [count], "{after} {up_to}");
    }
    assert!(changes_nothing(&mut receiver, delivery(KeySpan::ALL, 6, 7)));
    assert!(put(1, 1, 500).bytes() > 500 && delete(1, 1).bytes() > delete(1, 1).key.len());
}

#[test]
fn rows_of_another_index_or_partition_are_refused() {
    let (mut receiver, empty) = (receiver(), delivery(KeySpan::ALL, 2, 3));
    let own = index_row(3, 99, None);
    let of_other_index = IndexRow { key: [&BY_SI.0.to_be_bytes(), &own.key[8..]].concat().into(), ..own.clone() };
    let no_row = IndexRow { key: "short".into(), ..own.clone() };
    for (row, is_stale) in [(of_other_index, false), (no_row, false), (index_row(3, 100, None), true)] {
        let rows = vec![own.clone(), row];
        for delivery in [Delivery { changes: rows.clone(), ..empty.clone() }, Delivery { page: rows, ..empty.clone() }]
        {
            match is_stale {
                true => assert_eq!(refusal(&mut receiver, delivery), Some(Refusal::StaleEpoch { current: 1 })),
                false => assert!(is_invalid(&mut receiver, delivery)),
            }
        }
    }
    assert!(is_invalid(&mut receiver, Delivery { index: BY_SI, ..empty.clone() }));
    assert_needs_table(empty);
}

#[test]
fn index_partition_counts_a_batch_of_changes_as_received_even_before_it_is_applied() {
    let mut receiver = receiver();
    let deliveries = [(range(10, 19), 2, 4), (range(11, 18), 4, 6), (range(11, 18), 6, 7), (range(20, 29), 2, 3)];
    let entries = deliveries.map(|(source, after, up_to)| {
        receiver.evaluate(&delivery(source, after, up_to).into());
        receiver.propose().expect("a contiguous delivery should produce a log entry")
    });
    for (before, applied) in [(0, 0), (0, 1), (1, 3), (3, 4)] {
        for entry in &entries[before..applied] {
            receiver.replica.apply(entry, entry.term);
        }
        receiver.overlay.release(receiver.replica.state.last_entry());
        // Each case is: a table partition's range of key hashes, the sequence number of the last change that the index
        // should have received from it, and the position of the Raft entry that delivered this change.
        for (source, position, by) in [
            (range(0, 9), 2, None),
            (range(10, 10), 4, Some(0)),
            (range(11, 18), 7, Some(2)),
            (range(19, 19), 4, Some(0)),
            (range(20, 29), 3, Some(3)),
            (range(30, 39), 2, None),
        ] {
            let evaluated = receiver.evaluate(&delivery(source, 99, 99).into());
            let up_to = <Delivery as Ask>::parse_outcome(evaluated.reply).unwrap().up_to;
            let waits_for = by.filter(|by| *by >= applied).map(|by: usize| entries[by].number);
            assert_eq!((up_to, evaluated.based_on), (SequenceNumber(position), waits_for), "{source:?} at {applied}");
        }
    }
    assert!(halves(&receiver, Token(50)).iter().all(|half| half.received == receiver.replica.state.parts.received));
}

#[test]
fn index_partition_ignores_the_streams_and_ttl_of_its_table() {
    let time_to_live = TimeToLive { attribute: "n".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    let streams = table(false, true).streams;
    let mut receiver =
        index_of(&TableDescription { time_to_live: Some(time_to_live), streams, ..described(1, &[BY_N]) }, BY_N);
    assert_eq!(receiver.replica.state.parts, Default::default());
    assert!(is_invalid(&mut receiver, Expire { due: Vec::new(), window: Window::at(0) }));
}

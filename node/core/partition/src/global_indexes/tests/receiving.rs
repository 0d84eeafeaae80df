//! What a partition of an index makes of deliveries: rows, counters, and where each source stands.

use super::*;
use crate::expiry::{Expire, Window};
use stator_catalog::{TimeToLive, TimeToLiveStatus};

/// It has the tokens up to 99.
fn receiver() -> Leader {
    Leader::with(Replica::of(PartitionId(9), BY_N, range(0, 99)), described(1, &[BY_N, BY_SI]))
}

/// Of a source that knows the index since its record 2.
fn delivery(source: TokenRange, after: u64, up_to: u64) -> Delivery {
    let (begun, after, up_to) = (SequenceNumber(2), SequenceNumber(after), SequenceNumber(up_to));
    Delivery { index: BY_N, source, begun, after, up_to, changes: Vec::new(), page: Vec::new() }
}

#[test]
fn rows_and_counters_are_what_the_last_word_on_each_entry_says() {
    let mut receiver = receiver();
    let (put, delete) = (|at, token, bytes| index_row(at, token, Some(bytes)), |at, token| index_row(at, token, None));
    // What comes; where the source stands then, the units, and the sizes of the entries.
    for ((after, up_to), changes, page, (stands, units), sizes) in [
        ((2, 4), vec![put(3, 1, 3_000), put(4, 1, 10)], vec![put(4, 2, 2_000)], (4, 6), &[10, 2_000][..]),
        ((4, 4), vec![], vec![put(4, 3, 30)], (4, 0), &[10, 2_000, 30]),
        ((2, 3), vec![], vec![put(3, 4, 99)], (4, 0), &[10, 2_000, 30]),
        ((5, 6), vec![delete(6, 1)], vec![put(6, 4, 99)], (4, 0), &[10, 2_000, 30]),
        ((3, 6), vec![delete(4, 1), delete(5, 2), delete(6, 9)], vec![], (6, 3), &[10, 30]),
        ((6, 7), vec![delete(7, 1), put(7, 3, 40)], vec![put(7, 1, 11), put(7, 3, 41)], (7, 2), &[11, 41]),
    ] {
        let delivered = tell(&mut receiver, Delivery { changes, page, ..delivery(TokenRange::ALL, after, up_to) });
        assert_eq!(
            (delivered.up_to, delivered.units),
            (SequenceNumber(stands), Units::whole(units)),
            "{after} {up_to}"
        );
        let stored =
            rows(&mut receiver.replica).values().map(|stored| row::split_row(stored).unwrap().item_bytes as u64);
        assert_eq!(stored.collect::<Vec<_>>(), sizes, "{after} {up_to}");
        let count = IndexCount { index: IndexNumber::ITEMS, items: sizes.len() as u64, bytes: sizes.iter().sum() };
        assert_eq!(receiver.replica.state.counts(), [count], "{after} {up_to}");
    }
    assert!(changes_nothing(&mut receiver, delivery(TokenRange::ALL, 6, 7)));
    assert!(put(1, 1, 500).bytes() > 500 && delete(1, 1).bytes() > delete(1, 1).key.len());
}

#[test]
fn rows_of_another_index_or_partition_are_refused() {
    let (mut receiver, empty) = (receiver(), delivery(TokenRange::ALL, 2, 3));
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
fn each_source_stands_where_its_newest_delivery_has_left_it_applied_or_not() {
    let mut receiver = receiver();
    let brought = [(range(10, 19), 2, 4), (range(11, 18), 4, 6), (range(11, 18), 6, 7), (range(20, 29), 2, 3)];
    let entries = brought.map(|(source, after, up_to)| {
        receiver.evaluate(&delivery(source, after, up_to).into());
        receiver.propose().expect("it joins on")
    });
    for (before, applied) in [(0, 0), (0, 1), (1, 3), (3, 4)] {
        for entry in &entries[before..applied] {
            receiver.replica.apply(entry, entry.term);
        }
        receiver.overlay.release(receiver.replica.state.last_entry());
        // Where a source stands, and by which of the entries.
        for (source, stands, by) in [
            (range(0, 9), 2, None),
            (range(10, 10), 4, Some(0)),
            (range(11, 18), 7, Some(2)),
            (range(19, 19), 4, Some(0)),
            (range(20, 29), 3, Some(3)),
            (range(30, 39), 2, None),
        ] {
            let evaluated = receiver.evaluate(&delivery(source, 99, 99).into());
            let up_to = <Delivery as crate::Ask>::answered(evaluated.reply).unwrap().up_to;
            let waits_for = by.filter(|by| *by >= applied).map(|by: usize| entries[by].number);
            assert_eq!((up_to, evaluated.based_on), (SequenceNumber(stands), waits_for), "{source:?} at {applied}");
        }
    }
    assert!(halves(&receiver, Token(50)).iter().all(|half| half.received == receiver.replica.state.parts.received));
}

#[test]
fn a_partition_of_an_index_has_none_of_its_tables_features() {
    let time_to_live = TimeToLive { attribute: "n".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    let streams = table(false, true).streams;
    let mut receiver =
        index_of(&TableDescription { time_to_live: Some(time_to_live), streams, ..described(1, &[BY_N]) }, BY_N);
    assert_eq!(receiver.replica.state.parts, Default::default());
    assert!(is_invalid(&mut receiver, Expire { due: Vec::new(), window: Window::at(0) }));
}

//! Tests the stream checker with handwritten valid and invalid histories.

use super::*;
use crate::{
    client::Shard,
    testing::{assert_valid, assert_violation, event, unknown, with_latest_s},
};

fn streams() -> Streams {
    Streams::new("t".to_owned())
}

fn written(operation: Operation) -> (Operation, Answer) {
    (operation, Answer::Written(None))
}

fn image(value: i64) -> Option<Item> {
    let Operation::Put { item, .. } = streams().put(1, value) else { unreachable!("`put` returns a Put operation") };
    Some(item)
}

fn sequence(number: u64) -> String {
    (100_000_000_000_000_000_000_u128 + u128::from(number)).to_string()
}

/// Builds a stream record for item 1. An `old` or `new` value of 0 means that the image is absent.
fn record(number: u64, old: i64, new: i64) -> Record {
    let image = |value| if value == 0 { None } else { image(value) };
    let kind = match (old, new) {
        (0, _) => "INSERT",
        (_, 0) => "REMOVE",
        _ => "MODIFY",
    };
    let (old, new) = (image(old), image(new));
    Record { sequence: sequence(number), kind: kind.to_owned(), keys: key_item(1), old, new, identity: None }
}

fn get_iterator(shard: &str, iterator: &str, after: Option<u64>) -> (Operation, Answer) {
    let (stream, shard, after) = ("s".to_owned(), shard.to_owned(), after.map(sequence));
    (Operation::ShardIterator { table: "t".to_owned(), stream, shard, after }, Answer::Iterator(iterator.to_owned()))
}

fn records(iterator: &str, records: &[Record], next: Option<&str>) -> (Operation, Answer) {
    let next = next.map(str::to_owned);
    (
        Operation::Records { table: "t".to_owned(), iterator: iterator.to_owned(), limit: 9 },
        Answer::Records { records: records.to_vec(), next },
    )
}

fn shard(id: &str, parent: Option<&str>, starting: u64, ending: Option<u64>) -> Shard {
    let parent = parent.map(str::to_owned);
    Shard { id: id.to_owned(), parent, starting: sequence(starting), ending: ending.map(sequence) }
}

fn listed(shards: &[Shard]) -> (Operation, Answer) {
    let operation = Operation::Shards { table: "t".to_owned(), stream: "s".to_owned(), after: None };
    (operation, Answer::Shards { shards: shards.to_vec(), next: None })
}

fn sequential(events: Vec<(Operation, Answer)>) -> Vec<Event> {
    events.into_iter().zip(0..).map(|(exchange, index)| event(10 * index, 10 * index + 9, exchange)).collect()
}

/// Returns a valid sequence of two puts and a delete, whose records are spread over two shards.
fn good() -> Vec<(Operation, Answer)> {
    vec![
        written(streams().put(1, 5)),
        written(streams().put(1, 6)),
        written(streams().delete(1)),
        listed(&[shard("a", None, 1, Some(1)), shard("b", Some("a"), 2, None)]),
        get_iterator("a", "a0", None),
        records("a0", &[record(1, 0, 5)], None),
        get_iterator("b", "b0", None),
        records("b0", &[record(2, 5, 6)], Some("b1")),
        records("b1", &[record(3, 6, 0)], Some("b2")),
        (streams().read(1), Answer::Item(None)),
    ]
}

fn changed(index: usize, exchange: (Operation, Answer)) -> Vec<Event> {
    let mut events = good();
    events[index] = exchange;
    sequential(events)
}

#[test]
fn valid_stream_is_accepted() {
    assert_valid(&streams(), &sequential(good()));
    // A write with an unknown outcome may or may not have a record, even after the last read of the item.
    let mut events = sequential(good());
    events.push(unknown(200, streams().put(1, 7)));
    assert_valid(&streams(), &events);
    events.push(event(210, 219, records("b2", &[record(4, 0, 7)], Some("b3"))));
    assert_valid(&streams(), &events);
}

#[test]
fn each_kind_of_stream_anomaly_is_a_violation() {
    for events in [
        // A write without a record, a write with two records, and a record without a write.
        changed(7, records("b0", &[], Some("b1"))),
        changed(8, records("b1", &[record(3, 6, 5), record(4, 5, 0)], Some("b2"))),
        changed(8, records("b1", &[record(3, 6, 9), record(4, 9, 0)], Some("b2"))),
        // An old image that differs from the previous new image, and an event name that does not match the images.
        changed(8, records("b1", &[record(3, 5, 0)], Some("b2"))),
        changed(8, records("b1", &[Record { kind: "MODIFY".to_owned(), ..record(3, 6, 0) }], Some("b2"))),
        // An item that differs from the new image of its last record.
        changed(9, (streams().read(1), Answer::Item(image(6)))),
        changed(8, records("b1", &[], Some("b2"))),
        // A child shard whose parent is open, that is listed before its parent, or that overlaps its parent's sequence
        // numbers.
        changed(3, listed(&[shard("a", None, 1, None), shard("b", Some("a"), 2, None)])),
        changed(3, listed(&[shard("b", Some("a"), 2, None), shard("a", None, 1, Some(1))])),
        changed(3, listed(&[shard("a", None, 1, Some(2)), shard("b", Some("a"), 2, None)])),
        // An item whose records continue in a shard that does not descend from the earlier one.
        changed(3, listed(&[shard("a", None, 1, Some(1)), shard("b", None, 2, None)])),
        // A shard that ends before its last record.
        [
            sequential(good()),
            vec![
                event(200, 209, get_iterator("b", "c", None)),
                event(210, 219, records("c", &[record(2, 5, 6)], None)),
            ],
        ]
        .concat(),
        // Reads that skip a record, return a record from before their start position, or return a changed record.
        [
            sequential(good()),
            vec![
                event(200, 209, get_iterator("b", "c", None)),
                event(210, 219, records("c", &[record(3, 6, 0)], Some("d"))),
            ],
        ]
        .concat(),
        [
            sequential(good()),
            vec![
                event(200, 209, get_iterator("b", "c", Some(2))),
                event(210, 219, records("c", &[record(2, 5, 6)], Some("d"))),
            ],
        ]
        .concat(),
        [
            sequential(good()),
            vec![
                event(200, 209, get_iterator("b", "c", None)),
                event(210, 219, records("c", &[record(2, 5, 7)], Some("d"))),
            ],
        ]
        .concat(),
    ] {
        assert_violation(&streams(), &events);
    }
}

#[test]
fn transaction_with_stream_records_for_only_some_of_its_writes_is_a_violation() {
    let both = BTreeMap::from([(1, 5), (2, 6)]);
    let half = vec![
        event(20, 29, get_iterator("a", "a0", None)),
        event(30, 39, records("a0", &[record(1, 0, 5)], Some("a1"))),
    ];
    let transact = |start| unknown(start, streams().transact(&both));
    assert_violation(&streams(), &[vec![transact(0)], half.clone()].concat());
    let other = Record {
        keys: key_item(2),
        new: {
            let Operation::Put { item, .. } = streams().put(2, 6) else {
                unreachable!("`put` returns a Put operation")
            };
            Some(item)
        },
        ..record(1, 0, 6)
    };
    let whole =
        [half, vec![event(40, 49, get_iterator("z", "z0", None)), event(50, 59, records("z0", &[other], None))]]
            .concat();
    assert_valid(&streams(), &[vec![transact(0)], whole].concat());
    assert_valid(&streams(), &[transact(0)]);
}

#[test]
fn checker_requires_the_service_identity_on_ttl_deletes_and_forbids_it_on_client_deletes() {
    let service = || Some(("Service".to_owned(), "dynamodb.amazonaws.com".to_owned()));
    let history = |identity, is_deleted: bool, second| {
        let expiring = item([("pk", "item 1".into()), ("v", 5.into()), ("expires", 100.into())]);
        let inserted = Record { new: Some(expiring.clone()), ..record(1, 0, 5) };
        let removed = Record { old: Some(expiring.clone()), identity, ..record(2, 5, 0) };
        let mut events = vec![written(Operation::Put { table: "t".to_owned(), item: expiring, condition: None })];
        events.extend(is_deleted.then(|| written(streams().delete(1))));
        events.extend([get_iterator("a", "a0", None), records("a0", &[inserted, removed], None)]);
        sequential(events).into_iter().map(|event| with_latest_s(second, event)).collect::<Vec<_>>()
    };
    assert_valid(&streams(), &history(service(), false, 100));
    assert_valid(&streams(), &history(None, true, 99));
    assert_violation(&streams(), &history(None, false, 100));
    assert_violation(&streams(), &history(service(), true, 99));
    assert_violation(&streams(), &history(Some(("Service".to_owned(), "another".to_owned())), false, 100));
}

#[test]
fn trigger_deliveries_must_follow_stream_order() {
    let history = |values: &[i64]| {
        let deliveries = values.iter().map(|v| crate::Delivery { pk: "item 1".to_owned(), v: *v }).collect();
        sequential(
            [good(), vec![(Operation::Deliveries { table: "t".to_owned() }, Answer::Deliveries(deliveries))]].concat(),
        )
    };
    assert_valid(&streams(), &history(&[5]));
    assert_valid(&streams(), &history(&[5, 6, 5, 6, 0]));
    for values in [&[6][..], &[6, 5], &[5, 6, 7]] {
        assert_violation(&streams(), &history(values));
    }
}

#[test]
fn child_may_start_at_its_parents_ending_number_only_after_a_split_of_an_empty_shard() {
    let history = |child: &str, starting: u64, in_parent: &[Record]| {
        let shards = [shard("1-a", None, starting, Some(2)), shard(child, Some("1-a"), 2, None)];
        let writes = in_parent.iter().map(|_| written(streams().put(1, 5)));
        let reads = [listed(&shards), get_iterator("1-a", "a0", None), records("a0", in_parent, None)];
        sequential(writes.chain(reads).collect())
    };
    assert_valid(&streams(), &history("2-b", 2, &[]));
    // A rollover, a parent with two sequence numbers, and a parent with one record.
    for events in [history("2-a", 2, &[]), history("2-b", 1, &[]), history("2-b", 2, &[record(2, 0, 5)])] {
        assert_violation(&streams(), &events);
    }
}

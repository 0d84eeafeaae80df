//! Boundary tests of each throttling limit, and of bucket balances when leaders, clocks and capacities change.

use super::*;
use CapacityKind::{Read, Write};

const NOW: Duration = Duration::ZERO;
const OTHER: TableId = TableId(3);

/// Charges partition 0 half a unit at a time until it is throttled. Returns the units consumed and the throttling
/// reason.
fn exhaust(throttle: &mut Throttle, table: &TableDescription, kind: CapacityKind) -> (u64, Throttled) {
    let half = Cost { own: Units::of_halves(1), ..Cost::default() };
    for halves in 0..20_000 {
        if let Err(throttled) = throttle.admit(PartitionId(0), table, kind, NOW) {
            return (halves / 2, throttled);
        }
        throttle.charge(PartitionId(0), table, (kind, &half), NOW);
    }
    panic!("the partition was never throttled");
}

fn units(units: u64) -> CapacityGrant {
    CapacityGrant(Rate::per_second(units, TOKENS_COUNT).0)
}

#[test]
fn each_capacity_type_has_its_own_limit_and_throttling_reason() {
    let maximum = OnDemandThroughput { read_units_max: Some(7), write_units_max: Some(4) };
    for (billing, limit, name, [reads, writes]) in [
        (provisioned(5, 3), Limit::Provisioned, "Provisioned", [5, 3]),
        (Billing::OnDemand { throughput: Some(maximum) }, Limit::OnDemandMaximum, "MaxOnDemand", [7, 4]),
        (Billing::OnDemand { throughput: None }, Limit::Partition, "KeyRange", [3_000, 1_000]),
    ] {
        let is_on_demand = limit != Limit::Provisioned;
        let own = table(billing.clone(), Throughput::default());
        // Give the table different limits than the index, to show that the index uses its own.
        let mut indexed = with_index(1, provisioned_table(9_000, 9_000));
        (indexed.global_indexes[0].billing, indexed.billing) = (billing, Billing::OnDemand { throughput: None });
        for (rows, table, resource, index) in [(TABLE, own, "Table", None), (INDEX, indexed, "Index", Some("i"))] {
            let mut throttle = Throttle::new(rows);
            throttle.lead(PartitionId(0), KeySpan::ALL, NOW);
            for (kind, expected) in [(Read, reads), (Write, writes)] {
                let (consumed, throttled) = exhaust(&mut throttle, &table, kind);
                assert_eq!(throttled.reason(), format!("{resource}{kind:?}{name}ThroughputExceeded"));
                let (index, is_on_demand) = (index.map(str::to_owned), is_on_demand || rows == INDEX);
                let expected_reason = Throttled { table: "t".into(), index, kind, limit, is_on_demand, entry: None };
                assert_eq!((consumed, throttled), (expected, expected_reason));
            }
            assert_eq!(
                throttle.take_shortfalls().len(),
                if limit == Limit::Partition { 0 } else { 2 },
                "a partition's hard limit must not trigger a request for capacity"
            );
        }
    }
}

#[test]
fn index_writes_are_charged_to_their_own_global_index_until_that_index_is_deleted() {
    let mut indexed = with_index(3, provisioned_table(1, 100));
    let other = GlobalIndex { id: OTHER, name: "other".into(), ..indexed.global_indexes[0].clone() };
    indexed.global_indexes.push(other);
    let (first, second) = (entry("g", 1), EntryCost { index: OTHER, ..entry("g", 2) });
    let mut throttle = node(0..1, 1);
    let cost =
        Cost { own: Units::whole(50), entries: vec![first.clone(), second.clone(), first.clone(), second.clone()] };
    throttle.charge(PartitionId(0), &indexed, (Write, &cost), NOW);
    assert_eq!(throttle.admit_entry(&indexed, &first, NOW), Ok(()));
    assert_eq!(throttle.admit_entry(&indexed, &second, NOW).unwrap_err().index.as_deref(), Some("other"));
    assert_eq!(
        throttle.take_shortfalls(),
        [(Pool::IndexWrite(OTHER), units(4))].into(),
        "the shortfall is the debt plus one second of capacity"
    );
    assert_eq!(consume(&mut throttle, &indexed, 0, 1, NOW), 50);
    indexed.global_indexes.pop();
    assert_eq!(throttle.admit_entry(&indexed, &second, NOW), Ok(()));
}

#[test]
fn index_partition_over_its_limit_throttles_only_writes_to_its_hash_range() {
    let (indexed, entry) = (with_index(9, provisioned_table(1, 9)), entry("g", 1));
    let Token(token) = key::row_key_position(&entry.row_key).expect("the row key is valid").1.token();
    for (index, first, last, is_full) in [
        (INDEX, token, token, true),
        (INDEX, token - 5, token + 5, true),
        (INDEX, token - 5, token - 1, false),
        (INDEX, token + 1, token + 5, false),
        (TABLE, 0, u64::MAX, false),
        (OTHER, 0, u64::MAX, false),
    ] {
        let mut throttle = node(0..1, 1);
        for until in [SECOND, SECOND * 2] {
            throttle.record_full(index, KeySpan::of_tokens(Token(first), Token(last)), until, NOW);
        }
        if index == INDEX {
            throttle.record_full(INDEX, KeySpan::of_tokens(Token(0), Token(1)), SECOND * 2, NOW);
        }
        assert_eq!(throttle.admit_entry(&indexed, &entry, SECOND).is_err(), is_full, "{index:?} {first} {last}");
    }
}

#[test]
fn partition_led_by_another_node_is_neither_throttled_nor_charged() {
    let (table, mut throttle) = (provisioned_table(1, 10), node(0..1, 2));
    throttle.charge(PartitionId(1), &table, (Write, &cost(100)), NOW);
    assert_eq!(throttle.receive(PartitionId(1), &table, Units::whole(5_000), NOW), Duration::ZERO);
    assert_eq!(consume(&mut throttle, &table, 0, 1, NOW), 5);
    assert_eq!(throttle.admit(PartitionId(1), &table, Write, NOW), Ok(()));
    assert_eq!(
        throttle.take_shortfalls(),
        [(Pool::Write, units(10))].into(),
        "the shortfall is one second of the whole table's capacity"
    );
}

#[test]
fn throttling_state_is_cleared_when_the_node_stops_leading_its_last_partition() {
    let (table, mut throttle) = (with_index(9, provisioned_table(1, 10)), node(0..2, 2));
    consume(&mut throttle, &table, 0, 500, NOW);
    throttle.record_full(INDEX, KeySpan::ALL, SECOND, NOW);
    throttle.leave(PartitionId(0), NOW);
    assert_eq!(consume(&mut throttle, &table, 1, 1, NOW), 0);
    assert!(throttle.admit_entry(&table, &entry("g", 1), NOW).is_err());
    throttle.leave(PartitionId(1), NOW);
    assert!(throttle.take_shortfalls().is_empty() && throttle.grant(&table, Pool::Write, units(1), NOW).is_empty());
    throttle.lead(PartitionId(0), KeySpan::ALL, NOW);
    assert_eq!(consume(&mut throttle, &table, 0, 1, NOW), 10);
    assert_eq!(throttle.admit_entry(&table, &entry("g", 1), NOW), Ok(()));
}

#[test]
fn losing_a_partition_caps_burst_capacity_at_five_minutes_of_the_reduced_rate() {
    let (table, mut throttle) = (provisioned_table(1, 2), node(0..2, 2));
    consume(&mut throttle, &table, 0, 1, NOW);
    throttle.leave(PartitionId(1), SECOND * 1_000);
    throttle.accept_grant(Pool::Write, units(50));
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 1_000), BURST_SECONDS);
}

#[test]
fn throughput_change_or_clock_rollback_adds_no_extra_capacity_for_past_seconds() {
    let (low, high, mut throttle) = (provisioned_table(1, 1), provisioned_table(1, 10), node(0..1, 1));
    for (table, second, expected) in [
        (&low, 0, 1),
        (&high, 1_000, BURST_SECONDS),
        (&high, 1_002, 20),
        (&high, 1_001, 0),
        (&high, 1_003, 10),
        (&low, 2_000, BURST_SECONDS),
    ] {
        assert_eq!(consume(&mut throttle, table, 0, 1, SECOND * second), expected, "in second {second}");
    }
}

#[test]
fn very_expensive_write_throttles_later_writes_for_only_a_bounded_time() {
    for (units, seconds) in [(16, 4_096), (900, 300)] {
        let (table, mut throttle) = (provisioned_table(1, units), node(0..1, 1));
        throttle.charge(PartitionId(0), &table, (Write, &cost(1_000_000)), NOW);
        assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * seconds), 0);
        assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * (seconds + 1)), units);
    }
}

#[test]
fn node_grants_another_node_no_more_throughput_than_was_requested_or_is_unused() {
    let (table, mut throttle) = (provisioned_table(10, 1), node(0..1, 1));
    assert!(
        throttle.grant(&table, Pool::Read, units(5), NOW).is_empty(),
        "a pool keeps one second of capacity for itself"
    );
    assert_eq!(throttle.grant(&table, Pool::Read, units(5), SECOND * 2), units(5));
    let granted = throttle.grant(&table, Pool::Read, units(40), SECOND * 2);
    assert_eq!((granted, CapacityGrant::remaining(units(40), granted)), (units(15), units(25)));
    assert!(!granted.is_empty() && throttle.grant(&table, Pool::IndexWrite(INDEX), units(5), SECOND * 2).is_empty());

    let mut recipient = node(0..1, 1);
    exhaust(&mut recipient, &table, Read);
    consume(&mut recipient, &table, 0, 5, NOW);
    assert!(recipient.grant(&table, Pool::Write, units(5), NOW).is_empty(), "a pool in debt grants nothing");
    recipient.accept_grant(Pool::Read, granted);
    assert_eq!((exhaust(&mut recipient, &table, Read).0, exhaust(&mut recipient, &table, Write).0), (15, 0));
}

#[test]
fn partition_write_limit_grows_with_warm_throughput_and_ignores_global_index_writes() {
    let warm = |write_units| table(Billing::OnDemand { throughput: None }, Throughput { read_units: 1, write_units });
    let mut throttle = node(0..1, 1);
    let with_entry = Cost { own: Units::whole(400), entries: vec![entry("g", 300)] };
    throttle.charge(PartitionId(0), &warm(1), (Write, &with_entry), NOW);
    assert_eq!(consume(&mut throttle, &warm(3_000), 0, 100, NOW), 600);
    assert!(
        throttle.receive(PartitionId(0), &warm(3_000), Units::ZERO, NOW) > Duration::ZERO,
        "the partition's bucket must be empty"
    );
    assert_eq!(consume(&mut throttle, &warm(3_000), 0, 100, SECOND), 3_000);
}

#[test]
fn node_grants_no_more_than_the_new_burst_capacity_after_table_throughput_is_lowered() {
    let mut throttle = node(0..1, 1);
    consume(&mut throttle, &provisioned_table(1, 10), 0, 1, NOW);
    let granted = throttle.grant(&provisioned_table(1, 1), Pool::Write, units(9_000), SECOND * 1_000);
    assert_eq!(granted, units(BURST_SECONDS - 1));
}

#[test]
fn bucket_refills_faster_when_the_node_leads_more_partitions() {
    let (table, mut throttle) = (provisioned_table(1, 10), node(0..1, 2));
    consume(&mut throttle, &table, 0, 1, NOW);
    throttle.lead(PartitionId(1), KeySpan::slice(1, 2), SECOND);
    assert_eq!(consume(&mut throttle, &table, 0, 6, SECOND * 3), 30, "the three seconds accrued 5, 10 and 10 units");
    assert_eq!(throttle.take_shortfalls(), [(Pool::Write, units(15))].into());
}

#[test]
fn one_of_eight_partitions_can_use_the_full_per_partition_write_limit() {
    let table = table(Billing::OnDemand { throughput: None }, Throughput::default());
    assert_eq!(consume(&mut node(0..1, 8), &table, 0, 1, NOW), PARTITION_WRITE_UNITS);
}

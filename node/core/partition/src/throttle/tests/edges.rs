//! Each limit by its own figure, and what is kept when leaders, clocks and capacities change.

use super::*;
use CapacityKind::{Read, Write};

const NOW: Duration = Duration::ZERO;
const OTHER: TableId = TableId(3);

/// Consumes from partition 0, half a unit at a time, as long as it lets: the units, and why no more.
fn exhaust(throttle: &mut Throttle, table: &TableDescription, kind: CapacityKind) -> (u64, Throttled) {
    let half = Cost { own: Units::of_halves(1), ..Cost::default() };
    for halves in 0..20_000 {
        if let Err(throttled) = throttle.admit(PartitionId(0), table, kind, NOW) {
            return (halves / 2, throttled);
        }
        throttle.charge(PartitionId(0), table, (kind, &half), NOW);
    }
    panic!("nothing is refused");
}

fn units(units: u64) -> Loan {
    Loan(Grains::per_second(units, TOKENS_COUNT).0)
}

#[test]
fn each_capacity_has_its_own_limit_and_reason() {
    let most = OnDemandThroughput { read_units_max: Some(7), write_units_max: Some(4) };
    for (billing, limit, name, [reads, writes]) in [
        (provisioned(5, 3), Limit::Provisioned, "Provisioned", [5, 3]),
        (Billing::OnDemand { throughput: Some(most) }, Limit::OnDemandMaximum, "MaxOnDemand", [7, 4]),
        (Billing::OnDemand { throughput: None }, Limit::Partition, "KeyRange", [3_000, 1_000]),
    ] {
        let is_on_demand = limit != Limit::Provisioned;
        let own = table(billing.clone(), Throughput::default());
        // The table's figures are not the index's.
        let mut indexed = with_index(1, provisioned_table(9_000, 9_000));
        (indexed.global_indexes[0].billing, indexed.billing) = (billing, Billing::OnDemand { throughput: None });
        for (rows, table, resource, index) in [(TABLE, own, "Table", None), (INDEX, indexed, "Index", Some("i"))] {
            let mut throttle = Throttle::new(rows);
            throttle.lead(PartitionId(0), TokenRange::ALL, NOW);
            for (kind, expected) in [(Read, reads), (Write, writes)] {
                let (consumed, throttled) = exhaust(&mut throttle, &table, kind);
                assert_eq!(throttled.reason(), format!("{resource}{kind:?}{name}ThroughputExceeded"));
                let (index, is_on_demand) = (index.map(str::to_owned), is_on_demand || rows == INDEX);
                let told = Throttled { table: "t".into(), index, kind, limit, is_on_demand, entry: None };
                assert_eq!((consumed, throttled), (expected, told));
            }
            assert_eq!(throttle.take_wanting().len(), if limit == Limit::Partition { 0 } else { 2 }, "no loan helps");
        }
    }
}

#[test]
fn each_index_pays_for_its_own_entries_while_it_is_there() {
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
    assert_eq!(throttle.take_wanting(), [(Pool::IndexWrite(OTHER), units(4))].into(), "its debt, and a second");
    assert_eq!(consume(&mut throttle, &indexed, 0, 1, NOW), 50);
    indexed.global_indexes.pop();
    assert_eq!(throttle.admit_entry(&indexed, &second, NOW), Ok(()));
}

#[test]
fn a_full_partition_of_an_index_refuses_exactly_its_own_tokens() {
    let (indexed, entry) = (with_index(9, provisioned_table(1, 9)), entry("g", 1));
    let (_, Token(token)) = key::row_key_token(&entry.row_key).expect("it is a row key");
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
            throttle.note_full(index, TokenRange { first: Token(first), last: Token(last) }, until, NOW);
        }
        if index == INDEX {
            throttle.note_full(INDEX, TokenRange { first: Token(0), last: Token(1) }, SECOND * 2, NOW);
        }
        assert_eq!(throttle.admit_entry(&indexed, &entry, SECOND).is_err(), is_full, "{index:?} {first} {last}");
    }
}

#[test]
fn a_partition_that_does_not_lead_here_is_neither_refused_nor_charged() {
    let (table, mut throttle) = (provisioned_table(1, 10), node(0..1, 2));
    throttle.charge(PartitionId(1), &table, (Write, &cost(100)), NOW);
    assert_eq!(throttle.receive(PartitionId(1), &table, Units::whole(5_000), NOW), Duration::ZERO);
    assert_eq!(consume(&mut throttle, &table, 0, 1, NOW), 5);
    assert_eq!(throttle.admit(PartitionId(1), &table, Write, NOW), Ok(()));
    assert_eq!(throttle.take_wanting(), [(Pool::Write, units(10))].into(), "a second of the whole table");
}

#[test]
fn debts_and_wants_go_with_the_last_partition_that_leaves() {
    let (table, mut throttle) = (with_index(9, provisioned_table(1, 10)), node(0..2, 2));
    consume(&mut throttle, &table, 0, 500, NOW);
    throttle.note_full(INDEX, TokenRange::ALL, SECOND, NOW);
    throttle.leave(PartitionId(0), NOW);
    assert_eq!(consume(&mut throttle, &table, 1, 1, NOW), 0);
    assert!(throttle.admit_entry(&table, &entry("g", 1), NOW).is_err());
    throttle.leave(PartitionId(1), NOW);
    assert!(throttle.take_wanting().is_empty() && throttle.lend(&table, Pool::Write, units(1), NOW).is_empty());
    throttle.lead(PartitionId(0), TokenRange::ALL, NOW);
    assert_eq!(consume(&mut throttle, &table, 0, 1, NOW), 10);
    assert_eq!(throttle.admit_entry(&table, &entry("g", 1), NOW), Ok(()));
}

#[test]
fn no_more_is_saved_than_five_minutes_of_the_share_that_is_left() {
    let (table, mut throttle) = (provisioned_table(1, 2), node(0..2, 2));
    consume(&mut throttle, &table, 0, 1, NOW);
    throttle.leave(PartitionId(1), SECOND * 1_000);
    throttle.borrow(Pool::Write, units(50));
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 1_000), BURST_SECONDS);
}

#[test]
fn time_earns_once_and_at_the_capacity_that_it_had() {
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
fn a_debt_is_no_greater_than_one_command_or_five_minutes() {
    for (units, seconds) in [(16, 4_096), (900, 300)] {
        let (table, mut throttle) = (provisioned_table(1, units), node(0..1, 1));
        throttle.charge(PartitionId(0), &table, (Write, &cost(1_000_000)), NOW);
        assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * seconds), 0);
        assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * (seconds + 1)), units);
    }
}

#[test]
fn a_loan_is_what_is_wanted_of_the_pool_that_is_asked() {
    let (table, mut throttle) = (provisioned_table(10, 1), node(0..1, 1));
    assert!(throttle.lend(&table, Pool::Read, units(5), NOW).is_empty(), "it keeps a second");
    assert_eq!(throttle.lend(&table, Pool::Read, units(5), SECOND * 2), units(5));
    let lent = throttle.lend(&table, Pool::Read, units(40), SECOND * 2);
    assert_eq!((lent, Loan::rest(units(40), lent)), (units(15), units(25)));
    assert!(!lent.is_empty() && throttle.lend(&table, Pool::IndexWrite(INDEX), units(5), SECOND * 2).is_empty());

    let mut borrower = node(0..1, 1);
    exhaust(&mut borrower, &table, Read);
    consume(&mut borrower, &table, 0, 5, NOW);
    assert!(borrower.lend(&table, Pool::Write, units(5), NOW).is_empty(), "a debt is not lent");
    borrower.borrow(Pool::Read, lent);
    assert_eq!((exhaust(&mut borrower, &table, Read).0, exhaust(&mut borrower, &table, Write).0), (15, 0));
}

#[test]
fn a_partitions_limit_follows_its_warm_throughput_and_leaves_out_global_entries() {
    let warm = |write_units| table(Billing::OnDemand { throughput: None }, Throughput { read_units: 1, write_units });
    let mut throttle = node(0..1, 1);
    let with_entry = Cost { own: Units::whole(400), entries: vec![entry("g", 300)] };
    throttle.charge(PartitionId(0), &warm(1), (Write, &with_entry), NOW);
    assert_eq!(consume(&mut throttle, &warm(3_000), 0, 100, NOW), 600);
    assert!(throttle.receive(PartitionId(0), &warm(3_000), Units::ZERO, NOW) > Duration::ZERO, "nothing is left");
    assert_eq!(consume(&mut throttle, &warm(3_000), 0, 100, SECOND), 3_000);
}

#[test]
fn what_was_saved_at_a_higher_capacity_is_not_lent() {
    let mut throttle = node(0..1, 1);
    consume(&mut throttle, &provisioned_table(1, 10), 0, 1, NOW);
    let lent = throttle.lend(&provisioned_table(1, 1), Pool::Write, units(9_000), SECOND * 1_000);
    assert_eq!(lent, units(BURST_SECONDS - 1));
}

#[test]
fn a_partition_earns_from_when_it_leads_and_wants_by_its_latest_debt() {
    let (table, mut throttle) = (provisioned_table(1, 10), node(0..1, 2));
    consume(&mut throttle, &table, 0, 1, NOW);
    throttle.lead(PartitionId(1), TokenRange::slice(1, 2), SECOND);
    assert_eq!(consume(&mut throttle, &table, 0, 6, SECOND * 3), 30, "of 5, 10 and 10");
    assert_eq!(throttle.take_wanting(), [(Pool::Write, units(15))].into());
}

#[test]
fn however_small_a_partition_is_it_has_the_limit_of_one() {
    let table = table(Billing::OnDemand { throughput: None }, Throughput::default());
    assert_eq!(consume(&mut node(0..1, 8), &table, 0, 1, NOW), PARTITION_WRITE_UNITS);
}

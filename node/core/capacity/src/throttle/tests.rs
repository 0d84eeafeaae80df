//! Tests of the throttle. For any order of commands, leader changes and capacity grants, consumption never exceeds the
//! accrued capacity, and all accrued capacity is usable.

mod edges;

use super::*;
use proptest::prelude::*;
use stator_catalog::{
    IndexProjection, IndexStatus, KeyAttribute, KeySchema, OnDemandThroughput, TableClass, TableStatus,
};
use stator_item::{KeyPart, KeyType, Token};

const TABLE: TableId = TableId(1);
const INDEX: TableId = TableId(2);
const SECOND: Duration = Duration::from_secs(1);

const PARTITIONS: u64 = 4;
const NODES: usize = 3;

fn table(billing: Billing, warm: Throughput) -> TableDescription {
    TableDescription {
        id: TABLE,
        name: "t".into(),
        version: 1,
        status: TableStatus::Active,
        created_ms: 0,
        key: KeySchema { hash: KeyAttribute { name: "pk".into(), key_type: KeyType::String }, range: None },
        local_indexes: Vec::new(),
        billing,
        on_demand_since_ms: None,
        warm_throughput: warm,
        class: TableClass::Standard,
        class_changed_ms: None,
        deletion_protection: false,
        sse: false,
        tags: BTreeMap::new(),
        streams: Vec::new(),
        global_indexes: Vec::new(),
        time_to_live: None,
        settings_replication: None,
    }
}

fn provisioned(read_units: u64, write_units: u64) -> Billing {
    let throughput = Throughput { read_units, write_units };
    Billing::Provisioned { throughput, last_increase_ms: None, last_decrease_ms: None, decreases_today: 0 }
}

fn provisioned_table(read_units: u64, write_units: u64) -> TableDescription {
    table(provisioned(read_units, write_units), Throughput { read_units, write_units })
}

fn with_index(write_units: u64, table: TableDescription) -> TableDescription {
    let index = GlobalIndex {
        id: INDEX,
        name: "i".into(),
        hash: vec![KeyAttribute { name: "other".into(), key_type: KeyType::String }],
        range: Vec::new(),
        vector: None,
        projection: IndexProjection::All,
        status: IndexStatus::Active,
        billing: provisioned(7, write_units),
        warm_throughput: Throughput { read_units: 7, write_units },
    };
    TableDescription { global_indexes: vec![index], ..table }
}

/// Returns the throttle of a node that leads the partitions `led`, out of `of` equally sized partitions.
fn node(led: std::ops::Range<u64>, of: u64) -> Throttle {
    let mut throttle = Throttle::new(TABLE);
    led.for_each(|number| throttle.lead(PartitionId(number), KeySpan::slice(number, of), Duration::ZERO));
    throttle
}

/// Returns the cost of writing the global index entry with the hash key `hash`.
fn entry(hash: &str, units: u64) -> EntryCost {
    let row_key = key::compound_row_key(INDEX, &[KeyPart::String(hash.into())], &[]).into();
    EntryCost { index: INDEX, row_key, units: Units::whole(units) }
}

fn cost(units: u64) -> Cost {
    Cost { own: Units::whole(units), ..Cost::default() }
}

/// Sends writes costing `units` each to a partition until one is throttled. Returns the total units consumed.
fn consume(throttle: &mut Throttle, table: &TableDescription, partition: u64, units: u64, now: Duration) -> u64 {
    let mut consumed = 0;
    while throttle.admit(PartitionId(partition), table, CapacityKind::Write, now).is_ok() {
        throttle.charge(PartitionId(partition), table, (CapacityKind::Write, &cost(units)), now);
        consumed += units;
    }
    consumed
}

fn reason(throttle: &mut Throttle, table: &TableDescription, kind: CapacityKind) -> &'static str {
    throttle.admit(PartitionId(0), table, kind, Duration::ZERO).expect_err("the command is throttled").reason()
}

#[test]
fn bucket_starts_with_one_second_of_capacity_and_saves_up_to_five_minutes() {
    let table = provisioned_table(1, 10);
    let mut throttle = node(0..1, 1);
    assert_eq!(consume(&mut throttle, &table, 0, 1, Duration::ZERO), 10);
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND), 10);
    assert_eq!(
        consume(&mut throttle, &table, 0, 1, SECOND * 10_000),
        1_000,
        "the partition's hard limit caps the burst"
    );
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 10_001), 1_000);
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 10_002), 1_000);
    assert_eq!(
        consume(&mut throttle, &table, 0, 1, SECOND * 10_003),
        30,
        "the 3,000 saved units are spent, and three seconds of refill remain"
    );
}

#[test]
fn request_that_overdraws_the_token_bucket_throttles_later_requests_until_it_refills() {
    let table = provisioned_table(1, 1);
    let mut throttle = node(0..1, 1);
    assert_eq!(consume(&mut throttle, &table, 0, 400, Duration::ZERO), 400);
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 399), 0);
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 400), 1);
}

#[test]
fn throttling_reason_names_the_exceeded_limit() {
    let now = Duration::ZERO;
    let table_of_one = provisioned_table(1, 1);
    let mut throttle = node(0..1, 1);
    for (kind, expected) in [
        (CapacityKind::Read, "TableReadProvisionedThroughputExceeded"),
        (CapacityKind::Write, "TableWriteProvisionedThroughputExceeded"),
    ] {
        throttle.charge(PartitionId(0), &table_of_one, (kind, &cost(1)), now);
        assert_eq!(reason(&mut throttle, &table_of_one, kind), expected);
    }

    let maximum = OnDemandThroughput { read_units_max: Some(5), write_units_max: None };
    let on_demand =
        table(Billing::OnDemand { throughput: Some(maximum) }, Throughput { read_units: 0, write_units: 0 });
    let mut throttle = node(0..1, 1);
    throttle.charge(PartitionId(0), &on_demand, (CapacityKind::Read, &cost(5)), now);
    assert_eq!(reason(&mut throttle, &on_demand, CapacityKind::Read), "TableReadMaxOnDemandThroughputExceeded");
    assert_eq!(throttle.admit(PartitionId(0), &on_demand, CapacityKind::Write, now), Ok(()));
    throttle.charge(PartitionId(0), &on_demand, (CapacityKind::Write, &cost(1_000)), now);
    assert_eq!(reason(&mut throttle, &on_demand, CapacityKind::Write), "TableWriteKeyRangeThroughputExceeded");

    let indexed = with_index(3, provisioned_table(1, 10));
    let mut throttle = node(0..1, 1);
    let entry = entry("g", 3);
    assert_eq!(throttle.admit_entry(&indexed, &entry, now), Ok(()));
    let of_index = Cost { own: Units::whole(1), entries: vec![entry.clone()] };
    throttle.charge(PartitionId(0), &indexed, (CapacityKind::Write, &of_index), now);
    let throttled = throttle.admit_entry(&indexed, &entry, now).expect_err("the index has no write capacity left");
    assert_eq!(
        (throttled.reason(), throttled.index.as_deref(), throttled.entry),
        ("IndexWriteProvisionedThroughputExceeded", Some("i"), Some(entry.row_key))
    );
    assert_eq!(
        throttle.admit(PartitionId(0), &indexed, CapacityKind::Write, now),
        Ok(()),
        "writes that do not touch the index are still admitted"
    );

    let mut of_index = Throttle::new(INDEX);
    of_index.lead(PartitionId(0), KeySpan::ALL, now);
    of_index.charge(PartitionId(0), &indexed, (CapacityKind::Read, &cost(7)), now);
    assert_eq!(reason(&mut of_index, &indexed, CapacityKind::Read), "IndexReadProvisionedThroughputExceeded");
}

#[test]
fn global_index_partition_is_throttled_at_its_own_hard_limit() {
    let indexed = with_index(2_000, provisioned_table(1, 9_000));
    let mut of_index = Throttle::new(INDEX);
    let halves = [KeySpan::slice(0, 2), KeySpan::slice(1, 2)];
    of_index.lead(PartitionId(8), halves[0], Duration::ZERO);
    of_index.lead(PartitionId(9), halves[1], Duration::ZERO);

    of_index.charge(
        PartitionId(8),
        &with_index(1, indexed.clone()),
        (CapacityKind::Read, &cost(3_000)),
        Duration::ZERO,
    );
    let refused = of_index
        .admit(PartitionId(8), &indexed, CapacityKind::Read, Duration::ZERO)
        .expect_err("the partition's 3,000 read units are consumed");
    assert_eq!(refused.reason(), "IndexReadKeyRangeThroughputExceeded");

    let mut receive = |units, seconds| of_index.receive(PartitionId(8), &indexed, Units::whole(units), seconds);
    assert_eq!(receive(999, Duration::ZERO), Duration::ZERO);
    let full_for = receive(2_001, Duration::ZERO);
    assert!((SECOND * 2..SECOND * 2 + Duration::from_millis(1)).contains(&full_for), "{full_for:?}");
    assert_eq!(receive(0, SECOND * 3), Duration::ZERO);

    let mut source = node(0..1, 1);
    let entries = ["a", "b", "c", "d", "e", "f"].map(|hash| entry(hash, 1));
    let (full, other): (Vec<&EntryCost>, Vec<&EntryCost>) = entries
        .iter()
        .partition(|entry| halves[0].contains(key::row_key_position(&entry.row_key).expect("the row key is valid").1));
    assert!(!full.is_empty() && !other.is_empty(), "both index partitions must have entries");
    source.record_full(INDEX, halves[0], full_for, Duration::ZERO);
    for entry in other {
        assert_eq!(source.admit_entry(&indexed, entry, Duration::ZERO), Ok(()));
    }
    for entry in full {
        let refused =
            source.admit_entry(&indexed, entry, SECOND).expect_err("the entry's index partition is over its limit");
        assert_eq!(refused.reason(), "IndexWriteKeyRangeThroughputExceeded");
        assert_eq!(source.admit_entry(&indexed, entry, full_for), Ok(()));
    }
    source.record_full(INDEX, halves[1], SECOND, full_for);
    assert!(source.full.is_empty(), "expired records of full partitions must be removed");
}

#[test]
fn partition_limit_follows_provisioned_capacity_above_the_warm_throughput() {
    let table = table(provisioned(1, 5_000), Throughput { read_units: 1, write_units: 4_000 });
    assert_eq!(consume(&mut node(0..1, 1), &table, 0, 1, Duration::ZERO), 5_000);
}

#[test]
fn partition_provisioned_with_5000_write_units_is_not_capped_at_1000() {
    let table = provisioned_table(1, 5_000);
    let mut alone = node(0..1, 1);
    assert_eq!(consume(&mut alone, &table, 0, 1, Duration::ZERO), 5_000);
    let mut one_of_five = node(0..5, 5);
    assert_eq!(consume(&mut one_of_five, &table, 0, 1, Duration::ZERO), 1_000);
}

#[test]
fn hot_partition_uses_the_unused_capacity_of_other_partitions_on_its_node() {
    let table = provisioned_table(1, 100);
    let mut throttle = node(0..4, 4);
    for second in 0..100 {
        assert_eq!(consume(&mut throttle, &table, 3, 1, SECOND * second), 100, "in second {second}");
    }
}

#[test]
fn new_leader_starts_without_burst_capacity() {
    let table = provisioned_table(1, 10);
    let mut throttle = node(0..1, 2);
    assert_eq!(consume(&mut throttle, &table, 0, 1, Duration::ZERO), 5);
    throttle.lead(PartitionId(1), KeySpan::slice(1, 2), SECOND);
    assert_eq!(
        consume(&mut throttle, &table, 1, 1, SECOND),
        5,
        "a newly led partition adds no initial units to an existing pool"
    );
    assert_eq!(consume(&mut throttle, &table, 1, 1, SECOND * 2), 10);
    throttle.leave(PartitionId(0), SECOND * 3);
    assert_eq!(consume(&mut throttle, &table, 1, 1, SECOND * 4), 15);
    throttle.leave(PartitionId(1), SECOND * 4);
    throttle.lead(PartitionId(0), KeySpan::slice(0, 2), SECOND * 900);
    assert_eq!(consume(&mut throttle, &table, 0, 1, SECOND * 1_000), 5);
}

#[test]
fn granted_capacity_is_deducted_from_the_granting_node() {
    let table = provisioned_table(1, 90);
    let mut nodes = [node(0..1, 3), node(1..2, 3), node(2..3, 3)];
    let mut consumed = 0;
    for second in 0..200 {
        let now = SECOND * second;
        consumed += consume(&mut nodes[0], &table, 0, 1, now);
        let shortfalls = nodes[0].take_shortfalls();
        let mut shortfall = shortfalls[&Pool::Write];
        for grantor in 1..3 {
            let grant = nodes[grantor].grant(&table, Pool::Write, shortfall, now);
            nodes[0].accept_grant(Pool::Write, grant);
            shortfall = CapacityGrant::remaining(shortfall, grant);
        }
        assert!(nodes[0].take_shortfalls().is_empty(), "a shortfall is reported only once");
    }
    assert!((90 * 198..=90 * 200).contains(&consumed), "{consumed}");
    for (partition, grantor) in (1..).zip(&mut nodes[1..]) {
        let left = consume(grantor, &table, partition, 1, SECOND * 200);
        assert_eq!(left, 60, "a granting node has its reserved second plus one second of refill");
    }
}

/// A random event on the nodes that lead a table's partitions.
#[derive(Clone, Debug)]
enum Step {
    AdvanceTime { millis: u64 },
    Write { node: usize, partition: u64, units: u64 },
    Grant { from: usize, to: usize },
    Lead { node: usize, partition: u64 },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..3_000u64).prop_map(|millis| Step::AdvanceTime { millis }),
        (0..NODES, 0..PARTITIONS, 1..40u64).prop_map(|(node, partition, units)| Step::Write { node, partition, units }),
        (0..NODES, 0..PARTITIONS, 1..40u64).prop_map(|(node, partition, units)| Step::Write { node, partition, units }),
        (0..NODES, 0..NODES).prop_map(|(from, to)| Step::Grant { from, to }),
        (0..NODES, 0..PARTITIONS).prop_map(|(node, partition)| Step::Lead { node, partition }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    /// Consumed capacity may exceed the accrued capacity only by the cost of one command per node, plus, for each
    /// leader change, one second's worth of capacity and one more command.
    #[test]
    fn consumption_never_exceeds_the_accrued_capacity(
        units in 1..200u64,
        steps in proptest::collection::vec(step(), 1..300),
    ) {
        let table = provisioned_table(1, units);
        let mut nodes: Vec<Throttle> = (0..NODES).map(|_| Throttle::new(TABLE)).collect();
        let mut leaders: Vec<Option<usize>> = vec![None; PARTITIONS as usize];
        let (mut now, mut consumed, mut changes, mut largest) = (Duration::ZERO, 0, 0, 0);
        for step in steps {
            match step {
                Step::AdvanceTime { millis } => now += Duration::from_millis(millis),
                Step::Write { node, partition, units } if leaders[partition as usize] == Some(node) => {
                    if nodes[node].admit(PartitionId(partition), &table, CapacityKind::Write, now).is_ok() {
                        nodes[node].charge(PartitionId(partition), &table, (CapacityKind::Write, &cost(units)), now);
                        consumed += units;
                        largest = largest.max(units);
                    }
                }
                Step::Write { .. } => {}
                Step::Grant { from, to } if from != to => {
                    let grant = nodes[from].grant(&table, Pool::Write, CapacityGrant(u64::MAX), now);
                    nodes[to].accept_grant(Pool::Write, grant);
                }
                Step::Grant { .. } => {}
                Step::Lead { node, partition } => {
                    if let Some(before) = leaders[partition as usize].replace(node) {
                        nodes[before].leave(PartitionId(partition), now);
                    }
                    nodes[node].lead(PartitionId(partition), KeySpan::slice(partition, PARTITIONS), now);
                    changes += 1;
                }
            }
        }
        let earned = units * (now.as_millis() as u64 + 1_000) / 1_000;
        let initial = units * changes;
        prop_assert!(
            consumed <= earned + initial + (largest * (NODES as u64 + changes)),
            "consumed {consumed} units, accrued {earned}"
        );
    }

    /// A client that keeps sending commands gets all accrued capacity, for any timing and any cost per command.
    #[test]
    fn busy_client_can_consume_all_of_the_provisioned_throughput(
        units in 1..900u64,
        each in 1..50u64,
        pauses in proptest::collection::vec(1..2_000_000u64, 1..200),
    ) {
        let table = provisioned_table(1, units);
        let mut throttle = node(0..PARTITIONS, PARTITIONS);
        let (mut now, mut consumed) = (Duration::ZERO, 0);
        // Start with a request at time 0, because the first request creates the rate limiter's token bucket.
        for (number, micros) in std::iter::once(0).chain(pauses).enumerate() {
            now += Duration::from_micros(micros);
            for partition in 0..PARTITIONS {
                consumed += consume(&mut throttle, &table, (partition + number as u64) % PARTITIONS, each, now);
            }
        }
        let earned = (u128::from(units) * now.as_micros() / 1_000_000) as u64;
        prop_assert!(consumed >= earned.saturating_sub(1), "consumed {consumed} units, accrued {earned}");
        prop_assert!(consumed <= earned + units + each + 1, "consumed {consumed} units, accrued {earned}");
    }

    /// No value that the API accepts overflows the throttle's arithmetic.
    #[test]
    fn throttle_arithmetic_does_not_overflow_for_any_input(
        units in any::<u64>(),
        consumed in any::<u64>(),
        nanos in any::<u64>(),
        first in any::<u64>(),
    ) {
        let table = provisioned_table(units, units);
        let mut throttle = Throttle::new(TABLE);
        throttle.lead(PartitionId(0), KeySpan::of_tokens(Token(first), Token(u64::MAX)), Duration::ZERO);
        for now in [Duration::ZERO, Duration::from_nanos(nanos), Duration::MAX, Duration::ZERO] {
            let _ = throttle.admit(PartitionId(0), &table, CapacityKind::Read, now);
            throttle.charge(PartitionId(0), &table, (CapacityKind::Read, &cost(consumed)), now);
            let _ = throttle.grant(&table, Pool::Read, CapacityGrant(u64::MAX), now);
            throttle.accept_grant(Pool::Read, CapacityGrant(u64::MAX));
        }
    }
}

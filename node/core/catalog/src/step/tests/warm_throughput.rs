//! Tests that provisioned capacity does not raise a warm throughput that Terraform can configure.

use super::*;

const WARM: Throughput = Throughput { read_units: 15_000, write_units: 4_000 };

/// Returns a three-node cluster with a provisioned table `t` whose index `a` has the same settings.
fn with_table(throughput: Throughput, warm: Option<Throughput>) -> (Catalog, TableId) {
    let mut index = global_indexes::index("a", "a", KeyType::String);
    index.capacity = CapacityUpdate {
        throughput: Some(throughput),
        warm_read_units: warm.map(|warm| warm.read_units),
        warm_write_units: warm.map(|warm| warm.write_units),
        ..CapacityUpdate::default()
    };
    let (billing, warm_throughput) = (BillingSpec::Provisioned { throughput }, warm.unwrap_or_default());
    let mut catalog = cluster(3);
    let id =
        create_table(&mut catalog, TableSpec { billing, warm_throughput, global_indexes: vec![index], ..spec("t") });
    ready(&mut catalog, id);
    (catalog, id)
}

fn warm_of_table_and_index(catalog: &Catalog) -> [Throughput; 2] {
    let table = description_of_t(catalog);
    [table.warm_throughput, table.global_indexes[0].warm_throughput]
}

#[test]
fn capacity_increase_raises_warm_throughput_only_up_to_the_on_demand_default() {
    for (warm, capacity, expected) in
        [(Some(WARM), units(20_000, 5_000), WARM), (None, units(30, 5_000), units(30, 4_000))]
    {
        let (mut catalog, _) = with_table(units(10, 10), warm);
        let throughput = Some(capacity);
        let indexes = vec![descriptions::index_update("a", |request| request.throughput = throughput)];
        done(&mut catalog, update("t", TableUpdate { throughput, indexes, ..TableUpdate::default() }));
        assert_eq!(warm_of_table_and_index(&catalog), [expected; 2], "{warm:?}");
    }
}

#[test]
fn new_table_keeps_a_warm_throughput_below_its_capacity_and_is_partitioned_by_the_capacity() {
    for (warm, expected) in [(Some(WARM), WARM), (None, units(21_000, 10))] {
        let (catalog, id) = with_table(units(21_000, 10), warm);
        assert_eq!(warm_of_table_and_index(&catalog), [expected; 2]);
        let index = description_of_t(&catalog).global_indexes[0].id;
        assert_eq!([id, index].map(|id| partition_nodes(&catalog, id).len()), [7, 7]);
    }
}

#[test]
fn auto_scaling_does_not_raise_a_requested_warm_throughput() {
    let (mut catalog, _) = with_table(units(10, 10), Some(WARM));
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind: CapacityKind::Read };
    let dimension = catalog.dimension(&resource).expect("the table exists");
    let (min, max, tags) = (Some(1), Some(30_000), BTreeMap::new());
    let register = ScalingChange::Register { resource, min, max, role_arn: None, suspended: None, tags };
    done(&mut catalog, Change::Scaling(register));
    let cause = ScalingCause::Low { policy: "p".into() };
    done(&mut catalog, Change::Scaling(ScalingChange::Scale { dimension, from: 10, to: 20_000, cause }));
    let table = description_of_t(&catalog);
    assert_eq!((table.warm_throughput, table.billing.peak(WARM)), (WARM, units(20_000, 4_000)));
}

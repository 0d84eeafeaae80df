use super::*;
use stator_catalog::{BillingSpec, ClusterIdentity, NodeInfo, ScalingResource, Secret, Stamp, TableSpec, Throughput};

fn resource(capacity_kind: CapacityKind) -> ScalingResource {
    ScalingResource { table: "scaled".to_owned(), index: None, capacity_kind }
}

fn apply(catalog: &mut Catalog, change: Change) {
    catalog.step(change, &Stamp { now_ms: 1 }).unwrap();
}

/// Returns a catalog with a table whose read and write capacities are scalable targets.
fn catalog() -> Catalog {
    let (mut catalog, authority) = (Catalog::default(), Secret("ca".into()));
    let identity = ClusterIdentity { cluster_id: 7, region: "here".into(), account_id: "0".into(), authority };
    let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
    apply(&mut catalog, Change::InitCluster { identity, node });
    let throughput = Throughput { read_units: 5, write_units: 5 };
    let table = Box::new(TableSpec::plain("scaled", "pk", BillingSpec::Provisioned { throughput }));
    apply(&mut catalog, Change::CreateTable { table, partitions: None, tables_max: None, avoid: Vec::new() });
    for resource in [CapacityKind::Read, CapacityKind::Write].map(resource) {
        let (min, max, tags) = (Some(1), Some(9), BTreeMap::new());
        let register = ScalingChange::Register { resource, min, max, role_arn: None, suspended: None, tags };
        apply(&mut catalog, Change::Scaling(register));
    }
    catalog
}

/// Records a sample from (node, total read units) pairs, with twice as many write units. Returns all read and write
/// samples.
fn record_sample(
    history: &mut ConsumptionHistory,
    catalog: &Catalog,
    second: u64,
    reports: &[(u64, u64)],
) -> [Vec<f64>; 2] {
    let table = catalog.table("scaled").unwrap().id;
    let halves = |units: u64| BTreeMap::from([(table, ConsumedHalfUnits { read: 2 * units, write: 4 * units })]);
    let counters = reports.iter().map(|(node, units)| (NodeId(*node), halves(*units))).collect();
    history.record(counters, Duration::from_secs(second), catalog);
    [CapacityKind::Read, CapacityKind::Write].map(|capacity_kind| {
        let samples = history.samples.get(&ScalableDimension { table, index: None, capacity_kind });
        samples.into_iter().flatten().copied().collect()
    })
}

#[test]
fn usage_sample_is_the_consumption_rate_of_all_nodes_since_the_previous_sample() {
    let (mut history, catalog, mut reads) = (ConsumptionHistory::default(), catalog(), Vec::new());
    for (case, second, reports, sample) in [
        ("the first sample", 10, &[(1, 100), (2, 500)][..], None),
        ("both nodes consume capacity", 20, &[(1, 110), (2, 520)], Some(3.0)),
        ("nothing is consumed", 30, &[(1, 110), (2, 520)], Some(0.0)),
        ("one node reports for the first time and another does not respond", 50, &[(3, 900), (1, 130)], Some(1.0)),
        ("the unresponsive node reports again", 60, &[(2, 560), (3, 910)], Some(5.0)),
        ("a node has restarted", 70, &[(1, 20)], Some(2.0)),
        ("no time has passed", 70, &[(1, 20)], None),
    ] {
        reads.extend(sample);
        let writes = reads.iter().map(|units| 2.0 * units).collect();
        assert_eq!(record_sample(&mut history, &catalog, second, reports), [reads.clone(), writes], "{case}");
    }
}

#[test]
fn latest_fifteen_capacity_samples_are_kept_until_the_scalable_target_is_deregistered() {
    let (mut history, mut catalog) = (ConsumptionHistory::default(), catalog());
    for second in 0..20 {
        record_sample(&mut history, &catalog, second, &[(1, (0..=second).sum())]);
    }
    apply(&mut catalog, Change::Scaling(ScalingChange::Deregister { resource: resource(CapacityKind::Write) }));
    assert_eq!(record_sample(&mut history, &catalog, 20, &[(1, 210)]), [(6..=20).map(f64::from).collect(), Vec::new()]);
}

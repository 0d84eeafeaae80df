use super::*;
use stator_catalog::{BillingSpec, ClusterIdentity, NodeInfo, ScalingResource, Secret, Stamp, TableSpec, Throughput};

fn resource(capacity_kind: CapacityKind) -> ScalingResource {
    ScalingResource { table: "scaled".to_owned(), index: None, capacity_kind }
}

fn make(catalog: &mut Catalog, change: Change) {
    catalog.step(change, &Stamp { now_ms: 1 }).unwrap();
}

/// With a table whose reads and writes are scaled.
fn catalog() -> Catalog {
    let (mut catalog, authority) = (Catalog::default(), Secret("ca".into()));
    let identity = ClusterIdentity { cluster_id: 7, region: "here".into(), account_id: "0".into(), authority };
    let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
    make(&mut catalog, Change::InitCluster { identity, node });
    let throughput = Throughput { read_units: 5, write_units: 5 };
    let table = Box::new(TableSpec::plain("scaled", "pk", BillingSpec::Provisioned { throughput }));
    make(&mut catalog, Change::CreateTable { table, partitions: None, tables_max: None, avoid: Vec::new() });
    for resource in [CapacityKind::Read, CapacityKind::Write].map(resource) {
        let (min, max, tags) = (Some(1), Some(9), BTreeMap::new());
        let register = ScalingChange::Register { resource, min, max, role_arn: None, suspended: None, tags };
        make(&mut catalog, Change::Scaling(register));
    }
    catalog
}

/// Nodes tell how many units they have read, and have written twice as many. Gives the samples of reads and of writes.
fn look(memory: &mut Memory, catalog: &Catalog, second: u64, told: &[(u64, u64)]) -> [Vec<f64>; 2] {
    let table = catalog.table("scaled").unwrap().id;
    let halves = |units: u64| BTreeMap::from([(table, ConsumedHalves { read: 2 * units, write: 4 * units })]);
    let counted = told.iter().map(|(node, units)| (NodeId(*node), halves(*units))).collect();
    memory.learn(counted, Duration::from_secs(second), catalog);
    [CapacityKind::Read, CapacityKind::Write].map(|capacity_kind| {
        let samples = memory.samples.get(&ScalableDimension { table, index: None, capacity_kind });
        samples.into_iter().flatten().copied().collect()
    })
}

#[test]
fn a_sample_is_what_all_nodes_have_consumed_in_a_second_since_the_last_look() {
    let (mut memory, catalog, mut reads) = (Memory::default(), catalog(), Vec::new());
    for (what, second, told, sample) in [
        ("the first look", 10, &[(1, 100), (2, 500)][..], None),
        ("both count", 20, &[(1, 110), (2, 520)], Some(3.0)),
        ("nothing is consumed", 30, &[(1, 110), (2, 520)], Some(0.0)),
        ("one is heard of for the first time, one is silent", 50, &[(3, 900), (1, 130)], Some(1.0)),
        ("the silent one is back", 60, &[(2, 560), (3, 910)], Some(5.0)),
        ("one has started again", 70, &[(1, 20)], Some(2.0)),
        ("no time has passed", 70, &[(1, 20)], None),
    ] {
        reads.extend(sample);
        let writes = reads.iter().map(|units| 2.0 * units).collect();
        assert_eq!(look(&mut memory, &catalog, second, told), [reads.clone(), writes], "{what}");
    }
}

#[test]
fn the_latest_fifteen_samples_are_kept_for_as_long_as_their_target() {
    let (mut memory, mut catalog) = (Memory::default(), catalog());
    for second in 0..20 {
        look(&mut memory, &catalog, second, &[(1, (0..=second).sum())]);
    }
    make(&mut catalog, Change::Scaling(ScalingChange::Deregister { resource: resource(CapacityKind::Write) }));
    assert_eq!(look(&mut memory, &catalog, 20, &[(1, 210)]), [(6..=20).map(f64::from).collect(), Vec::new()]);
}

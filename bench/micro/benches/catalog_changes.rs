//! Measures the time and the bytes that one change of the catalog costs each node, in a cluster of 100 nodes.
//!
//! Run it with `cargo bench -p stator-microbenchmarks --bench catalog_changes`.
//! Every change is sent in its own message, which is the worst case.

use stator_catalog::{
    Catalog, Change, ChangeId, MembershipProposal, Role, Stamp, changed_partitions, encode_change,
    sync::{ChangeRing, Changes, Snapshot, Version},
    testing,
};
use stator_format::{decode, encode};
use stator_item::{NodeId, PartitionId};
use std::{
    hint::black_box,
    time::{Duration, Instant},
};

const NODES: u64 = 100;
const MOVES: u64 = 1_000;
const AT: Stamp = Stamp { now_ms: 1_800_000_000_000 };

fn main() {
    println!("partitions  tables  sender  receiver  receiver p99  bytes  snapshot bytes  encode  decode");
    for (tables, partitions_each) in [(10, 100), (100, 1_000), (2_500, 40)] {
        measure(&build(tables, partitions_each));
    }
}

fn build(tables: u64, partitions_each: u64) -> Catalog {
    let mut catalog = testing::cluster(1);
    let node = |number| testing::node(number, 2);
    let mut step = |change| catalog.step(change, &AT).expect("the change is valid");
    for number in 2..=NODES {
        step(Change::AddNode { node: node(number), token: None });
    }
    for number in 1..=tables {
        let table = Box::new(testing::spec(&format!("table-{number}")));
        step(Change::CreateTable { table, partitions: Some(partitions_each), tables_max: None, avoid: Vec::new() });
        step(Change::TableReady { id: stator_item::TableId(number), version: 1 });
    }
    catalog
}

/// Returns the next of the two changes that move a replica of the partition to another node.
fn next_change(catalog: &Catalog, partition: PartitionId) -> Change {
    if let Some(plan) = catalog.plan(partition) {
        return Change::MembersChanged { partition, epoch: plan.epoch + 1, members: plan.members.clone() };
    }
    let known = catalog.partition(partition).expect("the partition exists");
    let free = (1..=NODES).map(NodeId).find(|node| catalog.member_on(partition, *node).is_none());
    let (keep, add) = (known.members[1..].to_vec(), vec![(free.expect("a node has no replica"), Role::Voter)]);
    let id = ChangeId(u128::MAX - u128::from(catalog.revision()));
    Change::PlanMembers(MembershipProposal { partition, epoch: known.epoch, keep, add }).once(id)
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    (work(), started.elapsed())
}

fn measure(initial: &Catalog) {
    let partitions = initial.partitions().len() as u64 - 1;
    let (snapshot, encoding) = timed(|| Snapshot::of(initial));
    let (mut copy, decoding) = timed(|| Catalog::decode(&snapshot.bytes).expect("just encoded"));
    let (mut catalog, mut published, mut ring) = (initial.clone(), initial.clone(), ChangeRing::default());
    let (mut sender, mut receiver, mut bytes) = (Vec::new(), Vec::new(), 0);
    for number in 0..2 * MOVES {
        let entry = encode_change(&next_change(&catalog, PartitionId(1 + number / 2 * (partitions / MOVES))), &AT);
        let (message, time) = timed(|| {
            ring.step(&mut catalog, &entry).expect("just encoded").expect("the change is valid");
            let former = std::mem::replace(&mut published, catalog.clone());
            black_box(changed_partitions(&former, &published));
            let entries = ring.since(Version::of(&copy)).expect("the ring has the change");
            encode(&Changes { entries, version: Version::of(&catalog), digest: None }, 64)
        });
        sender.push(time);
        bytes += message.len() as u64;
        let ((), time) = timed(|| {
            let (newer, _) = decode::<Changes>(&message).expect("just encoded").apply(&copy).expect("the same history");
            black_box(changed_partitions(&copy, &newer));
            copy = newer.clone();
        });
        receiver.push(time);
    }
    assert!(copy == catalog, "the copy differs from the catalog");
    sender.sort();
    receiver.sort();
    let percentile = |times: &[Duration], percent: usize| times[times.len() * percent / 100];
    println!(
        "{partitions:10}  {:6}  {:6.0?}  {:8.0?}  {:12.0?}  {:5}  {:14}  {encoding:6.0?}  {decoding:6.0?}",
        initial.tables().len(),
        percentile(&sender, 50),
        percentile(&receiver, 50),
        percentile(&receiver, 99),
        bytes / (2 * MOVES),
        snapshot.bytes.len(),
    );
}

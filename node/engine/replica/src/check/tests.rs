use super::*;
use crate::testing::*;
use stator_catalog::KeySpan;
use stator_consensus::StateMachine;

#[tokio::test(start_paused = true)]
async fn offline_check_reports_partition_as_empty_complete_corrupt_or_installing_a_snapshot() {
    let node = Node::standalone(1);
    let stored = || check_stored(&node.deps.rows, PARTITION).unwrap();
    let complete = || match stored() {
        PartitionCheck::Complete { table, digest, checked } => (table, digest, checked.items, checked.findings_count),
        other => panic!("{other:?}"),
    };
    assert_eq!(stored(), PartitionCheck::Nothing);
    let machine = fill(&node, &partition(), "a");
    let digest = Digest::of(&*machine.snapshot().unwrap()).unwrap();
    assert_eq!(complete(), (Some("table".to_owned()), digest, 3, 0));
    node.disk.set(Family::State, keys::applied_key(PARTITION), None);
    assert_eq!(complete().3, 1, "a missing applied position must be reported");
    node.disk.set(Family::Items, item_key("a1"), None);
    assert!(complete().3 > 1, "a missing item must be reported");
    node.disk.set(Family::State, keys::applied_key(PARTITION), Some("damage"));
    assert!(check_stored(&node.deps.rows, PARTITION).is_err());
    machine.install().unwrap();
    assert_eq!(stored(), PartitionCheck::Installing);
}

#[tokio::test(start_paused = true)]
async fn stored_partitions_lists_each_partition_once_and_skips_the_catalog() {
    let node = Node::standalone(1);
    let partitions = [5, 6, 255, 256, u64::MAX - 1].map(PartitionId);
    for partition in partitions.into_iter().chain([PartitionId::CATALOG]) {
        node.disk.set(Family::State, keys::applied_key(partition), Some("row"));
        node.disk.set(Family::State, keys::owner_key(partition), Some("row"));
    }
    assert_eq!(stored_partitions(&*node.disk).unwrap(), partitions);
}

#[tokio::test(start_paused = true)]
async fn offline_check_compares_an_index_with_its_table_across_all_locally_stored_partitions() {
    let node = Node::standalone(1);
    let halves = |rows, id| [0, 1].map(|half| partition_of(rows, id + half, KeySpan::slice(half, 2)));
    let open = |partition| {
        let machine = node.machine(&partition);
        apply(&machine, indexed(2));
        machine
    };
    let sources = halves(TABLE, 20).map(open);
    let receivers = [halves(INDEXES[0], 10), halves(INDEXES[1], 30)].concat().into_iter().map(open).collect::<Vec<_>>();
    let half_of = |name: &String| usize::from(KeySpan::slice(1, 2).contains(key(name).position()));
    let names: Vec<_> = (0..10).map(|number| format!("a{number}")).collect();
    names.iter().for_each(|name| apply(&sources[half_of(name)], put(name, 1)));
    for receiver in &receivers {
        sources.iter().for_each(|source| apply(receiver, deliver(source, receiver.shared.description())));
    }
    // Returns, for each index, the counts of compared items, compared index entries and findings.
    let compared = || -> Vec<_> {
        let summarize = |StoredIndex { table, index, compared: check::IndexComparison { report, .. } }| {
            (format!("{table} {index}"), [report.items, report.index_entries, report.findings_count])
        };
        check_stored_indexes(&node.deps.rows).unwrap().into_iter().map(summarize).collect()
    };
    let both = |counts| ["table index10", "table index11"].map(|name| (name.to_owned(), counts));
    assert_eq!(compared(), both([10, 10, 0]));
    let (first, second): (Vec<_>, Vec<_>) = names.iter().partition(|name| half_of(name) == 0);
    node.disk.set(Family::Items, item_key(first[0]), None);
    assert_eq!(compared(), both([9, 10, 1]));
    node.disk.set(Family::State, keys::installing_key(PartitionId(20)), Some("mark"));
    assert_eq!(compared(), both([second.len() as u64, second.len() as u64, 0]));
}

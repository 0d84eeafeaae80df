use super::*;
use crate::testing::*;
use stator_catalog::TokenRange;
use stator_consensus::StateMachine;

#[tokio::test(start_paused = true)]
async fn a_stored_partition_is_told_as_it_is() {
    let node = Node::alone(1);
    let stored = || check_stored(&node.parts.rows, PARTITION).unwrap();
    let whole = || match stored() {
        Stored::Whole { table, digest, checked } => (table, digest, checked.items, checked.findings_count),
        other => panic!("{other:?}"),
    };
    assert_eq!(stored(), Stored::Nothing);
    let machine = fill(&node, &partition(), "a");
    let digest = Digest::of(&*machine.snapshot().unwrap()).unwrap();
    assert_eq!(whole(), (Some("table".to_owned()), digest, 3, 0));
    node.disk.set(Family::State, keys::applied_key(PARTITION), None);
    assert_eq!(whole().3, 1, "nothing says how far it has come");
    node.disk.set(Family::Items, item_key("a1"), None);
    assert!(whole().3 > 1, "an item is missing");
    node.disk.set(Family::State, keys::applied_key(PARTITION), Some("damage"));
    assert!(check_stored(&node.parts.rows, PARTITION).is_err());
    machine.install().unwrap();
    assert_eq!(stored(), Stored::Installing);
}

#[tokio::test(start_paused = true)]
async fn every_partition_with_a_row_is_listed_once_but_the_catalog() {
    let node = Node::alone(1);
    let partitions = [5, 6, 255, 256, u64::MAX - 1].map(PartitionId);
    for partition in partitions.into_iter().chain([PartitionId::CATALOG]) {
        node.disk.set(Family::State, keys::applied_key(partition), Some("row"));
        node.disk.set(Family::State, keys::owner_key(partition), Some("row"));
    }
    assert_eq!(stored_partitions(&*node.disk).unwrap(), partitions);
}

#[tokio::test(start_paused = true)]
async fn each_index_is_held_against_all_whole_partitions_of_its_table() {
    let node = Node::alone(1);
    let halves = |rows, id| [0, 1].map(|half| partition_of(rows, id + half, TokenRange::slice(half, 2)));
    let open = |partition| {
        let machine = node.machine(&partition);
        apply(&machine, indexed(2));
        machine
    };
    let sources = halves(TABLE, 20).map(open);
    let receivers = [halves(INDEXES[0], 10), halves(INDEXES[1], 30)].concat().into_iter().map(open).collect::<Vec<_>>();
    let half_of = |name: &String| usize::from(TokenRange::slice(1, 2).contains(key(name).token()));
    let names: Vec<_> = (0..10).map(|number| format!("a{number}")).collect();
    names.iter().for_each(|name| apply(&sources[half_of(name)], put(name, 1)));
    for receiver in &receivers {
        sources.iter().for_each(|source| apply(receiver, deliver(source, receiver.shared.description())));
    }
    // Of each index: the items and the entries that were compared, and the findings.
    let compared = || -> Vec<_> {
        let told = |StoredIndex { table, index, compared: check::Compared { checked, .. } }| {
            (format!("{table} {index}"), [checked.items, checked.index_entries, checked.findings_count])
        };
        check_stored_indexes(&node.parts.rows).unwrap().into_iter().map(told).collect()
    };
    let both = |counts| ["table index10", "table index11"].map(|name| (name.to_owned(), counts));
    assert_eq!(compared(), both([10, 10, 0]));
    let (first, second): (Vec<_>, Vec<_>) = names.iter().partition(|name| half_of(name) == 0);
    node.disk.set(Family::Items, item_key(first[0]), None);
    assert_eq!(compared(), both([9, 10, 1]));
    node.disk.set(Family::State, keys::installing_key(PartitionId(20)), Some("mark"));
    assert_eq!(compared(), both([second.len() as u64, second.len() as u64, 0]));
}

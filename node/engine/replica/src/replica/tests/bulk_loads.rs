//! Tests of when a replica accepts ingested rows.

use super::*;
use stator_commands::{
    Close,
    archive::{FinishBuild, Seal},
};
use stator_environment::Family;

#[tokio::test(start_paused = true)]
async fn rows_are_ingested_only_until_the_build_ends_or_the_replica_closes() {
    for end in [Some(FinishBuild { table: Box::new(table()), counts: Vec::new() }.into()), Some(Close.into()), None] {
        let host = Host::open(Node::standalone(1), &partition()).await;
        let group = host.replica.group();
        group.initialize(&[(group.replica(), host.node.id)], 30 * SECOND).await.unwrap();
        host.wait_for_lease().await;
        let load = |name| {
            let mut load = host.replica.bulk_load().unwrap();
            load.put(&item_key(name), b"row").unwrap();
            load
        };
        let is_stored = |name| host.node.disk.get(Family::Items, &item_key(name)).unwrap().is_some();
        assert!(load("early").ingest().is_err());
        host.replica.ask(Seal).await.unwrap();
        load("loaded").ingest().unwrap();
        assert!(is_stored("loaded"));
        let late = load("late");
        match end {
            Some(command) => drop(host.send::<Command>(command).await.unwrap()),
            None => host.replica.close().await,
        }
        assert!(late.ingest().is_err() && !is_stored("late") && !is_stored("early"));
    }
}

#[tokio::test(start_paused = true)]
async fn count_of_stored_items_includes_ingested_rows_and_no_others() {
    let host = Host::open(Node::standalone(1), &partition()).await;
    let group = host.replica.group();
    group.initialize(&[(group.replica(), host.node.id)], 30 * SECOND).await.unwrap();
    host.wait_for_lease().await;
    host.replica.ask(Seal).await.unwrap();
    let header = stator_item::RowHeader { written: stator_item::Timestamp::MIN, origin: 0 };
    let row = stator_item::row::encode_row(&header, &stator_item::Item::default());
    for (name, is_ingested, expected) in [("a", true, 1), ("b", false, 1), ("c", true, 2), ("a", true, 2)] {
        let mut load = host.replica.bulk_load().unwrap();
        load.put(&item_key(name), &row).unwrap();
        if is_ingested {
            load.ingest().unwrap();
        }
        assert_eq!(host.replica.count_stored_items().await.map(|count| count.items), Ok(expected), "after {name}");
    }
}

#[tokio::test(start_paused = true)]
async fn merge_of_sorted_runs_returns_the_latest_item_of_each_key_in_order() {
    let host = Host::open(Node::standalone(1), &partition()).await;
    let group = host.replica.group();
    group.initialize(&[(group.replica(), host.node.id)], 30 * SECOND).await.unwrap();
    host.wait_for_lease().await;
    host.replica.ask(Seal).await.unwrap();
    let runs = host.replica.sorted_runs();
    for (run, keys) in [(7, "bd"), (2, "abc"), (300, "ae"), (7, "e")] {
        let items: Vec<_> = keys.chars().map(|key| (key.to_string().into(), format!("{key}{run}").into())).collect();
        runs.add(run, &items).unwrap();
    }
    let merged = |runs_max, buffer_bytes| {
        let (mut items, mut first) = (Vec::new(), 0);
        while let Some(mut merge) = runs.merge(first, runs_max, buffer_bytes).unwrap() {
            items.extend(std::iter::from_fn(|| merge.next_item().unwrap()));
            first = merge.next_run;
        }
        items
    };
    for buffer_bytes in [0, 30, 1_000] {
        assert_eq!(merged(3, buffer_bytes), ["a300", "b7", "c2", "d7", "e300"]);
        assert_eq!(merged(2, buffer_bytes), ["a2", "b7", "c2", "d7", "e7", "a300", "e300"]);
    }
    runs.clear().unwrap();
    assert!(merged(3, 0).is_empty());
}

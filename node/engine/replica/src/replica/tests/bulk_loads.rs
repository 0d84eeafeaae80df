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
        assert_eq!(host.replica.count_stored_items().await, Ok(expected), "after {name}");
    }
}

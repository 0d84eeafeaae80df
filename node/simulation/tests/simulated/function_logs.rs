//! Tests that expired function logs and deleted log groups are removed from the system table that stores them.

use prometheus_client::registry::Registry;
use stator_assembly::AllSettings;
use stator_catalog::SystemTable;
use stator_cluster::{Consistency, Node};
use stator_commands::{Command, Reply, items::Count};
use stator_item::NodeId;
use stator_logs_service::{
    Logs, Settings,
    api::{DAY_MS, Operation},
};
use stator_simulation::{cluster::Cluster, run::run_reliable};
use std::{sync::Arc, time::Duration};

const NODE: NodeId = NodeId(1);

async fn sleep_seconds(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Counts the items in the logs table: groups, streams, event batches and deletion markers.
async fn items(node: &Node) -> u64 {
    let (partition_client, catalog, deadline) =
        (node.partition_client(), node.catalog(), node.deadline(Duration::from_secs(5)));
    let table = catalog.system_table(SystemTable::FunctionLogs).expect("the logs table exists").id;
    let mut items = 0;
    for partition in catalog.routing().partitions(table) {
        let counting =
            partition_client.submit(table, partition.span.first, Command::Count(Count), Consistency::Strong, deadline);
        let Ok(Reply::Counts(counts)) = counting.await else { panic!("the partition did not return its item count") };
        items += counts.iter().map(|count| count.items).sum::<u64>();
    }
    items
}

async fn scenario(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("the node starts");
    let node = cluster.node(NODE).expect("the node is running");
    let environment = cluster.environment(NODE).expect("the node is running");
    let now_ms = environment.clock.wall_ms();
    let settings = Settings { retention_days: Some(1), ..Settings::default() };
    let logs = Logs::new(node.partition_client(), node.clone(), environment, settings, &mut Registry::default());
    let _tasks = logs.start();

    logs.write("/kept", "one", now_ms, vec!["new".to_owned()]);
    logs.write("/kept", "two", now_ms - DAY_MS + 20_000, vec!["a day old in twenty seconds".to_owned()]);
    for stream in ["one", "two", "three"] {
        logs.write("/deleted", stream, now_ms, vec!["line".to_owned(); 10]);
    }
    sleep_seconds(5).await;
    assert_eq!(items(&node).await, 2 + 5 + 5, "expected 2 groups, 5 streams and 5 batches");
    sleep_seconds(25).await;
    assert_eq!(items(&node).await, 2 + 5 + 4, "one batch should have expired");

    logs.answer(Operation::DeleteLogGroup, br#"{"logGroupName": "/deleted"}"#).await.expect("the log group exists");
    sleep_seconds(30).await;
    assert_eq!(items(&node).await, 1 + 2 + 1 + 1, "only the kept group's items and one deletion marker should remain");
    sleep_seconds(660).await;
    assert_eq!(
        items(&node).await,
        1 + 1 + 1,
        "the deletion marker and the stream whose only batch expired should be removed"
    );
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
fn expired_and_deleted_logs_are_removed_from_the_logs_table() {
    run_reliable(1, AllSettings::default(), scenario);
}

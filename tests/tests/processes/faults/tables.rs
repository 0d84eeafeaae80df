//! Tests in which nodes are killed with `kill -9` while tables are created and deleted.

use stator_tests::{Cluster, Node, TEST_TIMEOUT, create_table, key, strong_get};
use std::time::Duration;
use tokio::time;

/// Delays between sending a request and killing the nodes. Each delay is tested once.
const KILL_DELAYS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(3), Duration::from_millis(10), Duration::from_millis(40)];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_creation_and_deletion_survive_killing_a_single_node() {
    let mut cluster = Cluster::start(1).await;
    create_and_delete_with_kills(&mut cluster, &[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_creation_and_deletion_survive_killing_all_nodes() {
    let mut cluster = Cluster::start(3).await;
    create_and_delete_with_kills(&mut cluster, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_creation_and_deletion_survive_killing_the_receiving_node() {
    let mut cluster = Cluster::start(3).await;
    create_and_delete_with_kills(&mut cluster, &[2]).await;
}

/// Kills the nodes in `dead` during CreateTable and DeleteTable. Each table must end up ACTIVE or deleted, and its name
/// must remain usable.
async fn create_and_delete_with_kills(cluster: &mut Cluster, dead: &[usize]) {
    let receiver = dead[dead.len() - 1];
    for (number, delay) in KILL_DELAYS.into_iter().enumerate() {
        let table = format!("table-{number}");
        let client = cluster.client(receiver);
        let request = {
            let table = table.clone();
            tokio::spawn(async move { create_table(&client, &table).await.map_err(drop) })
        };
        kill_and_restart(cluster, dead, delay).await;
        let is_acknowledged = request.await.expect("the request task does not panic").is_ok();
        let status = cluster.wait_active_or_deleted(receiver, &table).await;
        assert!(
            status.is_some() || !is_acknowledged,
            "the creation of {table} was acknowledged, but the table is missing"
        );
        if status.is_none() {
            cluster.create_active_table(0, &table).await;
        }
        write(cluster, receiver, &table).await;

        let client = cluster.client(receiver);
        let request = {
            let table = table.clone();
            tokio::spawn(async move { client.delete_table().table_name(table).send().await.map(drop).map_err(drop) })
        };
        kill_and_restart(cluster, dead, delay).await;
        let is_acknowledged = request.await.expect("the request task does not panic").is_ok();
        let status = cluster.wait_active_or_deleted(receiver, &table).await;
        assert!(
            status.is_none() || !is_acknowledged,
            "the deletion of {table} was acknowledged, but the table still exists"
        );
        if status.is_some() {
            // A deletion that did not take effect must not lose any data.
            let item = strong_get(&cluster.client(0), &table, "a").await;
            assert!(item.expect("the table is ACTIVE").is_some(), "{table} is ACTIVE and has lost its item");
            cluster.client(0).delete_table().table_name(&table).send().await.expect("the table is ACTIVE");
            cluster.wait_active_or_deleted(0, &table).await;
        }
        cluster.create_active_table(0, &table).await;
        let item = strong_get(&cluster.client(receiver), &table, "a").await;
        assert_eq!(
            item.expect("the table is ACTIVE"),
            None,
            "the recreated {table} contains an item of the deleted table"
        );
        write(cluster, 0, &table).await;
    }
    cluster.wait_healthy();
}

async fn kill_and_restart(cluster: &mut Cluster, dead: &[usize], delay: Duration) {
    time::sleep(delay).await;
    dead.iter().for_each(|node| cluster.nodes[*node].kill());
    dead.iter().for_each(|node| cluster.nodes[*node].start());
    cluster.nodes.iter_mut().for_each(Node::ready);
}

async fn write(cluster: &Cluster, node: usize, table: &str) {
    let client = cluster.client(node);
    let put = || client.put_item().table_name(table).set_item(Some(key("a"))).send();
    let deadline = time::Instant::now() + TEST_TIMEOUT;
    while let Err(error) = put().await {
        assert!(time::Instant::now() < deadline, "{table} is ACTIVE but rejects writes: {error:?}");
    }
}

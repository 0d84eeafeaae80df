//! Tests `stator recover` in the middle of a split or merge, and with a catalog that does not fit in one message.

use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{Catalog, Change, Secret, resize::Resizes};
use stator_cluster::{
    Node,
    recovery::{Plan, RecoveryError},
};
use stator_dynamodb_model::api::Operation;
use stator_item::{NodeId, TableId, Token};
use stator_simulation::{client::create_table, cluster::Cluster, resize, run::run_reliable};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

const ITEMS: usize = 16;
/// Generous timeout, in simulated time, for any expected event.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
/// The times after a resize is planned at which the majority is lost.
const DELAYS_MS: [u64; 9] = [0, 4, 8, 14, 22, 35, 60, 120, 400];

/// Sends a request to a node until it succeeds.
async fn request(cluster: &Cluster, through: NodeId, operation: Operation, body: Json) -> Json {
    let deadline = cluster.world.now() + LONG_TIMEOUT;
    loop {
        let gateway = cluster.gateway(through).expect("the node runs");
        let (status, reply) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
        let reply: Json = serde_json::from_slice(&reply).expect("replies are JSON");
        if status == 200 {
            return reply;
        }
        assert!(cluster.world.now() < deadline, "{operation:?} keeps failing: {reply}");
        sleep(Duration::from_millis(200)).await;
    }
}

async fn put_items(cluster: &Cluster, through: NodeId) {
    for number in 0..ITEMS {
        let put = json!({"TableName": "table", "Item": {"pk": {"S": number.to_string()}}});
        request(cluster, through, Operation::PutItem, put).await;
    }
}

async fn count_items(cluster: &Cluster, through: NodeId) -> Json {
    let scan = json!({"TableName": "table", "ConsistentRead": true});
    request(cluster, through, Operation::Scan, scan).await["Count"].take()
}

async fn wait_for_catalog(node: &Node, description: &str, condition: impl Fn(&Catalog) -> bool) {
    assert!(node.wait_for_catalog(condition, node.deadline(LONG_TIMEOUT)).await, "timed out waiting for {description}");
}

/// Starts three nodes, and creates a table whose items every replica has applied.
async fn prepare(cluster: &Arc<Cluster>) -> TableId {
    for _ in 0..3 {
        cluster.add(1.0).await.expect("the node starts");
    }
    let table = create_table(cluster, NodeId(1), "table").await.expect("the table can be created");
    let is_replicated =
        |catalog: &Catalog| catalog.plans().len() == 0 && catalog.partitions().all(|group| group.members.len() == 3);
    wait_for_catalog(&cluster.node(NodeId(1)).expect("the node runs"), "three replicas", is_replicated).await;
    put_items(cluster, NodeId(1)).await;
    sleep(Duration::from_secs(2)).await;
    table
}

/// Destroys all nodes but `survivors`, and recovers the cluster on the first of those.
async fn recover(cluster: &Cluster, survivors: &[NodeId]) -> Result<(), RecoveryError> {
    let lost: BTreeSet<NodeId> = cluster.nodes().into_iter().filter(|node| !survivors.contains(node)).collect();
    lost.iter().for_each(|node| cluster.destroy(*node));
    let node = cluster.node(survivors[0]).expect("the survivor runs");
    Plan::compute(&node).await?.execute(&node, &lost).await.map(drop)
}

fn recover_during_resize(is_merge: bool) {
    for (delay_ms, seed) in DELAYS_MS.into_iter().zip(1..) {
        run_reliable(seed, AllSettings::default(), async |cluster| {
            let (table, survivor) = (prepare(&cluster).await, NodeId(1 + seed % 3));
            let node = cluster.node(survivor).expect("the node runs");
            let resizing = async {
                match is_merge {
                    true => resize::merge(&cluster, table, Token::MIN).await,
                    false => resize::split(&cluster, table, Token::MIN).await,
                }
            };
            let until_loss = async {
                wait_for_catalog(&node, "the plan", |catalog| Resizes(catalog).plans().next().is_some()).await;
                sleep(Duration::from_millis(delay_ms)).await;
            };
            tokio::select! {
                biased;
                is_done = resizing => assert!(is_done, "the resize failed without a fault"),
                () = until_loss => {}
            }
            recover(&cluster, &[survivor]).await.unwrap_or_else(|error| panic!("after {delay_ms} ms: {error}"));
            assert_eq!(count_items(&cluster, survivor).await, ITEMS, "items are missing after {delay_ms} ms");
            put_items(&cluster, survivor).await;
            assert_eq!(cluster.world.panics(), Vec::<String>::new());
        });
    }
}

#[test]
fn recover_during_a_split_keeps_all_items_and_accepts_writes() {
    recover_during_resize(false);
}

#[test]
fn recover_during_a_merge_keeps_all_items_and_accepts_writes() {
    recover_during_resize(true);
}

#[test]
fn catalog_larger_than_one_message_reaches_new_nodes_and_survives_a_recovery() {
    const KEYS: usize = 24;
    run_reliable(1, AllSettings::default(), async |cluster| {
        prepare(&cluster).await;
        let first = cluster.node(NodeId(1)).expect("the node runs");
        for number in 0..KEYS {
            let (id, secret, description) = (number.to_string(), Secret("s".into()), "x".repeat(32 << 10));
            let create = Change::CreateAccessKey { id, secret, description, is_root: false };
            first.change(create, first.deadline(LONG_TIMEOUT)).await.expect("the key is created");
        }
        let has_keys = |catalog: &Catalog| catalog.access_keys().iter().count() == KEYS;
        for _ in 0..2 {
            let added = cluster.add(1.0).await.expect("the node joins");
            wait_for_catalog(&cluster.node(added).expect("the node runs"), "the keys on a new node", has_keys).await;
        }
        let has_five = |catalog: &Catalog| {
            catalog.plans().len() == 0 && catalog.partitions().any(|group| group.members.len() == 5)
        };
        wait_for_catalog(&first, "five replicas of the catalog", has_five).await;

        recover(&cluster, &[NodeId(4), NodeId(1)]).await.expect("recovery succeeds");
        assert_eq!(count_items(&cluster, NodeId(4)).await, ITEMS);
        assert!(has_keys(&cluster.node(NodeId(4)).expect("the node runs").catalog()));
        assert_eq!(cluster.world.panics(), Vec::<String>::new());
    });
}

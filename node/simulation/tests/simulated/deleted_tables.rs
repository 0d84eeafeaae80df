//! The limit on deleted tables that keep their streams.

use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{BillingSpec, StreamView, TableSpec};
use stator_item::NodeId;
use stator_jobs::AllSettings;
use stator_simulation::{client::create, cluster::Cluster, run::run_calm};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const NODE: NodeId = NodeId(1);
const EVICTED: &str = "stator_streams_deleted_tables_evicted_total";

async fn request(cluster: &Cluster, operation: Operation, body: Json) {
    let gateway = cluster.gateway(NODE).expect("the node runs");
    let (status, reply) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&reply));
}

async fn create_and_delete(cluster: &Cluster, table: &str, has_record: bool) {
    let mut spec = TableSpec::plain(table, "pk", BillingSpec::OnDemand { throughput: None });
    spec.stream = Some(StreamView::KeysOnly);
    create(cluster, NODE, spec, 1).await.expect("a table");
    if has_record {
        request(cluster, Operation::PutItem, json!({"TableName": table, "Item": {"pk": {"S": "a"}}})).await;
    }
    request(cluster, Operation::DeleteTable, json!({"TableName": table})).await;
}

/// Waits until exactly these deleted tables keep their streams, in the order of their creation.
async fn await_kept(cluster: &Cluster, expected: &[&str]) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let catalog = cluster.newest_catalog().expect("the node runs");
        let kept: Vec<&str> = catalog.deleted_tables.values().map(|table| table.description.name.as_str()).collect();
        if kept == expected {
            return;
        }
        assert!(Instant::now() < deadline, "{kept:?} keep their streams, not {expected:?}");
        sleep(Duration::from_millis(250)).await;
    }
}

async fn delete_four_tables(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("a node");
    create_and_delete(&cluster, "oldest", true).await;
    await_kept(&cluster, &["oldest"]).await;
    create_and_delete(&cluster, "empty", false).await;
    await_kept(&cluster, &["oldest", "empty"]).await;

    create_and_delete(&cluster, "newer", true).await;
    await_kept(&cluster, &["oldest", "newer"]).await;
    assert_eq!(cluster.metric(NODE, EVICTED), Some(0.0), "no record was dropped");

    create_and_delete(&cluster, "newest", true).await;
    await_kept(&cluster, &["newer", "newest"]).await;
    assert_eq!(cluster.metric(NODE, EVICTED), Some(1.0));
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
fn deleting_tables_above_the_limit_removes_empty_streams_first_and_then_the_oldest() {
    let mut settings = AllSettings::default();
    settings.controllers.deleted_tables_max = 2;
    run_calm(1, settings, delete_four_tables);
}

//! Tests the limit on the number of deleted tables whose streams are retained.

use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{BillingSpec, StreamView, TableSpec};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use stator_simulation::{client::create_table_from_spec, cluster::Cluster, run::run_reliable};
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
    create_table_from_spec(cluster, NODE, spec, 1).await.expect("the table can be created");
    if has_record {
        request(cluster, Operation::PutItem, json!({"TableName": table, "Item": {"pk": {"S": "a"}}})).await;
    }
    request(cluster, Operation::DeleteTable, json!({"TableName": table})).await;
}

/// Waits until the deleted tables whose streams are still retained are exactly `expected`, in order of creation.
async fn await_kept(cluster: &Cluster, expected: &[&str]) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let catalog = cluster.newest_catalog().expect("the node runs");
        let kept: Vec<&str> = catalog.deleted_tables.values().map(|table| table.description.name.as_str()).collect();
        if kept == expected {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "the deleted tables with retained streams are {kept:?}, expected {expected:?}"
        );
        sleep(Duration::from_millis(250)).await;
    }
}

async fn delete_four_tables(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("the node starts");
    create_and_delete(&cluster, "oldest", true).await;
    await_kept(&cluster, &["oldest"]).await;
    create_and_delete(&cluster, "empty", false).await;
    await_kept(&cluster, &["oldest", "empty"]).await;

    create_and_delete(&cluster, "newer", true).await;
    await_kept(&cluster, &["oldest", "newer"]).await;
    assert_eq!(
        cluster.metric(NODE, EVICTED),
        Some(0.0),
        "evicting an empty stream must not be counted, because no record was dropped"
    );

    create_and_delete(&cluster, "newest", true).await;
    await_kept(&cluster, &["newer", "newest"]).await;
    assert_eq!(cluster.metric(NODE, EVICTED), Some(1.0));
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
fn excess_streams_of_deleted_tables_are_dropped_starting_with_empty_and_then_old_ones() {
    let mut settings = AllSettings::default();
    settings.jobs.deleted_tables_max = 2;
    run_reliable(1, settings, delete_four_tables);
}

//! Tests that a temporary forward clock jump does not block writes afterwards.

use serde_json::json;
use stator_assembly::AllSettings;
use stator_catalog::{BillingSpec, TableSpec};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use stator_simulation::{client::create_table_from_spec, cluster::Cluster, run::run_reliable};
use std::{sync::Arc, time::Duration};

const NODE: NodeId = NodeId(1);
const HOUR_MS: i64 = 3_600_000;

/// Writes twice per second for `seconds` seconds, and returns the number of refused writes.
async fn write(cluster: &Cluster, seconds: u64) -> usize {
    let mut refused = 0;
    for number in 0..2 * seconds {
        let body = json!({"TableName": "clocked", "Item": {"pk": {"S": number.to_string()}}}).to_string();
        let gateway = cluster.gateway(NODE).expect("the node runs");
        let (status, _) = gateway.ask(Operation::PutItem, body.into_bytes().into()).await;
        refused += usize::from(status != 200);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    refused
}

async fn scenario(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("the node starts");
    let spec = TableSpec::plain("clocked", "pk", BillingSpec::OnDemand { throughput: None });
    create_table_from_spec(&cluster, NODE, spec, 1).await.expect("the table can be created");
    assert_eq!(write(&cluster, 10).await, 0);
    cluster.jump(NODE, HOUR_MS);
    assert_eq!(write(&cluster, 20).await, 0);
    cluster.reset_clocks();
    assert_eq!(
        write(&cluster, 20).await,
        0,
        "writes must succeed although old records were discarded up to a time that is now in the future"
    );
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
fn writes_succeed_after_a_clock_that_was_an_hour_ahead_is_corrected() {
    run_reliable(1, AllSettings::default(), scenario);
}

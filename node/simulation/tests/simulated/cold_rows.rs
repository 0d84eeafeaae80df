//! Tests that commands and reads of rows on disk yield to other tasks, and return the same results as for rows in
//! memory.

use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{BillingSpec, TableSpec};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use stator_simulation::{client::create_table_from_spec, cluster::Cluster, run::run_reliable};
use std::{sync::Arc, time::Duration};

const NODE: NodeId = NodeId(1);

/// Sends a request and returns the status, the response body and the latency.
async fn ask(cluster: &Cluster, operation: Operation, mut body: Json) -> (u16, Json, Duration) {
    body["TableName"] = "cold".into();
    let gateway = cluster.gateway(NODE).expect("the node runs");
    let started = cluster.world.now();
    let (status, reply) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
    let took = cluster.world.now() - started;
    (status, serde_json::from_slice(&reply).expect("replies are JSON"), took)
}

/// Flushes the node's rows, so that none is in memory.
fn flush_rows(cluster: &Cluster) {
    cluster.rows(NODE).expect("the node has a disk").flush().expect("the flush succeeds");
}

fn item(number: u64) -> Json {
    json!({"pk": {"S": "a"}, "n": {"N": number.to_string()}})
}

async fn scenario(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("the node starts");
    let spec = TableSpec::plain("cold", "pk", BillingSpec::OnDemand { throughput: None });
    create_table_from_spec(&cluster, NODE, spec, 1).await.expect("the table can be created");
    assert_eq!(ask(&cluster, Operation::PutItem, json!({"Item": item(1)})).await.0, 200);

    let key = json!({"pk": {"S": "a"}});
    let reads = [
        (Operation::GetItem, json!({"Key": key, "ConsistentRead": true})),
        (Operation::GetItem, json!({"Key": key})),
        (Operation::Scan, json!({"ConsistentRead": true})),
    ];
    for (operation, body) in reads {
        flush_rows(&cluster);
        let (_, cold, cold_took) = ask(&cluster, operation, body.clone()).await;
        let (_, warm, warm_took) = ask(&cluster, operation, body).await;
        assert_eq!(cold, warm, "{operation:?}");
        assert!(cold.to_string().contains(r#"{"N":"1"}"#), "{cold}");
        assert!(cold_took > warm_took, "{operation:?} took {cold_took:?} cold and {warm_took:?} warm");
    }

    // Conditions pass and fail on a row on disk just as on a row in memory, even when concurrent writes overtake the
    // disk read.
    let grow = |by: u64| {
        json!({
            "Key": key, "UpdateExpression": "ADD n :by", "ConditionExpression": "attribute_exists(n)",
            "ExpressionAttributeValues": {":by": {"N": by.to_string()}}, "ReturnValues": "ALL_NEW",
        })
    };
    flush_rows(&cluster);
    let (one, other) =
        tokio::join!(ask(&cluster, Operation::UpdateItem, grow(10)), ask(&cluster, Operation::UpdateItem, grow(100)));
    for (status, reply, _) in [one, other] {
        assert_eq!(status, 200, "{reply}");
    }
    flush_rows(&cluster);
    let put_if_absent = json!({"Item": item(5), "ConditionExpression": "attribute_not_exists(pk)"});
    let (status, refused, _) = ask(&cluster, Operation::PutItem, put_if_absent).await;
    assert_eq!(status, 400, "{refused}");
    assert!(
        refused["__type"].as_str().is_some_and(|kind| kind.ends_with("ConditionalCheckFailedException")),
        "{refused}"
    );
    let (_, got, _) = ask(&cluster, Operation::GetItem, json!({"Key": key, "ConsistentRead": true})).await;
    assert_eq!(got["Item"], item(111));
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
fn requests_that_must_read_from_disk_give_the_same_results_as_those_served_from_memory() {
    run_reliable(1, AllSettings::default(), scenario);
}

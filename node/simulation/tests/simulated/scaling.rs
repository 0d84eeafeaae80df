//! Tests Application Auto Scaling in simulated time: provisioned capacity follows consumption, regardless of which
//! nodes serve the requests.

use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_auto_scaling_service::{api::Operation as ScalingOperation, handler::AutoScaling};
use stator_catalog::{Billing, BillingSpec, TableSpec, Throughput};
use stator_dynamodb_model::api::Operation;
use stator_gateway::Peer;
use stator_item::{NodeId, PartitionId};
use stator_simulation::{client::create_table_from_spec, cluster::Cluster, run::run_reliable};
use std::{sync::Arc, time::Duration};

const MINUTE: Duration = Duration::from_secs(60);
const INITIAL_UNITS: u64 = 10;
/// Writes per second. Each write costs one unit.
const LOAD: u64 = 21;

fn spec() -> TableSpec {
    let throughput = Throughput { read_units: INITIAL_UNITS, write_units: INITIAL_UNITS };
    TableSpec::plain("scaled", "pk", BillingSpec::Provisioned { throughput })
}

async fn ask(cluster: &Cluster, through: NodeId, operation: Operation, body: Json) -> Json {
    let gateway = cluster.gateway(through).expect("the node runs");
    let (status, body) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
    let body: Json = serde_json::from_slice(&body).expect("replies are JSON");
    assert_eq!(status, 200, "{operation:?}: {body}");
    body
}

async fn ask_scaling(cluster: &Cluster, through: NodeId, operation: ScalingOperation, body: Json) -> Json {
    let gateway = cluster.gateway(through).expect("the node runs").gateway;
    let request = (&http::Request::new(()).into_parts().0, body.to_string().into());
    let response = gateway.serve_complete(&AutoScaling, Some(operation), request, Peer::default()).await;
    let body: Vec<u8> = response.body().chunks().flatten().copied().collect();
    let body: Json = serde_json::from_slice(&body).expect("replies are JSON");
    assert_eq!(response.status(), 200, "{operation:?}: {body}");
    body
}

fn units(cluster: &Cluster) -> (u64, u64) {
    let catalog = cluster.newest_catalog().expect("a node is up");
    match catalog.table("scaled").expect("the table exists").billing {
        Billing::Provisioned { throughput, .. } => (throughput.read_units, throughput.write_units),
        Billing::OnDemand { .. } => panic!("the table should use provisioned billing"),
    }
}

/// Writes at the rate `LOAD` for the given duration, through all nodes in turn.
async fn load(cluster: &Cluster, duration: Duration) {
    let started = cluster.world.now();
    for number in 0.. {
        if cluster.world.now() - started >= duration {
            return;
        }
        let item = json!({"TableName": "scaled", "Item": {"pk": {"S": (number % 100).to_string()}}});
        let sent_at = cluster.world.now();
        ask(cluster, NodeId(1 + number % 3), Operation::PutItem, item).await;
        let took = cluster.world.now() - sent_at;
        tokio::time::sleep((Duration::from_secs(1) / LOAD as u32).saturating_sub(took)).await;
    }
}

/// Starts three nodes and creates the table, with auto scaling for both reads and writes.
async fn prepare(cluster: &Arc<Cluster>) {
    for _ in 0..3 {
        cluster.add(1.0).await.expect("the node starts");
    }
    create_table_from_spec(cluster, NodeId(1), spec(), 3).await.expect("the table can be created");
    let of = |dimension: &str, more: Json| {
        let mut body = json!({
            "ServiceNamespace": "dynamodb", "ResourceId": "table/scaled",
            "ScalableDimension": format!("dynamodb:table:{dimension}CapacityUnits"),
        });
        for (name, value) in more.as_object().expect("the value is an object") {
            body[name] = value.clone();
        }
        body
    };
    for dimension in ["Read", "Write"] {
        let bounds = json!({"MinCapacity": 2, "MaxCapacity": 100});
        ask_scaling(cluster, NodeId(2), ScalingOperation::RegisterScalableTarget, of(dimension, bounds)).await;
        let metric = format!("DynamoDB{dimension}CapacityUtilization");
        let configuration =
            json!({"TargetValue": 70, "PredefinedMetricSpecification": {"PredefinedMetricType": metric}});
        let policy = json!({
            "PolicyName": "p", "PolicyType": "TargetTrackingScaling",
            "TargetTrackingScalingPolicyConfiguration": configuration,
        });
        ask_scaling(cluster, NodeId(3), ScalingOperation::PutScalingPolicy, of(dimension, policy)).await;
    }
}

async fn scenario(cluster: Arc<Cluster>) {
    prepare(&cluster).await;
    load(&cluster, 2 * MINUTE - Duration::from_secs(10)).await;
    assert_eq!(
        units(&cluster),
        (INITIAL_UNITS, INITIAL_UNITS),
        "capacity must not grow before two consecutive minutes of high load"
    );
    load(&cluster, 3 * MINUTE).await;
    let (read, write) = units(&cluster);
    assert_eq!(read, INITIAL_UNITS, "read capacity must not shrink before 15 idle minutes");
    assert!((27..=31).contains(&write), "{write} write units are provisioned for {LOAD} writes per second");
    load(&cluster, 5 * MINUTE).await;
    assert_eq!(units(&cluster), (INITIAL_UNITS, write), "sufficient capacity must not change");

    tokio::time::sleep(8 * MINUTE).await;
    assert_eq!(units(&cluster), (2, write), "read capacity must shrink after 15 idle minutes");
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(units(&cluster), (2, 2));
    let response = ask_scaling(
        &cluster,
        NodeId(1),
        ScalingOperation::DescribeScalingActivities,
        json!({"ServiceNamespace": "dynamodb"}),
    );
    let response = response.await;
    let activities = response["ScalingActivities"].as_array().expect("the value is a list");
    assert!(activities.len() >= 3 && activities.iter().all(|activity| activity["StatusCode"] == "Successful"));
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn auto_scaling_adjusts_provisioned_capacity_to_consumption() {
    run_reliable(1, AllSettings::default(), scenario);
}

/// A node that becomes catalog leader again has no data on consumed capacity for the time in which it was not the
/// leader.
#[test]
fn auto_scaling_ignores_old_usage_samples_when_a_node_becomes_catalog_leader_again() {
    run_reliable(1, AllSettings::default(), async |cluster| {
        prepare(&cluster).await;
        tokio::time::sleep(10 * MINUTE).await;
        let leads = |id: &NodeId| cluster.node(*id).is_some_and(|node| node.leads_catalog());
        let first = cluster.nodes().into_iter().find(leads).expect("the catalog has a leader");
        let (node, other) = (cluster.node(first).expect("the node is the leader"), NodeId(first.0 % 3 + 1));
        assert!(node.transfer_leadership(PartitionId::CATALOG, first, other).await);
        tokio::time::sleep(2 * MINUTE).await;
        assert!(leads(&other) && node.transfer_leadership(PartitionId::CATALOG, other, first).await);
        tokio::time::sleep(8 * MINUTE).await;
        assert_eq!((leads(&first), units(&cluster)), (true, (INITIAL_UNITS, INITIAL_UNITS)));
        tokio::time::sleep(9 * MINUTE).await;
        assert_eq!(units(&cluster), (2, 2), "capacity must shrink once the leader has observed 15 idle minutes");
    });
}

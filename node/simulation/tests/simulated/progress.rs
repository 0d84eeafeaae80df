//! Tests the progress monitor for background work on a running node.

use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{Change, MappingId, StartingPosition};
use stator_cluster::progress::{WorkKind, WorkState};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use stator_lambda_model::state::{EventSource, MappingChange, MappingSettings};
use stator_simulation::{
    cluster::Cluster,
    drain::{await_drained, reports},
    functions::{BROKEN, HEALTHY, arn},
    run::run_reliable,
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const NODE: NodeId = NodeId(1);
const MAPPING: MappingId = MappingId(1);
const SETTLE: Duration = Duration::from_secs(10);

async fn request(cluster: &Cluster, operation: Operation, body: Json) {
    let gateway = cluster.gateway(NODE).expect("the node runs");
    let (status, reply) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
    assert_eq!(status, 200, "{reply:?}");
    sleep(SETTLE).await;
}

async fn change_mapping(cluster: &Cluster, change: MappingChange) {
    let node = cluster.node(NODE).expect("the node runs");
    node.change(Change::from(change), node.deadline(SETTLE)).await.expect("the change is valid");
    sleep(SETTLE).await;
}

fn states(cluster: &Cluster) -> Vec<(WorkKind, WorkState)> {
    reports(cluster).iter().map(|work| (work.kind, work.state)).collect()
}

/// Returns the kinds of background work that the metrics report as stalled. A kind that is not stalled has a metric
/// series with an empty `work` label.
fn stalled_kinds(cluster: &Cluster) -> Vec<&'static str> {
    let is_stalled = |kind: &&str| {
        let series = format!("stator_work_stalled_seconds{{kind=\"{kind}\",work=\"\"}}");
        cluster.metric(NODE, &series).is_none()
    };
    WorkKind::ALL.into_iter().map(WorkKind::name).filter(is_stalled).collect()
}

async fn block_pause_and_fix_a_mapping(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("the node starts");
    let create = json!({
        "TableName": "orders", "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"},
    });
    request(&cluster, Operation::CreateTable, create).await;
    let catalog = cluster.newest_catalog().expect("the node runs");
    let table = catalog.table("orders").expect("the table exists");
    let create = MappingChange::Create {
        id: MAPPING,
        source: EventSource::table(
            table.id,
            table.stream().expect("the table has a stream").label,
            StartingPosition::TrimHorizon,
        ),
        settings: MappingSettings::new(arn(BROKEN)),
        enabled: true,
        tags: [].into(),
    };
    change_mapping(&cluster, create).await;
    assert!(states(&cluster).is_empty(), "an idle mapping has no work");

    request(&cluster, Operation::PutItem, json!({"TableName": "orders", "Item": {"pk": {"S": "a"}}})).await;
    cluster.jump(NODE, 3_600_000);
    sleep(SETTLE).await;
    assert_eq!(states(&cluster), [(WorkKind::Mapping, WorkState::Running)], "a clock jump is not a stall");
    cluster.reset_clocks();
    sleep(WorkKind::Mapping.stall_limit()).await;
    assert_eq!(states(&cluster), [(WorkKind::Mapping, WorkState::Stalled)]);
    assert!(reports(&cluster)[0].name.ends_with("from table orders to function broken"));
    assert!(reports(&cluster)[0].kind.advice().contains("stator logs"));
    assert_eq!(stalled_kinds(&cluster), ["mapping"]);
    assert!(await_drained(&cluster).await.is_err());

    let update = |function: &str, enabled: bool| MappingChange::Update {
        id: MAPPING,
        expected: None,
        settings: MappingSettings::new(arn(function)),
        enabled: Some(enabled),
    };
    change_mapping(&cluster, update(BROKEN, false)).await;
    assert_eq!(await_drained(&cluster).await, Ok(()));
    assert_eq!(states(&cluster), [(WorkKind::Mapping, WorkState::Paused)]);
    assert!(stalled_kinds(&cluster).is_empty());

    change_mapping(&cluster, update(HEALTHY, true)).await;
    assert_eq!(await_drained(&cluster).await, Ok(()));
    assert!(states(&cluster).is_empty());
}

#[test]
fn event_source_mapping_with_failing_function_is_reported_stalled_until_disabled_or_fixed() {
    run_reliable(1, AllSettings::default(), block_pause_and_fix_a_mapping);
}

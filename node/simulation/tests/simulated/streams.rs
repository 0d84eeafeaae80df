//! Tests stream consumers that pause for more than a day of simulated time. They get errors for trimmed records and
//! continue with the remaining ones.

use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{BillingSpec, StreamView, TableSpec};
use stator_dynamodb_model::api::Operation as Api;
use stator_item::NodeId;
use stator_simulation::{client::create_table_from_spec, cluster::Cluster, functions, run::run_reliable};
use stator_workloads::{Answer, MappingOptions, Operation};
use std::{sync::Arc, time::Duration};

const NODE: NodeId = NodeId(1);
const TABLE: &str = "streamed";

async fn hours(hours: u64) {
    tokio::time::sleep(Duration::from_secs(hours * 3_600)).await;
}

async fn ask(cluster: &Cluster, operation: Api, body: Json) -> Result<Json, String> {
    let gateway = cluster.gateway(NODE).expect("the node runs");
    let (status, body) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
    let body: Json = serde_json::from_slice(&body).expect("replies are JSON");
    let kind = || body["__type"].as_str().and_then(|kind| kind.rsplit('#').next()).unwrap_or_default().to_owned();
    if status == 200 { Ok(body) } else { Err(kind()) }
}

async fn write(cluster: &Cluster, v: u64) {
    let item = json!({"TableName": TABLE, "Item": {"pk": {"S": "a"}, "v": {"N": v.to_string()}}});
    ask(cluster, Api::PutItem, item).await.expect("the write succeeds");
}

async fn set_mapping(cluster: &Cluster, enabled: bool) {
    let mapping = MappingOptions { enabled, batch_size: 10, parallelization: 1, bisects: false };
    let operation = Operation::Map { table: TABLE.to_owned(), mapping };
    let answer = functions::execute(cluster, NODE, &operation).await;
    assert!(matches!(answer, Some(Ok(Answer::Mapped))), "{answer:?}");
    tokio::time::sleep(Duration::from_secs(60)).await;
}

/// Returns the values that were delivered to the function, without duplicates.
async fn delivered(cluster: &Cluster) -> Vec<i64> {
    let operation = Operation::Deliveries { table: TABLE.to_owned() };
    let Some(Ok(Answer::Deliveries(deliveries))) = functions::execute(cluster, NODE, &operation).await else {
        panic!("the simulated function should record its deliveries")
    };
    let mut seen = Vec::new();
    for delivery in deliveries {
        if !seen.contains(&delivery.v) {
            seen.push(delivery.v);
        }
    }
    seen
}

async fn shards(cluster: &Cluster, stream: &Json) -> Vec<String> {
    let described = ask(cluster, Api::DescribeStream, json!({"StreamArn": stream})).await.expect("the stream exists");
    let shards = described["StreamDescription"]["Shards"].as_array().expect("the value is a list");
    shards.iter().map(|shard| shard["ShardId"].as_str().expect("the shard id is a string").to_owned()).collect()
}

async fn iterator(cluster: &Cluster, stream: &Json, shard: &str, position: Json) -> Result<Json, String> {
    let mut body = json!({"StreamArn": stream, "ShardId": shard});
    body.as_object_mut().expect("an object").extend(position.as_object().expect("an object").clone());
    Ok(ask(cluster, Api::GetShardIterator, body).await?["ShardIterator"].take())
}

/// Reads records from the shard iterator `at`. Returns their `v` attributes and the last record's sequence number.
async fn read(cluster: &Cluster, at: &Json) -> Result<(Vec<String>, Json), String> {
    let records = ask(cluster, Api::GetRecords, json!({"ShardIterator": at})).await?["Records"].take();
    let records = records.as_array().expect("the value is a list");
    let values = records
        .iter()
        .map(|record| record["dynamodb"]["NewImage"]["v"]["N"].as_str().expect("the value is a number").to_owned());
    let last = records.last().map_or(Json::Null, |record| record["dynamodb"]["SequenceNumber"].clone());
    Ok((values.collect(), last))
}

async fn scenario(cluster: Arc<Cluster>) {
    cluster.add(1.0).await.expect("the node starts");
    let mut spec = TableSpec::plain(TABLE, "pk", BillingSpec::OnDemand { throughput: None });
    spec.stream = Some(StreamView::NewAndOldImages);
    create_table_from_spec(&cluster, NODE, spec, 1).await.expect("the table can be created");
    let described = ask(&cluster, Api::DescribeTable, json!({"TableName": TABLE})).await.expect("the table exists");
    let stream = &described["Table"]["LatestStreamArn"];

    set_mapping(&cluster, true).await;
    write(&cluster, 1).await;
    let [first] = shards(&cluster, stream).await.try_into().expect("the stream has one shard");
    let at = iterator(&cluster, stream, &first, json!({"ShardIteratorType": "TRIM_HORIZON"}))
        .await
        .expect("GetShardIterator succeeds");
    let (values, sequence) = read(&cluster, &at).await.expect("GetRecords succeeds");
    assert_eq!(values, ["1"]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(delivered(&cluster).await, [1]);

    // The stream reader and the trigger both pause. When they resume, three of the writes made during the pause are
    // more than a day old, and two are newer.
    set_mapping(&cluster, false).await;
    write(&cluster, 2).await;
    write(&cluster, 3).await;
    hours(5).await;
    write(&cluster, 4).await;
    hours(15).await;
    write(&cluster, 5).await;
    hours(5).await;
    write(&cluster, 6).await;
    hours(9).await;

    assert_eq!(read(&cluster, &at).await, Err("ExpiredIteratorException".to_owned()));
    let after = json!({"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "SequenceNumber": sequence});
    assert_eq!(iterator(&cluster, stream, &first, after.clone()).await, Err("ResourceNotFoundException".to_owned()));
    let listed = shards(&cluster, stream).await;
    let mut kept = Vec::new();
    for shard in &listed {
        let at = iterator(&cluster, stream, shard, json!({"ShardIteratorType": "TRIM_HORIZON"}))
            .await
            .expect("GetShardIterator succeeds");
        kept.extend(read(&cluster, &at).await.expect("GetRecords succeeds").0);
    }
    assert_eq!(kept, ["5", "6"]);
    assert_eq!(iterator(&cluster, stream, &listed[0], after).await, Err("TrimmedDataAccessException".to_owned()));

    set_mapping(&cluster, true).await;
    write(&cluster, 7).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(delivered(&cluster).await, [1, 5, 6, 7]);
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn consumer_paused_for_over_a_day_resumes_with_the_untrimmed_records() {
    run_reliable(1, AllSettings::default(), scenario);
}

//! Tasks of workflows that run twice, as after a takeover, on real nodes in paused time.

use crate::gateway::{Backends, build};
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use stator_cluster::Deadline;
use stator_gateway::{Authentication, Gateway, GatewayDeps, Probes};
use stator_item::Lineage;
use stator_messages::Origin;
use stator_messaging::Messaging;
use stator_step_functions_model::language::Resource;
use stator_step_functions_service::tasks::{GatewayTasks, TaskCall, Tasks};
use stator_testkit_nodes::{ACCOUNT_ID, REGION, TestNodes};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The runner of tasks, its gateway, and the id of the last task.
#[derive(Clone)]
struct Runner(Arc<GatewayTasks>, Arc<Gateway>, Arc<AtomicU64>);

async fn start(count: u64, request_timeout: Duration) -> TestNodes<Runner> {
    crate::register_catalog_sections();
    let last_id = Arc::new(AtomicU64::new(0));
    TestNodes::start(count, move |jobs, registry| {
        let settings = stator_messaging::Settings { policies_are_enforced: false, ..Default::default() };
        let mut messaging = Messaging::new(jobs, &settings, registry);
        stator_sqs_service::start_jobs(&mut messaging, registry);
        stator_sns_service::start_jobs(jobs, &mut messaging, &Default::default());
        stator_eventbridge_service::start_jobs(jobs, &mut messaging, registry);
        stator_kinesis_service::shards::start_jobs(jobs, &mut messaging, registry);
        messaging.start(jobs, registry);
        let node = &jobs.node;
        let deps = GatewayDeps {
            environment: node.environment().clone(),
            tables: node.clone(),
            probes: Probes::new(Arc::new(|| Ok(())), Registry::default()),
            settings: stator_gateway::Settings {
                authentication: Authentication::Anyone,
                request_timeout,
                ..Default::default()
            },
            audit: None,
        };
        let backends = Backends::new(node.partition_client(), node.accelerators.clone());
        let (tasks, gateway) = (GatewayTasks::new(registry), build(deps, backends, |services| services).gateway);
        tasks.connect(&gateway, None, None);
        Runner(tasks, gateway, last_id.clone())
    })
    .await
}

impl Runner {
    /// Runs a new task, and returns its result.
    async fn run(&self, resource: &str, parameters: &Value) -> Value {
        self.2.fetch_add(1, Ordering::Relaxed);
        self.repeat(resource, parameters).await
    }

    /// Runs a task with the id of the last one.
    async fn repeat(&self, resource: &str, parameters: &Value) -> Value {
        let (sequence, created_ms) = (self.2.load(Ordering::Relaxed), self.1.environment.clock.wall_ms());
        let call = TaskCall {
            resource: &Resource::parse(&format!("arn:aws:states:::aws-sdk:{resource}")).unwrap(),
            parameters,
            machine_arn: "machine",
            execution_arn: "execution",
            role_arn: "role",
            request_id: u128::from(sequence) << 16,
            origin: Origin::new("lane".into(), sequence, created_ms),
            lineage: Lineage::NONE,
            trace_id: None,
            deadline: Deadline(Duration::MAX),
        };
        self.0.run(call).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_send_stores_its_messages_once_and_returns_the_same_ids() {
    let nodes = start(1, Duration::from_secs(5)).await;
    let (runner, queue_arn) = (nodes.services(1), format!("arn:aws:sqs:{REGION}:{ACCOUNT_ID}:q"));
    let url = runner.run("sqs:createQueue", &json!({"QueueName": "q"})).await["QueueUrl"].take();
    let topic = runner.run("sns:createTopic", &json!({"Name": "t"})).await["TopicArn"].take();
    runner.run("sns:subscribe", &json!({"TopicArn": topic, "Protocol": "sqs", "Endpoint": queue_arn})).await;
    runner.run("eventbridge:putRule", &json!({"Name": "r", "EventPattern": {"source": ["shop"]}})).await;
    runner.run("eventbridge:putTargets", &json!({"Rule": "r", "Targets": [{"Id": "q", "Arn": queue_arn}]})).await;
    let batch = |member: &str| json!([{"Id": "a", member: "a"}, {"Id": "b", member: "b"}]);
    let event = json!({"Source": "shop", "DetailType": "sold", "Detail": {}});
    for (resource, parameters, count) in [
        ("sqs:sendMessage", json!({"QueueUrl": url, "MessageBody": "a"}), 1),
        ("sqs:sendMessageBatch", json!({"QueueUrl": url, "Entries": batch("MessageBody")}), 2),
        ("sns:publish", json!({"TopicArn": topic, "Message": "a"}), 1),
        ("sns:publishBatch", json!({"TopicArn": topic, "PublishBatchRequestEntries": batch("Message")}), 2),
        ("eventbridge:putEvents", json!({"Entries": [event, event]}), 2),
    ] {
        let first = runner.run(resource, &parameters).await;
        assert_eq!(runner.repeat(resource, &parameters).await, first);
        assert_ne!(runner.run(resource, &parameters).await, first);
        tokio::time::sleep(Duration::from_secs(5)).await;
        let receive = json!({"QueueUrl": url, "MaxNumberOfMessages": 10, "VisibilityTimeout": 600});
        let received = runner.run("sqs:receiveMessage", &receive).await;
        assert_eq!(received["Messages"].as_array().map(Vec::len), Some(2 * count), "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_put_record_and_transaction_take_effect_once() {
    let nodes = start(1, Duration::from_secs(5)).await;
    let runner = nodes.services(1);
    runner.run("kinesis:createStream", &json!({"StreamName": "s", "ShardCount": 1})).await;
    let record = json!({"StreamName": "s", "PartitionKey": "k", "Data": "a"});
    let shard = runner.run("kinesis:putRecord", &record).await["ShardId"].take();
    assert_eq!(runner.repeat("kinesis:putRecord", &record).await["ShardId"], shard);
    let start = json!({"StreamName": "s", "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON"});
    let page = runner.run("kinesis:getRecords", &runner.run("kinesis:getShardIterator", &start).await).await;
    assert_eq!(page["Records"].as_array().map(Vec::len), Some(1));

    let table = json!({
        "TableName": "pets",
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
    });
    let request = http::Request::post("/").header("x-amz-target", "DynamoDB_20120810.CreateTable");
    let (head, ()) = request.header("content-type", "application/json").body(()).unwrap().into_parts();
    runner.1.route_complete(&head, table.to_string().into(), Default::default()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let key = json!({"pk": "rex"});
    let update = json!({
        "TableName": "pets",
        "Key": key,
        "UpdateExpression": "ADD age :n",
        "ExpressionAttributeValues": {":n": {"N": "1"}},
    });
    let transaction = json!({"TransactItems": [{"Update": update}]});
    runner.run("dynamodb:transactWriteItems", &transaction).await;
    runner.repeat("dynamodb:transactWriteItems", &transaction).await;
    let read = runner.run("dynamodb:getItem", &json!({"TableName": "pets", "Key": key, "ConsistentRead": true})).await;
    assert_eq!(read["Item"]["age"]["N"], "1");
}

#[tokio::test(start_paused = true)]
async fn send_during_an_election_is_retried_and_stored_once() {
    // An election takes longer than this timeout.
    let mut nodes = start(3, Duration::from_millis(200)).await;
    let url = nodes.services(1).run("sqs:createQueue", &json!({"QueueName": "q"})).await["QueueUrl"].take();
    let send = json!({"QueueUrl": url, "MessageBody": "a"});
    nodes.services(1).run("sqs:sendMessage", &send).await;
    let (metric, mut retries) = ("stator_workflow_task_request_retries_total", 0.0);
    let partitions = Vec::from_iter(nodes.node(1).replicas().iter().map(|replica| replica.description().id));
    for partition in &partitions {
        // The group stays active. A quiescent one has no lease to wait for.
        tokio::time::sleep(Duration::from_secs(5)).await;
        let leads = |id: &u64| {
            nodes.node(*id).replicas().iter().any(|it| it.description().id == *partition && it.leadership().leads)
        };
        let killed = (1..=3).find(leads).expect("the partition has a leader");
        nodes.kill(killed);
        let before = nodes.metric(metric);
        nodes.services(killed % 3 + 1).run("sqs:sendMessage", &send).await;
        retries += nodes.metric(metric) - before;
        nodes.restart(killed).await;
    }
    assert!(retries > 0.0, "one of the killed nodes led the queue's partition");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let receive = json!({"QueueUrl": url, "MaxNumberOfMessages": 10});
    let received = nodes.services(1).run("sqs:receiveMessage", &receive).await;
    assert_eq!(received["Messages"].as_array().map(Vec::len), Some(1 + partitions.len()));
}

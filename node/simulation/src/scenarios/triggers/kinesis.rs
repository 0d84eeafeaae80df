//! Event source mappings of Kinesis streams, with the settings and changes that the `events` workload does not use.

use super::{calling, calls, received};
use crate::{
    disk::HANGS,
    events::{
        ROLE,
        api::{Api, Request},
        arn, create_function,
    },
    functions::{self, BROKEN, HEALTHY, UNAVAILABLE},
    scenarios::{
        ScenarioResult,
        api_client::{change, check_eq, number},
        consumers::{DAY_MS, SINGLE_NODE},
        context::{LONG_TIMEOUT, ScenarioContext, never_quiescent, run_scenario_on},
    },
};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value as Json, json};
use stator_catalog::{Catalog, MappingId};
use stator_cluster::Node;
use stator_lambda_model::state::{
    Destination, EventSource, KinesisStart, LambdaCatalog, MappingChange, MappingSettings, ProcessingResult,
    kinesis_source,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::sleep;

const STREAM: &str = "records";
/// Time within which an active mapping would deliver a record, and the sweep visits each entity.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);

/// A stream with one shard on a single node.
struct Fixture<'c> {
    ctx: &'c ScenarioContext,
    api: Api,
    node: Arc<Node>,
}

fn stream_arn() -> String {
    arn("kinesis", &format!("stream/{STREAM}"))
}

impl<'c> Fixture<'c> {
    async fn new(ctx: &'c ScenarioContext) -> Fixture<'c> {
        let node = ctx.cluster.node(SINGLE_NODE[0]).expect("the node is running");
        let fixture = Fixture { ctx, api: Api::new(ctx.cluster.clone()), node };
        fixture.send(Request::Kinesis("CreateStream", json!({"StreamName": STREAM, "ShardCount": 1}))).await;
        fixture
    }

    async fn send(&self, request: Request) -> Json {
        self.api.retry(&request).await.expect("the request is valid")
    }

    /// Puts a record with the value `v` and the partition key `key-{v}`, and returns its sequence number.
    async fn put(&self, v: i64) -> String {
        let data = BASE64_STANDARD.encode(json!({"dynamodb": {"NewImage": {"v": number(v)}}}).to_string());
        let request = json!({"StreamName": STREAM, "PartitionKey": format!("key-{v}"), "Data": data});
        let response = self.send(Request::Kinesis("PutRecord", request)).await;
        response["SequenceNumber"].as_str().expect("a record has a sequence number").to_owned()
    }

    async fn create_functions(&self, names: &[String]) {
        for name in names {
            create_function(&self.api, name).await.expect("the function can be created");
        }
    }

    async fn map(&self, start: KinesisStart, settings: MappingSettings) -> MappingId {
        let id = MappingId::of_random(self.node.environment().random.next_u128());
        let stream = kinesis_source(&self.node.catalog(), &stream_arn()).expect("the stream exists").id;
        change(
            &self.node,
            MappingChange::create(id, EventSource::kinesis(stream_arn(), stream, start), settings).into(),
        )
        .await;
        id
    }

    async fn update(&self, id: MappingId, function: &str, enabled: bool) {
        let (expected, settings, enabled) = (None, calling(function), Some(enabled));
        change(&self.node, MappingChange::Update { id, expected, settings, enabled }.into()).await;
    }

    async fn wait_for_result(&self, id: MappingId, result: ProcessingResult) {
        let has_result = |catalog: &Catalog| catalog.kinesis_mappings().get(id).is_some_and(|it| it.result == result);
        self.ctx.wait_for_catalog(&format!("the mapping's result {result:?}"), has_result).await;
    }

    /// Peeks at a queue until the sizes of its reported batches add up to `records`, and returns the reports.
    async fn wait_for_reports(&self, queue: &str, records: u64) -> Vec<Json> {
        let deadline = self.ctx.now() + 10 * LONG_TIMEOUT;
        loop {
            let page = self.send(Request::Sqs("StatorPeekMessages", json!({"QueueUrl": queue}))).await;
            let bodies = page["Messages"].as_array().into_iter().flatten().filter_map(|it| it["Body"].as_str());
            let reports: Vec<Json> = bodies.map(|it| serde_json::from_str(it).expect("a report is JSON")).collect();
            if reports.iter().filter_map(|it| it["KinesisBatchInfo"]["batchSize"].as_u64()).sum::<u64>() == records {
                return reports;
            }
            assert!(self.ctx.now() < deadline, "expected reports of {records} records in {queue}, got {reports:?}");
            sleep(Duration::from_secs(1)).await;
        }
    }
}

pub(in crate::scenarios) fn kinesis_destinations(seed: u64) -> ScenarioResult {
    let mut settings = never_quiescent();
    settings.lambda.policies_are_enforced = false;
    settings.messaging.policies_are_enforced = false;
    run_scenario_on(&SINGLE_NODE, seed, settings, async |ctx| {
        let (fixture, mut result) = (Fixture::new(ctx).await, ScenarioResult::default());
        let names = [BROKEN.to_owned(), UNAVAILABLE.to_owned()];
        fixture.create_functions(&names).await;
        fixture.put(0).await;
        fixture.put(1).await;
        let bisecting = MappingSettings { bisects: true, retries_max: Some(1), ..calling(BROKEN) };
        let aging = MappingSettings { age_max_s: Some(60), ..calling(UNAVAILABLE) };
        // Each queue is named after the condition that its reports must have.
        for (queue, settings) in [("RetryAttemptsExhausted", bisecting), ("RecordAgeExceeded", aging)] {
            fixture.send(Request::Sqs("CreateQueue", json!({"QueueName": queue}))).await;
            let (bisects, on_failure) = (settings.bisects, Some(Destination::QueueOrTopic(arn("sqs", queue))));
            fixture.map(KinesisStart::TrimHorizon, MappingSettings { on_failure, ..settings }).await;
            let reports = fixture.wait_for_reports(queue, 2).await;
            if bisects {
                result.record(check_eq("reports of a bisected batch", reports.len(), 2));
            }
            for report in &reports {
                result.record(check_eq("condition", report["requestContext"]["condition"].as_str(), Some(queue)));
            }
        }
        fixture.send(Request::Sqs("PurgeQueue", json!({"QueueUrl": "RetryAttemptsExhausted"}))).await;
        fixture.wait_for_reports("RetryAttemptsExhausted", 0).await;
        fixture.send(Request::Sqs("DeleteQueue", json!({"QueueUrl": "RecordAgeExceeded"}))).await;
        sleep(SETTLED_WITHIN).await;
        let listed = fixture.send(Request::Sqs("ListQueues", json!({}))).await;
        result.record(check_eq("remaining queues", listed["QueueUrls"].as_array().map(Vec::len), Some(1)));
        result
    })
}

pub(in crate::scenarios) fn kinesis_mapping_lifecycle(seed: u64) -> ScenarioResult {
    run_scenario_on(&SINGLE_NODE, seed, never_quiescent(), async |ctx| {
        let (fixture, mut result) = (Fixture::new(ctx).await, ScenarioResult::default());
        check_settings(&fixture, &mut result).await;
        check_changes(&fixture, &mut result).await;
        result
    })
}

/// Puts the values 0 to 2, and checks starting positions, filters and windows.
async fn check_settings(fixture: &Fixture<'_>, result: &mut ScenarioResult) {
    let names = ["latest", "timestamp", "filtered", "windowed"].map(|name| format!("{name}-{HEALTHY}"));
    let (ctx, [latest, timestamp, filtered, windowed]) = (fixture.ctx, &names);
    fixture.create_functions(&names).await;
    fixture.put(0).await;
    sleep(Duration::from_secs(4)).await;
    let between_ms = fixture.node.environment().clock.wall_ms() - 2_000;
    // The last 20 digits of a sequence number are the record's number in its shard.
    let second = fixture.put(1).await;
    let second: u64 = second[second.len() - 20..].parse().expect("a sequence number is decimal");
    fixture.map(KinesisStart::Latest(Arc::new(BTreeMap::from([(0, second)]))), calling(latest)).await;
    fixture.map(KinesisStart::AtTimestamp(between_ms), calling(timestamp)).await;
    let filters = vec![json!({"partitionKey": ["key-0", "key-2"]}).to_string()];
    fixture
        .map(KinesisStart::TrimHorizon, MappingSettings { filters, batching_window_s: 2, ..calling(filtered) })
        .await;
    fixture.map(KinesisStart::TrimHorizon, MappingSettings { tumbling_window_s: 5, ..calling(windowed) }).await;
    fixture.put(2).await;
    for (function, values) in
        [(latest, vec![1, 2]), (timestamp, vec![1, 2]), (filtered, vec![0, 2]), (windowed, vec![0, 1, 2])]
    {
        result.record(check_eq(function, received(ctx, function, 2).await, values));
    }
    let has_ended =
        |ctx: &ScenarioContext| calls(ctx, windowed).iter().any(|it| it.event["isFinalInvokeForWindow"] == true);
    result.record(check_eq("a window has a final call", ctx.wait_until(LONG_TIMEOUT, has_ended).await, true));
}

/// Checks that a mapping keeps its position across changes, on a stream with the values 0 to 2.
async fn check_changes(fixture: &Fixture<'_>, result: &mut ScenarioResult) {
    let names = ["first", "second"].map(|name| format!("{name}-{HEALTHY}"));
    let (ctx, [first, second]) = (fixture.ctx, &names);
    let id = fixture.map(KinesisStart::TrimHorizon, calling(first)).await;
    fixture.wait_for_result(id, ProcessingResult::Problem).await;
    fixture.create_functions(&names).await;
    received(ctx, first, 2).await;

    fixture.update(id, first, false).await;
    fixture.put(3).await;
    sleep(SETTLED_WITHIN).await;
    result.record(check_eq("values of a disabled mapping", received(ctx, first, 2).await, vec![0, 1, 2]));

    let deny =
        json!({"Effect": "Deny", "Principal": {"AWS": ROLE}, "Action": "kinesis:GetRecords", "Resource": stream_arn()});
    let policy = json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
    fixture.send(Request::Kinesis("PutResourcePolicy", json!({"ResourceARN": stream_arn(), "Policy": policy}))).await;
    fixture.update(id, second, true).await;
    fixture.wait_for_result(id, ProcessingResult::Denied).await;
    result.record(check_eq("calls of a denied mapping", calls(ctx, second).len(), 0));
    fixture.send(Request::Kinesis("DeleteResourcePolicy", json!({"ResourceARN": stream_arn()}))).await;
    result.record(check_eq("values of the new function", received(ctx, second, 3).await, vec![3]));

    change(&fixture.node, MappingChange::Delete { id }.into()).await;
    fixture.put(4).await;
    let remaining = format!("latest-{HEALTHY}");
    received(ctx, &remaining, 4).await;
    sleep(SETTLED_WITHIN).await;
    result.record(check_eq("values of a deleted mapping", received(ctx, second, 3).await, vec![3]));

    fixture.send(Request::Kinesis("DeleteStream", json!({"StreamName": STREAM}))).await;
    sleep(SETTLED_WITHIN).await;
    Fixture::new(ctx).await.put(5).await;
    sleep(SETTLED_WITHIN).await;
    let last = ctx.cluster.world.deliveries(&functions::arn(&remaining)).last().map(|it| it.v);
    result.record(check_eq("last value after the stream was re-created", last, Some(4)));
}

/// Records may be repeated after a save has timed out. None may expire because of a jump of the clock.
pub(in crate::scenarios) fn kinesis_mapping_behind(seed: u64) -> ScenarioResult {
    run_scenario_on(&SINGLE_NODE, seed, never_quiescent(), async |ctx| {
        let (fixture, mut result) = (Fixture::new(ctx).await, ScenarioResult::default());
        let (function, node) = (format!("behind-{HEALTHY}"), SINGLE_NODE[0]);
        fixture.create_functions(std::slice::from_ref(&function)).await;
        let settings = MappingSettings { batching_window_s: 2, ..calling(&function) };
        let id = fixture.map(KinesisStart::TrimHorizon, settings).await;
        fixture.put(0).await;
        ctx.cluster.set_disk_speed(node, HANGS);
        sleep(2 * SETTLED_WITHIN).await;
        ctx.cluster.set_disk_speed(node, Duration::from_millis(5));
        fixture.put(1).await;
        received(ctx, &function, 1).await;

        fixture.update(id, &function, false).await;
        fixture.put(2).await;
        ctx.cluster.jump(node, DAY_MS + 3_600_000);
        fixture.put(3).await;
        fixture.update(id, &function, true).await;
        let mut values = received(ctx, &function, 3).await;
        values.dedup();
        result.record(check_eq("values", values, vec![0, 1, 2, 3]));
        let lost = ctx.cluster.metric(node, "stator_triggers_records_lost_total");
        result.record(check_eq("lost records", lost, Some(0.0)));
        result
    })
}

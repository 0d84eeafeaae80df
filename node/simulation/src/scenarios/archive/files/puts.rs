//! Scenarios that check the writes, reports, counters and rate limits of bulk put jobs, and the ways in which they
//! fail.

use super::{
    ArchiveFixture, BUCKET, StepResult, ensure,
    reports::{invalid_records, record, slow_reads, text},
    small_settings, with_fixture,
};
use crate::{
    scenarios::{
        ScenarioResult,
        api_client::{attributes, create_test_table, keys, number, request_ok, with},
        archive::fixture::{STALL_TIMEOUT, ensure_eq, short_stall_settings, with_custom_fixture},
        context::ScenarioContext,
    },
    stores::StoreFault,
};
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_backup_model::import::report::gzip;
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::{Bucket, ObjectError};
use stator_replica::Throttling;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

const KINDS: [&str; 2] = ["ERROR", "CONDITION_CHECK_FAILURE"];

fn input(prefix: &str, compression: &str) -> Json {
    let input = json!({
        "S3Bucket": BUCKET, "S3KeyPrefix": prefix, "InputFormat": "DYNAMODB_JSON", "InputCompressionType": compression,
    });
    json!({"InputS3Configuration": input})
}

fn output(kinds: &[&str], more: Json) -> Json {
    json!({"OutputS3Configuration": with(json!({"S3Bucket": BUCKET, "OutputType": kinds}), more)})
}

fn only_if(condition: &str, record: Json) -> Json {
    with(record, json!({"ConditionExpression": condition}))
}

fn key_in(arn: &Json) -> String {
    arn.as_str().unwrap_or_default().replace(&format!("arn:aws:s3:::{BUCKET}/"), "")
}

/// Starts a bulk put job from `in/` into the test table, with all reports enabled. Fields in `more` override these
/// defaults.
async fn start_puts(fixture: &ArchiveFixture<'_>, more: Json) -> Json {
    let usual = with(input("in/", "NONE"), output(&KINDS, json!({})));
    let request =
        with(with(usual, json!({"TableName": ScenarioContext::TABLE, "ClientToken": fixture.client_token()})), more);
    let started = request_ok(fixture.ctx, Api::StartBulkPutItems, request).await;
    json!({"BulkOperationArn": started["BulkOperationDescription"]["BulkOperationArn"]})
}

async fn await_puts(fixture: &ArchiveFixture<'_>, puts: &Json, expected: Json) -> StepResult<Json> {
    fixture.await_job_end((Api::DescribeBulkOperation, puts.clone()), expected).await
}

fn report(fixture: &ArchiveFixture<'_>, puts: &Json, name: &str) -> Vec<Json> {
    let id = puts["BulkOperationArn"].as_str().and_then(|arn| arn.rsplit('/').next()).unwrap_or_default();
    fixture.object_lines([id, name])
}

/// Returns the object key, record index, new image and old image of each line in a job's report.
fn reported(fixture: &ArchiveFixture<'_>, puts: &Json, kind: &str) -> Json {
    let summarize = |line: &Json| {
        let location = &line["itemLocation"];
        json!([key_in(&location["inputSourceArn"]), location["itemIndex"], line["newImage"], line["oldImage"]])
    };
    report(fixture, puts, kind).iter().map(summarize).collect()
}

/// Returns the key, status and processed ranges of each input object in a job's manifest.
fn processed(fixture: &ArchiveFixture<'_>, puts: &Json) -> Json {
    let summarize =
        |line: &Json| json!([key_in(&line["inputSourceArn"]), line["fileProcessingStatus"], line["processedRanges"]]);
    report(fixture, puts, "manifest-files.json").iter().map(summarize).collect()
}

pub(crate) fn bulk_put_reports(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        let index =
            |name, key| json!({"IndexName": name, "KeySchema": keys(key), "Projection": {"ProjectionType": "ALL"}});
        let table = json!({
            "TableName": "indexed", "KeySchema": keys(&["pk", "sk"]),
            "AttributeDefinitions": attributes(&[("pk", "S"), ("sk", "N"), ("g", "N"), ("h", "N"), ("l", "N"),
            ("m", "N")]),
            "GlobalSecondaryIndexes": [index("by-g", &["g"][..]), index("by-h", &["h"])],
            "LocalSecondaryIndexes": [index("by-l", &["pk", "l"]), index("by-m", &["pk", "m"])],
        });
        create_test_table(fixture.ctx, table).await;
        // Wait until leadership is balanced, because a write retried after a leader change would see the effect of its
        // first attempt.
        sleep(Duration::from_secs(20)).await;
        let item = |pk, more| record(pk, with(json!({"sk": number(0)}), more));
        for (round, kinds) in [&KINDS[..], &KINDS[..1], &KINDS[1..]].into_iter().enumerate() {
            let pk = |name| format!("{name}{round}");
            let versions = (0..8).map(|version| item(pk("a"), json!({"v": number(version)})));
            let (old, new) = (item(pk("a"), json!({"v": number(7)})), item(pk("a"), json!({})));
            let others = [
                only_if("attribute_not_exists(pk)", new.clone()),
                record("without its range key", json!({})),
                item(pk("b"), json!({"l": {"S": "no number"}})),
                only_if("attribute_not_exists(pk)", item(pk("c"), json!({"h": number(1), "m": number(1)}))),
            ];
            let objects = [text(versions.chain(others)), text([item(pk("d"), json!({}))]) + "{]" + &" ".repeat(100)];
            let bytes = objects[0].len() + objects[1].len();
            for (key, text) in ["in/0", "in/1"].into_iter().zip(objects) {
                fixture.put_object(key, text).await;
            }
            let puts = start_puts(fixture, with(json!({"TableName": "indexed"}), output(kinds, json!({})))).await;
            let billed = |writes: u64| json!({"BulkPutBytes": 1_024 * writes});
            let indexes =
                json!({"LocalSecondaryIndexes": {"by-m": billed(1)}, "GlobalSecondaryIndexes": {"by-h": billed(1)}});
            let usage = with(with(billed(12), indexes), json!({"TableName": "indexed", "Table": billed(10)}));
            let counts = json!({
                "BulkOperationStatus": "COMPLETED_WITH_ERRORS", "ProcessedItemCount": 14, "FailedItemCount": 3,
                "ProcessedInputBytes": bytes, "TotalInputBytes": bytes, "BulkOperationUsage": [usage],
            });
            await_puts(fixture, &puts, counts).await?;
            let if_requested = |kind, lines| if kinds.contains(&KINDS[kind]) { lines } else { json!([]) };
            let errors = json!([["in/0", 9, null, null], ["in/0", 10, null, null], ["in/1", null, null, null]]);
            ensure_eq("errors", reported(fixture, &puts, "/errors/"), if_requested(0, errors))?;
            ensure_eq(
                "failed conditions",
                reported(fixture, &puts, "/condition-"),
                if_requested(1, json!([["in/0", 8, new, old]])),
            )?;
            let objects = json!([["in/0", "FULLY_PROCESSED", [[0, 11]]], ["in/1", "PARTIALLY_PROCESSED", [[0, 0]]]]);
            ensure_eq("the manifest", processed(fixture, &puts), objects)?;
        }
        Ok(())
    })
}

/// Tests a bulk put job whose output prefix is inside its input prefix, so that after a crash the job finds its own
/// report files when it lists its input.
pub(crate) fn long_puts(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        let bytes = fixture.fill_with_long_object().await;
        let is_hit = Arc::new(AtomicBool::new(false));
        let (hit, mut reads) = (is_hit.clone(), slow_reads());
        fixture.stores.inject_faults(move |call| {
            let is_third = call.key.contains("output-2");
            hit.fetch_or(is_third, Ordering::Relaxed);
            if call.is_write { is_third.then_some(StoreFault::Stalled) } else { reads(call) }
        });
        let puts = start_puts(fixture, output(&KINDS, json!({"S3KeyPrefix": "in/out"}))).await;
        fixture.wait_until("the third report", |_| is_hit.load(Ordering::Relaxed)).await?;
        let controller = fixture.controller().await?;
        fixture.ctx.cluster.crash(controller);
        fixture.stores.heal();
        fixture.ctx.cluster.start(controller).await?;
        let counts = json!({"ProcessedItemCount": 105, "FailedItemCount": 21, "ProcessedInputBytes": bytes});
        await_puts(fixture, &puts, counts).await?;
        let errors = invalid_records().into_iter().map(|(key, index)| json!([key, index, null, null]));
        ensure_eq("errors", reported(fixture, &puts, "/errors/"), errors.collect())?;
        let complete = |key, last| json!([key, "FULLY_PROCESSED", [[0, last]]]);
        ensure_eq(
            "the manifest",
            processed(fixture, &puts),
            json!([complete("in/0", 4), complete("in/1", 89), complete("in/2", 9)]),
        )?;
        ensure_eq("items", fixture.read(ScenarioContext::TABLE).await?.len(), fixture.items.len() + 84)
    })
}

pub(crate) fn slow_puts(seed: u64) -> ScenarioResult {
    let mut settings = AllSettings::default();
    settings.replica.throttling = Throttling::Enforce;
    with_custom_fixture(seed, settings, short_stall_settings(), async |fixture| {
        // Loading each input file costs 256 write units. Half of them are spent on puts whose conditions fail.
        let large = |at| record(at, json!({"v": {"S": "v".repeat(8_000)}}));
        let records = text((0..16).flat_map(|at| [large(at), only_if("attribute_not_exists(pk)", large(at))]));
        for object in 0..21 {
            fixture.put_object(&format!("in/{object:02}"), records.clone()).await;
        }
        let limit = with(json!({"MaxWriteRequestUnits": 1_024}), output(&KINDS[..1], json!({})));
        let (puts, started) = (start_puts(fixture, limit.clone()).await, fixture.ctx.now());
        await_puts(fixture, &puts, json!({"BulkOperationStatus": "COMPLETED"})).await?;
        let took = fixture.ctx.now() - started;
        ensure((4_500..7_000).contains(&took.as_millis()), || format!("expected about 5 s, took {took:?}"))?;

        let puts = start_puts(fixture, limit.clone()).await;
        sleep(Duration::from_millis(1_600)).await;
        request_ok(fixture.ctx, Api::CancelBulkOperation, puts.clone()).await;
        let ended = await_puts(fixture, &puts, json!({"BulkOperationStatus": "CANCELLED"})).await?;
        let objects = processed(fixture, &puts);
        ensure_eq("status of the cancelled job's last object", &objects[20][1], &json!("NOT_PROCESSED"))?;
        let complete = objects.as_array().into_iter().flatten().filter(|object| object[1] == "FULLY_PROCESSED");
        ensure_eq("processed records", &ended["ProcessedItemCount"], &json!(32 * complete.count()))?;

        let puts = start_puts(fixture, limit).await;
        sleep(Duration::from_secs(1)).await;
        request_ok(fixture.ctx, Api::DeleteTable, json!({"TableName": ScenarioContext::TABLE})).await;
        await_puts(fixture, &puts, json!({"FailureCode": "ResourceNotFoundException"})).await?;

        let table = json!({
            "TableName": "narrow", "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")]),
            "BillingMode": "PROVISIONED", "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1},
        });
        create_test_table(fixture.ctx, table).await;
        fixture.put_object("few/0", text(vec![record("a", json!({"v": {"S": "v".repeat(50_000)}})); 40])).await;
        let puts = start_puts(fixture, with(input("few/", "NONE"), json!({"TableName": "narrow"}))).await;
        sleep(3 * STALL_TIMEOUT).await;
        let described = request_ok(fixture.ctx, Api::DescribeBulkOperation, puts.clone()).await;
        let status = &described["BulkOperationDescription"]["BulkOperationStatus"];
        ensure_eq("status of a job after long throttling", status, &json!("IN_PROGRESS"))?;
        request_ok(fixture.ctx, Api::CancelBulkOperation, puts.clone()).await;
        await_puts(fixture, &puts, json!({"BulkOperationStatus": "CANCELLED", "ProcessedItemCount": 0})).await.map(drop)
    })
}

pub(crate) fn failed_puts(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_stall_settings(), async |fixture| {
        let records = text([json!({"Item": {}}), record("a", json!({}))]);
        let fails = async |more: Json, code: &str, message_prefix: &str| {
            let puts = start_puts(fixture, more).await;
            let ended =
                await_puts(fixture, &puts, json!({"BulkOperationStatus": "FAILED", "FailureCode": code})).await?;
            let has_message =
                ended["FailureMessage"].as_str().is_some_and(|message| message.starts_with(message_prefix));
            let written = ended["ProcessedItemCount"].as_u64().zip(ended["FailedItemCount"].as_u64());
            ensure(has_message && written.is_some_and(|(all, failed)| all == failed + 1), || {
                format!("{message_prefix}: {ended}")
            })
        };
        fixture.put_object("packed/0", records.clone()).await;
        fixture.put_object("packed/1", gzip(records.as_bytes())).await;
        fails(input("packed/", "GZIP"), "ValidationException", "packed/0").await?;

        fixture.put_object("in/0", records.clone()).await;
        for (name, message_prefix) in [("/output/", "Output is not"), ("/manifest-", "Manifest is not")] {
            fixture.stores.inject_faults(move |call| call.key.contains(name).then_some(StoreFault::Unavailable));
            fails(json!({}), "S3ServiceUnavailable", message_prefix).await?;
        }
        fixture.stores.heal();

        let bucket = Bucket {
            name: BUCKET.to_owned(),
            owner: Some("111111111111".to_owned()),
            kms: Some(Some("key".to_owned())),
        };
        let named = json!({"S3BucketOwner": bucket.owner, "S3SseAlgorithm": "KMS", "S3SseKmsKeyId": "key"});
        *fixture.stores.refused.lock() = Some((bucket, ObjectError::Denied("wrong owner".to_owned())));
        fails(output(&KINDS, named), "S3AccessDenied", "Output is not").await?;

        let puts =
            start_puts(fixture, json!({"InputS3Configuration": {"S3Bucket": "missing", "InputFormat": "ION"}})).await;
        let ended = await_puts(fixture, &puts, json!({"FailureCode": "S3NoSuchBucket"})).await?;
        ensure(!ended.to_string().contains("Manifest"), || format!("an input error blames the manifest: {ended}"))
    })
}

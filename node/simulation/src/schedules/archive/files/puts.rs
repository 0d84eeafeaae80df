//! What bulk puts write, report and count, how fast, and why they fail.

use super::{
    BUCKET, Story, Told, ensure,
    reports::{invalid_of_long, record, reluctant, text},
    small, tell,
};
use crate::{
    schedules::{
        Played,
        archive::story::{STALLED_MAX, impatient, same, tell_with},
        asking::{attributes, done, keys, make_table, number, with},
        stage::Stage,
    },
    stores::Trouble,
};
use serde_json::{Value as Json, json};
use stator_api::Operation as Api;
use stator_environment::{Bucket, ObjectError};
use stator_import::report::gzip;
use stator_jobs::AllSettings;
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
    let input = json!({"S3Bucket": BUCKET, "S3KeyPrefix": prefix, "InputFormat": "DYNAMODB_JSON", "InputCompressionType": compression});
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

/// From `in/` into the table with all reports, unless `more` says otherwise.
async fn start_puts(story: &Story<'_>, more: Json) -> Json {
    let usual = with(input("in/", "NONE"), output(&KINDS, json!({})));
    let request = with(with(usual, json!({"TableName": Stage::TABLE, "ClientToken": story.token()})), more);
    let begun = done(story.stage, Api::StartBulkPutItems, request).await;
    json!({"BulkOperationArn": begun["BulkOperationDescription"]["BulkOperationArn"]})
}

async fn puts_end(story: &Story<'_>, puts: &Json, expected: Json) -> Told<Json> {
    story.ends((Api::DescribeBulkOperation, puts.clone()), expected).await
}

fn report(story: &Story<'_>, puts: &Json, name: &str) -> Vec<Json> {
    let id = puts["BulkOperationArn"].as_str().and_then(|arn| arn.rsplit('/').next()).unwrap_or_default();
    story.lines([id, name])
}

/// Of each line: object, index, new and old image.
fn reported(story: &Story<'_>, puts: &Json, kind: &str) -> Json {
    let brief = |line: &Json| {
        let place = &line["itemLocation"];
        json!([key_in(&place["inputSourceArn"]), place["itemIndex"], line["newImage"], line["oldImage"]])
    };
    report(story, puts, kind).iter().map(brief).collect()
}

/// Of each object: key, status and ranges.
fn processed(story: &Story<'_>, puts: &Json) -> Json {
    let brief =
        |line: &Json| json!([key_in(&line["inputSourceArn"]), line["fileProcessingStatus"], line["processedRanges"]]);
    report(story, puts, "manifest-files.json").iter().map(brief).collect()
}

pub(crate) fn reports(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        let index =
            |name, key| json!({"IndexName": name, "KeySchema": keys(key), "Projection": {"ProjectionType": "ALL"}});
        let table = json!({
            "TableName": "indexed", "KeySchema": keys(&["pk", "sk"]),
            "AttributeDefinitions": attributes(&[("pk", "S"), ("sk", "N"), ("g", "N"), ("h", "N"), ("l", "N"), ("m", "N")]),
            "GlobalSecondaryIndexes": [index("by-g", &["g"][..]), index("by-h", &["h"])],
            "LocalSecondaryIndexes": [index("by-l", &["pk", "l"]), index("by-m", &["pk", "m"])],
        });
        make_table(story.stage, table).await;
        // Until leaders have their places: a second attempt would meet what the first has written.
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
                story.store(key, text).await;
            }
            let puts = start_puts(story, with(json!({"TableName": "indexed"}), output(kinds, json!({})))).await;
            let billed = |writes: u64| json!({"BulkPutBytes": 1_024 * writes});
            let indexes =
                json!({"LocalSecondaryIndexes": {"by-m": billed(1)}, "GlobalSecondaryIndexes": {"by-h": billed(1)}});
            let usage = with(with(billed(12), indexes), json!({"TableName": "indexed", "Table": billed(10)}));
            let counts = json!({
                "BulkOperationStatus": "COMPLETED_WITH_ERRORS", "ProcessedItemCount": 14, "FailedItemCount": 3,
                "ProcessedInputBytes": bytes, "TotalInputBytes": bytes, "BulkOperationUsage": [usage],
            });
            puts_end(story, &puts, counts).await?;
            let asked = |kind, lines| if kinds.contains(&KINDS[kind]) { lines } else { json!([]) };
            let errors = json!([["in/0", 9, null, null], ["in/0", 10, null, null], ["in/1", null, null, null]]);
            same("errors", reported(story, &puts, "/errors/"), asked(0, errors))?;
            same("failed conditions", reported(story, &puts, "/condition-"), asked(1, json!([["in/0", 8, new, old]])))?;
            let objects = json!([["in/0", "FULLY_PROCESSED", [[0, 11]]], ["in/1", "PARTIALLY_PROCESSED", [[0, 0]]]]);
            same("the manifest", processed(story, &puts), objects)?;
        }
        Ok(())
    })
}

/// The output lies among the input, where the second attempt lists it.
pub(crate) fn long_puts(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        let bytes = story.fill_with_long_object().await;
        let is_met = Arc::new(AtomicBool::new(false));
        let (met, mut reads) = (is_met.clone(), reluctant());
        story.stores.trouble(move |call| {
            let is_third = call.key.contains("output-2");
            met.fetch_or(is_third, Ordering::Relaxed);
            if call.is_write { is_third.then_some(Trouble::Stalled) } else { reads(call) }
        });
        let puts = start_puts(story, output(&KINDS, json!({"S3KeyPrefix": "in/out"}))).await;
        story.until("the third report", |_| is_met.load(Ordering::Relaxed)).await?;
        let controller = story.controller().await?;
        story.stage.cluster.crash(controller);
        story.stores.heal();
        story.stage.cluster.start(controller).await?;
        let counts = json!({"ProcessedItemCount": 105, "FailedItemCount": 21, "ProcessedInputBytes": bytes});
        puts_end(story, &puts, counts).await?;
        let errors = invalid_of_long().into_iter().map(|(key, index)| json!([key, index, null, null]));
        same("errors", reported(story, &puts, "/errors/"), errors.collect())?;
        let whole = |key, last| json!([key, "FULLY_PROCESSED", [[0, last]]]);
        same("the manifest", processed(story, &puts), json!([whole("in/0", 4), whole("in/1", 89), whole("in/2", 9)]))?;
        same("items", story.read(Stage::TABLE).await?.len(), story.items.len() + 84)
    })
}

pub(crate) fn slow_puts(seed: u64) -> Played {
    let mut settings = AllSettings::default();
    settings.replica.throttling = Throttling::Enforce;
    tell_with(seed, settings, impatient(), async |story| {
        // Each object takes 256 units: half of them for puts whose conditions fail.
        let large = |at| record(at, json!({"v": {"S": "v".repeat(8_000)}}));
        let records = text((0..16).flat_map(|at| [large(at), only_if("attribute_not_exists(pk)", large(at))]));
        for object in 0..21 {
            story.store(&format!("in/{object:02}"), records.clone()).await;
        }
        let limit = with(json!({"MaxWriteRequestUnits": 1_024}), output(&KINDS[..1], json!({})));
        let (puts, begun) = (start_puts(story, limit.clone()).await, story.stage.now());
        puts_end(story, &puts, json!({"BulkOperationStatus": "COMPLETED"})).await?;
        let took = story.stage.now() - begun;
        ensure((4_500..7_000).contains(&took.as_millis()), || format!("five seconds' worth of units take {took:?}"))?;

        let puts = start_puts(story, limit.clone()).await;
        sleep(Duration::from_millis(1_600)).await;
        done(story.stage, Api::CancelBulkOperation, puts.clone()).await;
        let ended = puts_end(story, &puts, json!({"BulkOperationStatus": "CANCELLED"})).await?;
        let objects = processed(story, &puts);
        same("the last object of cancelled puts", &objects[20][1], &json!("NOT_PROCESSED"))?;
        let whole = objects.as_array().into_iter().flatten().filter(|object| object[1] == "FULLY_PROCESSED");
        same("processed records", &ended["ProcessedItemCount"], &json!(32 * whole.count()))?;

        let puts = start_puts(story, limit).await;
        sleep(Duration::from_secs(1)).await;
        done(story.stage, Api::DeleteTable, json!({"TableName": Stage::TABLE})).await;
        puts_end(story, &puts, json!({"FailureCode": "ResourceNotFoundException"})).await?;

        let table = json!({
            "TableName": "narrow", "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")]),
            "BillingMode": "PROVISIONED", "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1},
        });
        make_table(story.stage, table).await;
        story.store("few/0", text(vec![record("a", json!({"v": {"S": "v".repeat(50_000)}})); 40])).await;
        let puts = start_puts(story, with(input("few/", "NONE"), json!({"TableName": "narrow"}))).await;
        sleep(3 * STALLED_MAX).await;
        let told = done(story.stage, Api::DescribeBulkOperation, puts.clone()).await;
        let status = &told["BulkOperationDescription"]["BulkOperationStatus"];
        same("puts that are throttled for long are", status, &json!("IN_PROGRESS"))?;
        done(story.stage, Api::CancelBulkOperation, puts.clone()).await;
        puts_end(story, &puts, json!({"BulkOperationStatus": "CANCELLED", "ProcessedItemCount": 0})).await.map(drop)
    })
}

pub(crate) fn failed_puts(seed: u64) -> Played {
    tell(seed, impatient(), async |story| {
        let records = text([json!({"Item": {}}), record("a", json!({}))]);
        let fails = async |more: Json, code: &str, words: &str| {
            let puts = start_puts(story, more).await;
            let ended = puts_end(story, &puts, json!({"BulkOperationStatus": "FAILED", "FailureCode": code})).await?;
            let is_told = ended["FailureMessage"].as_str().is_some_and(|message| message.starts_with(words));
            let written = ended["ProcessedItemCount"].as_u64().zip(ended["FailedItemCount"].as_u64());
            ensure(is_told && written.is_some_and(|(all, failed)| all == failed + 1), || format!("{words}: {ended}"))
        };
        story.store("packed/0", records.clone()).await;
        story.store("packed/1", gzip(records.as_bytes())).await;
        fails(input("packed/", "GZIP"), "ValidationException", "packed/0").await?;

        story.store("in/0", records.clone()).await;
        for (name, words) in [("/output/", "Output is not"), ("/manifest-", "Manifest is not")] {
            story.stores.trouble(move |call| call.key.contains(name).then_some(Trouble::Away));
            fails(json!({}), "S3ServiceUnavailable", words).await?;
        }
        story.stores.heal();

        let bucket = Bucket {
            name: BUCKET.to_owned(),
            owner: Some("111111111111".to_owned()),
            kms: Some(Some("key".to_owned())),
        };
        let named = json!({"S3BucketOwner": bucket.owner, "S3SseAlgorithm": "KMS", "S3SseKmsKeyId": "key"});
        *story.stores.refused.lock() = Some((bucket, ObjectError::Denied("it is another's".to_owned())));
        fails(output(&KINDS, named), "S3AccessDenied", "Output is not").await?;

        let puts =
            start_puts(story, json!({"InputS3Configuration": {"S3Bucket": "missing", "InputFormat": "ION"}})).await;
        let ended = puts_end(story, &puts, json!({"FailureCode": "S3NoSuchBucket"})).await?;
        ensure(!ended.to_string().contains("Manifest"), || format!("the manifest is blamed for the input: {ended}"))
    })
}

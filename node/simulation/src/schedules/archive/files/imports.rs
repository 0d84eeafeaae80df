//! What imports read, count and log, and why they fail.

use super::{
    BUCKET, Story, Told, csv_in, ensure,
    reports::{invalid_of_long, record, reluctant, text},
    tell,
};
use crate::{
    schedules::{
        Played,
        archive::story::{STALLED_MAX, impatient, same},
        asking::{attributes, done, keys, number, with},
    },
    stores::Trouble,
};
use serde_json::{Value as Json, json};
use stator_api::Operation as Api;
use stator_catalog::{TableStatus, import::Progress};
use stator_environment::{Bucket, ObjectError, Objects, objects::LISTED_OBJECTS_MAX};
use stator_import::report::gzip;
use std::time::Duration;
use tokio::time::sleep;

fn source(format: &str, compression: &str, prefix: &str) -> Json {
    json!({"InputFormat": format, "InputCompressionType": compression, "S3BucketSource": {"S3Bucket": BUCKET, "S3KeyPrefix": prefix}})
}

/// A frame with one block that is not compressed (RFC 8878).
fn zstd(text: &str) -> Vec<u8> {
    let block = (text.len() as u32 * 8 + 1).to_le_bytes();
    [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, text.len() as u8], &block[..3], text.as_bytes()].concat()
}

/// Waits for an import's end, and gives the objects and indexes of the errors in its log.
async fn imported(story: &Story<'_>, import: Json, expected: Json) -> Told<Vec<(String, u64)>> {
    story.ends((Api::DescribeImport, import.clone()), expected).await?;
    let id = import["ImportArn"].as_str().and_then(|arn| arn.rsplit('/').next()).unwrap_or_default();
    let lines = story.stage.cluster.world.error_logs.lock().remove(&format!("{id}/error")).unwrap_or_default();
    let place = |line: &String| {
        let line: Json = serde_json::from_str(line).expect("lines are JSON");
        let pointer = &line["itemS3Pointer"];
        same("an error is of", [&line["importArn"], &pointer["bucket"]], [&import["ImportArn"], &json!(BUCKET)])?;
        Ok((pointer["key"].as_str().unwrap_or_default().to_owned(), pointer["itemIndex"].as_u64().unwrap_or(u64::MAX)))
    };
    lines.iter().map(place).collect()
}

/// Imports into a table with indexes of `n` and `s`. The first must have the item "a" with 1 at the end, and no other.
async fn imports_one(story: &Story<'_>, source: Json, expected: Json) -> Told<Vec<(String, u64)>> {
    let name = story.target();
    let index = |key| json!({"IndexName": format!("by-{key}"), "KeySchema": keys(&[key]), "Projection": {"ProjectionType": "ALL"}});
    let table = json!({
        "TableName": name, "BillingMode": "PAY_PER_REQUEST", "KeySchema": keys(&["pk"]),
        "AttributeDefinitions": attributes(&[("pk", "S"), ("n", "N"), ("s", "S")]),
        "GlobalSecondaryIndexes": [index("n"), index("s")],
    });
    let request = with(source, json!({"TableCreationParameters": table, "ClientToken": story.token()}));
    let begun = done(story.stage, Api::ImportTable, request).await;
    let errors = imported(story, json!({"ImportArn": begun["ImportTableDescription"]["ImportArn"]}), expected).await?;
    let status = story.catalog().table(&name).map(|table| table.status);
    same("at the end the table is", status, Some(TableStatus::Active))?;
    let index = done(story.stage, Api::Scan, json!({"TableName": name, "IndexName": "by-n"})).await;
    same("the index has", &index["Items"], &json!([{"pk": {"S": "a"}, "n": number(1)}]))?;
    Ok(errors)
}

pub(crate) fn kinds_of_input(seed: u64) -> Played {
    tell(seed, impatient(), async |story| {
        let whole =
            |bytes: usize| json!({"ImportStatus": "COMPLETED", "ImportedItemCount": 1, "ProcessedSizeBytes": bytes});
        story.store("csv/0", "1;a\n").await;
        let options = json!({"InputFormatOptions": {"Csv": {"Delimiter": ";", "HeaderList": ["n", "pk"]}}});
        imports_one(story, with(source("CSV", "NONE", "csv/"), options), whole(4)).await?;
        let ion = r#"$ion_1_0 {Item:{pk:"a",n:1.}}"#;
        story.store("ion/0", zstd(ion)).await;
        imports_one(story, source("ION", "ZSTD", "ion/"), whole(ion.len())).await?;

        // What is not packed, a key that is too long for its index, and text that breaks off.
        let records = text([record("a", json!({"n": number(1)})), record("b", json!({"s": {"S": "s".repeat(3_000)}}))]);
        story.store("json/0", records.clone()).await;
        story.store("json/1", gzip((records + "{]").as_bytes())).await;
        let counts = json!({"FailureCode": "ItemValidationError", "ImportedItemCount": 1, "ErrorCount": 3});
        let errors = imports_one(story, source("DYNAMODB_JSON", "GZIP", "json/"), counts).await?;
        same(
            "the log has",
            errors,
            [("json/0", 0), ("json/1", 1), ("json/1", 2)].map(|(key, at)| (key.to_owned(), at)).into(),
        )?;

        for object in 0..=LISTED_OBJECTS_MAX {
            story
                .store(&format!("many/{object:04}"), if object < LISTED_OBJECTS_MAX { "" } else { "pk,n\na,1\n" })
                .await;
        }
        imports_one(story, source("CSV", "NONE", "many/"), whole(9)).await?;

        story.store("wrong/0", format!("pk,n\n{}a,1\n", ",1\n".repeat(10_050))).await;
        let errors = imports_one(story, source("CSV", "NONE", "wrong/"), json!({"ErrorCount": 10_050})).await?;
        ensure(errors.iter().map(|(_, index)| *index).eq(0..10_000), || format!("the log has {} errors", errors.len()))
    })
}

pub(crate) fn long_import(seed: u64) -> Played {
    tell(seed, super::small(), async |story| {
        let bytes = story.fill_with_long_object().await;
        story.stores.trouble(reluctant());
        let (name, import) = story.begin_import(source("DYNAMODB_JSON", "NONE", "in/")).await;
        let is_within = |story: &Story<'_>| story.catalog().imports.in_progress().any(|one| one.progress.records > 0);
        story.until("a checkpoint within an object", is_within).await?;
        for Progress { records, text_bytes, .. } in story.catalog().imports.in_progress().map(|one| &one.progress) {
            let is_near = (text_bytes[1] / 100_000).abs_diff(*records) <= 10;
            ensure(is_near, || format!("{records} records of 100 kB count as {text_bytes:?} bytes"))?;
        }
        story.lose_controller(Duration::ZERO).await?;
        let counts = json!({"ImportedItemCount": 84, "ErrorCount": 21, "ProcessedSizeBytes": bytes});
        same("the log has", imported(story, import, counts).await?, invalid_of_long())?;
        same("items", story.read(&name).await?.len(), 84)
    })
}

pub(crate) fn failed_imports(seed: u64) -> Played {
    tell(seed, impatient(), async |story| {
        let fails = async |(name, import): (String, Json), code: &str| {
            imported(story, import, json!({"FailureCode": code})).await?;
            story.stores.heal();
            ensure(story.catalog().table(&name).is_none(), || format!("the table stays after {code}"))
        };
        let bucket = Bucket { name: BUCKET.to_owned(), owner: Some("111111111111".to_owned()), kms: None };
        let foreign = json!({"S3BucketSource": {"S3Bucket": BUCKET, "S3BucketOwner": bucket.owner}});
        *story.stores.refused.lock() = Some((bucket, ObjectError::Denied("it is another's".to_owned())));
        story.store("in/0", "pk\na\n").await;
        fails(story.begin_import(with(csv_in(BUCKET), foreign)).await, "S3AccessDenied").await?;

        let begun = story.stage.now();
        story.stores.trouble(|call| (call.key == "in/0").then_some(Trouble::Away));
        fails(story.begin_import(csv_in(BUCKET)).await, "S3ServiceUnavailable").await?;
        ensure(story.stage.now() >= begun + STALLED_MAX, || "an import gives up early".to_owned())?;

        // An object changes between the listing and the read.
        for code in ["S3PreconditionFailed", "S3NoSuchKey"] {
            story.stores.trouble(|call| (call.key == "in/0").then_some(Trouble::Stalled));
            let import = story.begin_import(csv_in(BUCKET)).await;
            sleep(Duration::from_secs(3)).await;
            story.store("in/0", "pk\nb\n").await;
            if code == "S3NoSuchKey" {
                story.stores.buckets.make(BUCKET).delete("in/0").await.expect("memory lets it go");
            }
            story.stores.heal();
            fails(import, code).await?;
        }

        // One that a checkpoint counts is replaced by another of its size, and the next attempt has only the listing to tell by.
        for key in ["in/0", "in/1", "in/2"] {
            story.store(key, "pk\na\n").await;
        }
        story.stores.trouble(reluctant());
        let import = story.begin_import(csv_in(BUCKET)).await;
        story.has_imported(1).await?;
        story.store("in/0", "pk\nb\n").await;
        story.lose_controller(Duration::ZERO).await?;
        fails(import, "S3PreconditionFailed").await?;

        for object in 3..=50_000 {
            story.store(&format!("in/{object}"), "").await;
        }
        fails(story.begin_import(csv_in(BUCKET)).await, "LimitExceededException").await
    })
}

//! Scenarios that check the input formats, counters and error logs of imports, and the ways in which imports fail.

use super::{
    ArchiveFixture, BUCKET, OBJECTS, RECORDS, StepResult, csv_in, ensure,
    reports::{invalid_records, record, slow_reads, text},
    with_fixture,
};
use crate::{
    scenarios::{
        ScenarioResult,
        api_client::{attributes, keys, number, request_ok, with},
        archive::{
            builds::{fill_builders, lose_complete_build},
            fixture::{STALL_TIMEOUT, ensure_eq, short_stall_settings},
        },
        context::LONG_TIMEOUT,
    },
    stores::StoreFault,
};
use serde_json::{Value as Json, json};
use stator_backup_model::{
    import::report::gzip,
    state::{
        BackupCatalog,
        import::{ImportChange, Progress},
    },
};
use stator_catalog::{Change, TableStatus, loading};
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::{Bucket, ObjectError, Objects, objects::LISTED_OBJECTS_MAX};
use std::time::Duration;
use tokio::time::sleep;

fn source(format: &str, compression: &str, prefix: &str) -> Json {
    json!({
        "InputFormat": format, "InputCompressionType": compression,
        "S3BucketSource": {"S3Bucket": BUCKET, "S3KeyPrefix": prefix},
    })
}

/// Wraps `text` in a zstd frame with a single uncompressed block (RFC 8878).
fn zstd(text: &str) -> Vec<u8> {
    let block = (text.len() as u32 * 8 + 1).to_le_bytes();
    [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, text.len() as u8], &block[..3], text.as_bytes()].concat()
}

/// Waits until an import has ended, and returns the object key and record index of each error in its log.
async fn await_import(fixture: &ArchiveFixture<'_>, import: Json, expected: Json) -> StepResult<Vec<(String, u64)>> {
    fixture.await_job_end((Api::DescribeImport, import.clone()), expected).await?;
    let id = import["ImportArn"].as_str().and_then(|arn| arn.rsplit('/').next()).unwrap_or_default();
    let lines = fixture.ctx.cluster.world.error_logs.lock().remove(&format!("{id}/error")).unwrap_or_default();
    let location = |line: &String| {
        let line: Json = serde_json::from_str(line).expect("lines are JSON");
        let pointer = &line["itemS3Pointer"];
        ensure_eq(
            "import and bucket",
            [&line["importArn"], &pointer["bucket"]],
            [&import["ImportArn"], &json!(BUCKET)],
        )?;
        Ok((pointer["key"].as_str().unwrap_or_default().to_owned(), pointer["itemIndex"].as_u64().unwrap_or(u64::MAX)))
    };
    lines.iter().map(location).collect()
}

/// Imports into a table with indexes on `n` and `s`. Checks that the index on `n` then holds only the item "a" with the
/// value 1.
async fn import_one_item(fixture: &ArchiveFixture<'_>, source: Json, expected: Json) -> StepResult<Vec<(String, u64)>> {
    let name = fixture.target();
    let index = |key| {
        json!({
            "IndexName": format!("by-{key}"), "KeySchema": keys(&[key]), "Projection": {"ProjectionType": "ALL"},
        })
    };
    let table = json!({
        "TableName": name, "BillingMode": "PAY_PER_REQUEST", "KeySchema": keys(&["pk"]),
        "AttributeDefinitions": attributes(&[("pk", "S"), ("n", "N"), ("s", "S")]),
        "GlobalSecondaryIndexes": [index("n"), index("s")],
    });
    let request = with(source, json!({"TableCreationParameters": table, "ClientToken": fixture.client_token()}));
    let started = request_ok(fixture.ctx, Api::ImportTable, request).await;
    let errors =
        await_import(fixture, json!({"ImportArn": started["ImportTableDescription"]["ImportArn"]}), expected).await?;
    let status = fixture.catalog().table(&name).map(|table| table.status);
    ensure_eq("table status after the import", status, Some(TableStatus::Active))?;
    let index = request_ok(fixture.ctx, Api::Scan, json!({"TableName": name, "IndexName": "by-n"})).await;
    ensure_eq("items in the index", &index["Items"], &json!([{"pk": {"S": "a"}, "n": number(1)}]))?;
    Ok(errors)
}

pub(crate) fn import_formats(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_stall_settings(), async |fixture| {
        let completed =
            |bytes: usize| json!({"ImportStatus": "COMPLETED", "ImportedItemCount": 1, "ProcessedSizeBytes": bytes});
        fixture.put_object("csv/0", "1;a\n").await;
        let options = json!({"InputFormatOptions": {"Csv": {"Delimiter": ";", "HeaderList": ["n", "pk"]}}});
        import_one_item(fixture, with(source("CSV", "NONE", "csv/"), options), completed(4)).await?;
        let ion = r#"$ion_1_0 {Item:{pk:"a",n:1.}}"#;
        fixture.put_object("ion/0", zstd(ion)).await;
        import_one_item(fixture, source("ION", "ZSTD", "ion/"), completed(ion.len())).await?;

        // Three errors: an uncompressed object, a key that is too long for its index, and malformed JSON at the end.
        let records = text([record("a", json!({"n": number(1)})), record("b", json!({"s": {"S": "s".repeat(3_000)}}))]);
        fixture.put_object("json/0", records.clone()).await;
        fixture.put_object("json/1", gzip((records + "{]").as_bytes())).await;
        let counts = json!({"FailureCode": "ItemValidationError", "ImportedItemCount": 1, "ErrorCount": 3});
        let errors = import_one_item(fixture, source("DYNAMODB_JSON", "GZIP", "json/"), counts).await?;
        ensure_eq(
            "logged errors",
            errors,
            [("json/0", 0), ("json/1", 1), ("json/1", 2)].map(|(key, at)| (key.to_owned(), at)).into(),
        )?;

        for object in 0..=LISTED_OBJECTS_MAX {
            fixture
                .put_object(&format!("many/{object:04}"), if object < LISTED_OBJECTS_MAX { "" } else { "pk,n\na,1\n" })
                .await;
        }
        import_one_item(fixture, source("CSV", "NONE", "many/"), completed(9)).await?;

        fixture.put_object("wrong/0", format!("pk,n\n{}a,1\n", ",1\n".repeat(10_050))).await;
        let errors = import_one_item(fixture, source("CSV", "NONE", "wrong/"), json!({"ErrorCount": 10_050})).await?;
        ensure(errors.iter().map(|(_, index)| *index).eq(0..10_000), || format!("the log has {} errors", errors.len()))
    })
}

pub(crate) fn import_builder_fails(seed: u64) -> ScenarioResult {
    // Each run has a few items, and a merge takes two runs. So duplicate keys meet within runs, merges and the rows.
    let settings =
        stator_backup_service::Settings { batch_bytes: 32, fold_bytes_max: 2_000, ..super::small_settings() };
    with_fixture(seed, settings, async |fixture| {
        let expected = fixture.fill_bucket("pk,of\n", ",no key", |key, object| format!("in {key},{object}")).await;
        // With three nodes the import must start again through the Raft log. With four, another node builds again.
        for (stays_down, is_grown) in [(false, false), (true, false), (true, true)] {
            if is_grown {
                fixture.ctx.cluster.add(1.0).await?;
            }
            for objects in [1, OBJECTS as usize] {
                let (cluster, nodes) = (&fixture.ctx.cluster, fixture.ctx.cluster.nodes());
                let sees_all = |id: &_| cluster.node(*id).is_some_and(|node| node.alive().len() == nodes.len());
                fixture.wait_until("heartbeats", |_| nodes.iter().all(sees_all)).await?;
                let (name, import) = fixture.start_import(csv_in(BUCKET)).await;
                let table = fixture.catalog().table(&name).ok_or("the import has no table")?.id;
                let partition = loading::unfinished_partitions(&fixture.catalog(), table).next().cloned();
                let partition = partition.ok_or("the import builds no partition")?;
                let builder = partition.members[0].node;
                fixture.await_import_checkpoint(objects).await?;
                sleep(Duration::from_millis(seed * 7 % 30)).await;
                cluster.crash(builder);
                if !stays_down {
                    cluster.start(builder).await?;
                }
                let counts = json!({"ImportedItemCount": OBJECTS * RECORDS, "ErrorCount": OBJECTS});
                fixture.await_job_end((Api::DescribeImport, import), counts).await?;
                if stays_down {
                    ensure(fixture.catalog().partition(partition.id).is_none(), || {
                        "the partition was kept".to_owned()
                    })?;
                    cluster.start(builder).await?;
                }
                fixture.check_contents(&name, &[&expected]).await?;
            }
        }
        Ok(())
    })
}

pub(crate) fn import_loses_runs(seed: u64) -> ScenarioResult {
    let settings = stator_backup_service::Settings { batch_bytes: 32, ..super::small_settings() };
    with_fixture(seed, settings, async |fixture| {
        let expected = fixture.fill_bucket("pk,of\n", ",no key", |key, object| format!("in {key},{object}")).await;
        let (name, import) = fixture.start_import(csv_in(BUCKET)).await;
        fixture.await_import_checkpoint(OBJECTS as usize / 2).await?;
        let (catalog, cluster) = (fixture.catalog(), &fixture.ctx.cluster);
        let table = catalog.table(&name).ok_or("the import has no table")?.id;
        let partition = loading::unfinished_partitions(&catalog, table).next().ok_or("no partition is being built")?;
        let replica = cluster.node(partition.members[0].node).and_then(|node| node.locator().replica(partition.id));
        let runs = replica.ok_or("the builder has no replica")?.sorted_runs();
        // Delete the runs again and again, because one that is being added may otherwise hide the gap.
        let is_replaced = |fixture: &ArchiveFixture<'_>| {
            drop(runs.clear());
            fixture.catalog().partition(partition.id).is_none()
        };
        fixture.wait_until("the replacement of the partition", is_replaced).await?;
        fixture.await_job_end((Api::DescribeImport, import), json!({"ImportedItemCount": OBJECTS * RECORDS})).await?;
        fixture.check_contents(&name, &[&expected]).await
    })
}

pub(crate) fn import_loses_build(seed: u64) -> ScenarioResult {
    let settings = stator_backup_service::Settings { builder_timeout: LONG_TIMEOUT, ..super::small_settings() };
    with_fixture(seed, settings, async |fixture| {
        fixture.put_object("in/0", "pk\na\n").await;
        // Keep the import from reading its input, so that no partition is really built.
        fixture.stores.inject_faults(|call| (call.key == "in/0").then_some(StoreFault::Unavailable));
        let (name, import) = fixture.start_import(csv_in(BUCKET)).await;
        let catalog = fixture.catalog();
        let job = catalog.imports().in_progress().next().ok_or("no import is running")?;
        let partition = loading::unfinished_partitions(&catalog, job.table).next().ok_or("no partition is built")?;
        lose_complete_build(fixture, partition, |report| Change::from(ImportChange::Build(job.id, report))).await?;
        fixture.stores.heal();
        let failed = json!({"FailureCode": "InternalServerError"});
        let ended = fixture.await_job_end((Api::DescribeImport, import), failed).await?;
        ensure(ended.to_string().contains("older data"), || format!("the import ended with {ended}"))?;
        ensure(fixture.catalog().table(&name).is_none(), || "the table still exists".to_owned())
    })
}

pub(crate) fn large_import(seed: u64) -> ScenarioResult {
    let settings =
        stator_backup_service::Settings { import_partition_bytes: 100, replacements_max: 1, ..super::small_settings() };
    with_fixture(seed, settings, async |fixture| {
        let keys: String = (0..100).map(|key| format!("{key:04}\n")).collect();
        fixture.put_object("in/0", format!("pk\n{keys}")).await;
        let (name, import) = fixture.start_import(csv_in(BUCKET)).await;
        fixture.await_job_end((Api::DescribeImport, import), json!({"ImportedItemCount": 100})).await?;
        let table_id = |name: &str| fixture.catalog().table(name).map(|table| table.id).ok_or("the table is missing");
        ensure_eq("partitions", fixture.catalog().routing().partitions(table_id(&name)?).count(), 6)?;
        ensure_eq("items", fixture.read(&name).await?.len(), 100)?;

        fixture.ctx.cluster.add(1.0).await?;
        fixture.stores.inject_faults(|call| (call.key == "in/0").then_some(StoreFault::Unavailable));
        let (name, import) = fixture.start_import(csv_in(BUCKET)).await;
        fill_builders(fixture, table_id(&name)?).await?;
        let failed = json!({"FailureCode": "InternalServerError"});
        let ended = fixture.await_job_end((Api::DescribeImport, import), failed).await?;
        ensure(ended.to_string().contains("was built 2 times"), || format!("the import ended with {ended}"))
    })
}

pub(crate) fn long_import(seed: u64) -> ScenarioResult {
    with_fixture(seed, super::small_settings(), async |fixture| {
        let bytes = fixture.fill_with_long_object().await;
        fixture.stores.inject_faults(slow_reads());
        let (name, import) = fixture.start_import(source("DYNAMODB_JSON", "NONE", "in/")).await;
        let is_within = |fixture: &ArchiveFixture<'_>| {
            fixture.catalog().imports().in_progress().any(|one| one.progress.records > 0)
        };
        fixture.wait_until("a checkpoint within an object", is_within).await?;
        for Progress { records, text_bytes, .. } in fixture.catalog().imports().in_progress().map(|one| &one.progress) {
            let is_near = (text_bytes[1] / 100_000).abs_diff(*records) <= 10;
            ensure(is_near, || format!("{records} records of 100 kB were counted as {text_bytes:?} bytes"))?;
        }
        fixture.crash_controller(Duration::ZERO).await?;
        let counts = json!({"ImportedItemCount": 84, "ErrorCount": 21, "ProcessedSizeBytes": bytes});
        ensure_eq("logged errors", await_import(fixture, import, counts).await?, invalid_records())?;
        ensure_eq("items", fixture.read(&name).await?.len(), 84)
    })
}

pub(crate) fn failed_imports(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_stall_settings(), async |fixture| {
        let fails = async |(name, import): (String, Json), code: &str| {
            await_import(fixture, import, json!({"FailureCode": code})).await?;
            fixture.stores.heal();
            ensure(fixture.catalog().table(&name).is_none(), || format!("the table still exists after {code}"))
        };
        let bucket = Bucket { name: BUCKET.to_owned(), owner: Some("111111111111".to_owned()), kms: None };
        let foreign = json!({"S3BucketSource": {"S3Bucket": BUCKET, "S3BucketOwner": bucket.owner}});
        *fixture.stores.refused.lock() = Some((bucket, ObjectError::Denied("wrong owner".to_owned())));
        fixture.put_object("in/0", "pk\na\n").await;
        fails(fixture.start_import(with(csv_in(BUCKET), foreign)).await, "S3AccessDenied").await?;

        let started = fixture.ctx.now();
        fixture.stores.inject_faults(|call| (call.key == "in/0").then_some(StoreFault::Unavailable));
        fails(fixture.start_import(csv_in(BUCKET)).await, "S3ServiceUnavailable").await?;
        ensure(fixture.ctx.now() >= started + STALL_TIMEOUT, || "the import failed before its timeout".to_owned())?;

        // An input object changes after the import has listed it and before the import reads it.
        for code in ["S3PreconditionFailed", "S3NoSuchKey"] {
            fixture.stores.inject_faults(|call| (call.key == "in/0").then_some(StoreFault::Stalled));
            let import = fixture.start_import(csv_in(BUCKET)).await;
            sleep(Duration::from_secs(3)).await;
            fixture.put_object("in/0", "pk\nb\n").await;
            if code == "S3NoSuchKey" {
                fixture
                    .stores
                    .buckets
                    .get_or_create(BUCKET)
                    .delete("in/0")
                    .await
                    .expect("in-memory delete cannot fail");
            }
            fixture.stores.heal();
            fails(import, code).await?;
        }

        // Replace an object that the import has already processed with another of the same size. The resumed import can
        // detect that only from the bucket listing.
        for key in ["in/0", "in/1", "in/2"] {
            fixture.put_object(key, "pk\na\n").await;
        }
        fixture.stores.inject_faults(slow_reads());
        let import = fixture.start_import(csv_in(BUCKET)).await;
        fixture.await_import_checkpoint(1).await?;
        fixture.put_object("in/0", "pk\nb\n").await;
        fixture.crash_controller(Duration::ZERO).await?;
        fails(import, "S3PreconditionFailed").await?;

        for object in 3..=50_000 {
            fixture.put_object(&format!("in/{object}"), "").await;
        }
        fails(fixture.start_import(csv_in(BUCKET)).await, "LimitExceededException").await
    })
}

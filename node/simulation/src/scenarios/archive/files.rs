//! Scenarios for exports, imports and bulk puts in which the node that runs the job crashes, or the object store fails.

pub(crate) mod exports;
pub(crate) mod imports;
pub(crate) mod puts;
mod reports;

use super::fixture::{ArchiveFixture, Items, KEYS, StepResult, ensure, small_settings, with_fixture};
use crate::{
    client::ended_job,
    scenarios::{
        ScenarioResult,
        api_client::{attributes, keys, poll_until, request_ok, with},
        context::{ScenarioContext, TABLE_NODES},
    },
    stores::StoreFault,
};
use serde_json::{Value as Json, json};
use stator_backup_model::state::BackupCatalog;
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::Objects;
use stator_workloads::Item;
use std::time::Duration;
use tokio::time::sleep;

const BUCKET: &str = "lake";
/// Number of input objects. `RECORDS` is the number of valid records in each.
const OBJECTS: i64 = 12;
const RECORDS: i64 = 3;

impl ArchiveFixture<'_> {
    /// After the given delay, crashes and restarts the catalog leader, which runs export, import and bulk put jobs.
    async fn crash_controller(&self, after: Duration) -> StepResult {
        sleep(after).await;
        let controller = self.controller().await?;
        self.ctx.cluster.crash(controller);
        self.ctx.cluster.start(controller).await
    }

    /// Slows down all disks, so that a job lasts for several checkpoints.
    fn slow_disks(&self) {
        TABLE_NODES.into_iter().for_each(|node| self.ctx.cluster.set_disk_speed(node, Duration::from_millis(300)));
    }

    /// Writes input objects under `in/`, and returns the expected items. Each object has one invalid record, and
    /// overwrites the last key of the previous object.
    async fn fill_bucket(&self, head: &str, invalid: &str, line: impl Fn(i64, i64) -> String) -> Items {
        let (bucket, mut items) = (self.stores.buckets.get_or_create(BUCKET), Items::new());
        for object in 0..OBJECTS {
            let mut text = format!("{head}{invalid}\n");
            for key in (0..RECORDS).map(|record| object * (RECORDS - 1) + record) {
                text += &(line(key, object) + "\n");
                let item =
                    Item::from([("pk".into(), format!("in {key}").into()), ("of".into(), object.to_string().into())]);
                items.retain(|other| other["pk"] != item["pk"]);
                items.insert(item);
            }
            bucket.put(&format!("in/{object:02}"), text.into()).await.expect("in-memory put cannot fail");
        }
        items
    }

    /// Returns a client token that no earlier request has used.
    fn client_token(&self) -> String {
        format!("at-{}", self.ctx.now().as_millis())
    }

    async fn start_import(&self, source: Json) -> (String, Json) {
        let name = self.target();
        let table = json!({
            "TableName": name, "BillingMode": "PAY_PER_REQUEST", "KeySchema": keys(&["pk"]),
            "AttributeDefinitions": attributes(&[("pk", "S")]),
        });
        let started = request_ok(
            self.ctx,
            Api::ImportTable,
            with(source, json!({"TableCreationParameters": table, "ClientToken": self.client_token()})),
        )
        .await;
        (name, json!({"ImportArn": started["ImportTableDescription"]["ImportArn"]}))
    }

    /// Waits until an import has saved a checkpoint that covers at least `objects` objects.
    async fn await_import_checkpoint(&self, objects: usize) -> StepResult {
        let has_checkpoint = |fixture: &ArchiveFixture<'_>| {
            fixture.catalog().imports().in_progress().any(|import| import.progress.objects.len() >= objects)
        };
        self.wait_until("a checkpoint", has_checkpoint).await
    }

    /// Waits until a job has ended, and checks that its description contains the fields of `expected`.
    async fn await_job_end(&self, (describe, job): (Api, Json), expected: Json) -> StepResult<Json> {
        let answer = poll_until(self.ctx, describe, job, |answer| ended_job(answer).is_some()).await;
        let ended = ended_job(&answer).cloned().unwrap_or_default();
        ensure(with(ended.clone(), expected.clone()) == ended, || format!("the job lacks {expected}: {ended}"))?;
        Ok(ended)
    }

    async fn start_export(&self, bucket: &str, options: Json) -> Json {
        let table = request_ok(self.ctx, Api::DescribeTable, json!({"TableName": ScenarioContext::TABLE})).await;
        let export = with(options, json!({"TableArn": table["Table"]["TableArn"], "S3Bucket": bucket}));
        json!({
            "ExportArn": request_ok(self.ctx, Api::ExportTableToPointInTime,
            export).await["ExportDescription"]["ExportArn"],
        })
    }

    async fn check_export(&self, export: Json, expected: &Items) -> StepResult {
        let completed = json!({"ExportStatus": "COMPLETED", "ItemCount": expected.len()});
        let ended = self.await_job_end((Api::DescribeExport, export), completed).await?;
        // Check the export's contents by importing it.
        let data = ended["ExportManifest"].as_str().unwrap_or_default().replace("manifest-summary.json", "data/");
        let source = json!({
            "InputFormat": "DYNAMODB_JSON", "InputCompressionType": "GZIP",
            "S3BucketSource": {"S3Bucket": BUCKET, "S3KeyPrefix": data},
        });
        let (name, import) = self.start_import(source).await;
        self.await_job_end((Api::DescribeImport, import), json!({"ImportStatus": "COMPLETED"})).await?;
        self.check_contents(&name, &[expected]).await
    }

    async fn start_bulk_puts(&self, output: &str) -> Json {
        let puts = json!({
            "TableName": ScenarioContext::TABLE, "MaxWriteRequestUnits": 1_024, "ClientToken": self.client_token(),
            "InputS3Configuration": {"S3Bucket": BUCKET, "S3KeyPrefix": "in/", "InputFormat": "DYNAMODB_JSON"},
            "OutputS3Configuration": {"S3Bucket": output, "S3KeyPrefix": "out",
            "OutputType": ["ERROR", "CONDITION_CHECK_FAILURE"]},
        });
        let started = request_ok(self.ctx, Api::StartBulkPutItems, puts).await;
        json!({"BulkOperationArn": started["BulkOperationDescription"]["BulkOperationArn"]})
    }
}

fn csv_in(bucket: &str) -> Json {
    json!({"InputFormat": "CSV", "S3BucketSource": {"S3Bucket": bucket, "S3KeyPrefix": "in/"}})
}

/// Two uploads of an export fail, so that it resumes in the middle of a partition.
pub(crate) fn resumed_export(seed: u64) -> ScenarioResult {
    let settings = stator_backup_service::Settings { export_file_bytes: 64, ..small_settings() };
    with_fixture(seed, settings, async |fixture| {
        fixture.stores.buckets.get_or_create(BUCKET);
        fixture.enable_pitr().await?;
        let mut uploads = 0;
        fixture.stores.inject_faults(move |call| {
            let is_upload = call.is_write && call.key.ends_with(".json.gz");
            uploads += u32::from(is_upload);
            (is_upload && matches!(uploads, 2 | 4)).then_some(StoreFault::Unavailable)
        });
        fixture.check_export(fixture.start_export(BUCKET, json!({})).await, &fixture.items).await
    })
}

pub(crate) fn crash_during_export(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.stores.buckets.get_or_create(BUCKET);
        fixture.enable_pitr().await?;
        let earliest = json!({"ExportTime": fixture.window().await?.0 / 1_000});
        fixture.check_export(fixture.start_export(BUCKET, earliest).await, &fixture.items).await?;
        for step in 0..4 {
            let (export, expected) = (fixture.start_export(BUCKET, json!({})).await, fixture.items.clone());
            fixture.crash_controller(Duration::from_millis(40 * step + seed % 40)).await?;
            fixture.write(KEYS / 2).await?;
            fixture.check_export(export, &expected).await?;
        }
        let export = fixture.start_export("missing", json!({})).await;
        fixture.await_job_end((Api::DescribeExport, export), json!({"FailureCode": "S3NoSuchBucket"})).await.map(drop)
    })
}

pub(crate) fn crash_during_import(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        let expected = fixture.fill_bucket("pk,of\n", ",no key", |key, object| format!("in {key},{object}")).await;
        fixture.slow_disks();
        // Crash immediately, after the first checkpoint, and halfway through the import.
        for objects in [0, 1, OBJECTS as usize / 2] {
            let (name, import) = fixture.start_import(csv_in(BUCKET)).await;
            fixture.await_import_checkpoint(objects).await?;
            fixture.crash_controller(Duration::from_millis(seed * 97 % 500)).await?;
            let counts = json!({
                "FailureCode": "ItemValidationError", "ImportedItemCount": OBJECTS * RECORDS, "ErrorCount": OBJECTS,
            });
            fixture.await_job_end((Api::DescribeImport, import), counts).await?;
            fixture.check_contents(&name, &[&expected]).await?;
        }
        // Add an input object before the crash, so that the bucket listing no longer matches the import's checkpoint
        // when it resumes.
        let (changed, import) = fixture.start_import(csv_in(BUCKET)).await;
        fixture.await_import_checkpoint(1).await?;
        fixture
            .stores
            .buckets
            .get_or_create(BUCKET)
            .put("in/0", "pk\nnew\n".into())
            .await
            .expect("in-memory put cannot fail");
        fixture.crash_controller(Duration::ZERO).await?;
        fixture.await_job_end((Api::DescribeImport, import), json!({"FailureCode": "S3PreconditionFailed"})).await?;
        ensure(fixture.catalog().table(&changed).is_none(), || "a failed import's table was not deleted".to_owned())?;
        let (_, import) = fixture.start_import(csv_in("missing")).await;
        fixture.await_job_end((Api::DescribeImport, import), json!({"FailureCode": "S3NoSuchBucket"})).await.map(drop)
    })
}

pub(crate) fn crash_during_bulk_puts(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        // One record has no key, and another has a condition that fails.
        let invalid = r#"{"Item":{}} {"Item":{"pk":{"S":"never"}},"ConditionExpression":"attribute_exists(pk)"}"#;
        let line = |key, object: i64| {
            json!({"Item": {"pk": {"S": format!("in {key}")}, "of": {"S": object.to_string()}}}).to_string()
        };
        let items = fixture.fill_bucket("", invalid, line).await;
        fixture.items.extend(items);
        fixture
            .stores
            .buckets
            .get_or_create(BUCKET)
            .put("in/unreadable", "{]".into())
            .await
            .expect("in-memory put cannot fail");
        fixture.slow_disks();
        let counts = json!({"ProcessedItemCount": OBJECTS * (RECORDS + 2) + 1, "FailedItemCount": OBJECTS + 1});
        for step in 0..3 {
            let puts = fixture.start_bulk_puts(BUCKET).await;
            fixture.crash_controller(Duration::from_millis(2_000 * step + seed % 1_000)).await?;
            let completed = with(counts.clone(), json!({"BulkOperationStatus": "COMPLETED_WITH_ERRORS"}));
            fixture.await_job_end((Api::DescribeBulkOperation, puts), completed).await?;
            ensure(fixture.read(ScenarioContext::TABLE).await? == fixture.items, || {
                "the table has wrong items".to_owned()
            })?;
        }
        let manifests = fixture
            .stores
            .buckets
            .get_or_create(BUCKET)
            .contents()
            .into_keys()
            .filter(|key| key.ends_with("manifest-files.json"));
        ensure(manifests.count() == 3, || "a manifest is missing".to_owned())?;
        let puts = fixture.start_bulk_puts(BUCKET).await;
        request_ok(fixture.ctx, Api::CancelBulkOperation, puts.clone()).await;
        fixture.await_job_end((Api::DescribeBulkOperation, puts), json!({"BulkOperationStatus": "CANCELLED"})).await?;
        // The bulk put job must write all items even if it cannot store its report files.
        let puts = fixture.start_bulk_puts("missing").await;
        fixture
            .await_job_end((Api::DescribeBulkOperation, puts), with(counts, json!({"FailureCode": "S3NoSuchBucket"})))
            .await
            .map(drop)
    })
}

/// Requests to the bucket fail, take effect but lose their response, or take effect seconds after they have failed.
pub(crate) fn failing_bucket(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.stores.buckets.get_or_create(BUCKET);
        fixture.enable_pitr().await?;
        for fault in StoreFault::ALL {
            let until = tokio::time::Instant::now() + Duration::from_secs(30);
            fixture.stores.inject_faults(move |call| {
                // Reads keep failing at random, so that the import also encounters faults.
                let fault = if call.is_write { fault } else { StoreFault::Flaky };
                let is_hit = !call.is_write || tokio::time::Instant::now() < until;
                (is_hit && call.key.starts_with("AWSDynamoDB/")).then_some(fault)
            });
            let (export, expected) = (fixture.start_export(BUCKET, json!({})).await, fixture.items.clone());
            fixture.write(KEYS / 2).await?;
            fixture.check_export(export, &expected).await?;
            fixture.stores.heal();
        }
        Ok(())
    })
}

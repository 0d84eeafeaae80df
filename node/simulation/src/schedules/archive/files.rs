//! Exports, imports and bulk puts, while the node that does them dies or the store fails.

pub(crate) mod exports;
pub(crate) mod imports;
pub(crate) mod puts;
mod reports;

use super::story::{Items, KEYS, Story, Told, ensure, small, tell};
use crate::{
    client::ended_job,
    schedules::{
        Played,
        asking::{attributes, becomes, done, keys, with},
        stage::{HOLDERS, Stage},
    },
    stores::Trouble,
};
use serde_json::{Value as Json, json};
use stator_api::Operation as Api;
use stator_environment::Objects;
use stator_workloads::Item;
use std::time::Duration;
use tokio::time::sleep;

const BUCKET: &str = "lake";
/// Objects of an input, and valid records of each.
const OBJECTS: i64 = 12;
const RECORDS: i64 = 3;

impl Story<'_> {
    /// The node that does the work loses its power after a while, and comes back.
    async fn lose_controller(&self, after: Duration) -> Told {
        sleep(after).await;
        let controller = self.controller().await?;
        self.stage.cluster.crash(controller);
        self.stage.cluster.start(controller).await
    }

    /// So that a job lasts over several checkpoints.
    fn slow_disks(&self) {
        HOLDERS.into_iter().for_each(|node| self.stage.cluster.set_disk_speed(node, Duration::from_millis(300)));
    }

    /// Fills the prefix `in/`: each object has one invalid record, and writes the last key of the one before again. Gives the items.
    async fn fill_bucket(&self, head: &str, invalid: &str, line: impl Fn(i64, i64) -> String) -> Items {
        let (bucket, mut items) = (self.stores.buckets.make(BUCKET), Items::new());
        for object in 0..OBJECTS {
            let mut text = format!("{head}{invalid}\n");
            for key in (0..RECORDS).map(|record| object * (RECORDS - 1) + record) {
                text += &(line(key, object) + "\n");
                let item =
                    Item::from([("pk".into(), format!("in {key}").into()), ("of".into(), object.to_string().into())]);
                items.retain(|other| other["pk"] != item["pk"]);
                items.insert(item);
            }
            bucket.put(&format!("in/{object:02}"), text.into()).await.expect("memory takes it");
        }
        items
    }

    /// One that no earlier request had.
    fn token(&self) -> String {
        format!("at-{}", self.stage.now().as_millis())
    }

    async fn begin_import(&self, source: Json) -> (String, Json) {
        let name = self.target();
        let table = json!({
            "TableName": name, "BillingMode": "PAY_PER_REQUEST", "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S")]),
        });
        let begun = done(
            self.stage,
            Api::ImportTable,
            with(source, json!({"TableCreationParameters": table, "ClientToken": self.token()})),
        )
        .await;
        (name, json!({"ImportArn": begun["ImportTableDescription"]["ImportArn"]}))
    }

    /// Waits for a checkpoint of the import behind so many objects.
    async fn has_imported(&self, objects: usize) -> Told {
        let is_so = |story: &Story<'_>| {
            story.catalog().imports.in_progress().any(|import| import.progress.objects.len() >= objects)
        };
        self.until("a checkpoint", is_so).await
    }

    /// Waits for a job's end, and looks whether its description has these members.
    async fn ends(&self, (describe, job): (Api, Json), expected: Json) -> Told<Json> {
        let answer = becomes(self.stage, describe, job, |answer| ended_job(answer).is_some()).await;
        let ended = ended_job(&answer).cloned().unwrap_or_default();
        ensure(with(ended.clone(), expected.clone()) == ended, || format!("it has not {expected}: {ended}"))?;
        Ok(ended)
    }

    async fn begin_export(&self, bucket: &str, options: Json) -> Json {
        let table = done(self.stage, Api::DescribeTable, json!({"TableName": Stage::TABLE})).await;
        let export = with(options, json!({"TableArn": table["Table"]["TableArn"], "S3Bucket": bucket}));
        json!({"ExportArn": done(self.stage, Api::ExportTableToPointInTime, export).await["ExportDescription"]["ExportArn"]})
    }

    async fn has_exported(&self, export: Json, expected: &Items) -> Told {
        let whole = json!({"ExportStatus": "COMPLETED", "ItemCount": expected.len()});
        let ended = self.ends((Api::DescribeExport, export), whole).await?;
        // What it holds shows when it is imported.
        let data = ended["ExportManifest"].as_str().unwrap_or_default().replace("manifest-summary.json", "data/");
        let source = json!({
            "InputFormat": "DYNAMODB_JSON", "InputCompressionType": "GZIP", "S3BucketSource": {"S3Bucket": BUCKET, "S3KeyPrefix": data},
        });
        let (name, import) = self.begin_import(source).await;
        self.ends((Api::DescribeImport, import), json!({"ImportStatus": "COMPLETED"})).await?;
        self.holds(&name, &[expected]).await
    }

    async fn begin_puts(&self, output: &str) -> Json {
        let puts = json!({
            "TableName": Stage::TABLE, "MaxWriteRequestUnits": 1_024, "ClientToken": self.token(),
            "InputS3Configuration": {"S3Bucket": BUCKET, "S3KeyPrefix": "in/", "InputFormat": "DYNAMODB_JSON"},
            "OutputS3Configuration": {"S3Bucket": output, "S3KeyPrefix": "out", "OutputType": ["ERROR", "CONDITION_CHECK_FAILURE"]},
        });
        let begun = done(self.stage, Api::StartBulkPutItems, puts).await;
        json!({"BulkOperationArn": begun["BulkOperationDescription"]["BulkOperationArn"]})
    }
}

fn csv_in(bucket: &str) -> Json {
    json!({"InputFormat": "CSV", "S3BucketSource": {"S3Bucket": bucket, "S3KeyPrefix": "in/"}})
}

pub(crate) fn dying_exporter(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.stores.buckets.make(BUCKET);
        story.recover().await?;
        let earliest = json!({"ExportTime": story.window().await?.0 / 1_000});
        story.has_exported(story.begin_export(BUCKET, earliest).await, &story.items).await?;
        for step in 0..4 {
            let (export, expected) = (story.begin_export(BUCKET, json!({})).await, story.items.clone());
            story.lose_controller(Duration::from_millis(40 * step + seed % 40)).await?;
            story.write(KEYS / 2).await?;
            story.has_exported(export, &expected).await?;
        }
        let export = story.begin_export("missing", json!({})).await;
        story.ends((Api::DescribeExport, export), json!({"FailureCode": "S3NoSuchBucket"})).await.map(drop)
    })
}

pub(crate) fn dying_importer(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        let expected = story.fill_bucket("pk,of\n", ",no key", |key, object| format!("in {key},{object}")).await;
        story.slow_disks();
        // At once, behind the first checkpoint, and later.
        for objects in [0, 1, OBJECTS as usize / 2] {
            let (name, import) = story.begin_import(csv_in(BUCKET)).await;
            story.has_imported(objects).await?;
            story.lose_controller(Duration::from_millis(seed * 97 % 500)).await?;
            let counts = json!({"FailureCode": "ItemValidationError", "ImportedItemCount": OBJECTS * RECORDS, "ErrorCount": OBJECTS});
            story.ends((Api::DescribeImport, import), counts).await?;
            story.holds(&name, &[&expected]).await?;
        }
        // The next attempt finds other objects than the checkpoint counts by.
        let (changed, import) = story.begin_import(csv_in(BUCKET)).await;
        story.has_imported(1).await?;
        story.stores.buckets.make(BUCKET).put("in/0", "pk\nnew\n".into()).await.expect("memory takes it");
        story.lose_controller(Duration::ZERO).await?;
        story.ends((Api::DescribeImport, import), json!({"FailureCode": "S3PreconditionFailed"})).await?;
        ensure(story.catalog().table(&changed).is_none(), || "the table of a failed import stays".to_owned())?;
        let (_, import) = story.begin_import(csv_in("missing")).await;
        story.ends((Api::DescribeImport, import), json!({"FailureCode": "S3NoSuchBucket"})).await.map(drop)
    })
}

pub(crate) fn dying_bulk_puts(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        // One record lacks its key, and the condition of another one fails.
        let invalid = r#"{"Item":{}} {"Item":{"pk":{"S":"never"}},"ConditionExpression":"attribute_exists(pk)"}"#;
        let line = |key, object: i64| {
            json!({"Item": {"pk": {"S": format!("in {key}")}, "of": {"S": object.to_string()}}}).to_string()
        };
        let items = story.fill_bucket("", invalid, line).await;
        story.items.extend(items);
        story.stores.buckets.make(BUCKET).put("in/unreadable", "{]".into()).await.expect("memory takes it");
        story.slow_disks();
        let counts = json!({"ProcessedItemCount": OBJECTS * (RECORDS + 2) + 1, "FailedItemCount": OBJECTS + 1});
        for step in 0..3 {
            let puts = story.begin_puts(BUCKET).await;
            story.lose_controller(Duration::from_millis(2_000 * step + seed % 1_000)).await?;
            let whole = with(counts.clone(), json!({"BulkOperationStatus": "COMPLETED_WITH_ERRORS"}));
            story.ends((Api::DescribeBulkOperation, puts), whole).await?;
            ensure(story.read(Stage::TABLE).await? == story.items, || "the table has other items".to_owned())?;
        }
        let manifests =
            story.stores.buckets.make(BUCKET).contents().into_keys().filter(|key| key.ends_with("manifest-files.json"));
        ensure(manifests.count() == 3, || "a manifest is missing".to_owned())?;
        let puts = story.begin_puts(BUCKET).await;
        done(story.stage, Api::CancelBulkOperation, puts.clone()).await;
        story.ends((Api::DescribeBulkOperation, puts), json!({"BulkOperationStatus": "CANCELLED"})).await?;
        // Reports that cannot be stored stop no write.
        let puts = story.begin_puts("missing").await;
        story
            .ends((Api::DescribeBulkOperation, puts), with(counts, json!({"FailureCode": "S3NoSuchBucket"})))
            .await
            .map(drop)
    })
}

/// Requests fail, have their effect unheard, or have it seconds after they have failed.
pub(crate) fn failing_bucket(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.stores.buckets.make(BUCKET);
        story.recover().await?;
        for trouble in Trouble::ALL {
            let until = tokio::time::Instant::now() + Duration::from_secs(30);
            story.stores.trouble(move |call| {
                // Reads go on failing now and then, so that the import has its trouble, too.
                let trouble = if call.is_write { trouble } else { Trouble::Flaky };
                let is_met = !call.is_write || tokio::time::Instant::now() < until;
                (is_met && call.key.starts_with("AWSDynamoDB/")).then_some(trouble)
            });
            let (export, expected) = (story.begin_export(BUCKET, json!({})).await, story.items.clone());
            story.write(KEYS / 2).await?;
            story.has_exported(export, &expected).await?;
            story.stores.heal();
        }
        Ok(())
    })
}

//! Exports a table to a bucket and imports it into a new table, while faults are injected into the cluster and the
//! object stores. The same point in time is also restored, and both new tables must be equal. The workload `restore`
//! checks the contents of restores.

use crate::{
    archive::FELL_BEHIND,
    client::{ended_job, retry_until, retry_until_ok, scan},
    cluster::Cluster,
    wire::create_table,
};
use serde_json::{Value as Json, json};
use stator_dynamodb_model::api::Operation;
use stator_workloads::Shape;
use std::{sync::Arc, time::Duration};

pub(crate) const BUCKET: &str = "lake";
const RESTORED: &str = "round-trip-restored";
const IMPORTED: &str = "round-trip-returned";
/// The only errors with which an export request may be rejected. Both mean that the point in time is no longer
/// available.
const TIME_UNAVAILABLE: [&str; 2] = ["#PointInTimeRecoveryUnavailableException", "#InvalidExportTimeException"];
/// Maximum random delay before the point in time is chosen.
const PAUSE_MAX: Duration = Duration::from_secs(6);

/// Runs one export and import round trip. Ends early if the time to export is no longer available, because the workload
/// has disabled point-in-time recovery or too many changes were waiting for upload.
pub async fn round_trip(cluster: Arc<Cluster>, table: String) -> Result<(), String> {
    cluster.stores.buckets.get_or_create(BUCKET);
    let (pause, is_bulk) = cluster.world.with_rng(|rng| (rng.between(Duration::ZERO, PAUSE_MAX), rng.chance(500)));
    tokio::time::sleep(pause).await;
    let Some(export) = start_restore_and_export(&cluster, &table).await? else { return Ok(()) };
    let exported = await_job(&cluster, Operation::DescribeExport, json!({"ExportArn": export})).await?;
    if exported["FailureMessage"].as_str().is_some_and(|why| why.contains(FELL_BEHIND)) {
        return Ok(());
    }
    let manifest = exported["ExportManifest"].as_str().ok_or_else(|| format!("the export failed: {exported}"))?;
    let data = json!({"S3Bucket": BUCKET, "S3KeyPrefix": manifest.replace("manifest-summary.json", "data/")});
    if is_bulk {
        put_in_bulk(&cluster, data).await?
    } else {
        import(&cluster, data, IMPORTED).await?
    }
    let imported = scan(&cluster, IMPORTED).await?;
    if exported["ItemCount"] != imported.len() {
        return Err(format!("{} items were imported, which differs from the export {exported}", imported.len()));
    }
    if await_active(&cluster, RESTORED).await?
        && let Some(item) = scan(&cluster, RESTORED).await?.symmetric_difference(&imported).next()
    {
        return Err(format!("a restore and an export of the same point in time differ: only one has {item}"));
    }
    Ok(())
}

/// Starts a restore and an export of the latest restorable time. Returns the export's ARN, or `None` if that time is no
/// longer available.
async fn start_restore_and_export(cluster: &Cluster, table: &str) -> Result<Option<Json>, String> {
    let enable = json!({"TableName": table, "PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": true}});
    let recovery = retry_until_ok(cluster, Operation::UpdateContinuousBackups, enable).await?;
    let at = &recovery["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]["LatestRestorableDateTime"];
    let described = retry_until_ok(cluster, Operation::DescribeTable, json!({"TableName": table})).await?;
    let restore = json!({"SourceTableName": table, "TargetTableName": RESTORED, "RestoreDateTime": at});
    final_response(cluster, Operation::RestoreTableToPointInTime, restore).await?;
    let export =
        json!({"TableArn": described["Table"]["TableArn"], "S3Bucket": BUCKET, "ExportTime": at, "ClientToken": "out"});
    let started = final_response(cluster, Operation::ExportTableToPointInTime, export).await?;
    let is_unavailable =
        started["__type"].as_str().is_some_and(|kind| TIME_UNAVAILABLE.iter().any(|gone| kind.ends_with(gone)));
    match started["ExportDescription"].get("ExportArn") {
        None if !is_unavailable => Err(format!("the export request was rejected: {started}")),
        export => Ok(export.cloned()),
    }
}

/// Imports the data files of an export into a new table.
pub(crate) async fn import(cluster: &Cluster, data: Json, table: &str) -> Result<(), String> {
    let import = json!({
        "S3BucketSource": data, "InputFormat": "DYNAMODB_JSON", "InputCompressionType": "GZIP", "ClientToken": table,
        "TableCreationParameters": create_table(table, Shape::GloballyIndexed),
    });
    let started = retry_until(cluster, (Operation::ImportTable, import), |status, response| {
        (status == 200 || response.to_string().contains("#ResourceInUseException")).then(|| response.clone())
    });
    let arn = match started.await?["ImportTableDescription"].get("ImportArn") {
        Some(arn) => arn.clone(),
        // An earlier attempt, whose response was lost, has already completed the import. As in DynamoDB, the client
        // token expired when that import finished.
        None => find_import(cluster, table).await?,
    };
    let job = json!({"ImportArn": arn});
    let import = await_job(cluster, Operation::DescribeImport, job).await?;
    if import["ImportStatus"] == "COMPLETED" { Ok(()) } else { Err(format!("the import failed: {import}")) }
}

/// Returns the ARN of the latest import into a table.
async fn find_import(cluster: &Cluster, table: &str) -> Result<Json, String> {
    let described = retry_until_ok(cluster, Operation::DescribeTable, json!({"TableName": table})).await?;
    let list = json!({"TableArn": described["Table"]["TableArn"]});
    retry_until(cluster, (Operation::ListImports, list), |_, response| {
        response["ImportSummaryList"][0].get("ImportArn").cloned()
    })
    .await
}

async fn put_in_bulk(cluster: &Cluster, mut data: Json) -> Result<(), String> {
    final_response(cluster, Operation::CreateTable, create_table(IMPORTED, Shape::GloballyIndexed)).await?;
    await_active(cluster, IMPORTED).await?;
    (data["InputFormat"], data["InputCompressionType"]) = (json!("DYNAMODB_JSON"), json!("GZIP"));
    let puts = json!({
        "TableName": IMPORTED, "InputS3Configuration": data, "MaxWriteRequestUnits": 1_024, "ClientToken": "in",
        "OutputS3Configuration": {"S3Bucket": BUCKET, "S3KeyPrefix": "reports", "OutputType": ["ERROR"]},
    });
    let started = retry_until_ok(cluster, Operation::StartBulkPutItems, puts).await?;
    let job = json!({"BulkOperationArn": started["BulkOperationDescription"]["BulkOperationArn"]});
    let puts = await_job(cluster, Operation::DescribeBulkOperation, job).await?;
    if puts["BulkOperationStatus"] == "COMPLETED" { Ok(()) } else { Err(format!("bulk puts failed: {puts}")) }
}

/// Retries a request until it succeeds or is definitely rejected, and returns the response. A rejected request may
/// still have been executed by an earlier attempt whose response was lost.
pub(crate) async fn final_response(cluster: &Cluster, operation: Operation, body: Json) -> Result<Json, String> {
    let is_final =
        |status, response: &Json| status < 500 && !response.to_string().contains("ContinuousBackupsUnavailable");
    retry_until(cluster, (operation, body), |status, response| is_final(status, response).then(|| response.clone()))
        .await
}

/// Waits until a job has ended, and returns its description.
pub(crate) async fn await_job(cluster: &Cluster, describe: Operation, job: Json) -> Result<Json, String> {
    retry_until(cluster, (describe, job), |_, response| ended_job(response).cloned()).await
}

/// Waits until the table is ACTIVE and returns `true`, or returns `false` if the table does not exist.
pub(crate) async fn await_active(cluster: &Cluster, table: &str) -> Result<bool, String> {
    let is_active = |status, response: &Json| match status {
        200 => (response["Table"]["TableStatus"] == "ACTIVE").then_some(true),
        _ => (status < 500).then_some(false),
    };
    retry_until(cluster, (Operation::DescribeTable, json!({"TableName": table})), is_active).await
}

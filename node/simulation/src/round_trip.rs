//! A moment of a table goes out to a bucket and comes back into a new table, while the cluster and the stores are broken. The same moment is
//! restored, and both tables must be equal. The workload `restore` judges what restores hold.

use crate::{
    archive::FELL_BEHIND,
    client::{done, ended_job, scan, until},
    cluster::Cluster,
    wire::create_table,
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_workloads::Shape;
use std::{sync::Arc, time::Duration};

pub(crate) const BUCKET: &str = "lake";
const RESTORED: &str = "round-trip-restored";
const RETURNED: &str = "round-trip-returned";
/// The only refusals that an export may meet.
const MOMENT_GONE: [&str; 2] = ["#PointInTimeRecoveryUnavailableException", "#InvalidExportTimeException"];
/// Before the moment is chosen.
const PAUSE_MOST: Duration = Duration::from_secs(6);

/// One such trip. It ends early where the moment is gone: the workload has ended point-in-time recovery, or the chain has outgrown its quota.
pub async fn round_trip(cluster: Arc<Cluster>, table: String) -> Result<(), String> {
    cluster.stores.buckets.make(BUCKET);
    let (pause, is_bulk) = cluster.world.throw(|dice| (dice.between(Duration::ZERO, PAUSE_MOST), dice.chance(500)));
    tokio::time::sleep(pause).await;
    let Some(export) = begin(&cluster, &table).await? else { return Ok(()) };
    let exported = ended(&cluster, Operation::DescribeExport, json!({"ExportArn": export})).await?;
    if exported["FailureMessage"].as_str().is_some_and(|why| why.contains(FELL_BEHIND)) {
        return Ok(());
    }
    let manifest = exported["ExportManifest"].as_str().ok_or_else(|| format!("an export has failed: {exported}"))?;
    let data = json!({"S3Bucket": BUCKET, "S3KeyPrefix": manifest.replace("manifest-summary.json", "data/")});
    if is_bulk {
        put_in_bulk(&cluster, data).await?
    } else {
        import(&cluster, data, RETURNED).await?
    }
    let returned = scan(&cluster, RETURNED).await?;
    if exported["ItemCount"] != returned.len() {
        return Err(format!("{} items have come back from {exported}", returned.len()));
    }
    if is_made(&cluster, RESTORED).await?
        && let Some(item) = scan(&cluster, RESTORED).await?.symmetric_difference(&returned).next()
    {
        return Err(format!("of a restore and an export of one moment only one has {item}"));
    }
    Ok(())
}

/// Begins the restore and the export of the latest moment, and gives the export's ARN.
async fn begin(cluster: &Cluster, table: &str) -> Result<Option<Json>, String> {
    let enable = json!({"TableName": table, "PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": true}});
    let recovery = done(cluster, Operation::UpdateContinuousBackups, enable).await?;
    let at = &recovery["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]["LatestRestorableDateTime"];
    let described = done(cluster, Operation::DescribeTable, json!({"TableName": table})).await?;
    let restore = json!({"SourceTableName": table, "TargetTableName": RESTORED, "RestoreDateTime": at});
    answer(cluster, Operation::RestoreTableToPointInTime, restore).await?;
    let export =
        json!({"TableArn": described["Table"]["TableArn"], "S3Bucket": BUCKET, "ExportTime": at, "ClientToken": "out"});
    let begun = answer(cluster, Operation::ExportTableToPointInTime, export).await?;
    let is_moment_gone =
        begun["__type"].as_str().is_some_and(|kind| MOMENT_GONE.iter().any(|gone| kind.ends_with(gone)));
    match begun["ExportDescription"].get("ExportArn") {
        None if !is_moment_gone => Err(format!("an export is refused: {begun}")),
        export => Ok(export.cloned()),
    }
}

/// Imports the data files of an export into a new table.
pub(crate) async fn import(cluster: &Cluster, data: Json, table: &str) -> Result<(), String> {
    let import = json!({
        "S3BucketSource": data, "InputFormat": "DYNAMODB_JSON", "InputCompressionType": "GZIP", "ClientToken": table,
        "TableCreationParameters": create_table(table, Shape::GloballyIndexed),
    });
    let begun = until(cluster, (Operation::ImportTable, import), |status, said| {
        (status == 200 || said.to_string().contains("#ResourceInUseException")).then(|| said.clone())
    });
    let arn = match begun.await?["ImportTableDescription"].get("ImportArn") {
        Some(arn) => arn.clone(),
        // An attempt whose response was lost has ended, and as in DynamoDB its token has ended with it.
        None => find_import(cluster, table).await?,
    };
    let job = json!({"ImportArn": arn});
    let import = ended(cluster, Operation::DescribeImport, job).await?;
    if import["ImportStatus"] == "COMPLETED" { Ok(()) } else { Err(format!("an import has failed: {import}")) }
}

/// The ARN of the latest import into a table.
async fn find_import(cluster: &Cluster, table: &str) -> Result<Json, String> {
    let described = done(cluster, Operation::DescribeTable, json!({"TableName": table})).await?;
    let list = json!({"TableArn": described["Table"]["TableArn"]});
    until(cluster, (Operation::ListImports, list), |_, said| said["ImportSummaryList"][0].get("ImportArn").cloned())
        .await
}

async fn put_in_bulk(cluster: &Cluster, mut data: Json) -> Result<(), String> {
    answer(cluster, Operation::CreateTable, create_table(RETURNED, Shape::GloballyIndexed)).await?;
    is_made(cluster, RETURNED).await?;
    (data["InputFormat"], data["InputCompressionType"]) = (json!("DYNAMODB_JSON"), json!("GZIP"));
    let puts = json!({
        "TableName": RETURNED, "InputS3Configuration": data, "MaxWriteRequestUnits": 1_024, "ClientToken": "in",
        "OutputS3Configuration": {"S3Bucket": BUCKET, "S3KeyPrefix": "reports", "OutputType": ["ERROR"]},
    });
    let begun = done(cluster, Operation::StartBulkPutItems, puts).await?;
    let job = json!({"BulkOperationArn": begun["BulkOperationDescription"]["BulkOperationArn"]});
    let puts = ended(cluster, Operation::DescribeBulkOperation, job).await?;
    if puts["BulkOperationStatus"] == "COMPLETED" { Ok(()) } else { Err(format!("bulk puts have failed: {puts}")) }
}

/// The answer or the refusal. What is refused may have been done by an attempt whose answer was lost.
pub(crate) async fn answer(cluster: &Cluster, operation: Operation, body: Json) -> Result<Json, String> {
    let is_final = |status, said: &Json| status < 500 && !said.to_string().contains("ContinuousBackupsUnavailable");
    until(cluster, (operation, body), |status, said| is_final(status, said).then(|| said.clone())).await
}

/// The description of a job, once it has ended.
pub(crate) async fn ended(cluster: &Cluster, describe: Operation, job: Json) -> Result<Json, String> {
    until(cluster, (describe, job), |_, said| ended_job(said).cloned()).await
}

/// Waits until the table is ACTIVE, or not there.
pub(crate) async fn is_made(cluster: &Cluster, table: &str) -> Result<bool, String> {
    let is_settled = |status, said: &Json| match status {
        200 => (said["Table"]["TableStatus"] == "ACTIVE").then_some(true),
        _ => (status < 500).then_some(false),
    };
    until(cluster, (Operation::DescribeTable, json!({"TableName": table})), is_settled).await
}

//! Scenarios that restore a table into partitions whose boundaries lie within the files of its backup.

use super::fixture::{ArchiveFixture, KEYS, StepResult, ensure, small_settings, with_custom_fixture, with_fixture};
use crate::scenarios::{
    ScenarioResult,
    api_client::{attributes, create_test_table, keys, number, request_ok},
    context::{LONG_TIMEOUT, TABLE_NODES},
};
use serde_json::json;
use stator_assembly::AllSettings;
use stator_backup_service::Settings;
use stator_catalog::{
    archive::{RestoreSource, restored_spec},
    loading::Layout,
};
use stator_commands::archive::DescribeArchive;
use stator_dynamodb_model::api::Operation as Api;
use stator_item::{KeyPart, Token};

const SOURCE: &str = "upper";
const TARGET: &str = "repartitioned";
/// No source table has a multiple of this many partitions.
const PARTITIONS: u64 = 7;

/// Returns settings with one base snapshot file for each partition, and one item in each batch.
fn settings() -> Settings {
    Settings { file_bytes: 1 << 20, batch_bytes: 1, ..small_settings() }
}

/// Backs up a table with a global index. Its items are in the upper half of the tokens, so that the first restored
/// partition is empty and has nothing to send to the index.
async fn back_up(fixture: &mut ArchiveFixture<'_>) -> StepResult {
    let table = json!({
        "TableName": SOURCE, "KeySchema": keys(&["pk"]), "AttributeDefinitions": attributes(&[("pk", "S"), ("n", "N")]),
        "GlobalSecondaryIndexes": [
            {"IndexName": "global", "KeySchema": keys(&["n"]), "Projection": {"ProjectionType": "ALL"}},
        ],
    });
    create_test_table(fixture.ctx, table).await;
    let is_upper = |pk: &String| Token::of(&KeyPart::String(pk.clone())).0 > u64::MAX / 2;
    for (n, pk) in (0..KEYS).zip((0..u32::MAX).map(|key| format!("key {key}")).filter(is_upper)) {
        let put = json!({"TableName": SOURCE, "Item": {"pk": {"S": pk}, "n": number(n)}});
        request_ok(fixture.ctx, Api::PutItem, put).await;
    }
    let backup = request_ok(fixture.ctx, Api::CreateBackup, json!({"TableName": SOURCE, "BackupName": SOURCE})).await;
    fixture.wait_available(backup["BackupDetails"]["BackupArn"].as_str().unwrap_or_default()).await.map(drop)
}

/// Restores the backup, and checks that the table and its index are complete as soon as the restore has ended.
async fn restore(fixture: &ArchiveFixture<'_>) -> StepResult {
    let node = fixture.ctx.cluster.node(TABLE_NODES[0]).ok_or("the first node is down")?;
    let backup = fixture.catalog().archive.backups.values().next().cloned().ok_or("there is no backup")?;
    let at_ms = backup.point_in_time.map_or(0, |point| point.at_ms);
    let (archive, spec) = (fixture.stores.open(TABLE_NODES[0], &node), restored_spec(&backup.table, TARGET));
    let layout = Layout { partitions_min: PARTITIONS, ..Layout::default() };
    let started = archive.restore((RestoreSource::Backup(backup.id), SOURCE), at_ms, (spec, layout)).await;
    let table = started.map_err(|error| error.to_string())?.0.id;
    fixture.wait_until("the end of the restore", |fixture| fixture.catalog().archive.restore(table).is_none()).await?;
    let (catalog, client) = (fixture.catalog(), node.partition_client());
    ensure(catalog.archive.restores.is_empty(), || format!("the restore failed: {:?}", catalog.archive.restores))?;
    let statuses = client.ask_all((&catalog, table), &DescribeArchive, node.deadline(LONG_TIMEOUT)).await;
    let is_indexed = statuses.iter().all(|status| status.as_ref().is_ok_and(|status| status.are_indexes_caught_up));
    ensure(is_indexed, || format!("the restore ended before its index had caught up: {statuses:?}"))?;
    fixture.check_contents(TARGET, &[&fixture.read(SOURCE).await?]).await
}

pub(crate) fn repartitioned_build(seed: u64) -> ScenarioResult {
    with_fixture(seed, settings(), async |fixture| {
        back_up(fixture).await?;
        restore(fixture).await
    })
}

pub(crate) fn overloaded_restore(seed: u64) -> ScenarioResult {
    // A restore through the Raft log sends several batches at once, of which this queue accepts only one.
    let mut all = AllSettings::default();
    all.replica.mailbox_commands_max = 1;
    all.cluster.loads_through_log = true;
    with_custom_fixture(seed, all, settings(), async |fixture| {
        back_up(fixture).await?;
        restore(fixture).await
    })
}

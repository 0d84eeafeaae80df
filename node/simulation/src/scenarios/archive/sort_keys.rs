//! Restores of a table whose partition key is split by sort key.

use super::fixture::{ArchiveFixture, KEYS, StepResult, ensure, small_settings, with_fixture};
use crate::{
    resize::{merge_at, split_at},
    scenarios::{
        ScenarioResult,
        api_client::{attributes, create_test_table, keys},
        context::ScenarioContext,
        sort_keys::{HASH, position},
    },
};
use serde_json::json;
use stator_workloads::{Item, Operation, backup_wire::BackupCall};

/// Replaces the fixture's table by an empty one with a sort key.
async fn replace_table(fixture: &mut ArchiveFixture<'_>) -> StepResult {
    let name = ScenarioContext::TABLE;
    fixture.ask(Operation::DeleteTable { table: name.to_owned() }).await?;
    fixture.wait_until("the deletion of the table", |fixture| fixture.catalog().table(name).is_none()).await?;
    let types = attributes(&[("pk", "S"), ("sk", "N")]);
    let table = json!({"TableName": name, "KeySchema": keys(&["pk", "sk"]), "AttributeDefinitions": types});
    create_test_table(fixture.ctx, table).await;
    fixture.items.clear();
    Ok(())
}

/// Writes every `round`th item, and deletes some of them instead.
async fn write(fixture: &mut ArchiveFixture<'_>, round: i64) -> StepResult {
    for sort_key in (0..KEYS).filter(|sort_key| sort_key % round == 0) {
        let table = ScenarioContext::TABLE.to_owned();
        let key = Item::from([("pk".to_owned(), HASH.to_owned().into()), ("sk".to_owned(), sort_key.into())]);
        fixture.items.retain(|item| item["sk"] != key["sk"]);
        if (sort_key + round) % 7 == 0 {
            fixture.ask(Operation::Delete { table, key, condition: None }).await?;
        } else {
            let item: Item = key.into_iter().chain([("n".to_owned(), round.into())]).collect();
            fixture.items.insert(item.clone());
            fixture.ask(Operation::Put { table, item, condition: None }).await?;
        }
    }
    Ok(())
}

async fn resize(fixture: &ArchiveFixture<'_>, is_split: bool, sort_key: u64) -> StepResult {
    let (cluster, table, cut) = (&fixture.ctx.cluster, fixture.ctx.table, position(sort_key));
    let is_done = if is_split { split_at(cluster, table, cut).await } else { merge_at(cluster, table, cut).await };
    ensure(is_done, || format!("timed out resizing at the sort key {sort_key}"))
}

pub(crate) fn restores(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        replace_table(fixture).await?;
        write(fixture, 1).await?;
        resize(fixture, true, 8).await?;
        resize(fixture, true, 16).await?;
        fixture.enable_pitr().await?;
        let mut points = vec![fixture.point_in_time().await];
        // The second merge joins partitions that descend from different base snapshots.
        for (round, (is_split, sort_key)) in (2..).zip([(true, 12), (false, 8), (false, 8), (true, 20)]) {
            write(fixture, round).await?;
            resize(fixture, is_split, sort_key).await?;
            write(fixture, round + 1).await?;
            points.push(fixture.point_in_time().await);
        }
        let (backup, _) = fixture.backup(BackupCall::Create).await?;
        points.push((fixture.wait_available(&backup).await?, fixture.items.clone()));
        for (source, expected) in &points {
            fixture.check_restore(source, expected).await?;
        }
        Ok(())
    })
}

//! Backup scenarios: wrong clocks on all nodes, a copy of the cluster that holds the lease on the backup archive, and
//! one hot partition.

use super::{
    backup_operation,
    fixture::{ArchiveFixture, KEYS, ensure, ensure_eq, small_settings, with_fixture},
};
use crate::scenarios::{
    ScenarioResult,
    api_client::request_ok,
    context::{ScenarioContext, TABLE_NODES},
};
use serde_json::json;
use stator_backup_model::archive::layout::LEASE;
use stator_backup_service::Settings;
use stator_catalog::archive::DAY_MS;
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::Objects;
use stator_workloads::{
    Operation,
    backup_wire::{BackupAnswer, BackupCall, RestoreSource},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the keys of all objects in the backup archive, except the object that holds the archive's lease.
fn files(fixture: &ArchiveFixture<'_>) -> BTreeSet<String> {
    fixture.stores.archive.contents().into_keys().filter(|key| key != LEASE).collect()
}

/// Sets all clocks ahead for a few writes and then corrects them. Each restore must be exact or be refused.
pub(crate) fn clocks_ahead(seed: u64) -> ScenarioResult {
    const AHEAD_MS: i64 = 60_000;
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let before = fixture.point_in_time().await;
        fixture.write(1).await?;
        sleep(3 * SECOND).await;
        fixture.restart_all(AHEAD_MS).await?;
        fixture.write(KEYS / 2).await?;
        let (while_ahead, _) = fixture.point_in_time().await;
        sleep(8 * SECOND).await;
        fixture.restart_all(-AHEAD_MS).await?;
        fixture.write(KEYS / 2).await?;
        let (corrected, _) = fixture.point_in_time().await;
        let are_refused = async |fixture: &ArchiveFixture<'_>| {
            for source in [while_ahead.clone(), corrected.clone()] {
                let answer = fixture.call(BackupCall::Restore { source, target: fixture.target() }).await?;
                ensure_eq("response to a restore to a time with clock skew", answer, BackupAnswer::ClockSkew)?;
            }
            Ok::<(), String>(())
        };
        are_refused(fixture).await?;
        let (_, latest_ms) = fixture.window().await?;
        ensure(fixture.catalog().archive_clocks.skew_at(fixture.ctx.table, latest_ms).is_none(), || {
            "the latest restorable time cannot be restored".to_owned()
        })?;
        fixture.check_restore(&before.0, &before.1).await?;
        fixture.check_restore(&RestoreSource::Latest, &fixture.items).await?;

        let is_over = |fixture: &ArchiveFixture<'_>| {
            fixture
                .catalog()
                .archive_clocks
                .skews_of(fixture.ctx.table)
                .iter()
                .all(|skew| !skew.is_open && skew.is_stored)
        };
        fixture.wait_until("the end of the clock skew", is_over).await?;
        ensure(files(fixture).iter().any(|key| key.contains("/skew-")), || {
            "the archive has no marker for the clock skew".to_owned()
        })?;
        let (after, expected) = fixture.point_in_time().await;
        fixture.write(KEYS / 2).await?;
        are_refused(fixture).await?;
        fixture.check_restore(&after, &expected).await
    })
}

/// Restarts all nodes with clocks that are 40 days ahead. The last backup of a deleted table must expire only if the
/// clocks stay ahead.
pub(crate) fn start_far_ahead(seed: u64) -> ScenarioResult {
    const AHEAD_MS: i64 = 40 * DAY_MS as i64;
    with_fixture(seed, Settings { clock_jump_wait_max: 20 * SECOND, ..small_settings() }, async |fixture| {
        fixture.enable_pitr().await?;
        fixture.ask(Operation::DeleteTable { table: ScenarioContext::TABLE.to_owned() }).await?;
        fixture
            .wait_until("the deletion of the table", |fixture| {
                fixture.catalog().table(ScenarioContext::TABLE).is_none()
            })
            .await?;
        let backup = fixture.wait_available(&fixture.backup(BackupCall::List).await?.0).await?;
        fixture.restart_all(AHEAD_MS).await?;
        sleep(12 * SECOND).await;
        fixture.restart_all(-AHEAD_MS).await?;
        fixture.check_restore(&backup, &fixture.items).await?;
        fixture.restart_all(AHEAD_MS).await?;
        fixture.wait_until("the backup to expire", |fixture| fixture.catalog().archive.chains.is_empty()).await
    })
}

/// Another cluster holds the lease on the backup archive. Meanwhile this cluster has changes to upload and a backup to
/// delete, and its clocks jump. No archive file may change until the other cluster stops.
pub(crate) fn lease_held_by_cluster_copy(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        fixture.wait_available(&arn).await?;
        let archive = fixture.stores.archive.clone();
        let other = tokio::spawn(async move {
            for renewal in 0_u64.. {
                let lease = json!({"sessions": [0], "renewal": renewal, "duration_ms": 4_000});
                archive.put(LEASE, lease.to_string().into()).await.expect("the in-memory store accepts writes");
                sleep(SECOND / 3).await;
            }
        });
        sleep(5 * SECOND).await;
        let before = files(fixture);
        fixture.write(KEYS / 2).await?;
        fixture.call(BackupCall::Delete { arn }).await?;
        fixture.restart_all(3_600_000).await?;
        sleep(15 * SECOND).await;
        for node in TABLE_NODES {
            let answer = format!("{:?}", fixture.ask_through(node, &backup_operation(BackupCall::Create)).await);
            ensure(answer.contains("holds the lease"), || {
                format!("node {node} did not refuse CreateBackup because of the lease: {answer}")
            })?;
        }
        ensure_eq("files in the archive", files(fixture), before)?;
        other.abort();
        fixture
            .wait_until("the deletion of the backup", |fixture| fixture.catalog().archive.backups.is_empty())
            .await?;
        fixture.check_restore(&RestoreSource::Latest, &fixture.items).await
    })
}

/// Checks that a new base snapshot is taken only when the uploaded changes are larger than the whole table, not just
/// than one hot partition, and only after the current backup chain has reached its minimum age.
pub(crate) fn hot_partition(seed: u64) -> ScenarioResult {
    const MIN_AGE: Duration = Duration::from_secs(20);
    with_fixture(seed, Settings { chain_bytes_min: 0, chain_age_min: MIN_AGE, ..small_settings() }, async |fixture| {
        let put = async |fixture: &ArchiveFixture<'_>, is_hot: bool, number: usize, bytes: usize| {
            let (pk, text) = (fixture.ctx.pk(KEYS as usize, is_hot), format!("{number} {}", "x".repeat(bytes)));
            let item = json!({"pk": {"S": pk}, "text": {"S": text}});
            request_ok(fixture.ctx, Api::PutItem, json!({"TableName": ScenarioContext::TABLE, "Item": item})).await;
        };
        put(fixture, false, 0, 20_000).await;
        fixture.enable_pitr().await?;
        sleep(MIN_AGE).await;
        // Each write adds 2 KB to the changes that are uploaded to the backup archive.
        for (writes, chains) in [(5, 1), (15, 2), (20, 2)] {
            for number in 0..writes {
                put(fixture, true, number, 1_000).await;
            }
            sleep(4 * SECOND).await;
            ensure_eq("chains", fixture.chains().len(), chains)?;
        }
        Ok(())
    })
}

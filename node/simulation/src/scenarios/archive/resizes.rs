//! Scenarios in which partitions split and merge while their table is archived.

use super::{
    RESUME_WAIT,
    fixture::{ArchiveFixture, Items, KEYS, StepResult, ensure, ensure_eq, small_settings, with_fixture},
    segments::{ChainFiles, end_all_chains},
};
use crate::{
    network::RequestPhase,
    scenarios::{ScenarioResult, api_client::request_ok, context::ScenarioContext},
    stores::StoreFault,
};
use serde_json::json;
use stator_backup_model::archive::{LogEnd, PartitionRange, layout::LEASE};
use stator_backup_service::{RestoreTarget, Settings, has_diverged};
use stator_catalog::resize::Resizes;
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::{Objects, Service};
use stator_item::{PartitionId, Token};
use stator_workloads::{
    Item, Operation,
    backup_wire::{BackupCall, RestoreSource},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
/// The number of tokens in a quarter of the table. The table starts with two halves.
pub(super) const QUARTER: u64 = 1 << 62;

pub(super) async fn split(fixture: &ArchiveFixture<'_>, token: u64) -> StepResult {
    ensure(fixture.ctx.split(fixture.ctx.table, Token(token)).await, || format!("token {token} was not split"))
}

pub(super) async fn merge(fixture: &ArchiveFixture<'_>, token: u64) -> StepResult {
    ensure(fixture.ctx.merge(fixture.ctx.table, Token(token)).await, || format!("token {token} was not merged"))
}

fn first_partition(fixture: &ArchiveFixture<'_>) -> PartitionId {
    fixture.catalog().routing().partition(fixture.ctx.table, Token(0).start()).expect("each token has a partition").id
}

async fn wait_until_retired_are_deleted(fixture: &ArchiveFixture<'_>) -> StepResult {
    let are_deleted = |fixture: &ArchiveFixture<'_>| Resizes(&fixture.catalog()).all_retired().len() == 0;
    fixture.wait_until("the deletion of the retired partitions", are_deleted).await
}

/// Makes the uploads of the first partition fail, overwrites all items, and splits that partition.
async fn split_with_backlog(fixture: &mut ArchiveFixture<'_>) -> StepResult {
    let log = format!("/{}/log-", first_partition(fixture).0);
    fixture
        .stores
        .inject_faults(move |call| (call.is_write && call.key.contains(&log)).then_some(StoreFault::Unavailable));
    fixture.write(KEYS).await?;
    split(fixture, 0).await
}

/// Returns the latest time that the files alone can restore.
async fn latest_in_files(fixture: &ArchiveFixture<'_>) -> StepResult<u64> {
    let found = ChainFiles::of(fixture).store.find(ScenarioContext::TABLE, &RestoreTarget::Latest, None).await;
    found.map(|(_, at_ms)| at_ms).map_err(|error| error.to_string())
}

pub(crate) fn restores(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let mut points: Vec<(RestoreSource, Items)> = Vec::new();
        // The first merge joins partitions that descend from different base snapshots.
        for (is_split, token) in [(true, 0), (false, QUARTER), (true, QUARTER), (false, 0)] {
            fixture.write(KEYS / 2).await?;
            points.push(fixture.point_in_time().await);
            let resize = async { if is_split { split(fixture, token).await } else { merge(fixture, token).await } };
            let backup = async {
                sleep(fixture.ctx.cluster.world.with_rng(|rng| rng.between(Duration::ZERO, SECOND / 10))).await;
                fixture.backup(BackupCall::Create).await
            };
            let (resized, backup, during) = tokio::join!(resize, backup, fixture.point_in_time());
            resized?;
            let expected = fixture.items.clone();
            fixture.write(KEYS / 3).await?;
            points.extend([during, (fixture.wait_available(&backup?.0).await?, expected)]);
        }
        let written_ms = fixture.now_ms();
        fixture.write(1).await?;
        // This change of the description makes the cluster write the chain's manifest again.
        let protect = json!({"TableName": ScenarioContext::TABLE, "DeletionProtectionEnabled": true});
        request_ok(fixture.ctx, Api::UpdateTable, protect).await;
        wait_until_retired_are_deleted(fixture).await?;
        sleep(3 * SECOND).await;
        let latest_ms = latest_in_files(fixture).await?;
        ensure(latest_ms >= written_ms, || format!("the files reach {latest_ms}, but not {written_ms}"))?;
        fixture.restart_all(0).await?;
        points.push((RestoreSource::Latest, fixture.items.clone()));
        for (source, expected) in &points {
            fixture.check_restore(source, expected).await?;
        }
        ensure_eq("number of chains", fixture.chains().len(), 1)
    })
}

pub(crate) fn predecessor_behind(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        split_with_backlog(fixture).await?;
        let split_ms = fixture.now_ms();
        let before = fixture.point_in_time().await;
        fixture.write(KEYS / 2).await?;
        merge(fixture, QUARTER).await?;
        fixture.write(KEYS / 2).await?;
        let name = fixture.start_restore(&RestoreSource::Latest).await?;
        sleep(5 * SECOND).await;
        let (_, latest_ms) = fixture.window().await?;
        ensure(latest_ms < split_ms, || format!("changes before {split_ms} are not archived, yet {latest_ms} is"))?;
        latest_in_files(fixture).await?;
        fixture.restart_all(0).await?;
        // The markers land late, and their writers get errors.
        fixture.stores.inject_faults(|call| call.key.contains("/retired-").then_some(StoreFault::Late));
        sleep(5 * SECOND).await;
        fixture.restart_all(0).await?;
        fixture.stores.heal();
        fixture.check_contents(&name, &[&fixture.items]).await?;
        fixture.check_restore(&before.0, &before.1).await?;

        // A chain that ends must release a retired partition that it has not archived.
        split_with_backlog(fixture).await?;
        fixture.call(BackupCall::Recovery { enabled: false }).await?;
        wait_until_retired_are_deleted(fixture).await?;
        fixture.stores.heal();

        // The final backup of a deleted table must wait for it.
        fixture.enable_pitr().await?;
        split_with_backlog(fixture).await?;
        fixture.ask(Operation::DeleteTable { table: ScenarioContext::TABLE.to_owned() }).await?;
        sleep(5 * SECOND).await;
        fixture.stores.heal();
        let (arn, _) = fixture.backup(BackupCall::List).await?;
        let backup = fixture.wait_available(&arn).await?;
        fixture.check_restore(&backup, &fixture.items).await
    })
}

pub(crate) fn chain_start(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.stores.inject_faults(|call| call.key.contains("/copy-").then_some(StoreFault::Unavailable));
        // A paused follower keeps the split from finishing while the chain is requested.
        let controller = fixture.controller().await?;
        fixture.ctx.make_leader(first_partition(fixture), controller).await;
        let follower = fixture.ctx.others(controller)[0];
        fixture.pause_node(follower);
        let enable = async {
            fixture.wait_until("a plan", |fixture| Resizes(&fixture.catalog()).has_plan(fixture.ctx.table)).await?;
            let resume = async {
                sleep(SECOND / 2).await;
                fixture.ctx.cluster.resume(follower);
            };
            tokio::join!(fixture.call(BackupCall::Recovery { enabled: true }), resume).0
        };
        tokio::try_join!(split(fixture, 0), enable)?;
        fixture.avoided = None;

        // This split can begin only once the base snapshot is complete.
        let heal = async {
            sleep(5 * SECOND).await;
            fixture.stores.heal();
        };
        tokio::join!(fixture.ctx.split(fixture.ctx.table, Token(0)), heal);
        fixture.enable_pitr().await?;
        fixture.write(KEYS / 2).await?;
        fixture.check_restore(&RestoreSource::Latest, &fixture.items).await
    })
}

pub(crate) fn split_at_barrier(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings::default(), async |fixture| {
        fixture.enable_pitr().await?;
        // The new node has no replica of the table, so it sends every command of its transactions over the network.
        let coordinator = fixture.ctx.cluster.add(1.0).await?;
        let pks = [true, false].map(|is_beside| fixture.ctx.pk(KEYS as usize, is_beside));
        let pks = [pks[0].as_str(), pks[1].as_str()];
        fixture.ctx.ask(coordinator, Api::TransactGetItems, ScenarioContext::get_all(&pks), RESUME_WAIT).await;
        // Pause the coordinator when one partition has an intent and the other has committed.
        let (world, handled) = (fixture.ctx.cluster.world.clone(), AtomicUsize::new(0));
        fixture.ctx.cluster.network.observe(Some(Arc::new(move |from, _, service, phase| {
            if (from, service, phase) == (coordinator, Service::Forward, RequestPhase::Handled)
                && handled.fetch_add(1, Ordering::Relaxed) == 1
            {
                world.incarnation(coordinator).inspect(|life| life.pause());
            }
        })));
        fixture.ctx.start_request(coordinator, Api::TransactWriteItems, ScenarioContext::put_all(&pks, 1));
        sleep(SECOND / 10).await;
        let name = fixture.start_restore(&RestoreSource::Latest).await?;
        tokio::try_join!(split(fixture, 0), split(fixture, u64::MAX))?;
        fixture.ctx.cluster.network.observe(None);
        fixture.ctx.cluster.resume(coordinator);
        let without = fixture.items.clone();
        fixture.items.extend(pks.map(|pk| Item::from([("pk".to_owned(), pk.into()), ("n".to_owned(), 1.into())])));
        fixture.check_contents(&name, &[&fixture.items, &without]).await
    })
}

/// Replaces the lease file with an older one, so that the nodes check the archive for lost files.
async fn suggest_rollback(fixture: &ArchiveFixture<'_>) -> StepResult {
    let old = fixture.stores.archive.contents().remove(LEASE).ok_or("the archive has no lease")?;
    sleep(3 * SECOND).await;
    // The leader may renew the lease from a copy that it has just read, so repeat the rollback.
    for _ in 0..3 {
        fixture.stores.archive.put(LEASE, old.clone()).await.map_err(|error| error.to_string())?;
        sleep(SECOND + SECOND / 3).await;
    }
    Ok(())
}

pub(crate) fn other_histories(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let files = ChainFiles::of(fixture);
        split(fixture, u64::MAX).await?;
        split_with_backlog(fixture).await?;
        suggest_rollback(fixture).await?;
        fixture.stores.heal();
        wait_until_retired_are_deleted(fixture).await?;
        suggest_rollback(fixture).await?;
        ensure_eq("failure of an intact chain", &fixture.chains()[0].failure, &None)?;

        let markers = files.store.list(&files.folder.log_end_prefix()).await.map_err(|error| error.to_string())?;
        fixture.stores.archive.delete(&markers[0].key).await.map_err(|error| error.to_string())?;
        ensure(latest_in_files(fixture).await.is_err(), || "the loss of a marker is not reported".to_owned())?;
        suggest_rollback(fixture).await?;
        fixture.wait_until("a broken chain", |fixture| fixture.chains()[0].failure.is_some()).await?;
        end_all_chains(fixture).await?;

        // A copy of the cluster has split an idle partition, so no segment differs from this cluster's log.
        fixture.enable_pitr().await?;
        sleep(3 * SECOND).await;
        let (files, partition) = (ChainFiles::of(fixture), first_partition(fixture));
        let last = files.segments(partition).await.pop().ok_or("the partition has no segment")?;
        let successor = PartitionRange { partition: partition.0 + 100, first_token: 0, last_token: u64::MAX };
        let (up_to, barrier_ms) = (last.up_to, last.resolved_ms);
        let end = LogEnd { partition: partition.0, up_to, barrier_ms, successors: vec![successor] };
        let marker = files.folder.log_end_prefix() + &end.name();
        fixture.stores.archive.put(&marker, Default::default()).await.map_err(|error| error.to_string())?;
        fixture.restart_all(0).await?;
        fixture.wait_until("a diverged chain", |fixture| has_diverged(&fixture.chains()[0])).await?;
        end_all_chains(fixture).await?;
        files.delete_remaining(fixture).await
    })
}

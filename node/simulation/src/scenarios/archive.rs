//! Scenarios for backups and restores: object store failures, nodes that crash or pause, and backup chains that end.

pub(super) mod builds;
mod chains;
pub(super) mod files;
mod fixture;
pub(super) mod repartitioning;
pub(super) mod resizes;
pub(super) mod safeguards;
mod segments;
pub(super) mod sort_keys;
pub(super) mod stored_files;

pub(super) use chains::{
    chain_end_during_outage, compaction, quota, restore_at_roll_over, retention, roll_over, scheduled_backups,
};
pub(super) use files::{crash_during_bulk_puts, crash_during_export, crash_during_import, failing_bucket};
pub(super) use segments::{chain_started_twice, forks, full_segment, segments, unknown_backup};

use super::{
    ScenarioResult,
    context::{ScenarioContext, TABLE_NODES},
};
use crate::{network::RequestPhase, stores::StoreFault};
use fixture::{
    ArchiveFixture, KEYS, StepResult, backup_operation, ensure, small_settings, with_custom_fixture, with_fixture,
};
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::Service;
use stator_item::NodeId;
use stator_workloads::{
    Answer, Item, Operation,
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, RestoreSource},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

/// Enough time for a node that resumes after a pause to finish any work that it had in progress.
const RESUME_WAIT: Duration = Duration::from_secs(5);

/// Uploads fail during a backup, one kind of file at a time: the base snapshot (from its third file on), the segments
/// of later changes, the backup chain's manifest and the backup's manifest. Every item is overwritten meanwhile, so the
/// rest of the base snapshot contains writes that the backup must exclude.
pub(super) fn failing_store(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        for (name, mut calls_to_skip) in [("/copy-", 2), ("/log-", 0), ("/chain.json", 0), ("/backup-", 0)] {
            let fault = [StoreFault::Unavailable, StoreFault::Stalled][(seed / 2 % 2) as usize];
            fixture.stores.inject_faults(move |call| {
                let is_hit = call.is_write && call.key.contains(name);
                calls_to_skip -= i32::from(is_hit);
                (is_hit && calls_to_skip < 0).then_some(fault)
            });
            let ((arn, _), expected) = (fixture.backup(BackupCall::Create).await?, fixture.items.clone());
            // Wait until the changes up to the backup's timestamp are uploaded, so that their last segment file
            // contains none of the following writes.
            sleep(Duration::from_secs(1)).await;
            fixture.write(KEYS).await?;
            sleep(Duration::from_secs(30)).await;
            let (_, status) = fixture.backup(BackupCall::Describe { arn: arn.clone() }).await?;
            ensure(status == BackupStatus::Creating, || {
                format!("a backup is {status:?} although {name} cannot be written")
            })?;
            fixture.stores.heal();
            let backup = fixture.wait_available(&arn).await?;
            fixture.check_restore(&backup, &expected).await?;
            fixture.call(BackupCall::Delete { arn }).await?;
            fixture.wait_until_idle().await?;
        }
        Ok(())
    })
}

/// A restore starts while only the uploads of the table's last partition fail.
pub(super) fn partition_behind(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let last = fixture.catalog().routing().partitions(fixture.ctx.table).map(|partition| partition.id).next_back();
        let log = format!("/{}/log-", last.ok_or("the table has no partitions")?.0);
        fixture
            .stores
            .inject_faults(move |call| (call.is_write && call.key.contains(&log)).then_some(StoreFault::Unavailable));
        fixture.write(KEYS).await?;
        let name = fixture.start_restore(&RestoreSource::Latest).await?;
        sleep(RESUME_WAIT).await;
        fixture.stores.heal();
        fixture.check_contents(&name, &[&fixture.items]).await
    })
}

/// A leader is paused with backup uploads in flight: first of the base snapshot, then of change segments. Its successor
/// uploads the same data and more. Then the old uploads complete, and the old leader resumes while it is isolated.
pub(super) fn deposed_uploader(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        let mut points = Vec::new();
        for name in ["/copy-", "/log-"] {
            let old = fixture.ctx.wait_stable("key 0").await.leader;
            // The previous step wrote an item that is missing from the fixture's expected items, so overwrite all
            // items.
            fixture.write(KEYS).await?;
            let is_hit = fixture.stall(old, name);
            fixture.call(BackupCall::Recovery { enabled: true }).await?;
            fixture.write(KEYS / 2).await?;
            fixture.wait_until("an upload", |_| is_hit.load(Ordering::Relaxed)).await?;
            points.push(fixture.point_in_time().await);
            fixture.pause_node(old);
            fixture.write(KEYS).await?;
            points.push(fixture.point_in_time().await);
            fixture.check_restore(&RestoreSource::Latest, &fixture.items).await?;
            fixture.ctx.isolate(old);
            fixture.resume_node(old).await;
            fixture.ctx.cluster.network.heal_all();
            sleep(RESUME_WAIT).await;
        }
        points.push(fixture.point_in_time().await);
        for (time, expected) in &points {
            fixture.check_restore(time, expected).await?;
        }
        Ok(())
    })
}

/// Crashes the node that runs a restore during the first sixth of the restore's duration, then during the second sixth,
/// and so on.
pub(super) fn crash_during_restore(seed: u64) -> ScenarioResult {
    const STEPS: u32 = 6;
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        fixture.write(KEYS / 2).await?;
        let name = fixture.start_restore(&RestoreSource::Latest).await?;
        let started = fixture.ctx.now();
        fixture.wait_until("the end of the restore", |fixture| fixture.catalog().archive.restores.is_empty()).await?;
        let step = (fixture.ctx.now() - started) / STEPS;
        fixture.check_contents(&name, &[&fixture.items]).await?;
        for steps in 0..STEPS {
            let restorer = fixture.controller().await?;
            fixture.write(2).await?;
            let (name, expected) = (fixture.start_restore(&RestoreSource::Latest).await?, fixture.items.clone());
            sleep(step * steps + fixture.ctx.cluster.world.with_rng(|rng| rng.between(Duration::ZERO, step))).await;
            fixture.ctx.cluster.crash(restorer);
            fixture.write(2).await?;
            fixture.check_contents(&name, &[&expected]).await?;
            fixture.ctx.cluster.start(restorer).await?;
            sleep(RESUME_WAIT).await;
        }
        Ok(())
    })
}

/// The node that restores a backup is paused while it reads the manifest, or the last file before it writes its first
/// items. Its successor finishes the restore, and clients write to the table and delete the backup. Then the paused
/// node resumes. The catalog leader writes the items through the Raft log.
pub(super) fn paused_restore(seed: u64) -> ScenarioResult {
    pause_restores(seed, true)
}

/// Like [`paused_restore`], but the paused node is building a partition from files.
pub(super) fn paused_builder(seed: u64) -> ScenarioResult {
    pause_restores(seed, false)
}

fn pause_restores(seed: u64, through_log: bool) -> ScenarioResult {
    let mut all = stator_assembly::AllSettings::default();
    all.cluster.loads_through_log = through_log;
    with_custom_fixture(seed, all, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        for name in ["/copy-", "/backup-"] {
            let (arn, _) = fixture.backup(BackupCall::Create).await?;
            let (backup, mut old) = (fixture.wait_available(&arn).await?, fixture.controller().await?);
            // Hold the restore back until the node to pause is known.
            fixture.stores.inject_faults(move |call| call.key.contains(name).then_some(StoreFault::Unavailable));
            let table = fixture.start_restore(&backup).await?;
            if !through_log {
                let catalog = fixture.catalog();
                let first = catalog.table(&table).and_then(|table| catalog.routing().partitions(table.id).next());
                old = first.ok_or("the restored table has no partition")?.members[0].node;
            }
            let is_hit = fixture.stall(old, name);
            fixture.wait_until("a read", |_| is_hit.load(Ordering::Relaxed)).await?;
            fixture.pause_node(old);
            for item in fixture.read(&table).await? {
                let key: Item = item.into_iter().filter(|(name, _)| name == "pk").collect();
                fixture.ask(Operation::Delete { table: table.clone(), key, condition: None }).await?;
            }
            fixture.call(BackupCall::Delete { arn }).await?;
            fixture.wait_until("the backup's deletion", |fixture| fixture.catalog().archive.backups.is_empty()).await?;
            fixture.resume_node(old).await;
            fixture.check_contents(&table, &[&Default::default()]).await?;
            fixture.wait_until_idle().await?;
        }
        Ok(())
    })
}

/// A table with point-in-time recovery is written and deleted during an object store outage, and all nodes lose power.
pub(super) fn delete_during_outage(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        fixture.stores.inject_faults(|_| Some(StoreFault::Unavailable));
        fixture.write(KEYS).await?;
        fixture.ask(Operation::DeleteTable { table: ScenarioContext::TABLE.to_owned() }).await?;
        sleep(Duration::from_secs(15)).await;
        fixture.restart_all(0).await?;
        sleep(Duration::from_secs(15)).await;
        let (arn, status) = fixture.backup(BackupCall::List).await?;
        ensure(status == BackupStatus::Creating, || format!("a backup is {status:?} during a store outage"))?;
        fixture.stores.heal();
        fixture
            .wait_until("the table's deletion", |fixture| fixture.catalog().table(ScenarioContext::TABLE).is_none())
            .await?;
        let backup = fixture.wait_available(&arn).await?;
        fixture.check_restore(&backup, &fixture.items).await
    })
}

/// A node whose clock is slightly ahead gets a request to restore a table to the latest restorable time. Uploads to the
/// archive are blocked until some later writes have completed.
pub(super) fn barrier_ahead(seed: u64) -> ScenarioResult {
    with_fixture(seed, stator_backup_service::Settings::default(), async |fixture| {
        fixture.enable_pitr().await?;
        for ahead in TABLE_NODES {
            fixture.stores.inject_faults(|call| call.is_write.then_some(StoreFault::Unavailable));
            fixture.ctx.cluster.jump(ahead, 200);
            let (target, expected) = (fixture.target(), fixture.items.clone());
            let restore =
                backup_operation(BackupCall::Restore { source: RestoreSource::Latest, target: target.clone() });
            let answer = fixture.ask_through(ahead, &restore).await;
            ensure(matches!(answer, Ok(Answer::Backups(BackupAnswer::Restoring { .. }))), || format!("{answer:?}"))?;
            fixture.ctx.cluster.reset_clocks();
            fixture.write(KEYS / 2).await?;
            fixture.stores.heal();
            fixture.check_contents(&target, &[&expected]).await?;
        }
        Ok(())
    })
}

/// A transaction's coordinator is paused, either after one partition has prepared or after the other has recorded the
/// decision. Meanwhile a restore fixes its cut-off timestamp (a backup barrier) on the table, and other items are
/// written.
pub(super) fn barrier_in_transaction(seed: u64) -> ScenarioResult {
    with_fixture(seed, stator_backup_service::Settings::default(), async |fixture| {
        fixture.enable_pitr().await?;
        // The new node has no replica of the table, so it sends every command of its transactions over the network.
        let coordinator = fixture.ctx.cluster.add(1.0).await?;
        for answers in [1, 2] {
            let pks = [true, false].map(|is_beside| fixture.ctx.pk(KEYS as usize + answers, is_beside));
            let pks = [pks[0].as_str(), pks[1].as_str()];
            // This read makes the transaction's coordinator learn which nodes lead the partitions.
            fixture.ctx.ask(coordinator, Api::TransactGetItems, ScenarioContext::get_all(&pks), RESUME_WAIT).await;
            let (world, handled) = (fixture.ctx.cluster.world.clone(), AtomicUsize::new(0));
            fixture.ctx.cluster.network.observe(Some(Arc::new(move |from, _, service, phase| {
                if (from, service, phase) == (coordinator, Service::Forward, RequestPhase::Handled)
                    && handled.fetch_add(1, Ordering::Relaxed) + 1 == answers
                {
                    world.incarnation(coordinator).inspect(|life| life.pause());
                }
            })));
            let pending =
                fixture.ctx.start_request(coordinator, Api::TransactWriteItems, ScenarioContext::put_all(&pks, 1));
            sleep(Duration::from_millis(100)).await;
            let (name, without) = (fixture.start_restore(&RestoreSource::Latest).await?, fixture.items.clone());
            fixture.write(KEYS / 2).await?;
            fixture.ctx.cluster.network.observe(None);
            fixture.ctx.cluster.resume(coordinator);
            let answer = fixture.ctx.await_response(pending.ok_or("the coordinator is down")?, RESUME_WAIT).await;
            ensure(matches!(answer, Some((200, _))), || format!("unexpected transaction response: {answer:?}"))?;
            let written = pks.map(|pk| Item::from([("pk".to_owned(), pk.into()), ("n".to_owned(), 1.into())]));
            fixture.items.extend(written.clone());
            fixture.check_contents(&name, &[&without.iter().cloned().chain(written).collect(), &without]).await?;
        }
        Ok(())
    })
}

/// A backup is created and point-in-time recovery is enabled while one node is isolated. That node must not answer from
/// its stale catalog.
pub(super) fn stale_catalog_archive(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        let controller = fixture.controller().await?;
        let behind = fixture.ctx.others(controller)[0];
        fixture.ctx.isolate(behind);
        fixture.avoided = Some(behind);
        fixture.write(KEYS / 2).await?;
        fixture.enable_pitr().await?;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        let restore = |source| BackupCall::Restore { source, target: "restored".to_owned() };
        let restores = [fixture.wait_available(&arn).await?, RestoreSource::Latest].map(restore);
        for call in [BackupCall::Describe { arn }, BackupCall::Window].into_iter().chain(restores) {
            let answer = fixture.ask_through(behind, &backup_operation(call.clone())).await;
            ensure(answer.is_err(), || format!("an isolated node answered {call:?} with {answer:?}"))?;
        }
        fixture.ctx.cluster.network.heal_all();
        Ok(())
    })
}

impl ArchiveFixture<'_> {
    /// Stalls a node's object store calls for keys that contain `name`. The returned flag is set once a call has been
    /// stalled.
    fn stall(&self, node: NodeId, name: &'static str) -> Arc<AtomicBool> {
        let is_hit = Arc::new(AtomicBool::new(false));
        let hit = is_hit.clone();
        self.stores.inject_faults(move |call| {
            let is_stalled = call.node == node && call.key.contains(name);
            hit.fetch_or(is_stalled, Ordering::Relaxed);
            is_stalled.then_some(StoreFault::Stalled)
        });
        is_hit
    }

    fn pause_node(&mut self, node: NodeId) {
        self.ctx.cluster.pause(node);
        self.avoided = Some(node);
    }

    /// Completes the node's stalled object store calls, then resumes the node.
    async fn resume_node(&mut self, node: NodeId) {
        self.stores.heal();
        sleep(Duration::from_millis(100)).await;
        self.ctx.cluster.resume(node);
        sleep(RESUME_WAIT).await;
        self.avoided = None;
    }

    /// Crashes all nodes, advances their clocks by `later_ms` milliseconds, and restarts them.
    async fn restart_all(&self, later_ms: i64) -> StepResult {
        let cluster = &self.ctx.cluster;
        TABLE_NODES.into_iter().for_each(|node| cluster.crash(node));
        for node in TABLE_NODES {
            cluster.jump(node, later_ms);
            cluster.launch(node)?;
        }
        self.wait_until("the restart", |_| TABLE_NODES.iter().all(|node| cluster.node(*node).is_some())).await
    }
}

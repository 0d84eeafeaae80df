//! Scenarios in which point-in-time recovery moves from one backup chain (a base snapshot and the changes after it) to
//! the next.

use super::{
    fixture::{
        ArchiveFixture, Items, KEYS, StepResult, ensure, ensure_eq, small_settings, with_custom_fixture, with_fixture,
    },
    resizes::{QUARTER, merge, split},
};
use crate::{
    archive::FELL_BEHIND,
    scenarios::{
        ScenarioResult,
        context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES},
    },
    stores::StoreFault,
};
use serde_json::json;
use stator_assembly::AllSettings;
use stator_backup_model::archive::Folder;
use stator_backup_service::Settings;
use stator_catalog::archive::{ArchiveChange, BackupState, ChainChange, ChainState, DAY_MS};
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::Objects;
use stator_workloads::{
    Answer,
    backup_wire::{BackupAnswer, BackupCall, RestoreSource},
};
use std::time::Duration;
use tokio::time::sleep;

/// Milliseconds by which a write's timestamp may be ahead of the clock. Timestamps get ahead because each backup or
/// restore chooses a cut-off timestamp, and later writes must use at least the next millisecond.
const AHEAD_MS: u64 = 5;

/// The object store is unavailable until the partitions exceed their quota of changes waiting for upload. Writes must
/// continue, and the recovery window must restart without ever being reported as disabled. An earlier backup must
/// survive, and a restore that waited for the lost changes must report why it failed.
pub(in crate::scenarios) fn quota(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { unstored_bytes_max: 2_000, ..small_settings() }, async |fixture| {
        fixture.enable_pitr().await?;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        let (backup, (before, expected)) = (fixture.wait_available(&arn).await?, fixture.point_in_time().await);
        let (earliest_ms, _) = fixture.window().await?;
        sleep(Duration::from_secs(1)).await;
        fixture.stores.inject_faults(|call| call.key.contains("/log-").then_some(StoreFault::Unavailable));
        fixture.write(1).await?;
        let waiting = fixture.start_restore(&fixture.point_in_time().await.0).await?;
        fixture
            .stores
            .inject_faults(move |_| Some([StoreFault::Unavailable, StoreFault::Stalled][(seed % 2) as usize]));
        let deadline = fixture.ctx.now() + Duration::from_secs(5);
        while fixture.window().await?.0 == earliest_ms {
            ensure(fixture.ctx.now() < deadline, || "unstored changes are kept far beyond their quota".to_owned())?;
            fixture.write(1).await?;
        }
        fixture.write(KEYS).await?;
        fixture.stores.heal();
        fixture.enable_pitr().await?;
        fixture
            .wait_until("the deletion of the failed restore's table", |fixture| {
                fixture.catalog().table(&waiting).is_none()
            })
            .await?;
        let why = fixture.catalog().archive.restores.values().find_map(|restore| restore.failure.clone());
        ensure(why.as_ref().is_some_and(|why| why.contains(FELL_BEHIND)), || {
            format!("unexpected restore failure: {why:?}")
        })?;
        fixture.check_outside_window(&before).await?;
        fixture.check_restore(&backup, &expected).await?;
        let (after, expected) = fixture.point_in_time().await;
        fixture.write(KEYS / 2).await?;
        fixture.check_restore(&after, &expected).await
    })
}

fn short_chain_settings() -> Settings {
    Settings { chain_segments_max: 12, uncompacted_age_max: Duration::ZERO, ..small_settings() }
}

/// Backup chains reach their size limit after a few segments, while the table is written. Restores must work for the
/// times just before and after each chain's start and end.
pub(in crate::scenarios) fn roll_over(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_chain_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        // Each state of the table, with the approximate start and end of the period in which it was current.
        let mut states: Vec<(u64, u64, Items)> = vec![(0, u64::MAX, fixture.items.clone())];
        while fixture.chains().iter().filter(|chain| chain.until_ms().is_some()).count() < 2 {
            ensure(states.len() < 1_000, || format!("the backup chains never rolled over: {:?}", fixture.chains()))?;
            let started_ms = fixture.now_ms();
            fixture.write(1).await?;
            states.last_mut().expect("the list starts with one entry").1 = fixture.now_ms() + AHEAD_MS;
            states.push((started_ms, u64::MAX, fixture.items.clone()));
            sleep(Duration::from_millis(30)).await;
        }
        let chains = fixture.chains();
        let begins = chains[1..3].iter().flat_map(|chain| [chain.from_ms - 1, chain.from_ms]);
        let ends =
            chains[..2].iter().filter_map(|chain| chain.until_ms()).flat_map(|until_ms| [until_ms, until_ms + 1]);
        for at_ms in begins.chain(ends).chain([chains[0].from_ms]) {
            let then = states.iter().filter(|(from_ms, until_ms, _)| (*from_ms..=*until_ms).contains(&at_ms));
            let name = fixture.start_restore(&RestoreSource::Time(at_ms)).await?;
            fixture.check_contents(&name, &then.map(|(.., items)| items).collect::<Vec<_>>()).await?;
        }
        Ok(())
    })
}

/// A node whose clock is slightly ahead starts a restore from a backup chain that is about to be replaced by a new one.
/// The restore is queued behind others, so the old chain's end time is chosen before the restore runs.
pub(in crate::scenarios) fn restore_at_roll_over(seed: u64) -> ScenarioResult {
    /// The maximum number of restores that run concurrently. The scenario starts this many, so that one more has to
    /// wait.
    const OTHERS: usize = 4;
    // Only restores through the Raft log wait in that queue, so two of three seeds use them.
    let mut all = AllSettings::default();
    all.cluster.loads_through_log = !seed.is_multiple_of(3);
    let settings = short_chain_settings();
    with_custom_fixture(seed, all, settings, async |fixture| {
        fixture.enable_pitr().await?;
        // Stall the uploads of backup chain manifests, so that both the restores and the next chain have to wait.
        fixture.stores.inject_faults(|call| call.key.ends_with("/chain.json").then_some(StoreFault::Stalled));
        let mut names = Vec::new();
        while fixture.chains().len() < 2 {
            fixture.write(1).await?;
        }
        for _ in 0..OTHERS {
            names.push(fixture.start_restore(&RestoreSource::Latest).await?);
        }
        let controller = fixture.controller().await?;
        let ahead = fixture.ctx.others(controller)[0];
        sleep(Duration::from_secs(2)).await;
        let at_ms = fixture.now_ms() + 390;
        let (source, target) = (RestoreSource::Time(at_ms), fixture.target());
        fixture.ctx.cluster.jump(ahead, 400);
        let restore = super::backup_operation(BackupCall::Restore { source, target: target.clone() });
        let answer = fixture.ask_through(ahead, &restore).await;
        ensure(matches!(answer, Ok(Answer::Backups(BackupAnswer::Restoring { .. }))), || format!("{answer:?}"))?;
        fixture.ctx.cluster.reset_clocks();
        fixture.stores.heal();
        // Keep the other restores running, and so the last one queued, until the old chain's end time is chosen.
        fixture
            .stores
            .inject_faults(|call| (!call.is_write && call.key.contains("/copy-")).then_some(StoreFault::Stalled));
        check_early_end_is_refused(fixture, at_ms).await?;
        fixture.stores.heal();
        for name in names.iter().chain([&target]) {
            fixture.check_contents(name, &[&fixture.items]).await?;
        }
        Ok(())
    })
}

/// As soon as the older of two backup chains may end, proposes to end it just before `at_ms`, which a restore needs.
async fn check_early_end_is_refused(fixture: &ArchiveFixture<'_>, at_ms: u64) -> StepResult {
    let node = fixture.ctx.cluster.node(fixture.controller().await?).ok_or("the catalog leader is down")?;
    let old = fixture.chains()[0].clone();
    node.wait_for_catalog(|catalog| !catalog.archive.is_current(&old), node.deadline(LONG_TIMEOUT)).await;
    let end = ArchiveChange::Chain(old.table, old.id, ChainChange::End { until_ms: at_ms - 1 });
    node.change(end.into(), node.deadline(LONG_TIMEOUT)).await.map_err(|error| error.to_string())?;
    sleep(Duration::from_secs(2)).await;
    let state = fixture.chains()[0].state;
    let is_early = matches!(state, ChainState::Ended { until_ms } if until_ms < at_ms);
    ensure(!is_early, || format!("the chain is {state:?}, although a restore needs it until {at_ms}"))
}

/// Makes point-in-time recovery start another backup chain.
pub(super) async fn request_rollover(fixture: &ArchiveFixture<'_>) -> StepResult {
    let node = fixture.ctx.cluster.node(fixture.controller().await?).ok_or("the catalog leader is down")?;
    let chain = fixture.chains().pop().ok_or("the table has no backup chain")?;
    let change = ArchiveChange::Chain(chain.table, chain.id, ChainChange::RequestRollover);
    node.change(change.into(), node.deadline(LONG_TIMEOUT)).await.map(drop).map_err(|error| error.to_string())
}

/// Several days pass, with a point-in-time recovery period of one day. A backup chain must be kept exactly as long as
/// the recovery period or a backup needs it.
pub(in crate::scenarios) fn retention(seed: u64) -> ScenarioResult {
    const LATER_MS: u64 = DAY_MS * 3 / 4;
    with_fixture(seed, Settings { clock_jump_wait_max: Duration::from_secs(2), ..small_settings() }, async |fixture| {
        let specification = json!({"PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 1});
        let body = json!({"TableName": ScenarioContext::TABLE, "PointInTimeRecoverySpecification": specification});
        fixture.ctx.ask(TABLE_NODES[0], Api::UpdateContinuousBackups, body, Duration::from_secs(10)).await;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        let (backup, mut states) = (fixture.wait_available(&arn).await?, vec![fixture.items.clone()]);
        let first = fixture.chains()[0].id;
        for _ in 0..4 {
            fixture.restart_all(LATER_MS as i64).await?;
            fixture.write(KEYS / 2).await?;
            states.push(fixture.items.clone());
            request_rollover(fixture).await?;
            // After a restart, the nodes first wait until their previous processes' lease on the backup archive
            // expires.
            sleep(Duration::from_secs(12)).await;
            fixture.wait_until_idle().await?;
        }
        let chains = fixture.chains();
        let is_kept = chains.len() == 4 && chains[0].id == first && chains[3].state == ChainState::Open;
        ensure(is_kept, || format!("expected all of the five chains except the second to be kept: {chains:?}"))?;
        // At the start of the recovery period, the table has the contents written after the second restart.
        let (earliest_ms, _) = fixture.window().await?;
        fixture.check_outside_window(&RestoreSource::Time(earliest_ms - 1)).await?;
        fixture.check_restore(&RestoreSource::Time(earliest_ms + 2_000), &states[2]).await?;
        fixture.check_restore(&RestoreSource::Time(earliest_ms + LATER_MS), &states[3]).await?;
        fixture.check_restore(&backup, &states[0]).await?;
        fixture.call(BackupCall::Delete { arn }).await?;
        fixture.wait_until("the end of the first chain", |fixture| fixture.chains()[0].id != first).await
    })
}

/// A week passes, with a recovery period of one day, while the table is written, splits and merges. One backup chain
/// must cover the period without reading the table again, and must keep older files only for a backup.
pub(in crate::scenarios) fn compaction(seed: u64) -> ScenarioResult {
    let (clock_jump_wait_max, file_bytes) = (Duration::from_secs(2), 2_000);
    // The limit on segments applies only to a chain whose compaction is overdue.
    let settings = Settings { clock_jump_wait_max, file_bytes, chain_segments_max: 1, ..small_settings() };
    with_fixture(seed, settings, async |fixture| {
        let specification = json!({"PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 1});
        let body = json!({"TableName": ScenarioContext::TABLE, "PointInTimeRecoverySpecification": specification});
        fixture.ctx.ask(TABLE_NODES[0], Api::UpdateContinuousBackups, body, Duration::from_secs(10)).await;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        let (backup, backed_up) = (fixture.wait_available(&arn).await?, fixture.items.clone());
        let files = |fixture: &ArchiveFixture<'_>| Vec::from_iter(fixture.stores.archive.contents().into_keys());
        let (first, mut first_files) = (fixture.chains()[0].id, Vec::<String>::new());
        for day in 1..=7 {
            fixture.write(KEYS / 2).await?;
            match day {
                2 => split(fixture, 0).await?,
                3 => merge(fixture, QUARTER).await?,
                5 => fixture.call(BackupCall::Delete { arn: arn.clone() }).await.map(drop)?,
                _ => {}
            }
            fixture.write(KEYS / 2).await?;
            sleep(Duration::from_secs(3)).await;
            if day == 1 {
                first_files = files(fixture).into_iter().filter(|key| key.starts_with("data/")).collect();
            }
            let (expected, compacted_ms) = (fixture.items.clone(), fixture.chains()[0].compaction.done_ms);
            fixture.restart_all((DAY_MS + 60_000) as i64).await?;
            fixture.write(2).await?;
            fixture.wait_until("a compaction", |fixture| fixture.chains()[0].compaction.done_ms > compacted_ms).await?;
            fixture.check_restore(&RestoreSource::Time(fixture.window().await?.0 + 20_000), &expected).await?;
            if day == 4 {
                fixture.check_restore(&backup, &backed_up).await?;
                // Only the backup still uses the first base snapshot, so its loss must not break the chain.
                for key in first_files.iter().filter(|key| key.contains("/copy-")) {
                    fixture.stores.archive.delete(key).await.map_err(|error| error.to_string())?;
                }
                let name = fixture.start_restore(&backup).await?;
                fixture
                    .wait_until("the failure of the restore", |fixture| fixture.catalog().table(&name).is_none())
                    .await?;
            }
        }
        fixture.check_restore(&RestoreSource::Latest, &fixture.items).await?;
        ensure_eq("chains", Vec::from_iter(fixture.chains().iter().map(|chain| chain.id)), vec![first])?;
        let left = files(fixture);
        let is_clean = left.iter().all(|key| !first_files.contains(key) && !key.contains("/retired-"));
        ensure(is_clean && left.len() < 30, || format!("expired files are left: {left:?}"))
    })
}

/// A backup schedule creates a backup every four seconds and keeps each for ten seconds. Meanwhile the object store has
/// an outage, and the node that runs the schedule crashes.
pub(in crate::scenarios) fn scheduled_backups(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        let schedule = async |fixture: &ArchiveFixture<'_>, interval_and_retention_ms| -> StepResult {
            let node = fixture.ctx.cluster.node(fixture.controller().await?).ok_or("the catalog leader is down")?;
            let change =
                ArchiveChange::Schedule { table: ScenarioContext::TABLE.to_owned(), interval_and_retention_ms };
            node.change(change.into(), node.deadline(LONG_TIMEOUT)).await.map(drop).map_err(|error| error.to_string())
        };
        let available = |fixture: &ArchiveFixture<'_>| {
            let catalog = fixture.catalog();
            Vec::from_iter(
                catalog
                    .archive
                    .backups
                    .iter()
                    .filter(|(_, one)| one.state == BackupState::Available)
                    .map(|(id, _)| *id),
            )
        };
        fixture.stores.inject_faults(|_| Some(StoreFault::Unavailable));
        schedule(fixture, Some((4_000, 10_000))).await?;
        sleep(Duration::from_secs(10)).await;
        ensure(fixture.catalog().archive.overdue_ms(ScenarioContext::TABLE, fixture.now_ms()) > 0, || {
            "no backup is reported as overdue".to_owned()
        })?;
        fixture.stores.heal();
        fixture.wait_until("a backup", |fixture| !available(fixture).is_empty()).await?;
        let (first, controller) = (available(fixture)[0], fixture.controller().await?);
        fixture.ctx.cluster.crash(controller);
        fixture.ctx.cluster.start(controller).await?;
        fixture.wait_until("the expiry of the first backup", |fixture| !available(fixture).contains(&first)).await?;
        ensure((1..=3).contains(&available(fixture).len()), || {
            format!("expected 1 to 3 backups, found {:?}", available(fixture))
        })?;
        schedule(fixture, None).await?;
        fixture.wait_until("the expiry of all backups", |fixture| fixture.catalog().archive.backups.is_empty()).await
    })
}

/// A backup chain is about to end while uploads of its changes fail. The chain must not end before its last changes are
/// stored.
pub(in crate::scenarios) fn chain_end_during_outage(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_chain_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        // Stall the upload of the next backup chain's manifest, so that the first chain stays active for now.
        fixture.stores.inject_faults(|call| call.key.ends_with("/chain.json").then_some(StoreFault::Stalled));
        let deadline = fixture.ctx.now() + LONG_TIMEOUT;
        while fixture.chains().len() < 2 {
            ensure(fixture.ctx.now() < deadline, || "a second backup chain never started".to_owned())?;
            fixture.write(1).await?;
        }
        let folder = Folder::from(&*fixture.chains()[0]).data();
        fixture.stores.heal();
        fixture.stores.inject_faults(move |call| {
            (call.is_write && call.key.starts_with(&folder)).then_some(StoreFault::Unavailable)
        });
        sleep(Duration::from_secs(10)).await;
        let first = fixture.chains()[0].clone();
        ensure(first.until_ms().is_none(), || {
            format!("a backup chain ended before its last changes were stored: {first:?}")
        })?;
        fixture.stores.heal();
        fixture.wait_until("the end of the first chain", |fixture| fixture.chains()[0].until_ms().is_some()).await
    })
}

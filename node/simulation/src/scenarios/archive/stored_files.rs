//! Scenarios that check which files the archive keeps and for how long, and how restores handle corrupt or unavailable
//! files.

use super::fixture::{
    ArchiveFixture, KEYS, STALL_TIMEOUT, StepResult, ensure, ensure_eq, short_stall_settings, small_settings,
    with_fixture,
};
use crate::{
    scenarios::{
        ScenarioResult,
        api_client::{create_streamed_table, request_ok},
        context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES},
    },
    stores::StoreFault,
};
use serde_json::json;
use stator_backup_model::archive::{BackupLabel, Folder, Manifest};
use stator_catalog::{
    JobId, TableDescription,
    archive::{BackupState, Chain, ChainId, ChainState, DAY_MS},
};
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::Objects;
use stator_workloads::backup_wire::{BackupCall, RestoreSource};
use std::time::Duration;
use tokio::time::sleep;

impl ArchiveFixture<'_> {
    /// Flips a bit in a base snapshot file of the latest backup chain, and returns the chain's ID.
    pub(super) async fn corrupt_snapshot(&self) -> ChainId {
        let chain = self.chains().pop().expect("the table should have a backup chain");
        let (folder, mut files) = (Folder::from(&*chain).data(), self.stores.archive.contents().into_iter());
        let (key, bytes) =
            files.rfind(|(key, _)| key.starts_with(&folder) && key.contains("/copy-")).expect("a snapshot");
        let mut bytes = bytes.to_vec();
        bytes[0] ^= 1;
        self.stores.archive.put(&key, bytes.into()).await.expect("in-memory put cannot fail");
        chain.id
    }

    pub(super) fn check_chain_broken(&self, id: ChainId) -> StepResult {
        let is_intact = self.chains().iter().any(|chain| chain.id == id && chain.failure.is_none());
        ensure(!is_intact, || format!("chain {id} is not marked as broken, although its files are corrupt"))
    }
}

async fn manifest_of(fixture: &ArchiveFixture<'_>, chain: &Chain, backup: Option<JobId>) -> StepResult<Manifest> {
    let node = fixture.ctx.cluster.node(TABLE_NODES[0]).ok_or("the first node is down")?;
    let store = fixture.stores.open(TABLE_NODES[0], &node).store.clone();
    let manifest = store.manifest(&Folder::from(chain).manifest(backup)).await.map_err(|error| error.to_string())?;
    let found = (manifest.chain, manifest.is_continuous, manifest.from_ms, &manifest.key);
    ensure_eq("chain fields in the manifest", found, (chain.id, chain.is_continuous, chain.from_ms, &chain.key))?;
    Ok(manifest)
}

/// Starts a restore, and checks that it fails with a reason and that its table is deleted. Returns how long that took.
async fn restore_fails(fixture: &ArchiveFixture<'_>, source: &RestoreSource) -> StepResult<Duration> {
    let (started, name) = (fixture.ctx.now(), fixture.start_restore(source).await?);
    fixture
        .wait_until("the deletion of the failed restore's table", |fixture| fixture.catalog().table(&name).is_none())
        .await?;
    let has_reason = fixture.catalog().archive.restores.values().any(|restore| restore.failure.is_some());
    ensure(has_reason, || "a restore failed without a reason".to_owned())?;
    Ok(fixture.ctx.now() - started)
}

pub(crate) fn manifests(seed: u64) -> ScenarioResult {
    // Use an odd seed, because the fixture then starts the backup archive without an encryption key.
    with_fixture(2 * seed + 1, small_settings(), async |fixture| {
        let described = request_ok(fixture.ctx, Api::DescribeTable, json!({"TableName": ScenarioContext::TABLE})).await;
        let tags = json!({"ResourceArn": described["Table"]["TableArn"], "Tags": [{"Key": "k", "Value": "v"}]});
        fixture.ctx.start_request(TABLE_NODES[0], Api::TagResource, tags);
        fixture
            .wait_until("a tag", |fixture| {
                fixture.catalog().table(ScenarioContext::TABLE).is_some_and(|table| !table.tags.is_empty())
            })
            .await?;
        fixture.enable_pitr().await?;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        fixture.wait_available(&arn).await?;
        request_ok(
            fixture.ctx,
            Api::UpdateTable,
            json!({"TableName": ScenarioContext::TABLE, "DeletionProtectionEnabled": true}),
        )
        .await;
        sleep(Duration::from_secs(3)).await;
        let (catalog, chain) = (fixture.catalog(), fixture.chains()[0].clone());
        let (manifest, now) =
            (manifest_of(fixture, &chain, None).await?, catalog.table(ScenarioContext::TABLE).ok_or("no table")?);
        let table = TableDescription { tags: [].into(), status: manifest.table.status, ..TableDescription::clone(now) };
        let parts =
            catalog.routing().partitions(table.id).map(|partition| (partition.id.0, partition.span.first.token().0));
        ensure_eq(
            "parts",
            Vec::from_iter(manifest.parts.iter().map(|part| (part.partition, part.token))),
            parts.collect(),
        )?;
        ensure_eq("the chain's manifest", (manifest.table, manifest.backup), (table, None))?;
        let backup = catalog.archive.backups.values().next().ok_or("no backup")?;
        let (manifest, at_ms) =
            (manifest_of(fixture, &chain, Some(backup.id)).await?, backup.point_in_time.ok_or("no barrier")?.at_ms);
        let label = BackupLabel { id: backup.id.to_string(), name: backup.name.clone(), kind: backup.kind, at_ms };
        ensure_eq("the backup's manifest", (&manifest.table, manifest.backup), (&*backup.table, Some(label)))?;
        fixture.call(BackupCall::Delete { arn }).await?;
        fixture.wait_until("the backup's deletion", |fixture| fixture.catalog().archive.backups.is_empty()).await?;
        ensure(manifest_of(fixture, &chain, Some(backup.id)).await.is_err(), || {
            "a deleted backup still has a manifest".to_owned()
        })?;

        fixture.stores.setup.lock().is_encrypted = true;
        fixture.restart_all(0).await?;
        fixture
            .wait_until("the end of the unencrypted chain", |fixture| fixture.chains()[0].until_ms().is_some())
            .await?;
        sleep(Duration::from_secs(3)).await;
        ensure_eq(
            "which chains are encrypted",
            Vec::from_iter(fixture.chains().iter().map(|chain| chain.key.is_some())),
            vec![false, true],
        )?;

        check_dropped_chain_retention(fixture).await
    })
}

/// Checks that a dropped backup chain's files are kept for a while. They must also be kept as long as their manifest
/// cannot be deleted, so that no manifest refers to a missing file.
async fn check_dropped_chain_retention(fixture: &ArchiveFixture<'_>) -> StepResult {
    let files = |fixture: &ArchiveFixture<'_>| {
        fixture.stores.archive.contents().into_keys().filter(|key| key.contains("/copy-")).count()
    };
    let before = files(fixture);
    fixture
        .stores
        .inject_faults(|call| (call.is_write && call.key.ends_with("/chain.json")).then_some(StoreFault::Unavailable));
    fixture.call(BackupCall::Recovery { enabled: false }).await?;
    sleep(Duration::from_secs(5)).await;
    ensure_eq("files of chains that have manifests", files(fixture), before)?;
    fixture.stores.heal();
    fixture.wait_until("the deletion of all chains", |fixture| fixture.chains().is_empty()).await?;
    fixture.enable_pitr().await?;
    fixture.call(BackupCall::Recovery { enabled: false }).await?;
    sleep(small_settings().deletion_delay * 3 / 4).await;
    let is_kept = matches!(fixture.chains()[..], [ref chain] if matches!(chain.state, ChainState::Dropped { .. }));
    ensure(is_kept && files(fixture) > 0, || "a dropped chain's files were deleted too early".to_owned())
}

pub(crate) fn damaged_files(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let (arn, _) = fixture.backup(BackupCall::Create).await?;
        for source in [fixture.wait_available(&arn).await?, RestoreSource::Latest] {
            let chain = fixture.corrupt_snapshot().await;
            restore_fails(fixture, &source).await?;
            fixture.check_chain_broken(chain)?;
            fixture
                .wait_until("the next chain", |fixture| {
                    fixture.chains().last().is_some_and(|next| next.id != chain && next.has_base_snapshot())
                })
                .await?;
        }
        // Creating a backup verifies the backup chain's existing files, so it must detect the corruption.
        let chain = fixture.corrupt_snapshot().await;
        fixture.backup(BackupCall::Create).await?;
        let states = |fixture: &ArchiveFixture<'_>| {
            Vec::from_iter(fixture.catalog().archive.backups_of(chain).map(|one| one.state.clone()))
        };
        fixture.wait_until("the end of a backup", |fixture| !states(fixture).contains(&BackupState::Creating)).await?;
        ensure(!states(fixture).contains(&BackupState::Available), || {
            "a backup with corrupt files is AVAILABLE".to_owned()
        })?;
        fixture.check_chain_broken(chain)?;
        fixture.call(BackupCall::Delete { arn }).await?;
        fixture.call(BackupCall::Recovery { enabled: false }).await?;
        fixture.wait_until("the deletion of all chains", |fixture| fixture.chains().is_empty()).await
    })
}

pub(crate) fn slow_restores(seed: u64) -> ScenarioResult {
    with_fixture(seed, short_stall_settings(), async |fixture| {
        // Waiting for the table's base snapshot must not count towards the timeout for a restore that makes no
        // progress.
        fixture.stores.inject_faults(|call| call.key.contains("/copy-").then_some(StoreFault::Unavailable));
        fixture.call(BackupCall::Recovery { enabled: true }).await?;
        fixture.wait_until("a backup chain", |fixture| fixture.chains().iter().any(|chain| chain.from_ms > 0)).await?;
        let name = fixture.start_restore(&RestoreSource::Latest).await?;
        sleep(LONG_TIMEOUT * 2 / 3).await;
        fixture.stores.heal();
        fixture.check_contents(&name, &[&fixture.items]).await?;

        // Make each partition's backup files unavailable in turn. Each outage is somewhat shorter than the timeout
        // after which a restore without progress fails.
        fixture.write(KEYS / 2).await?;
        let (catalog, folder) = (fixture.catalog(), Folder::from(&*fixture.chains()[0]).data());
        let copies = catalog.routing().partitions(fixture.ctx.table).map(|one| format!("{folder}{}/copy-", one.id.0));
        let mut name = None;
        for (index, copy) in copies.enumerate() {
            fixture.stores.inject_faults(move |call| call.key.starts_with(&copy).then_some(StoreFault::Unavailable));
            if index == 0 {
                name = Some(fixture.start_restore(&RestoreSource::Latest).await?);
            }
            let has_progress = |fixture: &ArchiveFixture<'_>| {
                fixture.catalog().archive.restores.values().any(|one| one.progress.items > 0)
            };
            fixture.wait_until("a restore's progress", |fixture| index == 0 || has_progress(fixture)).await?;
            sleep(STALL_TIMEOUT * 3 / 5).await;
        }
        fixture.stores.heal();
        fixture.check_contents(&name.unwrap_or_default(), &[&fixture.items]).await?;

        // A partition's first item comes after all its changes are read, which here takes longer than the timeout.
        fixture.write(8 * KEYS).await?;
        let (source, _) = fixture.point_in_time().await;
        sleep(STALL_TIMEOUT).await;
        let name = fixture.start_restore(&source).await?;
        for _ in 0..8 {
            fixture.stores.inject_faults(|call| call.key.contains("/log-").then_some(StoreFault::Stalled));
            sleep(STALL_TIMEOUT / 4).await;
            fixture.stores.heal();
        }
        let items = fixture.catalog().archive.restores.values().map(|one| one.progress.items).collect::<Vec<_>>();
        ensure_eq("the items of the restore that reads its changes", items, vec![0])?;
        fixture.check_contents(&name, &[&fixture.items]).await?;

        fixture.stores.inject_faults(|call| call.key.contains("/copy-").then_some(StoreFault::Unavailable));
        let took = restore_fails(fixture, &RestoreSource::Latest).await?;
        fixture.stores.heal();
        ensure((STALL_TIMEOUT..3 * STALL_TIMEOUT).contains(&took), || {
            format!("the stalled restore failed after {took:?}")
        })
    })
}

pub(crate) fn old_stream(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        create_streamed_table(fixture.ctx, "streamed", "KEYS_ONLY").await;
        let disable = json!({"TableName": "streamed", "StreamSpecification": {"StreamEnabled": false}});
        request_ok(fixture.ctx, Api::UpdateTable, disable).await;
        let streams =
            |fixture: &ArchiveFixture<'_>| fixture.catalog().table("streamed").map(|table| table.streams.len());
        // Nodes ignore a forward clock jump that happens while they are running, so the stream expires only after they
        // restart.
        TABLE_NODES.into_iter().for_each(|node| fixture.ctx.cluster.jump(node, 2 * DAY_MS as i64));
        sleep(Duration::from_secs(5)).await;
        ensure_eq("streams", streams(fixture), Some(1))?;
        fixture.restart_all(0).await?;
        fixture.wait_until("the stream's deletion", |fixture| streams(fixture) == Some(0)).await
    })
}

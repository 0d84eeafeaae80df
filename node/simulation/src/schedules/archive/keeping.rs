//! What the archive keeps and for how long, and what comes of restores whose files are damaged or hard to get.

use super::story::{KEYS, STALLED_MAX, Story, Told, ensure, impatient, same, small, tell};
use crate::{
    schedules::{
        Played,
        asking::{done, make_streamed},
        stage::{AMPLE, HOLDERS, Stage},
    },
    stores::Trouble,
};
use serde_json::json;
use stator_api::Operation as Api;
use stator_archive::{BackupLabel, Folder, Manifest};
use stator_catalog::{
    JobId, TableDescription,
    archive::{BackupState, Chain, ChainId, ChainState, DAY_MS},
};
use stator_environment::Objects;
use stator_workloads::backup_wire::{BackupCall, Source};
use std::time::Duration;
use tokio::time::sleep;

impl Story<'_> {
    /// Changes a byte in a file of the latest chain's copy.
    pub(super) async fn damage(&self) -> ChainId {
        let chain = self.chains().pop().expect("there is a chain");
        let (folder, mut files) = (Folder::from(&*chain).data(), self.stores.archive.contents().into_iter());
        let (key, bytes) = files.rfind(|(key, _)| key.starts_with(&folder) && key.contains("/copy-")).expect("a copy");
        let mut bytes = bytes.to_vec();
        bytes[0] ^= 1;
        self.stores.archive.put(&key, bytes.into()).await.expect("memory takes it");
        chain.id
    }

    pub(super) fn has_broken(&self, id: ChainId) -> Told {
        let is_whole = self.chains().iter().any(|chain| chain.id == id && chain.failure.is_none());
        ensure(!is_whole, || format!("chain {id} goes on, though its files were found damaged"))
    }
}

async fn manifest_of(story: &Story<'_>, chain: &Chain, backup: Option<JobId>) -> Told<Manifest> {
    let node = story.stage.cluster.node(HOLDERS[0]).ok_or("the first node is down")?;
    let store = story.stores.open(HOLDERS[0], &node).store.clone();
    let manifest = store.manifest(&Folder::from(chain).manifest(backup)).await.map_err(|error| error.to_string())?;
    let told = (manifest.chain, manifest.is_continuous, manifest.from_ms, &manifest.key);
    same("a manifest is of", told, (chain.id, chain.is_continuous, chain.from_ms, &chain.key))?;
    Ok(manifest)
}

/// A restore fails, and its table goes. Gives the time that this took.
async fn restore_fails(story: &Story<'_>, source: &Source) -> Told<Duration> {
    let (begun, name) = (story.stage.now(), story.begin_restore(source).await?);
    story.until("the end of a restore's table", |story| story.catalog().table(&name).is_none()).await?;
    let has_reason = story.catalog().archive.restores.values().any(|restore| restore.failure.is_some());
    ensure(has_reason, || "a restore has failed without a reason".to_owned())?;
    Ok(story.stage.now() - begun)
}

pub(crate) fn manifests(seed: u64) -> Played {
    // With an odd seed the archive has no key at first.
    tell(2 * seed + 1, small(), async |story| {
        let described = done(story.stage, Api::DescribeTable, json!({"TableName": Stage::TABLE})).await;
        let tags = json!({"ResourceArn": described["Table"]["TableArn"], "Tags": [{"Key": "k", "Value": "v"}]});
        story.stage.begin(HOLDERS[0], Api::TagResource, tags);
        story
            .until("a tag", |story| story.catalog().table(Stage::TABLE).is_some_and(|table| !table.tags.is_empty()))
            .await?;
        story.recover().await?;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        story.available(&arn).await?;
        done(story.stage, Api::UpdateTable, json!({"TableName": Stage::TABLE, "DeletionProtectionEnabled": true}))
            .await;
        sleep(Duration::from_secs(3)).await;
        let (catalog, chain) = (story.catalog(), story.chains()[0].clone());
        let (manifest, now) = (manifest_of(story, &chain, None).await?, catalog.table(Stage::TABLE).ok_or("no table")?);
        let table = TableDescription { tags: [].into(), status: manifest.table.status, ..TableDescription::clone(now) };
        let places = catalog.routing().partitions(table.id).map(|partition| (partition.id.0, partition.tokens.first.0));
        same(
            "parts",
            Vec::from_iter(manifest.parts.iter().map(|part| (part.partition, part.token))),
            places.collect(),
        )?;
        same("the chain's manifest has", (manifest.table, manifest.backup), (table, None))?;
        let backup = catalog.archive.backups.values().next().ok_or("no backup")?;
        let (manifest, at_ms) =
            (manifest_of(story, &chain, Some(backup.id)).await?, backup.moment.ok_or("no cut")?.at_ms);
        let label = BackupLabel { id: backup.id.to_string(), name: backup.name.clone(), kind: backup.kind, at_ms };
        same("the backup's manifest has", (&manifest.table, manifest.backup), (&*backup.table, Some(label)))?;
        story.call(BackupCall::Delete { arn }).await?;
        story.until("the end of a backup", |story| story.catalog().archive.backups.is_empty()).await?;
        ensure(manifest_of(story, &chain, Some(backup.id)).await.is_err(), || {
            "a deleted backup has a manifest".to_owned()
        })?;

        story.stores.setup.lock().is_encrypted = true;
        story.start_all_again(0).await?;
        story.until("the end of the chain without a key", |story| story.chains()[0].until_ms().is_some()).await?;
        sleep(Duration::from_secs(3)).await;
        same(
            "chains with keys",
            Vec::from_iter(story.chains().iter().map(|chain| chain.key.is_some())),
            vec![false, true],
        )?;

        // Files stay for a while. Then no manifest names a file that is gone, also if it cannot be deleted.
        let files = |story: &Story<'_>| {
            story.stores.archive.contents().into_keys().filter(|key| key.contains("/copy-")).count()
        };
        let before = files(story);
        story.stores.trouble(|call| (call.is_write && call.key.ends_with("/chain.json")).then_some(Trouble::Away));
        story.call(BackupCall::Recovery { enabled: false }).await?;
        sleep(Duration::from_secs(5)).await;
        same("files of chains that have manifests", files(story), before)?;
        story.stores.heal();
        story.until("the end of all chains", |story| story.chains().is_empty()).await?;
        story.recover().await?;
        story.call(BackupCall::Recovery { enabled: false }).await?;
        sleep(small().dropped_kept_for * 3 / 4).await;
        let is_kept = matches!(story.chains()[..], [ref chain] if matches!(chain.state, ChainState::Dropped { .. }));
        ensure(is_kept && files(story) > 0, || "the files of a dropped chain go early".to_owned())
    })
}

pub(crate) fn damaged_files(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.recover().await?;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        for source in [story.available(&arn).await?, Source::Latest] {
            let chain = story.damage().await;
            restore_fails(story, &source).await?;
            story.has_broken(chain)?;
            story
                .until("the next chain", |story| {
                    story.chains().last().is_some_and(|next| next.id != chain && next.is_copied())
                })
                .await?;
        }
        // A backup reads the files that have lain there.
        let chain = story.damage().await;
        story.backup(BackupCall::Create).await?;
        let states =
            |story: &Story<'_>| Vec::from_iter(story.catalog().archive.backups_of(chain).map(|one| one.state.clone()));
        story.until("the end of a backup", |story| !states(story).contains(&BackupState::Creating)).await?;
        ensure(!states(story).contains(&BackupState::Available), || {
            "a backup of damaged files is available".to_owned()
        })?;
        story.has_broken(chain)?;
        story.call(BackupCall::Delete { arn }).await?;
        story.call(BackupCall::Recovery { enabled: false }).await?;
        story.until("the end of all chains", |story| story.chains().is_empty()).await
    })
}

pub(crate) fn slow_restores(seed: u64) -> Played {
    tell(seed, impatient(), async |story| {
        // No time counts while the table is copied.
        story.stores.trouble(|call| call.key.contains("/copy-").then_some(Trouble::Away));
        story.call(BackupCall::Recovery { enabled: true }).await?;
        story.until("a chain", |story| story.chains().iter().any(|chain| chain.from_ms > 0)).await?;
        let name = story.begin_restore(&Source::Latest).await?;
        sleep(AMPLE * 2 / 3).await;
        story.stores.heal();
        story.holds(&name, &[&story.items]).await?;

        // The files of one partition are away for most of the time allowed, then those of the other.
        story.write(KEYS / 2).await?;
        let (catalog, folder) = (story.catalog(), Folder::from(&*story.chains()[0]).data());
        let copies = catalog.routing().partitions(story.stage.table).map(|one| format!("{folder}{}/copy-", one.id.0));
        let mut name = None;
        for (place, copy) in copies.enumerate() {
            story.stores.trouble(move |call| call.key.starts_with(&copy).then_some(Trouble::Away));
            if place == 0 {
                name = Some(story.begin_restore(&Source::Latest).await?);
            }
            let has_come =
                |story: &Story<'_>| story.catalog().archive.restores.values().any(|one| one.progress.items > 0);
            story.until("a restore's progress", |story| place == 0 || has_come(story)).await?;
            sleep(STALLED_MAX * 3 / 5).await;
        }
        story.stores.heal();
        story.holds(&name.unwrap_or_default(), &[&story.items]).await?;

        story.stores.trouble(|call| call.key.contains("/copy-").then_some(Trouble::Away));
        let took = restore_fails(story, &Source::Latest).await?;
        story.stores.heal();
        ensure((STALLED_MAX..3 * STALLED_MAX).contains(&took), || format!("a restore is given up after {took:?}"))
    })
}

pub(crate) fn old_stream(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        make_streamed(story.stage, "streamed", "KEYS_ONLY").await;
        let disable = json!({"TableName": "streamed", "StreamSpecification": {"StreamEnabled": false}});
        done(story.stage, Api::UpdateTable, disable).await;
        let streams = |story: &Story<'_>| story.catalog().table("streamed").map(|table| table.streams.len());
        // A clock that is set forward while its node runs is not believed.
        HOLDERS.into_iter().for_each(|node| story.stage.cluster.jump(node, 2 * DAY_MS as i64));
        sleep(Duration::from_secs(5)).await;
        same("streams", streams(story), Some(1))?;
        story.start_all_again(0).await?;
        story.until("the end of a stream", |story| streams(story) == Some(0)).await
    })
}

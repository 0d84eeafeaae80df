//! The archive under clocks that are wrong on all nodes, beside a copy of its cluster, and with one hot partition.

use super::{
    of_backups,
    story::{KEYS, Story, ensure, same, small, tell},
};
use crate::schedules::{
    Played,
    asking::done,
    stage::{HOLDERS, Stage},
};
use serde_json::json;
use stator_api::Operation as Api;
use stator_archive::layout::LEASE;
use stator_backups::Settings;
use stator_catalog::archive::DAY_MS;
use stator_environment::Objects;
use stator_workloads::{
    Operation,
    backup_wire::{BackupAnswer, BackupCall, Source},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// The keys of the archive's objects, without the lease.
fn files(story: &Story<'_>) -> BTreeSet<String> {
    story.stores.archive.contents().into_keys().filter(|key| key != LEASE).collect()
}

/// All clocks are ahead for a few writes, and are then corrected. Each restore is exact or refused.
pub(crate) fn clocks_ahead(seed: u64) -> Played {
    const AHEAD_MS: i64 = 60_000;
    tell(seed, small(), async |story| {
        story.recover().await?;
        let before = story.moment().await;
        story.write(1).await?;
        sleep(3 * SECOND).await;
        story.start_all_again(AHEAD_MS).await?;
        story.write(KEYS / 2).await?;
        let (while_ahead, _) = story.moment().await;
        sleep(8 * SECOND).await;
        story.start_all_again(-AHEAD_MS).await?;
        story.write(KEYS / 2).await?;
        let (corrected, _) = story.moment().await;
        let are_refused = async |story: &Story<'_>| {
            for source in [while_ahead.clone(), corrected.clone()] {
                let answer = story.call(BackupCall::Restore { source, target: story.target() }).await?;
                same("a restore to a skewed time is answered", answer, BackupAnswer::ClockSkew)?;
            }
            Ok::<(), String>(())
        };
        are_refused(story).await?;
        let (_, latest_ms) = story.window().await?;
        ensure(story.catalog().archive_clocks.skew_at(story.stage.table, latest_ms).is_none(), || {
            "the latest restorable time cannot be restored".to_owned()
        })?;
        story.restores(&before.0, &before.1).await?;
        story.restores(&Source::Latest, &story.items).await?;

        let is_over = |story: &Story<'_>| {
            story
                .catalog()
                .archive_clocks
                .skews_of(story.stage.table)
                .iter()
                .all(|skew| !skew.is_open && skew.is_stored)
        };
        story.until("the end of the skew", is_over).await?;
        ensure(files(story).iter().any(|key| key.contains("/skew-")), || "the skew has no marker".to_owned())?;
        let (after, expected) = story.moment().await;
        story.write(KEYS / 2).await?;
        are_refused(story).await?;
        story.restores(&after, &expected).await
    })
}

/// All nodes start with clocks that are 40 days ahead. The last backup of a deleted table outlives that, unless the
/// clocks stay there.
pub(crate) fn start_far_ahead(seed: u64) -> Played {
    const AHEAD_MS: i64 = 40 * DAY_MS as i64;
    tell(seed, Settings { clock_jump_wait_max: 20 * SECOND, ..small() }, async |story| {
        story.recover().await?;
        story.ask(Operation::DeleteTable { table: Stage::TABLE.to_owned() }).await?;
        story.until("the end of the table", |story| story.catalog().table(Stage::TABLE).is_none()).await?;
        let backup = story.available(&story.backup(BackupCall::List).await?.0).await?;
        story.start_all_again(AHEAD_MS).await?;
        sleep(12 * SECOND).await;
        story.start_all_again(-AHEAD_MS).await?;
        story.restores(&backup, &story.items).await?;
        story.start_all_again(AHEAD_MS).await?;
        story.until("the expiry", |story| story.catalog().archive.chains.is_empty()).await
    })
}

/// Another cluster renews the lease while this one has changes to store and a backup to delete, and while its clocks
/// jump. Then the other cluster stops.
pub(crate) fn lease_of_copy(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.recover().await?;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        story.available(&arn).await?;
        let archive = story.stores.archive.clone();
        let other = tokio::spawn(async move {
            for renewal in 0_u64.. {
                let lease = json!({"sessions": [0], "renewal": renewal, "duration_ms": 4_000});
                archive.put(LEASE, lease.to_string().into()).await.expect("memory takes it");
                sleep(SECOND / 3).await;
            }
        });
        sleep(5 * SECOND).await;
        let before = files(story);
        story.write(KEYS / 2).await?;
        story.call(BackupCall::Delete { arn }).await?;
        story.start_all_again(3_600_000).await?;
        sleep(15 * SECOND).await;
        for node in HOLDERS {
            let answer = format!("{:?}", story.ask_through(node, &of_backups(BackupCall::Create)).await);
            ensure(answer.contains("holds the lease"), || format!("node {node} answers CreateBackup with {answer}"))?;
        }
        same("the archive has", files(story), before)?;
        other.abort();
        story.until("the deletion of the backup", |story| story.catalog().archive.backups.is_empty()).await?;
        story.restores(&Source::Latest, &story.items).await
    })
}

/// Chains end when the segments outgrow the whole table, but not for one hot partition, and not while they are young.
pub(crate) fn hot_partition(seed: u64) -> Played {
    const AGE_LEAST: Duration = Duration::from_secs(20);
    tell(seed, Settings { chain_bytes_least: 0, chain_age_least: AGE_LEAST, ..small() }, async |story| {
        let put = async |story: &Story<'_>, is_hot: bool, number: usize, bytes: usize| {
            let (pk, text) = (story.stage.pk(KEYS as usize, is_hot), format!("{number} {}", "x".repeat(bytes)));
            let item = json!({"pk": {"S": pk}, "text": {"S": text}});
            done(story.stage, Api::PutItem, json!({"TableName": Stage::TABLE, "Item": item})).await;
        };
        put(story, false, 0, 20_000).await;
        story.recover().await?;
        sleep(AGE_LEAST).await;
        // Each write adds 2 KB to the segments.
        for (writes, chains) in [(5, 1), (15, 2), (20, 2)] {
            for number in 0..writes {
                put(story, true, number, 1_000).await;
            }
            sleep(4 * SECOND).await;
            same("chains", story.chains().len(), chains)?;
        }
        Ok(())
    })
}

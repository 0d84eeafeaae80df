//! Point-in-time recovery goes from one chain to the next.

use super::story::{Items, KEYS, Story, Told, ensure, small, tell};
use crate::{
    archive::FELL_BEHIND,
    schedules::{
        Played,
        stage::{AMPLE, HOLDERS, Stage},
    },
    stores::Trouble,
};
use serde_json::json;
use stator_api::Operation as Api;
use stator_archive::Folder;
use stator_backups::Settings;
use stator_catalog::archive::{ArchiveChange, BackupState, ChainState, DAY_MS};
use stator_workloads::{
    Answer,
    backup_wire::{BackupAnswer, BackupCall, Source},
};
use std::time::Duration;
use tokio::time::sleep;

/// By so much a write may be later than the clock, as each cut ends a millisecond.
const AHEAD_MS: u64 = 5;

/// The store is away until partitions have more unstored changes than they may keep. Writes go on, the window begins anew and is never said
/// to be off, a backup from before stays, and a restore that waited for these changes says why it fails.
pub(in crate::schedules) fn quota(seed: u64) -> Played {
    tell(seed, Settings { unstored_bytes_max: 2_000, ..small() }, async |story| {
        story.recover().await?;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        let (backup, (before, expected)) = (story.available(&arn).await?, story.moment().await);
        let (earliest_ms, _) = story.window().await?;
        sleep(Duration::from_secs(1)).await;
        story.stores.trouble(|call| call.key.contains("/log-").then_some(Trouble::Away));
        story.write(1).await?;
        let waiting = story.begin_restore(&story.moment().await.0).await?;
        story.stores.trouble(move |_| Some([Trouble::Away, Trouble::Stalled][(seed % 2) as usize]));
        let by = story.stage.now() + Duration::from_secs(5);
        while story.window().await?.0 == earliest_ms {
            ensure(story.stage.now() < by, || "changes are kept far beyond their quota".to_owned())?;
            story.write(1).await?;
        }
        story.write(KEYS).await?;
        story.stores.heal();
        story.recover().await?;
        story.until("the end of a restore's table", |story| story.catalog().table(&waiting).is_none()).await?;
        let why = story.catalog().archive.restores.values().find_map(|restore| restore.failure.clone());
        ensure(why.as_ref().is_some_and(|why| why.contains(FELL_BEHIND)), || format!("a restore fails with {why:?}"))?;
        story.is_refused(&before).await?;
        story.restores(&backup, &expected).await?;
        let (after, expected) = story.moment().await;
        story.write(KEYS / 2).await?;
        story.restores(&after, &expected).await
    })
}

/// Chains are outgrown after a few segments, while the table is written. The moments on both sides of each chain's ends restore.
pub(in crate::schedules) fn roll_over(seed: u64) -> Played {
    tell(seed, Settings { chain_segments_max: 12, ..small() }, async |story| {
        story.recover().await?;
        // What the table holds from about the first time to about the second.
        let mut held: Vec<(u64, u64, Items)> = vec![(0, u64::MAX, story.items.clone())];
        while story.chains().iter().filter(|chain| chain.until_ms().is_some()).count() < 2 {
            ensure(held.len() < 1_000, || format!("chains do not end: {:?}", story.chains()))?;
            let begun_ms = story.now_ms();
            story.write(1).await?;
            held.last_mut().expect("it begins with one").1 = story.now_ms() + AHEAD_MS;
            held.push((begun_ms, u64::MAX, story.items.clone()));
            sleep(Duration::from_millis(30)).await;
        }
        let chains = story.chains();
        let begins = chains[1..3].iter().flat_map(|chain| [chain.from_ms - 1, chain.from_ms]);
        let ends =
            chains[..2].iter().filter_map(|chain| chain.until_ms()).flat_map(|until_ms| [until_ms, until_ms + 1]);
        for at_ms in begins.chain(ends).chain([chains[0].from_ms]) {
            let then = held.iter().filter(|(from_ms, until_ms, _)| (*from_ms..=*until_ms).contains(&at_ms));
            let name = story.begin_restore(&Source::Time(at_ms)).await?;
            story.holds(&name, &then.map(|(.., items)| items).collect::<Vec<_>>()).await?;
        }
        Ok(())
    })
}

/// A restore is given to a chain whose successor has no copy yet, by a node whose clock is a little ahead. The chain's end is chosen before
/// the restore's turn comes, as others are before it.
pub(in crate::schedules) fn restore_at_roll_over(seed: u64) -> Played {
    /// As many as are worked on at once.
    const OTHERS: usize = 4;
    tell(seed, Settings { chain_segments_max: 12, ..small() }, async |story| {
        story.recover().await?;
        // Restores wait for a manifest, and the next chain for its own.
        story.stores.trouble(|call| call.key.ends_with("/chain.json").then_some(Trouble::Stalled));
        let mut names = Vec::new();
        while story.chains().len() < 2 {
            story.write(1).await?;
        }
        for _ in 0..OTHERS {
            names.push(story.begin_restore(&Source::Latest).await?);
        }
        let controller = story.controller().await?;
        let ahead = story.stage.others(controller)[0];
        sleep(Duration::from_secs(2)).await;
        let (source, target) = (Source::Time(story.now_ms() + 390), story.target());
        story.stage.cluster.jump(ahead, 400);
        let restore = super::of_backups(BackupCall::Restore { source, target: target.clone() });
        let answer = story.ask_through(ahead, &restore).await;
        ensure(matches!(answer, Ok(Answer::Backups(BackupAnswer::Restoring { .. }))), || format!("{answer:?}"))?;
        story.stage.cluster.set_clocks_right();
        story.stores.heal();
        for name in names.iter().chain([&target]) {
            story.holds(name, &[&story.items]).await?;
        }
        Ok(())
    })
}

/// Days pass, with a recovery period of one. A chain stays for as long as the period or a backup needs it, and no longer.
pub(in crate::schedules) fn retention(seed: u64) -> Played {
    const LATER_MS: u64 = DAY_MS * 3 / 4;
    let (chain_age_max, clock_jump_wait_max) = (Duration::from_secs(3_600), Duration::from_secs(2));
    tell(seed, Settings { chain_age_max, clock_jump_wait_max, ..small() }, async |story| {
        let specification = json!({"PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 1});
        let body = json!({"TableName": Stage::TABLE, "PointInTimeRecoverySpecification": specification});
        story.stage.ask(HOLDERS[0], Api::UpdateContinuousBackups, body, Duration::from_secs(10)).await;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        let (backup, mut held) = (story.available(&arn).await?, vec![story.items.clone()]);
        let first = story.chains()[0].id;
        for _ in 0..4 {
            story.start_all_again(LATER_MS as i64).await?;
            story.write(KEYS / 2).await?;
            held.push(story.items.clone());
            // The nodes first wait for the lease of their former processes to expire.
            sleep(Duration::from_secs(12)).await;
            story.comes_to_rest().await?;
        }
        let chains = story.chains();
        let is_kept = chains.len() == 4 && chains[0].id == first && chains[3].state == ChainState::Open;
        ensure(is_kept, || format!("of five chains all but the second are needed: {chains:?}"))?;
        // The period begins while the table is as the second start left it.
        let (earliest_ms, _) = story.window().await?;
        story.is_refused(&Source::Time(earliest_ms - 1)).await?;
        story.restores(&Source::Time(earliest_ms + 2_000), &held[2]).await?;
        story.restores(&Source::Time(earliest_ms + LATER_MS), &held[3]).await?;
        story.restores(&backup, &held[0]).await?;
        story.call(BackupCall::Delete { arn }).await?;
        story.until("the end of the first chain", |story| story.chains()[0].id != first).await
    })
}

/// A schedule makes a backup every four seconds and keeps each for ten, while the store is away for a while and its node dies.
pub(in crate::schedules) fn scheduled_backups(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        let schedule = async |story: &Story<'_>, every_and_keep_ms| -> Told {
            let node = story.stage.cluster.node(story.controller().await?).ok_or("it has just died")?;
            let change = ArchiveChange::Schedule { table: Stage::TABLE.to_owned(), every_and_keep_ms };
            node.change(change.into(), node.deadline(AMPLE)).await.map(drop).map_err(|error| error.to_string())
        };
        let whole = |story: &Story<'_>| {
            let catalog = story.catalog();
            Vec::from_iter(
                catalog
                    .archive
                    .backups
                    .iter()
                    .filter(|(_, one)| one.state == BackupState::Available)
                    .map(|(id, _)| *id),
            )
        };
        story.stores.trouble(|_| Some(Trouble::Away));
        schedule(story, Some((4_000, 10_000))).await?;
        sleep(Duration::from_secs(10)).await;
        ensure(story.catalog().archive.late_ms(Stage::TABLE, story.now_ms()) > 0, || "no backup is late".to_owned())?;
        story.stores.heal();
        story.until("a backup", |story| !whole(story).is_empty()).await?;
        let (first, controller) = (whole(story)[0], story.controller().await?);
        story.stage.cluster.crash(controller);
        story.stage.cluster.start(controller).await?;
        story.until("the end of the first one", |story| !whole(story).contains(&first)).await?;
        ensure((1..=3).contains(&whole(story).len()), || format!("the schedule keeps {:?}", whole(story)))?;
        schedule(story, None).await?;
        story.until("the end of all", |story| story.catalog().archive.backups.is_empty()).await
    })
}

/// A chain is to end while the store takes none of its segments. Its last changes are stored before it is let go.
pub(in crate::schedules) fn ending_while_away(seed: u64) -> Played {
    tell(seed, Settings { chain_segments_max: 12, ..small() }, async |story| {
        story.recover().await?;
        // The next chain waits for its manifest, and the first goes on meanwhile.
        story.stores.trouble(|call| call.key.ends_with("/chain.json").then_some(Trouble::Stalled));
        let by = story.stage.now() + AMPLE;
        while story.chains().len() < 2 {
            ensure(story.stage.now() < by, || "a second chain never begins".to_owned())?;
            story.write(1).await?;
        }
        let folder = Folder::from(&*story.chains()[0]).data();
        story.stores.heal();
        story.stores.trouble(move |call| (call.is_write && call.key.starts_with(&folder)).then_some(Trouble::Away));
        sleep(Duration::from_secs(10)).await;
        let first = story.chains()[0].clone();
        ensure(first.until_ms().is_none(), || {
            format!("a chain has ended whose last changes are not stored: {first:?}")
        })?;
        story.stores.heal();
        story.until("the end of the first chain", |story| story.chains()[0].until_ms().is_some()).await
    })
}

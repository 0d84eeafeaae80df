//! What a partition's leader stores of its changes, and what it makes of segments that others have stored.

use super::story::{KEYS, Story, Told, ensure, same, small, tell};
use crate::{
    archive::FELL_BEHIND,
    schedules::{
        Played,
        asking::done,
        consumers::{backlog, replicas, unrest, unrest_after_hand_overs},
        stage::{AMPLE, HOLDERS, Stage},
    },
    stores::Trouble,
};
use serde_json::json;
use stator_api::Operation as Api;
use stator_archive::{Folder, ItemChange, Keyring, Manifest, Segment, encode_changes};
use stator_backups::{ChainKey, Settings, Store, has_diverged};
use stator_catalog::{
    JobId,
    archive::{ArchiveChange, Chain, ChainChange},
};
use stator_cluster::Consistency;
use stator_item::{PartitionId, Token};
use stator_partition::archive::{LogProgress, ReadChanges};
use stator_workloads::backup_wire::BackupCall;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// The files of the newest chain, as somebody else reaches them.
struct Files {
    chain: Arc<Chain>,
    folder: Folder,
    store: Store,
    key: ChainKey,
}

impl Files {
    fn of(story: &Story<'_>) -> Files {
        let chain = story.chains().pop().expect("there is a chain");
        let environment = story.stage.cluster.environment(HOLDERS[0]).expect("it runs");
        let store = Store::new(story.stores.archive.clone(), Arc::new(Keyring::new(&[[7; 32].into()])), environment);
        let key = store.chain_key(chain.key.as_ref(), "the chain").expect("the key is that of the stores");
        Files { folder: Folder::from(&*chain), chain, store, key }
    }

    async fn segments(&self, partition: PartitionId) -> Vec<Segment> {
        self.store.segments(&self.folder, partition.0, None).await.expect("the store lists")
    }

    /// The keys of all files of the chain.
    fn keys(&self, story: &Story<'_>) -> BTreeSet<String> {
        let prefixes = [self.folder.data(), self.folder.manifests()];
        let keys = story.stores.archive.contents().into_keys();
        keys.filter(|key| prefixes.iter().any(|prefix| key.starts_with(prefix))).collect()
    }

    /// Deletes the table's files that the cluster has left for another history, as an operator would.
    async fn delete_remaining(&self, story: &Story<'_>) -> Told {
        for key in story.stores.archive.contents().into_keys().filter(|key| key.contains("/table/")) {
            self.store.objects.delete(&key).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// The chain's cursor in each partition.
    fn cursors(&self, story: &Story<'_>) -> Vec<(PartitionId, LogProgress)> {
        let leaders = replicas(&story.stage.cluster).filter(|replica| replica.leadership().leads);
        let cursors = leaders.filter_map(|replica| {
            let log = replica.applied(|state| Some(state.archive().chains.get(&self.chain.id)?.log))??;
            Some((replica.description().id, log))
        });
        cursors.collect()
    }

    /// Segments join on to each other, none has a change of a time that an earlier one calls settled, and the cursor is their sum.
    async fn check(&self, partition: PartitionId, cursor: LogProgress) -> Told {
        let segments = self.segments(partition).await;
        let mut sum = LogProgress { up_to: segments.first().ok_or("there is no segment")?.after, ..Default::default() };
        for segment in &segments {
            let changes = self.store.changes((&self.folder, partition.0), segment, &self.key).await;
            let times_ms =
                Vec::from_iter(changes.map_err(|error| error.to_string())?.iter().map(|change| change.at_ms));
            let follows = segment.after == sum.up_to && times_ms.iter().all(|at_ms| *at_ms > sum.settled_ms);
            // A change has more than 30 bytes, and a file is full with 128.
            ensure(follows && times_ms.len() <= 8, || format!("{segment:?} follows {sum:?} with {times_ms:?}"))?;
            sum = LogProgress {
                up_to: segment.up_to,
                settled_ms: segment.settled_ms,
                latest_ms: times_ms.into_iter().fold(sum.latest_ms, u64::max),
                segments: sum.segments + 1,
                bytes: sum.bytes + segment.file.bytes,
            };
        }
        ensure(sum == cursor, || format!("the segments are {sum:?}, and the cursor says {cursor:?}"))
    }
}

async fn is_stored(story: &Story<'_>) -> Told {
    unrest(&story.stage.cluster).await.map_or(Ok(()), Err)
}

fn stall_writes(story: &Story<'_>) {
    story.stores.trouble(|call| call.is_write.then_some(Trouble::Stalled));
}

pub(in crate::schedules) fn segments(seed: u64) -> Played {
    const CHAIN_BYTES: u64 = 15_000;
    // The segments may have so many bytes by the settings, or as the partitions' items have as many.
    let (chain_bytes_least, item_bytes) = if seed.is_multiple_of(2) { (CHAIN_BYTES, 0) } else { (0, CHAIN_BYTES) };
    tell(seed, Settings { chain_bytes_least, chain_age_least: Duration::ZERO, ..small() }, async |story| {
        for pk in [true, false].map(|is_beside| story.stage.pk(KEYS as usize, is_beside)) {
            let item = json!({"pk": {"S": pk}, "text": {"S": "x".repeat(item_bytes as usize)}});
            done(story.stage, Api::PutItem, json!({"TableName": Stage::TABLE, "Item": item})).await;
        }
        // Leaders spread, and a new one may store again what its predecessor has.
        sleep(20 * SECOND).await;
        story.recover().await?;
        is_stored(story).await?;
        let (files, begun_ms) = (Files::of(story), story.now_ms());
        stall_writes(story);
        story.write(2 * KEYS).await?;
        sleep(3 * SECOND).await;
        let behind = backlog(&story.stage.cluster, "archive");
        let is_told = behind.count > 0 && behind.oldest_ms.is_some_and(|ms| (begun_ms..begun_ms + 2_000).contains(&ms));
        ensure(is_told, || format!("changes wait since {begun_ms}, and {behind:?} is said to"))?;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        story.write(KEYS).await?;
        story.stores.heal();
        story.available(&arn).await?;
        is_stored(story).await?;
        // The partition that is not written has to settle the moment as well.
        story.write(1).await?;
        sleep(3 * SECOND).await;
        let cursors = files.cursors(story);
        let latest_ms = cursors.iter().map(|(_, cursor)| cursor.latest_ms).max().unwrap_or(u64::MAX);
        ensure(cursors.iter().all(|(_, cursor)| cursor.settled_ms >= latest_ms), || format!("unsettled: {cursors:?}"))?;
        sleep(10 * SECOND).await;
        for (partition, cursor) in cursors {
            files.check(partition, cursor).await?;
        }
        unrest_after_hand_overs(&story.stage.cluster, story.stage.table).await.map_or(Ok(()), Err)?;

        let most_bytes = |story: &Story<'_>| files.cursors(story).iter().map(|(_, cursor)| cursor.bytes).max();
        let by = story.stage.now() + AMPLE;
        while most_bytes(story).is_some_and(|bytes| bytes <= CHAIN_BYTES) {
            ensure(story.chains().len() == 1 && story.stage.now() < by, || format!("{:?}", files.cursors(story)))?;
            story.write(1).await?;
        }
        while story.chains().len() == 1 {
            ensure(story.stage.now() < by, || format!("no other chain begins: {:?}", files.cursors(story)))?;
            story.write(1).await?;
        }
        Ok(())
    })
}

pub(in crate::schedules) fn full_segment(seed: u64) -> Played {
    tell(seed, Settings { interval: 3_000 * SECOND, ..small() }, async |story| {
        // A copy is whole only with the changes that were made meanwhile, however few they are.
        story.stores.trouble(|call| call.key.contains("/copy-").then_some(Trouble::Stalled));
        story.call(BackupCall::Recovery { enabled: true }).await?;
        sleep(3 * SECOND).await;
        story.write(1).await?;
        story.stores.heal();
        story.recover().await?;
        story.write(2 * KEYS).await?;
        sleep(3 * SECOND).await;
        let behind = backlog(&story.stage.cluster, "archive");
        ensure(behind.count < 10, || format!("more than a file of each partition waits: {behind:?}"))
    })
}

/// A segment that somebody else has stored, by the numbers of the changes that the leader has not stored yet.
#[derive(Clone, Copy, Debug)]
enum Other {
    /// It has those from the one up to the other, as the log does.
    True(usize, usize),
    /// The same, but one of them is another.
    Changed(usize, usize),
    /// It has the first two, and is said to end with the first.
    Longer,
    /// It has all, and is said to go on.
    Beyond,
    /// It has so many, and says that nothing else has happened until now.
    Settled(usize),
    Damaged,
    Mark,
}

/// Stores it behind the cursor of the partition of the least token. Returns its key.
async fn plant(story: &Story<'_>, files: &Files, other: Other) -> Told<String> {
    let (node, place) = (story.stage.cluster.node(HOLDERS[0]).ok_or("it is down")?, (story.stage.table, Token(0)));
    let partition = node.catalog().routing().partition(place.0, place.1).ok_or("there is no partition")?.id;
    let (_, cursor) = files.cursors(story).into_iter().find(|(of, _)| *of == partition).ok_or("nobody leads")?;
    let read = ReadChanges { after: cursor.up_to, bytes_max: 1 << 20 };
    let log = node.door().ask(place, read, Consistency::Strong, node.deadline(AMPLE)).await.expect("the log is read");
    let behind = |count: usize| (0..count).fold(cursor.up_to, |sequence, _| sequence.next());
    let span = |from, to| (behind(from), behind(to), cursor.settled_ms);
    let (span, mut changes): (_, Vec<ItemChange>) = match other {
        Other::True(from, to) | Other::Changed(from, to) => (span(from, to), log.changes[from..to].to_vec()),
        Other::Longer | Other::Damaged => (span(0, 1), log.changes[..2].to_vec()),
        Other::Beyond => ((cursor.up_to, log.up_to.next(), cursor.settled_ms), log.changes),
        Other::Settled(count) => ((cursor.up_to, behind(count), story.now_ms()), log.changes[..count].to_vec()),
        Other::Mark => (span(0, 0), Vec::new()),
    };
    if let (Other::Changed(..), Some(last)) = (other, changes.last_mut()) {
        last.at_ms += 1;
    }
    let label = files.folder.segment(partition.0, span);
    let key = match other {
        Other::Mark => format!("{}{:014}", files.folder.forked(), cursor.settled_ms),
        Other::Damaged => label + &"0".repeat(64),
        _ => {
            let file =
                files.store.write_file(label.clone(), files.key.clone(), move |out| encode_changes(&changes, out));
            return Ok(label + &stator_archive::File::from(&file.await.map_err(|error| error.to_string())?).sha256);
        }
    };
    files.store.objects.put(&key, "nothing".into()).await.map(|_| key).map_err(|error| error.to_string())
}

/// Has the leader find these segments when it has stored its own.
async fn meet(story: &mut Story<'_>, others: &[Other], is_fork: bool) -> Told {
    story.recover().await?;
    is_stored(story).await?;
    let files = Files::of(story);
    let log = files.folder.log(story.catalog().routing().partition(story.stage.table, Token(0)).ok_or("none")?.id.0);
    let stored =
        |story: &Story<'_>| story.stores.archive.contents().into_keys().filter(|key| key.starts_with(&log)).count();
    stall_writes(story);
    story.write(KEYS).await?;
    let mut keys = Vec::new();
    for other in others {
        keys.push(plant(story, &files, *other).await?);
    }
    let before = stored(story);
    story.stores.heal();
    sleep(5 * SECOND).await;
    let is_marked = files.store.forked_ms(&files.folder).await.is_ok_and(|mark| mark.is_some());
    let is_broken = story.chains().iter().any(|chain| chain.id == files.chain.id && chain.failure.is_some());
    let found = [is_marked, is_broken, stored(story) == before];
    ensure(found == [is_fork; 3], || format!("{others:?}: marked, broken, and without the leader's own: {found:?}"))?;
    if !is_fork {
        is_stored(story).await?;
        for key in keys {
            files.store.objects.delete(&key).await.map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// Restarts the cluster with these segments in one partition, and with `writes` before and after the restart. Waits for
/// another chain, and returns the old one with the keys that it had before the restart.
async fn restart_with(story: &mut Story<'_>, others: &[Other], writes: i64) -> Told<(Files, BTreeSet<String>)> {
    story.recover().await?;
    is_stored(story).await?;
    let files = Files::of(story);
    story.stores.trouble(|call| call.is_write.then_some(Trouble::Away));
    story.write(writes).await?;
    for other in others {
        plant(story, &files, *other).await?;
    }
    let before = files.keys(story);
    story.start_all_again(0).await?;
    story.stores.heal();
    story.write(writes).await?;
    story.until("another chain", |story| story.chains().iter().any(|chain| chain.id > files.chain.id)).await?;
    Ok((files, before))
}

pub(in crate::schedules) fn forks(seed: u64) -> Played {
    tell(seed, Settings { dropped_kept_for: 10 * SECOND, ..small() }, async |story| {
        sleep(20 * SECOND).await;
        for (others, is_fork) in [
            (&[Other::True(0, 1), Other::True(0, 4), Other::True(1, 3), Other::Damaged][..], false),
            (&[Other::True(0, 1), Other::Changed(0, 4)], true),
            (&[Other::True(0, 1), Other::Changed(1, 2)], true),
            (&[Other::Longer], true),
            (&[Other::Beyond], true),
            (&[Other::Settled(0)], true),
            (&[Other::Settled(2)], true),
            (&[Other::Mark], true),
        ] {
            meet(story, others, is_fork).await?;
        }
        // Segments that contradict each other are marked, even if their writers stopped before they noticed.
        let (forked, _) = restart_with(story, &[Other::True(0, 1), Other::Changed(0, 1)], KEYS).await?;
        let mark = forked.store.forked_ms(&forked.folder).await.map_err(|error| error.to_string())?;
        ensure(mark.is_some(), || "a fork is not marked after a restart".to_owned())?;
        // A cluster that is only behind notices that at its start, also if nobody writes, and changes no file.
        let mut diverged = Vec::new();
        for (others, writes) in
            [(&[Other::Beyond][..], 0), (&[Other::Mark], 0), (&[Other::True(0, 1), Other::Changed(0, 4)], KEYS)]
        {
            let (files, before) = restart_with(story, others, writes).await?;
            let is_diverged = story.chains().iter().any(|chain| chain.id == files.chain.id && has_diverged(chain));
            ensure(is_diverged, || format!("{others:?} do not count as diverged: {:?}", story.chains()))?;
            diverged.push((files, before));
        }
        end_all_chains(story).await?;
        for (files, before) in diverged {
            same("the files of a diverged chain", &files.keys(story), &before)?;
        }
        ensure(!forked.keys(story).is_empty(), || "the files of a forked chain are deleted".to_owned())?;
        forked.delete_remaining(story).await
    })
}

async fn end_all_chains(story: &Story<'_>) -> Told {
    story.call(BackupCall::Recovery { enabled: false }).await?;
    story.until("the end of all chains", |story| story.chains().is_empty()).await
}

pub(in crate::schedules) fn chain_begun_twice(seed: u64) -> Played {
    tell(seed, Settings { dropped_kept_for: 10 * SECOND, ..small() }, async |story| {
        // The first chain lends its manifest and its key to the other history.
        story.recover().await?;
        let other = Files::of(story);
        let manifest = other.store.manifest(&other.folder.manifest(None)).await.map_err(|error| error.to_string())?;
        end_all_chains(story).await?;
        // Without a manifest, only the key tells the histories apart.
        for has_manifest in [true, false].into_iter().filter(|has_manifest| *has_manifest || other.key.is_some()) {
            story.stores.trouble(|call| (call.is_write && call.key.starts_with("data/")).then_some(Trouble::Away));
            story.call(BackupCall::Recovery { enabled: true }).await?;
            story.until("an open chain", |story| story.chains().iter().any(|chain| chain.from_ms > 0)).await?;
            sleep(SECOND).await;
            let files = Files { key: other.key.clone(), ..Files::of(story) };
            if has_manifest {
                let encoded = Manifest { chain: files.chain.id, ..manifest.clone() }.encode();
                let stored = files.store.objects.put(&files.folder.manifest(None), encoded.into()).await;
                stored.map_err(|error| error.to_string())?;
            } else {
                plant(story, &files, Other::Settled(0)).await?;
            }
            let before = files.keys(story);
            story.start_all_again(0).await?;
            story.stores.heal();
            story.until("a diverged chain", |story| story.chains().iter().any(|chain| has_diverged(chain))).await?;
            end_all_chains(story).await?;
            same("the files of the other history", &files.keys(story), &before)?;
            files.delete_remaining(story).await?;
        }
        Ok(())
    })
}

pub(in crate::schedules) fn unknown_backup(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.recover().await?;
        let files = Files::of(story);
        let unknown = files.folder.manifest(Some(JobId::default()));
        files.store.objects.put(&unknown, "{}".into()).await.map_err(|error| error.to_string())?;
        let node = story.stage.cluster.node(HOLDERS[0]).ok_or("it is down")?;
        let broken = ArchiveChange::Chain(
            story.stage.table,
            files.chain.id,
            ChainChange::Break { reason: FELL_BEHIND.to_owned() },
        );
        node.change(broken.into(), node.deadline(AMPLE)).await.map_err(|error| error.to_string())?;
        end_all_chains(story).await?;
        ensure(files.keys(story).contains(&unknown), || "the backup of the other history is deleted".to_owned())?;
        files.delete_remaining(story).await
    })
}

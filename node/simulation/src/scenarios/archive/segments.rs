//! Scenarios for how a partition leader uploads its changes to the backup archive as segment files, and how it handles
//! segments that other writers have uploaded.

use super::fixture::{ArchiveFixture, KEYS, StepResult, ensure, ensure_eq, small_settings, with_fixture};
use crate::{
    archive::FELL_BEHIND,
    scenarios::{
        ScenarioResult,
        api_client::request_ok,
        consumers::{backlog, check_drained, check_drained_after_transfers, replicas},
        context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES},
    },
    stores::StoreFault,
};
use serde_json::json;
use stator_backup_model::archive::{Folder, ItemChange, Keyring, Manifest, Segment, encode_changes};
use stator_backup_service::{ChainKey, Settings, Store, has_diverged};
use stator_catalog::{
    JobId,
    archive::{ArchiveChange, Chain, ChainChange},
};
use stator_cluster::Consistency;
use stator_commands::archive::{LogProgress, ReadChanges};
use stator_dynamodb_model::api::Operation as Api;
use stator_item::{KeyPosition, PartitionId, Token};
use stator_workloads::backup_wire::BackupCall;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Direct access to the files of the newest backup chain, bypassing the cluster.
pub(super) struct ChainFiles {
    chain: Arc<Chain>,
    pub folder: Folder,
    pub store: Store,
    key: ChainKey,
}

impl ChainFiles {
    pub fn of(fixture: &ArchiveFixture<'_>) -> ChainFiles {
        let chain = fixture.chains().pop().expect("the table has a backup chain");
        let environment = fixture.ctx.cluster.environment(TABLE_NODES[0]).expect("the node is running");
        let store = Store::new(fixture.stores.archive.clone(), Arc::new(Keyring::new(&[[7; 32].into()])), environment);
        let key =
            store.chain_key(chain.key.as_ref(), "the chain").expect("the keyring matches the simulated archive's key");
        ChainFiles { folder: Folder::from(&*chain), chain, store, key }
    }

    pub async fn segments(&self, partition: PartitionId) -> Vec<Segment> {
        self.store.segments(&self.folder, partition.0, None).await.expect("listing the segments succeeds")
    }

    /// Returns the object keys of all files of the backup chain.
    fn keys(&self, fixture: &ArchiveFixture<'_>) -> BTreeSet<String> {
        let prefixes = [self.folder.data(), self.folder.manifests()];
        let keys = fixture.stores.archive.contents().into_keys();
        keys.filter(|key| prefixes.iter().any(|prefix| key.starts_with(prefix))).collect()
    }

    /// Deletes the table's remaining backup files, as an operator would. The cluster keeps them because they may belong
    /// to a diverged copy of the cluster.
    pub async fn delete_remaining(&self, fixture: &ArchiveFixture<'_>) -> StepResult {
        for key in fixture.stores.archive.contents().into_keys().filter(|key| key.contains("/table/")) {
            self.store.objects.delete(&key).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Returns, for each partition, the position up to which its changes have been uploaded to the backup chain.
    fn cursors(&self, fixture: &ArchiveFixture<'_>) -> Vec<(PartitionId, LogProgress)> {
        let leaders = replicas(&fixture.ctx.cluster).filter(|replica| replica.leadership().leads);
        let cursors = leaders.filter_map(|replica| {
            let log = replica.applied(|state| Some(state.archive().chains.get(&self.chain.id)?.log))??;
            Some((replica.description().id, log))
        });
        cursors.collect()
    }

    /// Checks that a partition's backup segments are contiguous, that each segment's changes are later than the time up
    /// to which the previous one claimed to be complete, and that `cursor` matches the segments' totals.
    async fn check(&self, partition: PartitionId, cursor: LogProgress) -> StepResult {
        let segments = self.segments(partition).await;
        let mut sum =
            LogProgress { up_to: segments.first().ok_or("the partition has no segments")?.after, ..Default::default() };
        for segment in &segments {
            let changes = self.store.changes((&self.folder, partition.0), segment, &self.key).await;
            let changes = changes.map_err(|error| error.to_string())?;
            let times_ms = Vec::from_iter(changes.iter().map(|change| change.at_ms));
            let follows = segment.after == sum.up_to && times_ms.iter().all(|at_ms| *at_ms > sum.resolved_ms);
            // A change takes more than 30 bytes and a file is full at 128 bytes, so a segment holds only a few changes.
            ensure(follows && times_ms.len() <= 8, || {
                format!("{segment:?} is too large or does not continue from {sum:?}; change times: {times_ms:?}")
            })?;
            sum = LogProgress {
                up_to: segment.up_to,
                resolved_ms: segment.resolved_ms,
                latest_ms: times_ms.into_iter().fold(sum.latest_ms, u64::max),
                segments: sum.segments + 1,
                bytes: sum.bytes + changes.iter().map(|change| change.bytes() as u64).sum::<u64>(),
            };
        }
        ensure(sum == cursor, || format!("the segments add up to {sum:?}, but the cursor is {cursor:?}"))
    }
}

async fn wait_until_stored(fixture: &ArchiveFixture<'_>) -> StepResult {
    check_drained(&fixture.ctx.cluster).await.map_or(Ok(()), Err)
}

fn stall_writes(fixture: &ArchiveFixture<'_>) {
    fixture.stores.inject_faults(|call| call.is_write.then_some(StoreFault::Stalled));
}

pub(in crate::scenarios) fn segments(seed: u64) -> ScenarioResult {
    const CHAIN_BYTES: u64 = 15_000;
    // With even seeds, the settings limit the backup chain's size. With odd seeds, the limit follows from the size of
    // the table's items.
    let (chain_bytes_min, item_bytes) = if seed.is_multiple_of(2) { (CHAIN_BYTES, 0) } else { (0, CHAIN_BYTES) };
    with_fixture(
        seed,
        Settings { chain_bytes_min, chain_age_min: Duration::ZERO, ..small_settings() },
        async |fixture| {
            for pk in [true, false].map(|same_partition| fixture.ctx.pk(KEYS as usize, same_partition)) {
                let item = json!({"pk": {"S": pk}, "text": {"S": "x".repeat(item_bytes as usize)}});
                request_ok(fixture.ctx, Api::PutItem, json!({"TableName": ScenarioContext::TABLE, "Item": item})).await;
            }
            // Wait until leadership is balanced, because a new leader may upload its predecessor's changes again.
            sleep(20 * SECOND).await;
            fixture.enable_pitr().await?;
            wait_until_stored(fixture).await?;
            let (files, start_ms) = (ChainFiles::of(fixture), fixture.now_ms());
            stall_writes(fixture);
            fixture.write(2 * KEYS).await?;
            sleep(3 * SECOND).await;
            let behind = backlog(&fixture.ctx.cluster, "archive");
            let is_reported =
                behind.count > 0 && behind.oldest_ms.is_some_and(|ms| (start_ms..start_ms + 2_000).contains(&ms));
            ensure(is_reported, || {
                format!("changes have been waiting since {start_ms} ms, but the reported backlog is {behind:?}")
            })?;
            let (arn, _) = fixture.backup(BackupCall::Create).await?;
            fixture.write(KEYS).await?;
            fixture.stores.heal();
            fixture.wait_available(&arn).await?;
            wait_until_stored(fixture).await?;
            // Even the partition that gets no write must advance its resolved timestamp, the time up to which its
            // backup is complete.
            fixture.write(1).await?;
            sleep(3 * SECOND).await;
            let cursors = files.cursors(fixture);
            let latest_ms = cursors.iter().map(|(_, cursor)| cursor.latest_ms).max().unwrap_or(u64::MAX);
            ensure(cursors.iter().all(|(_, cursor)| cursor.resolved_ms >= latest_ms), || {
                format!("a resolved timestamp is behind the latest change: {cursors:?}")
            })?;
            sleep(10 * SECOND).await;
            for (partition, cursor) in cursors {
                files.check(partition, cursor).await?;
            }
            check_drained_after_transfers(&fixture.ctx.cluster, fixture.ctx.table).await.map_or(Ok(()), Err)?;

            let most_bytes =
                |fixture: &ArchiveFixture<'_>| files.cursors(fixture).iter().map(|(_, cursor)| cursor.bytes).max();
            let deadline = fixture.ctx.now() + LONG_TIMEOUT;
            while most_bytes(fixture).is_some_and(|bytes| bytes <= CHAIN_BYTES) {
                ensure(fixture.chains().len() == 1 && fixture.ctx.now() < deadline, || {
                    format!("{:?}", files.cursors(fixture))
                })?;
                fixture.write(1).await?;
            }
            while fixture.chains().len() == 1 {
                ensure(fixture.ctx.now() < deadline, || {
                    format!("no new chain was started: {:?}", files.cursors(fixture))
                })?;
                fixture.write(1).await?;
            }
            Ok(())
        },
    )
}

pub(in crate::scenarios) fn full_segment(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { interval: 3_000 * SECOND, ..small_settings() }, async |fixture| {
        // A base snapshot is complete only once the writes made while it was taken are uploaded too, however few they
        // are.
        fixture.stores.inject_faults(|call| call.key.contains("/copy-").then_some(StoreFault::Stalled));
        fixture.call(BackupCall::Recovery { enabled: true }).await?;
        sleep(3 * SECOND).await;
        fixture.write(1).await?;
        fixture.stores.heal();
        fixture.enable_pitr().await?;
        fixture.write(2 * KEYS).await?;
        sleep(3 * SECOND).await;
        let behind = backlog(&fixture.ctx.cluster, "archive");
        ensure(behind.count < 10, || format!("the backlog exceeds one file per partition: {behind:?}"))
    })
}

/// A backup segment file uploaded by a writer other than the current leader. The variants' numbers are indexes into the
/// list of changes that the leader has not uploaded yet.
#[derive(Clone, Copy, Debug)]
enum ForeignSegment {
    /// Contains the changes in this index range, exactly as they are in the log.
    Matching(usize, usize),
    /// Contains the changes in this index range, but the last one differs from the log.
    Altered(usize, usize),
    /// A segment that contains the first two changes, but claims to end after the first.
    ExtraChange,
    /// A segment that contains all changes, and claims to extend beyond the end of the partition's change log.
    BeyondLog,
    /// A segment that contains this many changes, and claims that no other changes have happened up to now.
    Resolved(usize),
    Damaged,
    ForkMarker,
}

/// Stores a backup segment as if another writer had uploaded it, right after the last uploaded change of the table's
/// first partition. Returns the segment's object key.
async fn store_foreign_segment(
    fixture: &ArchiveFixture<'_>,
    files: &ChainFiles,
    other: ForeignSegment,
) -> StepResult<String> {
    let (node, target) =
        (fixture.ctx.cluster.node(TABLE_NODES[0]).ok_or("the node is down")?, (fixture.ctx.table, KeyPosition::MIN));
    let partition = node.catalog().routing().partition(target.0, target.1).ok_or("no partition owns token 0")?.id;
    let (_, cursor) =
        files.cursors(fixture).into_iter().find(|(of, _)| *of == partition).ok_or("the partition has no leader")?;
    let read = ReadChanges { after: cursor.up_to, bytes_max: 1 << 20 };
    let log = node
        .partition_client()
        .ask(target, read, Consistency::Strong, node.deadline(LONG_TIMEOUT))
        .await
        .expect("reading the change log succeeds");
    let behind = |count: usize| (0..count).fold(cursor.up_to, |sequence, _| sequence.next());
    let span = |from, to| (behind(from), behind(to), cursor.resolved_ms);
    let (span, mut changes): (_, Vec<ItemChange>) = match other {
        ForeignSegment::Matching(from, to) | ForeignSegment::Altered(from, to) => {
            (span(from, to), log.changes[from..to].to_vec())
        }
        ForeignSegment::ExtraChange | ForeignSegment::Damaged => (span(0, 1), log.changes[..2].to_vec()),
        ForeignSegment::BeyondLog => ((cursor.up_to, log.up_to.next(), cursor.resolved_ms), log.changes),
        ForeignSegment::Resolved(count) => {
            ((cursor.up_to, behind(count), fixture.now_ms()), log.changes[..count].to_vec())
        }
        ForeignSegment::ForkMarker => (span(0, 0), Vec::new()),
    };
    if let (ForeignSegment::Altered(..), Some(last)) = (other, changes.last_mut()) {
        last.at_ms += 1;
    }
    let label = files.folder.segment(partition.0, span);
    let key = match other {
        ForeignSegment::ForkMarker => format!("{}{:014}", files.folder.fork_marker_prefix(), cursor.resolved_ms),
        ForeignSegment::Damaged => label + &"0".repeat(64),
        _ => {
            let file =
                files.store.write_file(label.clone(), files.key.clone(), move |out| encode_changes(&changes, out));
            return Ok(label
                + &stator_backup_model::archive::File::from(&file.await.map_err(|error| error.to_string())?).sha256);
        }
    };
    files.store.objects.put(&key, "nothing".into()).await.map(|_| key).map_err(|error| error.to_string())
}

/// Makes the running leader find another writer's backup segments (`others`) when it uploads its own. Checks that it
/// reports a diverged (forked) table history if and only if `is_fork` is set.
async fn check_fork_detection(
    fixture: &mut ArchiveFixture<'_>,
    others: &[ForeignSegment],
    is_fork: bool,
) -> StepResult {
    fixture.enable_pitr().await?;
    wait_until_stored(fixture).await?;
    let files = ChainFiles::of(fixture);
    let log = files.folder.log_prefix(
        fixture
            .catalog()
            .routing()
            .partition(fixture.ctx.table, Token(0).start())
            .ok_or("no partition owns token 0")?
            .id
            .0,
    );
    let stored = |fixture: &ArchiveFixture<'_>| {
        fixture.stores.archive.contents().into_keys().filter(|key| key.starts_with(&log)).count()
    };
    stall_writes(fixture);
    fixture.write(KEYS).await?;
    let mut keys = Vec::new();
    for other in others {
        keys.push(store_foreign_segment(fixture, &files, *other).await?);
    }
    let before = stored(fixture);
    fixture.stores.heal();
    sleep(5 * SECOND).await;
    let is_marked = files.store.forked_ms(&files.folder).await.is_ok_and(|mark| mark.is_some());
    let is_broken = fixture.chains().iter().any(|chain| chain.id == files.chain.id && chain.failure.is_some());
    let found = [is_marked, is_broken, stored(fixture) == before];
    ensure(found == [is_fork; 3], || {
        format!("{others:?}: unexpected [fork marked, chain broken, leader's own segments absent]: {found:?}")
    })?;
    if !is_fork {
        wait_until_stored(fixture).await?;
        for key in keys {
            files.store.objects.delete(&key).await.map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// Restarts the cluster after adding another writer's backup segments (`others`) for one partition. Does `writes`
/// writes before and after the restart. Waits for a new backup chain, and returns the old chain with the object keys
/// that it had before the restart.
async fn restart_with(
    fixture: &mut ArchiveFixture<'_>,
    others: &[ForeignSegment],
    writes: i64,
) -> StepResult<(ChainFiles, BTreeSet<String>)> {
    fixture.enable_pitr().await?;
    wait_until_stored(fixture).await?;
    let files = ChainFiles::of(fixture);
    fixture.stores.inject_faults(|call| call.is_write.then_some(StoreFault::Unavailable));
    fixture.write(writes).await?;
    for other in others {
        store_foreign_segment(fixture, &files, *other).await?;
    }
    let before = files.keys(fixture);
    fixture.restart_all(0).await?;
    fixture.stores.heal();
    fixture.write(writes).await?;
    fixture.wait_until("a new chain", |fixture| fixture.chains().iter().any(|chain| chain.id > files.chain.id)).await?;
    Ok((files, before))
}

pub(in crate::scenarios) fn forks(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { deletion_delay: 10 * SECOND, ..small_settings() }, async |fixture| {
        sleep(20 * SECOND).await;
        for (others, is_fork) in [
            (
                &[
                    ForeignSegment::Matching(0, 1),
                    ForeignSegment::Matching(0, 4),
                    ForeignSegment::Matching(1, 3),
                    ForeignSegment::Damaged,
                ][..],
                false,
            ),
            (&[ForeignSegment::Matching(0, 1), ForeignSegment::Altered(0, 4)], true),
            (&[ForeignSegment::Matching(0, 1), ForeignSegment::Altered(1, 2)], true),
            (&[ForeignSegment::ExtraChange], true),
            (&[ForeignSegment::BeyondLog], true),
            (&[ForeignSegment::Resolved(0)], true),
            (&[ForeignSegment::Resolved(2)], true),
            (&[ForeignSegment::ForkMarker], true),
        ] {
            check_fork_detection(fixture, others, is_fork).await?;
        }
        // Backup segments that contradict each other must be marked as a diverged (forked) table history, even if their
        // writers stopped before noticing the conflict.
        let (forked, _) =
            restart_with(fixture, &[ForeignSegment::Matching(0, 1), ForeignSegment::Altered(0, 1)], KEYS).await?;
        let mark = forked.store.forked_ms(&forked.folder).await.map_err(|error| error.to_string())?;
        ensure(mark.is_some(), || "a fork is not marked after a restart".to_owned())?;
        // In these cases the backup archive is ahead of the cluster: it has additional changes, but no conflicting
        // ones. The cluster must detect this at startup, even without writes, and must not modify any archive file.
        let mut diverged = Vec::new();
        for (others, writes) in [
            (&[ForeignSegment::BeyondLog][..], 0),
            (&[ForeignSegment::ForkMarker], 0),
            (&[ForeignSegment::Matching(0, 1), ForeignSegment::Altered(0, 4)], KEYS),
        ] {
            let (files, before) = restart_with(fixture, others, writes).await?;
            let is_diverged = fixture.chains().iter().any(|chain| chain.id == files.chain.id && has_diverged(chain));
            ensure(is_diverged, || {
                format!("the chain is not reported as diverged after {others:?}: {:?}", fixture.chains())
            })?;
            diverged.push((files, before));
        }
        end_all_chains(fixture).await?;
        for (files, before) in diverged {
            ensure_eq("the files of a diverged chain", &files.keys(fixture), &before)?;
        }
        ensure(!forked.keys(fixture).is_empty(), || "the files of a forked chain were deleted".to_owned())?;
        forked.delete_remaining(fixture).await
    })
}

pub(super) async fn end_all_chains(fixture: &ArchiveFixture<'_>) -> StepResult {
    fixture.call(BackupCall::Recovery { enabled: false }).await?;
    fixture.wait_until("the deletion of all chains", |fixture| fixture.chains().is_empty()).await
}

pub(in crate::scenarios) fn chain_started_twice(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { deletion_delay: 10 * SECOND, ..small_settings() }, async |fixture| {
        // Reuse the first backup chain's manifest and encryption key to fake the files of a diverged copy of the
        // cluster.
        fixture.enable_pitr().await?;
        let other = ChainFiles::of(fixture);
        let manifest = other.store.manifest(&other.folder.manifest(None)).await.map_err(|error| error.to_string())?;
        end_all_chains(fixture).await?;
        // Without a manifest, only the encryption key distinguishes this cluster's backup chain from that of a diverged
        // copy.
        for has_manifest in [true, false].into_iter().filter(|has_manifest| *has_manifest || other.key.is_some()) {
            fixture.stores.inject_faults(|call| {
                (call.is_write && call.key.starts_with("data/")).then_some(StoreFault::Unavailable)
            });
            fixture.call(BackupCall::Recovery { enabled: true }).await?;
            fixture
                .wait_until("an open chain", |fixture| fixture.chains().iter().any(|chain| chain.from_ms > 0))
                .await?;
            sleep(SECOND).await;
            let files = ChainFiles { key: other.key.clone(), ..ChainFiles::of(fixture) };
            if has_manifest {
                let encoded = Manifest { chain: files.chain.id, ..manifest.clone() }.encode();
                let stored = files.store.objects.put(&files.folder.manifest(None), encoded.into()).await;
                stored.map_err(|error| error.to_string())?;
            } else {
                store_foreign_segment(fixture, &files, ForeignSegment::Resolved(0)).await?;
            }
            let before = files.keys(fixture);
            fixture.restart_all(0).await?;
            fixture.stores.heal();
            fixture
                .wait_until("a diverged chain", |fixture| fixture.chains().iter().any(|chain| has_diverged(chain)))
                .await?;
            end_all_chains(fixture).await?;
            ensure_eq("the files of the diverged history", &files.keys(fixture), &before)?;
            files.delete_remaining(fixture).await?;
        }
        Ok(())
    })
}

pub(in crate::scenarios) fn unknown_backup(seed: u64) -> ScenarioResult {
    with_fixture(seed, small_settings(), async |fixture| {
        fixture.enable_pitr().await?;
        let files = ChainFiles::of(fixture);
        let unknown = files.folder.manifest(Some(JobId::default()));
        files.store.objects.put(&unknown, "{}".into()).await.map_err(|error| error.to_string())?;
        let node = fixture.ctx.cluster.node(TABLE_NODES[0]).ok_or("the node is down")?;
        let broken = ArchiveChange::Chain(
            fixture.ctx.table,
            files.chain.id,
            ChainChange::Break { reason: FELL_BEHIND.to_owned() },
        );
        node.change(broken.into(), node.deadline(LONG_TIMEOUT)).await.map_err(|error| error.to_string())?;
        end_all_chains(fixture).await?;
        ensure(files.keys(fixture).contains(&unknown), || {
            "a backup that belongs to another history was deleted".to_owned()
        })?;
        files.delete_remaining(fixture).await
    })
}

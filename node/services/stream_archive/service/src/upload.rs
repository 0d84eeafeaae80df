//! Uploads the oldest stream records of the partitions that this node leads, and then lets the partitions drop them.
//!
//! An upload needs no fencing. It has only committed records, and takes effect only if the partition accepts it as its
//! next segment. The files of every other upload are deleted when their shard expires.

use crate::{
    Settings,
    files::{Index, IndexEntry, Records, SegmentName},
    lacks_key,
};
use futures::{StreamExt, stream};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_backup_service::{Archive, ArchiveError, ChainKey};
use stator_catalog::archive::ArchiveChange;
use stator_changelog::{SequenceNumber, StreamSegment, decode_record};
use stator_cluster::{
    Node,
    stream_quota::{self, Retention},
};
use stator_commands::streams::{AddSegment, LocalShard};
use stator_environment::Register;
use stator_partition::streams::local_shards;
use stator_replica::Replica;
use std::{sync::Arc, time::Duration};

const CONCURRENT_UPLOADS_MAX: usize = 4;
/// The newest records of all replicas together may take this fraction of the node's quota.
const KEPT_QUOTA_DIVISOR: u64 = 8;
/// The delay after an upload had to wait for the archive's lease or for a new leader.
const RETRY_DELAY: Duration = Duration::from_secs(2);

pub(crate) struct Uploader {
    node: Arc<Node>,
    archive: Arc<Archive>,
    settings: Settings,
    retention: Retention,
    archived_bytes: Counter,
}

/// The next segment of a partition: about `bytes` from the start of `local`.
#[derive(PartialEq, Eq, Debug)]
struct Plan {
    local: LocalShard,
    bytes: u64,
    /// Whether another segment is due right after it.
    has_more: bool,
}

impl Plan {
    fn of(shards: Vec<LocalShard>, kept_bytes: u64, segment_bytes_max: u64) -> Option<Plan> {
        let surplus = shards.iter().map(|local| local.bytes).sum::<u64>().saturating_sub(kept_bytes);
        let local = shards.into_iter().next().filter(|_| surplus >= kept_bytes)?;
        let bytes = surplus.min(segment_bytes_max);
        Some(Plan { has_more: surplus - bytes.min(local.bytes) >= kept_bytes, local, bytes })
    }
}

/// Whether the outcome of an upload shows that the archive takes the records as fast as they are written. One that is
/// slower does not keep them from reaching the quota.
fn keeps_up(outcome: &Result<bool, ArchiveError>) -> bool {
    outcome.as_ref().map_or_else(|error| !error.is_archive_fault(), |has_more| !has_more)
}

impl Uploader {
    pub fn new(
        node: &Arc<Node>,
        archive: &Arc<Archive>,
        settings: &Settings,
        retention: Retention,
        registry: &mut Registry,
    ) -> Uploader {
        let archived_bytes =
            registry.metric("archived_bytes", "Stream records that this node moved to the archive, before compression");
        Uploader { node: node.clone(), archive: archive.clone(), settings: settings.clone(), retention, archived_bytes }
    }

    /// Runs until the node stops.
    pub async fn run(self) {
        let interval = self.archive.settings.interval;
        loop {
            let is_allowed = !lacks_key(&self.archive, &self.node.catalog());
            let outcomes = if is_allowed { self.upload_all().await } else { Vec::new() };
            let failure = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).find(|it| it.is_archive_fault());
            failure.into_iter().for_each(|error| self.archive.record_failure(error));
            stream_quota::set_archiving(&self.node, is_allowed && outcomes.iter().all(keeps_up));
            let delays = outcomes.iter().map(|outcome| match outcome {
                Ok(true) => Duration::ZERO,
                Err(error) if !error.is_archive_fault() => RETRY_DELAY,
                _ => interval,
            });
            self.node.environment().sleep(delays.fold(interval, Duration::min)).await;
        }
    }

    /// Uploads one segment of each partition that has one due. Returns for each whether it has another.
    async fn upload_all(&self) -> Vec<Result<bool, ArchiveError>> {
        let Settings { kept_bytes_min, kept_bytes_max, segment_bytes_max, .. } = self.settings;
        let replicas = stream_quota::bytes_by_partition(&self.node);
        let share = stream_quota::usage(&self.node).quota_bytes / KEPT_QUOTA_DIVISOR / replicas.len().max(1) as u64;
        let kept_bytes = share.clamp(kept_bytes_min, kept_bytes_max);
        let mut uploads = Vec::new();
        for replica in replicas.into_keys().filter_map(|partition| self.node.locator().replica(partition)) {
            let shards = replica.applied(local_shards).filter(|_| replica.leadership().leads).unwrap_or_default();
            uploads.extend(Plan::of(shards, kept_bytes, segment_bytes_max).map(|plan| self.upload(replica, plan)));
        }
        stream::iter(uploads).buffer_unordered(CONCURRENT_UPLOADS_MAX).collect().await
    }

    async fn upload(&self, replica: Arc<Replica>, Plan { local, bytes, has_more }: Plan) -> Result<bool, ArchiveError> {
        let (store, environment) = (&self.archive.store, self.node.environment());
        let now_ms = environment.clock.wall_ms();
        self.prepare_archive(now_ms).await?;
        let (LocalShard { stream, first, .. }, shard) = (local.clone(), local.shard.id);
        let expires_ms = self.retention.expires_ms(&local, now_ms);
        let name = SegmentName { expires_ms, partition: replica.description().id, stream, shard, first };
        let mut index = Index { key: store.keys.new_key(|bytes| environment.random.fill(bytes)), files: Vec::new() };
        let key = store.chain_key(index.key.as_ref(), &name.records())?;
        let (mut next, mut uploaded_bytes) = (first, 0);
        let (last, last_created_ms) = loop {
            let bytes_max = self.settings.file_bytes.min(bytes - uploaded_bytes);
            let (entry, file_bytes) = self.upload_file(&replica, (name, &key), (next, local.last), bytes_max).await?;
            let end = (entry.last, entry.last_created_ms);
            (next, uploaded_bytes) = (entry.last.next(), uploaded_bytes + file_bytes);
            index.files.push(entry);
            if next > local.last || uploaded_bytes >= bytes {
                break end;
            }
        };
        let file =
            store.write_file(name.index(), None, move |out| out.extend(stator_format::encode(&index, 0))).await?;
        let (index_sha256, index_bytes) = (file.sha256, file.bytes);
        let segment = StreamSegment { shard, first, last, last_created_ms, expires_ms, index_sha256, index_bytes };
        replica.ask(AddSegment { stream, segment }).await?;
        self.archived_bytes.inc_by(uploaded_bytes);
        tracing::debug!(partition = %name.partition, %first, %last, "moved stream records to the archive");
        Ok(has_more)
    }

    /// Uploads the first records from `first` to `last`. Returns the file, and the records' size.
    async fn upload_file(
        &self,
        replica: &Arc<Replica>,
        (name, key): (SegmentName, &ChainKey),
        (first, last): (SequenceNumber, SequenceNumber),
        bytes_max: u64,
    ) -> Result<(IndexEntry, u64), ArchiveError> {
        let gone = || ArchiveError::NotYet("the replica no longer has the stream records");
        let replica = replica.clone();
        let records = self.node.environment().blocking(move || replica.stored_changes(first..=last, bytes_max)).await;
        let records = records.flatten().ok_or_else(gone)?;
        let last = SequenceNumber(first.0 + records.len() as u64 - 1);
        let last_record = records.last().and_then(|stored| decode_record(last, stored).ok()).ok_or_else(gone)?;
        let bytes: usize = records.iter().map(|stored| stored.len()).sum();
        let encode = move |out: &mut Vec<u8>| out.extend(stator_format::encode(&Records(records), bytes));
        let file = self.archive.store.write_file(name.records(), key.clone(), encode).await?;
        Ok((IndexEntry { first, last, last_created_ms: last_record.created_ms, file }, bytes as u64))
    }

    /// Tells the catalog that the archive has stream files, so that the cluster keeps to this archive, holds its lease
    /// and deletes the files. Then checks that this node may write.
    async fn prepare_archive(&self, now_ms: u64) -> Result<(), ArchiveError> {
        let Retention { rollover_age, after_closing } = self.retention;
        let needed_ms = now_ms.saturating_add(after_closing.as_millis() as u64);
        if self.node.catalog().archive.stream_files_until_ms < Some(needed_ms) {
            self.archive.check().await?;
            let until_ms = needed_ms.saturating_add(rollover_age.as_millis() as u64);
            self.archive.change(ArchiveChange::KeepStreamFiles { until_ms }).await?;
        }
        self.archive.check_encryption()?;
        self.archive.check_writable().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::StreamLabel;
    use stator_changelog::{Shard, ShardId};

    /// Returns the size of the next segment and whether another follows, when 10 bytes stay and a segment has 100.
    fn plan(shard_bytes: &[u64]) -> Option<(u64, bool)> {
        let (first, id) = (SequenceNumber(1), ShardId { created_ms: 1, tail: 1 });
        let shard = Shard { id, parent: None, starting: first, closed: None, ranges: Vec::new() };
        let local = |bytes: &u64| LocalShard {
            stream: StreamLabel(1),
            shard: shard.clone(),
            first,
            last: first,
            bytes: *bytes,
        };
        Plan::of(shard_bytes.iter().map(local).collect(), 10, 100).map(|plan| (plan.bytes, plan.has_more))
    }

    #[test]
    fn segment_takes_all_but_the_newest_records_once_there_are_twice_as_many() {
        assert_eq!([plan(&[]), plan(&[19]), plan(&[9, 9])], [None; 3]);
        assert_eq!(plan(&[20]), Some((10, false)));
        assert_eq!(plan(&[119]), Some((100, false)));
        assert_eq!(plan(&[120]), Some((100, true)));
        assert_eq!(plan(&[1, 30]), Some((21, true)), "the segment ends with the first shard");
    }

    #[test]
    fn archive_that_fails_or_leaves_segments_due_does_not_keep_up() {
        let outcomes = [Ok(false), Err(ArchiveError::NotYet("no leader")), Ok(true), Err(ArchiveError::NotSet)];
        assert_eq!(outcomes.each_ref().map(keeps_up), [true, true, false, false]);
    }
}

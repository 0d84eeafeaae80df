//! Keeps a backup chain from growing: merges its small segments, folds its expired changes into a new base snapshot,
//! and deletes the files that nothing uses (`docs/design/archive.md`, "Compaction"). It reads only the archive.
//!
//! Guarantees:
//! - The files can restore every time since the latest base manifest's `from_ms`, after a crash at any step.
//! - A file is deleted only after a new base manifest is stored, and if neither that nor a backup needs it. So a reader
//!   that misses a file can tell a compaction from damage by the generation.

mod files;
#[cfg(test)]
mod tests;

pub use files::unused_files;
pub(crate) use files::{latest_generation, update_base};

use crate::{ArchiveError, ItemReader, RestorePoint, Settings, Store, reader::fetch_segments};
use bytes::Bytes;
use futures::{TryStreamExt, future::try_join_all};
use stator_backup_model::archive::{
    File, Folder, Manifest, PartitionFiles, PartitionRange, Row, Segment, TableSizes, decode_changes, encode_rows,
};
use stator_changelog::SequenceNumber;
use stator_environment::Priority;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};
use xxhash_rust::xxh3::xxh3_64;

/// A range gets a new base snapshot once a change has been expired for the recovery period divided by this. For 35
/// days, the table is then rewritten about once a week.
const GRACE_DIVISOR: u64 = 7;
/// A long compaction saves its progress this many times in an interval.
const SAVES_PER_INTERVAL: u32 = 24;
/// Each file is verified once in this many compaction intervals.
const INTERVALS_PER_SCRUB: u32 = 7;
const CONCURRENT_DELETIONS_MAX: usize = 32;

/// The cluster that may change a backup chain.
pub(crate) trait ChainOwner: Sync {
    /// Fails unless this process may write and delete the chain's files.
    fn check_writable(&self) -> impl Future<Output = Result<(), ArchiveError>> + Send;

    /// Gives up the times before `from_ms`, and returns the generation of the next base manifest. Fails if those times
    /// are needed, or if another compaction has got a generation since this one began.
    fn next_generation(&self, from_ms: u64) -> impl Future<Output = Result<u64, ArchiveError>> + Send;

    /// Waits for the chain's backups that are being created now. Fails if another compaction has got a generation.
    fn wait_for_backups(&self) -> impl Future<Output = Result<(), ArchiveError>> + Send;

    /// Returns the keys of the manifests of the chain's available backups.
    fn backups(&self) -> BTreeSet<String>;

    fn sizes(&self) -> impl Future<Output = Option<TableSizes>> + Send;
}

/// One compaction of one backup chain.
pub(crate) struct Compactor<'a, O> {
    pub store: &'a Store,
    pub settings: &'a Settings,
    pub folder: Folder,
    /// The last time of a chain that has ended, or `u64::MAX`.
    pub until_ms: u64,
    pub owner: &'a O,
}

impl<O: ChainOwner> Compactor<'_, O> {
    /// Compacts the chain, of which the times since `needed_from_ms` must stay restorable. The segments before the
    /// resolved timestamp `merged_ms` have been merged. Returns the next value of that.
    pub async fn run(&self, merged_ms: u64, needed_from_ms: u64, now_ms: u64) -> Result<u64, ArchiveError> {
        let (clock, interval) = (&self.store.environment.clock, self.settings.compaction_interval);
        let mut manifest = self.store.manifest(&self.folder.manifest(None)).await?;
        // Without the backups' manifests nothing can be deleted, so each attempt would only add files.
        self.pinned().await?;
        let merged_ms = self.merge_segments(manifest.clone(), merged_ms).await?;
        let due_ms = needed_from_ms.saturating_sub(now_ms.saturating_sub(needed_from_ms) / GRACE_DIVISOR);
        let point = self.store.with_segments(manifest.clone(), needed_from_ms.max(manifest.from_ms)).await?;
        let (started_at, mut saved_at, mut is_changed) = (clock.elapsed(), clock.elapsed(), false);
        for tokens in point.manifest.independent_ranges() {
            let is_due = point.manifest.logs().any(|(range, segments)| {
                tokens.contains(&range.first_token) && segments.iter().any(|segment| segment.resolved_ms <= due_ms)
            });
            // The remaining ranges wait for the next compaction, so that the segments are merged in time.
            if !is_due || clock.elapsed() >= started_at + interval / 2 {
                continue;
            }
            let parts = match self.new_base(&point, &tokens).await {
                Ok(parts) => parts,
                // Saving deletes the unfinished base, which may have filled the archive.
                Err(error) => return self.save(&mut manifest, is_changed).await.and(Err(error)),
            };
            if let Some(parts) = parts {
                manifest.parts.retain(|part| !tokens.contains(&part.token));
                manifest.parts.extend(parts);
                manifest.parts.sort_by_key(|part| part.token);
                (manifest.from_ms, is_changed) = (point.at_ms, true);
            }
            if clock.elapsed() >= saved_at + interval / SAVES_PER_INTERVAL {
                self.save(&mut manifest, std::mem::take(&mut is_changed)).await?;
                saved_at = clock.elapsed();
            }
        }
        self.save(&mut manifest, is_changed).await.map(|()| merged_ms)
    }

    /// Deletes all files that the chain's backups do not need.
    pub async fn keep_only_backups(&self) -> Result<(), ArchiveError> {
        self.delete(files::unpinned_files(self.store, &self.folder, true, &self.pinned().await?).await?).await
    }

    /// Returns the keys of the files that the chain's backups need. Fails if the manifest of one is missing.
    async fn pinned(&self) -> Result<BTreeSet<String>, ArchiveError> {
        let available = self.owner.backups();
        let pinned = files::pinned(self.store, &self.folder).await?;
        // A backup may have been deleted meanwhile.
        match (&available & &self.owner.backups()).difference(&pinned).next() {
            Some(key) => Err(files::unknown_files(format_args!("the manifest {key} is missing"))),
            None => Ok(pinned),
        }
    }

    /// Checks the hashes of the files whose turn has come since `since_ms`. A chain lasts for ever, so damage would
    /// otherwise show only when a restore needs the file.
    pub async fn scrub(&self, since_ms: u64, now_ms: u64) -> Result<(), ArchiveError> {
        let mut manifest = self.store.manifest(&self.folder.manifest(None)).await?;
        self.store.add_segments(&mut manifest, self.until_ms).await?;
        let period_ms = (self.settings.compaction_interval * INTERVALS_PER_SCRUB).as_millis().max(1) as u64;
        let is_due = |(key, _): &(String, &File)| {
            let offset_ms = xxh3_64(key.as_bytes()) % period_ms;
            (since_ms + offset_ms) / period_ms != (now_ms + offset_ms) / period_ms
        };
        for (key, file) in Vec::from_iter(manifest.files().filter(is_due)) {
            self.store.environment.throttle(file.bytes as usize, Priority::Normal).await;
            self.store.unless_compacted(&manifest, self.store.verify_file(&key, file, None).await).await?;
        }
        Ok(())
    }

    /// Merges the small adjacent segments from the resolved timestamp `merged_ms` on. Returns the time that it reached.
    pub async fn merge_segments(&self, mut manifest: Manifest, merged_ms: u64) -> Result<u64, ArchiveError> {
        let (reached_ms, gap) = self.store.add_segments(&mut manifest, self.until_ms).await?;
        if let Some(gap) = gap {
            // Listings that overlap uploads can look like a gap. A real one also limits the next attempt.
            let mut again = manifest.clone();
            if matches!(self.store.add_segments(&mut again, self.until_ms).await?, (ms, Some(_)) if ms <= reached_ms) {
                return Err(gap);
            }
        }
        let point = RestorePoint::new(self.store, reached_ms, manifest)?;
        let is_small = |one: &Segment| {
            (merged_ms..reached_ms).contains(&one.resolved_ms) && one.file.bytes < self.settings.file_bytes / 2
        };
        let are_joined = |one: &Segment, next: &Segment| one.up_to == next.after && is_small(one) && is_small(next);
        let mut groups = Vec::new();
        for (range, segments) in point.manifest.logs() {
            groups.extend(segments.chunk_by(are_joined).filter(|group| group.len() > 1).map(|group| (range, group)));
        }
        for (range, group) in groups {
            self.merge(&point, range.partition, group).await?;
        }
        Ok(reached_ms)
    }

    /// Joins adjacent segments into files that are full or span one interval, so that each expires soon after its first
    /// change.
    async fn merge(&self, point: &RestorePoint, partition: u64, segments: &[Segment]) -> Result<(), ArchiveError> {
        let (file_bytes, span_ms) = (self.settings.file_bytes, self.settings.compaction_interval.as_millis() as u64);
        let mut files = fetch_segments(point, partition, segments.to_vec(), file_bytes);
        let (mut first, mut next, mut records) = (0, 0, Vec::new());
        while let Some(file) = files.try_next().await? {
            let key = point.key.clone();
            records.extend_from_slice(&self.store.blocking(move || file.open(&key, Ok)).await??);
            next += 1;
            let fits = |one: &Segment| one.resolved_ms <= segments[first].resolved_ms.saturating_add(span_ms);
            if (records.len() as u64) < file_bytes && segments.get(next).is_some_and(fits) {
                continue;
            }
            let (joined, records) =
                (&segments[std::mem::replace(&mut first, next)..next], std::mem::take(&mut records));
            if let [earliest, .., latest] = joined {
                let resolved_ms = joined.iter().map(|segment| segment.resolved_ms).fold(0, u64::max);
                let label = self.folder.segment(partition, (earliest.after, latest.up_to, resolved_ms));
                self.write(point, label, records).await?;
            }
        }
        Ok(())
    }

    /// Writes the items of one independent range at `point` as its base snapshot, and returns the partitions that have
    /// it. Returns `None` if no segment has expired entirely.
    async fn new_base(
        &self,
        point: &RestorePoint,
        tokens: &RangeInclusive<u64>,
    ) -> Result<Option<Vec<PartitionFiles>>, ArchiveError> {
        let mut expired = BTreeMap::new();
        let logs: Vec<_> = point.manifest.logs().filter(|(range, _)| tokens.contains(&range.first_token)).collect();
        for (PartitionRange { partition, .. }, segments) in logs {
            expired.extend(self.last_expired(point, partition, segments).await?.map(|last| (partition, last)));
        }
        let mut starts = point.manifest.starts_after(&expired, &self.store.log_ends(&self.folder).await?);
        starts.retain(|(range, _)| tokens.contains(&range.first_token));
        let is_old = |(range, after): &(PartitionRange, SequenceNumber)| {
            point.manifest.parts.iter().any(|part| (part.partition, part.after) == (range.partition, *after))
        };
        if starts.iter().all(is_old) {
            return Ok(None);
        }
        let (mut items, mut parts) = (point.items(tokens.clone(), Bytes::new(), self.settings), Vec::new());
        let mut previous_token = None;
        for (range, after) in starts {
            let (partition, token) = (range.partition, range.first_token);
            // The first partition of a shared token gets all its items. Readers need only the order of the files.
            let shares_token = previous_token.replace(range.last_token) == Some(token);
            let base_files = self.write_rows(point, range, &mut items).await?;
            // An empty segment keeps the resolved timestamp of those that expire.
            let listed = self.store.segments(&self.folder, partition, None).await?;
            if let Some(resolved_ms) = listed.iter().filter(|one| one.up_to <= after).map(|one| one.resolved_ms).max() {
                self.write(point, self.folder.segment(partition, (after, after, resolved_ms)), Vec::new()).await?;
            }
            let (copied_at, segments) = (after, Vec::new());
            parts.push(PartitionFiles { partition, token, shares_token, after, copied_at, base_files, segments });
        }
        Ok(Some(parts))
    }

    /// Returns the end of the segments at the start of a log that have no change after the point in time.
    async fn last_expired(
        &self,
        point: &RestorePoint,
        partition: u64,
        segments: &[Segment],
    ) -> Result<Option<SequenceNumber>, ArchiveError> {
        let (mut files, mut last) =
            (fetch_segments(point, partition, segments.to_vec(), self.settings.file_bytes), None);
        for segment in segments {
            let Some(file) = files.try_next().await? else { break };
            let key = point.key.clone();
            let changes = self.store.blocking(move || file.open(&key, decode_changes)).await??;
            if changes.iter().any(|change| change.at_ms > point.at_ms) {
                break;
            }
            last = Some(segment.up_to);
        }
        Ok(last)
    }

    async fn write_rows(
        &self,
        point: &RestorePoint,
        range: PartitionRange,
        items: &mut ItemReader,
    ) -> Result<Vec<File>, ArchiveError> {
        let (label, mut files, mut records) =
            (self.folder.base_snapshot_prefix(range.partition), Vec::new(), Vec::new());
        loop {
            let rows: Option<Vec<Row>> = items.next(range.last_token).await?;
            encode_rows(rows.as_deref().unwrap_or_default(), &mut records);
            if records.len() as u64 >= self.settings.file_bytes || rows.is_none() && !records.is_empty() {
                files.push(self.write(point, label.clone(), std::mem::take(&mut records)).await?);
            }
            if rows.is_none() {
                return Ok(files);
            }
        }
    }

    async fn write(&self, point: &RestorePoint, label: String, records: Vec<u8>) -> Result<File, ArchiveError> {
        self.store.environment.throttle(records.len(), Priority::Normal).await;
        self.owner.check_writable().await?;
        Ok(File::from(&self.store.write_file(label, point.key.clone(), move |out| out.extend(records)).await?))
    }

    /// Stores the manifest as the chain's base and deletes the unused files, unless there is nothing to do.
    async fn save(&self, manifest: &mut Manifest, is_changed: bool) -> Result<(), ArchiveError> {
        // List before getting the generation. A later compaction's new files look unused, but cannot be listed then.
        let keys = files::keys(self.store, &self.folder.data()).await?;
        if !is_changed && manifest.unused_files(&keys, &self.pinned().await?).is_empty() {
            return Ok(());
        }
        manifest.record_expired(&self.store.log_ends(&self.folder).await?);
        // Check the manifest as a reader will see it. With this generation, no stored base replaces it.
        let mut restorable = Manifest { generation: u64::MAX, ..manifest.clone() };
        let coverage = self.store.select_segments(&mut restorable, manifest.from_ms).await?;
        if !coverage.is_ok_and(|coverage| coverage.reached_ms >= manifest.from_ms) {
            return Err(ArchiveError::NotYet("the segments do not reach the new base snapshot yet"));
        }
        manifest.sizes = self.owner.sizes().await.unwrap_or_else(|| manifest.sizes.clone());
        self.owner.check_writable().await?;
        let generation = self.owner.next_generation(manifest.from_ms).await?;
        // A deposed leader may have stored its base late, and may be deleting the files of the one that was read here.
        if latest_generation(self.store, &self.folder).await? != manifest.generation {
            return Err(ArchiveError::NotYet("another node has compacted the backup chain"));
        }
        manifest.generation = generation;
        let key = self.folder.base_manifest(generation);
        self.store.write_manifest(&key, manifest).await?;
        // Backups that start from now on select none of the unused files.
        self.owner.wait_for_backups().await?;
        let mut unused = files::keys(self.store, &self.folder.base_manifest_prefix()).await?;
        unused.retain(|other| *other < key);
        unused.extend(manifest.unused_files(&keys, &self.pinned().await?));
        self.delete(unused).await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ArchiveError> {
        // Manifests must go in their order, so only the files in partitions' folders go concurrently.
        let is_data = |key: &String| key.strip_prefix(&self.folder.data()).is_some_and(|path| path.contains('/'));
        let mut batches = Vec::new();
        for alike in keys.chunk_by(|one, next| is_data(one) && is_data(next)) {
            batches.extend(alike.chunks(CONCURRENT_DELETIONS_MAX));
        }
        for batch in batches {
            self.owner.check_writable().await?;
            let deletions: Vec<_> = batch.iter().map(|key| self.store.objects.delete(key)).collect();
            try_join_all(deletions).await?;
        }
        Ok(())
    }
}

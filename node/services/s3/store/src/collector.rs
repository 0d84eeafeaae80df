//! Deletes the blobs that no row and no backup names, by mark and sweep.
//!
//! Each pass lists the cluster's prefix of the store, and then reads the rows. A blob that is unreferenced and has not
//! grown for one grace period is *abandoned*: its upload can no longer be committed. It is deleted after a second grace
//! period, which is for its readers. Both are measured on this node's monotonic clock, and a restart begins them again.

use crate::{
    BucketId, ObjectStore, Part, StoreError, Upload,
    blob::{Writer, parse_segment_key, segment_key, writer_prefix},
    expiry::Expiry,
    location::store_failed,
    rows::{Collection, UPLOADS, id_text, object_of, range_of, record_of},
};
use futures::{StreamExt, TryStreamExt, stream};
use stator_cluster::Node;
use stator_environment::BoxFuture;
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    sync::Arc,
    time::Duration,
};

/// Maximum number of blobs that are compared with the rows, or with the backups, at once.
const BATCH_BLOBS_MAX: usize = 100_000;
/// Maximum number of blobs that wait for their deletion, at about 100 bytes each. Others wait for a later pass.
const CANDIDATES_MAX: usize = 1_000_000;
const CONCURRENT_DELETIONS_MAX: usize = 8;
/// The pause after a pass is at least this many times the time that it spent on listing and marking.
const PAUSE_FACTOR: u32 = 4;

/// Tells the garbage collector which bytes backups still need.
pub trait Retention: Send + Sync + 'static {
    /// Removes the ids of the blobs that a retained backup names. After an error, nothing is deleted.
    fn remove_retained<'a>(&'a self, blobs: &'a mut BTreeSet<u128>) -> BoxFuture<'a, Result<(), String>>;
}

/// A blob as the store lists it.
struct Listed {
    bucket: BucketId,
    segments: Vec<u64>,
    bytes: u64,
}

/// An unreferenced blob.
struct Candidate {
    /// The blob's stored size, which changes while its upload makes progress.
    bytes: u64,
    is_abandoned: bool,
    /// When the current grace period ends.
    due: Duration,
    /// The number of the last pass that found it unreferenced.
    pass: u32,
}

pub(crate) struct Collector {
    store: Arc<ObjectStore>,
    expiry: Expiry,
    candidates: BTreeMap<u128, Candidate>,
    pub(crate) candidates_max: usize,
    /// The unreferenced blobs of the current pass for which `candidates` had no room.
    postponed: u64,
    pass: u32,
    /// When the current pass started, which is before all that it has observed.
    started: Duration,
    /// The time that the current pass has spent on deletions.
    deleting: Duration,
}

impl ObjectStore {
    /// Deletes the bytes of this node's failed uploads, and all other garbage whenever `node` leads the catalog, until
    /// it stops.
    pub fn start_collector(self: &Arc<Self>, node: &Arc<Node>) {
        node.run("failed uploads", self.transfers.clone().delete_failed_uploads());
        node.run("object garbage", Collector::new(self.clone()).run(node.clone()));
    }
}

impl Collector {
    pub fn new(store: Arc<ObjectStore>) -> Collector {
        Collector {
            expiry: Expiry::new(&store),
            store,
            candidates: BTreeMap::new(),
            candidates_max: CANDIDATES_MAX,
            postponed: 0,
            pass: 0,
            started: Duration::ZERO,
            deleting: Duration::ZERO,
        }
    }

    async fn run(mut self, node: Arc<Node>) {
        let (store, mut pause) = (self.store.clone(), Duration::ZERO);
        loop {
            store.environment.sleep(store.settings.collection_interval.max(take(&mut pause))).await;
            let mut failure = None;
            if node.leads_catalog() && store.rows.items.existing_table(UPLOADS).is_some() {
                failure = self.collect().await.err();
                failure.iter().for_each(|error| tracing::warn!(%error, "cannot delete the unused bytes of objects"));
                pause = store.environment.clock.elapsed().saturating_sub(self.started + self.deleting) * PAUSE_FACTOR;
            } else {
                store.metrics.stored_bytes.set(0);
                *store.usage.lock() = None;
            }
            *store.collection_failure.lock() = failure;
        }
    }

    /// Runs one pass. It also fails if it has not kept up, so that the status says why the store grows.
    pub async fn collect(&mut self) -> Result<(), StoreError> {
        let store = self.store.clone();
        (self.pass, self.started) = (self.pass.wrapping_add(1), store.environment.clock.elapsed());
        (self.deleting, self.postponed) = (Duration::ZERO, 0);
        // An abort fails on a full disk, which the rest of the pass may free.
        let expired = self.expiry.abort_idle_uploads(&store).await;
        let Some(writer) = store.location.start_collection().await? else { return expired };
        let (prefix, mut after, mut stored_bytes) = (writer_prefix(writer), None, 0);
        let (mut batch, mut unreferenced) = (BTreeMap::<u128, Listed>::new(), BTreeMap::new());
        loop {
            let page = store.location.objects.list(&prefix, after.as_deref()).await.map_err(store_failed)?;
            let Some(last) = page.last() else { break };
            after = Some(last.key.clone());
            for object in &page {
                let Some((bucket, id, segment)) = parse_segment_key(writer, &object.key) else { continue };
                let is_full = batch.len() >= BATCH_BLOBS_MAX && !batch.contains_key(&id);
                if is_full || batch.values().next().is_some_and(|other| other.bucket != bucket) {
                    unreferenced.extend(self.remove_referenced(take(&mut batch)).await?);
                }
                if unreferenced.len() >= BATCH_BLOBS_MAX {
                    self.sweep(writer, take(&mut unreferenced)).await?;
                }
                let listed = batch.entry(id).or_insert(Listed { bucket, segments: Vec::new(), bytes: 0 });
                listed.segments.push(segment);
                listed.bytes += object.bytes;
                stored_bytes += object.bytes;
            }
        }
        unreferenced.extend(self.remove_referenced(batch).await?);
        self.sweep(writer, unreferenced).await?;
        self.candidates.retain(|_, candidate| candidate.pass == self.pass);
        store.metrics.stored_bytes.set(stored_bytes as i64);
        let objects = store.rows.count_objects().await?;
        *store.usage.lock() = Some((objects, stored_bytes));
        if self.postponed > 0 {
            let (postponed, max) = (self.postponed, self.candidates_max);
            return Err(StoreError::Unavailable(format!(
                "{postponed} replaced or deleted objects wait behind {max} others. If that number keeps rising, \
                 replace and delete fewer objects"
            )));
        }
        expired
    }

    /// Returns those blobs of one bucket that no row names. Also deletes the bucket's obsolete rows.
    async fn remove_referenced(&self, mut blobs: BTreeMap<u128, Listed>) -> Result<BTreeMap<u128, Listed>, StoreError> {
        let Some(bucket) = blobs.values().next().map(|blob| blob.bucket) else { return Ok(blobs) };
        let rows = &self.store.rows;
        let (parts, uploads, objects) =
            (Collection::parts(bucket), Collection::uploads(bucket), Collection::objects(bucket));
        if self.store.is_closed(bucket).await? {
            // These are from requests that raced the bucket's deletion.
            rows.delete_all(&uploads, "").await?;
            rows.delete_all(&objects, "").await?;
        }
        // The order of the scans matters. An upload's row is older than its parts, and a blob passes from a part to an
        // object but never back.
        let mut ended = BTreeSet::new();
        let mark_part = |item: &_| {
            blobs.remove(&record_of::<Part>(item)?.blob.id());
            let upload = range_of(item).split_once('/').filter(|_| ended.len() < BATCH_BLOBS_MAX);
            ended.extend(upload.map(|(upload, _)| upload.to_owned()));
            Ok(())
        };
        rows.scan(&parts, "", mark_part).await?;
        rows.scan(&uploads, "", |item| record_of(item).map(|it: Upload| _ = ended.remove(&id_text(it.id)))).await?;
        for upload in ended.iter().filter(|_| !stator_mutants::is(Mutant::KeepPartsOfEndedUpload)) {
            rows.delete_all(&parts, upload).await?;
        }
        let mark_object = |item: &_| object_of(item).map(|it| it.blob_ids().for_each(|id| drop(blobs.remove(&id))));
        if !stator_mutants::is(Mutant::CollectNamedBlobs) {
            rows.scan(&objects, "", mark_object).await?;
        }
        Ok(blobs)
    }

    /// Starts or checks the grace periods of unreferenced blobs, and deletes those whose second one has ended.
    async fn sweep(&mut self, writer: Writer, mut blobs: BTreeMap<u128, Listed>) -> Result<(), StoreError> {
        let store = self.store.clone();
        if let Some(retention) = store.retention.get().filter(|_| !blobs.is_empty()) {
            let mut ids = blobs.keys().copied().collect();
            let checked = retention.remove_retained(&mut ids).await;
            checked.map_err(|error| StoreError::Unavailable(format!("cannot tell what backups need: {error}")))?;
            blobs.retain(|id, _| ids.contains(id) || stator_mutants::is(Mutant::CollectBackedUpBlobs));
        }
        let now = store.environment.clock.elapsed();
        blobs.retain(|id, blob| self.is_deletable(*id, blob.bytes, now + store.settings.grace_period));
        let delete = |(id, blob): (u128, Listed)| {
            let store = store.clone();
            async move {
                for segment in blob.segments {
                    store.location.objects.delete(&segment_key(writer, blob.bucket, id, segment)).await?;
                }
                store.metrics.deleted_bytes.inc_by(blob.bytes);
                Ok(id)
            }
        };
        let deletions = stream::iter(blobs).map(delete).buffer_unordered(CONCURRENT_DELETIONS_MAX);
        let deleted: Vec<u128> = deletions.try_collect().await.map_err(store_failed)?;
        deleted.iter().for_each(|id| _ = self.candidates.remove(id));
        self.deleting += store.environment.clock.elapsed().saturating_sub(now);
        Ok(())
    }

    /// Records that a blob is unreferenced. `due` is the end of a grace period that starts now.
    fn is_deletable(&mut self, id: u128, bytes: u64, due: Duration) -> bool {
        let new = Candidate { bytes, is_abandoned: false, due, pass: self.pass };
        let has_room = self.candidates.len() < self.candidates_max;
        match self.candidates.get_mut(&id) {
            None if has_room => _ = self.candidates.insert(id, new),
            None => self.postponed += 1,
            Some(known) if known.bytes != bytes => *known = new,
            Some(known) if !known.is_abandoned && known.due <= self.started => {
                *known = Candidate { is_abandoned: true, ..new };
            }
            Some(known) => {
                known.pass = self.pass;
                return known.is_abandoned && known.due <= self.started;
            }
        }
        false
    }
}

//! The object stores of a simulated cluster (its backup archive, the bytes of its own buckets, and outside buckets),
//! with latency and fault injection.
//!
//! A call runs in the store's task, not the node's, so a write in flight completes even if its caller has died.

use crate::world::{Rng, World};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::Value as Json;
use stator_backup_model::{
    archive::Keyring,
    import::{Compression, CsvOptions, Entry, Format, Reader, fuzz::read_all},
};
use stator_backup_service::{Archive, ArchiveDeps, Settings};
use stator_cluster::Node;
use stator_environment::{BoxFuture, Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
use stator_item::{NodeId, Value};
use stator_objects::{MemoryBuckets, MemoryObjects};
use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// Maximum one-way latency between a node and a store.
const LATENCY_MAX: Duration = Duration::from_millis(8);
/// Time after which the client stops waiting for a store call.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const LATE_WRITE_DELAY_MAX: Duration = Duration::from_secs(8);

/// A fault that is injected into an object store call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreFault {
    /// The call fails and has no effect.
    Unavailable,
    /// One call in four fails without effect. Another one in four takes effect, but its response is lost.
    Flaky,
    /// The call takes effect only when the store heals, even if its caller has timed out by then.
    Stalled,
    /// A write returns an error, but takes effect up to several seconds later.
    Late,
}

impl StoreFault {
    pub const ALL: [StoreFault; 4] =
        [StoreFault::Unavailable, StoreFault::Flaky, StoreFault::Stalled, StoreFault::Late];
}

/// An object store call, as passed to a fault injection rule.
pub struct Call<'a> {
    pub node: NodeId,
    pub is_write: bool,
    /// The object key, or the prefix for a listing.
    pub key: &'a str,
}

/// Tracks the objects that a node which deletes a backup chain cannot have seen. That node lists each of the chain's
/// folders once, and a delayed write can land after that.
#[derive(Default)]
struct Listings {
    /// The folders of backup chains that have been listed.
    folders: BTreeSet<String>,
    /// The objects that were written after the last listing from which their folder was deleted.
    unlisted: BTreeSet<String>,
    /// The objects of `unlisted` that each node has seen in a listing since.
    seen: BTreeSet<(NodeId, String)>,
}

impl Listings {
    /// Returns the prefix `data/TABLE/CHAIN/` or `manifests/TABLE/CHAIN/` of a key, if it has one.
    fn folder_of(key: &str) -> Option<&str> {
        key.match_indices('/').nth(2).map(|(end, _)| &key[..=end])
    }

    fn record_write(&mut self, key: &str) {
        if Listings::folder_of(key).is_none_or(|folder| self.folders.contains(folder)) {
            self.unlisted.insert(key.to_owned());
        }
    }

    /// Records a page of a listing. A listing of more or less than one folder does not come from a deletion.
    fn record_listing(&mut self, node: NodeId, prefix: &str, page: &[Object]) {
        self.folders.extend(Listings::folder_of(prefix).filter(|folder| *folder == prefix).map(str::to_owned));
        for Object { key, .. } in page {
            match Listings::folder_of(key) {
                None => _ = self.unlisted.remove(key),
                Some(folder) if folder == prefix && self.unlisted.contains(key) => {
                    self.seen.insert((node, key.clone()));
                }
                Some(_) => {}
            }
        }
    }

    /// Records that a node deletes an object. Only now do its listings of the folder count, because a controller that
    /// was paused may list a folder that its successor has already deleted, and then stop.
    fn record_deletion(&mut self, node: NodeId, deleted: &str) {
        let folder = Listings::folder_of(deleted);
        for (_, key) in self.seen.extract_if(.., |(by, key)| *by == node && Listings::folder_of(key) == folder) {
            self.unlisted.remove(&key);
        }
    }
}

type Rule = Box<dyn FnMut(&Call<'_>) -> Option<StoreFault> + Send>;

/// The archive configuration that all nodes share.
#[derive(Clone, Debug, Default)]
pub struct ArchiveSetup {
    pub settings: Settings,
    pub is_encrypted: bool,
}

impl ArchiveSetup {
    /// Returns a random backup configuration. Tiny files make jobs take many steps, and a tiny memory limit makes a
    /// restore sort its changes in many runs. Backup chains are replaced, broken and deleted within seconds.
    pub fn random(rng: &mut Rng) -> ArchiveSetup {
        let mut settings = Settings {
            interval: rng.between(Duration::from_millis(200), Duration::from_secs(4)),
            deletion_delay: rng.between(Duration::from_millis(100), Duration::from_secs(4)),
            chain_age_min: Duration::ZERO,
            uncompacted_age_max: Duration::ZERO,
            builder_timeout: Duration::from_secs(3),
            // Random faults may hit the builders of one partition any number of times.
            replacements_max: u32::MAX,
            ..Settings::default()
        };
        if rng.chance(800) {
            settings.file_bytes = 1 << (6 + rng.below(8));
        }
        if rng.chance(400) {
            settings.fold_bytes_max = 500 + rng.below(2_000) as usize;
        }
        if rng.chance(700) {
            settings.chain_bytes_min = 2_000 + rng.below(20_000);
        }
        settings.chain_segments_max = 10 + rng.below(40);
        if rng.chance(300) {
            settings.unstored_bytes_max = 3_000 + rng.below(10_000);
        }
        let is_encrypted = rng.chance(500);
        // Use small batches and frequent checkpoints, so that an interrupted job resumes in the middle of a file.
        if rng.chance(800) {
            settings.batch_bytes = 100 << rng.below(4);
            settings.export_file_bytes = 300 << rng.below(4);
            settings.checkpoint_interval = rng.between(Duration::ZERO, Duration::from_millis(50));
        }
        ArchiveSetup { settings, is_encrypted }
    }
}

pub struct Stores {
    world: Arc<World>,
    pub archive: Arc<MemoryObjects>,
    /// The bytes of the objects in the cluster's own buckets.
    pub objects: Arc<MemoryObjects>,
    pub buckets: Arc<MemoryBuckets>,
    /// The keys that nodes have deleted from any store.
    pub deleted_keys: Mutex<BTreeSet<String>>,
    /// The archive configuration for nodes that start from now on.
    pub setup: Mutex<ArchiveSetup>,
    /// If set, opening exactly this bucket fails with this error.
    pub refused: Mutex<Option<(Bucket, ObjectError)>>,
    rule: Mutex<Option<Rule>>,
    healings: watch::Sender<()>,
    listings: Arc<Mutex<Listings>>,
}

impl Stores {
    pub fn new(world: Arc<World>) -> Arc<Stores> {
        let (buckets, deleted_keys, setup, refused, rule, healings, listings) = Default::default();
        let [archive, objects] = ["archive", "objects"].map(|name| Arc::new(MemoryObjects::new(name)));
        Arc::new(Stores { world, archive, objects, buckets, deleted_keys, setup, refused, rule, healings, listings })
    }

    /// Installs a rule that chooses the fault, if any, for each call from now on.
    pub fn inject_faults(&self, rule: impl FnMut(&Call<'_>) -> Option<StoreFault> + Send + 'static) {
        *self.rule.lock() = Some(Box::new(rule));
    }

    /// Stops injecting faults and lets stalled calls continue.
    pub fn heal(&self) {
        *self.rule.lock() = None;
        self.healings.send_replace(());
    }

    /// Returns the object keys in the backup archive. Objects written after the last listing of their folder are
    /// omitted, because a node that deletes a backup chain cannot know about them.
    pub fn listed_keys(&self) -> Vec<String> {
        let listings = self.listings.lock();
        self.archive.contents().into_keys().filter(|key| !listings.unlisted.contains(key)).collect()
    }

    /// Returns the JSON lines of all objects in `bucket` whose keys contain both `substrings`.
    pub(crate) fn lines(&self, bucket: &str, substrings: [&str; 2]) -> Vec<Json> {
        let objects = self.buckets.get_or_create(bucket).contents().into_iter();
        let matching = objects.filter(|(key, _)| substrings.iter().all(|part| key.contains(part)));
        let compression = |key: &str| if key.ends_with(".gz") { Compression::Gzip } else { Compression::None };
        matching.flat_map(|(key, stored)| lines_of(&stored, compression(&key))).collect()
    }

    /// Opens the store of the cluster's own buckets for one node.
    pub(crate) fn open_objects(self: &Arc<Stores>, node: NodeId) -> Arc<dyn Objects> {
        Arc::new(StoreHandle { stores: self.clone(), node, objects: self.objects.clone(), listings: Arc::default() })
    }

    /// Opens the archive and the clients' buckets for one node.
    pub(crate) fn open(self: &Arc<Stores>, id: NodeId, node: &Arc<Node>) -> Arc<Archive> {
        let ArchiveSetup { settings, is_encrypted } = self.setup.lock().clone();
        let handle = StoreHandle {
            stores: self.clone(),
            node: id,
            objects: self.archive.clone(),
            listings: self.listings.clone(),
        };
        let deps = ArchiveDeps {
            objects: Arc::new(handle),
            is_default: false,
            keys: if is_encrypted { Keyring::new(&[[7; 32].into()]) } else { Keyring::default() },
            open_other: Arc::new(|location| {
                Err(ObjectError::NoSuchBucket(format!("there is no archive at {location}")))
            }),
            buckets: Arc::new(BucketsHandle { stores: self.clone(), node: id }),
            temporary: stator_backup_model::archive::memory_files(),
            settings,
        };
        Archive::new(node, deps, &mut Registry::default())
    }
}

/// Parses an object's JSON lines. The import reader decompresses it, treating each line as a CSV row with one column.
fn lines_of(stored: &[u8], compression: Compression) -> Vec<Json> {
    let csv = CsvOptions { delimiter: 0, has_quoting: false, header: Some(vec!["line".to_owned()]), types: [].into() };
    let (rows, _) = read_all(Reader::new(Format::Csv(csv), compression), stored, || usize::MAX);
    let parse = |row: Entry| match &row.record.expect("the line is readable").item["line"] {
        Value::String(line) => serde_json::from_str(line).expect("lines are JSON"),
        other => panic!("expected a line of text, got {other:?}"),
    };
    rows.into_iter().map(parse).collect()
}

/// One node's handle to an object store. It adds latency and faults to each call.
#[derive(Clone)]
struct StoreHandle {
    stores: Arc<Stores>,
    node: NodeId,
    objects: Arc<dyn Objects>,
    listings: Arc<Mutex<Listings>>,
}

/// One node's handle to the clients' buckets.
struct BucketsHandle {
    stores: Arc<Stores>,
    node: NodeId,
}

impl Buckets for BucketsHandle {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        if let Some((_, error)) = self.stores.refused.lock().as_ref().filter(|(refused, _)| refused == bucket) {
            return Err(error.clone());
        }
        let objects = self.stores.buckets.open(bucket)?;
        Ok(Arc::new(StoreHandle { stores: self.stores.clone(), node: self.node, objects, listings: Arc::default() }))
    }
}

/// The future that performs a call on the underlying store.
type Effect<T> = BoxFuture<'static, Result<T, ObjectError>>;

impl StoreHandle {
    async fn call<T: Send + 'static>(
        &self,
        (verb, key): (&'static str, &str),
        effect: impl FnOnce(StoreHandle, String) -> Effect<T>,
    ) -> Result<T, ObjectError> {
        let (stores, world, node) = (&self.stores, self.stores.world.clone(), self.node);
        let call = Call { node, is_write: !matches!(verb, "get" | "list"), key };
        let fault = stores.rule.lock().as_mut().and_then(|rule| rule(&call));
        let random_delay = |most| world.with_rng(|rng| rng.between(Duration::ZERO, most));
        let (request_delay, response_delay) = (random_delay(LATENCY_MAX), random_delay(LATENCY_MAX));
        let (happens, is_answered, late) = match fault {
            Some(StoreFault::Unavailable) => (false, false, Duration::ZERO),
            Some(StoreFault::Flaky) => {
                let roll = world.with_rng(|rng| rng.below(4));
                (roll > 0, roll > 1, Duration::ZERO)
            }
            Some(StoreFault::Late) if call.is_write => (true, false, random_delay(LATE_WRITE_DELAY_MAX)),
            Some(StoreFault::Late | StoreFault::Stalled) | None => (true, true, Duration::ZERO),
        };
        let failed = || Err(ObjectError::Unavailable(format!("injected store fault: {fault:?}")));
        if !happens {
            sleep(request_delay).await;
            return failed();
        }
        let (mut healings, effect, key) =
            (stores.healings.subscribe(), effect(self.clone(), key.to_owned()), key.to_owned());
        let task = tokio::spawn(async move {
            if fault == Some(StoreFault::Stalled) {
                // An error only means that the simulation run has ended.
                let _ = healings.changed().await;
            }
            sleep(request_delay + late).await;
            let outcome = effect.await;
            world.trace_event(|| format!("store: node {node} {verb} {key} {fault:?}: {:?}", outcome.as_ref().err()));
            outcome
        });
        let answer = if is_answered { timeout(CALL_TIMEOUT, task).await.ok().and_then(Result::ok) } else { None };
        sleep(response_delay).await;
        answer.unwrap_or_else(failed)
    }
}

impl Objects for StoreHandle {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(self.call(("put", key), |handle, key| {
            Box::pin(async move {
                handle.listings.lock().record_write(&key);
                handle.objects.put(&key, bytes).await
            })
        }))
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        Box::pin(
            self.call(("create", key), |handle, key| Box::pin(async move { handle.objects.create(&key, bytes).await })),
        )
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        let etag = etag.map(str::to_owned);
        Box::pin(self.call(("get", key), |handle, key| {
            Box::pin(async move { handle.objects.get(&key, range, etag.as_deref()).await })
        }))
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        let after = after.map(str::to_owned);
        Box::pin(self.call(("list", prefix), |handle, prefix| {
            Box::pin(async move {
                let page = handle.objects.list(&prefix, after.as_deref()).await?;
                handle.listings.lock().record_listing(handle.node, &prefix, &page);
                Ok(page)
            })
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(self.call(("delete", key), |handle, key| {
            Box::pin(async move {
                handle.listings.lock().record_deletion(handle.node, &key);
                handle.stores.deleted_keys.lock().insert(key.clone());
                handle.objects.delete(&key).await
            })
        }))
    }

    fn location(&self) -> String {
        self.objects.location()
    }
}

//! The object stores of a simulated cluster: its archive and clients' buckets, whose calls take time and go wrong.
//!
//! A call is carried out by the store, not by the node: a write that is on its way lands even if its caller has died.

use crate::world::{Dice, World};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::Value as Json;
use stator_archive::Keyring;
use stator_backups::{Archive, ArchiveParts, Settings};
use stator_cluster::Node;
use stator_environment::{BoxFuture, Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
use stator_import::{Compression, Csv, Entry, Format, Reader, fuzz::read_all};
use stator_item::{NodeId, Value};
use stator_objects::{MemoryBuckets, MemoryObjects};
use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// How long a call's way to the store takes at most, and the answer's way back.
const WAY_MOST: Duration = Duration::from_millis(8);
/// When a store's client gives up on a call.
const CALL_MAX: Duration = Duration::from_secs(20);
const LATE_MOST: Duration = Duration::from_secs(8);

/// What goes wrong with a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// It fails, and has no effect.
    Away,
    /// One in four fails so; another one has its effect, and its answer is lost.
    Flaky,
    /// It is carried out when the store heals, also if its caller has given up by then.
    Stalled,
    /// A write fails, and has its effect seconds later.
    Late,
}

impl Trouble {
    pub const ALL: [Trouble; 4] = [Trouble::Away, Trouble::Flaky, Trouble::Stalled, Trouble::Late];
}

/// A call of a store, as a rule sees it.
pub struct Call<'a> {
    pub node: NodeId,
    pub is_write: bool,
    /// Of a listing, the prefix.
    pub key: &'a str,
}

/// The keys of objects that no listing has shown since they were written.
type Unlisted = Mutex<BTreeSet<String>>;

type Rule = Box<dyn FnMut(&Call<'_>) -> Option<Trouble> + Send>;

/// What all nodes are given for their archive.
#[derive(Clone, Debug, Default)]
pub struct ArchiveSetup {
    pub settings: Settings,
    pub is_encrypted: bool,
}

impl ArchiveSetup {
    /// Tiny files make many steps, tiny folds many passes; chains are outgrown, broken and deleted within seconds.
    pub fn varied(dice: &mut Dice) -> ArchiveSetup {
        let mut settings = Settings {
            interval: dice.between(Duration::from_millis(200), Duration::from_secs(4)),
            dropped_kept_for: dice.between(Duration::from_millis(100), Duration::from_secs(4)),
            chain_age_least: Duration::ZERO,
            ..Settings::default()
        };
        if dice.chance(800) {
            settings.file_bytes = 1 << (6 + dice.below(8));
        }
        if dice.chance(400) {
            settings.fold_bytes_max = 500 + dice.below(2_000) as usize;
        }
        if dice.chance(700) {
            settings.chain_bytes_least = 2_000 + dice.below(20_000);
        }
        // Each pass of a fold reads all segments.
        settings.chain_segments_max = 10 + dice.below(40);
        if dice.chance(300) {
            settings.unstored_bytes_max = 3_000 + dice.below(10_000);
        }
        let is_encrypted = dice.chance(500);
        // An interrupted job then resumes in the middle of a file.
        if dice.chance(800) {
            settings.batch_bytes = 100 << dice.below(4);
            settings.export_file_bytes = 300 << dice.below(4);
            settings.checkpoint_every = dice.between(Duration::ZERO, Duration::from_millis(50));
        }
        ArchiveSetup { settings, is_encrypted }
    }
}

pub struct Stores {
    world: Arc<World>,
    pub archive: Arc<MemoryObjects>,
    pub buckets: Arc<MemoryBuckets>,
    /// For the nodes that start from now on.
    pub setup: Mutex<ArchiveSetup>,
    /// A bucket that is named just so is refused with that.
    pub refused: Mutex<Option<(Bucket, ObjectError)>>,
    rule: Mutex<Option<Rule>>,
    healings: watch::Sender<()>,
    /// Of the archive.
    unlisted: Arc<Unlisted>,
}

impl Stores {
    pub fn new(world: Arc<World>) -> Arc<Stores> {
        let (buckets, setup, refused, rule, healings, unlisted) = Default::default();
        let archive = Arc::new(MemoryObjects::new("archive"));
        Arc::new(Stores { world, archive, buckets, setup, refused, rule, healings, unlisted })
    }

    /// From now on the rule says what goes wrong with each call.
    pub fn trouble(&self, rule: impl FnMut(&Call<'_>) -> Option<Trouble> + Send + 'static) {
        *self.rule.lock() = Some(Box::new(rule));
    }

    /// Nothing goes wrong any more, and calls that are stalled go on.
    pub fn heal(&self) {
        *self.rule.lock() = None;
        self.healings.send_replace(());
    }

    /// The keys of the archive, but for those that have landed after the last listing: who deletes a chain cannot know of these.
    pub fn listed_keys(&self) -> Vec<String> {
        let unlisted = self.unlisted.lock();
        self.archive.contents().into_keys().filter(|key| !unlisted.contains(key)).collect()
    }

    /// The JSON lines of all objects of a bucket whose keys contain both `parts`.
    pub(crate) fn lines(&self, bucket: &str, parts: [&str; 2]) -> Vec<Json> {
        let objects = self.buckets.make(bucket).contents().into_iter();
        let wanted = objects.filter(|(key, _)| parts.iter().all(|part| key.contains(part)));
        let compression = |key: &str| if key.ends_with(".gz") { Compression::Gzip } else { Compression::None };
        wanted.flat_map(|(key, stored)| lines_of(&stored, compression(&key))).collect()
    }

    /// A node's way to them.
    pub(crate) fn open(self: &Arc<Stores>, id: NodeId, node: &Arc<Node>) -> Arc<Archive> {
        let ArchiveSetup { settings, is_encrypted } = self.setup.lock().clone();
        let way =
            Way { stores: self.clone(), node: id, objects: self.archive.clone(), unlisted: self.unlisted.clone() };
        let parts = ArchiveParts {
            objects: Arc::new(way),
            is_default: false,
            keys: if is_encrypted { Keyring::new(&[[7; 32].into()]) } else { Keyring::default() },
            others: Arc::new(|place| Err(ObjectError::NoSuchBucket(format!("there is no archive at {place}")))),
            buckets: Arc::new(WayToBuckets { stores: self.clone(), node: id }),
            settings,
        };
        Archive::new(node, parts, &mut Registry::default())
    }
}

/// The reader of imports unpacks it: each line is a row of one column.
fn lines_of(stored: &[u8], compression: Compression) -> Vec<Json> {
    let csv = Csv { delimiter: 0, has_quoting: false, header: Some(vec!["line".to_owned()]), types: [].into() };
    let (rows, _) = read_all(Reader::new(Format::Csv(csv), compression), stored, || usize::MAX);
    let parse = |row: Entry| match &row.record.expect("a line").item["line"] {
        Value::String(line) => serde_json::from_str(line).expect("lines are JSON"),
        other => panic!("a line is {other:?}"),
    };
    rows.into_iter().map(parse).collect()
}

/// A store as one node reaches it.
#[derive(Clone)]
struct Way {
    stores: Arc<Stores>,
    node: NodeId,
    objects: Arc<dyn Objects>,
    unlisted: Arc<Unlisted>,
}

/// Clients' buckets as one node reaches them.
struct WayToBuckets {
    stores: Arc<Stores>,
    node: NodeId,
}

impl Buckets for WayToBuckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        if let Some((_, error)) = self.stores.refused.lock().as_ref().filter(|(refused, _)| refused == bucket) {
            return Err(error.clone());
        }
        let objects = self.stores.buckets.open(bucket)?;
        Ok(Arc::new(Way { stores: self.stores.clone(), node: self.node, objects, unlisted: Arc::default() }))
    }
}

/// What the store does for a call with its key.
type Effect<T> = BoxFuture<'static, Result<T, ObjectError>>;

impl Way {
    async fn call<T: Send + 'static>(
        &self,
        (verb, key): (&'static str, &str),
        effect: impl FnOnce(Way, String) -> Effect<T>,
    ) -> Result<T, ObjectError> {
        let (stores, world, node) = (&self.stores, self.stores.world.clone(), self.node);
        let call = Call { node, is_write: !matches!(verb, "get" | "list"), key };
        let trouble = stores.rule.lock().as_mut().and_then(|rule| rule(&call));
        let throw = |most| world.throw(|dice| dice.between(Duration::ZERO, most));
        let (there, back) = (throw(WAY_MOST), throw(WAY_MOST));
        let (happens, is_answered, late) = match trouble {
            Some(Trouble::Away) => (false, false, Duration::ZERO),
            Some(Trouble::Flaky) => {
                let luck = world.throw(|dice| dice.below(4));
                (luck > 0, luck > 1, Duration::ZERO)
            }
            Some(Trouble::Late) if call.is_write => (true, false, throw(LATE_MOST)),
            Some(Trouble::Late | Trouble::Stalled) | None => (true, true, Duration::ZERO),
        };
        let failed = || Err(ObjectError::Unavailable(format!("the store is {trouble:?}")));
        if !happens {
            sleep(there).await;
            return failed();
        }
        let (mut healings, effect, key) =
            (stores.healings.subscribe(), effect(self.clone(), key.to_owned()), key.to_owned());
        let carried_out = tokio::spawn(async move {
            if trouble == Some(Trouble::Stalled) {
                // An error says that the run is over.
                let _ = healings.changed().await;
            }
            sleep(there + late).await;
            let outcome = effect.await;
            world.note(|| format!("store: node {node} {verb} {key} {trouble:?}: {:?}", outcome.as_ref().err()));
            outcome
        });
        let answer = if is_answered { timeout(CALL_MAX, carried_out).await.ok().and_then(Result::ok) } else { None };
        sleep(back).await;
        answer.unwrap_or_else(failed)
    }
}

impl Objects for Way {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(self.call(("put", key), |way, key| {
            Box::pin(async move {
                way.unlisted.lock().insert(key.clone());
                way.objects.put(&key, bytes).await
            })
        }))
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        Box::pin(self.call(("create", key), |way, key| Box::pin(async move { way.objects.create(&key, bytes).await })))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        let etag = etag.map(str::to_owned);
        Box::pin(self.call(("get", key), |way, key| {
            Box::pin(async move { way.objects.get(&key, range, etag.as_deref()).await })
        }))
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        let after = after.map(str::to_owned);
        Box::pin(self.call(("list", prefix), |way, prefix| {
            Box::pin(async move {
                let page = way.objects.list(&prefix, after.as_deref()).await?;
                way.unlisted.lock().retain(|key| !page.iter().any(|object| object.key == *key));
                Ok(page)
            })
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(self.call(("delete", key), |way, key| Box::pin(async move { way.objects.delete(&key).await })))
    }

    fn location(&self) -> String {
        self.objects.location()
    }
}

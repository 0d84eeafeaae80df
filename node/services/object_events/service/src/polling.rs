//! Finds the events of a bucket by comparing a listing with the state rows of its entity.
//!
//! A commit changes the rows together with their events, so a failure neither loses nor repeats one. A poll reads the
//! state version before it lists the bucket. Its commits therefore fail if another node has stored a newer listing.

use crate::{
    entity::{SETTINGS, encode, event_messages},
    listing::{Listing, ListingError, SHARDS, digest},
    metrics::{Metrics, OutcomeLabel},
    monitor::FailingPolls,
    state::{BUCKETS_MAX, Configuration, EventType, NotifyingBuckets, ObjectEvent},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::{Bucket, Buckets, FairPool, Holder, Object};
use stator_format::{FormatError, decode};
use stator_jobs::Job;
use stator_messages::{BATCH_MAX, Commit, EntityId, Priority, Refusal};
use stator_messaging::{Messages, MessagesError};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

const SUMMARY_ROW: Bytes = Bytes::from_static(b"summary");
/// The most shards that one commit rewrites. Those of the largest bucket have 1 MiB together.
const COMMIT_SHARDS_MAX: usize = 16;
/// The most listings that a poller holds in memory.
const CONCURRENT_LISTINGS_MAX: usize = 4;
/// The longest time for a poll, including its wait for the others.
const POLL_TIMEOUT: Duration = Duration::from_secs(600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for the listing that confirms the changes in a folder.
const CONFIRMATION_DELAY_MAX: Duration = Duration::from_secs(10);
/// The longest sleep before the controller looks at the interval again.
const SLEEP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PollError {
    #[error(transparent)]
    Listing(#[from] ListingError),
    #[error(transparent)]
    Messages(#[from] MessagesError),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("the catalog's leader did not answer")]
    NoCatalog,
}

impl PollError {
    /// Returns whether another poll or a change of the settings came first.
    pub fn is_conflict(&self) -> bool {
        matches!(self, PollError::Messages(MessagesError::Refused(Refusal::Conflict)))
    }
}

/// The only row that the poll of an unchanged bucket reads.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The digests of the shards that are not empty.
    digests: BTreeMap<u8, u64>,
    /// The size of the last listing that was compared completely. Until there is one, differences cause no events.
    pub objects: Option<u64>,
    /// The reason why the last poll failed, if it did.
    pub error: Option<String>,
}

/// The row of a shard: the fingerprints of its objects, by key.
#[derive(Default, Serialize, Deserialize)]
struct Shard(BTreeMap<String, u64>);

stator_format::first_version!(1, Summary => "summary of a bucket's listing", Shard => "shard of a bucket's listing");

/// The entity of a bucket, as it was last read or written.
#[derive(Default)]
pub(crate) struct Snapshot {
    state_version: u64,
    pub summary: Summary,
    pub undelivered: u64,
}

/// The hashes of the changes in a folder that have been seen once. A change causes its event when the next listing
/// shows it again. A new leader starts without them, which only delays these events.
pub(crate) type Unconfirmed = BTreeSet<u64>;

/// The comparison of one listing with the stored rows.
struct Comparison<'a> {
    name: &'a str,
    listing: &'a Listing,
    has_events: bool,
    seen_before: &'a Unconfirmed,
    unconfirmed: Unconfirmed,
    /// The events of the next commit.
    events: Vec<ObjectEvent>,
}

impl Comparison<'_> {
    /// Applies the confirmed differences to a shard's row. Returns `false` if the commit became full first.
    fn update(&mut self, shard: usize, Shard(row): &mut Shard) -> bool {
        let listed = &self.listing.shards[shard];
        let is_listed = |key: &String| listed.binary_search_by(|(object, _)| object.key.cmp(key)).is_ok();
        // Removals come first, so that the row does not outgrow the limit of a listing.
        let removed = row.iter().filter(|(key, _)| !is_listed(key)).map(|(key, old)| (key.clone(), !*old, None));
        let created = listed.iter().filter(|(object, new)| row.get(&object.key) != Some(new));
        let created = created.map(|(object, new)| (object.key.clone(), *new, Some(object)));
        let changes: Vec<(String, u64, Option<&Object>)> = removed.chain(created).collect();
        for (key, hash, object) in changes {
            if self.has_events {
                if self.listing.is_folder && !self.seen_before.contains(&hash) {
                    self.unconfirmed.insert(hash);
                    continue;
                }
                if self.events.len() == BATCH_MAX {
                    return false;
                }
                let event_type = if object.is_some() { EventType::Put } else { EventType::Delete };
                let content = object.map(|object| (object.bytes, object.etag.clone()));
                self.events.push(ObjectEvent::new(self.name, &key, event_type, content));
            }
            match object {
                Some(_) => row.insert(key, hash),
                None => row.remove(&key),
            };
        }
        true
    }
}

pub(crate) struct Poller {
    pub messages: Messages,
    pub buckets: Arc<dyn Buckets>,
    listings: FairPool,
}

impl Poller {
    pub fn new(messages: Messages, buckets: Arc<dyn Buckets>) -> Poller {
        Poller { messages, buckets, listings: FairPool::new(CONCURRENT_LISTINGS_MAX) }
    }

    fn deadline(&self) -> Deadline {
        self.messages.deadline(REQUEST_TIMEOUT)
    }

    pub async fn read(&self, entity: EntityId) -> Result<Snapshot, PollError> {
        let found = self.messages.read(entity, vec![SUMMARY_ROW], self.deadline()).await?;
        let Some(found) = found else { return Ok(Snapshot::default()) };
        let summary = found.states.first().and_then(Option::as_deref).map(decode).transpose()?.unwrap_or_default();
        Ok(Snapshot { state_version: found.header.state_version, summary, undelivered: found.header.counts.pushed })
    }

    /// Lists a bucket before the deadline. Keep the share while the listing is in memory.
    pub async fn list(
        &self,
        (name, entity): (&str, EntityId),
        by: Deadline,
    ) -> Result<(Listing, impl Send + '_), ListingError> {
        let listing = async {
            let share = self.listings.take(Holder::of(name), 1).await;
            let store = self.buckets.open(&Bucket { name: name.to_owned(), ..Bucket::default() })?;
            Ok((Listing::read(&*store, name, entity).await?, share))
        };
        let environment = &self.messages.environment;
        let listed = environment.timeout(by.0.saturating_sub(environment.clock.elapsed()), listing).await;
        listed.unwrap_or_else(|| Err(ListingError::Timeout(name.to_owned())))
    }

    /// Lists a bucket and stores its changes. If that fails, it tries to store the error.
    pub async fn poll(
        &self,
        bucket: (&str, EntityId),
        unconfirmed: &mut Unconfirmed,
        by: Deadline,
    ) -> Result<(), PollError> {
        let snapshot = self.read(bucket.1).await?;
        let outcome = match self.list(bucket, by).await {
            Ok((listing, _share)) => self.store(bucket, snapshot, &listing, unconfirmed).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = &outcome
            && !error.is_conflict()
            && let Ok(mut snapshot) = self.read(bucket.1).await
        {
            let summary = Summary { error: Some(error.to_string()), ..snapshot.summary.clone() };
            // The caller needs the poll's error, even if this commit fails too.
            _ = self.commit(bucket.1, &mut snapshot, summary, Commit::default()).await;
        }
        outcome
    }

    /// Stores the differences between a snapshot and a listing that started after the snapshot was read.
    pub async fn store(
        &self,
        (name, entity): (&str, EntityId),
        mut snapshot: Snapshot,
        listing: &Listing,
        unconfirmed: &mut Unconfirmed,
    ) -> Result<(), PollError> {
        let stored_digest = |summary: &Summary, shard: usize| summary.digests.get(&(shard as u8)).copied().unwrap_or(0);
        let mut shards = Vec::from_iter(0..SHARDS);
        shards.retain(|shard| listing.digest(*shard) != stored_digest(&snapshot.summary, *shard));
        let has_events = snapshot.summary.objects.is_some();
        let needs_rules = has_events && !shards.is_empty();
        let configuration = if needs_rules { self.configuration(entity).await? } else { Arc::default() };
        let (seen_before, events) = (&*unconfirmed, Vec::new());
        let mut comparison =
            Comparison { name, listing, has_events, seen_before, unconfirmed: Unconfirmed::new(), events };
        loop {
            let (mut summary, mut states) = (Summary { error: None, ..snapshot.summary.clone() }, Vec::new());
            for (shard, mut row) in self.read_shards(entity, &snapshot, &shards).await? {
                let is_complete = comparison.update(shard, &mut row);
                let new_digest = digest(row.0.values().copied());
                if new_digest != stored_digest(&summary, shard) {
                    summary.digests.insert(shard as u8, new_digest);
                    states.push((row_name(shard), (!row.0.is_empty()).then(|| encode(&row))));
                }
                if !is_complete {
                    break;
                }
                shards.retain(|other| *other != shard);
            }
            summary.digests.retain(|_, digest| *digest != 0);
            if shards.is_empty() {
                summary.objects = Some(listing.objects());
            }
            let messages = event_messages(&configuration, std::mem::take(&mut comparison.events));
            self.commit(entity, &mut snapshot, summary, Commit { states, messages, ..Commit::default() }).await?;
            if shards.is_empty() {
                *unconfirmed = comparison.unconfirmed;
                return Ok(());
            }
        }
    }

    /// Returns the rules from the leader's catalog, which has all that were acknowledged before the listing ended.
    async fn configuration(&self, entity: EntityId) -> Result<Arc<Configuration>, PollError> {
        let catalog = self.messages.tables.fresh(self.deadline()).await.ok_or(PollError::NoCatalog)?;
        let (_, bucket) = catalog.section::<NotifyingBuckets>().with_entity(entity).ok_or_else(conflict)?;
        Ok(bucket.configuration.clone())
    }

    /// Reads the rows of the first shards, as many as fit in a commit.
    async fn read_shards(
        &self,
        entity: EntityId,
        snapshot: &Snapshot,
        shards: &[usize],
    ) -> Result<Vec<(usize, Shard)>, PollError> {
        let shards = &shards[..shards.len().min(COMMIT_SHARDS_MAX)];
        let mut rows = vec![None; shards.len()];
        if shards.iter().any(|shard| snapshot.summary.digests.contains_key(&(*shard as u8))) {
            let names = shards.iter().copied().map(row_name).collect();
            let found = self.messages.read(entity, names, self.deadline()).await?;
            rows =
                found.filter(|found| found.header.state_version == snapshot.state_version).ok_or_else(conflict)?.states;
        }
        let decoded = |(shard, row): (&usize, Option<Bytes>)| {
            Ok((*shard, row.as_deref().map(decode).transpose()?.unwrap_or_default()))
        };
        shards.iter().zip(rows).map(decoded).collect()
    }

    /// Commits a new summary together with `commit`. Writes nothing if the summary is unchanged, because the rows and
    /// events change only with their digests.
    async fn commit(
        &self,
        entity: EntityId,
        snapshot: &mut Snapshot,
        summary: Summary,
        mut commit: Commit,
    ) -> Result<(), MessagesError> {
        if summary != snapshot.summary {
            (commit.create, commit.state_version) = (Some(SETTINGS), snapshot.state_version);
            // The summary alone is small, and must be able to report that the quota is used up.
            if commit.states.is_empty() && commit.messages.is_empty() {
                commit.priority = Priority::Exempt;
            }
            commit.states.push((SUMMARY_ROW, Some(encode(&summary))));
            self.messages.commit(entity, commit, self.deadline()).await?;
            (snapshot.state_version, snapshot.summary) = (snapshot.state_version + 1, summary);
        }
        Ok(())
    }
}

fn row_name(shard: usize) -> Bytes {
    vec![shard as u8].into()
}

fn conflict() -> MessagesError {
    Refusal::Conflict.into()
}

/// Polls the buckets on the catalog's leader. It needs no timers, so an unchanged bucket writes nothing.
pub(crate) struct PollController {
    pub poller: Poller,
    pub metrics: Arc<Metrics>,
    pub failing: FailingPolls,
}

impl Job for PollController {
    const NAME: &'static str = "bucket polling";
    const CONCURRENCY: usize = BUCKETS_MAX;
    type Id = EntityId;
    type Error = Infallible;

    fn due(&self, catalog: &Catalog) -> Vec<EntityId> {
        let buckets = catalog.section::<NotifyingBuckets>().0.values();
        buckets.filter(|bucket| bucket.poll_interval_s().is_some()).map(|bucket| bucket.entity).collect()
    }

    /// The first poll and the confirmation of its changes are soon, so that changes of the leader cannot postpone a
    /// bucket with a long interval forever.
    async fn work(&self, entity: &EntityId) -> Result<(), Infallible> {
        let Messages { tables, environment, .. } = &self.poller.messages;
        let (mut unconfirmed, mut last_end, mut is_confirmation) = (Unconfirmed::new(), None, false);
        environment.sleep(SLEEP_MAX).await;
        loop {
            let catalog = tables.catalog();
            let polled = catalog.section::<NotifyingBuckets>().with_entity(*entity).and_then(|(name, bucket)| {
                let interval_s = bucket.poll_interval_s().filter(|_| !bucket.is_obsolete(name, &catalog))?;
                Some((name.to_owned(), Duration::from_secs(interval_s.into())))
            });
            drop(catalog);
            let Some((bucket, interval)) = polled else { return Ok(()) };
            let interval = if is_confirmation { interval.min(CONFIRMATION_DELAY_MAX) } else { interval };
            let wait = last_end
                .map_or(Duration::ZERO, |end: Duration| (end + interval).saturating_sub(environment.clock.elapsed()));
            if !wait.is_zero() {
                environment.sleep(wait.min(SLEEP_MAX)).await;
                continue;
            }
            let by = self.poller.messages.deadline(POLL_TIMEOUT);
            let outcome = match self.poller.poll((&bucket, *entity), &mut unconfirmed, by).await {
                Ok(()) => "completed",
                Err(error) if error.is_conflict() => "superseded",
                Err(error) => {
                    tracing::warn!(bucket, %error, "cannot poll a bucket, so its events are delayed; will retry");
                    "failed"
                }
            };
            self.metrics.polls.get_or_create(&OutcomeLabel { outcome }).inc();
            self.failing.record(*entity, outcome == "failed");
            last_end = Some(environment.clock.elapsed());
            // Only every second poll can be early, because a folder may change all the time.
            is_confirmation = !is_confirmation && !unconfirmed.is_empty();
        }
    }

    async fn failed(&self, _: &EntityId, _: Infallible, _: Duration) {}
}

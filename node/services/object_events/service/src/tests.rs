//! Failure scenarios of polling and delivery, on three real nodes with paused time.

mod own_buckets;

use crate::{
    handler::webhook::{self, CatalogRefresher, UNVERIFIED_REQUESTS_MAX},
    listing::{ListingError, OBJECTS_MAX},
    monitor::FailingPolls,
    polling::{PollError, Poller, Unconfirmed},
    state::{BucketChange, BucketUpdate, Configuration, NotifyingBuckets, Rule, Source},
};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use stator_catalog::SystemTable;
use stator_cluster::{
    Deadline,
    progress::{Progress, WorkState},
};
use stator_environment::{BoxFuture, Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
use stator_gateway::Guarded;
use stator_jobs::WorkSource;
use stator_messages::{Commit, EntityId};
use stator_messaging::{Envelope, Messaging, SendError, SendResults, Sender, Settings};
use stator_testkit::simulate;
use stator_testkit_nodes::{TIMEOUT, TestNodes, wait_until};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

const BUCKET: &str = "photos";

/// A fake store and a fake queue.
#[derive(Default)]
struct External {
    /// The size of each object.
    objects: BTreeMap<String, u64>,
    is_folder: bool,
    /// Whether listings fail after their first page.
    fails_to_list: bool,
    /// The events that the queue has stored, such as `Put a`.
    events: Vec<String>,
    /// The highest sequence number from each sender, as in a real queue.
    sequences: BTreeMap<Bytes, u64>,
    /// The errors of the next sends. After `Unavailable`, the queue has stored the events.
    send_errors: Vec<SendError>,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<External>>);

fn unused<T: Send + 'static>() -> ObjectCall<'static, T> {
    Box::pin(async { Err(ObjectError::Denied("polling only lists".to_owned())) })
}

impl Buckets for Shared {
    fn open(&self, _: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        Ok(Arc::new(self.clone()))
    }
}

impl Objects for Shared {
    fn list<'a>(&'a self, _: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        let external = self.0.lock();
        let rest = external.objects.iter().filter(|(key, _)| after < Some(key.as_str()));
        let page = rest.take(1_000).map(|(key, bytes)| Object { key: key.clone(), bytes: *bytes, etag: String::new() });
        let error = (external.fails_to_list && after.is_some()).then(|| ObjectError::Unavailable("down".to_owned()));
        Box::pin(std::future::ready(error.map_or_else(|| Ok(page.collect()), Err)))
    }

    fn location(&self) -> String {
        if self.0.lock().is_folder { "/photos" } else { "s3://photos" }.to_owned()
    }

    fn put<'a>(&'a self, _: &'a str, _: Bytes) -> ObjectCall<'a, String> {
        unused()
    }

    fn create<'a>(&'a self, _: &'a str, _: Bytes) -> ObjectCall<'a, ()> {
        unused()
    }

    fn get<'a>(&'a self, _: &'a str, _: Range<u64>, _: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        unused()
    }

    fn delete<'a>(&'a self, _: &'a str) -> ObjectCall<'a, ()> {
        unused()
    }
}

impl stator_messaging::AnyTarget for Shared {
    fn send<'a>(
        &'a self,
        _: &'a stator_messaging::Messages,
        _: &'a str,
        _: &'a Sender,
        all: Vec<Envelope>,
        _: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        let mut external = self.0.lock();
        let error = external.send_errors.pop();
        for envelope in all.iter().filter(|_| matches!(error, None | Some(SendError::Unavailable(_)))) {
            let origin = envelope.origin.clone().expect("an event has an origin");
            if external.sequences.get(&origin.sender) < Some(&origin.sequence) {
                external.sequences.insert(origin.sender, origin.sequence);
                let record = &serde_json::from_slice::<Value>(&envelope.body).expect("it is JSON")["Records"][0];
                let [name, key] = [&record["eventName"], &record["s3"]["object"]["key"]].map(|text| text.as_str());
                let name = name.and_then(|name| name.rsplit(':').next());
                external.events.push(format!("{} {}", name.unwrap_or_default(), key.unwrap_or_default()));
            }
        }
        Box::pin(std::future::ready(error.map_or_else(|| Ok(vec![Ok(()); all.len()]), Err)))
    }
}

struct Fixture {
    nodes: TestNodes<Poller>,
    external: Shared,
}

impl Fixture {
    /// Starts a cluster that polls a bucket with the object `old`, and waits for the controller's first listing.
    async fn start(interval_s: u32, is_folder: bool) -> Fixture {
        Fixture::with_quota(interval_s, is_folder, Settings::default().quota_bytes).await
    }

    async fn with_quota(interval_s: u32, is_folder: bool, quota_bytes: u64) -> Fixture {
        crate::state::register();
        let objects = BTreeMap::from([("old".to_owned(), 1)]);
        let external = Shared(Arc::new(Mutex::new(External { objects, is_folder, ..External::default() })));
        let shared = Arc::new(external.clone());
        let nodes = TestNodes::start(3, move |jobs, registry| {
            let mut messaging = Messaging::new(jobs, &Settings { quota_bytes, ..Settings::default() }, registry);
            messaging.add_target("sqs", shared.clone());
            crate::start_jobs(jobs, &mut messaging, (shared.clone(), None), registry);
            let poller = Poller::new(messaging.messages.clone(), shared.clone());
            messaging.start(jobs, registry);
            poller
        });
        let fixture = Fixture { nodes: nodes.await, external };
        let events = vec!["s3:ObjectCreated:*".to_owned(), "s3:ObjectRemoved:*".to_owned()];
        let rules = vec![Rule { destination: "arn:aws:sqs:::q".to_owned(), events, ..Rule::default() }];
        let configuration = Arc::new(Configuration { rules, sends_to_eventbridge: false });
        fixture.change(BucketUpdate::Source(Source::Poll { interval_s })).await;
        fixture.change(BucketUpdate::Configuration(configuration)).await;
        wait_until("the first listing", async || fixture.polls("completed") > 0.0).await;
        fixture
    }

    fn poller(&self) -> &Poller {
        self.nodes.services(self.nodes.running()[0])
    }

    fn by(&self) -> Deadline {
        self.poller().messages.deadline(TIMEOUT)
    }

    fn entity(&self) -> EntityId {
        self.poller().messages.tables.catalog().section::<NotifyingBuckets>().0[BUCKET].entity
    }

    fn polls(&self, outcome: &str) -> f64 {
        self.nodes.metric(&format!("stator_object_events_polls_total{{outcome=\"{outcome}\"}}"))
    }

    async fn change(&self, update: BucketUpdate) {
        let messages = &self.poller().messages;
        let change = BucketChange { name: BUCKET.to_owned(), update, random: messages.environment.random.next_u128() };
        messages.tables.change(change.into(), self.by()).await.expect("the change should be accepted");
    }

    fn put(&self, key: &str, bytes: u64) {
        self.external.0.lock().objects.insert(key.to_owned(), bytes);
    }

    async fn poll(&self, unconfirmed: &mut Unconfirmed) -> Result<(), PollError> {
        self.poller().poll((BUCKET, self.entity()), unconfirmed, self.by()).await
    }

    async fn state_version(&self) -> u64 {
        let found = self.poller().messages.read(self.entity(), Vec::new(), self.by()).await;
        found.ok().flatten().expect("the entity should exist").header.state_version
    }

    /// Waits until the entity has no deliveries, and takes the events that the queue has stored, sorted.
    async fn take_events(&self) -> Vec<String> {
        let is_drained = async || self.poller().read(self.entity()).await.is_ok_and(|read| read.undelivered == 0);
        wait_until("the deliveries", is_drained).await;
        let mut events = std::mem::take(&mut self.external.0.lock().events);
        events.sort();
        events
    }
}

#[test]
fn poll_reports_only_changes_after_the_first_listing_and_an_unchanged_bucket_writes_nothing() {
    simulate(1, async {
        let fixture = Fixture::start(1, false).await;
        let version = fixture.state_version().await;
        wait_until("more polls", async || fixture.polls("completed") > 3.0).await;
        assert_eq!((fixture.state_version().await, fixture.take_events().await), (version, Vec::new()));
        for (size, expected) in [(Some(1), "Put new"), (Some(2), "Put new"), (None, "Delete new")] {
            match size {
                Some(size) => fixture.put("new", size),
                None => drop(fixture.external.0.lock().objects.remove("new")),
            }
            wait_until("an event", async || !fixture.external.0.lock().events.is_empty()).await;
            assert_eq!(fixture.take_events().await, [expected]);
        }
    });
}

#[test]
fn failed_or_oversized_listing_removes_nothing_and_is_reported_until_one_succeeds() {
    simulate(2, async {
        let (fixture, unconfirmed) = (Fixture::start(3_600, false).await, &mut Unconfirmed::new());
        let error = async || fixture.poller().read(fixture.entity()).await.expect("it is readable").summary.error;
        // The first page lacks `old`.
        (0..OBJECTS_MAX).for_each(|number| fixture.put(&format!("a{number}"), 1));
        let too_large = fixture.poll(unconfirmed).await;
        assert!(matches!(too_large, Err(PollError::Listing(ListingError::TooLarge(_)))));
        assert!(error().await.is_some_and(|text| text.contains("photos is too large")));
        fixture.external.0.lock().fails_to_list = true;
        assert!(fixture.poll(unconfirmed).await.is_err());
        assert_eq!(error().await.as_deref(), Some("down"));

        fixture.external.0.lock().fails_to_list = false;
        fixture.external.0.lock().objects.retain(|key, _| key == "old");
        fixture.poll(unconfirmed).await.expect("the poll should succeed");
        assert_eq!((error().await, fixture.take_events().await), (None, Vec::new()));
    });
}

#[test]
fn change_in_a_folder_causes_an_event_only_when_two_listings_agree() {
    simulate(3, async {
        let (fixture, unconfirmed) = (Fixture::start(3_600, true).await, &mut Unconfirmed::new());
        // `old` vanishes for one listing, and `new` grows for two.
        for (has_old, size, expected) in
            [(false, 1, None), (true, 2, None), (false, 2, Some("Put new")), (false, 2, Some("Delete old"))]
        {
            fixture.external.0.lock().objects = has_old.then(|| ("old".to_owned(), 1)).into_iter().collect();
            fixture.put("new", size);
            fixture.poll(unconfirmed).await.expect("the poll should succeed");
            assert_eq!(fixture.take_events().await, Vec::from_iter(expected));
        }
    });
}

#[test]
fn change_in_a_folder_with_a_long_interval_is_confirmed_soon_by_a_new_leader() {
    simulate(8, async {
        let mut fixture = Fixture::start(86_400, true).await;
        fixture.put("new", 1);
        let leader = (1..=3).find(|id| fixture.nodes.node(*id).leads_catalog());
        fixture.nodes.kill(leader.expect("a leader"));
        wait_until("an event", async || !fixture.external.0.lock().events.is_empty()).await;
        assert_eq!(fixture.take_events().await, ["Put new"]);
    });
}

#[test]
fn poll_at_a_full_message_quota_stores_its_error_and_loses_no_event() {
    simulate(11, async {
        let (fixture, unconfirmed) = (Fixture::with_quota(3_600, false, 20_000).await, &mut Unconfirmed::new());
        let error = async || fixture.poller().read(fixture.entity()).await.expect("it is readable").summary.error;
        let set_padding = async |value: Option<Bytes>| {
            let (states, state_version) = (vec![("padding".into(), value)], fixture.state_version().await);
            let commit = Commit { states, state_version, ..Commit::default() };
            fixture.poller().messages.commit(fixture.entity(), commit, fixture.by()).await.expect("it should fit");
            // Let the nodes measure their usage.
            tokio::time::sleep(Duration::from_secs(30)).await;
        };
        set_padding(Some(vec![0; 20_000].into())).await;
        fixture.put("new", 1);
        assert!(fixture.poll(unconfirmed).await.is_err());
        assert!(error().await.is_some_and(|text| text.contains("--messages-quota")));

        set_padding(None).await;
        fixture.poll(unconfirmed).await.expect("the poll should succeed");
        assert_eq!(error().await, None);
        assert_eq!(fixture.take_events().await, ["Put new"]);
    });
}

#[test]
fn failing_poll_is_stalled_after_a_minute_and_until_one_succeeds() {
    simulate(9, async {
        let fixture = Fixture::start(3_600, false).await;
        let messages = &fixture.poller().messages;
        let failing = FailingPolls::new(messages.environment.clone());
        let (progress, running, stalled) = (Progress::default(), Some(WorkState::Running), Some(WorkState::Stalled));
        for (has_failed, seconds, expected) in [(true, 0, running), (true, 61, stalled), (false, 0, None)] {
            failing.record(fixture.entity(), has_failed);
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let mut pending = Vec::new();
            failing.in_catalog(&messages.tables.catalog(), &mut pending);
            progress.update(pending, messages.environment.clock.elapsed());
            assert_eq!(progress.reports().first().map(|report| report.state), expected);
        }
    });
}

#[test]
fn only_a_few_unknown_tokens_wait_for_the_leader_and_they_do_not_block_a_known_one() {
    simulate(10, async {
        let (fixture, refresher) = (Fixture::start(3_600, false).await, Arc::new(CatalogRefresher::new()));
        fixture.change(BucketUpdate::Source(Source::Webhook { token_hash: webhook::hash("known") })).await;
        let mut requests = tokio::task::JoinSet::new();
        for token in ["unknown"; 20].into_iter().chain(["known"; 20]) {
            let (refresher, messages, by) = (refresher.clone(), fixture.poller().messages.clone(), fixture.by());
            let tokens = [(BUCKET.to_owned(), token.to_owned())];
            let (tables, environment) = (Guarded::new(messages.tables.clone()), messages.environment.clone());
            requests.spawn(async move {
                refresher.catalog_for(&tables, &environment, &tokens, by).await.ok().map(|_| token)
            });
        }
        let waited = Vec::from_iter(requests.join_all().await.into_iter().flatten());
        let count = |token| waited.iter().filter(|other| **other == token).count();
        assert_eq!(["unknown", "known"].map(count), [UNVERIFIED_REQUESTS_MAX, 20]);
    });
}

#[test]
fn outdated_listing_of_a_former_leader_is_refused() {
    simulate(4, async {
        let (fixture, unconfirmed) = (Fixture::start(3_600, false).await, &mut Unconfirmed::new());
        let (poller, bucket) = (fixture.poller(), (BUCKET, fixture.entity()));
        fixture.put("new", 1);
        let snapshot = poller.read(bucket.1).await.expect("the entity is readable");
        let (listing, _permit) = poller.list(bucket, fixture.by()).await.expect("the bucket is listed");
        fixture.put("new", 2);
        fixture.poll(unconfirmed).await.expect("the poll should succeed");
        assert!(poller.store(bucket, snapshot, &listing, unconfirmed).await.is_err_and(|error| error.is_conflict()));
        fixture.poll(unconfirmed).await.expect("the poll should succeed");
        assert_eq!(fixture.take_events().await, ["Put new"]);
    });
}

#[test]
fn each_change_arrives_once_if_a_leader_dies_between_the_commits_of_a_poll() {
    for (seed, kills_poller) in [(5, true), (6, false)] {
        simulate(seed, async move {
            let mut fixture = Fixture::start(1, false).await;
            let (version, token) = (fixture.state_version().await, fixture.entity().token);
            let table = fixture.nodes.node(1).catalog().system_table(SystemTable::MESSAGES).expect("the table").id;
            let leader = (1..=3).find(|id| {
                let node = fixture.nodes.node(*id);
                if kills_poller { node.leads_catalog() } else { node.leads(table, token) }
            });
            let keys = Vec::from_iter((0..600).map(|number| format!("{number:03}")));
            keys.iter().for_each(|key| fixture.put(key, 1));
            wait_until("a commit", async || fixture.state_version().await > version).await;
            assert!(fixture.state_version().await < version + 14, "the poll should be unfinished");
            fixture.nodes.kill(leader.expect("a leader"));
            let objects = async || fixture.poller().read(fixture.entity()).await.ok()?.summary.objects;
            wait_until("a complete poll", async || objects().await == Some(601)).await;
            assert_eq!(fixture.take_events().await, Vec::from_iter(keys.iter().map(|key| format!("Put {key}"))));
        });
    }
}

#[test]
fn delivery_is_stored_once_after_a_lost_reply_and_dropped_after_a_denial() {
    simulate(7, async {
        let (fixture, unconfirmed) = (Fixture::start(3_600, false).await, &mut Unconfirmed::new());
        let (lost, denied) = (SendError::Unavailable("timeout".to_owned()), SendError::Denied("denied".to_owned()));
        for (key, error, expected) in [("a", lost, Some("Put a")), ("b", denied, None)] {
            fixture.external.0.lock().send_errors.push(error);
            fixture.put(key, 1);
            fixture.poll(unconfirmed).await.expect("the poll should succeed");
            assert_eq!(fixture.take_events().await, Vec::from_iter(expected));
        }
        let count = |outcome| {
            fixture.nodes.metric(&format!("stator_messages_deliveries_total{{kind=\"bucket\",outcome=\"{outcome}"))
        };
        assert_eq!(["retried", "delivered", "discarded"].map(count), [1.0; 3]);
    });
}

//! Tests of the delivery on real nodes, in paused time. `tests/python/test_firehose.py` tests the API and the roles.

mod updates;

use crate::{
    direct_put::{self, FirehoseTarget},
    logs::Logs,
    progress::Progress,
    state::*,
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_catalog::{Change, SystemTable};
use stator_environment::{Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
use stator_item::Lineage;
use stator_kinesis_model::state::{NewStream, Record, StreamChange, StreamId, StreamMode, StreamUpdate, Streams};
use stator_kinesis_service::shards::NewRecord;
use stator_messages::{Append, Origin};
use stator_messaging::{AnyTarget, Envelope, Messages, Messaging, SendError, Sender};
use stator_objects::MemoryObjects;
use stator_testkit::simulate;
use stator_testkit_nodes::{ACCOUNT_ID, REGION, TIMEOUT, TestNodes, wait_until};
use std::{collections::BTreeMap, io::Read, ops::Range, sync::Arc, time::Duration};
use tokio::time::sleep;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Fault {
    #[default]
    None,
    Unavailable,
    Denied,
    HangInLookup,
    HangBeforeWrite,
    HangAfterWrite,
}

#[derive(Default)]
struct BucketState {
    fault: Fault,
    is_write_only: bool,
    /// The number of calls that the fault has affected.
    faulty_calls: usize,
    /// The keys and bodies of all writes that took effect, in order.
    writes: Vec<(String, Bytes)>,
}

struct TestBucket(MemoryObjects, Mutex<BucketState>);

impl TestBucket {
    async fn inject(&self, hang: Fault) -> Result<(), ObjectError> {
        let fault = self.1.lock().fault;
        if fault != hang && !matches!(fault, Fault::Unavailable | Fault::Denied) {
            return Ok(());
        }
        self.1.lock().faulty_calls += 1;
        if fault == Fault::Denied {
            return Err(ObjectError::Denied("no access".to_owned()));
        }
        if fault == hang {
            std::future::pending::<()>().await;
        }
        Err(ObjectError::Unavailable("the store is down".to_owned()))
    }

    fn set_fault(&self, fault: Fault) {
        let mut state = self.1.lock();
        (state.fault, state.faulty_calls) = (fault, 0);
    }

    async fn wait_for_faults(&self, count: usize) {
        wait_until("the bucket's fault", async || self.1.lock().faulty_calls >= count).await;
    }

    /// Returns the text of each object, in the order of the first writes. Checks that each repeat was identical.
    fn objects(&self) -> Vec<String> {
        let (mut seen, mut texts) = (BTreeMap::new(), Vec::new());
        for (key, body) in self.1.lock().writes.clone() {
            let mut text = String::new();
            match seen.insert(key.clone(), body.clone()) {
                Some(first) => assert_eq!(first, body, "{key}"),
                None if key.ends_with(".gz") => {
                    flate2::read::GzDecoder::new(&body[..]).read_to_string(&mut text).unwrap();
                    texts.push(text);
                }
                None => texts.push(String::from_utf8(body.to_vec()).unwrap()),
            }
        }
        texts
    }

    async fn wait_for_lines(&self, count: usize) -> Vec<String> {
        wait_until("the records", async || self.objects().concat().lines().count() >= count).await;
        self.objects().concat().lines().map(str::to_owned).collect()
    }
}

impl Objects for TestBucket {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String> {
        Box::pin(async move {
            self.inject(Fault::HangBeforeWrite).await?;
            self.1.lock().writes.push((key.to_owned(), bytes.clone()));
            let etag = self.0.put(key, bytes).await?;
            self.inject(Fault::HangAfterWrite).await.map(|()| etag)
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes> {
        Box::pin(async move {
            self.inject(Fault::HangInLookup).await?;
            if self.1.lock().is_write_only {
                return Err(ObjectError::Denied("no reads".to_owned()));
            }
            self.0.get(key, range, etag).await
        })
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()> {
        self.0.create(key, bytes)
    }

    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>> {
        self.0.list(prefix, after)
    }

    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()> {
        self.0.delete(key)
    }

    fn location(&self) -> String {
        self.0.location()
    }
}

#[derive(Default)]
struct TestBuckets(Mutex<BTreeMap<String, Arc<TestBucket>>>);

impl TestBuckets {
    fn get(&self, name: &str) -> Arc<TestBucket> {
        let new = || Arc::new(TestBucket(MemoryObjects::new(name), Mutex::default()));
        self.0.lock().entry(name.to_owned()).or_insert_with(new).clone()
    }
}

impl Buckets for TestBuckets {
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError> {
        Ok(self.get(&bucket.name))
    }
}

struct Fixture {
    nodes: TestNodes<Messages>,
    buckets: Arc<TestBuckets>,
}

/// Returns a delivery stream for direct puts that writes lines to a bucket without delay.
fn stream(id: u64, bucket: &str) -> DeliveryStream {
    let destination = Destination {
        bucket: bucket.to_owned(),
        size_mib: 1,
        is_processing_enabled: true,
        processors: vec![Processor { kind: APPEND_DELIMITER.to_owned(), parameters: Vec::new() }],
        ..Destination::default()
    };
    DeliveryStream {
        name: format!("s{id}"),
        id,
        version: 1,
        created_ms: 0,
        updated_ms: None,
        is_paused: false,
        source: Source::DirectPut { throughput_hint: None },
        destination,
        tags: BTreeMap::new(),
    }
}

fn texts(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

impl Fixture {
    async fn start(count: u64) -> Fixture {
        register();
        stator_kinesis_model::state::register();
        let buckets = Arc::<TestBuckets>::default();
        let of_nodes = buckets.clone();
        let nodes = TestNodes::start(count, move |jobs, registry| {
            let settings = stator_messaging::Settings { policies_are_enforced: false, ..Default::default() };
            let mut messaging = Messaging::new(jobs, &settings, registry);
            stator_kinesis_service::shards::start_jobs(jobs, &mut messaging, registry);
            crate::start_jobs(jobs, &mut messaging, of_nodes.clone(), registry);
            let messages = messaging.messages.clone();
            messaging.start(jobs, registry);
            messages
        });
        Fixture { nodes: nodes.await, buckets }
    }

    fn messages(&self) -> &Messages {
        self.nodes.services(self.nodes.running()[0])
    }

    async fn change(&self, change: impl Into<Change>) {
        self.messages().tables.change(change.into(), self.messages().deadline(TIMEOUT)).await.unwrap();
    }

    async fn create(&self, stream: &DeliveryStream) -> Arc<TestBucket> {
        self.change(FirehoseChange::Create(Box::new(stream.clone()))).await;
        self.buckets.get(&stream.destination.bucket)
    }

    async fn put(&self, stream: &DeliveryStream, texts: Vec<String>) {
        let records = texts.into_iter().map(|text| direct_put::record(text.into(), None)).collect();
        direct_put::append(self.messages(), stream, records, self.messages().deadline(TIMEOUT)).await.unwrap();
    }

    async fn commits(&self, stream: &DeliveryStream) -> u64 {
        Progress::load(self.messages(), stream).await.unwrap().1
    }

    async fn failure(&self, stream: &DeliveryStream) -> Option<String> {
        Progress::load(self.messages(), stream).await.unwrap().0.failure
    }

    /// Returns the numbers of the direct puts that are still stored.
    async fn stored(&self, stream: &DeliveryStream) -> Vec<u64> {
        let log = stream.entity(LOG_KIND);
        let page = Logs::Direct(log).read(self.messages(), log, 0, 100).await.unwrap();
        page.records.iter().map(|record| record.number).collect()
    }

    /// Commits the pending object as delivered, as another worker would, but purges nothing.
    async fn finish_as_other_worker(&self, stream: &DeliveryStream) {
        // From now on the worker commits nothing until its error changes.
        wait_until("the stored error", async || self.failure(stream).await.is_some()).await;
        let (mut progress, version) = Progress::load(self.messages(), stream).await.unwrap();
        let object = progress.pending.take().unwrap();
        progress.advance(&object.batch);
        progress.store(self.messages(), stream.entity(PROGRESS_KIND), version).await.unwrap();
    }

    fn leader(&self, stream: &DeliveryStream) -> Option<u64> {
        let table = self.messages().tables.catalog().system_table(SystemTable::MESSAGES)?.id;
        self.nodes.running().into_iter().find(|id| self.nodes.node(*id).leads(table, stream.entity(LOG_KIND).token))
    }

    fn discarded(&self) -> u64 {
        let totals =
            self.nodes.running().into_iter().flat_map(|id| self.nodes.node(id).environment().discards.totals());
        totals.map(|(_, total)| total.count).sum()
    }

    fn metric(&self, name: &str) -> f64 {
        self.nodes.metric(&format!("stator_firehose_{name}"))
    }
}

#[test]
fn records_are_written_when_the_size_or_the_interval_is_reached_and_an_idle_stream_writes_nothing() {
    simulate(1, async {
        let (fixture, mut stream) = (Fixture::start(1).await, stream(1, "lake"));
        stream.destination = Destination { interval_s: 20, size_mib: 2, processors: Vec::new(), ..stream.destination };
        stream.destination.is_gzip = true;
        let bucket = fixture.create(&stream).await;
        let large = |letter: &str| letter.repeat(800_000);
        fixture.put(&stream, vec![large("a"), large("b"), large("c"), String::new(), "d".to_owned()]).await;
        sleep(Duration::from_secs(15)).await;
        assert!(bucket.objects() == [large("a") + &large("b")]);
        sleep(Duration::from_secs(10)).await;
        assert!(bucket.objects()[1..] == [large("c") + "d"]);
        sleep(Duration::from_secs(25)).await;
        assert_eq!((bucket.objects().len(), fixture.commits(&stream).await), (2, 4));
        assert_eq!((fixture.metric("delivered_records_total"), fixture.metric("oldest_age_seconds")), (5.0, 0.0));
    });
}

#[test]
fn each_record_is_in_one_object_when_the_node_dies_between_any_two_steps() {
    simulate(1, async {
        let (mut fixture, mut stream) = (Fixture::start(3).await, stream(1, "lake"));
        (stream.destination.interval_s, stream.destination.is_gzip) = (3, true);
        let (bucket, mut count) = (fixture.create(&stream).await, 0);
        // Without a fault, the node dies before its first commit.
        for (fault, is_write_only, writes) in [
            (Fault::None, false, 1),
            (Fault::HangInLookup, false, 1),
            (Fault::HangBeforeWrite, false, 1),
            (Fault::HangAfterWrite, false, 1),
            (Fault::HangAfterWrite, true, 2),
        ] {
            bucket.1.lock().is_write_only = is_write_only;
            bucket.set_fault(fault);
            fixture.put(&stream, texts(count..count + 3)).await;
            bucket.wait_for_faults(usize::from(fault != Fault::None)).await;
            wait_until("a leader", async || fixture.leader(&stream).is_some()).await;
            let leader = fixture.leader(&stream).unwrap();
            fixture.nodes.kill(leader);
            bucket.set_fault(Fault::None);
            // These records must not join an object that is already committed.
            fixture.put(&stream, texts(count + 3..count + 5)).await;
            count += 5;
            assert_eq!(bucket.wait_for_lines(count).await, texts(0..count), "{fault:?}");
            let all = bucket.1.lock().writes.clone();
            let first_key = &all[all.len().saturating_sub(2)].0;
            assert_eq!(all.iter().filter(|(key, _)| key == first_key).count(), writes, "{fault:?}");
            fixture.nodes.restart(leader).await;
        }
    });
}

#[test]
fn records_of_a_key_stay_in_order_across_a_split_and_a_merge() {
    simulate(1, async {
        let (mut fixture, id) = (Fixture::start(1).await, StreamId(7));
        let (name, mode) = ("source".to_owned(), StreamMode::Provisioned);
        fixture.change(StreamChange::Create(NewStream { name, id, mode, shard_count: Some(1), tags: [].into() })).await;
        let source = || fixture.messages().tables.catalog().section::<Streams>().stream_by_id(id).unwrap().clone();
        let mut stream = stream(1, "lake");
        stream.source =
            Source::Kinesis { stream_arn: source().arn.clone(), role_arn: String::new(), start: Vec::new() };
        let bucket = fixture.create(&stream).await;
        // The first object stays pending, so that all shards have records when the worker goes on.
        bucket.set_fault(Fault::Unavailable);
        let split = |shard| StreamUpdate::Split { shard, new_starting_hash_key: 1 << 127 };
        let merge = |shard| StreamUpdate::Merge { shard, adjacent: shard + 1 };
        // The shards 4 and 5 stay empty.
        let rounds = [vec![], vec![split(0)], vec![merge(1)], vec![split(3), merge(4)], vec![]];
        for (round, updates) in rounds.into_iter().enumerate() {
            let record = |key| Record { partition_key: format!("key {key}"), data: format!("{key} {round}").into() };
            let records =
                (0..8).map(|key| NewRecord { record: record(key), explicit_hash_key: None, lineage: Lineage::NONE });
            let by = fixture.messages().deadline(TIMEOUT);
            let results =
                stator_kinesis_service::shards::put(fixture.messages(), &source(), records.collect(), by).await;
            assert!(results.unwrap().iter().all(Result::is_ok));
            bucket.wait_for_faults(1).await;
            for update in updates {
                fixture.change(StreamChange::Update(id, update)).await;
                stator_kinesis_service::shards::complete_change(fixture.messages(), id, by).await.unwrap();
            }
        }
        fixture.nodes.restart(1).await;
        bucket.set_fault(Fault::None);
        let mut lines = bucket.wait_for_lines(40).await;
        lines.sort_by_key(|line| line.as_bytes()[0]);
        assert_eq!(lines, (0..40).map(|index| format!("{} {}", index / 5, index % 5)).collect::<Vec<_>>());
    });
}

#[test]
fn bucket_whose_writes_hang_cannot_take_the_memory_of_another() {
    simulate(1, async {
        let fixture = Fixture::start(1).await;
        fixture.buckets.get("dead").set_fault(Fault::HangBeforeWrite);
        // Each write reserves over 4 MiB, so these would need more than the node has.
        for stream in (1..=40).map(|id| stream(id, "dead")) {
            fixture.create(&stream).await;
            fixture.put(&stream, texts(0..1)).await;
        }
        sleep(Duration::from_secs(3)).await;
        assert_eq!(fixture.buckets.get("dead").1.lock().faulty_calls, 18);
        let bucket = fixture.create(&stream(99, "lake")).await;
        fixture.put(&stream(99, "lake"), texts(0..3)).await;
        assert_eq!(bucket.wait_for_lines(3).await, texts(0..3));
    });
}

#[test]
fn records_that_expire_during_an_outage_are_counted_and_the_others_are_delivered() {
    simulate(1, async {
        let (mut fixture, stream) = (Fixture::start(1).await, stream(1, "lake"));
        let bucket = fixture.create(&stream).await;
        bucket.set_fault(Fault::Unavailable);
        fixture.put(&stream, texts(0..2)).await;
        bucket.wait_for_faults(1).await;
        fixture.put(&stream, texts(2..5)).await;
        // A restart makes a node accept the jump of its clock.
        fixture.nodes.set_clocks_ahead(direct_put::SETTINGS.retention_ms as i64 - 30_000);
        fixture.nodes.restart(1).await;
        fixture.put(&stream, texts(5..7)).await;
        wait_until("the expiry", async || fixture.discarded() == 5).await;
        bucket.set_fault(Fault::None);
        assert_eq!(bucket.wait_for_lines(2).await, texts(5..7));
        let totals = fixture.nodes.node(1).environment().discards.totals();
        let discards =
            totals.iter().map(|(cause, total)| (&*cause.kind, &*cause.resource, &*cause.reason, total.count));
        assert_eq!(Vec::from_iter(discards), [("firehose", &*stream.name, "expired", 5)]);
    });
}

#[test]
fn target_stores_a_repeated_batch_once_and_a_paused_stream_keeps_it_until_its_update() {
    simulate(1, async {
        let (fixture, stream) = (Fixture::start(1).await, DeliveryStream { is_paused: true, ..stream(1, "lake") });
        let (bucket, target) = (fixture.create(&stream).await, FirehoseTarget(fixture.messages().clone()));
        let envelope = |sequence: u64| Envelope {
            body: if sequence == 1 { vec![0; 1 << 20].into() } else { sequence.to_string().into() },
            origin: Some(Origin::new("rule".into(), sequence, target.0.age_ms())),
            ..Envelope::default()
        };
        let send = async |region: &str, first: u64| {
            let arn = format!("arn:aws:firehose:{region}:{ACCOUNT_ID}:deliverystream/s1");
            let sent = target
                .send(
                    &target.0,
                    &arn,
                    &Sender::trusted(),
                    (first..4).map(envelope).collect(),
                    target.0.deadline(TIMEOUT),
                )
                .await;
            sent.map(|results| results.iter().map(Result::is_ok).collect::<Vec<_>>())
        };
        assert_eq!(
            [send(REGION, 1).await, send(REGION, 2).await, send(REGION, 2).await],
            [Ok(vec![false]), Ok(vec![true, true]), Ok(vec![true, true])]
        );
        assert_eq!(send("other", 1).await, Err(SendError::NotFound));
        sleep(Duration::from_secs(3)).await;
        assert!(bucket.objects().is_empty());
        fixture.change(FirehoseChange::Update { id: 1, version: 1, destination: stream.destination.into() }).await;
        assert_eq!(bucket.wait_for_lines(2).await, texts(2..4));
    });
}

#[test]
fn delivered_direct_puts_are_purged_even_if_the_node_dies_after_the_commit() {
    simulate(1, async {
        let (mut fixture, stream) = (Fixture::start(1).await, stream(1, "lake"));
        let bucket = fixture.create(&stream).await;
        fixture.put(&stream, texts(0..2)).await;
        wait_until("the purge", async || fixture.stored(&stream).await.is_empty()).await;
        assert_eq!(bucket.wait_for_lines(2).await, texts(0..2));
        bucket.set_fault(Fault::Unavailable);
        fixture.put(&stream, texts(2..4)).await;
        fixture.finish_as_other_worker(&stream).await;
        assert_eq!(fixture.stored(&stream).await.len(), 2);
        fixture.nodes.restart(1).await;
        wait_until("the purge", async || fixture.stored(&stream).await.is_empty()).await;
    });
}

#[test]
fn replaced_worker_does_not_write_an_object_whose_records_are_partly_purged() {
    simulate(1, async {
        let (fixture, stream) = (Fixture::start(1).await, stream(1, "lake"));
        let (bucket, messages) = (fixture.create(&stream).await, fixture.messages());
        bucket.set_fault(Fault::Unavailable);
        fixture.put(&stream, texts(0..3)).await;
        fixture.finish_as_other_worker(&stream).await;
        // The worker then finds no object and only some records, as if the purge had come between two of its reads.
        let below = fixture.stored(&stream).await[1];
        messages.purge_records(stream.entity(LOG_KIND), below, messages.deadline(TIMEOUT)).await.unwrap();
        bucket.set_fault(Fault::None);
        fixture.put(&stream, texts(3..4)).await;
        assert_eq!(bucket.wait_for_lines(1).await, texts(3..4));
        wait_until("the end of the failure", async || fixture.failure(&stream).await.is_none()).await;
        assert_eq!(fixture.discarded(), 0);
    });
}

#[test]
fn stream_with_an_interval_of_zero_writes_at_most_one_object_a_second() {
    simulate(1, async {
        let (fixture, stream) = (Fixture::start(1).await, stream(1, "lake"));
        let (bucket, start) = (fixture.create(&stream).await, tokio::time::Instant::now());
        fixture.put(&stream, texts(0..1)).await;
        // Each record follows the previous object at once, so the worker never finds the log empty.
        for count in 1..=4 {
            while bucket.objects().len() < count {
                sleep(Duration::from_millis(1)).await;
            }
            fixture.put(&stream, texts(count..count + 1)).await;
        }
        assert!(start.elapsed() >= Duration::from_secs(3));
    });
}

#[test]
fn unreadable_shard_does_not_stop_the_others_and_the_records_of_a_deleted_source_are_counted() {
    simulate(1, async {
        let (fixture, id) = (Fixture::start(1).await, StreamId(7));
        let (name, mode, messages) = ("source".to_owned(), StreamMode::Provisioned, fixture.messages());
        fixture.change(StreamChange::Create(NewStream { name, id, mode, shard_count: Some(2), tags: [].into() })).await;
        let source = messages.tables.catalog().section::<Streams>().stream_by_id(id).unwrap().clone();
        let undecodable = vec![direct_put::record(Bytes::new(), None)];
        let append = Append { settings: Some(direct_put::SETTINGS), settings_version: None, messages: undecodable };
        messages.append(source.entity(source.shard(0).unwrap()), append, messages.deadline(TIMEOUT)).await.unwrap();
        let mut stream = stream(1, "lake");
        stream.source = Source::Kinesis { stream_arn: source.arn.clone(), role_arn: String::new(), start: Vec::new() };
        stream.destination.interval_s = 10;
        let bucket = fixture.create(&stream).await;
        let put = async || {
            let record = Record { partition_key: "key".to_owned(), data: "0".into() };
            let records = vec![NewRecord { record, explicit_hash_key: Some(u128::MAX), lineage: Lineage::NONE }];
            stator_kinesis_service::shards::put(messages, &source, records, messages.deadline(TIMEOUT)).await.unwrap();
        };
        put().await;
        assert_eq!(bucket.wait_for_lines(1).await, texts(0..1));
        assert!(fixture.failure(&stream).await.unwrap().contains("cannot read shardId-000000000000"));
        put().await;
        sleep(Duration::from_secs(3)).await;
        fixture.change(StreamChange::Update(id, StreamUpdate::Delete { enforce_consumer_deletion: false })).await;
        // One record was scanned, and the other is that of the unreadable shard.
        wait_until("the count", async || fixture.discarded() == 2).await;
        assert!(fixture.failure(&stream).await.unwrap().contains("does not exist"));
        assert_eq!(bucket.objects().len(), 1);
    });
}

#[test]
fn records_that_expire_while_their_stream_is_paused_are_counted_once() {
    simulate(1, async {
        let (mut fixture, id) = (Fixture::start(1).await, StreamId(7));
        let (name, mode, messages) = ("source".to_owned(), StreamMode::Provisioned, fixture.messages());
        fixture.change(StreamChange::Create(NewStream { name, id, mode, shard_count: Some(1), tags: [].into() })).await;
        let source = messages.tables.catalog().section::<Streams>().stream_by_id(id).unwrap().clone();
        let [direct, mut fed] = [1, 2].map(|id| DeliveryStream { is_paused: true, ..stream(id, "lake") });
        fed.source = Source::Kinesis { stream_arn: source.arn.clone(), role_arn: String::new(), start: Vec::new() };
        fixture.create(&direct).await;
        let bucket = fixture.create(&fed).await;
        fixture.put(&direct, texts(0..3)).await;
        let record = Record { partition_key: "key".to_owned(), data: "0".into() };
        let records = vec![NewRecord { record, explicit_hash_key: None, lineage: Lineage::NONE }];
        stator_kinesis_service::shards::put(messages, &source, records, messages.deadline(TIMEOUT)).await.unwrap();
        fixture.nodes.set_clocks_ahead(direct_put::SETTINGS.retention_ms as i64 + 60_000);
        fixture.nodes.restart(1).await;
        wait_until("the direct puts", async || fixture.discarded() == 3).await;
        fixture.change(FirehoseChange::Update { id: 2, version: 1, destination: fed.destination.into() }).await;
        wait_until("the shard's record", async || fixture.discarded() == 4).await;
        // The test's nodes forget their discards when they restart.
        fixture.nodes.restart(1).await;
        sleep(Duration::from_secs(15)).await;
        assert_eq!((fixture.discarded(), bucket.objects().len()), (0, 0));
    });
}

#[test]
fn expired_record_is_counted_when_the_node_dies_after_it_wrote_the_later_ones() {
    simulate(1, async {
        let (mut fixture, id) = (Fixture::start(1).await, StreamId(7));
        let (name, mode) = ("source".to_owned(), StreamMode::Provisioned);
        fixture.change(StreamChange::Create(NewStream { name, id, mode, shard_count: Some(1), tags: [].into() })).await;
        let source = fixture.messages().tables.catalog().section::<Streams>().stream_by_id(id).unwrap().clone();
        let mut stream = DeliveryStream { is_paused: true, ..stream(1, "lake") };
        stream.source = Source::Kinesis { stream_arn: source.arn.clone(), role_arn: String::new(), start: Vec::new() };
        let bucket = fixture.create(&stream).await;
        let put = async |messages: &Messages, data: &'static str| {
            let record = Record { partition_key: "key".to_owned(), data: data.into() };
            let records = vec![NewRecord { record, explicit_hash_key: None, lineage: Lineage::NONE }];
            stator_kinesis_service::shards::put(messages, &source, records, messages.deadline(TIMEOUT)).await.unwrap();
        };
        // The second record is close to its expiry, so that it shares a batch with the first.
        for (data, ahead_ms) in [("0", 600_000), ("1", direct_put::SETTINGS.retention_ms as i64 + 60_000)] {
            put(fixture.messages(), data).await;
            fixture.nodes.set_clocks_ahead(ahead_ms);
            fixture.nodes.restart(1).await;
        }
        stream.destination.interval_s = 900;
        bucket.set_fault(Fault::HangAfterWrite);
        fixture.change(FirehoseChange::Update { id: 1, version: 1, destination: stream.destination.into() }).await;
        bucket.wait_for_faults(1).await;
        assert_eq!(fixture.discarded(), 0);
        bucket.set_fault(Fault::None);
        fixture.nodes.restart(1).await;
        wait_until("the commit", async || fixture.metric("delivered_records_total") > 0.0).await;
        assert_eq!((fixture.metric("delivered_records_total"), fixture.discarded()), (1.0, 1));
        assert_eq!(bucket.wait_for_lines(1).await, texts(1..2));
    });
}

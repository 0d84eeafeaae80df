//! Tests following (tailing) a table's stream against fake partitions: read-ahead, record order and resumption.

use super::{READS_MAX, TAILS_MAX, Tail, TailDeps, TailError, TailFrom};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use stator_catalog::{BillingSpec, Change, Outcome, StreamUpdate, StreamView, TableSpec, TableUpdate};
use stator_changelog::{ChangeKind, ChangedBy, SequenceNumber, Shard, ShardClose, ShardId};
use stator_cluster::Tables;
use stator_commands::{
    Command, Refusal, Reply,
    streams::{DescribeShardsUnlessRetired, FindRecord, ShardPosition, ShardRecords, StreamRecord},
};
use stator_environment::Environment;
use stator_item::PartitionId;
use stator_testkit_cluster::{FakeCluster, PartitionRequest, Partitions};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

const PARTITIONS: u64 = 3;
/// The first retained sequence number in each partition. Earlier records were dropped.
const FIRST: u64 = 11;
const LAST: u64 = 25_010;

/// The stream records of a fake partition.
#[derive(Clone)]
struct Log {
    /// The first sequence number of each shard. All shards but the last are closed.
    starts: Vec<u64>,
    last: u64,
    /// Whether the last shard is closed too.
    has_ended: bool,
    /// If set, the next read fails with this error.
    refusal: Option<Refusal>,
    /// Whether reads long-poll for new records.
    waits: bool,
}

impl Log {
    fn of(starts: &[u64], last: u64) -> Log {
        Log { starts: starts.to_vec(), last, has_ended: false, refusal: None, waits: false }
    }

    fn shards(&self, partition: PartitionId) -> Vec<Shard> {
        let endings =
            self.starts.iter().skip(1).map(|next| Some(next - 1)).chain([self.has_ended.then_some(self.last)]);
        let shard = |(start, ending): (&u64, Option<u64>)| Shard {
            id: ShardId { created_ms: *start, tail: partition.0 as u32 },
            parent: None,
            starting: SequenceNumber(*start),
            closed: ending.map(|ending| ShardClose { ending: SequenceNumber(ending), at_ms: 1_000 }),
            ranges: Vec::new(),
        };
        self.starts.iter().zip(endings).map(shard).collect()
    }
}

/// Fake partitions that have only stream records.
#[derive(Default)]
struct Streams {
    logs: Mutex<BTreeMap<PartitionId, Log>>,
    commands: AtomicU64,
    records_read: AtomicU64,
}

/// A fake cluster with a table that has a stream.
struct Fixture {
    node: Arc<FakeCluster<Streams>>,
    streams: Arc<Streams>,
}

fn create(name: &str, partitions: u64) -> Change {
    let plain = TableSpec::plain(name, "id", BillingSpec::OnDemand { throughput: None });
    let table = Box::new(TableSpec { stream: Some(StreamView::KeysOnly), ..plain });
    Change::CreateTable { table, partitions: Some(partitions), tables_max: None, avoid: Vec::new() }
}

/// Returns a cluster in which each partition has one open shard with many records.
fn full_cluster() -> (Fixture, TailDeps) {
    cluster_with(&vec![Log::of(&[FIRST], LAST); PARTITIONS as usize])
}

fn cluster_with(logs: &[Log]) -> (Fixture, TailDeps) {
    let streams = Arc::<Streams>::default();
    let cluster = Fixture { node: FakeCluster::with_partitions(streams.clone()), streams };
    cluster.step(create("others", 1));
    cluster.step(create("things", logs.len() as u64));
    cluster.streams.logs.lock().extend(cluster.partitions_of("things").into_iter().zip(logs.iter().cloned()));
    let deps = TailDeps {
        partition_client: cluster.node.clone(),
        tables: cluster.node.clone(),
        environment: Environment::system(),
        tails: Gauge::default(),
    };
    (cluster, deps)
}

impl Fixture {
    /// Applies a catalog change at the current time and marks the affected table as ready.
    fn step(&self, change: Change) {
        let now_ms = Environment::system().clock.wall_ms();
        if let Outcome::Table(table) = self.node.step_at(change, now_ms).expect("the change should be applied") {
            let ready = Change::TableReady { id: table.id, version: table.version };
            self.node.step_at(ready, now_ms).expect("the table should become ready");
        }
    }

    fn update_stream(&self, stream: StreamUpdate) {
        let update = Box::new(TableUpdate { stream: Some(stream), ..TableUpdate::default() });
        self.step(Change::UpdateTable { name: "things".to_owned(), update, partitions: None, avoid: Vec::new() });
    }

    fn partitions_of(&self, name: &str) -> Vec<PartitionId> {
        let catalog = self.node.catalog();
        catalog
            .routing()
            .partitions(catalog.table(name).expect("the table should exist").id)
            .map(|partition| partition.id)
            .collect()
    }

    /// Applies `change` to the stream records of the last fake partition.
    fn last_log(&self, change: impl FnOnce(&mut Log)) {
        change(self.streams.logs.lock().values_mut().next_back().expect("the table should have a partition"));
    }
}

impl Partitions for Streams {
    async fn answer(&self, request: PartitionRequest) -> Result<Reply, Refusal> {
        let partition = request.partition.expect("the token should belong to a partition");
        assert!(
            self.commands.fetch_add(1, Ordering::Relaxed) < 100_000,
            "too many commands: the tail is in a busy loop"
        );
        let log = || self.logs.lock()[&partition].clone();
        let ending = |id: ShardId| {
            let shard = log().shards(partition).into_iter().find(|shard| shard.id == id).ok_or(Refusal::NoSuchShard)?;
            Ok::<_, Refusal>(shard.closed.map(|closed| closed.ending.0))
        };
        match request.command {
            Command::DescribeShards(show) | Command::DescribeShardsUnlessRetired(DescribeShardsUnlessRetired(show)) => {
                Ok(Reply::Shards(log().shards(partition).into_iter().take(show.shards_max as usize).collect()))
            }
            Command::FindRecord(FindRecord { shard, position: ShardPosition::End, .. }) => {
                Ok(Reply::RecordPosition(SequenceNumber(ending(shard)?.unwrap_or(log().last) + 1)))
            }
            Command::ReadShard(read) => {
                self.logs.lock().get_mut(&partition).and_then(|log| log.refusal.take()).map_or(Ok(()), Err)?;
                for _ in (0..read.wait_ms).take_while(|_| log().waits && log().last < read.from.0) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                let ending = ending(read.shard)?;
                let available = read.from.0..=ending.unwrap_or(log().last);
                let records: Vec<_> = available.take(read.records_max as usize).map(record).collect();
                self.records_read.fetch_add(records.len() as u64, Ordering::Relaxed);
                let next = read.from.0 + records.len() as u64;
                let next = ending.is_none_or(|ending| next <= ending).then_some(SequenceNumber(next));
                Ok(Reply::ShardRecords(Box::new(ShardRecords { records, next })))
            }
            Command::Count(_) => Ok(Reply::Counts(Vec::new())),
            other => panic!("{other:?}"),
        }
    }
}

fn record(sequence: u64) -> StreamRecord {
    StreamRecord {
        sequence: SequenceNumber(sequence),
        kind: ChangeKind::Insert,
        by: ChangedBy::Client,
        created_ms: 1_000,
        keys: Bytes::new(),
        old_image: None,
        new_image: None,
        size_bytes: 1,
    }
}

/// Reads `count` records and checks that the sequence numbers of each shard are consecutive.
async fn take(tail: &mut Tail, count: u64, next: &mut BTreeMap<ShardId, u64>) {
    let mut taken = 0;
    while taken < count {
        let read = tail.next().await.expect("more records should follow").expect("the read should succeed");
        for record in &read.records {
            let next = next.entry(read.shard).or_insert(FIRST);
            assert_eq!(record.sequence.0, *next);
            *next += 1;
        }
        taken += read.records.len() as u64;
    }
    assert_eq!(taken, count);
}

#[tokio::test(start_paused = true)]
async fn read_ahead_is_bounded_while_the_client_does_not_read() {
    let (cluster, deps) = full_cluster();
    let mut tail = Tail::start(&deps, "things", TailFrom::Beginning, u64::MAX).await.expect("the tail should start");
    // Tokio's paused clock advances only when all tasks are idle, so the readers have finished reading ahead.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(cluster.streams.records_read.load(Ordering::Relaxed), READS_MAX as u64 * 1_000);
    let mut next = BTreeMap::new();
    take(&mut tail, PARTITIONS * (LAST + 1 - FIRST), &mut next).await;
    assert!(next.len() as u64 == PARTITIONS && next.values().all(|next| *next == LAST + 1));
    assert_eq!(deps.tails.get(), 1);
    drop(tail);
    assert_eq!(deps.tails.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn tail_resumes_from_the_position_of_an_earlier_tail() {
    let (_, deps) = full_cluster();
    let (mut from, mut next) = (TailFrom::Beginning, BTreeMap::new());
    for count in [1, 999, 1_000, 1_001, 7_777] {
        let mut tail = Tail::start(&deps, "things", from, count).await.expect("the tail should start");
        take(&mut tail, count, &mut next).await;
        assert!(tail.next().await.is_none(), "the tail should end after {count} records");
        from = TailFrom::Position(tail.position().to_string().parse().expect("the resume token should parse"));
    }
    let mut latest = Tail::start(&deps, "things", TailFrom::Latest, u64::MAX).await.expect("the tail should start");
    assert!(latest.position().next.values().all(|next| next.0 == LAST + 1));
    assert!(
        tokio::time::timeout(Duration::from_secs(60), latest.next()).await.is_err(),
        "there should be no new records"
    );
}

#[tokio::test(start_paused = true)]
async fn tail_fails_on_missing_stream_invalid_position_expired_records_or_too_many_clients() {
    let (cluster, deps) = full_cluster();
    let start = async |table, from| Tail::start(&deps, table, from, u64::MAX).await;
    assert!(matches!(start("thing", TailFrom::Latest).await, Err(TailError::NoStream(_))));
    let mut position = start("things", TailFrom::Beginning).await.expect("the tail should start").position().clone();
    assert!(matches!(start("thing", TailFrom::Position(position.clone())).await, Err(TailError::OtherStream)));
    let (partition, deleted) = (*position.next.keys().next().expect("one"), PartitionId(u64::MAX));
    position.next.insert(partition, SequenceNumber(FIRST - 1));
    let mut trimmed = start("things", TailFrom::Position(position.clone())).await.expect("the tail should start");
    let ended = async { while !matches!(trimmed.next().await, Some(Err(TailError::Trimmed))) {} };
    tokio::time::timeout(Duration::from_secs(60), ended).await.expect("the tail should end with an error");
    let with = |partition| {
        let mut position = position.clone();
        position.next.insert(partition, SequenceNumber(1));
        TailFrom::Position(position)
    };
    assert!(matches!(start("things", with(cluster.partitions_of("others")[0])).await, Err(TailError::OtherStream)));
    assert!(matches!(start("things", with(deleted)).await, Err(TailError::Trimmed)));
    drop(trimmed);
    let many: Vec<_> = futures::future::join_all((0..TAILS_MAX).map(|_| start("things", TailFrom::Latest))).await;
    assert!(
        matches!(start("things", TailFrom::Latest).await, Err(TailError::TooMany)) && many.iter().all(Result::is_ok)
    );
    assert_eq!(deps.tails.get(), TAILS_MAX, "a rejected tail should not count as open");
}

async fn start_consumer(deps: &TailDeps, from: TailFrom) -> Tail {
    Tail::start(deps, "things", from, u64::MAX).await.expect("the tail should start")
}

/// Reads until the tail ends or is idle for one second. Returns each record as (shard start, sequence number), and the
/// tail's result if it has ended.
async fn drain(tail: &mut Tail) -> (Vec<(u64, u64)>, Option<Result<(), TailError>>) {
    let mut records = Vec::new();
    loop {
        match tokio::time::timeout(Duration::from_secs(1), tail.next()).await {
            Ok(Some(Ok(read))) => {
                records.extend(read.records.iter().map(|one| (read.shard.created_ms, one.sequence.0)))
            }
            Ok(end) => return (records, Some(end.transpose().map(drop))),
            Err(_) => return (records, None),
        }
        assert!(records.len() < 100, "the tail returned too many records");
    }
}

/// Returns the records that arrive until the tail is idle, and asserts that it is still open.
async fn new_records(tail: &mut Tail) -> Vec<(u64, u64)> {
    let (records, end) = drain(tail).await;
    assert!(end.is_none(), "the tail ended unexpectedly: {end:?}");
    records
}

#[tokio::test(start_paused = true)]
async fn tail_reads_shards_in_order_and_ends_with_the_stream() {
    // The catalog already has the stream, but the partition has no shard yet.
    let (cluster, deps) = cluster_with(&[Log::of(&[], 0)]);
    let (mut tail, mut early) =
        (start_consumer(&deps, TailFrom::Beginning).await, start_consumer(&deps, TailFrom::Latest).await);
    assert_eq!(new_records(&mut tail).await, []);
    cluster.last_log(|log| *log = Log::of(&[3, 5, 6], 6));
    for tail in [&mut tail, &mut early] {
        assert_eq!(new_records(tail).await, [(3, 3), (3, 4), (5, 5), (6, 6)]);
    }
    let mut late = start_consumer(&deps, TailFrom::Latest).await;
    cluster.last_log(|log| *log = Log { has_ended: true, ..Log::of(&[3, 5, 6, 9], 9) });
    for tail in [&mut tail, &mut late] {
        assert_eq!(new_records(tail).await, [(6, 7), (6, 8), (9, 9)]);
    }
    assert!(
        cluster.streams.commands.load(Ordering::Relaxed) < 1_000,
        "a reader should pause when there are no new records"
    );
    cluster.update_stream(StreamUpdate::Disable);
    assert!(matches!(drain(&mut tail).await, (records, Some(Ok(()))) if records.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn tail_fails_on_an_expired_shard_only_if_the_shard_had_unread_records() {
    for (refusal, next_start) in [(None, 3), (None, 4), (Some(Refusal::Trimmed), 3), (Some(Refusal::Trimmed), 4)] {
        let (cluster, deps) = cluster_with(&[Log::of(&[1], 2)]);
        let mut tail = start_consumer(&deps, TailFrom::Beginning).await;
        assert_eq!(new_records(&mut tail).await, [(1, 1), (1, 2)]);
        cluster.last_log(|log| *log = Log { refusal, ..Log::of(&[next_start], next_start) });
        match next_start {
            3 => assert_eq!(new_records(&mut tail).await, [(3, 3)]),
            _ => assert!(matches!(drain(&mut tail).await.1, Some(Err(TailError::Trimmed)))),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tail_error_names_the_unavailable_partition() {
    let (cluster, deps) =
        cluster_with(&[Log::of(&[1], 0), Log { refusal: Some(Refusal::DeadlinePassed), ..Log::of(&[1], 0) }]);
    let (unavailable, end) =
        (cluster.partitions_of("things")[1], drain(&mut start_consumer(&deps, TailFrom::Beginning).await).await.1);
    assert!(matches!(end, Some(Err(TailError::Unavailable(named, Refusal::DeadlinePassed))) if named == unavailable));
}

#[tokio::test(start_paused = true)]
async fn stream_tail_delivers_new_records_promptly_while_many_other_partitions_are_idle() {
    let (cluster, deps) = cluster_with(&vec![Log { waits: true, ..Log::of(&[1], 0) }; 2 * READS_MAX]);
    let mut tail = start_consumer(&deps, TailFrom::Beginning).await;
    for last in 1..=3 {
        tokio::time::sleep(Duration::from_millis(330)).await;
        cluster.last_log(|log| log.last = last);
        assert!(matches!(tokio::time::timeout(Duration::from_millis(5), tail.next()).await, Ok(Some(Ok(_)))));
    }
    // The client does not read these records. Each long-polling partition reader then buffers one record, and reads a
    // full batch only if the queue to the client has space.
    cluster.streams.logs.lock().values_mut().for_each(|log| log.last = LAST);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(cluster.streams.records_read.load(Ordering::Relaxed) <= READS_MAX as u64 * 1_000 + 11);
    drop(tail);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(Arc::strong_count(&cluster.node), 3, "the readers should have released the cluster");
}

#[tokio::test(start_paused = true)]
async fn tail_reads_the_latest_stream_unless_given_a_position_in_an_older_stream() {
    let (cluster, deps) = cluster_with(&[Log::of(&[1], 0)]);
    let old = start_consumer(&deps, TailFrom::Beginning).await.position().clone();
    cluster.update_stream(StreamUpdate::Disable);
    assert_eq!(start_consumer(&deps, TailFrom::Beginning).await.stream.label, old.stream);
    cluster.update_stream(StreamUpdate::Enable(StreamView::NewImage));
    assert_eq!(start_consumer(&deps, TailFrom::Beginning).await.stream.view, StreamView::NewImage);
    assert_eq!(start_consumer(&deps, TailFrom::Position(old)).await.stream.view, StreamView::KeysOnly);
}

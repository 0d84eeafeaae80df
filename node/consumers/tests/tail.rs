//! Tails over partitions that a test fills: what is read ahead, what comes, and where it goes on.

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use stator_catalog::{
    BillingSpec, Catalog, Change, ClusterIdentity, NodeInfo, Outcome, Secret, Stamp, StreamUpdate, StreamView,
    TableDescription, TableSpec, TableUpdate, TokenRange,
};
use stator_changelog::{ChangeKind, ChangedBy, Closed, SequenceNumber, Shard, ShardId};
use stator_cluster::{CatalogTest, ChangeError, Consistency, Deadline, Door, Tables};
use stator_consumers::tail::{READS_MAX, TAILS_MAX, Tail, TailError, TailFrom, TailParts};
use stator_environment::{BoxFuture, Environment};
use stator_item::{PartitionId, TableId, Timestamp, Token};
use stator_partition::{
    Command, Refusal, Reply,
    streams::{FindRecord, RecordPlace, ShardRecords, StreamRecord},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

const PARTITIONS: u64 = 3;
/// Of each partition. Those before the first one were dropped.
const FIRST: u64 = 11;
const LAST: u64 = 25_010;

/// The records of a partition.
#[derive(Clone)]
struct Log {
    /// The first record of each shard. All but the last one are closed.
    starts: Vec<u64>,
    last: u64,
    /// The last shard is closed, too.
    has_ended: bool,
    /// The answer to the next read.
    refusal: Option<Refusal>,
    /// Whether a read may wait for records.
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
            closed: ending.map(|ending| Closed { ending: SequenceNumber(ending), at_ms: 1_000 }),
        };
        self.starts.iter().zip(endings).map(shard).collect()
    }
}

/// A table with a stream, and what its partitions have.
struct Full {
    catalog: Mutex<Arc<Catalog>>,
    logs: Mutex<BTreeMap<PartitionId, Log>>,
    commands: AtomicU64,
    records_read: AtomicU64,
}

fn create(name: &str, partitions: u64) -> Change {
    let plain = TableSpec::plain(name, "id", BillingSpec::OnDemand { throughput: None });
    let table = Box::new(TableSpec { stream: Some(StreamView::KeysOnly), ..plain });
    Change::CreateTable { table, partitions: Some(partitions), tables_max: None, avoid: Vec::new() }
}

/// Each partition has one open shard, full of records.
fn full() -> (Arc<Full>, TailParts) {
    table_of(&vec![Log::of(&[FIRST], LAST); PARTITIONS as usize])
}

fn table_of(logs: &[Log]) -> (Arc<Full>, TailParts) {
    let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
    let authority = Secret(Bytes::new());
    let identity = ClusterIdentity { cluster_id: 7, region: String::new(), account_id: String::new(), authority };
    let (catalog, of_partitions, commands, records_read) = Default::default();
    let full = Arc::new(Full { catalog, logs: of_partitions, commands, records_read });
    full.step(Change::InitCluster { identity, node });
    full.step(create("others", 1));
    full.step(create("things", logs.len() as u64));
    full.logs.lock().extend(full.partitions_of("things").into_iter().zip(logs.iter().cloned()));
    let parts = TailParts {
        door: full.clone(),
        tables: full.clone(),
        environment: Environment::system(),
        tails: Gauge::default(),
    };
    (full, parts)
}

impl Full {
    /// Changes the catalog, now, and has the table be ready.
    fn step(&self, change: Change) {
        let (mut catalog, now) = (self.catalog.lock(), Stamp { now_ms: Environment::system().clock.wall_ms() });
        let catalog = Arc::make_mut(&mut catalog);
        if let Outcome::Table(table) = catalog.step(change, &now).expect("the change is made") {
            catalog.step(Change::TableReady { id: table.id, version: table.version }, &now).expect("it is ready");
        }
    }

    fn update_stream(&self, stream: StreamUpdate) {
        let update = Box::new(TableUpdate { stream: Some(stream), ..TableUpdate::default() });
        self.step(Change::UpdateTable { name: "things".to_owned(), update, partitions: None, avoid: Vec::new() });
    }

    fn partitions_of(&self, name: &str) -> Vec<PartitionId> {
        let catalog = self.catalog();
        catalog
            .routing()
            .partitions(catalog.table(name).expect("it was made").id)
            .map(|partition| partition.id)
            .collect()
    }

    /// Changes the log of the last partition.
    fn last_log(&self, change: impl FnOnce(&mut Log)) {
        change(self.logs.lock().values_mut().next_back().expect("there is one"));
    }

    async fn answer(&self, partition: PartitionId, command: Command) -> Result<Reply, Refusal> {
        assert!(self.commands.fetch_add(1, Ordering::Relaxed) < 100_000, "commands have no end");
        let log = || self.logs.lock()[&partition].clone();
        let ending = |id: ShardId| {
            let shard = log().shards(partition).into_iter().find(|shard| shard.id == id).ok_or(Refusal::NoSuchShard)?;
            Ok::<_, Refusal>(shard.closed.map(|closed| closed.ending.0))
        };
        match command {
            Command::ShowShards(show) => {
                Ok(Reply::Shards(log().shards(partition).into_iter().take(show.shards_max as usize).collect()))
            }
            Command::FindRecord(FindRecord { shard, place: RecordPlace::End, .. }) => {
                Ok(Reply::Place(SequenceNumber(ending(shard)?.unwrap_or(log().last) + 1)))
            }
            Command::ReadShard(read) => {
                self.logs.lock().get_mut(&partition).and_then(|log| log.refusal.take()).map_or(Ok(()), Err)?;
                for _ in (0..read.wait_ms).take_while(|_| log().waits && log().last < read.from.0) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                let ending = ending(read.shard)?;
                let there = read.from.0..=ending.unwrap_or(log().last);
                let records: Vec<_> = there.take(read.records_max as usize).map(record).collect();
                self.records_read.fetch_add(records.len() as u64, Ordering::Relaxed);
                let next = read.from.0 + records.len() as u64;
                let next = ending.is_none_or(|ending| next <= ending).then_some(SequenceNumber(next));
                Ok(Reply::ShardRecords(Box::new(ShardRecords { records, next })))
            }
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

impl Door for Full {
    fn table<'a>(
        &'a self,
        _name: &'a str,
        _deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        panic!("a tail asks the catalog")
    }

    fn submit(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        _consistency: Consistency,
        _deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let partition = self.catalog().routing().partition(table, token).expect("a partition of the table").id;
        Box::pin(self.answer(partition, command))
    }

    fn birth(&self) -> Timestamp {
        panic!("a tail has no transactions")
    }

    fn submit_born(
        &self,
        _table: TableId,
        _token: Token,
        _command: Command,
        _birth: Timestamp,
        _deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        panic!("a tail has no transactions")
    }

    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange> {
        self.catalog().routing().partition(table, token).map(|partition| partition.tokens)
    }
}

impl Tables for Full {
    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.lock().clone()
    }

    fn newest(&self, _deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        Box::pin(async { self.catalog() })
    }

    fn change(&self, _change: Change, _deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>> {
        panic!("a tail changes nothing")
    }

    fn becomes<'a>(&'a self, _is_so: CatalogTest<'a>, _deadline: Deadline) -> BoxFuture<'a, bool> {
        panic!("a tail waits for no change")
    }

    fn fresh(&self, _deadline: Deadline) -> BoxFuture<'_, Option<Arc<Catalog>>> {
        panic!("a tail takes an older catalog, too")
    }

    fn leads(&self, _table: TableId, _token: Token) -> bool {
        false
    }
}

/// Takes so many records; each must come behind the one before it of its shard.
async fn take(tail: &mut Tail, count: u64, next: &mut BTreeMap<ShardId, u64>) {
    let mut taken = 0;
    while taken < count {
        let read = tail.next().await.expect("there are more").expect("they can be read");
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
async fn whoever_takes_nothing_has_little_read_ahead() {
    let (full, parts) = full();
    let mut tail = Tail::begin(&parts, "things", TailFrom::Beginning, u64::MAX).await.expect("a tail");
    // Paused time passes when nothing else is left to do.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(full.records_read.load(Ordering::Relaxed), READS_MAX as u64 * 1_000);
    let mut next = BTreeMap::new();
    take(&mut tail, PARTITIONS * (LAST + 1 - FIRST), &mut next).await;
    assert!(next.len() as u64 == PARTITIONS && next.values().all(|next| *next == LAST + 1));
    assert_eq!(parts.tails.get(), 1);
    drop(tail);
    assert_eq!(parts.tails.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_tail_goes_on_where_another_ended() {
    let (_, parts) = full();
    let (mut from, mut next) = (TailFrom::Beginning, BTreeMap::new());
    for count in [1, 999, 1_000, 1_001, 7_777] {
        let mut tail = Tail::begin(&parts, "things", from, count).await.expect("a tail");
        take(&mut tail, count, &mut next).await;
        assert!(tail.next().await.is_none(), "it was to have {count}");
        from = TailFrom::Place(tail.place().to_string().parse().expect("a token"));
    }
    let mut latest = Tail::begin(&parts, "things", TailFrom::Latest, u64::MAX).await.expect("a tail");
    assert!(latest.place().next.values().all(|next| next.0 == LAST + 1));
    assert!(tokio::time::timeout(Duration::from_secs(60), latest.next()).await.is_err(), "nothing is new");
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_followed_is_named() {
    let (full, parts) = full();
    let begin = async |table, from| Tail::begin(&parts, table, from, u64::MAX).await;
    assert!(matches!(begin("thing", TailFrom::Latest).await, Err(TailError::NoStream(_))));
    let mut place = begin("things", TailFrom::Beginning).await.expect("a tail").place().clone();
    assert!(matches!(begin("thing", TailFrom::Place(place.clone())).await, Err(TailError::OtherStream)));
    let (partition, other) = (*place.next.keys().next().expect("one"), PartitionId(u64::MAX));
    place.next.insert(partition, SequenceNumber(FIRST - 1));
    let mut trimmed = begin("things", TailFrom::Place(place.clone())).await.expect("a tail");
    let ended = async { while !matches!(trimmed.next().await, Some(Err(TailError::Trimmed))) {} };
    tokio::time::timeout(Duration::from_secs(60), ended).await.expect("it ends with an error");
    for other in [other, full.partitions_of("others")[0]] {
        let mut place = place.clone();
        place.next.insert(other, SequenceNumber(0));
        assert!(matches!(begin("things", TailFrom::Place(place)).await, Err(TailError::OtherStream)));
    }
    drop(trimmed);
    let many: Vec<_> = futures::future::join_all((0..TAILS_MAX).map(|_| begin("things", TailFrom::Latest))).await;
    assert!(
        matches!(begin("things", TailFrom::Latest).await, Err(TailError::TooMany)) && many.iter().all(Result::is_ok)
    );
    assert_eq!(parts.tails.get(), TAILS_MAX, "one that is refused does not count");
}

async fn begin(parts: &TailParts, from: TailFrom) -> Tail {
    Tail::begin(parts, "things", from, u64::MAX).await.expect("a tail")
}

/// What comes until nothing has for a second: each record with the first one of its shard, and how the tail has ended, if it has.
async fn rest(tail: &mut Tail) -> (Vec<(u64, u64)>, Option<Result<(), TailError>>) {
    let mut records = Vec::new();
    loop {
        match tokio::time::timeout(Duration::from_secs(1), tail.next()).await {
            Ok(Some(Ok(read))) => {
                records.extend(read.records.iter().map(|one| (read.shard.created_ms, one.sequence.0)))
            }
            Ok(end) => return (records, Some(end.transpose().map(drop))),
            Err(_) => return (records, None),
        }
        assert!(records.len() < 100, "records have no end");
    }
}

/// The same of a tail that goes on.
async fn news(tail: &mut Tail) -> Vec<(u64, u64)> {
    let (records, end) = rest(tail).await;
    assert!(end.is_none(), "it has ended: {end:?}");
    records
}

#[tokio::test(start_paused = true)]
async fn a_tail_follows_one_shard_after_the_other_and_ends_with_its_stream() {
    // The partition learns of the stream after the catalog.
    let (full, parts) = table_of(&[Log::of(&[], 0)]);
    let (mut tail, mut early) = (begin(&parts, TailFrom::Beginning).await, begin(&parts, TailFrom::Latest).await);
    assert_eq!(news(&mut tail).await, []);
    full.last_log(|log| *log = Log::of(&[3, 5, 6], 6));
    for tail in [&mut tail, &mut early] {
        assert_eq!(news(tail).await, [(3, 3), (3, 4), (5, 5), (6, 6)]);
    }
    let mut late = begin(&parts, TailFrom::Latest).await;
    full.last_log(|log| *log = Log { has_ended: true, ..Log::of(&[3, 5, 6, 9], 9) });
    for tail in [&mut tail, &mut late] {
        assert_eq!(news(tail).await, [(6, 7), (6, 8), (9, 9)]);
    }
    assert!(full.commands.load(Ordering::Relaxed) < 1_000, "who hears nothing new pauses");
    full.update_stream(StreamUpdate::Disable);
    assert!(matches!(rest(&mut tail).await, (records, Some(Ok(()))) if records.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_is_dropped_ends_a_tail_only_if_it_had_unread_records() {
    for (refusal, next_start) in [(None, 3), (None, 4), (Some(Refusal::Trimmed), 3), (Some(Refusal::Trimmed), 4)] {
        let (full, parts) = table_of(&[Log::of(&[1], 2)]);
        let mut tail = begin(&parts, TailFrom::Beginning).await;
        assert_eq!(news(&mut tail).await, [(1, 1), (1, 2)]);
        full.last_log(|log| *log = Log { refusal, ..Log::of(&[next_start], next_start) });
        match next_start {
            3 => assert_eq!(news(&mut tail).await, [(3, 3)]),
            _ => assert!(matches!(rest(&mut tail).await.1, Some(Err(TailError::Trimmed)))),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_does_not_answer_is_named() {
    let (full, parts) =
        table_of(&[Log::of(&[1], 0), Log { refusal: Some(Refusal::DeadlinePassed), ..Log::of(&[1], 0) }]);
    let (silent, end) = (full.partitions_of("things")[1], rest(&mut begin(&parts, TailFrom::Beginning).await).await.1);
    assert!(matches!(end, Some(Err(TailError::Unavailable(named, Refusal::DeadlinePassed))) if named == silent));
}

#[tokio::test(start_paused = true)]
async fn readers_that_wait_delay_no_other_and_end_with_their_tail() {
    let (full, parts) = table_of(&vec![Log { waits: true, ..Log::of(&[1], 0) }; 2 * READS_MAX]);
    let mut tail = begin(&parts, TailFrom::Beginning).await;
    for last in 1..=3 {
        tokio::time::sleep(Duration::from_millis(330)).await;
        full.last_log(|log| log.last = last);
        assert!(matches!(tokio::time::timeout(Duration::from_millis(5), tail.next()).await, Ok(Some(Ok(_)))));
    }
    // Nobody takes these. A reader that has waited holds one record, and those before it have their room.
    full.logs.lock().values_mut().for_each(|log| log.last = LAST);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(full.records_read.load(Ordering::Relaxed) <= READS_MAX as u64 * 1_000 + 11);
    drop(tail);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(Arc::strong_count(&full), 3, "only the test has the table");
}

#[tokio::test(start_paused = true)]
async fn a_tail_is_of_the_latest_stream_unless_it_goes_on_in_an_older_one() {
    let (full, parts) = table_of(&[Log::of(&[1], 0)]);
    let old = begin(&parts, TailFrom::Beginning).await.place().clone();
    full.update_stream(StreamUpdate::Disable);
    assert_eq!(begin(&parts, TailFrom::Beginning).await.stream.label, old.stream);
    full.update_stream(StreamUpdate::Enable(StreamView::NewImage));
    assert_eq!(begin(&parts, TailFrom::Beginning).await.stream.view, StreamView::NewImage);
    assert_eq!(begin(&parts, TailFrom::Place(old)).await.stream.view, StreamView::KeysOnly);
}

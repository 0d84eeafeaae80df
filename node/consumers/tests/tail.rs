//! Tails over partitions that a test fills: what is read ahead, what comes, and where it goes on.

use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;
use stator_catalog::{
    BillingSpec, Catalog, Change, ClusterIdentity, NodeInfo, Outcome, Secret, Stamp, StreamView, TableDescription,
    TableSpec, TokenRange,
};
use stator_changelog::{ChangeKind, ChangedBy, SequenceNumber, Shard, ShardId};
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

/// A table whose partitions have one open shard each, full of records.
struct Full {
    catalog: Arc<Catalog>,
    records_read: AtomicU64,
}

fn full() -> (Arc<Full>, TailParts) {
    let mut catalog = Catalog::default();
    let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
    let authority = Secret(Bytes::new());
    let identity = ClusterIdentity { cluster_id: 7, region: String::new(), account_id: String::new(), authority };
    let plain = TableSpec::plain("things", "id", BillingSpec::OnDemand { throughput: None });
    let table = Box::new(TableSpec { stream: Some(StreamView::KeysOnly), ..plain });
    let create = Change::CreateTable { table, partitions: Some(PARTITIONS), tables_max: None, avoid: Vec::new() };
    for change in [Change::InitCluster { identity, node }, create] {
        catalog.step(change, &Stamp { now_ms: 1_000 }).expect("the change is made");
    }
    let full = Arc::new(Full { catalog: Arc::new(catalog), records_read: AtomicU64::new(0) });
    let parts = TailParts {
        door: full.clone(),
        tables: full.clone(),
        environment: Environment::system(),
        tails: Gauge::default(),
    };
    (full, parts)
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
        let partition = self.catalog.routing().partition(table, token).expect("a partition of the table").id;
        let id = ShardId { created_ms: 1_000, tail: partition.0 as u32 };
        let reply = match command {
            Command::ShowShards(_) => {
                Reply::Shards(vec![Shard { id, parent: None, starting: SequenceNumber(FIRST), closed: None }])
            }
            Command::FindRecord(FindRecord { place: RecordPlace::End, .. }) => Reply::Place(SequenceNumber(LAST + 1)),
            Command::ReadShard(read) => {
                let records: Vec<_> = (read.from.0..=LAST).take(read.records_max as usize).map(record).collect();
                self.records_read.fetch_add(records.len() as u64, Ordering::Relaxed);
                let next = Some(SequenceNumber(read.from.0 + records.len() as u64));
                Reply::ShardRecords(Box::new(ShardRecords { records, next }))
            }
            other => panic!("{other:?}"),
        };
        Box::pin(async move { Ok(reply) })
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
        self.catalog.routing().partition(table, token).map(|partition| partition.tokens)
    }
}

impl Tables for Full {
    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }

    fn newest(&self, _deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        Box::pin(async { self.catalog.clone() })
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
    place.next.insert(other, SequenceNumber(0));
    assert!(matches!(begin("things", TailFrom::Place(place)).await, Err(TailError::OtherStream)));
    let many: Vec<_> = futures::future::join_all((0..TAILS_MAX).map(|_| begin("things", TailFrom::Latest))).await;
    assert!(matches!(begin("things", TailFrom::Latest).await, Err(TailError::TooMany)) && many.len() == 64);
    drop(full);
}

//! Test fixtures: tables, commands, and replicas with or without a Raft group.

mod groups;
mod node;
mod state;

pub(crate) use groups::{Host, Setup};
pub(crate) use node::{Node, environment};
pub(crate) use state::{TERM, apply, apply_in, committed, deliver, fill, next_entry};

use stator_catalog::{
    Billing, GlobalIndex, IndexProjection, IndexStatus, KeyAttribute, KeySchema, KeySpan, PartitionDescription,
    StreamDescription, StreamLabel, StreamStatus, StreamView, TableClass, TableDescription, TableStatus, Throughput,
    TimeToLive, TimeToLiveStatus,
};
use stator_commands::{
    Refusal, Reply,
    items::{Get, Put, WriteOptions},
    regions::Replicate,
    transactions::{ItemLocation, Prepare, RequestToken, TransactOne, TransactionId, TransactionWrite},
};
use stator_expression::{Condition, Path, Test};
use stator_item::{
    IndexNumber, Item, Key, KeyPart, KeyType, Number, PartitionId, RegionId, TableId, Value, key::row_key, row,
};
use std::{collections::BTreeMap, time::Duration};
pub(crate) use tokio::time::sleep;

pub(crate) type Outcome = Result<Reply, Refusal>;

pub(crate) const PARTITION: PartitionId = PartitionId(7);
pub(crate) const TABLE: TableId = TableId(3);
pub(crate) const INDEXES: [TableId; 2] = [TableId(10), TableId(11)];
pub(crate) const STREAM: StreamLabel = StreamLabel(500);
pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Awaits a future, and returns its output and the time it took.
pub(crate) async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let started = tokio::time::Instant::now();
    (
        tokio::time::timeout(60 * SECOND, future).await.expect("the future should complete within 60 seconds"),
        started.elapsed(),
    )
}

#[track_caller]
pub(crate) fn assert_unavailable(outcome: Outcome) {
    assert!(matches!(outcome, Err(Refusal::Unavailable(_))), "{outcome:?}");
}

/// Returns the test table's only partition.
pub(crate) fn partition() -> PartitionDescription {
    partition_of(TABLE, PARTITION.0, KeySpan::ALL)
}

pub(crate) fn partition_of(table: TableId, id: u64, span: KeySpan) -> PartitionDescription {
    PartitionDescription { id: PartitionId(id), table, span, epoch: 1, members: Vec::new() }
}

pub(crate) fn attribute(name: &str) -> KeyAttribute {
    KeyAttribute { name: name.to_owned(), key_type: KeyType::String }
}

/// Returns the test table, with the string partition key `a` and the string sort key `r`.
pub(crate) fn table() -> TableDescription {
    TableDescription {
        id: TABLE,
        name: "table".to_owned(),
        version: 1,
        status: TableStatus::Active,
        created_ms: 0,
        key: KeySchema { hash: attribute("a"), range: Some(attribute("r")) },
        local_indexes: Vec::new(),
        billing: Billing::OnDemand { throughput: None },
        on_demand_since_ms: None,
        warm_throughput: Throughput::default(),
        class: TableClass::Standard,
        class_changed_ms: None,
        deletion_protection: false,
        sse: false,
        tags: BTreeMap::new(),
        streams: Vec::new(),
        global_indexes: Vec::new(),
        time_to_live: None,
        settings_replication: None,
    }
}

/// Returns the test table with the first `count` of [`INDEXES`], each keyed by the attribute `i`.
pub(crate) fn indexed(count: usize) -> TableDescription {
    let index = |id: &TableId| GlobalIndex {
        id: *id,
        name: format!("index{}", id.0),
        hash: vec![attribute("i")],
        range: Vec::new(),
        vector: None,
        projection: IndexProjection::All,
        status: IndexStatus::Active,
        billing: Billing::OnDemand { throughput: None },
        warm_throughput: Throughput::default(),
    };
    TableDescription { global_indexes: INDEXES[..count].iter().map(index).collect(), ..table() }
}

pub(crate) fn streamed(table: TableDescription) -> TableDescription {
    let stream = StreamDescription { label: STREAM, view: StreamView::KeysOnly, status: StreamStatus::Enabled };
    TableDescription { streams: vec![stream], ..table }
}

/// Enables TTL on the table, with `n` as the expiry attribute.
pub(crate) fn expiring(table: TableDescription) -> TableDescription {
    let time_to_live = TimeToLive { attribute: "n".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    TableDescription { time_to_live: Some(time_to_live), ..table }
}

pub(crate) fn region(number: u32) -> RegionId {
    RegionId(1 << 31 | number)
}

/// Returns a command that replicates the table from region 0 to `others` other regions.
pub(crate) fn replicate(others: u32) -> Replicate {
    Replicate { version: others.into(), region: region(0), to: (1..=others).map(region).collect(), lost: [].into() }
}

pub(crate) fn key(name: &str) -> Key {
    Key { hash: KeyPart::String(name.to_owned()), range: Some(KeyPart::String("r".to_owned())) }
}

pub(crate) fn item_key(name: &str) -> Vec<u8> {
    row_key(TABLE, IndexNumber::ITEMS, &key(name))
}

/// Returns a put of an item whose attribute `n` is `number`, and whose attribute `v` is `bytes` long.
pub(crate) fn large(name: &str, number: u64, bytes: usize) -> Put {
    let texts = [("a", name.to_owned()), ("r", "r".to_owned()), ("i", name.to_owned()), ("v", "v".repeat(bytes))];
    let mut item: Item = texts.into_iter().map(|(name, text)| (name.to_owned(), Value::String(text))).collect();
    item.insert("n".to_owned(), Value::Number(Number::from_u64(number)));
    Put { key: key(name), item: row::item_encoding(&item).into(), options: WriteOptions::default() }
}

pub(crate) fn put(name: &str, number: u64) -> Put {
    large(name, number, 0)
}

/// Returns a conditional put that fails with [`EXISTS`] if the item exists.
pub(crate) fn insert(name: &str, number: u64) -> Put {
    let condition = Some(Condition::test(Test::NotExists(Path::attribute("a"))));
    Put { options: WriteOptions { condition, ..WriteOptions::default() }, ..put(name, number) }
}

pub(crate) const EXISTS: Outcome = Err(Refusal::ConditionFailed { old_item: None });

pub(crate) fn get(name: &str) -> Get {
    Get { key: key(name), projection: None }
}

/// Returns the attribute `n` of an encoded item.
pub(crate) fn number_of(item: &[u8]) -> i64 {
    match row::decode_item(item).expect("the item should decode").get("n") {
        Some(Value::Number(number)) => number.to_i64().expect("`n` should fit in an i64"),
        other => panic!("{other:?} is not a number"),
    }
}

pub(crate) fn token(token: &str, payload: u128) -> Option<RequestToken> {
    Some(RequestToken { token: token.to_owned(), payload })
}

pub(crate) fn transact(put: Put, request: Option<RequestToken>) -> TransactOne {
    TransactOne { writes: vec![TransactionWrite::Put(put)], request, others: None }
}

pub(crate) fn prepare(put: Put, request: Option<RequestToken>) -> Prepare {
    let home = ItemLocation { table: TABLE, position: put.key.position() };
    Prepare { transaction: TransactionId::default(), home, writes: vec![TransactionWrite::Put(put)], request }
}

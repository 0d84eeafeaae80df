//! Encodes the benchmark's calls as requests. The JSON comes from format strings.

use super::{
    connection::OutgoingRequest,
    etcd::EtcdRequests,
    signed::SignedRequests,
    workload::{BATCH_ITEMS, Call, NEAREST, Presence, ReadConsistency, TRANSACTION_ITEMS, Table},
};
use crate::Error;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use stator_client::Address;
use std::{fmt::Write, ops::RangeInclusive, sync::Arc};

/// Length of `{"UnprocessedItems":{}}` plus a margin. A longer BatchWriteItem reply lists unprocessed items.
const ALL_WRITTEN: RangeInclusive<usize> = 0..=40;
const ANY_LENGTH: RangeInclusive<usize> = 0..=usize::MAX;
/// Size of an item without its payload, as DynamoDB computes it: the attribute names `pk` and `v`, and the key value.
const ITEM_OVERHEAD_BYTES: usize = 2 + 16 + 1;
/// Size of the attribute name `sk` plus the sort key value.
const SORT_KEY_BYTES: usize = 2 + 12;
/// Hash key attributes of the global indexes.
const INDEX_KEYS: [&str; 5] = ["g1", "g2", "g3", "g4", "g5"];
/// Size of the name and value of one index key attribute.
const INDEX_KEY_BYTES: usize = 2 + 9;
/// Number of vector dimensions in the `search` workload. Such an item is about 1 KB, regardless of `--item-bytes`.
pub const DIMENSIONS: usize = 256;
/// Minimum item size. Smaller items would consist almost entirely of keys and attribute names.
pub const ITEM_BYTES_MIN: usize = 64;
pub const ITEM_BYTES_MAX: usize = 400 * 1024;

/// A request that is ready to send, and the expected body length of a successful reply.
#[derive(Debug)]
pub struct PreparedRequest {
    pub request: OutgoingRequest,
    pub reply_bytes: RangeInclusive<usize>,
}

/// The credentials and region with which requests are signed.
#[derive(Clone)]
pub struct Identity {
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
    pub region: String,
}

/// A buffer of random alphanumeric text from which payloads are sliced. Such text parses as fast as ordinary text and
/// does not compress.
#[derive(Clone, Debug)]
pub struct Payloads(Arc<str>);

impl Payloads {
    /// Large enough that the payloads in one storage block rarely overlap, because overlapping text would compress.
    const SPARE_BYTES: usize = 1024 * 1024;

    pub fn new(item_bytes: usize) -> Payloads {
        const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let mut random = SmallRng::seed_from_u64(0x5742_70d7);
        let character = |_| char::from(ALPHABET[random.random_range(0..64)]);
        let text: String = (0..item_bytes + Self::SPARE_BYTES).map(character).collect();
        Payloads(text.into())
    }

    /// Returns a random slice of `length` bytes. `length` must not exceed the item size.
    pub fn random_slice(&self, length: usize, random: &mut SmallRng) -> &str {
        let from = random.random_range(0..Self::SPARE_BYTES);
        self.0
            .get(from..from + length)
            .expect("the buffer is ASCII and extends at least one item size past every offset")
    }
}

/// Builds one worker's requests for the API of the benchmarked database.
pub enum Requests {
    Dynamo(Box<DynamoRequests>),
    Etcd(EtcdRequests),
}

impl Requests {
    pub fn prepare(&mut self, call: Call, address: &Address, now_ms: u64) -> Result<PreparedRequest, Error> {
        match self {
            Requests::Dynamo(requests) => requests.prepare(call, address, now_ms),
            Requests::Etcd(requests) => requests.prepare(call),
        }
    }
}

pub struct DynamoRequests {
    pub signed: SignedRequests,
    pub tables: TableNames,
    pub payloads: Payloads,
    pub item_bytes: usize,
    /// Whether transactions carry a `ClientRequestToken`.
    pub request_tokens: bool,
    pub random: SmallRng,
}

/// The names of the benchmark's tables.
#[derive(Clone, Debug)]
pub struct TableNames {
    items: String,
    second: String,
    third: String,
    collections: String,
    indexed: String,
    reindexed: String,
    vectors: String,
    streamed: String,
}

impl TableNames {
    pub fn with_prefix(prefix: &str) -> TableNames {
        let name = |suffix| format!("{prefix}-{suffix}");
        TableNames {
            items: name("items"),
            second: name("second"),
            third: name("third"),
            collections: name("collections"),
            indexed: name("indexed"),
            reindexed: name("reindexed"),
            vectors: name("vectors"),
            streamed: name("streamed"),
        }
    }

    pub fn of(&self, table: Table) -> &str {
        match table {
            Table::Items => &self.items,
            Table::Second => &self.second,
            Table::Third => &self.third,
            Table::Collections => &self.collections,
            Table::Indexed => &self.indexed,
            Table::Reindexed => &self.reindexed,
            Table::Vectors => &self.vectors,
            Table::Streamed => &self.streamed,
        }
    }
}

impl DynamoRequests {
    pub fn prepare(&mut self, call: Call, address: &Address, now_ms: u64) -> Result<PreparedRequest, Error> {
        let (target, body, reply_bytes) = self.json(call);
        Ok(PreparedRequest { request: self.signed.request(target, None, body, address, now_ms)?, reply_bytes })
    }

    /// Returns the request's `X-Amz-Target` and body, and the expected body length of a successful reply.
    pub fn json(&mut self, call: Call) -> (&'static str, String, RangeInclusive<usize>) {
        let found = self.item_bytes;
        match call {
            Call::Put { table, key } => ("DynamoDB_20120810.PutItem", self.put(table, key, None), ANY_LENGTH),
            Call::PutInCollection { collection, sort } => {
                ("DynamoDB_20120810.PutItem", self.put(Table::Collections, collection, Some(sort)), ANY_LENGTH)
            }
            Call::Update { key } => ("DynamoDB_20120810.UpdateItem", self.update(key), ANY_LENGTH),
            Call::BatchWrite { table, first, count } => {
                let keys = (first..first + count).map(|key| (key, None));
                ("DynamoDB_20120810.BatchWriteItem", self.batch(table, keys), ALL_WRITTEN)
            }
            Call::FillCollection { collection, first, count } => {
                let keys = (first..first + count).map(|sort| (collection, Some(sort)));
                ("DynamoDB_20120810.BatchWriteItem", self.batch(Table::Collections, keys), ALL_WRITTEN)
            }
            Call::Get { key, read, found: expected } => {
                let least = if expected == Presence::Always { found } else { 0 };
                ("DynamoDB_20120810.GetItem", self.get(key, read), least..=usize::MAX)
            }
            Call::Search => ("DynamoDB_20120810.SearchVectors", self.search(), ANY_LENGTH),
            Call::Scan { from, limit } => ("DynamoDB_20120810.Scan", self.scan(from, limit), ANY_LENGTH),
            Call::Transact { keys: [one, two, three] } => {
                let puts = [(Table::Items, one, None), (Table::Second, two, None), (Table::Third, three, None)];
                ("DynamoDB_20120810.TransactWriteItems", self.transaction(puts), ANY_LENGTH)
            }
            Call::TransactMixed { keys } => {
                ("DynamoDB_20120810.TransactWriteItems", self.mixed_transaction(keys), ANY_LENGTH)
            }
            Call::TransactInCollection { collection, sorts } => {
                let puts = sorts.map(|sort| (Table::Collections, collection, Some(sort)));
                ("DynamoDB_20120810.TransactWriteItems", self.transaction(puts), ANY_LENGTH)
            }
            Call::Query { collection, limit, read } => {
                let least = found * limit as usize;
                ("DynamoDB_20120810.Query", self.query(collection, limit, read), least..=usize::MAX)
            }
            Call::BatchGet { first, count } => {
                let least = found * count as usize;
                ("DynamoDB_20120810.BatchGetItem", self.batch_get(first, count), least..=usize::MAX)
            }
        }
    }

    fn get(&self, key: u64, read: ReadConsistency) -> String {
        let (table, strong) = (&self.tables.items, read == ReadConsistency::Strong);
        format!(r#"{{"TableName":"{table}","Key":{{"pk":{{"S":"user{key:012}"}}}},"ConsistentRead":{strong}}}"#)
    }

    fn scan(&self, from: u64, limit: Option<u32>) -> String {
        let table = &self.tables.items;
        let start = format!(r#"{{"pk":{{"S":"user{from:012}"}}}}"#);
        let limit = limit.map_or(String::new(), |items| format!(r#""Limit":{items},"#));
        format!(r#"{{"TableName":"{table}",{limit}"ExclusiveStartKey":{start}}}"#)
    }

    fn search(&mut self) -> String {
        let mut out =
            format!(r#"{{"TableName":"{}","IndexName":"near","TopK":{NEAREST},"SearchVector":"#, self.tables.vectors);
        self.vector(&mut out);
        out.push('}');
        out
    }

    /// Appends a vector of random numbers between 0 and 1 to `out`, as a JSON list.
    fn vector(&mut self, out: &mut String) {
        for dimension in 0..DIMENSIONS {
            let before = if dimension == 0 { '[' } else { ',' };
            push(out, format_args!(r#"{before}{{"N":"0.{:04}"}}"#, self.random.random_range(0..10_000)));
        }
        out.push(']');
    }

    fn query(&self, collection: u64, limit: u64, read: ReadConsistency) -> String {
        let (table, strong) = (&self.tables.collections, read == ReadConsistency::Strong);
        let values = format!(r#"{{":p":{{"S":"user{collection:012}"}}}}"#);
        format!(
            "{{\"TableName\":\"{table}\",\"KeyConditionExpression\":\"pk = :p\",\
             \"ExpressionAttributeValues\":{values},\"Limit\":{limit},\"ConsistentRead\":{strong}}}"
        )
    }

    fn batch_get(&self, first: u64, count: u64) -> String {
        let mut out = format!(r#"{{"RequestItems":{{"{}":{{"Keys":["#, self.tables.items);
        for key in first..first + count {
            let comma = if key == first { "" } else { "," };
            push(&mut out, format_args!(r#"{comma}{{"pk":{{"S":"user{key:012}"}}}}"#));
        }
        out.push_str("]}}}");
        out
    }

    fn put(&mut self, table: Table, key: u64, sort: Option<u64>) -> String {
        let mut out = String::with_capacity(self.item_bytes + 256);
        self.put_into(table, key, sort, &mut out);
        out
    }

    fn put_into(&mut self, table: Table, key: u64, sort: Option<u64>, out: &mut String) {
        push(out, format_args!(r#"{{"TableName":"{}","Item":"#, self.tables.of(table)));
        self.item(table, key, sort, out);
        out.push('}');
    }

    fn transaction(&mut self, puts: [(Table, u64, Option<u64>); TRANSACTION_ITEMS]) -> String {
        let mut out = String::with_capacity(TRANSACTION_ITEMS * (self.item_bytes + 256));
        let mut before = r#"{"TransactItems":[{"Put":"#;
        for (table, key, sort) in puts {
            out.push_str(before);
            self.put_into(table, key, sort, &mut out);
            out.push('}');
            before = r#",{"Put":"#;
        }
        self.end_transaction(out)
    }

    fn mixed_transaction(&mut self, [put, update, conditional]: [u64; TRANSACTION_ITEMS]) -> String {
        let mut out = String::with_capacity(self.item_bytes + 1_024);
        out.push_str(r#"{"TransactItems":[{"Put":"#);
        self.put_into(Table::Items, put, None, &mut out);
        for (key, condition) in [(update, ""), (conditional, r#""ConditionExpression":"attribute_exists(pk)","#)] {
            let table = &self.tables.items;
            let key = format_args!(r#""Key":{{"pk":{{"S":"user{key:012}"}}}}"#);
            push(&mut out, format_args!(r#"}},{{"Update":{{"TableName":"{table}",{key},{condition}"#));
            out.push_str(r#""UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}}"#);
        }
        out.push('}');
        self.end_transaction(out)
    }

    fn end_transaction(&mut self, mut out: String) -> String {
        out.push(']');
        if self.request_tokens {
            push(&mut out, format_args!(r#","ClientRequestToken":"{:032x}""#, self.random.random::<u128>()));
        }
        out.push('}');
        out
    }

    fn update(&mut self, key: u64) -> String {
        let table = &self.tables.items;
        let payload = self.payloads.random_slice(self.item_bytes - ITEM_OVERHEAD_BYTES, &mut self.random);
        format!(
            "{{\"TableName\":\"{table}\",\"Key\":{{\"pk\":{{\"S\":\"user{key:012}\"}}}},\
             \"UpdateExpression\":\"SET v = :v\",\"ExpressionAttributeValues\":{{\":v\":{{\"S\":\"{payload}\"}}}}}}"
        )
    }

    fn batch(&mut self, table: Table, keys: impl Iterator<Item = (u64, Option<u64>)>) -> String {
        let mut out = String::with_capacity(BATCH_ITEMS as usize * (self.item_bytes + 128) + 256);
        push(&mut out, format_args!(r#"{{"RequestItems":{{"{}":["#, self.tables.of(table)));
        for (position, (key, sort)) in keys.enumerate() {
            out.push_str(if position == 0 { r#"{"PutRequest":{"Item":"# } else { r#",{"PutRequest":{"Item":"# });
            self.item(table, key, sort, &mut out);
            out.push_str("}}");
        }
        out.push_str("]}}");
        out
    }

    /// Appends an item of exactly `item_bytes` (as DynamoDB computes sizes) to `out`. Vector items have a fixed size.
    fn item(&mut self, table: Table, key: u64, sort: Option<u64>, out: &mut String) {
        let indexed = index_keys(table).len() * INDEX_KEY_BYTES;
        let overhead = ITEM_OVERHEAD_BYTES + sort.map_or(0, |_| SORT_KEY_BYTES) + indexed;
        push(out, format_args!(r#"{{"pk":{{"S":"user{key:012}"}},"#));
        if let Some(sort) = sort {
            push(out, format_args!(r#""sk":{{"S":"{sort:012}"}},"#));
        }
        for (name, spread) in index_keys(table).iter().zip([1, 7, 11, 13, 17]) {
            let seed = if table == Table::Reindexed { self.random.random_range(0..1_000) } else { key };
            push(out, format_args!(r#""{name}":{{"S":"group{:04}"}},"#, seed.wrapping_mul(spread) % 1_000));
        }
        if table == Table::Vectors {
            out.push_str(r#""v":{"L":"#);
            self.vector(out);
            return out.push_str("}}");
        }
        let payload = self.payloads.random_slice(self.item_bytes.saturating_sub(overhead), &mut self.random);
        push(out, format_args!(r#""v":{{"S":"{payload}"}}}}"#));
    }
}

/// Returns the hash key attributes of a table's global indexes.
pub fn index_keys(table: Table) -> &'static [&'static str] {
    match table {
        Table::Indexed => &INDEX_KEYS,
        Table::Reindexed => &INDEX_KEYS[..2],
        _ => &[],
    }
}

fn push(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a String cannot fail");
}

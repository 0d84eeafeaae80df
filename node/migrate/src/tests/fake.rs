//! A fake endpoint with one table, whose key is the number `id`. Pages are short, responses arrive after random delays,
//! and faults can be injected.

use crate::{Api, CallError, Client};
use bytes::Bytes;
use serde_json::{Value, json};
use std::{
    cell::{Cell, RefCell, RefMut},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

const PAGE_ITEMS: u64 = 10;
const PAGE_RECORDS: usize = 4;
const PAGE_SHARDS: usize = 3;

thread_local! {
    static STARTED: Instant = Instant::now();
    static SKIPPED_MS: Cell<u64> = const { Cell::new(0) };
}

pub fn now_ms() -> u64 {
    1_700_000_000_000 + STARTED.with(|started| started.elapsed().as_millis() as u64) + SKIPPED_MS.get()
}

/// Moves the wall clock forward.
pub fn skip_ms(ms: u64) {
    SKIPPED_MS.set(SKIPPED_MS.get() + ms);
}

#[derive(Default)]
pub struct Shard {
    pub id: String,
    parent: Option<String>,
    /// The shard has the items whose `id % modulus` is `remainder`.
    modulus: u64,
    remainder: u64,
    records: Vec<Value>,
    is_closed: bool,
    /// Whether DescribeStream omits the shard.
    pub is_hidden: bool,
    /// The number of records that have been trimmed.
    pub trimmed: usize,
}

#[derive(Default)]
pub struct State {
    name: &'static str,
    /// `Null` if the table does not exist.
    pub table: Value,
    pub items: BTreeMap<u64, Value>,
    pub shards: Vec<Shard>,
    stream_created_ms: u64,
    pub has_ttl: bool,
    /// The number of empty pages before each page of records.
    pub empty_pages: u64,
    /// The number of writes or keys of a batch that are processed. `None` for all.
    pub batch_limit: Option<usize>,
    /// For an operation, the exception with which it fails, and how many more times.
    pub faults: BTreeMap<&'static str, (&'static str, u64)>,
    /// The message of the injected exceptions.
    pub fault_message: &'static str,
    pub requests: Vec<(String, Value)>,
    next_id: u64,
}

#[derive(Clone)]
pub struct Fake {
    state: Rc<RefCell<State>>,
    rng: Rc<RefCell<fastrand::Rng>>,
}

fn id_of(item: &Value) -> u64 {
    item["id"]["N"].as_str().unwrap().parse().unwrap()
}

fn key(id: u64) -> Value {
    json!({ "id": { "N": id.to_string() } })
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

impl Fake {
    pub fn new(name: &'static str) -> Fake {
        let state = Rc::new(RefCell::new(State { name, fault_message: "injected", ..State::default() }));
        Fake { state, rng: Rc::new(RefCell::new(fastrand::Rng::with_seed(1))) }
    }

    pub fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Creates the table, or replaces it with an empty one.
    pub fn create_table(&self) {
        self.state().create(&json!({
            "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
            "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "N" }],
        }));
    }

    /// Enables a new stream with two shards.
    pub fn enable_stream(&self, view_type: &str) {
        self.state().enable_stream(view_type);
    }

    pub fn put(&self, id: u64, version: u64) {
        let item = json!({ "id": key(id)["id"], "version": { "N": version.to_string() } });
        self.state().write(id, Some(item));
    }

    pub fn delete(&self, id: u64) {
        self.state().write(id, None);
    }

    /// Closes all open shards. Each gets `children` children.
    pub fn roll_over(&self, children: u64) {
        let mut state = self.state();
        let open: Vec<usize> = (0..state.shards.len()).filter(|index| !state.shards[*index].is_closed).collect();
        for index in open {
            let shard = &mut state.shards[index];
            shard.is_closed = true;
            let (parent, modulus, remainder) = (shard.id.clone(), shard.modulus, shard.remainder);
            for child in 0..children {
                state.add_shard(Some(parent.clone()), modulus * children, remainder + child * modulus);
            }
        }
    }

    pub fn fail(&self, operation: &'static str, code: &'static str, times: u64) {
        self.state().faults.insert(operation, (code, times));
    }

    /// Executes a request that was received earlier.
    pub fn execute(&self, operation: &str, request: &Value) {
        self.state().handle(operation, request).unwrap();
    }

    pub fn requests(&self, operation: &str) -> Vec<Value> {
        self.state().requests.iter().filter(|(name, _)| name == operation).map(|(_, body)| body.clone()).collect()
    }

    async fn delay(&self) {
        let ms = self.rng.borrow_mut().u64(1..20);
        sleep(Duration::from_millis(ms)).await;
    }
}

impl Client for Fake {
    async fn call(&self, api: Api, operation: &str, body: Bytes) -> Result<Bytes, CallError> {
        assert_eq!(api == Api::Streams, ["DescribeStream", "GetShardIterator", "GetRecords"].contains(&operation));
        self.delay().await;
        let result = self.state().handle(operation, &serde_json::from_slice(&body).unwrap());
        self.delay().await;
        result.map(|response| response.to_string().into()).map_err(|code| CallError {
            code: code.to_owned(),
            message: self.state().fault_message.to_owned(),
            is_transient: code == "InternalServerError",
        })
    }
}

impl State {
    fn unique_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn create(&mut self, request: &Value) {
        self.table = request.clone();
        self.table["TableArn"] = json!(self.name);
        self.table["TableId"] = json!(self.unique_id().to_string());
        self.table["TableStatus"] = json!("ACTIVE");
        (self.items, self.shards) = Default::default();
    }

    fn enable_stream(&mut self, view_type: &str) {
        self.table["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": view_type });
        self.table["LatestStreamArn"] = json!(format!("stream-{}", self.unique_id()));
        (self.stream_created_ms, self.shards) = (now_ms(), Vec::new());
        (0..2).for_each(|remainder| self.add_shard(None, 2, remainder));
    }

    fn add_shard(&mut self, parent: Option<String>, modulus: u64, remainder: u64) {
        let id = format!("shardId-{:020}-{:08x}", now_ms(), self.unique_id());
        self.shards.push(Shard { id, parent, modulus, remainder, ..Shard::default() });
    }

    fn write(&mut self, id: u64, item: Option<Value>) {
        let has_image = self.table["StreamSpecification"]["StreamViewType"] == "NEW_IMAGE";
        if let Some(shard) = self.shards.iter_mut().find(|of| !of.is_closed && id % of.modulus == of.remainder) {
            let mut record = json!({
                "Keys": key(id),
                "SequenceNumber": shard.records.len().to_string(),
                "ApproximateCreationDateTime": now_ms() / 1_000,
            });
            if let Some(item) = item.as_ref().filter(|_| has_image) {
                record["NewImage"] = item.clone();
            }
            let name = if item.is_some() { "MODIFY" } else { "REMOVE" };
            shard.records.push(json!({ "eventName": name, "dynamodb": record }));
        }
        match item {
            Some(item) => self.items.insert(id, item),
            None => self.items.remove(&id),
        };
    }

    fn handle(&mut self, operation: &str, request: &Value) -> Result<Value, &'static str> {
        self.requests.push((operation.to_owned(), request.clone()));
        if let Some((code, times)) = self.faults.get_mut(operation).filter(|(_, times)| *times > 0) {
            *times -= 1;
            return Err(*code);
        }
        match operation {
            "CreateTable" => self.create(request),
            _ if self.table.is_null() => return Err("ResourceNotFoundException"),
            "UpdateTable" => self.enable_stream(request["StreamSpecification"]["StreamViewType"].as_str().unwrap()),
            _ => {}
        }
        Ok(match operation {
            "CreateTable" | "UpdateTable" | "DescribeTable" => json!({ "Table": self.table }),
            "DescribeTimeToLive" => {
                let status = if self.has_ttl { "ENABLED" } else { "DISABLED" };
                json!({ "TimeToLiveDescription": { "TimeToLiveStatus": status, "AttributeName": "expires" } })
            }
            "Scan" => self.scan(request),
            "BatchGetItem" => self.batch_get(list(&request["RequestItems"]["t"]["Keys"])),
            "BatchWriteItem" => self.batch_write(list(&request["RequestItems"]["t"])),
            "DescribeStream" => self.describe_stream(request),
            "GetShardIterator" => self.iterator(request)?,
            "GetRecords" => self.records(request["ShardIterator"].as_str().unwrap())?,
            _ => json!({}),
        })
    }

    fn scan(&self, request: &Value) -> Value {
        assert_eq!(request["ConsistentRead"], true);
        let (segment, segments) = (request["Segment"].as_u64().unwrap(), request["TotalSegments"].as_u64().unwrap());
        let first = request.get("ExclusiveStartKey").map_or(0, |key| id_of(key) + 1);
        let limit = request["Limit"].as_u64().unwrap_or(PAGE_ITEMS).min(PAGE_ITEMS) as usize;
        let in_segment = self.items.range(first..).filter(|(id, _)| *id % segments == segment);
        let items: Vec<&Value> = in_segment.map(|(_, item)| item).take(limit).collect();
        let mut response = json!({ "Items": items, "ConsumedCapacity": { "CapacityUnits": items.len() } });
        if items.len() == limit {
            response["LastEvaluatedKey"] = key(id_of(items[limit - 1]));
        }
        response
    }

    fn split_batch<'a>(&self, batch: &'a [Value]) -> (&'a [Value], &'a [Value]) {
        assert!((1..=25).contains(&batch.len()));
        batch.split_at(self.batch_limit.unwrap_or(usize::MAX).min(batch.len()))
    }

    fn batch_get(&self, keys: &[Value]) -> Value {
        let (processed, left) = self.split_batch(keys);
        let items: Vec<&Value> = processed.iter().filter_map(|key| self.items.get(&id_of(key))).collect();
        json!({ "Responses": { "t": items }, "UnprocessedKeys": { "t": { "Keys": left } } })
    }

    fn batch_write(&mut self, writes: &[Value]) -> Value {
        let (processed, left) = self.split_batch(writes);
        let mut ids = Vec::new();
        for write in processed {
            let item = write["PutRequest"].get("Item");
            let id = id_of(item.unwrap_or(&write["DeleteRequest"]["Key"]));
            assert!(!ids.contains(&id), "a batch has distinct keys");
            ids.push(id);
            self.write(id, item.cloned());
        }
        json!({ "UnprocessedItems": { "t": left } })
    }

    fn describe_stream(&self, request: &Value) -> Value {
        let after = request["ExclusiveStartShardId"].as_str().unwrap_or_default();
        let listed = self.shards.iter().filter(|shard| !shard.is_hidden && shard.id.as_str() > after);
        let describe = |shard: &Shard| {
            let range = json!({ "EndingSequenceNumber": shard.is_closed.then_some("9") });
            json!({ "ShardId": shard.id, "ParentShardId": shard.parent, "SequenceNumberRange": range })
        };
        let shards: Vec<Value> = listed.take(PAGE_SHARDS).map(describe).collect();
        json!({ "StreamDescription": {
            "StreamStatus": "ENABLED",
            "CreationRequestDateTime": self.stream_created_ms as f64 / 1_000.0,
            "LastEvaluatedShardId": shards.get(PAGE_SHARDS - 1).map(|shard| &shard["ShardId"]),
            "Shards": shards,
        } })
    }

    fn shard(&self, id: &str) -> Result<&Shard, &'static str> {
        self.shards.iter().find(|shard| shard.id == id).ok_or("ResourceNotFoundException")
    }

    /// An iterator has a shard, the index of the next record, and the number of empty pages before that record.
    fn iterator(&self, request: &Value) -> Result<Value, &'static str> {
        let shard = self.shard(request["ShardId"].as_str().unwrap())?;
        let next = match request["ShardIteratorType"].as_str().unwrap() {
            "TRIM_HORIZON" => shard.trimmed,
            "AFTER_SEQUENCE_NUMBER" => request["SequenceNumber"].as_str().unwrap().parse::<usize>().unwrap() + 1,
            other => panic!("{other}"),
        };
        Ok(json!({ "ShardIterator": format!("{} {next} {}", shard.id, self.empty_pages) }))
    }

    fn records(&self, iterator: &str) -> Result<Value, &'static str> {
        let parts: Vec<&str> = iterator.split(' ').collect();
        let (shard, next, empty_pages) =
            (self.shard(parts[0])?, parts[1].parse::<usize>().unwrap(), parts[2].parse::<u64>().unwrap());
        if next < shard.trimmed {
            return Err("TrimmedDataAccessException");
        }
        if empty_pages > 0 {
            let iterator = format!("{} {next} {}", shard.id, empty_pages - 1);
            return Ok(json!({ "Records": [], "NextShardIterator": iterator }));
        }
        let end = shard.records.len().min(next + PAGE_RECORDS);
        let has_more = !shard.is_closed || end < shard.records.len();
        let iterator = has_more.then(|| format!("{} {end} {}", shard.id, self.empty_pages));
        Ok(json!({ "Records": shard.records[next..end], "NextShardIterator": iterator }))
    }
}

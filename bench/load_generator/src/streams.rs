//! Workloads that read a stream: GetRecords throughput, and the latency from a write until a waiting reader receives
//! its record.

use super::{
    connection::{Connection, Reply},
    peer::Peer,
    signed::SignedRequests,
    tables::request_json,
    worker::{Caller, Failure, RETRY_DELAY, now_ms},
    workload::{Call, RECORDS, Table, Workload},
};
use crate::Error;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::oneshot, time::timeout};

/// Maximum reply size: 1 MB of records plus the overhead of their JSON encoding.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// Stator-specific header that sets how long GetRecords waits for new records (long polling).
const LONG_POLL_HEADER: (&str, &str) = ("x-stator-wait-ms", "1000");
/// Time to wait for a reader to receive the record of a write.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by the workers of a stream workload.
pub struct StreamState {
    workload: Workload,
    /// One shard iterator per shard, valid for 15 minutes. Depending on the workload, it points at the shard's start,
    /// or at the shard's end as it was before the workload's first write.
    iterators: Vec<String>,
    /// Writers that wait for their record to reach a reader, by item key.
    awaited: Mutex<BTreeMap<String, oneshot::Sender<()>>>,
}

impl StreamState {
    /// Obtains an iterator for each shard. Returns `None` if the workload does not read a stream.
    pub async fn start(peer: &Peer, workload: Workload) -> Result<Option<Arc<StreamState>>, Error> {
        let kind = match workload {
            Workload::GetRecords => "TRIM_HORIZON",
            Workload::StreamLatency => "LATEST",
            _ => return Ok(None),
        };
        let name = peer.tables.of(Table::Streamed);
        let table = request_json(peer, "DynamoDB_20120810.DescribeTable", json!({ "TableName": name })).await?;
        let arn = &table["Table"]["LatestStreamArn"];
        let stream = request_json(peer, "DynamoDBStreams_20120810.DescribeStream", json!({ "StreamArn": arn })).await?;
        let mut iterators = Vec::new();
        for shard in stream["StreamDescription"]["Shards"].as_array().into_iter().flatten() {
            let request = json!({ "StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": kind });
            let response = request_json(peer, "DynamoDBStreams_20120810.GetShardIterator", request).await?;
            iterators.push(response["ShardIterator"].as_str().unwrap_or_default().to_owned());
        }
        match iterators.is_empty() {
            true => Err(Error::Arguments(format!("the stream of {name} at {} has no shards", peer.name))),
            false => Ok(Some(Arc::new(StreamState { workload, iterators, awaited: Mutex::default() }))),
        }
    }

    /// Returns the shard reader for a worker of the `get-records` workload, or `None` for other workloads.
    pub fn reader(&self, peer: &Peer, worker: u64) -> Option<ShardReader> {
        let first = self.iterators.get(worker as usize % self.iterators.len())?;
        (self.workload == Workload::GetRecords).then(|| ShardReader::new(peer, first))
    }

    /// Returns one reader per shard for the `stream-latency` workload, and none for other workloads.
    pub fn followers(&self, peer: &Peer) -> Vec<ShardReader> {
        let firsts = self.iterators.iter().filter(|_| self.workload == Workload::StreamLatency);
        firsts.map(|first| ShardReader::new(peer, first)).collect()
    }

    /// Reads a shard and notifies writers when their records arrive. Runs until `until` has passed and no writer is
    /// waiting.
    pub async fn follow(self: Arc<StreamState>, mut reader: ShardReader, until: Instant) {
        while Instant::now() < until || !self.awaited.lock().is_empty() {
            match reader.read(Some(LONG_POLL_HEADER)).await {
                Ok(records) => {
                    let mut awaited = self.awaited.lock();
                    for record in records {
                        // Ignore a failed notification, because the writer that waited for this record may already have
                        // timed out.
                        awaited.remove(&record.dynamodb.keys.pk.text).map(|writer| writer.send(()));
                    }
                }
                // Ignore errors from reading the shard, because each writer reports a failure if its record does not
                // arrive.
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Puts a new item and waits until a stream reader has its record. Returns the time at which the put was
    /// acknowledged.
    pub async fn put(&self, caller: &mut Caller, key: u64) -> Result<Instant, Failure> {
        let (name, (writer, arrival)) = (format!("user{key:012}"), oneshot::channel());
        self.awaited.lock().insert(name.clone(), writer);
        let put = caller.call(Call::Put { table: Table::Streamed, key }).await;
        let answered = Instant::now();
        let has_arrived = put.is_ok() && matches!(timeout(ARRIVAL_TIMEOUT, arrival).await, Ok(Ok(())));
        if !has_arrived {
            self.awaited.lock().remove(&name);
            put?;
            return Err(Failure::Stream("no stream reader received the record within 10 s"));
        }
        Ok(answered)
    }
}

/// Reads one shard, one request at a time.
pub struct ShardReader {
    peer: Peer,
    signed: SignedRequests,
    connection: Option<Connection>,
    first: String,
    /// The next shard iterator. `None` means to start again from `first`.
    next: Option<String>,
}

impl ShardReader {
    fn new(peer: &Peer, first: &str) -> ShardReader {
        let signed = SignedRequests::new(&peer.identity);
        ShardReader { peer: peer.clone(), signed, connection: None, first: first.to_owned(), next: None }
    }

    /// Reads the next 100 records. If fewer remain, restarts from the beginning of the shard.
    pub async fn read_full(&mut self) -> Result<(), Failure> {
        for _ in 0..2 {
            if self.read(None).await?.len() as u64 == RECORDS {
                return Ok(());
            }
            self.next = None;
        }
        Err(Failure::Stream("the shard has fewer than 100 records"))
    }

    /// Calls GetRecords once and returns the records.
    async fn read(&mut self, extra_header: Option<(&str, &str)>) -> Result<Vec<Record>, Failure> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.peer.connect().await.map_err(Failure::NoReply)?,
        };
        let body = json!({ "ShardIterator": self.next.as_ref().unwrap_or(&self.first), "Limit": RECORDS }).to_string();
        let target = "DynamoDBStreams_20120810.GetRecords";
        let request = self.signed.request(target, extra_header, body, &connection.address, now_ms());
        match connection.exchange(request.map_err(Failure::NoReply)?, REPLY_BYTES_MAX).await {
            Ok(Reply::Success { body_bytes, kept }) => {
                self.connection = connection.is_reusable().then_some(connection);
                let read: GetRecordsResponse =
                    serde_json::from_slice(&kept).map_err(|_| Failure::Implausible { body_bytes })?;
                self.next = read.next_shard_iterator;
                Ok(read.records)
            }
            Ok(Reply::Refused { status, body }) => Err(Failure::Refused { status, body }),
            Err(error) => {
                self.peer.endpoints.report_failure(&connection.address);
                Err(Failure::NoReply(error))
            }
        }
    }
}

/// The fields of a GetRecords response that the benchmark uses.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GetRecordsResponse {
    records: Vec<Record>,
    next_shard_iterator: Option<String>,
}

#[derive(Deserialize)]
struct Record {
    dynamodb: Change,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    keys: Keys,
}

#[derive(Deserialize)]
struct Keys {
    pk: Text,
}

#[derive(Deserialize)]
struct Text {
    #[serde(rename = "S")]
    text: String,
}

//! A durability checker: writers record the outcome of every write, and final reads verify that the cluster kept all
//! acknowledged writes.
//!
//! Two properties are tested. First, each item is written conditionally under a unique key. An acknowledged item must
//! exist afterwards, and the write must not have been applied twice. Second, counters are incremented. A counter's
//! final value must be at least the number of acknowledged increments, and at most that number plus the increments with
//! an unknown outcome.

use crate::{
    client::{client, key, number, strong_get, text},
    deadline::TEST_TIMEOUT,
};
use aws_sdk_dynamodb::{
    Client,
    types::{AttributeValue, KeysAndAttributes},
};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{task::JoinSet, time};

/// Request timeout, after which a writer switches to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay after a failure, so that a node that refuses connections is not retried in a tight loop.
const RETRY_DELAY: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const BATCH_KEYS: usize = 100;
/// One in this many writes increments the writer's counter instead of putting an item.
const COUNTER_PERIOD: u64 = 4;

/// A group of running writers, and the record of their writes.
pub struct Ledger {
    table: String,
    log: Arc<Mutex<WriteLog>>,
    is_over: Arc<AtomicBool>,
    writers: JoinSet<()>,
}

struct WriteLog {
    /// The value of each acknowledged item, by key.
    acknowledged: BTreeMap<String, u64>,
    counters: BTreeMap<String, Counter>,
    unknown: usize,
    last_success: Instant,
    longest_gap: Duration,
    last_error: String,
    /// Descriptions of the consistency violations that the writers detected.
    violations: Vec<String>,
}

#[derive(Clone, Copy, Default)]
struct Counter {
    acknowledged: u64,
    unknown: u64,
}

/// Summary statistics of the writers.
#[derive(Debug)]
pub struct Outcome {
    pub acknowledged: usize,
    pub unknown: usize,
    /// Longest time in which no writer had a success.
    pub longest_gap: Duration,
}

impl Ledger {
    /// Starts `writers` tasks, each with one write in flight. A writer stays with its node until a request fails. Items
    /// are padded by `padding_bytes`.
    pub fn start(table: &str, addresses: &[String], writers: usize, padding_bytes: usize) -> Ledger {
        let log = WriteLog {
            acknowledged: BTreeMap::new(),
            counters: BTreeMap::new(),
            unknown: 0,
            last_success: Instant::now(),
            longest_gap: Duration::ZERO,
            last_error: String::new(),
            violations: Vec::new(),
        };
        let (log, is_over) = (Arc::new(Mutex::new(log)), Arc::new(AtomicBool::new(false)));
        let mut tasks = JoinSet::new();
        for number in 0..writers {
            let clients = addresses.iter().map(|address| client(address, REQUEST_TIMEOUT)).collect();
            let writer = Writer {
                number,
                clients,
                table: table.to_owned(),
                padding: "x".repeat(padding_bytes),
                log: log.clone(),
            };
            let is_over = is_over.clone();
            tasks.spawn(async move { writer.run(&is_over).await });
        }
        Ledger { table: table.to_owned(), log, is_over, writers: tasks }
    }

    /// Waits until `count` more items have been acknowledged.
    pub async fn wait_for_writes(&self, count: usize) {
        let enough = self.log().acknowledged.len() + count;
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.log().acknowledged.len() < enough {
            assert!(
                Instant::now() < deadline,
                "writes are not making progress; the last error was {}",
                self.log().last_error
            );
            time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the error of the most recent failed write.
    pub fn last_error(&self) -> String {
        self.log().last_error.clone()
    }

    /// Stops the writers, then verifies all acknowledged writes by reading them through the given nodes in turn.
    pub async fn stop_and_verify(mut self, addresses: &[String]) -> Outcome {
        self.is_over.store(true, Ordering::Relaxed);
        while let Some(ended) = self.writers.join_next().await {
            ended.expect("writers do not panic");
        }
        assert!(self.log().violations.is_empty(), "{:?}", self.log().violations);
        let expected = self.log().acknowledged.clone();
        let keys: Vec<&String> = expected.keys().collect();
        for (index, chunk) in keys.chunks(BATCH_KEYS).enumerate() {
            let found = read(&client(&addresses[index % addresses.len()], REQUEST_TIMEOUT), &self.table, chunk).await;
            for key in chunk {
                let value = found.get(*key).and_then(|item| number(item, "value"));
                assert_eq!(
                    value,
                    expected.get(*key).copied(),
                    "the acknowledged item {key} is missing or has the wrong value"
                );
            }
        }
        let counters = self.log().counters.clone();
        for (index, (id, counter)) in counters.into_iter().enumerate() {
            let client = client(&addresses[index % addresses.len()], REQUEST_TIMEOUT);
            let item = retry_until_ok(|| strong_get(&client, &self.table, &id)).await;
            let count = item.and_then(|item| number(&item, "count")).unwrap_or(0);
            let most = counter.acknowledged + counter.unknown;
            assert!(
                (counter.acknowledged..=most).contains(&count),
                "{id} is {count}, expected {}..={most}",
                counter.acknowledged
            );
        }
        let log = self.log();
        Outcome { acknowledged: expected.len(), unknown: log.unknown, longest_gap: log.longest_gap }
    }

    fn log(&self) -> MutexGuard<'_, WriteLog> {
        self.log.lock().expect("no writer panics")
    }
}

struct Writer {
    number: usize,
    clients: Vec<Client>,
    table: String,
    padding: String,
    log: Arc<Mutex<WriteLog>>,
}

impl Writer {
    async fn run(self, is_over: &AtomicBool) {
        let mut node = self.number % self.clients.len();
        for index in 0.. {
            if is_over.load(Ordering::Relaxed) {
                return;
            }
            let client = &self.clients[node];
            let is_answered =
                if index % COUNTER_PERIOD == 0 { self.count(client).await } else { self.put(client, index).await };
            if !is_answered {
                node = (node + 1) % self.clients.len();
                time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn put(&self, client: &Client, value: u64) -> bool {
        let id = format!("item-{}-{value}", self.number);
        let request = client
            .put_item()
            .table_name(&self.table)
            .item("id", text(&id))
            .item("value", AttributeValue::N(value.to_string()))
            .item("padding", text(&self.padding))
            .condition_expression("attribute_not_exists(id)");
        let result = request.send().await;
        let mut log = self.log.lock().expect("no writer panics");
        match result {
            Ok(_) => {
                log.succeeded();
                log.acknowledged.insert(id, value);
                true
            }
            Err(error) => {
                if error.as_service_error().is_some_and(|error| error.is_conditional_check_failed_exception()) {
                    log.violations.push(format!("{id} already existed before its only write"));
                }
                log.failed(format!("{error:?}"));
                false
            }
        }
    }

    async fn count(&self, client: &Client) -> bool {
        let id = format!("counter-{}", self.number);
        let request = client
            .update_item()
            .table_name(&self.table)
            .key("id", text(&id))
            .update_expression("ADD #count :one")
            .expression_attribute_names("#count", "count")
            .expression_attribute_values(":one", AttributeValue::N("1".to_owned()));
        let result = request.send().await;
        let mut log = self.log.lock().expect("no writer panics");
        let counter = log.counters.entry(id).or_default();
        match result {
            Ok(_) => {
                counter.acknowledged += 1;
                log.succeeded();
                true
            }
            Err(error) => {
                counter.unknown += 1;
                log.failed(format!("{error:?}"));
                false
            }
        }
    }
}

impl WriteLog {
    fn succeeded(&mut self) {
        let now = Instant::now();
        self.longest_gap = self.longest_gap.max(now - self.last_success);
        self.last_success = now;
    }

    fn failed(&mut self, error: String) {
        self.unknown += 1;
        self.last_error = error;
    }
}

/// Reads all the given keys with strong consistency, retrying until no unprocessed keys remain.
async fn read(client: &Client, table: &str, ids: &[&String]) -> BTreeMap<String, HashMap<String, AttributeValue>> {
    let mut found = BTreeMap::new();
    let mut rest: Vec<_> = ids.iter().map(|id| key(id)).collect();
    while !rest.is_empty() {
        let request = KeysAndAttributes::builder().set_keys(Some(rest)).consistent_read(true).build();
        let request = request.expect("the keys are set");
        let reply = retry_until_ok(|| async {
            let reply = client.batch_get_item().request_items(table, request.clone()).send().await;
            reply.map_err(|error| format!("{error:?}"))
        });
        let reply = reply.await;
        for item in reply.responses.unwrap_or_default().remove(table).unwrap_or_default() {
            if let Some(Ok(id)) = item.get("id").map(AttributeValue::as_s) {
                found.insert(id.clone(), item);
            }
        }
        rest = reply.unprocessed_keys.unwrap_or_default().remove(table).map(|left| left.keys).unwrap_or_default();
    }
    found
}

/// Retries `attempt` until it succeeds. Panics after the test timeout.
async fn retry_until_ok<T, F: Future<Output = Result<T, String>>>(attempt: impl Fn() -> F) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match attempt().await {
            Ok(answer) => return answer,
            Err(error) => assert!(Instant::now() < deadline, "a read kept failing: {error}"),
        }
        time::sleep(RETRY_DELAY).await;
    }
}

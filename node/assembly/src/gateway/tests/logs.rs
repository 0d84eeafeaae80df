//! Tests of Lambda function logs on in-memory partitions. Printed lines must be returned exactly once and in order,
//! even after failures.

use super::fixture::{FakeCluster, Fault};
use prometheus_client::registry::Registry;
use serde_json::{Value as Json, json};
use stator_commands::Refusal;
use stator_environment::{Environment, Task};
use stator_logs_service::{
    Logs, Settings,
    api::{LogsError, Operation},
};
use std::{sync::Arc, time::Duration};

const GROUP: &str = "/aws/lambda/f";
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

struct Node {
    cluster: Arc<FakeCluster>,
    logs: Arc<Logs>,
    tasks: Vec<Task>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.iter().for_each(Task::stop);
    }
}

fn node(cluster: Arc<FakeCluster>, settings: Settings) -> Node {
    let (partition_client, tables) = (cluster.clone(), cluster.clone());
    let logs = Logs::new(partition_client, tables, Environment::system(), settings, &mut Registry::default());
    let tasks = logs.start();
    Node { cluster, logs, tasks }
}

fn now_ms() -> u64 {
    Environment::system().clock.wall_ms()
}

impl Node {
    fn write(&self, stream: &str, at_ms: u64, lines: &[&str]) {
        self.logs.write(GROUP, stream, at_ms, lines.iter().map(|&line| line.to_owned()).collect());
    }

    async fn ask(&self, operation: Operation, body: Json) -> Result<Json, LogsError> {
        let reply = self.logs.answer(operation, body.to_string().as_bytes()).await?;
        Ok(if reply.is_empty() {
            Json::Null
        } else {
            serde_json::from_slice(&reply).expect("the reply should be JSON")
        })
    }

    /// Reads the messages of all log streams, in pages of `limit` events.
    async fn read_messages(&self, limit: u64) -> Vec<String> {
        let (mut messages, mut token) = (Vec::new(), Json::Null);
        loop {
            let body = json!({ "logGroupName": GROUP, "limit": limit, "nextToken": token });
            let page = match self.ask(Operation::FilterLogEvents, body).await {
                Ok(page) => page,
                Err(LogsError::ResourceNotFound(_)) => return Vec::new(),
                Err(error) => panic!("{error}"),
            };
            let events = page["events"].as_array().expect("the events should be an array");
            messages.extend(
                events.iter().map(|event| {
                    event["message"].as_str().expect("the value should be a string").trim_end().to_owned()
                }),
            );
            token = page["nextToken"].clone();
            if token.is_null() {
                return messages;
            }
        }
    }

    async fn wait_for_messages(&self, count: usize) -> Vec<String> {
        for _ in 0..1_000 {
            let messages = self.read_messages(10_000).await;
            if messages.len() >= count {
                return messages;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("timed out waiting for {count} log lines");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_events_are_returned_in_timestamp_order_for_any_page_size() {
    let node = node(FakeCluster::new(), Settings::default());
    let start_ms = now_ms() - 1_000_000;
    let mut expected = Vec::new();
    for step in 0..40 {
        let stream = ["a", "b", "c"][step % 3];
        let lines: Vec<String> = (0..5).map(|line| format!("{step:02}/{line}")).collect();
        // Every four consecutive writes of log lines share one timestamp.
        node.logs.write(GROUP, stream, start_ms + (step as u64 / 4) * 1_000, lines.clone());
        expected.extend(lines.into_iter().map(|line| (step / 4, stream, line)));
        if step % 7 == 0 {
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
    }
    expected.sort();
    let expected: Vec<String> = expected.into_iter().map(|(_, _, line)| line).collect();
    assert_eq!(node.wait_for_messages(200).await, expected);
    for limit in [1, 3, 64] {
        assert_eq!(node.read_messages(limit).await, expected, "pages of {limit}");
    }
    for (stream, own) in
        ["a", "b", "c"].map(|stream| (stream, json!({ "logGroupName": GROUP, "logStreamName": stream })))
    {
        let mut all = Vec::new();
        let mut token = Json::Null;
        loop {
            let mut body = own.clone();
            body["limit"] = 7.into();
            body["nextToken"] = token.clone();
            let page = node.ask(Operation::GetLogEvents, body).await.expect("GetLogEvents should succeed");
            let events = page["events"].as_array().expect("the events should be an array");
            let events =
                events.iter().map(|event| event["message"].as_str().expect("the value should be a string").to_owned());
            all.splice(0..0, events);
            if page["nextBackwardToken"] == token {
                break;
            }
            token = page["nextBackwardToken"].clone();
        }
        assert_eq!(all.len(), if stream == "a" { 70 } else { 65 }, "{stream}, backward");
        let in_order = expected.iter().filter(|line| all.contains(line));
        assert!(all.iter().eq(in_order), "{stream}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_buffered_during_overload_are_stored_exactly_once() {
    let node = node(FakeCluster::new(), Settings::default());
    node.cluster.fault.send_replace(Fault::Refuse(Refusal::Overloaded));
    node.write("a", now_ms(), &["1", "2"]);
    tokio::time::sleep(Duration::from_millis(500)).await;
    node.write("a", now_ms(), &["3"]);
    node.cluster.fault.send_replace(Fault::None);
    assert_eq!(node.wait_for_messages(3).await, ["1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_over_the_buffer_limit_are_dropped_and_reported_in_the_log() {
    let node = node(FakeCluster::new(), Settings { buffer_bytes_max: 10_000, ..Settings::default() });
    node.cluster.fault.send_replace(Fault::Wait);
    // Writing a log line never blocks, even when the buffer is full.
    for line in 0..1_000 {
        node.write("a", now_ms(), &[&format!("{line:04}")]);
    }
    node.cluster.fault.send_replace(Fault::None);
    tokio::time::timeout(Duration::from_secs(10), node.logs.flush())
        .await
        .expect("flushing the buffered lines should not time out");
    let messages = node.read_messages(10_000).await;
    assert_eq!(messages.last().map(String::as_str), Some("0999"));
    let (notes, lines): (Vec<_>, Vec<_>) = messages.iter().partition(|message| message.starts_with("[stator]"));
    let missing: usize = notes
        .iter()
        .map(|note| {
            note.split(' ').nth(1).and_then(|count| count.parse::<usize>().ok()).expect("the count should be a number")
        })
        .sum();
    assert!(
        missing > 0 && missing + lines.len() == 1_000,
        "expected 1,000 lines in total, but {missing} were reported as dropped and {} were stored",
        lines.len()
    );
    assert!(lines.is_sorted(), "the remaining lines should be in order");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_log_lines_sort_after_existing_ones_even_if_the_node_clock_is_behind() {
    let first = node(FakeCluster::new(), Settings::default());
    let at_ms = now_ms();
    first.write("a", at_ms, &["1"]);
    assert_eq!(first.wait_for_messages(1).await, ["1"]);
    // Simulate a node that has no cached state for the log stream and whose clock is behind.
    let second = node(first.cluster.clone(), Settings::default());
    second.write("a", at_ms - 500_000, &["2"]);
    assert_eq!(second.wait_for_messages(2).await, ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_log_group_is_recreated_without_its_old_lines() {
    let node = node(FakeCluster::new(), Settings::default());
    node.write("a", now_ms(), &["1"]);
    node.wait_for_messages(1).await;
    let stream = json!({ "logGroupName": GROUP, "logStreamName": "a" });
    node.ask(Operation::DeleteLogStream, stream).await.expect("deleting the log stream should succeed");
    assert_eq!(node.read_messages(10).await, Vec::<String>::new());
    node.ask(Operation::DeleteLogGroup, json!({ "logGroupName": GROUP }))
        .await
        .expect("deleting the log group should succeed");
    let again = node.ask(Operation::DeleteLogGroup, json!({ "logGroupName": GROUP })).await;
    assert_eq!(again, Err(LogsError::no_such_group()));
    // A node that has not cached the deleted log group creates it again.
    let other = super::logs::node(node.cluster.clone(), Settings::default());
    other.write("a", now_ms(), &["2"]);
    assert_eq!(other.wait_for_messages(1).await, ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_older_than_the_retention_period_are_not_returned() {
    let node = node(FakeCluster::new(), Settings::default());
    node.write("a", now_ms() - 20 * DAY_MS, &["three weeks"]);
    node.write("b", now_ms() - 5 * DAY_MS, &["a week"]);
    node.write("c", now_ms(), &["today"]);
    assert_eq!(node.wait_for_messages(2).await, ["a week", "today"], "the default retention should be 14 days");
    let retention = |days: u32| json!({ "logGroupName": GROUP, "retentionInDays": days });
    node.ask(Operation::PutRetentionPolicy, retention(3)).await.expect("setting the retention policy should succeed");
    assert_eq!(node.read_messages(10).await, ["today"]);
    node.ask(Operation::DeleteRetentionPolicy, json!({ "logGroupName": GROUP }))
        .await
        .expect("deleting the retention policy should succeed");
    // Wait, because the oldest line may not have been stored yet.
    assert_eq!(node.wait_for_messages(3).await, ["three weeks", "a week", "today"]);
}

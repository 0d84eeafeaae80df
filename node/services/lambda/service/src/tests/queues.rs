//! Tests of the event source mappings of queues.

use super::*;
use serde_json::json;
use stator_catalog::{MappingId, ResourcePolicy};
use stator_item::{Lineage, lineage::VISITS_MAX};
use stator_lambda_model::state::{EventSource, MappingChange, MappingSettings, ProcessingResult};
use stator_messages::{Append, Mode};
use stator_sqs_model::{
    api::message::{Content, message_id},
    state::{Queue, QueueChange, Queues},
};
use stator_testkit::simulate;

const ID: MappingId = MappingId(1);

fn defaults() -> MappingSettings {
    MappingSettings::for_queue(arn("lambda", "function:f"))
}

fn policy(effect: &str, action: &str) -> Option<ResourcePolicy> {
    let statement = json!({ "Effect": effect, "Principal": { "AWS": ROLE }, "Action": action, "Resource": "*" });
    Some(ResourcePolicy::with_revision(json!({ "Statement": [statement] }).to_string().into(), 0))
}

/// Creates a queue that the functions' role may read. Its visibility timeout is five seconds.
async fn create_queue(cluster: &Cluster, name: &str) -> Queue {
    let queue = Queue {
        visibility_timeout_s: 5,
        policy: policy("Allow", "sqs:*"),
        ..Queue::new(name, 0x1234_5678_9abc_def0, 0)
    };
    cluster.change(QueueChange::Create(Box::new(queue.clone()))).await;
    queue
}

async fn map(cluster: &Cluster, queue: &Queue, settings: MappingSettings) {
    cluster.change(MappingChange::create(ID, EventSource::queue(arn("sqs", &queue.name)), settings)).await;
}

/// Sends messages with these bodies and visits of the function, and returns their ids. In a FIFO queue, a body starts
/// with its group.
async fn send(cluster: &Cluster, queue: &Queue, bodies: impl IntoIterator<Item = (String, u8)>) -> Vec<String> {
    let new = |(body, visits): (String, u8)| {
        let lineage = Lineage::of_loop("f", visits);
        Content { group_id: Some(body[..1].to_owned()), ..Content::new(body) }.to_new_message(queue, None, lineage)
    };
    let settings = Some(Queues::default().settings(queue));
    let append = Append { settings, settings_version: None, messages: bodies.into_iter().map(new).collect() };
    let appended = cluster.functions().messages.append(queue.entity, append, cluster.deadline()).await.unwrap();
    let id = |one| match one {
        stator_messages::Appended::Stored(number) => message_id(queue.entity, number).to_string(),
        other => panic!("{other:?}"),
    };
    appended.into_iter().map(id).collect()
}

fn plain<const N: usize>(bodies: [&str; N]) -> [(String, u8); N] {
    bodies.map(|body| (body.to_owned(), 0))
}

fn records(run: &Run) -> Vec<Json> {
    json(&run.payload)["Records"].as_array().unwrap().clone()
}

fn bodies(run: &Run) -> Vec<String> {
    records(run).iter().map(|record| record["body"].as_str().unwrap().to_owned()).collect()
}

async fn wait_for_depth(cluster: &Cluster, queue: &Queue, depth: u64) {
    wait_until("the queue's depth", async || {
        let inspection = cluster.functions().messages.inspect(queue.entity, Mode::Pull, 0, cluster.deadline());
        inspection.await.is_ok_and(|found| found.stats.ready + found.stats.in_flight == depth)
    })
    .await;
}

async fn wait_for_result(cluster: &Cluster, result: ProcessingResult) {
    let current = || cluster.functions().tables.catalog().queue_mappings().get(ID).unwrap().result;
    wait_until("the mapping's result", async || current() == result).await;
}

#[test]
fn batching_window_gathers_the_messages_that_pass_the_filter() {
    simulate(1, async {
        let cluster = Cluster::start(1).await;
        let (queue, filters) = (create_queue(&cluster, "q").await, vec![r#"{"body": [{"prefix": "a"}]}"#.to_owned()]);
        map(&cluster, &queue, MappingSettings { batch_size: 100, batching_window_s: 10, filters, ..defaults() }).await;
        send(&cluster, &queue, plain(["a1", "b1"])).await;
        sleep(Duration::from_secs(8)).await;
        send(&cluster, &queue, plain(["a2"])).await;
        wait_for_depth(&cluster, &queue, 0).await;
        assert_eq!(cluster.runs().iter().map(bodies).collect::<Vec<_>>(), [["a1", "a2"]]);
    });
}

#[test]
fn partial_failure_in_a_fifo_queue_repeats_the_rest_of_the_group_in_order() {
    simulate(2, async {
        let cluster = Cluster::start(1).await;
        let queue = create_queue(&cluster, "q.fifo").await;
        let ids = send(&cluster, &queue, plain(["a1", "a2", "a3", "b1"])).await;
        let response = json!({ "batchItemFailures": [{ "itemIdentifier": ids[1] }] });
        *cluster.outside.response.lock() = Some(response.to_string().into());
        map(&cluster, &queue, MappingSettings { reports_failures: true, ..defaults() }).await;
        wait_for_depth(&cluster, &queue, 2).await;
        *cluster.outside.response.lock() = None;
        send(&cluster, &queue, plain(["a4"])).await;
        wait_for_depth(&cluster, &queue, 0).await;
        let runs = cluster.runs();
        assert_eq!(runs[1..].iter().map(bodies).collect::<Vec<_>>(), [["a2", "a3", "a4"]]);
        assert_eq!((runs[1].at - runs[0].at).as_secs_f32().round(), 5.0);
    });
}

#[test]
fn throttled_function_does_not_raise_the_receive_counts() {
    simulate(3, async {
        let cluster = Cluster::start(1).await;
        let queue = create_queue(&cluster, "q").await;
        cluster.outside.has_no_capacity.store(true, Ordering::Relaxed);
        map(&cluster, &queue, defaults()).await;
        send(&cluster, &queue, (0..100).map(|number| (number.to_string(), 0))).await;
        wait_for_result(&cluster, ProcessingResult::Problem).await;
        let is_reported =
            || cluster.nodes.node(1).progress.reports().iter().any(|work| work.name.ends_with("queue q to function f"));
        wait_until("the report of unfinished work", async || is_reported()).await;
        assert!(cluster.nodes.metric("stator_queue_triggers_throttles_total") < 100.0);
        cluster.outside.has_no_capacity.store(false, Ordering::Relaxed);
        wait_for_depth(&cluster, &queue, 0).await;
        let counts = cluster
            .runs()
            .iter()
            .flat_map(records)
            .map(|record| record["attributes"]["ApproximateReceiveCount"].clone())
            .collect::<Vec<_>>();
        assert_eq!(counts, vec![json!("1"); 100]);
        wait_for_result(&cluster, ProcessingResult::Ok).await;
    });
}

#[test]
fn call_that_outlasts_the_visibility_timeout_keeps_its_messages() {
    simulate(9, async {
        let cluster = Cluster::start(1).await;
        let queue = Queue { visibility_timeout_s: 1, ..create_queue(&cluster, "q").await };
        cluster.change(QueueChange::Update(Box::new(queue.clone()))).await;
        map(&cluster, &queue, defaults()).await;
        send(&cluster, &queue, plain(["<slow>"])).await;
        wait_for_depth(&cluster, &queue, 0).await;
        assert_eq!(cluster.runs().len(), 1);
    });
}

#[test]
fn tagging_the_queue_does_not_release_a_batch_in_its_window() {
    simulate(10, async {
        let cluster = Cluster::start(1).await;
        let queue = create_queue(&cluster, "q").await;
        map(&cluster, &queue, MappingSettings { batching_window_s: 10, ..defaults() }).await;
        send(&cluster, &queue, plain(["a"])).await;
        sleep(Duration::from_secs(4)).await;
        let tags = BTreeMap::from([("team".to_owned(), "a".to_owned())]);
        cluster.change(QueueChange::Update(Box::new(Queue { tags, ..queue.clone() }))).await;
        assert_eq!(records(&cluster.wait_for_runs(1).await[0])[0]["attributes"]["ApproximateReceiveCount"], "1");
    });
}

#[test]
fn concurrency_grows_with_the_backlog_up_to_the_mappings_maximum() {
    simulate(4, async {
        let cluster = Cluster::start(1).await;
        let queue = create_queue(&cluster, "q").await;
        send(&cluster, &queue, (0..60).map(|number| (format!("{number}<slow>"), 0))).await;
        map(&cluster, &queue, MappingSettings { batch_size: 1, concurrency_max: Some(12), ..defaults() }).await;
        wait_for_depth(&cluster, &queue, 0).await;
        let runs = cluster.runs();
        let running =
            |at: Instant| runs.iter().filter(|run| run.at <= at && at < run.at + Duration::from_secs(3)).count();
        assert_eq!((runs.len(), runs.iter().map(|run| running(run.at)).max()), (60, Some(12)));
    });
}

#[test]
fn large_messages_are_divided_among_events_within_the_payload_limit() {
    simulate(5, async {
        let cluster = Cluster::start(1).await;
        let queue = create_queue(&cluster, "q").await;
        for _ in 0..4 {
            send(&cluster, &queue, [("\"".repeat(1 << 20), 0)]).await;
        }
        map(&cluster, &queue, defaults()).await;
        wait_for_depth(&cluster, &queue, 0).await;
        assert_eq!(cluster.runs().iter().map(|run| run.payload.len() >> 20).collect::<Vec<_>>(), [4, 4]);
    });
}

#[test]
fn message_of_a_recursive_loop_stays_in_the_queue_while_others_are_processed() {
    simulate(6, async {
        let cluster = Cluster::start(1).await;
        let queue = create_queue(&cluster, "q").await;
        send(&cluster, &queue, [("loop".to_owned(), VISITS_MAX), ("last".to_owned(), VISITS_MAX - 1)]).await;
        map(&cluster, &queue, defaults()).await;
        cluster.wait_for_metric("queue_triggers_loops_stopped_total", 2).await;
        let runs: Vec<_> = cluster
            .runs()
            .iter()
            .map(|run| (bodies(run), stator_item::Lineage::of_trace(&run.trace_id).length()))
            .collect();
        assert_eq!(runs, [(vec!["last".to_owned()], VISITS_MAX)]);
        cluster.change_function("f", FunctionChangeKind::SetRecursion { allows_recursion: true }).await;
        wait_for_depth(&cluster, &queue, 0).await;
    });
}

#[test]
fn mapping_receives_nothing_while_it_is_disabled_or_its_role_is_denied() {
    simulate(7, async {
        let cluster = Cluster::start(3).await;
        let queue = create_queue(&cluster, "q").await;
        map(&cluster, &queue, defaults()).await;
        send(&cluster, &queue, plain(["first"])).await;
        wait_for_depth(&cluster, &queue, 0).await;
        let enable = |enabled| MappingChange::Update {
            id: ID,
            expected: Some(Box::new(defaults())),
            settings: defaults(),
            enabled: Some(enabled),
        };
        cluster.change(enable(false)).await;
        send(&cluster, &queue, plain(["second"])).await;
        sleep(Duration::from_secs(2)).await;
        let policy = policy("Deny", "sqs:DeleteMessage");
        cluster.change(QueueChange::Update(Box::new(Queue { policy, ..queue.clone() }))).await;
        cluster.change(enable(true)).await;
        wait_for_result(&cluster, ProcessingResult::Denied).await;
        assert_eq!(cluster.runs().len(), 1);
        cluster.change(QueueChange::Update(Box::new(Queue { version: 2, ..queue.clone() }))).await;
        assert_eq!(bodies(&cluster.wait_for_runs(2).await[1]), ["second"]);
    });
}

#[test]
fn batch_is_repeated_on_another_node_if_its_node_is_killed_during_the_call() {
    simulate(8, async {
        let mut cluster = Cluster::start(3).await;
        let queue = create_queue(&cluster, "q").await;
        map(&cluster, &queue, defaults()).await;
        send(&cluster, &queue, plain(["<slow>"])).await;
        let first = cluster.wait_for_runs(1).await[0].node;
        cluster.nodes.kill(first);
        wait_for_depth(&cluster, &queue, 0).await;
        assert_eq!(cluster.runs().iter().map(|run| run.node == first).collect::<Vec<_>>(), [true, false]);
    });
}

#[test]
fn batch_whose_first_message_expires_during_throttles_or_its_window_delivers_the_others() {
    for (name, batching_window_s) in [("q", 40), ("q.fifo", 0)] {
        simulate(11, async move {
            let cluster = Cluster::start(1).await;
            let queue = Queue { retention_s: 60, ..create_queue(&cluster, name).await };
            cluster.change(QueueChange::Update(Box::new(queue.clone()))).await;
            send(&cluster, &queue, plain(["a1"])).await;
            sleep(Duration::from_secs(40)).await;
            send(&cluster, &queue, plain(["a2"])).await;
            cluster.outside.has_no_capacity.store(true, Ordering::Relaxed);
            map(&cluster, &queue, MappingSettings { batching_window_s, ..defaults() }).await;
            sleep(Duration::from_secs(35)).await;
            cluster.outside.has_no_capacity.store(false, Ordering::Relaxed);
            let run = cluster.wait_for_runs(1).await.remove(0);
            assert_eq!(bodies(&run), ["a2"]);
            assert_eq!(records(&run)[0]["attributes"]["ApproximateReceiveCount"], "1");
        });
    }
}

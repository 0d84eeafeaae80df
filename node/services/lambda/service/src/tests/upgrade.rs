//! Tests of the events that are accepted before the cluster has durable messages.

use super::*;
use stator_catalog::{MESSAGES_FORMAT, SystemTable};
use stator_cluster::Consistency;
use stator_testkit::simulate;

async fn old_queues_are_empty(cluster: &Cluster) -> bool {
    let items = &cluster.functions().code.items;
    let table = items.existing_table(SystemTable::FunctionEvents).unwrap();
    for name in (0..16).map(|queue| format!("queue/{queue:02}")).chain(["delivery/00".into(), "delivery/01".into()]) {
        let page = items.query(table, &name, (None, None), 1, Consistency::Strong, cluster.deadline()).await;
        if !page.unwrap().items.is_empty() {
            return false;
        }
    }
    true
}

#[test]
fn event_runs_and_is_retried_while_the_cluster_has_an_older_format() {
    simulate(1, async {
        let cluster = Cluster::start_with(3, MESSAGES_FORMAT - 1, Default::default()).await;
        let payload = format!("\"<fail>{}\"", "x".repeat(400_000));
        cluster.event("f", payload.clone()).await;
        cluster.wait_for_metric("invocation_events_discarded_total", 1).await;
        assert_eq!(cluster.runs().iter().map(|run| run.payload == payload).collect::<Vec<_>>(), [true; 3]);
        wait_until("empty queues", async || old_queues_are_empty(&cluster).await).await;
        assert!(cluster.nodes.node(1).catalog().system_table(SystemTable::MESSAGES).is_none());
    });
}

#[test]
fn upgrade_moves_waiting_events_and_results_with_their_due_times_and_counts() {
    simulate(2, async {
        let mut cluster = Cluster::start_with(1, MESSAGES_FORMAT - 1, Default::default()).await;
        // The old table cannot deliver to a queue, so the result stays in it.
        cluster.on_success("f", &arn("sqs", "results")).await;
        let payload = format!("\"<fail>{}\"", "x".repeat(400_000));
        cluster.event("f", "1").await;
        cluster.wait_for_runs(1).await;
        cluster.event("f", payload.clone()).await;
        cluster.wait_for_runs(2).await;
        sleep(Duration::from_secs(2)).await;
        cluster.nodes.format = MESSAGES_FORMAT;
        cluster.nodes.restart(1).await;
        wait_until("empty queues", async || old_queues_are_empty(&cluster).await).await;
        assert_eq!(cluster.runs().len(), 2, "the event is moved before it is due");
        assert_eq!(json(&cluster.wait_for_sent(1).await[0].1.body)["responsePayload"], 1);
        cluster.wait_for_metric("invocation_events_discarded_total", 1).await;
        let runs = cluster.runs();
        assert_eq!(runs.iter().map(|run| run.payload == payload).collect::<Vec<_>>(), [false, true, true, true]);
        assert_eq!((runs[2].at - runs[1].at).as_secs_f32().round(), RETRY_DELAYS[0].as_secs_f32());

        // A node with a stale catalog still writes to the old table.
        let event =
            Event { request_id: "late".into(), payload: "2".into(), trace_id: String::new(), client_context: None };
        let now_ms = cluster.functions().environment.clock.wall_ms();
        let queued = crate::events::QueuedEvent::new(&cluster.function("f"), None, event, now_ms);
        crate::events::legacy::store(cluster.functions(), &queued, cluster.deadline()).await.unwrap();
        assert_eq!(cluster.wait_for_runs(5).await[4].request_id, "late");
    });
}

#[test]
fn move_of_results_to_a_full_entity_waits_and_does_not_hold_up_other_functions() {
    use crate::events::{Delivery, QueuedEvent, entities, legacy};
    simulate(3, async {
        let cluster = Cluster::start(1).await;
        cluster.create("g", None).await;
        let (functions, entity) = (cluster.functions(), entities::of_destinations(cluster.function("f").id));
        let delay_max_ms = functions.settings.wait_max().as_millis() as u64;
        let settings = |version, bytes_max| stator_messages::Settings {
            version,
            retention_ms: u64::MAX,
            bytes_max,
            delay_max_ms,
            dead_letter: None,
        };
        functions.messages.configure(entity, settings(delay_max_ms, 0), cluster.deadline()).await.unwrap();
        // More than a page of results for `f` precedes the one for `g`.
        for (index, name) in std::iter::repeat_n("f", 200).chain(["g"]).enumerate() {
            let (request_id, now_ms) = (format!("{index:03}"), functions.environment.clock.wall_ms());
            let delivery =
                Delivery { arn: arn("sqs", name), role: ROLE.into(), request_id: request_id.clone(), error: None };
            let event = Event { request_id, payload: "{}".into(), trace_id: String::new(), client_context: None };
            let queued = QueuedEvent {
                delivery: Some(delivery),
                ..QueuedEvent::new(&cluster.function(name), None, event, now_ms)
            };
            legacy::store(functions, &queued, cluster.deadline()).await.unwrap();
        }
        assert_eq!(cluster.wait_for_sent(1).await[0].0, arn("sqs", "g"));
        functions.messages.configure(entity, settings(delay_max_ms + 1, 1 << 30), cluster.deadline()).await.unwrap();
        cluster.wait_for_sent(201).await;
    });
}

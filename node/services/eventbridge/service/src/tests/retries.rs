//! Tests of deliveries that must be retried instead of given up.

use super::*;
use stator_environment::Holder;

/// Returns the change that adds or replaces the target `t`.
fn put_target(target: Target) -> RuleChange {
    RuleChange::PutTargets([("t".to_owned(), target)].into())
}

/// Starts a cluster whose clocks are two days behind, with one event that has waited for `target` for 20 seconds.
async fn start_in_the_past(target: Target) -> Fixture {
    let fixture = Fixture::start().await;
    fixture.nodes.set_clocks_ahead(-2 * 86_400_000);
    // The cluster time follows with the next heartbeats.
    sleep(10).await;
    fixture.change(settings(PATTERN, None)).await;
    fixture.change(put_target(target)).await;
    fixture.put_events(0..1).await;
    sleep(20).await;
    fixture
}

#[test]
fn event_that_was_claimed_before_an_outage_is_sent_beyond_its_maximum_age() {
    simulate(1, async {
        let fixture = start_in_the_past(queue("full")).await;
        fixture.change(put_target(queue("q"))).await;
        fixture.nodes.set_clocks_ahead(0);
        assert_eq!(fixture.received("q", 1).await.len(), 1);
    });
}

#[test]
fn dead_letter_for_a_full_queue_is_retried_for_more_than_a_day() {
    simulate(2, async {
        let target = |name: &str| Target { dead_letter_arn: Some(queue(name).arn), ..queue("missing") };
        let fixture = start_in_the_past(target("full")).await;
        fixture.nodes.set_clocks_ahead(0);
        sleep(40).await;
        fixture.change(put_target(target("dead"))).await;
        assert_eq!(fixture.received("dead", 1).await.len(), 1);
    });
}

#[test]
fn event_that_fails_with_outdated_settings_reaches_the_repaired_target() {
    simulate(3, async {
        let fixture = Fixture::start().await;
        fixture.change(settings(PATTERN, None)).await;
        fixture.change(put_target(queue("slow"))).await;
        fixture.put_events(0..1).await;
        sleep(3).await;
        fixture.change(put_target(queue("q"))).await;
        assert_eq!(fixture.received("q", 1).await.len(), 1);
    });
}

#[test]
fn batch_that_a_bus_cannot_match_within_one_deadline_arrives_in_parts() {
    simulate(4, async {
        let fixture = Fixture::start().await;
        let tables = &fixture.router().messages.tables;
        let pattern = format!(r#"{{"detail": {{"n": {:?}}}}}"#, Vec::from_iter(1..=100));
        let create = BusChange::Create { name: "b".to_owned(), description: None, tags: Tags::new() };
        let of_rule = |change| BusChange::Rule { bus: "b".to_owned(), name: "r".to_owned(), change };
        for change in [create, of_rule(settings(Some(&pattern), None)), of_rule(put_target(queue("q")))] {
            tables.change(change.into(), fixture.by()).await.expect("a valid change");
        }
        let arn = bus_arn(&owner(&tables.catalog()), "b");
        fixture.put_rule(settings(PATTERN, None), vec![Target { arn, ..Target::default() }]).await;
        // Each expensive event waits a second for the permit.
        for id in fixture.nodes.running() {
            let threads = fixture.nodes.services(id).messages.threads.clone();
            tokio::spawn(async move {
                loop {
                    let _busy = [threads.take(Holder::of("a"), 1).await, threads.take(Holder::of("b"), 1).await];
                    sleep(1).await;
                }
            });
        }
        let detail = format!(r#"{{"n": {:?}}}"#, [vec![0; 400], vec![100]].concat());
        fixture.put(Vec::from_iter((0..40).map(|id| event(id, &detail)))).await;
        wait_until("an empty bus", async || fixture.deliveries(entity(BUS, 0)).await == 0).await;
        assert_eq!(fixture.received("q", 40).await.len(), 40);
    });
}

#[test]
fn failed_event_is_settled_before_the_next_one_is_sent() {
    simulate(5, async {
        let fixture = Fixture::start().await;
        let (paths, template) = ([("a".to_owned(), "$.detail.a".to_owned())].into(), "<a>".repeat(100));
        let input = TargetInput::Template { paths, template };
        let target = Target { input, dead_letter_arn: Some(queue("dead").arn), ..queue("slow") };
        fixture.put_rule(settings(PATTERN, None), vec![target]).await;
        let too_large = format!(r#"{{"a": "{}"}}"#, "x".repeat(20_000));
        fixture.put(vec![event(0, &too_large), event(1, "{}")]).await;
        sleep(4).await;
        assert_eq!(fixture.received("dead", 0).await.len(), 1);
        fixture.received("dead", 2).await;
        // Each event is claimed once for the target and once for the dead-letter queue.
        assert_eq!(fixture.nodes.metric("stator_messages_pushed_total"), 4.0);
    });
}

#[test]
fn stream_target_with_a_new_partition_key_path_has_a_new_sender() {
    simulate(6, async {
        let fixture = Fixture::start().await;
        fixture.change(settings(PATTERN, None)).await;
        let mut senders = Vec::new();
        for (index, path) in ["$.id", "$.id", "$.source"].into_iter().enumerate() {
            let (arn, partition_key_path) = ("arn:aws:kinesis:::stream/s".to_owned(), Some(path.to_owned()));
            fixture.change(put_target(Target { arn, partition_key_path, ..Target::default() })).await;
            fixture.put_events(0..1).await;
            let received = fixture.received("stream/s", index + 1).await;
            senders.push(received[index].origin.clone().expect("an origin").sender);
        }
        assert_eq!(senders[0], senders[1]);
        assert_ne!(senders[1], senders[2]);
    });
}

//! The failure scenarios. One that needs a rule of its own must also fail if a mutant disables that rule.

use super::*;
use stator_catalog::{ResizeChange, Resizes};
use stator_item::NodeId;
use stator_mutants::Mutant;
use stator_testkit::Loss;

impl Cluster {
    /// Creates the system tables, and returns a node that does not lead the partition of the execution `e`.
    async fn follower(&self, machine: &Machine) -> u64 {
        let other = self.create("other", chain([pass()])).await;
        self.start_on(1, &other, "e", json!({})).await;
        sleep(5 * SECOND).await;
        self.leader(machine, "e") % 3 + 1
    }

    async fn split(&self, machine: &Machine) {
        let (old, token) = (self.partition(machine, "e"), execution_entity(machine.id, "e").token);
        let cut = stator_item::Token(token.0 + 1).start();
        self.change(Change::Resize(ResizeChange::PlanSplit { partition: old.id, epoch: old.epoch, cut })).await;
        let has_no_plan = || Resizes(&self.any().messages.tables.catalog()).plans().next().is_none();
        wait_until("the split", async || self.partition(machine, "e").id != old.id && has_no_plan()).await;
    }
}

fn only_the_first_of_two_results_is_taken_after_a_takeover() {
    run(3, async |cluster| {
        let machine = cluster.create("m", chain([function(), wait(30)])).await;
        let old = cluster.follower(&machine).await;
        cluster.start_on(old, &machine, "e", json!({})).await;
        cluster.nodes.network.set_isolated([NodeId(old)]);
        cluster.world.await_calls(2).await;
        cluster.nodes.network.set_isolated([]);
        // Both runners have the current state in memory after their next renewals.
        sleep(10 * SECOND).await;
        cluster.split(&machine).await;
        assert!(cluster.world.answer(1, Ok(json!("first"))).await);
        sleep(SECOND / 20).await;
        assert!(cluster.world.answer(0, Ok(json!("second"))).await);
        assert_eq!(cluster.output(&machine, "e").await, "first");
        let calls = cluster.world.calls.lock();
        assert_eq!((calls.len(), calls[0].request_id, &calls[0].origin), (2, calls[1].request_id, &calls[1].origin));
    });
}

fn panic_of_the_interpreter_fails_only_its_execution() {
    run(1, async |cluster| {
        let query = with(pass(), json!({"QueryLanguage": "JSONata", "Output": "{% 1 + 1 %}"}));
        let machine = cluster.launch(chain([function(), query.clone()]), json!({})).await;
        let immediate = cluster.create("immediate", chain([query.clone()])).await;
        let express = cluster.create_with("express", true, configuration(&chain([query]))).await;
        cluster.world.jsonata_panics.store(true, Ordering::Relaxed);
        cluster.world.answer(0, Ok(json!({}))).await;
        cluster.start_on(1, &immediate, "e", json!({})).await;
        assert_eq!(error_of(&cluster.closed(&machine, "e").await), "States.Runtime");
        assert_eq!(error_of(&cluster.closed(&immediate, "e").await), "States.Runtime");
        let closed = cluster.any().run_sync(&express, cluster.request("e", json!({}))).await.unwrap();
        assert_eq!((error_of(&closed), cluster.metric("panics_total")), ("States.Runtime", 3.0));
        cluster.world.jsonata_panics.store(false, Ordering::Relaxed);
        cluster.start_on(1, &immediate, "later", json!({})).await;
        assert_eq!(cluster.output(&immediate, "later").await, 2);
    });
}

fn start_of_a_child_that_arrives_after_its_stop_is_dropped() {
    run(1, async |cluster| {
        let child = cluster.create("child", chain([wait(3_600)])).await;
        for (index, name) in [None, Some("given".to_owned())].into_iter().enumerate() {
            // The parent's task stands for one whose start is delayed.
            let parent = cluster.create(&format!("parent{index}"), chain([approval()])).await;
            cluster.start_on(1, &parent, "e", json!({})).await;
            let token = TaskToken::parse(&cluster.world.token(index).await).unwrap();
            let request = Start { name: name.clone(), ..cluster.request("", json!({})) };
            cluster.any().stop(&parent, "e", Failure::default(), cluster.by()).await.unwrap();
            let stopped = records::Child { machine_name: "child".to_owned(), name, request_id: request.request_id };
            crate::executions::children::stop(cluster.any(), &stopped, cluster.by()).await.unwrap();
            let parent = Some(records::Parent { token, wants_json: false });
            start::start(cluster.any(), &child, &request, parent, cluster.by()).await.unwrap();
            assert_eq!(cluster.stored_executions().await, index + 1);
        }
        // The fence does not reserve the name.
        cluster.start_on(1, &child, "given", json!({})).await;
        assert_eq!(cluster.status(&child, "given").await, Some(Status::Running));
    });
}

fn callback_that_arrives_before_its_task_has_returned_is_taken() {
    run(3, async |cluster| {
        let machine = cluster.launch(chain([approval(), wait(5)]), json!({})).await;
        let token = cluster.world.token(0).await;
        cluster.on(2).send_task_result(&token, Ok(json!("approved").into()), cluster.by()).await.unwrap();
        cluster.world.answer(0, Ok(json!({"MessageId": "late"}))).await;
        assert_eq!(cluster.output(&machine, "e").await, "approved");
        assert_eq!(count(&cluster.history(&machine, "e").await, EventType::TaskSubmitted), 0);
    });
}

fn token_of_an_attempt_that_timed_out_does_not_end_the_next_attempt() {
    run(1, async |cluster| {
        let retry = json!({"TimeoutSeconds": 20, "Retry": [{"ErrorEquals": ["States.Timeout"]}]});
        let machine = cluster.launch(chain([with(approval(), retry)]), json!({})).await;
        let (first, second) = (cluster.world.token(0).await, cluster.world.token(1).await);
        assert!(!cluster.world.answer(0, Ok(json!({}))).await, "the first call should be cancelled");
        let send =
            async |token: &str| cluster.any().send_task_result(token, Ok(json!(token).into()), cluster.by()).await;
        assert_eq!((send(&first).await, send(&second).await), (Err(Error::TaskTimedOut), Ok(())));
        assert_eq!(cluster.output(&machine, "e").await, second);
    });
}

fn activity_task_of_a_vanished_worker_is_recovered_by_its_heartbeat_timeout() {
    run(1, async |cluster| {
        let activity = cluster.create_activity().await;
        let fields = json!({"HeartbeatSeconds": 30, "Retry": [{"ErrorEquals": ["States.Timeout"]}]});
        let machine = cluster.launch(chain([with(activities::task(), fields)]), json!({})).await;
        let poll = async || cluster.any().get_activity_task(&activity, None).await.unwrap().unwrap();
        let (lost, began) = (poll().await, tokio::time::Instant::now());
        let retried = poll().await;
        assert!(began.elapsed() >= 30 * SECOND && retried.token != lost.token);
        cluster.any().send_task_result(&retried.token, Ok(json!(1).into()), cluster.by()).await.unwrap();
        assert_eq!(cluster.output(&machine, "e").await, 1);
    });
}

fn assert_needs_rule(scenario: fn(), mutant: Mutant) {
    scenario();
    stator_mutants::activate(Some(mutant));
    assert!(std::panic::catch_unwind(scenario).is_err(), "the scenario does not detect {}", mutant.name());
}

macro_rules! scenarios {
    ($($scenario:ident: $mutant:ident,)+) => {
        mod with_and_without_mutant {
            $(#[test]
            fn $scenario() {
                super::assert_needs_rule(super::$scenario, super::Mutant::$mutant);
            })+
        }
    };
}

scenarios! {
    only_the_first_of_two_results_is_taken_after_a_takeover: TakeSecondResult,
    panic_of_the_interpreter_fails_only_its_execution: RepeatStepAfterPanic,
    start_of_a_child_that_arrives_after_its_stop_is_dropped: StartStoppedChild,
    callback_that_arrives_before_its_task_has_returned_is_taken: RejectEarlyCallback,
    token_of_an_attempt_that_timed_out_does_not_end_the_next_attempt: MatchResultByFrame,
    activity_task_of_a_vanished_worker_is_recovered_by_its_heartbeat_timeout: StartActivityWithoutTimer,
}

#[test]
fn task_of_a_killed_node_runs_again_with_the_same_request_id_and_without_a_retry() {
    run(3, async |cluster| {
        let machine = cluster.create("m", chain([function()])).await;
        cluster.follower(&machine).await;
        let leader = cluster.leader(&machine, "e");
        cluster.start_on(leader, &machine, "e", json!({})).await;
        cluster.world.await_calls(1).await;
        cluster.nodes.kill(leader);
        sleep(15 * SECOND).await;
        assert_eq!((cluster.world.call_count(), cluster.metric("takeovers_total")), (2, 1.0));
        cluster.world.answer(1, Ok(json!(7))).await;
        assert_eq!(cluster.output(&machine, "e").await, 7);
        assert_eq!(count(&cluster.history(&machine, "e").await, EventType::LambdaFunctionScheduled), 1);
        let calls = cluster.world.calls.lock();
        assert_eq!(calls[0].request_id, calls[1].request_id);
    });
}

#[test]
fn failure_on_an_isolated_node_does_not_end_the_task_that_another_node_has_taken_over() {
    for (state, has_token) in [(approval(), true), (function(), false)] {
        run(3, async |cluster| {
            let machine = cluster.create("m", chain([state])).await;
            let old = cluster.follower(&machine).await;
            cluster.start_on(old, &machine, "e", json!({})).await;
            cluster.nodes.network.set_isolated([NodeId(old)]);
            cluster.world.await_calls(2).await;
            if has_token {
                cluster.world.answer(1, Ok(json!({}))).await;
            }
            assert!(cluster.world.answer(0, Err(Failure::new("Unavailable", "no leader"))).await);
            sleep(SECOND).await;
            cluster.nodes.network.set_isolated([]);
            sleep(20 * SECOND).await;
            assert_eq!((cluster.status(&machine, "e").await, cluster.world.call_count()), (Some(Status::Running), 2));
        });
    }
}

#[test]
fn failure_after_the_shutdown_of_its_node_leaves_the_task_to_another_node() {
    run(3, async |cluster| {
        let machine = cluster.create("m", chain([function()])).await;
        let old = cluster.follower(&machine).await;
        cluster.start_on(old, &machine, "e", json!({})).await;
        cluster.on(old).shutdown(SECOND).await;
        cluster.world.answer(0, Err(Failure::new("ConnectionRefused", "the port is closed"))).await;
        cluster.world.answer(1, Ok(json!(7))).await;
        assert_eq!(cluster.output(&machine, "e").await, 7);
    });
}

#[test]
fn long_task_is_not_repeated_after_a_split_a_transfer_or_the_death_of_the_leader() {
    run(3, async |cluster| {
        let machine = cluster.create("m", chain([function()])).await;
        let runner = cluster.follower(&machine).await;
        cluster.start_on(runner, &machine, "e", json!({})).await;
        cluster.split(&machine).await;
        sleep(30 * SECOND).await;
        let (partition, old) = (cluster.partition(&machine, "e"), cluster.leader(&machine, "e"));
        let next = partition.members.iter().find(|member| ![old, runner].contains(&member.node.0)).unwrap();
        cluster.nodes.node(old).locator().group(partition.id).unwrap().transfer(next.replica, TIMEOUT).await.unwrap();
        sleep(30 * SECOND).await;
        cluster.nodes.kill(next.node.0);
        sleep(60 * SECOND).await;
        cluster.world.answer(0, Ok(json!(7))).await;
        assert_eq!((cluster.output(&machine, "e").await, cluster.world.call_count()), (json!(7), 1));
    });
}

#[test]
fn result_whose_commit_lost_its_reply_is_stored_once_and_the_next_task_runs_once() {
    run(3, async |cluster| {
        let machine = cluster.create("m", chain([function(), function()])).await;
        let runner = cluster.follower(&machine).await;
        cluster.start_on(runner, &machine, "e", json!({})).await;
        cluster.nodes.network.set_loss(move |from, _| (from.0 == runner).then_some(Loss::Response));
        cluster.world.answer(0, Ok(json!(1))).await;
        sleep(6 * SECOND).await;
        cluster.nodes.network.set_loss(|_, _| None);
        cluster.world.answer(1, Ok(json!(2))).await;
        assert_eq!((cluster.output(&machine, "e").await, cluster.world.call_count()), (json!(2), 2));
    });
}

#[test]
fn worker_gets_its_activity_task_if_the_start_was_stored_by_an_attempt_that_failed() {
    run(3, async |cluster| {
        let activity = cluster.create_activity().await;
        let machine = cluster.create("m", chain([super::activities::task()])).await;
        let node = cluster.follower(&machine).await;
        cluster.start_on(node, &machine, "e", json!({})).await;
        // This poll stands for the attempt whose reply is lost.
        let task = cluster.any().get_activity_task(&activity, None).await.unwrap().unwrap();
        let start = async || crate::executions::activities::start(cluster.on(node), task.token.as_bytes(), None).await;
        assert_eq!(start().await, Ok(None));
        cluster.nodes.network.set_loss(move |from, _| (from.0 == node).then_some(Loss::Response));
        let (started, ()) = tokio::join!(start(), async {
            sleep(8 * SECOND).await;
            cluster.nodes.network.set_loss(|_, _| None);
        });
        assert_eq!(started, Ok(Some(task)));
    });
}

#[test]
fn approval_waits_without_memory_while_each_node_is_killed_in_turn() {
    run(3, async |cluster| {
        let machine = cluster.launch(chain([approval()]), json!({})).await;
        cluster.world.answer(0, Ok(json!({}))).await;
        sleep(SECOND).await;
        assert_eq!(cluster.metric("runners"), 0.0);
        for node in 1..=3 {
            cluster.nodes.kill(node);
            sleep(20 * SECOND).await;
            cluster.nodes.restart(node).await;
        }
        let (token, by) = (cluster.world.token(0).await, cluster.on(3).messages.deadline(TIMEOUT));
        cluster.on(3).send_task_result(&token, Ok(json!(true).into()), by).await.unwrap();
        assert_eq!((cluster.output(&machine, "e").await, cluster.world.call_count()), (json!(true), 1));
    });
}

#[test]
fn callback_on_another_node_starts_its_next_task_there_and_leaves_the_running_branch_alone() {
    run(3, async |cluster| {
        let machine = cluster.launch(chain([parallel([function()], [approval(), function()])]), json!({})).await;
        cluster.world.answer(1, Ok(json!({}))).await;
        let token = cluster.world.token(1).await;
        cluster.on(2).send_task_result(&token, Ok(json!({}).into()), cluster.by()).await.unwrap();
        sleep(60 * SECOND).await;
        assert_eq!(Vec::from_iter(cluster.world.calls.lock().iter().map(|call| call.node)), [1, 1, 2]);
        tokio::join!(cluster.world.answer(0, Ok(json!("a"))), cluster.world.answer(2, Ok(json!("b"))));
        assert_eq!(cluster.output(&machine, "e").await, json!(["a", "b"]));
    });
}

#[test]
fn retry_of_a_parallel_state_drops_the_result_of_a_task_from_its_first_attempt() {
    run(1, async |cluster| {
        let retry = json!({"Retry": [{"ErrorEquals": ["Broken"]}]});
        let machine = cluster.launch(chain([with(parallel([function()], [function()]), retry)]), json!({})).await;
        cluster.world.answer(0, Err(Failure::new("Broken", ""))).await;
        cluster.world.await_calls(4).await;
        for (index, result) in [(1, "stale"), (2, "a"), (3, "b")] {
            assert!(cluster.world.answer(index, Ok(json!(result))).await, "a running function should finish");
        }
        assert_eq!(cluster.output(&machine, "e").await, json!(["a", "b"]));
        let calls = cluster.world.calls.lock();
        assert!(calls[0].origin.sender != calls[1].origin.sender && calls[0].origin.sender == calls[2].origin.sender);
        assert!(calls[0].origin.sequence < calls[2].origin.sequence && calls[0].request_id != calls[2].request_id);
    });
}

#[test]
fn stop_through_another_node_ends_an_execution_that_commits_without_a_pause() {
    run(3, async |cluster| {
        let machine = cluster.create("m", endless(function())).await;
        let follower = cluster.follower(&machine).await;
        cluster.start_on(cluster.leader(&machine, "e"), &machine, "e", json!({"echo": 1})).await;
        sleep(SECOND / 10).await;
        let by = cluster.on(follower).messages.deadline(2 * SECOND);
        cluster.on(follower).stop(&machine, "e", Failure::default(), by).await.unwrap();
        assert_eq!(cluster.closed(&machine, "e").await.summary.status, Status::Aborted);
    });
}

#[test]
fn result_for_a_deleted_execution_does_not_reach_a_new_one_with_its_name() {
    let settings = Settings { retention: Duration::ZERO, ..Settings::default() };
    run_with(Options { settings, ..options(3) }, async |cluster| {
        let machine = cluster.create("m", chain([function(), wait(60)])).await;
        let old = cluster.follower(&machine).await;
        let other = old % 3 + 1;
        cluster.start_on(old, &machine, "e", json!({})).await;
        cluster.nodes.network.set_isolated([NodeId(old)]);
        cluster.world.answer(0, Ok(json!("old"))).await;
        let by = cluster.on(other).messages.deadline(TIMEOUT);
        cluster.on(other).stop(&machine, "e", Failure::default(), by).await.unwrap();
        sleep(30 * SECOND).await;
        cluster.start_on(other, &machine, "e", json!({})).await;
        cluster.nodes.network.set_isolated([]);
        sleep(30 * SECOND).await;
        assert_eq!(count(&cluster.history(&machine, "e").await, EventType::LambdaFunctionSucceeded), 0);
    });
}

#[test]
fn panic_of_a_task_fails_its_execution() {
    run(1, async |cluster| {
        let machine = cluster.launch(chain([function()]), json!({"panic": true})).await;
        assert_eq!(error_of(&cluster.closed(&machine, "e").await), "States.Runtime");
    });
}

#[test]
fn shutdown_waits_for_the_running_task_and_leaves_the_next_to_another_node() {
    run(3, async |cluster| {
        let machine = cluster.create("m", chain([function(), function()])).await;
        let runner = cluster.follower(&machine).await;
        cluster.start_on(runner, &machine, "e", json!({})).await;
        let (began, answer) = (tokio::time::Instant::now(), async {
            sleep(3 * SECOND).await;
            cluster.world.answer(0, Ok(json!(1))).await
        });
        tokio::join!(cluster.on(runner).shutdown(60 * SECOND), answer);
        assert_eq!(began.elapsed().as_secs(), 3);
        cluster.nodes.kill(runner);
        sleep(SECOND).await;
        assert_eq!((cluster.world.call_count(), cluster.metric("takeovers_total")), (2, 0.0));
        // A task that does not end delays a shutdown only for the given time.
        let (next, began) = (cluster.world.calls.lock()[1].node, tokio::time::Instant::now());
        cluster.on(next).shutdown(5 * SECOND).await;
        assert_eq!(began.elapsed().as_secs(), 5);
    });
}

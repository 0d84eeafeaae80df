//! Tests of child executions, and of starts by other services.

use super::*;
use stator_item::lineage::VISITS_MAX;

/// Returns a Task state that starts the state machine `child`.
pub(super) fn start_child(pattern: &str, parameters: Value) -> Value {
    let parameters = with(json!({"StateMachineArn": arn("stateMachine", "child")}), parameters);
    let resource = format!("arn:aws:states:::states:startExecution{pattern}");
    json!({"Type": "Task", "Resource": resource, "Parameters": parameters})
}

#[test]
fn sync_gives_the_child_s_data_as_strings_and_sync_2_as_json() {
    run(3, async |cluster| {
        let child = cluster.create("child", chain([wait(5), with(pass(), json!({"Result": {"n": 2}}))])).await;
        let input = json!({"AWS_STEP_FUNCTIONS_STARTED_BY_EXECUTION_ID.$": "$$.Execution.Id"});
        let tasks = [("", "plain"), (".sync", "text"), (".sync:2", "json")].map(|(pattern, name)| {
            with(
                start_child(pattern, json!({"Name": name, "Input": input})),
                json!({"ResultPath": format!("$.{name}")}),
            )
        });
        let output = cluster.output(&*cluster.launch(chain(tasks), json!({})).await, "e").await;
        let input = json!({"AWS_STEP_FUNCTIONS_STARTED_BY_EXECUTION_ID": arn("execution", "m:e")});
        assert_eq!(output["plain"]["ExecutionArn"], arn("execution", "child:plain"));
        assert_eq!(
            [&output["text"]["Input"], &output["text"]["Output"]],
            [&json!(input.to_string()), &json!(r#"{"n":2}"#)]
        );
        let summary = cluster.closed(&child, "json").await.summary;
        let expected = json!({
            "ExecutionArn": arn("execution", "child:json"), "Input": input, "InputDetails": {"Included": true},
            "Name": "json", "Output": {"n": 2}, "OutputDetails": {"Included": true}, "RedriveCount": 0,
            "RedriveStatus": "NOT_REDRIVABLE", "RedriveStatusReason": "Execution is SUCCEEDED and cannot be redriven",
            "StartDate": summary.started_ms, "StateMachineArn": arn("stateMachine", "child"), "Status": "SUCCEEDED",
            "StopDate": summary.stopped_ms,
        });
        assert_eq!(output["json"], expected);
    });
}

#[test]
fn failure_of_an_express_child_fails_the_task_with_its_description_and_the_child_is_deleted() {
    run(1, async |cluster| {
        let definition = chain([json!({"Type": "Fail", "Error": "Broken", "Cause": "why"})]);
        cluster.create_with("child", true, configuration(&definition)).await;
        let machine = cluster.launch(chain([start_child(".sync:2", json!({}))]), json!({})).await;
        let closed = cluster.closed(&machine, "e").await;
        assert_eq!(error_of(&closed), "States.TaskFailed");
        let cause: Value = serde_json::from_str(&closed.failure.unwrap().cause.unwrap()).unwrap();
        assert_eq!([&cause["Status"], &cause["Error"], &cause["Cause"]], ["FAILED", "Broken", "why"]);
        wait_until("the deletion of the child", async || cluster.stored_executions().await == 1).await;
    });
}

#[test]
fn invalid_start_of_a_child_fails_the_task_with_the_error_of_the_api() {
    run(1, async |cluster| {
        let child = cluster.create("child", chain([wait(3_600)])).await;
        cluster.start_on(1, &child, "taken", json!({})).await;
        let cases = [
            (json!({"Name": "taken"}), "ExecutionAlreadyExists"),
            (json!({"Name": "a b"}), "InvalidName"),
            (json!({"Input": "{"}), "InvalidExecutionInput"),
            (json!({"StateMachineArn": "child"}), "InvalidArn"),
            (json!({"StateMachineArn": arn("stateMachine", "missing")}), "StateMachineDoesNotExist"),
        ];
        for (parameters, code) in cases {
            let parent = cluster.create(code, chain([start_child(".sync", parameters)])).await;
            cluster.start_on(1, &parent, "e", json!({})).await;
            assert_eq!(error_of(&cluster.closed(&parent, "e").await), format!("StepFunctions.{code}Exception"));
        }
    });
}

#[test]
fn child_does_not_start_if_the_role_lacks_the_permission() {
    stator_iam::register();
    run_with(Options { messaging: Default::default(), ..options(1) }, async |cluster| {
        cluster.create("child", chain([pass()])).await;
        let machine = cluster.launch(chain([start_child("", json!({}))]), json!({})).await;
        assert_eq!(error_of(&cluster.closed(&machine, "e").await), "StepFunctions.AccessDeniedException");
        assert_eq!(cluster.stored_executions().await, 1);
    });
}

#[test]
fn stop_timeout_and_failure_of_a_branch_each_abort_the_child_that_the_parent_waits_for() {
    run(3, async |cluster| {
        let child = cluster.create("child", chain([wait(3_600)])).await;
        let task = || start_child(".sync", json!({"Name.$": "$$.StateMachine.Name"}));
        let parents = [
            ("stop", chain([task()]), Status::Aborted),
            ("timeout", with(chain([task()]), json!({"TimeoutSeconds": 20})), Status::TimedOut),
            ("branch", chain([parallel([task()], [wait(20), json!({"Type": "Fail"})])]), Status::Failed),
        ];
        for (name, definition, status) in parents {
            let parent = cluster.create(name, definition).await;
            cluster.start_on(1, &parent, "e", json!({})).await;
            wait_until("the child", async || cluster.status(&child, name).await.is_some()).await;
            if name == "stop" {
                cluster.any().stop(&parent, "e", Failure::default(), cluster.by()).await.unwrap();
            }
            assert_eq!(cluster.closed(&parent, "e").await.summary.status, status);
            assert_eq!(cluster.closed(&child, name).await.summary.status, Status::Aborted);
        }
    });
}

#[test]
fn workflow_that_starts_itself_ends_as_a_loop_unless_it_waits() {
    run(1, async |cluster| {
        let delay = json!({"Type": "Wait", "SecondsPath": "$.seconds"});
        let machine = cluster.create("child", chain([delay, start_child("", json!({"Input.$": "$"}))])).await;
        cluster.start_on(1, &machine, "fast", json!({"seconds": 0})).await;
        sleep(30 * SECOND).await;
        assert_eq!(cluster.stored_executions().await, usize::from(VISITS_MAX));
        assert_eq!(cluster.list(&machine, Some(Status::Failed), 100).await.len(), 1);
        cluster.start_on(1, &machine, "slow", json!({"seconds": 10})).await;
        sleep(205 * SECOND).await;
        assert_eq!(cluster.stored_executions().await, usize::from(VISITS_MAX) + 21);
    });
}

#[test]
fn repeated_message_starts_one_execution_even_if_that_has_been_deleted() {
    run(1, async |cluster| {
        let targets = cluster.nodes.services(1).1.upgrade().unwrap();
        let envelope = |id, body: &'static str| Envelope {
            id,
            body: body.into(),
            lineage: stator_item::Lineage::of_loop("f", 3),
            ..Envelope::default()
        };
        let send =
            async |name, all| targets.send(&arn("stateMachine", name), &Sender::trusted(), all, cluster.by()).await;
        for (name, is_express) in [("standard", false), ("express", true)] {
            cluster.create_with(name, is_express, configuration(&chain([function()]))).await;
            for _ in 0..2 {
                let results = send(name, vec![envelope(1, r#"{"echo":1}"#), envelope(2, "not JSON")]).await.unwrap();
                assert!(matches!(results[..], [Ok(()), Err(_)]), "{results:?}");
                sleep(10 * SECOND).await;
            }
        }
        assert_eq!(Vec::from_iter(cluster.world.calls.lock().iter().map(|call| call.lineage.length())), [4, 4]);
        assert_eq!(send("missing", vec![envelope(1, "{}")]).await, Err(SendError::NotFound));
    });
}

#[test]
fn sync_task_passes_its_token_to_the_child_and_is_ended_by_a_callback() {
    run(1, async |cluster| {
        cluster.create("child", chain([function()])).await;
        let task = start_child(".sync", json!({"Input": {"MessageBody.$": "$$.Task.Token"}}));
        let (machine, token) = (cluster.launch(chain([task]), json!({})).await, cluster.world.token(0).await);
        cluster.any().send_task_result(&token, Ok(json!("early").into()), cluster.by()).await.unwrap();
        assert_eq!(cluster.output(&machine, "e").await, "early");
    });
}

//! Input and output processing, variables and the context object.

use super::*;

const RUNTIME: Result<Value, &str> = Err("States.Runtime");
const QUERY_ERROR: Result<Value, &str> = Err("States.QueryEvaluationError");

#[test]
fn jsonpath_fields_apply_in_order() {
    let all = json!({
        "InputPath": "$.a", "Parameters": {"x.$": "$.b"}, "ResultSelector": {"y.$": "$.x"},
        "ResultPath": "$.a.r", "OutputPath": "$.a",
    });
    for (fields, expected) in [
        (json!({}), Ok(json!({"a": {"b": 1}, "c": 2}))),
        (json!({"InputPath": "$.a"}), Ok(json!({"b": 1}))),
        (json!({"InputPath": null}), Ok(json!({}))),
        (json!({"InputPath": "$.missing"}), RUNTIME),
        (json!({"Parameters": {"k": "$.c", "v.$": "$.c"}}), Ok(json!({"k": "$.c", "v": 2}))),
        (json!({"Parameters": {"v.$": "$.missing"}}), RUNTIME),
        (json!({"Parameters": {"v.$": "States.ArrayLength($.c)"}}), RUNTIME),
        (json!({"ResultSelector": {"v.$": "$.c"}}), Ok(json!({"v": 2}))),
        (json!({"InputPath": "$.c", "ResultPath": "$.d.e"}), Ok(json!({"a": {"b": 1}, "c": 2, "d": {"e": 2}}))),
        (json!({"InputPath": "$.c", "ResultPath": null}), Ok(json!({"a": {"b": 1}, "c": 2}))),
        (json!({"ResultPath": "$.c.d"}), Err("States.ResultPathMatchFailure")),
        (json!({"OutputPath": "$.c"}), Ok(json!(2))),
        (json!({"OutputPath": null}), Ok(json!({}))),
        (json!({"OutputPath": "$.missing"}), RUNTIME),
        (all, Ok(json!({"b": 1, "r": {"y": 1}}))),
    ] {
        check_state(task(ECHO, fields), json!({"a": {"b": 1}, "c": 2}), expected);
    }
}

#[test]
fn states_without_tasks_process_their_input() {
    for (state, expected) in [
        (pass(json!({"Result": null})), Ok(json!(null))),
        (pass(json!({"Result": {"k.$": "$.a"}, "ResultPath": "$.a"})), Ok(json!({"a": {"k.$": "$.a"}}))),
        (pass(json!({"InputPath": "$.a", "Parameters": {"v.$": "$.b"}})), Ok(json!({"v": "x"}))),
        (json!({"Type": "Succeed", "InputPath": "$.a", "OutputPath": "$.b"}), Ok(json!("x"))),
        (json!({"Type": "Wait", "Seconds": 1, "InputPath": "$.a", "OutputPath": "$.b"}), Ok(json!("x"))),
        (json!({"Type": "Fail"}), Err("")),
        (json!({"Type": "Fail", "Error": "{% 1 %}"}), Err("{% 1 %}")),
        (json!({"Type": "Fail", "ErrorPath": "$.a.b", "CausePath": "$.a.b"}), Err("x")),
        (json!({"Type": "Fail", "ErrorPath": "States.Format('E{}', $.a.b)"}), Err("Ex")),
        (json!({"Type": "Fail", "ErrorPath": "$.a"}), RUNTIME),
    ] {
        check_state(state, json!({"a": {"b": "x"}}), expected);
    }
}

/// Other local engines get these cases wrong.
#[test]
fn paths_and_intrinsics_give_the_results_of_aws() {
    for (expression, input, expected) in [
        ("$.Items[?(@.id == 2)]", json!({"Items": [{"id": 1}]}), json!([])),
        ("$.Items[*].id.S", json!({"Items": []}), json!([])),
        ("$.Items[*].id.S", json!({"Items": [{"id": {"S": "a"}}]}), json!(["a"])),
        ("States.Array(1.5)", json!({}), json!([1.5])),
        ("States.MathAdd($.a, 1)", json!({"a": 1.5}), json!(3)),
        ("States.StringSplit($.a, ',;')", json!({"a": "x,y;z"}), json!(["x", "y", "z"])),
    ] {
        check_state(pass(json!({"Parameters": {"v.$": expression}, "OutputPath": "$.v"})), input, Ok(expected));
    }
}

#[test]
fn jsonata_fields_are_evaluated() {
    let both =
        json!({"Arguments": {"v": "{% $states.input.n + 1 %}"}, "Output": "{% $states.result.v * $states.input.n %}"});
    let selector = json!({"v": "{% $states.context.Map.Item.Value * $states.input.n %}"});
    let items =
        json!({"Items": "{% [1..$states.input.n] %}", "ItemSelector": selector, "MaxConcurrency": "{% 2 / 2 %}"});
    let inner = || json!({"B": pass(json!({"OutputPath": "$.v"}))});
    for (state, expected) in [
        (pass(json!({})), Ok(json!({"n": 2}))),
        (pass(json!({"Output": ["{% $states.input.n %}", "$.n"]})), Ok(json!([2, "$.n"]))),
        (pass(json!({"Output": "{% $states.input.missing %}"})), QUERY_ERROR),
        (task(ECHO, json!({"Arguments": 5})), Ok(json!(5))),
        (task(ECHO, both), Ok(json!(6))),
        (task(ECHO, json!({"TimeoutSeconds": "{% '1' %}"})), QUERY_ERROR),
        (json!({"Type": "Succeed", "Output": "{% $states.input.n %}"}), Ok(json!(2))),
        (json!({"Type": "Fail", "Error": "{% 'E' & $states.input.n %}"}), Err("E2")),
        (json!({"Type": "Fail", "Cause": "{% 1 %}"}), QUERY_ERROR),
        (parallel([inner()], json!({"Arguments": {"v": 4}, "Output": "{% $states.result[0] %}"})), Ok(json!(4))),
        (map(inner(), items), Ok(json!([2, 4]))),
        (map(inner(), json!({})), QUERY_ERROR),
    ] {
        check_state(jsonata(state), json!({"n": 2}), expected);
    }
}

#[test]
fn wait_ends_at_the_time_of_each_field() {
    let input = json!({"n": 7, "digits": "8", "at": "2027-01-15T09:00:09+01:00", "negative": -1});
    for (fields, expected) in [
        (json!({"Seconds": 0}), Ok(0)),
        (json!({"Seconds": 5}), Ok(5000)),
        (json!({"SecondsPath": "$.n"}), Ok(7000)),
        (json!({"SecondsPath": "$.digits"}), Ok(8000)),
        (json!({"SecondsPath": "$.negative"}), Err("States.Runtime")),
        (json!({"Timestamp": "2027-01-15T08:00:01.0001Z"}), Ok(1001)),
        (json!({"Timestamp": "1960-01-01T00:00:00Z"}), Ok(0)),
        (json!({"Timestamp": "9999-01-01T00:00:00Z"}), Err("TIMED_OUT")),
        (json!({"TimestampPath": "$.at"}), Ok(9000)),
        (json!({"TimestampPath": "$.digits"}), Err("States.Runtime")),
        (jsonata(json!({"Seconds": "{% $states.input.n * 2 %}"})), Ok(14_000)),
        (jsonata(json!({"Timestamp": "{% $states.input.at %}"})), Ok(9000)),
    ] {
        let mut driver = Driver::start(json!({"A": with(json!({"Type": "Wait"}), fields.clone())}), input.clone());
        assert_eq!(driver.finish().map(|_| driver.now_ms - START_MS), expected.map_err(String::from), "{fields}");
    }
}

#[test]
fn map_and_parallel_return_results_in_order() {
    let inner = || json!({"B": task(ECHO, json!({}))});
    let selector = json!({"i.$": "$$.Map.Item.Index", "v.$": "$$.Map.Item.Value", "k.$": "$.k"});
    let selected = json!([{"i": 0, "v": "x", "k": 1}, {"i": 1, "v": "y", "k": 1}]);
    let old = json!({"Type": "Map", "Iterator": machine(inner()), "ItemsPath": "$.items", "Parameters": selector});
    let branches = [json!({"B": {"Type": "Wait", "Seconds": 9}}), json!({"C": pass(json!({"Result": 2}))})];
    for (state, expected) in [
        (map(inner(), json!({"InputPath": "$.items"})), Ok(json!(["x", "y"]))),
        (map(inner(), json!({"ItemsPath": "$.empty"})), Ok(json!([]))),
        (map(inner(), json!({"ItemsPath": "$.k"})), RUNTIME),
        (map(inner(), json!({"ItemsPath": "$.items", "ItemSelector": selector})), Ok(selected.clone())),
        (old, Ok(selected)),
        (map(inner(), json!({"ItemsPath": "$.items", "ResultSelector": {"v.$": "$[1]"}})), Ok(json!({"v": "y"}))),
        (parallel(branches, json!({"Parameters": {"v.$": "$.k"}})), Ok(json!([{"v": 1}, 2]))),
    ] {
        check_state(state, json!({"items": ["x", "y"], "empty": [], "k": 1}), expected);
    }
}

#[test]
fn map_runs_at_most_max_concurrency_and_at_most_40_iterations() {
    for (fields, expected) in [
        (json!({}), 40),
        (json!({"MaxConcurrency": 0}), 40),
        (json!({"MaxConcurrency": 1}), 1),
        (json!({"MaxConcurrency": 100}), 40),
        (json!({"MaxConcurrencyPath": "$[3]"}), 3),
    ] {
        // 200 results are enough to fill a batch.
        let items: Value = (0..if expected == 3 { 200 } else { 45 }).collect();
        let mut driver = Driver::start(json!({"A": map(json!({"B": task(ECHO, json!({}))}), fields)}), items.clone());
        let lanes: Vec<_> = driver.started.iter().map(|task| task.lane).collect();
        assert_eq!(lanes, (0..expected).collect::<Vec<_>>());
        assert!(driver.succeed(driver.task("B"), json!(expected - 1)));
        assert_eq!(driver.started.last().unwrap().lane, expected - 1);
        assert_eq!(driver.finish(), Ok(items));
    }
}

#[test]
fn assign_and_output_see_the_values_from_the_state_s_entry() {
    let states = json!({
        "A": task(ECHO, json!({"Parameters": {"v": 1}, "Assign": {"x.$": "$.v", "y": 2}, "Next": "B"})),
        "B": jsonata(pass(json!({"Assign": {"x": "{% $y %}", "y": "{% $x %}"}, "Output": "{% $x %}", "Next": "C"}))),
        "C": pass(json!({"Parameters": {"old.$": "$", "x.$": "$x", "y.$": "$y"}})),
    });
    check_machine(states, json!({}), Ok(json!({"old": 1, "x": 2, "y": 1})));
}

#[test]
fn iterations_read_outer_variables_and_keep_their_own() {
    let inner = json!({
        "B": task(ECHO, json!({"Assign": {"own.$": "$"}, "Next": "C"})),
        "C": task(ECHO, json!({"Parameters": {"v.$": "States.MathAdd($own, $outer)"}, "OutputPath": "$.v"})),
    });
    let first = pass(json!({"Assign": {"outer": 10}, "Next": "M"}));
    check_machine(json!({"A": first, "M": map(inner.clone(), json!({}))}), json!([1, 2]), Ok(json!([11, 12])));
    let last = pass(json!({"InputPath": "$own"}));
    check_machine(json!({"A": first, "M": map(inner, json!({"Next": "D"})), "D": last}), json!([1]), RUNTIME);
}

#[test]
fn context_object_describes_execution_state_and_token() {
    let states = json!({
        "A": {"Type": "Wait", "Seconds": 2, "OutputPath": null, "Next": "B"},
        "B": task(CALLBACK, json!({"Parameters": {"all.$": "$$"}})),
    });
    let mut driver = Driver::start(states, json!({"k": 1}));
    driver.fire_timer();
    let expected = json!({
        "Execution": {
            "Id": context(0).execution_arn, "Input": {"k": 1}, "Name": "first", "RoleArn": context(0).role_arn,
            "StartTime": "2027-01-15T08:00:00.000Z", "RedriveCount": 0,
        },
        "StateMachine": {"Id": context(0).machine_arn, "Name": "orders"},
        "State": {"Name": "B", "EnteredTime": "2027-01-15T08:00:02.000Z", "RetryCount": 0},
        "Task": {"Token": "token-1"},
    });
    assert_eq!(driver.started[0].parameters.value()["all"], expected);
    assert_eq!(driver.started[0].token.as_deref(), Some("token-1"));
    check_state(pass(json!({"InputPath": "$$.Execution.Input.k"})), json!({"k": 1}), Ok(json!(1)));
    check_state(task(ECHO, json!({"InputPath": "$$.Task.Token"})), json!({}), RUNTIME);
}

#[test]
fn uuids_differ_between_steps_with_the_same_seed() {
    let state = task(HANG, json!({"Parameters": {"id.$": "States.UUID()"}, "Retry": [{"ErrorEquals": ["E"]}]}));
    let mut driver = Driver::start(json!({"A": state}), json!({}));
    driver.fail(driver.task("A"), "E");
    driver.fire_timer();
    assert_ne!(driver.started[0].parameters, driver.started[1].parameters);
}

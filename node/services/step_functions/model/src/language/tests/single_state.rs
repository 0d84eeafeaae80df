//! TestState.

use super::*;

fn run(definition: &Value, name: Option<&str>, level: InspectionLevel) -> Value {
    let mut test = StateTest::parse(&definition.to_string(), name).unwrap();
    let variables = json!({"x": 5}).as_object().unwrap().clone();
    let mut progress = test.start(json!({"a": {"b": 1}}).into(), variables, &context(START_MS));
    loop {
        progress = match progress {
            TestProgress::Task(task) => match scripted_result(&task) {
                Some(result) => test.resume(Input::Finished { task: task.id, result }, &context(START_MS)),
                None => test.resume(Input::Timer, &context(task.deadline_ms.unwrap())),
            },
            TestProgress::Wait { until_ms } => test.resume(Input::Timer, &context(until_ms)),
            TestProgress::Done(result) => return result.to_json(level),
        };
    }
}

#[test]
fn test_reports_status_output_and_next_state() {
    let failed = |status| json!({"status": status, "error": "Boom", "cause": "on purpose"});
    let handler = |fields| json!([with(json!({"ErrorEquals": ["Boom"]}), fields)]);
    let choices = json!([{"Variable": "$x", "NumericEquals": 5, "Next": "Yes"}]);
    let succeeded = |next| json!({"status": "SUCCEEDED", "output": "1", "nextState": next});
    for (state, expected) in [
        (pass(json!({"Result": 1, "Next": "StateName"})), succeeded("StateName")),
        (pass(json!({"Result": 1, "End": true})), json!({"status": "SUCCEEDED", "output": "1"})),
        (json!({"Type": "Choice", "Choices": choices, "Default": "No", "OutputPath": "$.a.b"}), succeeded("Yes")),
        (json!({"Type": "Wait", "Seconds": 3, "InputPath": "$.a.b", "Next": "B"}), succeeded("B")),
        (json!({"Type": "Fail", "Error": "Boom", "Cause": "on purpose"}), failed("FAILED")),
        (task(FAIL, json!({"Next": "B"})), failed("FAILED")),
        (task(HANG, json!({"Next": "B", "TimeoutSeconds": 1})), json!({"status": "FAILED", "error": "States.Timeout"})),
        (task(FAIL, json!({"Next": "B", "Retry": handler(json!({}))})), failed("RETRIABLE")),
        (
            task(FAIL, json!({"Next": "B", "Catch": handler(json!({"Next": "C", "ResultPath": null}))})),
            with(failed("CAUGHT_ERROR"), json!({"output": r#"{"a":{"b":1}}"#, "nextState": "C"})),
        ),
    ] {
        assert_eq!(run(&state, None, InspectionLevel::Info), expected, "{state}");
    }
}

#[test]
fn debug_level_reports_the_data_after_each_field() {
    let inspect = |resource, fields| {
        run(&task(resource, with(fields, json!({"End": true}))), None, InspectionLevel::Debug)["inspectionData"].take()
    };
    let fields = json!({
        "InputPath": "$.a", "Parameters": {"c.$": "$.b"}, "ResultSelector": {"d.$": "$.c"}, "ResultPath": "$.a",
        "Assign": {"y": 6},
    });
    let expected = json!({
        "input": r#"{"a":{"b":1}}"#, "afterInputPath": r#"{"b":1}"#, "afterParameters": r#"{"c":1}"#,
        "result": r#"{"c":1}"#, "afterResultSelector": r#"{"d":1}"#, "afterResultPath": r#"{"a":{"d":1}}"#,
        "variables": r#"{"x":5,"y":6}"#,
    });
    assert_eq!(inspect(ECHO, fields), expected);
    let expected =
        json!({"input": r#"{"a":{"b":1}}"#, "afterArguments": "5", "result": "5", "variables": r#"{"x":5}"#});
    assert_eq!(inspect(ECHO, jsonata(json!({"Arguments": "{% $x %}"}))), expected);
    let retry = json!({"Retry": [{"ErrorEquals": ["Other"]}, {"ErrorEquals": ["Boom"], "IntervalSeconds": 4}]});
    assert_eq!(inspect(FAIL, retry)["errorDetails"], json!({"retryIndex": 1, "retryBackoffIntervalSeconds": 4}));
}

#[test]
fn named_state_of_a_definition_is_tested_and_unsupported_states_are_refused() {
    let inner = json!({"B": pass(json!({"Result": 1, "Next": "C"})), "C": task(CALLBACK, json!({}))});
    let definition = machine(json!({"A": map(inner, json!({}))}));
    assert_eq!(run(&definition, Some("B"), InspectionLevel::Info)["nextState"], "C");
    for (name, expected) in [("A", "Map states at /States/A"), ("C", "waitForTaskToken"), ("D", "no state named 'D'")] {
        let error = StateTest::parse(&definition.to_string(), Some(name)).unwrap_err()[0].to_string();
        assert!(error.contains(expected), "{error}");
    }
}

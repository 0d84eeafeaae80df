//! The diagnostics of invalid definitions.

use super::*;

const SCHEMA: &str = "SCHEMA_VALIDATION_FAILED";
const TARGET: &str = "MISSING_TRANSITION_TARGET";

fn diagnostics(text: &str) -> Vec<Diagnostic> {
    Definition::parse(text, MachineType::Standard).err().unwrap_or_default()
}

/// Expects exactly one diagnostic.
#[track_caller]
fn check(text: impl ToString, code: &str, location: &str) {
    let (text, expected) = (text.to_string(), [(code, location)]);
    let found = diagnostics(&text);
    assert_eq!(found.iter().map(|it| (it.code, &*it.location)).collect::<Vec<_>>(), expected, "{text:.500}: {found:?}");
}

/// Expects a schema violation in each state at the location that follows `/States/A`.
#[track_caller]
fn check_fields(base: &Value, cases: &[(Value, &str)]) {
    for (fields, location) in cases {
        check(machine(json!({"A": with(base.clone(), fields.clone())})), SCHEMA, &format!("/States/A{location}"));
    }
}

#[test]
fn invalid_document_is_refused() {
    let valid = || machine(json!({"A": {"Type": "Succeed"}}));
    check(" ", "MISSING_DESCRIPTION", "/");
    check("{", "INVALID_JSON_DESCRIPTION", "/");
    check("[]", SCHEMA, "/");
    check("[".repeat(MAX_DEFINITION_BYTES), "TOO_DEEPLY_NESTED", "/");
    check(with(valid(), json!({"Comment": "x".repeat(MAX_DEFINITION_BYTES)})), SCHEMA, "/");
    check(json!({"States": valid()["States"]}), SCHEMA, "/");
    check(with(valid(), json!({"StartAt": "B"})), TARGET, "/StartAt");
    check(r#"{"StartAt": "A", "StartAt": "A"}"#, SCHEMA, "/StartAt");
    check(r#"{"States": {"A": {}, "A": {}}}"#, "DUPLICATE_STATE_NAME", "/States/A");
    for (field, value) in
        [("Extra", json!(1)), ("Version", json!("2")), ("TimeoutSeconds", json!(0)), ("QueryLanguage", json!("SQL"))]
    {
        check(with(valid(), json!({field: value})), SCHEMA, &format!("/{field}"));
    }
}

#[test]
fn invalid_names_and_transitions_are_refused() {
    let (end, to) = (|| json!({"Type": "Succeed"}), |next| pass(json!({"Next": next})));
    let long = "é".repeat(81);
    check(machine(json!({"A": to("B")})), TARGET, "/States/A/Next");
    check(machine(json!({"A": end(), "B": end()})), TARGET, "/States/B");
    check(machine(json!({"A": to("A")})), "MISSING_END_STATE", "/States");
    check(machine(json!({&long: end()})), "INVALID_STATE_NAME", &format!("/States/{long}"));
    let outer = |branch| machine(json!({"A": parallel([branch], json!({"Next": "C"})), "C": end()}));
    check(outer(json!({"B": to("C")})), TARGET, "/States/A/Branches[0]/States/B/Next");
    check(outer(json!({"A": end()})), "DUPLICATE_STATE_NAME", "/States/A/Branches[0]/States/A");
}

#[test]
fn invalid_common_fields_are_refused() {
    let cases = [
        (json!({"Type": "Sleep", "Seconds": 1}), "/Type"),
        (json!({"End": false}), ""),
        (json!({"Next": "A", "End": true}), ""),
        (json!({"Comment": 1}), "/Comment"),
        (json!({"Retry": []}), "/Retry"),
        (json!({"ResultSelector": {}}), "/ResultSelector"),
        (json!({"InputPath": "a"}), "/InputPath"),
        (json!({"OutputPath": 1}), "/OutputPath"),
        (json!({"ResultPath": "$.a[*]"}), "/ResultPath"),
        (json!({"ResultPath": "$$.a"}), "/ResultPath"),
        (json!({"Parameters": {"a": {"b.$": "c"}}}), "/Parameters/a/b.$"),
        (json!({"Parameters": {"a.$": "States.MathAdd(1)"}}), "/Parameters/a.$"),
        (json!({"Output": 1}), "/Output"),
        (json!({"Assign": []}), "/Assign"),
        (json!({"Assign": {"states": 1}}), "/Assign/states"),
        (json!({"Assign": {"a.b": 1}}), "/Assign/a.b"),
        (jsonata(json!({"ResultPath": "$.a"})), "/ResultPath"),
        (jsonata(json!({"InputPath": "$"})), "/InputPath"),
        (jsonata(json!({"Result": 1})), "/Result"),
        (jsonata(json!({"Output": {"a": "{% 1 + %}"}})), "/Output/a"),
        (jsonata(json!({"Output": "{% $states.result %}"})), "/Output"),
        (jsonata(json!({"Assign": {"a.$": "$"}})), "/Assign/a.$"),
    ];
    check_fields(&pass(json!({})), &cases);
    let mixed = jsonata(machine(json!({"A": pass(json!({"QueryLanguage": "JSONPath"}))})));
    check(mixed, SCHEMA, "/States/A/QueryLanguage");
}

#[test]
fn invalid_task_fields_are_refused() {
    let retry = |fields| json!({"Retry": [with(json!({"ErrorEquals": ["E"]}), fields)]});
    let cases = [
        (json!({"Credentials": {"RoleArn": "arn:aws:iam::1:role/r"}}), "/Credentials"),
        (json!({"TimeoutSeconds": 0}), "/TimeoutSeconds"),
        (json!({"TimeoutSeconds": 1.5}), "/TimeoutSeconds"),
        (json!({"TimeoutSeconds": "{% 1 %}"}), "/TimeoutSeconds"),
        (json!({"TimeoutSeconds": 1, "TimeoutSecondsPath": "$.a"}), ""),
        (json!({"TimeoutSeconds": 5, "HeartbeatSeconds": 5}), "/HeartbeatSeconds"),
        (json!({"HeartbeatSecondsPath": "$..a"}), "/HeartbeatSecondsPath"),
        (json!({"Arguments": {}}), "/Arguments"),
        (jsonata(json!({"Parameters": {}})), "/Parameters"),
        (jsonata(json!({"Arguments": "{% $states.result %}"})), "/Arguments"),
        (jsonata(json!({"Output": "{% $states.errorOutput %}"})), "/Output"),
        (json!({"Retry": {}}), "/Retry"),
        (json!({"Retry": [{}]}), "/Retry[0]"),
        (json!({"Retry": [{"ErrorEquals": ["States.ALL"]}, {"ErrorEquals": ["E"]}]}), "/Retry[0]/ErrorEquals"),
        (retry(json!({"ErrorEquals": []})), "/Retry[0]/ErrorEquals"),
        (retry(json!({"ErrorEquals": ["States.ALL", "E"]})), "/Retry[0]/ErrorEquals"),
        (retry(json!({"ErrorEquals": ["States.All"]})), "/Retry[0]/ErrorEquals"),
        (retry(json!({"MaxAttempts": -1})), "/Retry[0]/MaxAttempts"),
        (retry(json!({"IntervalSeconds": 0})), "/Retry[0]/IntervalSeconds"),
        (retry(json!({"BackoffRate": 0.5})), "/Retry[0]/BackoffRate"),
        (retry(json!({"MaxDelaySeconds": 0})), "/Retry[0]/MaxDelaySeconds"),
        (retry(json!({"JitterStrategy": "HALF"})), "/Retry[0]/JitterStrategy"),
        (json!({"Catch": [{"ErrorEquals": ["E"]}]}), "/Catch[0]"),
        (json!({"Catch": [{"ErrorEquals": ["E"], "Next": "A", "OutputPath": "$"}]}), "/Catch[0]/OutputPath"),
    ];
    check_fields(&task(ECHO, json!({})), &cases);
    for arn in
        ["echo", "arn:aws:sqs:us-east-1:1:queue", "arn:aws:states:::sqs", "arn:aws:states:::sqs:sendMessage.wait"]
    {
        check(machine(json!({"A": task(arn, json!({}))})), "INVALID_RESOURCE", "/States/A/Resource");
    }
}

#[test]
fn invalid_fields_of_other_states_are_refused() {
    let inner = || json!({"B": {"Type": "Succeed"}});
    let config = json!({"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "EXPRESS"}});
    let cases = [
        (json!({"Type": "Wait"}), ""),
        (json!({"Type": "Wait", "Seconds": 1, "TimestampPath": "$.a"}), ""),
        (json!({"Type": "Wait", "Seconds": -1}), "/Seconds"),
        (json!({"Type": "Wait", "Timestamp": "tomorrow"}), "/Timestamp"),
        (json!({"Type": "Succeed", "End": true}), "/End"),
        (json!({"Type": "Succeed", "Assign": {}}), "/Assign"),
        (json!({"Type": "Fail", "Error": "E", "ErrorPath": "$.e"}), ""),
        (json!({"Type": "Fail", "InputPath": "$"}), "/InputPath"),
        (json!({"Type": "Task"}), ""),
        (json!({"Type": "Parallel", "Branches": []}), "/Branches"),
        (json!({"Type": "Map"}), ""),
        (
            json!({"Type": "Map", "ItemProcessor": with(machine(inner()), config)}),
            "/ItemProcessor/ProcessorConfig/Mode",
        ),
        (map(inner(), json!({"Iterator": machine(inner())})), ""),
        (map(inner(), json!({"MaxConcurrency": -1})), "/MaxConcurrency"),
        (map(inner(), json!({"Items": []})), "/Items"),
        (map(inner(), jsonata(json!({"Items": 1}))), "/Items"),
        (map(inner(), json!({"ItemReader": {}})), "/ItemReader"),
        (map(inner(), json!({"ItemBatcher": {}})), "/ItemBatcher"),
        (map(inner(), json!({"ResultWriter": {}})), "/ResultWriter"),
        (map(inner(), json!({"ToleratedFailureCount": 1})), "/ToleratedFailureCount"),
    ];
    check_fields(&json!({}), &cases);
}

#[test]
fn invalid_choice_rules_are_refused() {
    let rule = |fields| json!({"Choices": [with(fields, json!({"Next": "A"}))]});
    let test = json!({"Variable": "$.a", "IsNull": true});
    let cases = [
        (json!({"Choices": []}), "/Choices"),
        (json!({"Choices": [test]}), "/Choices[0]"),
        (with(rule(test.clone()), json!({"End": true})), "/End"),
        (rule(json!({"Variable": "$.a"})), "/Choices[0]"),
        (rule(json!({"IsNull": true})), "/Choices[0]"),
        (rule(with(test.clone(), json!({"IsString": true}))), "/Choices[0]"),
        (rule(with(test.clone(), json!({"BooleanLessThan": true}))), "/Choices[0]/BooleanLessThan"),
        (rule(with(test.clone(), json!({"Condition": true}))), "/Choices[0]/Condition"),
        (rule(json!({"Variable": "$.a", "NumericEquals": "1"})), "/Choices[0]/NumericEquals"),
        (rule(json!({"Variable": "$.a", "StringEqualsPath": "b"})), "/Choices[0]/StringEqualsPath"),
        (rule(json!({"Variable": "$.a", "StringMatches": "a\\"})), "/Choices[0]/StringMatches"),
        (rule(json!({"And": []})), "/Choices[0]/And"),
        (rule(json!({"Or": [{"Not": with(test, json!({"Next": "A"}))}]})), "/Choices[0]/Or[0]/Not/Next"),
        (jsonata(rule(json!({"Condition": "yes"}))), "/Choices[0]/Condition"),
        (jsonata(rule(json!({"Condition": true, "Variable": "$.a"}))), "/Choices[0]/Variable"),
    ];
    check_fields(&json!({"Type": "Choice"}), &cases);
}

#[test]
fn inner_scope_cannot_assign_an_outer_variable_but_siblings_can_share_a_name() {
    let assign = |name: &str| json!({name: pass(json!({"Assign": {"v": 1}}))});
    let states = json!({"A": parallel([assign("B"), assign("C")], json!({}))});
    assert_eq!(diagnostics(&machine(states).to_string()), []);
    let states = json!({"A": map(json!({"P": parallel([assign("B")], json!({}))}), json!({"Assign": {"v.$": "$"}}))});
    check(machine(states), "DUPLICATE_VARIABLE_NAME", "/States/A/ItemProcessor/States/P/Branches[0]/States/B/Assign/v");
}

#[test]
fn express_machine_refuses_tasks_that_wait() {
    for (resource, name) in [
        (ACTIVITY, "activities"),
        (CALLBACK, ".waitForTaskToken"),
        ("arn:aws:states:::states:startExecution.sync:2", ".sync:2"),
    ] {
        let text = machine(json!({"A": task(resource, json!({}))})).to_string();
        assert_eq!(diagnostics(&text), []);
        assert!(Definition::parse(&text, MachineType::Express).unwrap_err()[0].message.contains(name));
    }
}

#[test]
fn definition_lists_its_tasks_and_reports_jsonata() {
    let inner = task("arn:aws:states:::aws-sdk:dynamodb:query", json!({"Parameters": {"TableName.$": "$.t"}}));
    let states = json!({"A": jsonata(map(json!({"B": inner}), json!({"Items": [1]})))});
    let definition = Driver::start(states, json!({})).definition;
    let [found] = &definition.tasks().collect::<Vec<_>>()[..] else { panic!("expected one task") };
    let integration = Integration {
        service: "dynamodb".into(),
        action: "query".into(),
        is_sdk: true,
        pattern: Pattern::RequestResponse,
    };
    assert_eq!(
        (&*found.location, found.resource),
        ("/States/A/ItemProcessor/States/B", &Resource::Integration(integration))
    );
    assert_eq!(found.parameters, Some(&inner["Parameters"]));
    assert!(!definition.uses_jsonata());
    assert!(
        Driver::start(json!({"A": jsonata(pass(json!({"Output": "{% 1 %}"})))}), json!({})).definition.uses_jsonata()
    );
}

#[test]
fn deepest_and_longest_definitions_are_handled() {
    let fields = json!({"ItemSelector": {}, "ItemsPath": "$$.Execution.Input"});
    let nest = |inner, level| json!({format!("M{level}"): map(inner, fields.clone())});
    let deepest = (0..41).fold(json!({"F": {"Type": "Fail", "Error": "Boom"}}), nest);
    check(machine(nest(deepest.clone(), 41)), "TOO_DEEPLY_NESTED", "/");
    check_machine(deepest, json!([1]), Err("Boom"));

    let chain = |field: &str| -> Value {
        let states = (0..10_000).map(|index| (index.to_string(), pass(json!({field: (index + 1).to_string()}))));
        machine(with(states.collect(), json!({"10000": {"Type": "Succeed"}})))
    };
    assert_eq!(diagnostics(&chain("Next").to_string()), []);
    assert_eq!(diagnostics(&chain("N").to_string()).len(), 100);
}

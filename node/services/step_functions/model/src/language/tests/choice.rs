//! Choice rules.

use super::*;

/// `None` expects `States.Runtime`.
#[track_caller]
fn check(rule: Value, input: Value, expected: Option<bool>) {
    let states = json!({
        "A": {"Type": "Choice", "Choices": [with(rule, json!({"Next": "Yes"}))], "Default": "No"},
        "Yes": pass(json!({"Result": true})),
        "No": pass(json!({"Result": false})),
    });
    check_machine(states, input, expected.map(Value::from).ok_or("States.Runtime"));
}

#[test]
fn every_comparison_orders_its_type_and_is_false_for_other_types() {
    let times = ["2027-01-01T01:00:00+02:00", "2027-01-01T00:00:00Z", "2027-01-01T00:00:00.5Z"];
    let types = [("String", json!(["B", "a", "aa"])), ("Numeric", json!([-1, 2, 10.5])), ("Timestamp", json!(times))];
    let relations = [
        ("Equals", [false, true, false]),
        ("LessThan", [true, false, false]),
        ("GreaterThan", [false, false, true]),
        ("LessThanEquals", [true, true, false]),
        ("GreaterThanEquals", [false, true, true]),
    ];
    for (name, values) in types {
        for (relation, results) in relations {
            for (value, expected) in values.as_array().unwrap().iter().zip(results).chain([(&json!(true), false)]) {
                let input = json!({"v": value, "w": values[1]});
                check(
                    json!({"Variable": "$.v", format!("{name}{relation}"): values[1]}),
                    input.clone(),
                    Some(expected),
                );
                check(json!({"Variable": "$.v", format!("{name}{relation}Path"): "$.w"}), input, Some(expected));
            }
        }
    }
}

#[test]
fn other_operators_test_the_variable() {
    for (operator, operand, value, expected) in [
        ("NumericEquals", json!(1.0), json!(1), true),
        ("NumericEquals", json!(9_007_199_254_740_993_u64), json!(9_007_199_254_740_992_u64), false),
        ("BooleanEquals", json!(false), json!(false), true),
        ("BooleanEquals", json!(false), json!(0), false),
        ("BooleanEqualsPath", json!("$.v"), json!(true), true),
        ("IsNull", json!(true), json!(null), true),
        ("IsNull", json!(false), json!(0), true),
        ("IsPresent", json!(true), json!(null), true),
        ("IsPresent", json!(false), json!(null), false),
        ("IsNumeric", json!(true), json!("1"), false),
        ("IsString", json!(true), json!("1"), true),
        ("IsBoolean", json!(true), json!(false), true),
        ("IsTimestamp", json!(true), json!("2027-01-01T00:00:00Z"), true),
        ("IsTimestamp", json!(true), json!("2027-01-01 00:00:00Z"), false),
        ("IsTimestamp", json!(true), json!("2027-02-30T00:00:00Z"), false),
        ("StringMatches", json!("log-*.txt"), json!("log-é.txt"), true),
        ("StringMatches", json!("*a*b*"), json!("ba"), false),
        ("StringMatches", json!("a*a"), json!("a"), false),
        ("StringMatches", json!("**"), json!(""), true),
        ("StringMatches", json!("a\\*\\\\"), json!("a*\\"), true),
        ("StringMatches", json!("a\\*"), json!("ab"), false),
        ("StringMatches", json!("*"), json!(1), false),
    ] {
        check(json!({"Variable": "$.v", operator: operand}), json!({"v": value}), Some(expected));
    }
}

#[test]
fn missing_variable_fails_the_execution_unless_it_is_guarded() {
    let (present, equal) =
        (json!({"Variable": "$.v", "IsPresent": true}), json!({"Variable": "$.v", "NumericEquals": 1}));
    for (rule, expected) in [
        (equal.clone(), None),
        (json!({"Variable": "$.v", "IsNull": true}), None),
        (json!({"Variable": "$", "StringEqualsPath": "$.v"}), None),
        (json!({"Variable": "$unset", "IsPresent": false}), Some(true)),
        (json!({"And": [present, equal]}), Some(false)),
        (json!({"Or": [{"Not": present}, equal]}), Some(true)),
        (json!({"Or": [present, equal]}), None),
        (json!({"Or": [present, present]}), Some(false)),
        (json!({"And": [{"Not": present}]}), Some(true)),
    ] {
        check(rule, json!({}), expected);
    }
}

#[test]
fn choice_without_match_or_default_fails() {
    let choice = json!({"Type": "Choice", "Choices": [{"Variable": "$", "IsNull": true, "Next": "B"}]});
    check_machine(json!({"A": choice, "B": {"Type": "Succeed"}}), json!(1), Err("States.Runtime"));
}

#[test]
fn jsonata_choice_uses_output_and_assign_of_the_first_matching_rule() {
    let rule = |condition, name| json!({"Condition": condition, "Output": name, "Assign": {"v": name}, "Next": "B"});
    let choice = json!({
        "Type": "Choice", "Choices": [rule("{% $states.input = 1 %}", "one"), rule("{% $states.input %}", "two")],
        "Default": "B", "Output": "none", "Assign": {"v": "none"},
    });
    let states = json!({"A": jsonata(choice), "B": jsonata(pass(json!({"Output": "{% $states.input & $v %}"})))});
    check_machine(states.clone(), json!(1), Ok(json!("oneone")));
    check_machine(states.clone(), json!(true), Ok(json!("twotwo")));
    check_machine(states.clone(), json!(false), Ok(json!("nonenone")));
    check_machine(states, json!(2), Err("States.QueryEvaluationError"));
}

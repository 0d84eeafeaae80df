//! Table-driven tests of expressions. Each case gives an expression and the expected boolean, item or DynamoDB error
//! message. All cases share one set of placeholders.

mod condition;
mod fuzz;
mod key_condition;
mod legacy;
mod limits;
mod placeholders;
mod plans;
mod projection;
mod search_condition;
mod update;

use crate::Placeholders;
use stator_item::{Item, Value};
use std::collections::BTreeMap;

const VALUES: &str = r#"{
    ":zero": {"N": "0"}, ":one": {"N": "1"}, ":two": {"N": "2"}, ":five": {"N": "5"}, ":ten": {"N": "10"},
    ":huge": {"N": "9.9e125"}, ":tiny": {"N": "1e-100"},
    ":a": {"S": "a"}, ":b": {"S": "b"}, ":abc": {"S": "abc"}, ":empty": {"S": ""}, ":S": {"S": "S"}, ":SS": {"S": "SS"},
    ":bytes": {"B": "AQID"}, ":byte": {"B": "AQ=="}, ":true": {"BOOL": true}, ":null": {"NULL": true},
    ":list": {"L": [{"N": "1"}, {"S": "a"}]}, ":nothing": {"L": []}, ":map": {"M": {"x": {"N": "1"}}},
    ":ss": {"SS": ["b", "a"]}, ":ssb": {"SS": ["b"]}, ":ns": {"NS": ["1", "2"]}, ":bs": {"BS": ["AQ=="]}
}"#;

const NAMES: [(&str, &str); 5] =
    [("#name", "name"), ("#dot", "a.b"), ("#a", "a"), ("#x", "x"), ("#long_one", "an attribute with blanks")];

fn item(json: &str) -> Item {
    let json = serde_json::from_str(json).unwrap_or_else(|error| panic!("{error} in {json}"));
    stator_item::json::item_from_json(&json).unwrap_or_else(|error| panic!("{error:?} in {json:?}"))
}

fn json(item: &Item) -> String {
    let mut out = Vec::new();
    stator_item::json::write_item_json(item, &mut out);
    String::from_utf8(out).expect("JSON output is valid UTF-8")
}

fn names() -> BTreeMap<String, String> {
    NAMES.iter().map(|(placeholder, name)| (placeholder.to_string(), name.to_string())).collect()
}

fn values() -> BTreeMap<String, Value> {
    item(VALUES)
}

/// Calls `run` with the placeholders that all test cases share.
fn with_placeholders<T>(run: impl FnOnce(&Placeholders<'_>) -> T) -> T {
    let (names, values) = (names(), values());
    run(&Placeholders::new(&names, &values))
}

/// Runs a table of test cases, one `expression => expected result` per line. A line that ends with `\` continues on the
/// next line.
fn check_lines(table: &str, run: impl Fn(&str) -> String) {
    let table: String = table.split("\\\n").map(str::trim_start).collect();
    let mut failures = Vec::new();
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (text, expected) = line.split_once("=>").unwrap_or_else(|| panic!("the test case has no `=>`: {line}"));
        let (text, expected) = (text.trim(), expected.trim());
        let actual = run(text);
        if actual != expected {
            failures.push(format!("{text}\n    expected: {expected}\n    actual:   {actual}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

//! Tests attribute names in every part of a request: the length limits, and the ban on nested paths into key
//! attributes.

use super::{accepted, assert_invalid, format_error, run};
use serde_json::{Value as Json, json};

/// Returns a single-item request body with a valid table name and key, plus the members in `rest`.
fn keyed(rest: Json) -> String {
    let mut body = json!({"TableName": "music", "Key": {"artist": {"S": "a"}, "track": {"N": "1"}}});
    body.as_object_mut()
        .expect("the value should be a JSON object")
        .extend(rest.as_object().expect("the value should be a JSON object").clone());
    body.to_string()
}

fn item(rest: Json) -> Json {
    let mut item = json!({"artist": {"S": "a"}, "track": {"N": "1"}});
    item.as_object_mut()
        .expect("the value should be a JSON object")
        .extend(rest.as_object().expect("the value should be a JSON object").clone());
    item
}

/// Returns requests that use `name` in each position where an attribute name can appear.
fn requests(name: &str) -> Vec<(&'static str, String)> {
    let map = json!({"M": {name: {"S": "x"}}});
    let put = |item: &Json| json!({"TableName": "music", "Item": item});
    let (top, inside) = (item(json!({name: {"S": "x"}})), item(json!({"m": map})));
    let deep = item(json!({"l": {"L": [{"NULL": true}, {"M": {"a": map}}]}}));
    let condition = json!({name: {"ComparisonOperator": "NULL"}});
    let set = |names: Json, values: Json, text: &str| {
        json!({"UpdateExpression": text,
        "ExpressionAttributeNames": names, "ExpressionAttributeValues": values})
    };
    let value = || json!({":v": {"S": "x"}});
    let mut requests = vec![
        ("UpdateItem", keyed(json!({"UpdateExpression": "SET m = :v", "ExpressionAttributeValues": {":v": map}}))),
        ("UpdateItem", keyed(set(json!({"#n": name}), value(), "SET #n = :v"))),
        ("UpdateItem", keyed(set(json!({"#n": name}), value(), "SET m.#n = :v"))),
        ("UpdateItem", keyed(json!({"AttributeUpdates": {name: {"Value": {"N": "1"}}}}))),
        ("UpdateItem", keyed(json!({"AttributeUpdates": {"m": {"Value": map}}}))),
        ("DeleteItem", keyed(json!({"Expected": condition}))),
        ("GetItem", keyed(json!({"AttributesToGet": ["a", name]}))),
        ("GetItem", keyed(json!({"ProjectionExpression": "#n", "ExpressionAttributeNames": {"#n": name}}))),
        ("Scan", json!({"TableName": "music", "ScanFilter": condition}).to_string()),
        (
            "ExecuteStatement",
            json!({"Statement": "INSERT INTO music VALUE ?", "Parameters": [{"M": inside}]}).to_string(),
        ),
    ];
    for item in [&top, &inside, &deep] {
        requests.push(("PutItem", put(item).to_string()));
        let batch = json!({"RequestItems": {"music": [{"PutRequest": {"Item": item}}]}});
        requests.push(("BatchWriteItem", batch.to_string()));
        requests.push(("TransactWriteItems", json!({"TransactItems": [{"Put": put(item)}]}).to_string()));
    }
    requests
}

#[test]
fn empty_or_too_long_attribute_names_are_rejected() {
    for (operation, body) in requests("n").into_iter().chain(requests(&"n".repeat(65_535))) {
        accepted(operation, &body);
    }
    let too_long = "1 validation error detected: Attribute name is too large, must be less than 65536 bytes";
    for (name, text) in [(String::new(), "Empty attribute name"), ("n".repeat(65_536), too_long)] {
        for (operation, body) in requests(&name) {
            let error = format_error(run(operation, &body).expect_err(operation));
            assert!(error.starts_with("ValidationException: ") && error.ends_with(text), "{operation}: {error:.300}");
        }
    }
}

#[test]
fn partiql_statement_with_empty_attribute_name_is_rejected() {
    for statement in [
        "INSERT INTO music VALUE {'artist': 'a', 'track': 1, '': 1}",
        "INSERT INTO music VALUE {'artist': 'a', 'track': 1, 'm': [{'': 1}]}",
        "UPDATE music SET \"\" = 1 WHERE artist = 'a' AND track = 1",
        "UPDATE music SET m[''] = 1 WHERE artist = 'a' AND track = 1",
        "SELECT m.\"\" FROM music",
    ] {
        assert_invalid("ExecuteStatement", &json!({"Statement": statement}).to_string(), "Empty attribute name");
    }
}

#[test]
fn nested_path_into_a_key_attribute_is_rejected() {
    let one = json!({":v": {"N": "1"}});
    let update =
        |text: &str| ("UpdateItem", keyed(json!({"UpdateExpression": text, "ExpressionAttributeValues": one})));
    let get = |text: &str| ("GetItem", keyed(json!({"ProjectionExpression": text})));
    let scan = |name: &str, text: &str| ("Scan", json!({"TableName": "music", name: text}).to_string());
    let key = json!({"artist": {"S": "a"}, "track": {"N": "1"}});
    let batch = json!({"RequestItems": {"music": {"Keys": [key], "ProjectionExpression": "a, track.x"}}});
    for ((operation, body), kind) in [
        (update("SET title.x = :v"), "IndexKey: title"),
        (update("SET a = :v REMOVE cover[0]"), "IndexKey: cover"),
        (get("artist.x"), "Key: artist"),
        (get("a, title[0].x"), "IndexKey: title"),
        (scan("ProjectionExpression", "title.x"), "IndexKey: title"),
        (scan("FilterExpression", "attribute_exists(a) OR attribute_exists(artist.x)"), "Key: artist"),
        (("DeleteItem", keyed(json!({"ConditionExpression": "attribute_not_exists(track[0])"}))), "Key: track"),
        (("BatchGetItem", batch.to_string()), "Key: track"),
    ] {
        let text = "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: ";
        assert_invalid(operation, &body, &format!("{text}{kind}"));
    }
    for (operation, body) in [get("title, a.title, artist"), scan("FilterExpression", "attribute_exists(a.artist)")] {
        accepted(operation, &body);
    }
}

//! Tests the validation of transactions, with DynamoDB's error messages, and the partition commands they produce.

use super::{accepted, assert_invalid};
use crate::api::{
    ApiError,
    fuzz::table,
    operation::{ExecuteTransaction, Tables, TransactGetItems, TransactWriteItems, Transaction},
};
use serde_json::{Value as Json, json};
use stator_commands::{
    Command,
    items::GetReply,
    transactions::{CancellationReason, TransactionWrite},
};
use stator_item::{KeyType, row::item_encoding};
use std::sync::Arc;

const REPEATED: &str = "Transaction request cannot include multiple operations on one item";

fn key(track: u32) -> Json {
    json!({"artist": {"S": "a"}, "track": {"N": track.to_string()}})
}

fn put(track: u32) -> Json {
    json!({"Put": {"TableName": "music", "Item": key(track)}})
}

fn writes(items: &[Json]) -> String {
    json!({"TransactItems": items}).to_string()
}

#[test]
fn transaction_that_violates_api_model_constraints_is_rejected() {
    let hundred_and_one: Vec<Json> = (0..101).map(put).collect();
    let body = writes(&hundred_and_one);
    let message = super::run("TransactWriteItems", &body).expect_err("the request should exceed the limit").to_string();
    assert!(
        message.ends_with(
            "at 'transactItems' failed to satisfy constraint: Member must have length less than or equal to 100"
        ),
        "{message}"
    );
    assert_invalid(
        "TransactWriteItems",
        r#"{"TransactItems":[]}"#,
        "1 validation error detected: Value '[]' at 'transactItems' failed to satisfy constraint: \
         Member must have length greater than or equal to 1",
    );
    assert_invalid(
        "TransactWriteItems",
        r#"{}"#,
        "1 validation error detected: Value null at 'transactItems' failed to satisfy constraint: Member must not be \
         null",
    );
    assert_invalid(
        "TransactWriteItems",
        r#"{"TransactItems":[{"ConditionCheck":{"TableName":"music"}}]}"#,
        "2 validation errors detected: Value null at 'transactItems.1.member.conditionCheck.key' failed to satisfy \
         constraint: Member must not be null; Value null at \
         'transactItems.1.member.conditionCheck.conditionExpression' failed to satisfy constraint: Member must not be \
         null",
    );
    let token = |token: &str| json!({"TransactItems": [put(1)], "ClientRequestToken": token}).to_string();
    assert_invalid(
        "TransactWriteItems",
        &token(""),
        "1 validation error detected: Value '' at 'clientRequestToken' failed to satisfy constraint: \
         Member must have length greater than or equal to 1",
    );
    accepted("TransactWriteItems", &token(&"x".repeat(36)));
    assert_invalid(
        "TransactGetItems",
        r#"{"TransactItems":[{}]}"#,
        "1 validation error detected: Value null at 'transactItems.1.member.get' failed to satisfy constraint: \
         Member must not be null",
    );
}

#[test]
fn each_transaction_entry_needs_exactly_one_action_and_must_target_a_different_item() {
    assert_invalid(
        "TransactWriteItems",
        r#"{"TransactItems":[{}]}"#,
        "Invalid Request: TransactWriteRequest should contain Delete or Put or Update request",
    );
    let both = json!({"Put": put(1)["Put"], "Delete": {"TableName": "music", "Key": key(2)}});
    let text = "TransactItems can only contain one of Check, Put, Update or Delete";
    assert_invalid("TransactWriteItems", &writes(&[both]), text);
    let delete = json!({"Delete": {"TableName": "music", "Key": key(1)}});
    assert_invalid("TransactWriteItems", &writes(&[put(1), put(2), delete]), REPEATED);
    let get = json!({"Get": {"TableName": "music", "Key": key(1)}});
    assert_invalid("TransactGetItems", &writes(&[get.clone(), get]), REPEATED);
}

/// In a transaction, errors that can be detected without the table's schema are reported as in single-item requests.
#[test]
fn invalid_expressions_in_transactions_are_rejected_as_in_single_requests() {
    for (item, text) in [
        (
            json!({"Update": {"TableName": "music", "Key": key(1), "UpdateExpression": ""}}),
            "Invalid UpdateExpression: The expression can not be empty;",
        ),
        (
            json!({"Put": {"TableName": "music", "Item": key(1), "ExpressionAttributeValues": {":n": {"N": "1"}}}}),
            "ExpressionAttributeValues can only be specified when using expressions: ConditionExpression is null",
        ),
        (
            json!({"ConditionCheck": {"TableName": "music", "Key": key(1), "ConditionExpression": "#a = :n",
                "ExpressionAttributeNames": {"#a": "x", "#b": "y"}, "ExpressionAttributeValues": {":n": {"N": "1"}}}}),
            "Value provided in ExpressionAttributeNames unused in expressions: keys: {#b}",
        ),
    ] {
        assert_invalid("TransactWriteItems", &writes(&[put(9), item]), text);
    }
}

/// An item that does not match its table's schema cancels the transaction, with a cancellation reason for that item.
#[test]
fn item_that_does_not_match_the_table_schema_cancels_the_transaction() {
    let in_music = |action: &str, mut members: Json| {
        members["TableName"] = json!("music");
        json!({action: members})
    };
    let key_update =
        json!({"Key": key(1), "UpdateExpression": "SET track = :n", "ExpressionAttributeValues": {":n": {"N": "1"}}});
    let number_as_title = json!({"artist": {"S": "a"}, "track": {"N": "1"}, "title": {"N": "1"}});
    let mismatch = "The provided key element does not match the schema";
    for (operation, item, text) in [
        (
            "TransactWriteItems",
            in_music("Put", json!({"Item": {"artist": {"S": "a"}}})),
            "One or more parameter values were invalid: Missing the key track in the item",
        ),
        (
            "TransactWriteItems",
            in_music("Put", json!({"Item": number_as_title})),
            "One or more parameter values were invalid: Type mismatch for Index Key title Expected: S Actual: N \
             IndexName: by_title",
        ),
        ("TransactWriteItems", in_music("Delete", json!({"Key": {"artist": {"S": "a"}}})), mismatch),
        (
            "TransactWriteItems",
            in_music("Update", key_update),
            "One or more parameter values were invalid: Cannot update attribute track. This attribute is part of the \
             key",
        ),
        ("TransactGetItems", in_music("Get", json!({"Key": {"artist": {"S": "a"}}})), mismatch),
    ] {
        let valid = if operation == "TransactGetItems" { in_music("Get", json!({"Key": key(9)})) } else { put(9) };
        let refused = super::run(operation, &writes(&[valid.clone(), item.clone()]));
        let reasons = vec![None, Some(CancellationReason::Invalid(text.to_owned()))];
        assert_eq!(refused, Err(ApiError::TransactionCanceled(reasons)), "{item}");
        // Only the first invalid item gets a cancellation reason.
        let action = if operation == "TransactGetItems" { "Get" } else { "Delete" };
        let other = in_music(action, json!({"Key": {"artist": {"N": "1"}}}));
        let reasons = vec![Some(CancellationReason::Invalid(text.to_owned())), None, None];
        let refused = super::run(operation, &writes(&[item.clone(), other, valid.clone()]));
        assert_eq!(refused, Err(ApiError::TransactionCanceled(reasons)), "{item}");
        // A duplicate item rejects the whole request, and takes precedence over cancellation.
        assert_invalid(operation, &writes(&[item, valid.clone(), valid]), REPEATED);
    }
}

/// An empty or oversized key is invalid for any table, so it rejects the request. A key of the wrong type only cancels
/// the transaction.
#[test]
fn transaction_with_an_empty_or_oversized_key_is_rejected() {
    let empty = |kind: &str, name: &str| {
        format!(
            "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an \
             empty {kind} value. Key: {name}"
        )
    };
    let long = |what: &str| format!("One or more parameter values were invalid: {what}");
    let too_long = "x".repeat(2049);
    for (key_type, artist, track, text) in [
        (KeyType::String, json!({"S": ""}), json!({"S": "a"}), empty("string", "artist")),
        (KeyType::String, json!({"S": "a"}), json!({"S": ""}), empty("string", "track")),
        (KeyType::Binary, json!({"B": ""}), json!({"B": "YQ=="}), empty("binary", "artist")),
        (KeyType::Binary, json!({"B": "YQ=="}), json!({"B": ""}), empty("binary", "track")),
        (
            KeyType::String,
            json!({"S": too_long}),
            json!({"S": "a"}),
            long("Size of hashkey has exceeded the maximum size limit of2048 bytes"),
        ),
        (
            KeyType::String,
            json!({"S": "a"}),
            json!({"S": &too_long[..1025]}),
            long("Aggregated size of all range keys has exceeded the size limit of 1024 bytes"),
        ),
    ] {
        let mut table = table();
        table.key.hash.key_type = key_type;
        table.key.range.as_mut().expect("the table should have a sort key").key_type = key_type;
        let tables = Tables::from([(table.name.clone(), Arc::new(table))]);
        let key = json!({"artist": artist, "track": track});
        // An empty or oversized key rejects the request even if an earlier or later item would cancel the transaction.
        let mismatched = json!({"Delete": {"TableName": "music", "Key": {"artist": {"N": "1"}}}});
        let refusal = Err(ApiError::Validation(text));
        for item in [
            json!({"Put": {"TableName": "music", "Item": key}}),
            json!({"Delete": {"TableName": "music", "Key": key}}),
            json!({"Update": {"TableName": "music", "Key": key, "UpdateExpression": "REMOVE a"}}),
            json!({"ConditionCheck": {"TableName": "music", "Key": key, "ConditionExpression": "attribute_exists(a)"}}),
        ] {
            let body = writes(&[mismatched.clone(), item, mismatched.clone()]);
            let input = TransactWriteItems::parse(body.as_bytes()).expect("the request should parse");
            assert_eq!(input.writes(&tables).map(drop), refusal, "{body}");
        }
        let body = writes(&[json!({"Get": {"TableName": "music", "Key": key}})]);
        let input = TransactGetItems::parse(body.as_bytes()).expect("the request should parse");
        assert_eq!(input.gets(&tables).map(drop), refusal, "{body}");
    }
}

/// The 4 MB limit applies to the items and keys in the request, not to the stored items that the keys refer to.
#[test]
fn transaction_size_limit_counts_put_items_but_not_update_values() {
    let filler = "x".repeat(390_000);
    let many = |count: u32, write: &dyn Fn(u32) -> Json| writes(&(1..=count).map(write).collect::<Vec<_>>());
    let large = |track: u32| {
        let mut item = key(track);
        item["x"] = json!({"S": filler});
        json!({"Put": {"TableName": "music", "Item": item}})
    };
    let too_large = "The transaction's aggregate item size cannot exceed 4 MB";
    accepted("TransactWriteItems", &many(10, &large));
    assert_invalid("TransactWriteItems", &many(11, &large), too_large);
    let update = |track: u32| {
        json!({"Update": {"TableName": "music", "Key": key(track), "UpdateExpression": "SET x = :x",
            "ExpressionAttributeValues": {":x": {"S": filler}}}})
    };
    accepted("TransactWriteItems", &many(12, &update));
    accepted("TransactWriteItems", &many(100, &|track| json!({"Delete": {"TableName": "music", "Key": key(track)}})));
    let insert = |track: u32| {
        json!({"Statement": format!("INSERT INTO music VALUE {{'artist': 'a', 'track': {track}, 'x': ?}}"),
            "Parameters": [{"S": filler}]})
    };
    let inserts = |count: u32| json!({"TransactStatements": (1..=count).map(insert).collect::<Vec<_>>()}).to_string();
    accepted("ExecuteTransaction", &inserts(10));
    assert_invalid("ExecuteTransaction", &inserts(11), too_large);
}

#[test]
fn transactional_read_renders_an_empty_projection_like_a_missing_item() {
    let tables = Tables::from([("music".to_owned(), Arc::new(table()))]);
    let text = |text: &str| stator_item::Value::String(text.into());
    let got = |item: Option<stator_item::Item>| GetReply {
        item: item.map(|item| item_encoding(&item).into()),
        read_bytes: 9,
    };
    let get = json!({"Get": {"TableName": "music", "Key": key(1), "ProjectionExpression": "title"}});
    let input = TransactGetItems::parse(writes(&[get]).as_bytes()).expect("the request should be valid");
    let mut out = Vec::new();
    let titled = stator_item::Item::from([("title".to_owned(), text("t"))]);
    let items = [got(None), got(Some(stator_item::Item::new())), got(Some(titled.clone()))];
    input.render(&tables, &items, &mut out).expect("the response should render");
    let expected = r#"{"Responses":[{},{},{"Item":{"title":{"S":"t"}}}]}"#;
    assert_eq!(String::from_utf8_lossy(&out), expected);

    let select = |track: u32| format!("SELECT title FROM music WHERE artist = 'a' AND track = {track}");
    let body = statements(&[&select(1), &select(2), &select(3)]);
    let input = ExecuteTransaction::parse(body.as_bytes()).expect("the request should be valid");
    let Ok(Transaction::Reads(reads)) = input.transaction(&tables) else { panic!("expected a read transaction") };
    let untitled = stator_item::Item::from([("artist".to_owned(), text("a"))]);
    let mut out = Vec::new();
    input
        .render_read(&tables, &reads, &[got(None), got(Some(untitled)), got(Some(titled))], &mut out)
        .expect("the response should render");
    assert_eq!(String::from_utf8_lossy(&out), expected);
}

#[test]
fn retried_transaction_counts_as_the_same_request_regardless_of_attribute_order() {
    let request = |body: &str| match accepted("TransactWriteItems", body).remove(0) {
        Command::TransactOne(one) => {
            assert!(matches!(one.writes[..], [TransactionWrite::Put(_)]));
            one.request.expect("the transaction should have a request token").payload
        }
        other => panic!("{other:?}"),
    };
    let body = |item: &str, rest: &str| {
        format!(
            "{{\"ClientRequestToken\":\"t\",\"TransactItems\":[{{\"Put\":{{\"TableName\":\"music\",\
             \"Item\":{{{item}}}}}}}]{rest}}}"
        )
    };
    let (artist, track) = (r#""artist":{"S":"a"}"#, r#""track":{"N":"1"}"#);
    let first = request(&body(&format!("{artist},{track}"), ""));
    assert_eq!(request(&body(&format!("{track},{artist}"), r#","ReturnConsumedCapacity":"TOTAL""#)), first);
    assert_ne!(request(&body(&format!(r#"{artist},"track":{{"N":"2"}}"#), "")), first);
}

fn statements(texts: &[&str]) -> String {
    let statements: Vec<Json> = texts.iter().map(|text| json!({"Statement": text})).collect();
    json!({"TransactStatements": statements, "ClientRequestToken": "t"}).to_string()
}

#[test]
fn execute_transaction_translates_statements_to_writes_and_checks() {
    let body = statements(&[
        "INSERT INTO music VALUE {'artist': 'a', 'track': 1}",
        "UPDATE music SET title = 't' WHERE artist = 'a' AND track = 2 AND title = 'u'",
        "DELETE FROM music WHERE artist = 'a' AND track = 3",
        "EXISTS(SELECT * FROM music WHERE artist = 'a' AND track = 4 AND title = 't')",
    ]);
    let Command::TransactOne(one) = accepted("ExecuteTransaction", &body).remove(0) else {
        panic!("expected a write transaction")
    };
    assert!(matches!(
        &one.writes[..],
        [
            TransactionWrite::Put(_),
            TransactionWrite::Update(_),
            TransactionWrite::Delete(_),
            TransactionWrite::Check(_)
        ]
    ));
    let TransactionWrite::Check(check) = &one.writes[3] else { panic!("expected a condition check") };
    let condition = check.options.condition.as_ref().expect("EXISTS should have a condition");
    let item = |title: &str| {
        let text = |text: &str| stator_item::Value::String(text.into());
        stator_item::Item::from([("artist".to_owned(), text("a")), ("title".to_owned(), text(title))])
    };
    assert!(condition.evaluate(&item("t")) && !condition.evaluate(&item("u")));
    assert!(!condition.evaluate(&stator_item::Item::new()), "EXISTS must fail for a missing item");
}

#[test]
fn execute_transaction_accepts_single_item_reads_and_rejects_invalid_statements() {
    let read = |track: u32| format!("SELECT title FROM music WHERE artist = 'a' AND track = {track}");
    let (one, other) = (read(1), read(2));
    let Command::TransactGet(get) = accepted("ExecuteTransaction", &statements(&[&one, &other])).remove(0) else {
        panic!("expected a read transaction")
    };
    assert_eq!(get.gets.len(), 2);
    let delete = "DELETE FROM music WHERE artist = 'a' AND track = 3";
    let mixed = "ExecuteTransaction API does not support both read and write operations in the same request.";
    let many: Vec<String> = (0..101).map(read).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert!(super::run("ExecuteTransaction", &statements(&many)).is_err());
    for (texts, text) in [
        (vec![one.as_str(), delete], mixed),
        (vec![one.as_str(), one.as_str()], REPEATED),
        (
            vec!["DELETE FROM music WHERE artist = 'a' AND track = 3 RETURNING ALL OLD *"],
            "Validation failed in TransactStatements[0]: RETURNING is not supported in ExecuteTransaction",
        ),
        (
            vec![r#"SELECT * FROM "music"."by_title" WHERE artist = 'a' AND track = 3"#],
            "Validation failed in TransactStatements[0]: Select statements within ExecuteTransaction must specify the \
             primary key in the where clause.",
        ),
        (
            vec!["EXISTS(SELECT * FROM music WHERE artist = 'a' AND track = 4)", delete],
            "Validation failed in TransactStatements[0]: EXISTS() must contain a single item read with additional \
             condition",
        ),
        (
            vec![delete, "DELETE FROM"],
            "Validation failed in TransactStatements[1]: Statement wasn't well formed, can't be processed: Expected \
             identifier for simple path",
        ),
    ] {
        assert_invalid("ExecuteTransaction", &statements(&texts), text);
    }
}

//! Tests that every kind of write rejects an empty or oversized index key before it reaches a partition.

use super::{accepted, assert_invalid, run};
use crate::api::ApiError;
use serde_json::{Value as Json, json};

const EMPTY: &str = "The AttributeValue for a key attribute cannot contain an empty";

fn key() -> Json {
    json!({"artist": {"S": "a"}, "track": {"N": "1"}})
}

fn update(name: &str, value: &Json) -> Json {
    let (expression, values) = (format!("SET {name} = :v"), json!({":v": value}));
    json!({"TableName": "music", "Key": key(), "UpdateExpression": expression, "ExpressionAttributeValues": values})
}

/// Returns a transaction in which `write` follows an entry that would cancel it.
fn transaction(write: Json) -> String {
    let mismatched = json!({"Delete": {"TableName": "music", "Key": {"artist": {"N": "1"}}}});
    json!({"TransactItems": [mismatched, write]}).to_string()
}

#[test]
fn empty_or_oversized_index_key_rejects_a_transaction_like_a_single_write() {
    for (name, value, of_put, of_update) in [
        ("title", json!({"S": ""}), EMPTY, EMPTY),
        ("cover", json!({"B": ""}), EMPTY, EMPTY),
        ("title", json!({"S": "x".repeat(1_025)}), "size limit of 1024 bytes", "beyond allowed size limits"),
    ] {
        let mut put = json!({"TableName": "music", "Item": key()});
        put["Item"][name] = value.clone();
        for (action, body, expected) in [("Put", put, of_put), ("Update", update(name, &value), of_update)] {
            let outcome = run(&format!("{action}Item"), &body.to_string());
            let Err(ApiError::Validation(text)) = outcome else { panic!("{body}: {outcome:?}") };
            assert!(text.contains(expected), "{text}");
            assert_invalid("TransactWriteItems", &transaction(json!({action: body})), &text);
        }
    }
}

#[test]
fn update_of_another_attribute_or_with_the_wrong_type_is_left_to_the_partition() {
    for (name, value) in [("note", json!({"S": ""})), ("title", json!({"B": ""})), ("title", json!({"S": "x"}))] {
        accepted("UpdateItem", &update(name, &value).to_string());
        accepted("TransactWriteItems", &json!({"TransactItems": [{"Update": update(name, &value)}]}).to_string());
    }
}

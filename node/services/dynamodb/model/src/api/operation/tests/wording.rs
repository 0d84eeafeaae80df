//! Tests how the message for the same error differs between operations.

use super::assert_invalid;
use serde_json::{Value as Json, json};

const DETECTED: &str = "1 validation error detected: ";
const NOT_A_NUMBER: &str = "The parameter cannot be converted to a numeric value";
const COLLECTION: &str = "One or more parameter values were invalid: Input collection";

/// Returns invalid attribute values, each with the two variants (older and newer) of DynamoDB's error message for it.
fn wrong_values() -> Vec<(Json, String, String)> {
    let both = |value: Json, text: &str| (value, text.to_owned(), text.to_owned());
    vec![
        both(json!({"N": "x"}), &format!("{NOT_A_NUMBER}: x")),
        (json!({"N": ""}), NOT_A_NUMBER.into(), format!("{NOT_A_NUMBER}: ")),
        (
            json!({"L": [{"SS": ["b", "a", "b"]}]}),
            format!("{COLLECTION} [b, a, b] contains duplicates."),
            format!(r#"{COLLECTION} ["a", "b", "b"] contains duplicates."#),
        ),
        (
            json!({"M": {"x": {"BS": ["/w==", "AA==", "/w=="]}}}),
            format!("{COLLECTION} [/w==, AA==, /w==]of type BS contains duplicates."),
            format!(r#"{COLLECTION} ["AA==","/w==","/w=="]of type BS contains duplicates."#),
        ),
        (
            json!({"NS": ["1", "1.0"]}),
            "Input collection contains duplicates".into(),
            format!("{COLLECTION} contains duplicates."),
        ),
        both(
            json!({"NULL": false}),
            "One or more parameter values were invalid: Null attribute value types must have the value of true",
        ),
        both(json!({}), "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes"),
    ]
}

fn with(more: Json) -> Json {
    let mut members = json!({"TableName": "music"});
    members.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    members
}

#[test]
fn error_message_for_invalid_attribute_value_depends_on_operation_and_request_field() {
    let key = json!({"artist": {"S": "a"}, "track": {"N": "1"}});
    for (value, older, newer) in wrong_values() {
        let attribute = json!({"artist": {"S": "a"}, "track": {"N": "1"}, "x": value});
        let legacy = json!({"x": {"ComparisonOperator": "EQ", "AttributeValueList": [value]}});
        let conditions = json!({"artist": {"ComparisonOperator": "EQ", "AttributeValueList": [value]}});
        let condition = json!({"ConditionExpression": "x = :v", "ExpressionAttributeValues": {":v": value}});
        let mut conditional = with(json!({"Key": key}));
        conditional.as_object_mut().expect("an object").extend(condition.as_object().expect("an object").clone());
        let detected = format!("{DETECTED}{newer}");
        let with_placeholder = format!("ExpressionAttributeValues contains invalid value: {older} for key :v");
        let filter = json!({"FilterExpression": "x = :v", "ExpressionAttributeValues": {":v": value}});
        for (operation, body, text) in [
            ("PutItem", with(json!({"Item": attribute})), &detected),
            ("PutItem", with(json!({"Item": key, "Expected": {"x": {"Value": value}}})), &detected),
            ("UpdateItem", with(json!({"Key": attribute})), &detected),
            ("UpdateItem", with(json!({"Key": key, "AttributeUpdates": {"x": {"Value": value}}})), &detected),
            ("UpdateItem", conditional.clone(), &detected),
            ("DeleteItem", conditional.clone(), &detected),
            ("DeleteItem", with(json!({"Key": key, "Expected": legacy})), &detected),
            ("GetItem", with(json!({"Key": attribute})), &newer),
            ("BatchGetItem", json!({"RequestItems": {"music": {"Keys": [attribute]}}}), &newer),
            ("Query", with(filter.clone()), &newer),
            ("Query", with(json!({"KeyConditions": conditions})), &newer),
            ("Scan", with(filter), &with_placeholder),
            ("Scan", with(json!({"ScanFilter": legacy})), &older),
            ("BatchWriteItem", json!({"RequestItems": {"music": [{"PutRequest": {"Item": attribute}}]}}), &older),
            ("TransactGetItems", json!({"TransactItems": [{"Get": with(json!({"Key": attribute}))}]}), &older),
            ("TransactWriteItems", json!({"TransactItems": [{"Put": with(json!({"Item": attribute}))}]}), &older),
            ("TransactWriteItems", json!({"TransactItems": [{"Delete": conditional}]}), &with_placeholder),
        ] {
            assert_invalid(operation, &body.to_string(), text);
        }
    }
}

#[test]
fn error_message_for_invalid_expression_depends_on_operation() {
    let key = json!({"artist": {"S": "a"}, "track": {"N": "1"}});
    let names = "ExpressionAttributeNames can only be specified when using expressions";
    let values = "ExpressionAttributeValues can only be specified when using expressions";
    let syntax = r#"Syntax error; token: "<EOF>", near: "=""#;
    let given = json!({":v": {"S": "a"}});
    for operation in ["PutItem", "UpdateItem", "DeleteItem"] {
        let item = if operation == "PutItem" { "Item" } else { "Key" };
        for (mut members, text) in [
            (json!({"ExpressionAttributeValues": given}), values.to_owned()),
            (json!({"ExpressionAttributeNames": {"#n": "a"}}), names.into()),
            (json!({"ConditionExpression": "x ="}), format!("Invalid ConditionExpression: {syntax}")),
            (
                json!({"ConditionExpression": "x = :w"}),
                "Invalid ConditionExpression: An expression attribute value used in expression is not defined; \
                 attribute value: :w"
                    .into(),
            ),
            (
                json!({"ConditionExpression": "attribute_exists(x)", "ExpressionAttributeValues": given}),
                "Value provided in ExpressionAttributeValues unused in expressions: keys: {:v}".into(),
            ),
            (
                json!({"ConditionExpression": "attribute_exists(x)", "ExpressionAttributeNames": {}}),
                "ExpressionAttributeNames must not be empty".into(),
            ),
        ] {
            members[item] = key.clone();
            assert_invalid(operation, &with(members).to_string(), &format!("{DETECTED}{text}"));
        }
    }
    for (operation, members, text) in [
        ("Query", json!({"KeyConditionExpression": "x ="}), format!("Invalid KeyConditionExpression: {syntax}")),
        ("Scan", json!({"FilterExpression": "x ="}), format!("Invalid FilterExpression: {syntax}")),
        ("Scan", json!({"ExpressionAttributeValues": given}), format!("{values}: FilterExpression is null")),
        ("GetItem", json!({"Key": key, "ExpressionAttributeNames": {"#n": "a"}}), names.to_owned()),
    ] {
        assert_invalid(operation, &with(members).to_string(), &text);
    }
}

/// UpdateItem reports an invalid `ReturnValues` without naming the field, and omits all other validation errors.
#[test]
fn update_item_with_invalid_return_values_omits_other_validation_errors() {
    assert_invalid(
        "UpdateItem",
        r#"{"TableName":"x","ReturnValues":"NEW","ReturnConsumedCapacity":"ALL"}"#,
        "1 validation error detected: Failed to satisfy constraint: Member must satisfy enum value set: [ALL_OLD, \
         UPDATED_OLD, ALL_NEW, UPDATED_NEW, NONE]",
    );
}

//! Tests which error is reported when a request has several. The order is: types, model constraints, parameter
//! combinations, semantic checks.

use super::assert_rejected;

#[test]
fn request_with_two_errors_reports_the_one_from_the_earlier_validation_stage() {
    let key = r#""Key":{"artist":{"S":"a"},"track":{"N":"1"}}"#;
    for (operation, body, expected) in [
        ("GetItem", r#"{"TableName":"","Key":7}"#.to_owned(), "SerializationException: Unexpected field type"),
        (
            "DeleteItem",
            format!(r#"{{"TableName":"music",{key},"Expected":{{}},"ReturnValues":"x"}}"#),
            "ValidationException: 1 validation error detected: Value 'x' at 'returnValues' failed to satisfy \
             constraint: Member must satisfy enum value set: [ALL_NEW, UPDATED_OLD, ALL_OLD, NONE, UPDATED_NEW]",
        ),
        (
            "DeleteItem",
            format!(
                r#"{{"TableName":"music",{key},"Expected":{{}},"ConditionExpression":"x","ReturnValues":"ALL_NEW"}}"#
            ),
            "ValidationException: 1 validation error detected: Can not use both expression and non-expression \
             parameters in the same request: Non-expression parameters: {Expected} Expression parameters: \
             {ConditionExpression}",
        ),
        (
            "DeleteItem",
            format!(r#"{{"TableName":"music",{key},"ExpressionAttributeNames":{{}},"ReturnValues":"ALL_NEW"}}"#),
            "ValidationException: 1 validation error detected: ExpressionAttributeNames can only be specified when \
             using expressions",
        ),
        (
            "PutItem",
            r#"{"TableName":"nothing","Item":{"a":{"N":"x"}},"ReturnValues":"ALL_NEW"}"#.to_owned(),
            "ValidationException: 1 validation error detected: The parameter cannot be converted to a numeric value: x",
        ),
        (
            "PutItem",
            r#"{"TableName":"nothing","Item":{"a":{"N":"1"}},"ReturnValues":"ALL_NEW"}"#.to_owned(),
            "ValidationException: 1 validation error detected: ReturnValues can only be ALL_OLD or NONE",
        ),
        (
            "PutItem",
            r#"{"TableName":"nothing","Item":{"a":{"N":"1"}}}"#.to_owned(),
            "ResourceNotFoundException: Requested resource not found",
        ),
    ] {
        assert_rejected(operation, &body, expected);
    }
}

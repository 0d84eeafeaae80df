use super::{bulk::*, *};
use serde_json::{Value, json};

fn import() -> Value {
    let parameters = json!({
        "TableName": "music", "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "a", "AttributeType": "S"}],
    });
    json!({"ClientToken": "t", "S3BucketSource": {"S3Bucket": "lake"}, "InputFormat": "CSV",
        "TableCreationParameters": parameters})
}

fn puts() -> Value {
    json!({
        "ClientToken": "t", "TableName": "music", "InputS3Configuration": {"S3Bucket": "lake", "InputFormat": "ION"},
        "OutputS3Configuration": {"S3Bucket": "lake", "OutputType": ["ERROR"]},
    })
}

/// Returns the request body with the member at the slash-separated `path` set to `value`.
fn with(mut request: Value, path: &str, value: Value) -> Vec<u8> {
    *path.split('/').fold(&mut request, |json, name| &mut json[name]) = value;
    request.to_string().into_bytes()
}

#[track_caller]
fn assert_validation_error<T: std::fmt::Debug>(parsed: Result<T, ApiError>, part: &str) {
    assert!(matches!(&parsed, Err(ApiError::Validation(text)) if text.contains(part)), "{parsed:?}");
}

#[test]
fn import_table_ignores_request_fields_that_only_create_table_accepts() {
    let plain = ImportTable::parse(import().to_string().as_bytes()).expect("the base request should be valid");
    for name in ["LocalSecondaryIndexes", "StreamSpecification", "Tags", "ResourcePolicy"] {
        let parsed =
            ImportTable::parse(&with(import(), &format!("TableCreationParameters/{name}"), json!(7))).expect(name);
        assert_eq!((&parsed.spec, &parsed.request.settings), (&plain.spec, &plain.request.settings));
    }
}

#[test]
fn invalid_import_requests_fail_validation() {
    for (path, value, part) in [
        ("ClientToken", Value::Null, "clientToken"),
        ("ClientToken", json!("t".repeat(70_000)), "64 KB"),
        ("S3BucketSource/S3Bucket", json!("../up"), "s3Bucket"),
        ("InputFormatOptions/Csv/Delimiter", json!("x"), "delimiter"),
        ("InputFormatOptions/Csv/HeaderList", json!(["a", "a"]), "twice"),
        ("TableCreationParameters/BillingMode", Value::Null, "must both be specified when BillingMode is PROVISIONED"),
    ] {
        assert_validation_error(ImportTable::parse(&with(import(), path, value)), part);
    }
    assert_validation_error(
        DescribeImport::parse(br#"{"ImportArn":"arn:aws:dynamodb:us-east-1:1:table/music"}"#),
        "Invalid Import ARN",
    );
    assert_validation_error(ListImports::parse(&with(json!({}), "NextToken", json!("f".repeat(112)))), "NextToken");
}

#[test]
fn invalid_bulk_operation_requests_fail_validation() {
    for (path, value, part) in [
        ("ClientToken", Value::Null, "clientToken"),
        ("InputS3Configuration/InputFormat", json!("CSV"), "inputFormat"),
        ("InputS3Configuration/S3KeyPrefix", json!("ab"), "s3KeyPrefix"),
        ("OutputS3Configuration/S3Bucket", Value::Null, "s3Bucket"),
        ("OutputS3Configuration/OutputType", json!([]), "outputType"),
        ("OutputS3Configuration/S3SseKmsKeyId", json!("key"), "KMS"),
        ("MaxWriteRequestUnits", json!(1_023), "1024"),
    ] {
        assert_validation_error(StartBulkPutItems::parse(&with(puts(), path, value)), part);
    }
    assert_validation_error(
        BulkReference::parse(br#"{"BulkOperationArn":"arn:aws:dynamodb:us-east-1:1:table/music"}"#),
        "ARN",
    );
}

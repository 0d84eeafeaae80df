use super::*;
use crate::{
    api::fuzz::parse_any,
    state::export::{ExportState, Exports},
};
use serde_json::{Value as Json, json};
use stator_aws::ErrorResponse;

const TABLE: &str = "arn:aws:dynamodb:us-east-1:000000000000:table/music";

fn body(members: Json) -> Vec<u8> {
    let mut body = json!({"TableArn": TABLE, "S3Bucket": "lake"});
    members.as_object().unwrap().iter().for_each(|(name, value)| body[name] = value.clone());
    body.to_string().into_bytes()
}

fn refusal(operation: &str, members: Json) -> String {
    let wire = ErrorResponse::from(parse_any(&format!("DynamoDB_20120810.{operation}"), &body(members)).unwrap_err());
    assert_eq!(wire.short_name(), "ValidationException");
    wire.message.unwrap()
}

#[test]
fn invalid_export_requests_fail_validation() {
    let period = json!({"ExportFromTime": 1});
    let incremental =
        |period: &Json| json!({"ExportType": "INCREMENTAL_EXPORT", "IncrementalExportSpecification": period});
    let table = stator_dynamodb_model::api::fuzz::table();
    let filter = |key: &str, condition: Option<&str>, value: Json| {
        json!({"FilterSpecification": {
            "KeyConditionExpression": key, "FilterExpression": condition,
            "ExpressionAttributeNames": {"#k": table.key.hash.name}, "ExpressionAttributeValues": {":v": value},
        }})
    };
    for (members, expected) in [
        (json!({"TableArn": "music"}), "tableArn is not a valid ARN"),
        (json!({"TableArn": format!("{TABLE}/index/by_title")}), "Invalid Request: Table ARN is invalid."),
        (json!({"S3Bucket": "../lake"}), "at 's3Bucket' failed to satisfy constraint"),
        (json!({"S3BucketOwner": "1"}), "pattern: [0-9]{12}"),
        (json!({"ClientToken": "a$"}), "at 'clientToken' failed"),
        (json!({"ClientToken": "a".repeat(70_000)}), "at most 64 KB"),
        (json!({"ExportFormat": "PARQUET"}), "[DYNAMODB_JSON, ION]"),
        (json!({"S3SseKmsKeyId": "k"}), "KMS Key Id is not supported for this encryption type"),
        (json!({"IncrementalExportSpecification": period}), "Export Type expected to be Incremental Export"),
        (
            json!({"ExportType": "FULL_EXPORT", "IncrementalExportSpecification": period}),
            "is Full Export , Incremental",
        ),
        (incremental(&Json::Null), "Incremental Export Specification expected"),
        (incremental(&json!({})), "ExportFromTime must be provided"),
        (incremental(&json!({"ExportFromTime": 1, "ExportViewType": "NEW_IMAGES"})), "enum value set"),
        (json!({"FilterSpecification": {}}), "The specification can not be empty"),
        (json!({"FilterSpecification": {"FilterExpression": "a ="}}), "Invalid FilterExpression"),
        (filter("#k = :v", None, json!({"BOOL": true})), "does not match schema type"),
        (filter("#k > :v", None, json!({"S": "a"})), "key condition not supported"),
        (filter("#k = :v", Some("#k = :v"), json!({"S": "a"})), "only contain non-primary key attributes"),
    ] {
        let text = refusal("ExportTableToPointInTime", members);
        assert!(text.contains(expected), "{text}");
    }
    for arn in [TABLE.to_owned(), format!("{TABLE}/export/1-a"), format!("{TABLE}/export/+1792884000001-0000000a")] {
        assert_eq!(refusal("DescribeExport", json!({"ExportArn": arn})), "Invalid Export ARN");
    }
    assert!(refusal("ListExports", json!({"NextToken": "x"})).contains("NextToken"));
}

#[test]
fn export_from_time_is_not_rounded_up_if_the_earliest_restorable_time_has_advanced() {
    let period = json!({"ExportFromTime": 7.0, "ExportToTime": 1_000});
    let members = json!({"ExportType": "INCREMENTAL_EXPORT", "IncrementalExportSpecification": period});
    let mut input = ExportTable::parse(&body(members)).unwrap();
    input.fit_into_window(7_500, true);
    assert_eq!(input.request.incremental.map(|incremental| incremental.from_ms), Some(7_000));
}

#[test]
fn export_time_under_a_second_too_early_is_rounded_up_to_the_earliest_restorable_time() {
    let times = |members: Json| {
        let mut input = ExportTable::parse(&body(members)).unwrap();
        input.fit_into_window(7_500, false);
        (input.request.incremental.map(|incremental| incremental.from_ms), input.request.time_ms)
    };
    assert_eq!(times(json!({})), (None, None));
    for (requested_s, effective_ms) in [(6.875, 6_875), (7.0, 7_500), (7.75, 7_750), (8.0, 8_000)] {
        assert_eq!(times(json!({"ExportTime": requested_s})), (None, Some(effective_ms)));
        let period = json!({"ExportFromTime": requested_s, "ExportToTime": 1_000});
        let incremental = json!({"ExportType": "INCREMENTAL_EXPORT", "IncrementalExportSpecification": period});
        assert_eq!(times(incremental), (Some(effective_ms), Some(1_000_000)));
    }
}

#[test]
fn export_description_omits_options_that_were_not_requested() {
    let filter = json!({"FilterExpression": "#a = :a", "ExpressionAttributeNames": {"#a": "a"},
        "ExpressionAttributeValues": {":a": {"N": "1"}}});
    let change = ExportTable::parse(&body(json!({"FilterSpecification": filter}))).unwrap().change(10, 0);
    let Some(ExportChange::Start { request, number, .. }) = change.get::<Exports>().cloned() else { panic!() };
    let table = stator_dynamodb_model::api::fuzz::table();
    let export = Export {
        id: JobId { created_ms: 1_500, number },
        request,
        table: table.id,
        table_created_ms: table.created_ms,
        key: table.key.clone(),
        time_ms: 1_500,
        chains: Vec::new(),
        partitions: 1,
        state: ExportState::Data(Default::default()),
        files: Vec::new(),
        items: 0,
        read_bytes: 0,
    };
    let (owner, mut out) = (Owner { region: "us-east-1".into(), account_id: "000000000000".into() }, Vec::new());
    render_export(&export, &owner, &mut out);
    let expected = json!({
        "ClientToken": "00000000-0000-4000-8000-00000000000a", "DestinationType": "S3", "ExportFormat": "DYNAMODB_JSON",
        "ExportArn": format!("{TABLE}/export/00000000001500-0000000a"), "ExportStatus": "IN_PROGRESS",
        "ExportTime": 1.5,
        "FilterSpecification": filter, "S3Bucket": "lake", "S3SseAlgorithm": "AES256", "StartTime": 1.5,
        "TableArn": TABLE,
        "TableId": owner.table_uuid("music", table.id, table.created_ms),
    });
    assert_eq!(serde_json::from_slice::<Json>(&out).unwrap(), json!({"ExportDescription": expected}));
}

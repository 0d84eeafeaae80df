//! Tests the table spec that a restore derives from its source, and the validation of backup requests.

use super::{ListBackups, RestoreToPointInTime};
use crate::api::{BackupError, ContinuousBackups};
use serde_json::{Value as Json, json};
use stator_aws::ErrorResponse;
use stator_catalog::{BillingSpec, OnDemandThroughput, TableSpec, Throughput};
use stator_dynamodb_model::api::ApiError;

/// Returns a RestoreTableToPointInTime request body that includes the JSON fields in `changes`.
fn restore(changes: Json) -> String {
    let mut body = json!({"SourceTableName": "music", "TargetTableName": "again", "UseLatestRestorableTime": true});
    for (name, value) in changes.as_object().expect("the changes should be a JSON object") {
        body[name] = value.clone();
    }
    body.to_string()
}

fn text(error: ApiError) -> String {
    let wire = ErrorResponse::from(error);
    format!("{}: {}", wire.short_name(), wire.message.unwrap_or_default())
}

/// Returns the table spec for restoring an on-demand table, with `changes` applied to the request.
fn spec(changes: Json) -> Result<TableSpec, String> {
    let body = restore(changes);
    RestoreToPointInTime::parse(body.as_bytes())
        .and_then(|input| input.overrides.spec(&stator_dynamodb_model::api::fuzz::table()))
        .map_err(text)
}

#[test]
fn restore_validates_source_time_and_overrides() {
    let units = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 2});
    let provisioned = json!({"BillingModeOverride": "PROVISIONED", "ProvisionedThroughputOverride": units});
    let throughput = Throughput { read_units: 1, write_units: 2 };
    assert_eq!(spec(provisioned).map(|spec| spec.billing), Ok(BillingSpec::Provisioned { throughput }));
    let capped = spec(json!({"OnDemandThroughputOverride": {"MaxReadRequestUnits": 5}})).map(|spec| spec.billing);
    let caps = OnDemandThroughput { read_units_max: Some(5), write_units_max: None };
    assert_eq!(capped, Ok(BillingSpec::OnDemand { throughput: Some(caps) }));
    let keys = json!([{"AttributeName": "a", "KeyType": "HASH"}, {"AttributeName": "b", "KeyType": "RANGE"}]);
    let invented = json!({"IndexName": "new", "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}});
    for (changes, expected) in [
        (json!({"SourceTableArn": "music"}), "Must provide exactly one of"),
        (json!({"SourceTableName": null}), "The parameter 'TableName' is required"),
        (json!({"RestoreDateTime": 1}), "Both RestoreDateTime and UseLatestRestorableTime"),
        (json!({"UseLatestRestorableTime": false}), "Either one of RestoreDateTime or UseLatestRestorableTime"),
        (json!({"BillingModeOverride": "PROVISIONED"}), "Must override ProvisionedThroughput"),
        (json!({"ProvisionedThroughputOverride": units}), "Cannot override ProvisionedThroughput"),
        (json!({"LocalSecondaryIndexOverride": [invented]}), "Index new does not match"),
        (json!({"GlobalSecondaryIndexOverride": [invented]}), "Index new does not match"),
    ] {
        let refused = spec(changes.clone()).expect_err(&changes.to_string());
        assert!(refused.starts_with("ValidationException") && refused.contains(expected), "{refused}");
    }
}

#[test]
fn restore_accepts_the_earliest_restorable_time_rounded_down_to_seconds() {
    let restore_time = |seconds: f64| {
        let body = restore(json!({"UseLatestRestorableTime": null, "RestoreDateTime": seconds}));
        RestoreToPointInTime::parse(body.as_bytes())
            .and_then(|input| input.restore_time_ms(10_400, 20_000))
            .ok()
            .flatten()
    };
    assert_eq!(
        [9.999, 10.0, 10.5, 20.0, 20.001].map(restore_time),
        [None, Some(10_400), Some(10_500), Some(20_000), None]
    );
}

#[test]
fn invalid_recovery_period_or_backup_time_range_is_rejected() {
    let update = |specification: Json| {
        let body = json!({"TableName": "music", "PointInTimeRecoverySpecification": specification}).to_string();
        ContinuousBackups::parse_update(body.as_bytes()).ok().and_then(|input| input.days)
    };
    assert_eq!(update(json!({"PointInTimeRecoveryEnabled": true})), Some(Some(35)));
    assert_eq!(update(json!({"PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 1})), Some(Some(1)));
    assert_eq!(update(json!({"PointInTimeRecoveryEnabled": false})), Some(None));
    assert_eq!(update(json!({"PointInTimeRecoveryEnabled": false, "RecoveryPeriodInDays": 1})), None);
    assert_eq!(update(json!({"PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 36})), None);
    assert!(ListBackups::parse(br#"{"TimeRangeLowerBound": 2, "TimeRangeUpperBound": 2}"#).is_ok());
    assert!(ListBackups::parse(br#"{"TimeRangeLowerBound": 3, "TimeRangeUpperBound": 2}"#).is_err());
}

#[test]
fn missing_table_is_rendered_as_table_not_found_exception() {
    let wire = ErrorResponse::from(ApiError::from(BackupError::TableNotFound("why".to_owned())));
    let expected = br#"{"__type":"com.amazonaws.dynamodb.v20120810#TableNotFoundException","message":"why"}"#;
    assert_eq!((wire.status, wire.json()), (400, expected.to_vec()));
}

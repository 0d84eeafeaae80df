use crate::{
    api::{generated::*, *},
    state::DeliveryStream,
};
use stator_aws::model::{Input, ToJson};

/// 2018-08-27 22:30:05 UTC.
const TIME_MS: u64 = 1_535_409_005_000;

/// Creates a delivery stream whose destination has these members in addition to the required ones.
fn create(members: &str) -> Result<DeliveryStream, String> {
    let required = r#""RoleARN": "arn:aws:iam::000000000000:role/r", "BucketARN": "arn:aws:s3:::bucket""#;
    let body =
        format!(r#"{{"DeliveryStreamName": "s", "ExtendedS3DestinationConfiguration": {{{members}{required}}}}}"#);
    let input = CreateDeliveryStreamInput::parse(body.as_bytes()).map_err(|error| error.to_string())?;
    stream_of(input, &Owner::new("r", "1"), 1, 0).map_err(|error| error.message.unwrap_or_default())
}

fn prefix(text: &str) -> String {
    format!(r#""Prefix": "{text}", "ErrorOutputPrefix": "errors/","#)
}

#[test]
fn key_has_the_evaluated_prefix_and_the_suffix_of_aws() {
    let suffix = "s-1-2018-08-27-22-30-05-UUID";
    for (members, expected) in [
        (String::new(), format!("2018/08/27/22/{suffix}")),
        (prefix("a"), format!("a2018/08/27/22/{suffix}")),
        (prefix("!{firehose:random-string}/"), format!("00000000abc/2018/08/27/22/{suffix}")),
        (prefix("d=!{timestamp:yy-M-dd'T'HH''mm}/!{timestamp:DDD}_"), format!("d=18-8-27T22'30/239_{suffix}")),
        (r#""CompressionFormat": "GZIP", "FileExtension": "","#.into(), format!("2018/08/27/22/{suffix}.gz")),
        (r#""CompressionFormat": "GZIP", "FileExtension": ".z","#.into(), format!("2018/08/27/22/{suffix}.z")),
        (r#""CustomTimeZone": "Asia/Tokyo","#.into(), "2018/08/28/07/s-1-2018-08-28-07-30-05-UUID".into()),
    ] {
        let expected = expected.replace("UUID", &stator_item::Uuid::random(0xabc).to_string());
        assert_eq!(object_key(&create(&members).unwrap(), TIME_MS, &|| 0xabc), Ok(expected));
    }
}

#[test]
fn invalid_or_unsupported_setting_is_refused_by_name() {
    let processor = |text: &str| format!(r#""ProcessingConfiguration": {{"Enabled": true, "Processors": [{text}]}},"#);
    let delimiter = r#"{"Type": "AppendDelimiterToRecord",
        "Parameters": [{"ParameterName": "Delimiter", "ParameterValue": ","}]}"#;
    for (members, expected) in [
        (prefix("!{timestamp:YYYY}"), "YYYY"),
        (prefix("!{timestamp:MMM}"), "MMM"),
        (prefix("!{timestamp:'a}"), "single quote"),
        (prefix("!{timestamp:yyyy"), "closing brace"),
        (prefix("!{firehose:error-output-type}"), "error-output-type"),
        (prefix("!{partitionKeyFromQuery:id}"), "Dynamic partitioning"),
        (prefix("a/!{timestamp:..}/b"), "\"..\""),
        (prefix("/a"), "slash"),
        (prefix(&"a".repeat(500)), "512"),
        (prefix(&format!("{}/", "a".repeat(256))), "255"),
        (prefix(&format!("!{{timestamp:yyyy}}/{}", "a".repeat(200))), "255"),
        (prefix("a\\u0000b"), "control characters"),
        (r#""Prefix": "!{timestamp:yyyy}","#.into(), "ErrorOutputPrefix"),
        (r#""CustomTimeZone": "Mars","#.into(), "Mars"),
        (r#""CompressionFormat": "Snappy","#.into(), "Snappy"),
        (r#""S3BackupMode": "Enabled","#.into(), "S3BackupMode"),
        (r#""CloudWatchLoggingOptions": {"Enabled": true},"#.into(), "CloudWatchLoggingOptions"),
        (r#""DataFormatConversionConfiguration": {},"#.into(), "DataFormatConversionConfiguration"),
        (r#""DynamicPartitioningConfiguration": {"Enabled": true},"#.into(), "DynamicPartitioningConfiguration"),
        (r#""EncryptionConfiguration": {"KMSEncryptionConfig": {"AWSKMSKeyARN": "k"}},"#.into(), "KMSEncryptionConfig"),
        (processor(r#"{"Type": "Lambda"}"#), "Lambda"),
        (processor(delimiter), "Delimiter"),
    ] {
        let error = create(&members).expect_err(&members);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn update_with_the_description_changes_nothing_and_a_partial_one_keeps_the_other_settings() {
    let disabled = r#""ProcessingConfiguration": {"Enabled": false, "Processors": [{"Type": "Lambda"}]},
        "DynamicPartitioningConfiguration": {"Enabled": false}, "Prefix": "p/", "CompressionFormat": "GZIP",
        "CloudWatchLoggingOptions": {"Enabled": false, "LogGroupName": "g"},"#;
    let old = create(disabled).unwrap();
    let update = |json: &str| {
        let ids = format!(r#""CurrentDeliveryStreamVersionId": "1", "DestinationId": "{DESTINATION_ID}""#);
        let body = format!(r#"{{"DeliveryStreamName": "s", {ids}, "ExtendedS3DestinationUpdate": {json}}}"#);
        updated_destination(&old, Input::parse(body.as_bytes()).unwrap()).unwrap().destination
    };
    let described =
        describe(&Owner::new("r", "1"), &old, None).destinations[0].extended_s3_destination_description.to_json();
    assert_eq!(update(str::from_utf8(&described).unwrap()), old.destination);
    let mut expected = old.destination.clone();
    expected.prefix = Some(String::new());
    assert_eq!(update(r#"{"Prefix": ""}"#), expected);
}

//! Lists the settings of the source table that a migration does not copy.

use crate::{
    Client, Table,
    description::{DEFAULT_WARM_UNITS, Description, list},
};
use serde_json::{Value, json};

/// Returns one line for each setting that the source has, or may have, and that the operator has to apply by hand.
pub async fn not_copied<C: Client>(table: &Table<C>, source: &Description, target: &Description) -> Vec<String> {
    let mut lines = in_description(source);
    lines.extend(source.missing_indexes(target).iter().map(|name| format!("the index {name}")));

    let (by_name, by_arn) = (json!({ "TableName": table.name }), json!({ "ResourceArn": source.arn() }));
    for (setting, operation, request) in [
        ("time to live", "DescribeTimeToLive", &by_name),
        ("point-in-time recovery", "DescribeContinuousBackups", &by_name),
        ("tags", "ListTagsOfResource", &by_arn),
        ("the resource policy", "GetResourcePolicy", &by_arn),
        ("Contributor Insights", "DescribeContributorInsights", &by_name),
        ("Kinesis destinations", "DescribeKinesisStreamingDestination", &by_name),
    ] {
        match table.attempt(operation, request).await {
            Ok(response) => lines.extend(details(&response).map(|details| format!("{setting}{details}"))),
            Err(error) if error.code == "PolicyNotFoundException" => {}
            Err(_) => lines.push(format!("{setting}, if any ({operation} failed)")),
        }
    }
    lines.push("event source mappings, auto scaling, alarms and IAM policies, if any".to_owned());
    lines
}

/// Returns the text that follows a setting's name, or `None` if the response shows that the setting is off.
fn details(response: &Value) -> Option<String> {
    if let Some(attribute) = ttl_attribute(response) {
        return Some(format!(" (attribute {attribute})"));
    }
    let recovery = &response["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
    let is_on = recovery["PointInTimeRecoveryStatus"] == "ENABLED"
        || list(&response["Tags"]).next().is_some()
        || response["Policy"].is_string()
        || response["ContributorInsightsStatus"] == "ENABLED"
        || list(&response["KinesisDataStreamDestinations"]).any(|of| of["DestinationStatus"] == "ACTIVE");
    is_on.then(String::new)
}

/// Returns the attribute in a DescribeTimeToLive response, if time to live is on.
pub fn ttl_attribute(response: &Value) -> Option<&str> {
    let ttl = &response["TimeToLiveDescription"];
    let is_on = matches!(ttl["TimeToLiveStatus"].as_str(), Some("ENABLED" | "ENABLING"));
    is_on.then(|| ttl["AttributeName"].as_str().unwrap_or_default())
}

fn in_description(source: &Description) -> Vec<String> {
    let table = &source.table;
    let exceeds = |setting: &str, member: &str, limit: u64| table[setting][member].as_u64() > Some(limit);
    let view_type = table["StreamSpecification"]["StreamViewType"].as_str().unwrap_or_default();
    let regions: Vec<&str> = list(&table["Replicas"]).filter_map(|replica| replica["RegionName"].as_str()).collect();
    let has_maximum = ["MaxReadRequestUnits", "MaxWriteRequestUnits"].map(|of| exceeds("OnDemandThroughput", of, 0));
    let is_warm = exceeds("WarmThroughput", "ReadUnitsPerSecond", DEFAULT_WARM_UNITS[0])
        || exceeds("WarmThroughput", "WriteUnitsPerSecond", DEFAULT_WARM_UNITS[1]);
    let settings = [
        (source.stream_arn().is_some(), format!("the stream ({view_type})")),
        (!regions.is_empty(), format!("replicas ({})", regions.join(", "))),
        (table["SSEDescription"].is_object(), "encryption with a KMS key".to_owned()),
        (table["DeletionProtectionEnabled"] == true, "deletion protection".to_owned()),
        (has_maximum.contains(&true), "maximum on-demand throughput".to_owned()),
        (is_warm, "warm throughput".to_owned()),
    ];
    settings.into_iter().filter_map(|(is_on, line)| is_on.then_some(line)).collect()
}

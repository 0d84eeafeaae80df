//! Builds an audit event's `requestParameters` from an allowlist of request fields that hold no secrets or item values.
//! Function code, environment variables, event filters, log search patterns and PartiQL statements are never logged.

use super::items::Accesses;
use crate::gateway::Gateway;
use http::request;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value, json};
use stator_audit::{STATOR, truncate_text};
use std::fmt;

/// For request bodies above this size, only string fields are logged, and they are truncated.
const UNTRUNCATED_BYTES_MAX: usize = 64 << 10;

/// The request fields that may be logged, as space-separated names in lower camel case.
struct Allowlist {
    strings: &'static str,
    others: &'static str,
}

const MANAGEMENT: Allowlist = Allowlist {
    strings: "backupArn backupName sourceTableArn sourceTableName targetTableName billingModeOverride \
        importArn bulkOperationArn inputFormat inputCompressionType performanceTier \
        tableName indexName globalTableName resourceArn resourceARN streamArn billingMode tableClass policy resourcePolicy \
        contributorInsightsAction resourceId scalableDimension policyName functionName functionVersion name role runtime handler \
        eventSourceArn startingPosition statementId action principal sourceArn recursiveLoop logGroupName logGroupIdentifier \
        logStreamName clusterName parameterGroupName subnetGroupName resourceName iamRoleArn tableArn exportArn \
        exportFormat exportType s3Bucket s3BucketOwner s3Prefix s3SseAlgorithm s3SseKmsKeyId",
    others: "restoreDateTime useLatestRestorableTime exportTime incrementalExportSpecification \
        s3BucketSource tableCreationParameters inputS3Configuration outputS3Configuration maxWriteRequestUnits \
        keySchema attributeDefinitions provisionedThroughput onDemandThroughput localSecondaryIndexes globalSecondaryIndexes \
        globalSecondaryIndexUpdates vectorIndexes vectorIndexUpdates streamSpecification replicaUpdates deletionProtectionEnabled \
        timeToLiveSpecification pointInTimeRecoverySpecification confirmRemoveSelfResourceAccess tags tagKeys minCapacity maxCapacity \
        targetTrackingScalingPolicyConfiguration timeout memorySize publish enabled batchSize destinationConfig \
        reservedConcurrentExecutions retentionInDays replicationFactor newReplicationFactor parameterNameValues",
};

/// Request fields that are logged for item operations. Expressions are safe to log, because they contain placeholders
/// instead of values.
const ITEMS: Allowlist = Allowlist {
    strings: "indexName select returnValues returnConsumedCapacity conditionExpression updateExpression keyConditionExpression \
        filterExpression projectionExpression",
    others: "expressionAttributeNames consistentRead limit",
};

pub(super) fn for_management_event(
    gateway: &Gateway,
    (service, operation): (&str, &str),
    head: &request::Parts,
    body: &[u8],
) -> Value {
    if let Some(administrator) = gateway.administrator.as_ref().filter(|_| service == STATOR) {
        return administrator.parameters(operation, body);
    }
    let mut logged = members(body, &MANAGEMENT);
    // Lambda passes some parameters in the URL path and query string.
    if let Some(routed) = stator_lambda_api::route(head.method.as_str(), head.uri.path()) {
        logged.extend(routed.members.iter().map(|(name, value)| (lower(name), truncate_text(value).into())));
        let query = stator_lambda_api::query(head.uri.query().unwrap_or_default());
        let qualifier = query.iter().find(|(name, _)| name == "Qualifier");
        logged.extend(qualifier.map(|(name, value)| (lower(name), truncate_text(value).into())));
    }
    logged.into()
}

/// Returns the audit parameters of an item operation. `body` is `Some` only if the request was valid.
pub(super) fn for_data_event(accesses: &Accesses, body: Option<&[u8]>) -> Value {
    let mut logged = members(body.unwrap_or_default(), &ITEMS);
    if accesses.tables.len() == 1 {
        logged.insert("tableName".to_owned(), json!(accesses.tables.first()));
    }
    match accesses.items.as_slice() {
        [] => {}
        [Value::Object(one)] => logged.extend(one.clone()),
        several => drop(logged.insert("requestItems".to_owned(), several.into())),
    }
    logged.into()
}

fn members(body: &[u8], allowlist: &Allowlist) -> Map<String, Value> {
    let mut found = Map::new();
    let reader = MemberVisitor { allowlist, is_whole: body.len() <= UNTRUNCATED_BYTES_MAX, found: &mut found };
    // If the body is not valid JSON, log the request fields that were parsed before the error.
    let _ = serde_json::Deserializer::from_slice(body).deserialize_map(reader);
    found
}

/// A visitor that collects allowlisted request fields. Skips all others without buffering them, because they can be
/// megabytes long.
struct MemberVisitor<'a> {
    allowlist: &'a Allowlist,
    is_whole: bool,
    found: &'a mut Map<String, Value>,
}

impl<'de> Visitor<'de> for MemberVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        if !self.is_whole {
            self.found.insert("truncated".to_owned(), true.into());
        }
        while let Some(given) = members.next_key::<String>()? {
            let name = lower(&given);
            // Only the Logs API uses lower camel case. A request field in the wrong case is ignored by its service, so
            // it must not be logged in place of the real one.
            let is_member = (name == given) == (name.starts_with("log") || name == "retentionInDays");
            let is_listed = |names: &str| is_member && names.split(' ').any(|allowed| allowed == name);
            if self.is_whole && (is_listed(self.allowlist.strings) || is_listed(self.allowlist.others)) {
                self.found.insert(name, members.next_value()?);
            } else if is_listed(self.allowlist.strings) {
                self.found.insert(name, members.next_value::<Option<String>>()?.as_deref().map(truncate_text).into());
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// Lowercases the first character of a request field's name, as CloudTrail does.
fn lower(name: &str) -> String {
    let mut name = name.to_owned();
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    name
}

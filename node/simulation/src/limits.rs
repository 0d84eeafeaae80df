//! Limits tables to less throughput than their clients request while faults are injected. Every workload assumes that a
//! throttled request had no effect, even if an earlier attempt of that request was lost.

use crate::{client::retry_until_ok, cluster::Cluster};
use serde_json::json;
use stator_dynamodb_model::api::Operation;

/// The value that means "no limit" in UpdateTable's `OnDemandThroughput`.
const UNLIMITED: i64 = -1;

/// Limits the table to `units` read units and `units` write units per second. Also enables Contributor Insights, which
/// counts accessed and throttled keys.
pub async fn limit_throughput(cluster: &Cluster, table: &str, units: u64) -> Result<(), String> {
    set_limits(cluster, table, units as i64).await?;
    let count = json!({"TableName": table, "ContributorInsightsAction": "ENABLE"});
    retry_until_ok(cluster, Operation::UpdateContributorInsights, count).await.map(drop)
}

/// Removes the table's throughput limit, so that the final reads are not throttled.
pub async fn remove_limit(cluster: &Cluster, table: &str) -> Result<(), String> {
    set_limits(cluster, table, UNLIMITED).await
}

async fn set_limits(cluster: &Cluster, table: &str, units: i64) -> Result<(), String> {
    let limits = json!({"MaxReadRequestUnits": units, "MaxWriteRequestUnits": units});
    retry_until_ok(cluster, Operation::UpdateTable, json!({"TableName": table, "OnDemandThroughput": limits}))
        .await
        .map(drop)
}

//! Tables with less capacity than their clients ask for, while the cluster is broken. Every workload takes a request that was throttled for
//! one that had no effect, also if an earlier attempt of it was lost.

use crate::{client::done, cluster::Cluster};
use serde_json::json;
use stator_api::Operation;

/// What UpdateTable takes for no limit.
const UNLIMITED: i64 = -1;

/// Holds the table to so many units a second, of reads and of writes, and has its keys counted, also those that are refused.
pub async fn limit(cluster: &Cluster, table: &str, units: u64) -> Result<(), String> {
    set(cluster, table, units as i64).await?;
    let count = json!({"TableName": table, "ContributorInsightsAction": "ENABLE"});
    done(cluster, Operation::UpdateContributorInsights, count).await.map(drop)
}

/// So that the last reads come through.
pub async fn lift(cluster: &Cluster, table: &str) -> Result<(), String> {
    set(cluster, table, UNLIMITED).await
}

async fn set(cluster: &Cluster, table: &str, units: i64) -> Result<(), String> {
    let limits = json!({"MaxReadRequestUnits": units, "MaxWriteRequestUnits": units});
    done(cluster, Operation::UpdateTable, json!({"TableName": table, "OnDemandThroughput": limits})).await.map(drop)
}

//! The rules of `stator faults` that delay the background work of a global table.

use crate::{
    regions::{NAMES, run_with},
    scenarios::{ScenarioResult, api_client::number},
};
use serde_json::{Value as Json, json};
use stator_dynamodb_model::api::Operation;
use stator_proto::faults::Rule;
use std::time::Duration;
use tokio::time::sleep;

const LIFETIME_MS: u64 = 30_000;

/// A write must reach neither the lagging index nor the paused region at first, and both once the rules have expired.
pub(crate) fn delayed_consumers(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        let count = async |region: usize, index: Option<&str>, is_enough: fn(u64) -> bool| {
            let mut scan = json!({"TableName": "table", "FilterExpression": "v = :v"});
            scan["ExpressionAttributeValues"] = json!({":v": number(7)});
            index.into_iter().for_each(|index| scan["IndexName"] = index.into());
            let accept = |_, response: &Json| response["Count"].as_u64().filter(|count| is_enough(*count));
            regions.retry_until(region, (Operation::Scan, scan), accept).await
        };
        regions.create_global_table().await?;
        regions.add_index(0).await?;
        count(0, Some("by-value"), |_| true).await?;
        let rule = |kind: &str| Rule { kind: kind.to_owned(), lifetime_ms: Some(LIFETIME_MS), ..Rule::default() };
        let lag = Rule { delay_ms: Some(LIFETIME_MS), ..rule("index-lag") };
        let pause = Rule { region: NAMES[1].to_owned(), ..rule("paused-replication") };
        regions.clusters[0].restart_with_fault_rules(vec![lag, pause]).await?;

        regions.put(0, "late", number(7)).await?;
        regions.await_value([2], "late", number(7)).await?;
        sleep(Duration::from_secs(2)).await;
        let early = (count(0, Some("by-value"), |_| true).await?, count(1, None, |_| true).await?);
        if early != (0, 0) {
            return Err(format!("despite the rules, the index and the paused region have {early:?} new items"));
        }
        sleep(Duration::from_millis(LIFETIME_MS)).await;
        count(0, Some("by-value"), |count| count == 1).await?;
        regions.await_value([1], "late", number(7)).await
    })
}

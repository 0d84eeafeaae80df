//! `stator insights TABLE`: shows the most accessed and most throttled keys.

use super::connection::{call_failed, connect_any};
use crate::{args::AnyTarget, output};
use serde_json::json;
use stator_cluster::admin::text;
use stator_proto::admin::{HotPartitionKey, InsightsReply, InsightsRequest, contributor::List};
use stator_server::error::ServerError;

const LISTS: [(List, &str); 4] = [
    (List::AccessedPartitionKeys, "most accessed partition keys"),
    (List::AccessedItems, "most accessed items"),
    (List::ThrottledPartitionKeys, "most throttled partition keys"),
    (List::ThrottledItems, "most throttled items"),
];

pub async fn run(
    target: AnyTarget,
    table: String,
    index: Option<String>,
    top: u64,
    is_json: bool,
) -> Result<(), ServerError> {
    let request = InsightsRequest { table, index: index.unwrap_or_default(), limit: top };
    let reply = connect_any(&target).await?.insights(request).await.map_err(call_failed)?.into_inner();
    if is_json {
        output::line(&as_json(&reply));
    } else {
        print(&reply);
    }
    Ok(())
}

/// Returns the keys in the given Contributor Insights ranking, each with its request count and the maximum error of
/// that count.
fn keys(reply: &InsightsReply, list: List) -> Vec<(&str, u64, u64)> {
    let of_list = reply.contributors.iter().filter(|found| found.list() == list);
    of_list.map(|found| (found.key.as_str(), found.requests, found.max_overcount)).collect()
}

fn print(reply: &InsightsReply) {
    for node in &reply.unresponsive_nodes {
        output::line(&format!("WARNING: node {node} does not answer, so its request counts are missing"));
    }
    if !reply.hot_keys.is_empty() {
        output::line("hot partition keys, whose load no split can divide: spread their items over more keys");
        let row = |hot: &HotPartitionKey| {
            let key = if hot.key.is_empty() { "(enable Contributor Insights to see it)" } else { &hot.key };
            vec![hot.partition.to_string(), text::count(hot.load), key.to_owned()]
        };
        output::table(&["PARTITION", "LOAD", "KEY"], reply.hot_keys.iter().map(row).collect());
        if reply.contributors.is_empty() {
            return;
        }
        output::line("");
    }
    output::line("request counts for the current and the previous hour");
    for (list, title) in LISTS {
        let keys = keys(reply, list);
        if keys.is_empty() {
            continue;
        }
        output::line("");
        output::line(title);
        let row = |(key, requests, max_overcount): (&str, u64, u64)| {
            vec![text::count(requests.saturating_sub(max_overcount)), text::count(requests), key.to_owned()]
        };
        output::table(&["AT LEAST", "AT MOST", "KEY"], keys.into_iter().map(row).collect());
    }
}

fn as_json(reply: &InsightsReply) -> String {
    let lists = LISTS.map(|(list, _)| {
        let keys = keys(reply, list).into_iter().map(|(key, requests, max_overcount)| {
            let key: serde_json::Value = serde_json::from_str(key).unwrap_or_else(|_| key.into());
            json!({"key": key, "requests": requests, "max_overcount": max_overcount})
        });
        (list.as_str_name().to_lowercase(), keys.collect::<serde_json::Value>())
    });
    let mut output: serde_json::Map<String, serde_json::Value> = lists.into_iter().collect();
    output.insert("unresponsive_nodes".to_owned(), json!(reply.unresponsive_nodes));
    let hot_keys = reply.hot_keys.iter().map(|hot| {
        let key: serde_json::Value = serde_json::from_str(&hot.key).unwrap_or_default();
        json!({"key": key, "partition": hot.partition, "load": hot.load})
    });
    output.insert("hot_keys".to_owned(), hot_keys.collect());
    serde_json::Value::from(output).to_string()
}

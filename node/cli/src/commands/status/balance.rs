//! The cluster's balance, and the splits, merges and moves in progress, as `stator status` prints them.

use crate::output;
use serde_json::{Value, json};
use stator_cluster::admin::{Size, text};
use stator_proto::admin::{Balance, NodeBalance, PartitionChange, partition_change::Kind};

/// Maximum number of splits, merges and moves in the text output.
const LISTED_CHANGES_MAX: usize = 20;

pub(super) fn print(balance: &Balance) {
    // A single node is always balanced.
    if balance.nodes.len() > 1 {
        let heads = ["BALANCE", "SIZE", "OF MEAN", "LOAD", "OF MEAN", "CPU", "DISK FREE"];
        super::section(&heads, balance.nodes.iter().map(|node| node_row(node, &balance.nodes)).collect());
    }
    if let Some(until_ms) = balance.hold_until_ms {
        output::line(&format!(
            "on hold until {}: dead nodes are not replaced and nothing is balanced",
            text::date(until_ms)
        ));
    }
    let listed = balance.changes.iter().take(LISTED_CHANGES_MAX);
    super::section(&["IN PROGRESS", "TABLE", "PARTITIONS", "DETAILS"], listed.map(change_row).collect());
    if let Some(more @ 1..) = balance.changes.len().checked_sub(LISTED_CHANGES_MAX) {
        output::line(&format!("and {more} more, which --json lists"));
    }
}

fn node_row(node: &NodeBalance, all: &[NodeBalance]) -> Vec<String> {
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let of_mean = |measure: fn(&NodeBalance) -> u64| {
        let living = || all.iter().filter(|node| !node.presumed_lost);
        let total: u128 = living().map(|node| u128::from(measure(node))).sum();
        let percent = (100 * u128::from(measure(node)) * living().count() as u128 + total / 2).checked_div(total);
        or_unknown(percent.map(|percent| format!("{percent} %")))
    };
    vec![
        format!("node {}{}", node.id, if node.presumed_lost { " (presumed lost)" } else { "" }),
        Size(node.bytes).to_string(),
        of_mean(|node| node.bytes),
        text::count(node.load),
        of_mean(|node| node.load),
        or_unknown(node.cpu_percent.map(|percent| format!("{percent} %"))),
        or_unknown(node.disk_free_bytes.map(|bytes| Size(bytes).to_string())),
    ]
}

fn change_row(change: &PartitionChange) -> Vec<String> {
    let list = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let clause = |words: &str, ids: &[u64]| (!ids.is_empty()).then(|| format!("{words} {}", list(ids)));
    let copied = format!("({} of {} copied)", Size(change.bytes_done), Size(change.bytes_total));
    let details = [
        clause("into", &change.successors),
        clause("from node", &change.from_nodes),
        clause("to node", &change.to_nodes),
        Some(copied).filter(|_| change.bytes_total > 0),
    ];
    let table = match (change.table.as_str(), change.partitions.as_slice()) {
        (_, [0]) => "(catalog)",
        ("", _) => "(deleted)",
        (table, _) => table,
    };
    let details: Vec<String> = details.into_iter().flatten().collect();
    vec![kind_name(change.kind()), table.to_owned(), list(&change.partitions), details.join(" ")]
}

fn kind_name(kind: Kind) -> String {
    kind.as_str_name().to_lowercase()
}

pub(super) fn as_json(balance: &Balance) -> Value {
    let nodes = balance.nodes.iter().map(|node| {
        json!({
            "id": node.id, "bytes": node.bytes, "load": node.load, "cpu_percent": node.cpu_percent,
            "disk_free_bytes": node.disk_free_bytes, "presumed_lost": node.presumed_lost,
        })
    });
    let changes = balance.changes.iter().map(|change| {
        json!({
            "kind": kind_name(change.kind()), "table": change.table, "partitions": change.partitions,
            "successors": change.successors, "from_nodes": change.from_nodes, "to_nodes": change.to_nodes,
            "bytes_done": change.bytes_done, "bytes_total": change.bytes_total,
        })
    });
    json!({
        "nodes": nodes.collect::<Value>(), "changes": changes.collect::<Value>(),
        "hold_until_ms": balance.hold_until_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balance_shows_shares_of_the_mean_and_each_change_in_progress() {
        let node = |id, bytes| NodeBalance { id, bytes, ..NodeBalance::default() };
        let change = |kind: Kind, partition| PartitionChange {
            kind: kind.into(),
            table: "orders".into(),
            partitions: vec![partition],
            ..PartitionChange::default()
        };
        let split = PartitionChange { successors: vec![8, 9], ..change(Kind::Split, 5) };
        let moved = PartitionChange { from_nodes: vec![1], to_nodes: vec![2], ..change(Kind::Move, 0) };
        let balance =
            Balance { nodes: vec![node(1, 30), node(2, 10)], changes: vec![split, moved], hold_until_ms: None };
        let printed = output::capture(|| print(&balance)).split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in ["150 % 0 - - -", "split orders 5 into 8, 9", "move (catalog) 0 from node 1 to node 2"] {
            assert!(printed.contains(expected), "{printed}");
        }
    }
}

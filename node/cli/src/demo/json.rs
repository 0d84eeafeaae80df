//! The output of `stator demo --json`, whose fields are listed in docs/guides/demo.md. Times are seconds since the
//! demo's shop workload started.

use super::{board::Board, check::Findings, faults::Fault};
use serde_json::{Value, json};

/// Returns the demo's current state as one JSON line, and drains the new events and replication timings.
pub fn snapshot(board: &mut Board) -> String {
    let at = board.now().as_secs_f64();
    let events: Value = board.events.drain(..).map(|(_, event)| event).collect();
    let regions = board.regions.iter_mut().map(|region| {
        let nodes = region
            .nodes
            .iter()
            .map(|node| json!({"fault": node.fault.map(Fault::name), "leads": node.leads, "replicas": node.replicas}));
        let deliveries = region
            .replication
            .deliveries
            .drain(..)
            .map(|(written, read)| json!([written.as_secs_f64(), read.as_secs_f64()]));
        json!({
            "name": region.name,
            "health": region.health_status.as_ref().map(|health_status| health_status.health.name()),
            "nodes": nodes.collect::<Value>(),
            "orders": region.total.orders,
            "errors": region.total.errors,
            "retries": region.total.retries,
            "slowest": region.total.slowest.as_secs_f64(),
            "deliveries": deliveries.collect::<Value>(),
            "waiting": region.replication.waiting,
            "conflicts": region.replication.conflicts,
        })
    });
    let regions: Value = regions.collect();
    json!({"at": at, "events": events, "regions": regions, "access": board.access, "console": board.console})
        .to_string()
}

pub fn findings(findings: &Findings) -> String {
    let Findings { total, items, lost, wrong_accounts, are_regions_equal } = findings;
    let findings = json!({
        "orders": total.orders,
        "items": items,
        "lost": lost,
        "wrong_accounts": wrong_accounts,
        "regions_equal": are_regions_equal,
    });
    json!({ "findings": findings }).to_string()
}

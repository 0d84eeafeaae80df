//! The response of `/demo/state`. Times are seconds since the run started, and latencies are milliseconds.

use crate::demo::{
    board::{Board, Region},
    faults::Fault,
    timeline::{RegionTimeline, Second, Timeline},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// The part of the timeline that the caller already has. It is ignored unless `run` is the current run.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cursor {
    run: Option<u64>,
    from_second: Option<usize>,
    from_event: Option<u64>,
}

pub fn render(board: &Board, cursor: &Cursor, nodes_max: usize, link_delay: Duration) -> Value {
    let (timeline, now) = (&board.timeline, board.now());
    let (from_second, from_event) = match cursor.run == Some(timeline.run) {
        true => (cursor.from_second.unwrap_or(0), cursor.from_event.unwrap_or(0)),
        false => (0, 0),
    };
    let regions = board.regions.iter().zip(&timeline.regions).map(|(state, run)| region(state, run, now));
    let events = timeline.events.iter().filter(|event| event.id >= from_event).map(
        |event| json!({"id": event.id, "at": event.at.as_secs_f64(), "kind": event.kind, "message": event.message}),
    );
    let faults = timeline.faults.iter().map(|interval| {
        json!({
            "kind": interval.fault.name(),
            "node": interval.node,
            "from": interval.from.as_secs_f64(),
            "until": interval.until.map(|until| until.as_secs_f64()),
        })
    });
    let verdict = timeline.verdict.as_ref().map(|verdict| json!({"passed": verdict.passed, "text": verdict.text}));
    json!({
        "run": timeline.run,
        "startedMs": timeline.started_ms,
        "now": timeline.elapsed(now).as_secs_f64(),
        "phase": board.phase,
        "nodesMax": nodes_max,
        "linkFault": board.link_fault.map(Fault::name),
        "linkDelayMs": link_delay.as_millis() as u64,
        "regions": regions.collect::<Value>(),
        "seconds": seconds(timeline, from_second),
        "events": events.collect::<Value>(),
        "faults": faults.collect::<Value>(),
        "verdict": verdict,
    })
}

fn region(region: &Region, run: &RegionTimeline, now: Duration) -> Value {
    let nodes = region.nodes.iter().zip(1_u64..).map(|(node, id)| {
        json!({
            "id": id,
            "fault": node.fault.map(Fault::name),
            "alive": node.is_alive,
            "joining": node.is_joining,
            "replicas": node.replicas,
            "leaders": node.leads,
        })
    });
    let (health, summary) = match &region.health_status {
        Some(status) => (status.health.name(), status.summary.as_str()),
        None => ("unknown", "the nodes are forming a cluster"),
    };
    json!({
        "name": region.name,
        "health": health,
        "summary": summary,
        "nodes": nodes.collect::<Value>(),
        "orders": run.total.orders,
        "errors": run.total.errors,
        "retries": run.total.retries,
        "slowestMs": milliseconds(run.total.slowest),
        "lagMs": milliseconds(region.replication.lag(now)),
        "backlog": region.replication.waiting,
        "conflicts": region.replication.conflicts - run.earlier_conflicts,
    })
}

fn seconds(timeline: &Timeline, from: usize) -> Value {
    let complete = timeline.regions.first().map_or(0, |region| region.seconds.len());
    let seconds = (from..complete).map(|second| {
        let regions = timeline.regions.iter().map(|region| {
            let Second { stats, median, lag } = &region.seconds[second];
            json!({
                "orders": stats.orders,
                "errors": stats.errors,
                "retries": stats.retries,
                "medianMs": milliseconds(*median),
                "slowestMs": milliseconds(stats.slowest),
                "lagMs": milliseconds(*lag),
            })
        });
        json!({"second": second, "regions": regions.collect::<Value>()})
    });
    seconds.collect()
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1_000.0
}

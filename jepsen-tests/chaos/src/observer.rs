//! Samples the cluster every two seconds during a run: partition leaders, and each node's memory usage and open files.

use crate::{
    cluster::Roster,
    process::{resources, state},
    record::Observation,
};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Samples the cluster until the task is aborted, passing each observation to `on_observation`.
pub async fn observe(program: PathBuf, roster: Roster, started: Instant, on_observation: impl Fn(Observation)) {
    let mut leaders: BTreeMap<u64, Option<u64>> = BTreeMap::new();
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let processes = roster.processes();
        let resources: Vec<(usize, u64, u64)> = processes
            .iter()
            .filter_map(|process| resources(process.pid).map(|(bytes, files)| (process.number, bytes, files)))
            .collect();
        let mut leader_changes = Vec::new();
        for process in processes.iter().filter(|process| state(process.pid).is_some_and(|state| state != 'T')) {
            if let Some(status) = status(&program, &process.data).await {
                leader_changes = changes(&mut leaders, &status);
                break;
            }
        }
        let at_us = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        on_observation(Observation { at_us, resources, leader_changes });
    }
}

async fn status(program: &Path, data: &Path) -> Option<Value> {
    let mut command = tokio::process::Command::new(program);
    command.args(["status", "--json", "--partitions", "--data"]).arg(data).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(STATUS_TIMEOUT, command.output()).await.ok()?.ok()?;
    serde_json::from_slice(&output.stdout).ok().filter(|status: &Value| status["nodes"].is_array())
}

/// Updates `leaders` and describes the leader changes. A partition seen for the first time does not count as a change.
fn changes(leaders: &mut BTreeMap<u64, Option<u64>>, status: &Value) -> Vec<String> {
    let none = Vec::new();
    let name = |leader: Option<u64>| leader.map_or_else(|| "none".to_owned(), |leader| format!("node {leader}"));
    let mut changes = Vec::new();
    for partition in status["partitions"].as_array().unwrap_or(&none) {
        let Some(id) = partition["id"].as_u64() else { continue };
        let now = partition["leader"].as_u64();
        if let Some(before) = leaders.insert(id, now)
            && before != now
        {
            changes.push(format!("partition {id}: leader is {} (was {})", name(now), name(before)));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn leader_change_is_reported_once() {
        let status = |leader: Option<u64>| json!({ "partitions": [{ "id": 3, "leader": leader }] });
        let mut leaders = BTreeMap::new();
        assert!(changes(&mut leaders, &status(Some(1))).is_empty());
        assert_eq!(changes(&mut leaders, &status(None)), ["partition 3: leader is none (was node 1)"]);
        assert!(changes(&mut leaders, &status(None)).is_empty());
    }
}

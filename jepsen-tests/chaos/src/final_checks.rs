//! Final checks after the faults have ended: heals the cluster, compares its replicas, stops its nodes and verifies
//! their stored data.

use crate::{
    cluster::{Cluster, HEALTHY_TIMEOUT, STOP_TIMEOUT},
    disk::{DiskControl, DiskMode},
    error::Error,
    faketime::ClockControl,
    process::{LOG_TAIL_LINES, state},
    record::FinalChecks,
};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// Time allowed for all replicas to reach the same applied index once writes have stopped.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Undoes all faults of processes, clocks and disks that may still be active, and waits until the cluster is healthy.
pub async fn heal_nodes(cluster: &mut Cluster) -> Result<(), Error> {
    for node_index in cluster.members() {
        if cluster.plan.clocks {
            ClockControl::of(cluster.directory.path(), node_index).correct()?;
        }
        if cluster.plan.disks {
            DiskControl::of(cluster.directory.path(), node_index).set(DiskMode::Healthy)?;
        }
        let process = &mut cluster.nodes[node_index].process;
        if process.pid().and_then(state) == Some('T') {
            process.signal(Signal::CONT).map_err(Error::io("signal a node"))?;
        }
    }
    for node_index in cluster.members() {
        if !cluster.nodes[node_index].process.is_running() {
            cluster.launch(node_index)?;
        }
    }
    for node_index in cluster.members() {
        cluster.wait_ready(node_index).await?;
    }
    cluster.wait_healthy(HEALTHY_TIMEOUT).await
}

/// For each cluster, compares the replicas, then stops the nodes and verifies their stored data.
pub async fn inspect(clusters: &mut [Cluster], results: &mut FinalChecks) {
    for cluster in clusters {
        let mut one = FinalChecks::default();
        compare(cluster, &mut one).await;
        stop_and_check(cluster, &mut one).await;
        results.add(one, |text| cluster.with_region(text));
    }
}

/// The replicas of each partition, as (node index, applied index, hash), keyed by partition ID.
type Digests = BTreeMap<u64, Vec<(usize, u64, String)>>;

/// Compares the replicas of each partition, at the same applied index.
async fn compare(cluster: &Cluster, results: &mut FinalChecks) {
    let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
    loop {
        let digests = match digests(cluster) {
            Ok(digests) => digests,
            Err(error) => {
                results.not_compared = Some(error.to_string());
                return;
            }
        };
        let (lines, differences, unsettled) = compare_digests(&digests);
        (results.replicas, results.differences) = (lines, differences);
        // Replicas that differ at the same applied index have diverged for good, so only wait for those that lag.
        if unsettled.is_none() || Instant::now() >= deadline {
            results.not_compared = unsettled;
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn digests(cluster: &Cluster) -> Result<Digests, Error> {
    let mut digests = Digests::new();
    for node_index in cluster.members() {
        let data = cluster.nodes[node_index].data.display().to_string();
        let text = crate::cluster::run_stator(&cluster.plan, &["check", &data, "--digests", "--json"])?;
        let report: Value = serde_json::from_str(&text).map_err(|error| Error::Cluster(error.to_string()))?;
        for replica in report["replicas"].as_array().into_iter().flatten() {
            let partition = replica["partition"].as_u64().unwrap_or_default();
            let index = replica["applied_index"].as_u64().unwrap_or_default();
            let hash = replica["hash"].as_str().unwrap_or_default().to_owned();
            digests.entry(partition).or_default().push((node_index, index, hash));
        }
    }
    Ok(digests)
}

/// Compares the replicas' digests. Returns a summary line per partition, the differences found, and the reason why a
/// partition cannot be compared yet, if any.
fn compare_digests(digests: &Digests) -> (Vec<String>, Vec<String>, Option<String>) {
    let (mut lines, mut differences, mut unsettled) = (Vec::new(), Vec::new(), None);
    for (partition, replicas) in digests {
        let name = if *partition == 0 { "the catalog".to_owned() } else { format!("partition {partition}") };
        let mut by_index: BTreeMap<u64, Vec<&(usize, u64, String)>> = BTreeMap::new();
        replicas.iter().for_each(|replica| by_index.entry(replica.1).or_default().push(replica));
        for (index, same) in &by_index {
            if same.windows(2).any(|pair| matches!(pair, [one, other] if one.2 != other.2)) {
                let each: Vec<String> =
                    same.iter().map(|(node_index, _, hash)| format!("node {}: {hash}", node_index + 1)).collect();
                differences.push(format!("{name} differs at index {index}: {}", each.join(", ")));
            }
        }
        match by_index.first_key_value() {
            Some((index, same)) if by_index.len() == 1 => {
                let hash = same.first().map_or("", |replica| replica.2.as_str());
                lines.push(format!("{name}: {} replicas at index {index}, {hash}", same.len()));
            }
            _ => {
                let indexes: Vec<String> = by_index.keys().map(u64::to_string).collect();
                unsettled =
                    Some(format!("{name}: replicas are stuck at different applied indexes: {}", indexes.join(", ")));
            }
        }
    }
    (lines, differences, unsettled)
}

/// Stops all nodes gracefully and runs `stator check` on their data directories.
async fn stop_and_check(cluster: &mut Cluster, results: &mut FinalChecks) {
    for node_index in cluster.members() {
        let process = &mut cluster.nodes[node_index].process;
        let Some(status) = process.stop(STOP_TIMEOUT).await else {
            results.findings.push(format!(
                "node {} did not exit within {} s of SIGTERM",
                node_index + 1,
                STOP_TIMEOUT.as_secs()
            ));
            continue;
        };
        if !status.success() {
            results.findings.push(format!(
                "node {} exited with {status} after SIGTERM; last log lines:\n{}",
                node_index + 1,
                process.log_tail(LOG_TAIL_LINES)
            ));
        }
    }
    for node_index in cluster.members() {
        let data = &cluster.nodes[node_index].data;
        let mut command = Command::new(&cluster.plan.program);
        command.arg("check").arg(data).arg("--json").stdin(Stdio::null());
        let output = tokio::task::block_in_place(|| command.output());
        let found = match output {
            Ok(output) => match serde_json::from_slice::<Value>(&output.stdout) {
                Ok(found) => found,
                Err(_) => {
                    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
                    results.findings.push(format!("node {}: {stderr}", node_index + 1));
                    continue;
                }
            },
            Err(error) => {
                results.not_checked = Some(format!("node {}: {error}", node_index + 1));
                continue;
            }
        };
        let findings = found["findings"].as_array().map(Vec::as_slice).unwrap_or_default();
        let partitions = found["partitions"].as_array().map(Vec::as_slice).unwrap_or_default();
        let items: u64 = partitions.iter().filter_map(|partition| partition["items"].as_u64()).sum();
        let (node, count) = (node_index + 1, partitions.len());
        results.checks.push(format!("node {node}: {count} partitions, {items} items, {} findings", findings.len()));
        let messages = findings.iter().map(|finding| finding.as_str().unwrap_or_default());
        results.findings.extend(messages.map(|finding| format!("node {node}: {finding}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_check_results_label_each_message_with_its_cluster() {
        let found = |text: &str| FinalChecks {
            findings: vec![text.to_owned()],
            not_healthy: Some(text.to_owned()),
            ..FinalChecks::default()
        };
        let mut all = FinalChecks::default();
        all.add(found("a row"), |text| format!("here: {text}"));
        all.add(found("an entry"), |text| format!("there: {text}"));
        assert_eq!(all.findings, ["here: a row", "there: an entry"]);
        assert_eq!(all.not_healthy.as_deref(), Some("here: a row"));
    }

    #[test]
    fn replicas_are_only_compared_at_the_same_applied_index() {
        let replica = |node_index: usize, index: u64, hash: &str| (node_index, index, hash.to_owned());
        let digests = |replicas: Vec<(usize, u64, String)>| Digests::from([(4, replicas)]);
        let (lines, differences, unsettled) = compare_digests(&digests(vec![replica(0, 7, "a"), replica(1, 7, "a")]));
        assert_eq!((lines.len(), differences.len(), unsettled), (1, 0, None));
        let (_, differences, unsettled) = compare_digests(&digests(vec![replica(0, 7, "a"), replica(1, 7, "b")]));
        assert_eq!((differences.len(), unsettled), (1, None));
        let (_, differences, unsettled) = compare_digests(&digests(vec![replica(0, 7, "a"), replica(1, 8, "b")]));
        assert_eq!(differences.len(), 0);
        assert_eq!(unsettled.as_deref(), Some("partition 4: replicas are stuck at different applied indexes: 7, 8"));
    }
}

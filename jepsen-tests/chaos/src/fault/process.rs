//! Process faults: kills, pauses and restarts.

use super::{Fault, Target, format_nodes};
use crate::{
    cluster::{Cluster, HEALTHY_TIMEOUT, STOP_TIMEOUT},
    error::Error,
    process::{LOG_TAIL_LINES, start_time, state},
    rng::SharedRng,
};
use stator_launcher::Signal;
use stator_workloads::client::BoxFuture;
use std::time::Duration;

/// Kills nodes with SIGKILL, and restarts them on healing.
pub(super) struct Kill {
    target: Target,
    indexes: Vec<usize>,
    gone: usize,
}

impl Kill {
    pub fn of(target: Target) -> Kill {
        Kill { target, indexes: Vec::new(), gone: 0 }
    }
}

impl Fault for Kill {
    fn describe(&self) -> String {
        format!("kill -9 of {}", format_nodes(&self.indexes))
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.indexes = self.target.choose(cluster, rng);
            for index in &self.indexes {
                let pid = cluster.nodes[*index].process.pid();
                cluster.kill(*index);
                self.gone += usize::from(pid.is_some_and(|pid| start_time(pid).is_none()));
            }
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { cluster.start_all(&self.indexes).await })
    }

    fn evidence(&self) -> Option<String> {
        (self.gone > 0).then(|| format!("{} processes were killed", self.gone))
    }
}

/// Pauses nodes with SIGSTOP, and resumes them with SIGCONT on healing.
pub(super) struct Pause {
    target: Target,
    indexes: Vec<usize>,
    seen: usize,
}

impl Pause {
    pub fn of(target: Target) -> Pause {
        Pause { target, indexes: Vec::new(), seen: 0 }
    }
}

impl Fault for Pause {
    fn describe(&self) -> String {
        format!("pause of {}", format_nodes(&self.indexes))
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.indexes = self.target.choose(cluster, rng);
            for index in &self.indexes {
                cluster.nodes[*index].process.signal(Signal::STOP).map_err(Error::io("signal a node"))?;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
            let pids = self.indexes.iter().filter_map(|index| cluster.nodes[*index].process.pid());
            self.seen = pids.filter(|pid| state(*pid) == Some('T')).count();
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for index in &self.indexes {
                cluster.nodes[*index].process.signal(Signal::CONT).map_err(Error::io("signal a node"))?;
            }
            Ok(())
        })
    }

    fn evidence(&self) -> Option<String> {
        (self.seen > 0).then(|| format!("{} processes were observed in the stopped state", self.seen))
    }

    /// Chooses a pause that is either shorter or longer than a leader lease.
    fn active_duration(&self, rng: &SharedRng) -> Duration {
        if rng.below(2) == 0 {
            rng.between(Duration::from_millis(100), Duration::from_millis(900))
        } else {
            rng.between(Duration::from_secs(2), Duration::from_secs(7))
        }
    }
}

/// Restarts all nodes one at a time, as an operator would.
#[derive(Default)]
pub(super) struct RollingRestart {
    restarted: usize,
    findings: Vec<String>,
}

impl Fault for RollingRestart {
    fn describe(&self) -> String {
        "rolling restart of all nodes".to_owned()
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, _rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for index in cluster.members() {
                self.findings.extend(stop(cluster, index).await);
                cluster.start(index).await?;
                cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
                self.restarted += 1;
            }
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, _cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    fn evidence(&self) -> Option<String> {
        (self.restarted > 0).then(|| format!("{} nodes were restarted", self.restarted))
    }

    fn findings(&self) -> Vec<String> {
        self.findings.clone()
    }

    fn active_duration(&self, _rng: &SharedRng) -> Duration {
        Duration::ZERO
    }
}

/// Stops a node gracefully. Returns a description of the problem if the node does not exit successfully in time.
async fn stop(cluster: &mut Cluster, index: usize) -> Option<String> {
    let process = &mut cluster.nodes[index].process;
    let status = process.stop(STOP_TIMEOUT).await;
    match status {
        Some(status) if status.success() => None,
        Some(status) => Some(format!(
            "node {} exited with {status} after SIGTERM; last log lines:\n{}",
            index + 1,
            process.log_tail(LOG_TAIL_LINES)
        )),
        None => Some(format!("node {} did not exit within {} s of SIGTERM", index + 1, STOP_TIMEOUT.as_secs())),
    }
}

/// Stops the leader gracefully, so that it first transfers the leadership of its partitions.
#[derive(Default)]
pub(super) struct Transfer {
    index: usize,
    /// Number of partitions whose leadership moved to another node.
    moved: usize,
    findings: Vec<String>,
}

impl Fault for Transfer {
    fn describe(&self) -> String {
        format!("graceful stop of the leader, node {}", self.index + 1)
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.index = Target::Leader.choose_one(cluster, rng);
            let before = cluster.leaders();
            self.findings.extend(stop(cluster, self.index).await);
            // Read the partitions' new leaders now, because a second fault injected after this leadership transfer may
            // leave no node able to lead.
            let after = cluster.leaders();
            let led = before.iter().filter(|(_, leader)| **leader == self.index);
            self.moved = led.filter(|(id, _)| after.get(id).is_some_and(|leader| *leader != self.index)).count();
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { cluster.start(self.index).await })
    }

    fn evidence(&self) -> Option<String> {
        (self.moved > 0).then(|| format!("leadership of {} partitions moved to other nodes", self.moved))
    }

    fn findings(&self) -> Vec<String> {
        self.findings.clone()
    }
}

//! Full, failing and slow disks. A node that cannot write must exit with an error message. A slow node must not hold up
//! the others.

use super::{Fault, Target};
use crate::{
    cluster::Cluster,
    disk::{DiskControl, DiskMode},
    error::Error,
    process::LOG_TAIL_LINES,
    rng::SharedRng,
};
use stator_workloads::client::BoxFuture;

pub(super) struct Disk {
    mode: DiskMode,
    node_index: usize,
    hits_before: u64,
    hits: u64,
    stopped: Option<String>,
    findings: Vec<String>,
}

impl Disk {
    pub fn of(mode: DiskMode) -> Disk {
        Disk { mode, node_index: 0, hits_before: 0, hits: 0, stopped: None, findings: Vec::new() }
    }
}

impl Fault for Disk {
    fn describe(&self) -> String {
        let node = self.node_index + 1;
        match self.mode {
            DiskMode::Healthy => format!("the disk of node {node} is healthy"),
            DiskMode::Full => format!("the disk of node {node} is full"),
            DiskMode::FailedSync => format!("every sync on node {node} fails"),
            DiskMode::SlowSync { ms } => format!("every sync on node {node} takes {ms} ms longer"),
        }
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.node_index = Target::One.choose_one(cluster, rng);
            let control = DiskControl::of(cluster.directory.path(), self.node_index);
            self.hits_before = control.hits();
            control.set(self.mode)
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let control = DiskControl::of(cluster.directory.path(), self.node_index);
            control.set(DiskMode::Healthy)?;
            self.hits = control.hits().saturating_sub(self.hits_before);
            let process = &mut cluster.nodes[self.node_index].process;
            let is_broken = !matches!(self.mode, DiskMode::SlowSync { .. } | DiskMode::Healthy);
            if let Some(status) = process.exit_status() {
                self.stopped = Some(status.to_string());
                if !is_broken || status.code() != Some(1) {
                    let (node, log_tail) = (self.node_index + 1, process.log_tail(LOG_TAIL_LINES));
                    self.findings.push(format!(
                        "node {node} exited with {status} under this fault; last log lines:\n{log_tail}"
                    ));
                }
                return cluster.start(self.node_index).await;
            }
            if self.mode == DiskMode::FailedSync && self.hits > 0 {
                self.findings.push(format!(
                    "node {} kept running after {} failed syncs",
                    self.node_index + 1,
                    self.hits
                ));
            }
            Ok(())
        })
    }

    fn evidence(&self) -> Option<String> {
        let stopped = self.stopped.as_ref().map(|status| format!(", and the node exited ({status})"));
        (self.hits > 0).then(|| format!("calls failed or delayed: {}{}", self.hits, stopped.unwrap_or_default()))
    }

    fn findings(&self) -> Vec<String> {
        self.findings.clone()
    }
}

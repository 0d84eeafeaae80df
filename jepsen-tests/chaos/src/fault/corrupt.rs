//! Flips a bit in a node's files. The node must stop, repair the file or be rebuilt, and must never serve the
//! corrupt data. Afterwards it is replaced by a new node.

use super::{
    Fault, Target,
    membership::{add_node, kill_and_remove},
};
use crate::{
    cluster::{Cluster, HEALTHY_TIMEOUT},
    error::Error,
    process::LOG_TAIL_LINES,
    rng::SharedRng,
};
use stator_workloads::client::BoxFuture;
use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

/// Time to wait for the corrupted node to detect the corruption during startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Corrupt {
    node_index: usize,
    file: Option<(PathBuf, u64)>,
    outcome: String,
    findings: Vec<String>,
}

impl Fault for Corrupt {
    fn describe(&self) -> String {
        match &self.file {
            Some((file, at)) => format!(
                "node {}: killed, byte {at} of {} corrupted, restarted",
                self.node_index + 1,
                file.file_name().unwrap_or_default().to_string_lossy()
            ),
            None => format!("node {}: killed, but there was no file to corrupt", self.node_index + 1),
        }
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // Wait for full replication first. Otherwise, losing this node could be one failure too many.
            cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
            self.node_index = Target::One.choose_one(cluster, rng);
            cluster.kill(self.node_index);
            self.file = flip_bit(&cluster.nodes[self.node_index].data, rng)?;
            cluster.launch(self.node_index)?;
            let process = &mut cluster.nodes[self.node_index].process;
            self.outcome = match process.wait(STARTUP_TIMEOUT).await {
                Some(status) => {
                    if status.code() != Some(1) || process.log_tail(LOG_TAIL_LINES).contains("panicked") {
                        self.findings.push(format!(
                            "the corrupted node exited with {status}; last log lines:\n{}",
                            process.log_tail(LOG_TAIL_LINES)
                        ));
                    }
                    format!("the node refused to start ({status})")
                }
                None => "the node kept running".to_owned(),
            };
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if let Some(status) = cluster.nodes[self.node_index].process.exit_status() {
                self.outcome = format!("{}; it detected the corruption later and exited ({status})", self.outcome);
            }
            kill_and_remove(cluster, self.node_index).await?;
            add_node(cluster).await.map(|_| ())
        })
    }

    fn evidence(&self) -> Option<String> {
        self.file.as_ref().map(|_| self.outcome.clone())
    }

    fn findings(&self) -> Vec<String> {
        self.findings.clone()
    }
}

/// Flips one bit in the first two thirds of an SST file or a Raft log segment. The last third is avoided because the
/// tail of a segment may hold an unsynced batch, whose loss is not corruption.
fn flip_bit(data: &Path, rng: &SharedRng) -> Result<Option<(PathBuf, u64)>, Error> {
    let failed = || Error::io(format!("corrupt a file in {}", data.display()));
    let mut files = files(&data.join("rows"), "sst");
    files.extend(self::files(&data.join("raft-log"), "log"));
    let Some(file) = rng.pick(&files) else { return Ok(None) };
    let bytes = fs::read(file).map_err(failed())?;
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
    if end < 3 {
        return Ok(None);
    }
    let at = rng.below(end * 2 / 3);
    let changed = bytes.get(usize::try_from(at).unwrap_or(0)).copied().unwrap_or(0) ^ (1 << rng.below(8));
    let written = OpenOptions::new().write(true).open(file).and_then(|file| file.write_all_at(&[changed], at));
    written.map_err(failed())?;
    Ok(Some((file.clone(), at)))
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<PathBuf> = entries.filter(|path| path.extension().is_some_and(|e| e == extension)).collect();
    found.sort();
    found
}

//! Splits and merges partitions while the workloads run.

use super::Fault;
use crate::{
    cluster::{Cluster, HEALTHY_TIMEOUT},
    error::Error,
    rng::SharedRng,
};
use serde_json::Value;
use stator_workloads::client::BoxFuture;
use std::{
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinHandle;

/// The pause between two commands.
const COMMAND_INTERVAL: Duration = Duration::from_millis(200);
/// A command that takes longer is abandoned, because its node may be paused or isolated.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `stator tables split` or `stator tables merge` repeatedly, until it is healed. A fault that is combined with it
/// therefore hits a random step of the protocol.
pub(crate) struct Resize {
    is_merge: bool,
    is_shared: bool,
    commands: Option<Arc<Commands>>,
    task: Option<JoinHandle<()>>,
}

struct Commands {
    program: PathBuf,
    /// The data directories of the nodes through which the commands are sent.
    nodes: Vec<PathBuf>,
    /// The tables, each with the name of one of its global indexes or an empty string.
    subjects: Vec<(String, String)>,
    is_shared: bool,
    rng: SharedRng,
    splits: AtomicU64,
    merges: AtomicU64,
}

impl Resize {
    pub fn split() -> Resize {
        Resize { is_merge: false, is_shared: false, commands: None, task: None }
    }

    pub fn merge() -> Resize {
        Resize { is_merge: true, is_shared: false, commands: None, task: None }
    }

    /// Splits the partitions that the regions of a strongly consistent global table share.
    pub fn split_shared() -> Resize {
        Resize { is_merge: false, is_shared: true, commands: None, task: None }
    }

    /// Sends commands until this fault is healed or dropped. The arguments are the fields of [`Commands`].
    pub fn start(&mut self, program: PathBuf, nodes: Vec<PathBuf>, subjects: Vec<(String, String)>, seed: u64) {
        let (is_shared, rng, (splits, merges)) = (self.is_shared, SharedRng::new(seed), Default::default());
        let commands = Arc::new(Commands { program, nodes, subjects, is_shared, rng, splits, merges });
        self.commands = Some(commands.clone());
        let is_merge = self.is_merge;
        self.task = Some(tokio::spawn(async move {
            loop {
                commands.resize_one(is_merge).await;
                tokio::time::sleep(COMMAND_INTERVAL).await;
            }
        }));
    }
}

impl Commands {
    /// Splits or merges a random table or index. A merge that is refused, for example because the table has one
    /// partition, is replaced by a split, which a later merge may undo.
    async fn resize_one(&self, is_merge: bool) {
        let Some((table, index)) = self.rng.pick(&self.subjects) else { return };
        let scope: &[&str] = if self.is_shared { &["--shared"] } else { &["--index", index] };
        if is_merge && self.run(&["merge", table]).await {
            self.merges.fetch_add(1, Ordering::Relaxed);
        } else if self.run(&[&["split", table], scope].concat()).await {
            self.splits.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Runs a subcommand of `stator tables` through a random node, and returns whether it succeeded.
    async fn run(&self, arguments: &[&str]) -> bool {
        let Some(data) = self.rng.pick(&self.nodes) else { return false };
        let mut command = tokio::process::Command::new(&self.program);
        command.arg("tables").args(arguments).arg("--data").arg(data).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
        output.is_ok_and(|output| output.is_ok_and(|output| output.status.success()))
    }
}

/// Returns the workloads' tables and global indexes. The names of Stator's own tables contain a colon.
fn subjects(status: &Value) -> Vec<(String, String)> {
    let names = status["partitions"].as_array().into_iter().flatten().filter_map(|one| one["table"].as_str());
    let names = names.filter(|name| !name.is_empty() && !name.contains(':'));
    let subjects = names.map(|name| name.split_once('/').unwrap_or((name, "")));
    let mut subjects: Vec<_> = subjects.map(|(table, index)| (table.to_owned(), index.to_owned())).collect();
    subjects.sort_unstable();
    subjects.dedup();
    subjects
}

impl Fault for Resize {
    fn describe(&self) -> String {
        format!("partitions {} repeatedly", if self.is_merge { "merge" } else { "split" })
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
            let nodes = cluster.members().into_iter().map(|index| cluster.nodes[index].data.clone()).collect();
            let subjects = subjects(&cluster.status().unwrap_or_default());
            self.start(cluster.plan.program.clone(), nodes, subjects, rng.below(u64::MAX));
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // A combined fault may have interrupted every command. Resizes must work again once it is healed.
            let deadline = tokio::time::Instant::now() + HEALTHY_TIMEOUT;
            while self.task.is_some() && self.evidence().is_none() && tokio::time::Instant::now() < deadline {
                tokio::time::sleep(COMMAND_INTERVAL).await;
            }
            self.task.take().inspect(JoinHandle::abort);
            cluster.wait_healthy(HEALTHY_TIMEOUT).await
        })
    }

    fn evidence(&self) -> Option<String> {
        let commands = self.commands.as_ref()?;
        let (splits, merges) = (commands.splits.load(Ordering::Relaxed), commands.merges.load(Ordering::Relaxed));
        let scope = if self.is_shared { " of shared partitions" } else { "" };
        (if self.is_merge { merges } else { splits } > 0)
            .then(|| format!("{splits} splits and {merges} merges{scope} finished"))
    }
}

impl Drop for Resize {
    fn drop(&mut self) {
        self.task.take().inspect(JoinHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn subjects_are_the_distinct_tables_and_indexes_of_the_workloads() {
        let partitions = ["t", "t/by-g", "t", "stator:logs", ""].map(|table| json!({ "table": table }));
        let expected = [("t", ""), ("t", "by-g")].map(|(table, index)| (table.to_owned(), index.to_owned()));
        assert_eq!(subjects(&json!({ "partitions": partitions })), expected);
    }
}

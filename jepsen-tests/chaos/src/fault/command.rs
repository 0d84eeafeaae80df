//! The user's own faults: one shell command injects the fault, and another heals it.

use super::Fault;
use crate::{cluster::Cluster, error::Error, process::LOG_TAIL_LINES, rng::SharedRng};
use stator_launcher::{Process, command};
use stator_workloads::client::BoxFuture;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command with `sh`, and waits for it. Processes that it leaves in the background keep running, so that it can
/// restart a server. Fails unless its exit status is 0.
pub async fn run_command(text: &str, clusters: &[Cluster]) -> Result<(), Error> {
    let Some(directory) = clusters.first().map(|cluster| &cluster.directory) else { return Ok(()) };
    let nodes = || clusters.iter().flat_map(|cluster| &cluster.nodes);
    let endpoints: Vec<String> = nodes().map(|node| format!("http://{}", node.listen)).collect();
    let pids: Vec<String> = nodes().filter_map(|node| node.process.pid()).map(|pid| pid.to_string()).collect();
    let mut shell = command(["sh", "-c", text]);
    shell.env("CHAOS_ENDPOINTS", endpoints.join(" ")).env("CHAOS_PIDS", pids.join(" "));
    let log = directory.path().join("command.log");
    std::fs::write(&log, []).map_err(Error::io("create the command's log"))?;
    let mut process = Process::new(shell, Some(log)).with_group();
    directory.record_process(process.start().map_err(Error::io("start sh"))?)?;
    let problem = match process.wait(TIMEOUT).await {
        Some(status) if status.success() => return Ok(()),
        Some(status) => format!("ended with {status}"),
        None => format!("did not end within {} s", TIMEOUT.as_secs()),
    };
    Err(Error::Cluster(format!("`{text}` {problem}; its output: {}", process.log_tail(LOG_TAIL_LINES))))
}

/// Runs the commands of `--inject` and `--heal`.
#[derive(Default)]
pub(super) struct Command {
    text: String,
    has_succeeded: bool,
}

impl Fault for Command {
    fn describe(&self) -> String {
        format!("`{}`", self.text)
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, _rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.text = cluster.plan.inject.clone().unwrap_or_default();
            run_command(&self.text, std::slice::from_ref(cluster)).await?;
            self.has_succeeded = true;
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(text) = cluster.plan.heal.clone() else { return Ok(()) };
            run_command(&text, std::slice::from_ref(cluster)).await
        })
    }

    fn evidence(&self) -> Option<String> {
        self.has_succeeded.then(|| "the command succeeded".to_owned())
    }
}

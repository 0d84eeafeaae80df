//! Starts, signals and stops node processes, and distinguishes a process from a later one that reuses its PID.

use crate::error::Error;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, OpenOptions},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of trailing log lines that an error message includes.
const SHOWN_LINES: usize = 12;

/// The command, environment and log file with which a node's process is started.
#[derive(Clone, Debug, Default)]
pub struct LaunchSpec {
    /// Program and arguments.
    pub command: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub log: PathBuf,
}

/// A node's process, which may or may not be running. It is killed on drop.
#[derive(Debug)]
pub struct Process {
    pub spec: LaunchSpec,
    child: Option<Child>,
}

impl Process {
    pub fn new(spec: LaunchSpec) -> Process {
        Process { spec, child: None }
    }

    /// Starts the process and returns its PID.
    pub fn start(&mut self) -> Result<u32, Error> {
        self.kill();
        let failed = |action: String| Error::io(action);
        let (program, arguments) =
            self.spec.command.split_first().ok_or_else(|| Error::Usage("the node has no start command".to_owned()))?;
        let log = OpenOptions::new().create(true).append(true).open(&self.spec.log);
        let log = log.map_err(failed(format!("open {}", self.spec.log.display())))?;
        let mut command = Command::new(program);
        command.args(arguments);
        // Remove `STATOR_*` variables, so that the caller's environment cannot change the node's settings.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("STATOR_")) {
            command.env_remove(name);
        }
        command.envs(self.spec.environment.iter().map(|(name, value)| (name, value)));
        let error_log = log.try_clone().map_err(failed("duplicate the log file handle".to_owned()))?;
        // Use a separate process group, so that terminal signals such as Ctrl-C do not reach the nodes.
        command.process_group(0);
        let child = command.stdin(Stdio::null()).stdout(log).stderr(error_log).spawn();
        let child = child.map_err(failed(format!("start {program}")))?;
        let pid = child.id();
        self.child = Some(child);
        Ok(pid)
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the exit status if the process has exited on its own.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.child = None;
        Some(status)
    }

    pub fn is_running(&mut self) -> bool {
        self.child.is_some() && self.exit_status().is_none()
    }

    /// Kills the process with SIGKILL, even if it is paused.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub fn signal(&self, signal: Signal) -> Result<(), Error> {
        let pid = self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| Error::Cluster("the node is not running".to_owned()))?;
        kill_process(pid, signal).map_err(|error| Error::io("signal a node")(error.into()))
    }

    /// Sends SIGTERM and waits for the process to exit. After `timeout`, kills it and returns `None`.
    pub async fn stop(&mut self, timeout: Duration) -> Option<ExitStatus> {
        self.signal(Signal::TERM).ok()?;
        let ended = self.wait(timeout).await;
        self.kill();
        ended
    }

    /// Waits up to `timeout` for the process to exit, and returns its exit status.
    pub async fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.exit_status() {
                return Some(status);
            }
            if self.child.is_none() || Instant::now() >= deadline {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the last lines of the process's log.
    pub fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.spec.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the start time of a process, in clock ticks since boot. Together with the PID, it identifies the process
/// until the next reboot.
pub fn start_time(pid: u32) -> Option<u64> {
    stat_field(pid, 22)?.parse().ok()
}

/// Returns the one-letter state of a process. `T` means stopped by a signal.
pub fn state(pid: u32) -> Option<char> {
    stat_field(pid, 3)?.chars().next()
}

/// Returns a field of `/proc/PID/stat`, numbered as in proc(5). Only fields from 3 on are supported, because field 2
/// (the name) may contain any character.
fn stat_field(pid: u32, number: usize) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    after_name.split(' ').nth(number.checked_sub(3)?).map(str::to_owned)
}

/// Returns a process's resident memory in bytes, and its number of open files.
pub fn resources(pid: u32) -> Option<(u64, u64)> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    let files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64;
    Some((kib << 10, files))
}

/// Returns the path of the `stator` binary: `named` if given, and otherwise the binary next to this program.
pub fn stator_program(named: Option<&Path>) -> Result<PathBuf, Error> {
    if let Some(path) = named {
        return Ok(path.to_owned());
    }
    let this = std::env::current_exe().map_err(Error::io("find this program"))?;
    let mut candidates = this.ancestors().skip(1).take(2).map(|directory| directory.join("stator"));
    candidates
        .find(|path| path.is_file())
        .ok_or_else(|| Error::Usage("cannot find `stator` next to this program: build it, or pass --stator".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper(directory: &Path) -> Process {
        let command = ["sleep", "600"].map(str::to_owned).to_vec();
        Process::new(LaunchSpec { command, environment: Vec::new(), log: directory.join("log") })
    }

    #[tokio::test]
    async fn process_can_be_started_paused_killed_and_stopped() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let mut process = sleeper(directory.path());
        let pid = process.start().expect("spawn sleep");
        assert!(process.is_running() && start_time(pid).is_some());
        process.signal(Signal::STOP).expect("the process is running");
        while state(pid) != Some('T') {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        process.kill();
        assert!(!process.is_running() && start_time(pid).is_none());
        process.start().expect("spawn sleep");
        assert!(process.stop(Duration::from_secs(60)).await.is_some());
    }
}

//! Finds the `stator` binary, inspects processes, and distinguishes a process from a later one that reuses its PID.

use crate::error::Error;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Number of trailing log lines that an error message includes.
pub const LOG_TAIL_LINES: usize = 12;
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the start time of a process, in clock ticks since boot. Together with the PID, it identifies the process
/// until the next reboot.
pub fn start_time(pid: u32) -> Option<u64> {
    stat_field(pid, 22)?.parse().ok()
}

/// Returns the time since a process started, in seconds.
pub fn age_seconds(pid: u32) -> Option<f64> {
    let uptime: f64 = fs::read_to_string("/proc/uptime").ok()?.split(' ').next()?.parse().ok()?;
    Some(uptime - start_time(pid)? as f64 / TICKS_PER_SECOND)
}

/// Returns the CPU time that this process has used.
pub fn own_cpu_seconds() -> f64 {
    let ticks = [14, 15].into_iter().filter_map(|field| stat_field(std::process::id(), field)?.parse::<f64>().ok());
    ticks.sum::<f64>() / TICKS_PER_SECOND
}

/// Returns whether a process has loaded a shared library whose path contains `name`.
pub fn has_loaded(pid: u32, name: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/maps")).is_ok_and(|maps| maps.contains(name))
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

/// Returns the path of the `stator` binary: `named`, `STATOR_BINARY`, or else the binary next to this program.
pub fn stator_program(named: Option<&Path>) -> Result<PathBuf, Error> {
    // clap does not read the variable, because it would then conflict with `--endpoint`.
    if let Some(path) = named.map(PathBuf::from).or_else(|| std::env::var_os("STATOR_BINARY").map(PathBuf::from)) {
        return Ok(path);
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
    use stator_launcher::{Process, Signal, command};
    use std::time::Duration;

    #[tokio::test]
    async fn process_can_be_started_paused_killed_and_stopped() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let mut process = Process::new(command(["sleep", "600"]), Some(directory.path().join("log")));
        let pid = process.start().expect("spawn sleep");
        assert!(process.is_running() && age_seconds(pid).is_some_and(|age| (-1.0..600.0).contains(&age)));
        process.signal(Signal::STOP).expect("the process is running");
        while state(pid) != Some('T') {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        process.kill();
        assert!(!process.is_running() && start_time(pid).is_none());
        process.start().expect("spawn sleep");
        assert!(process.stop(Duration::from_secs(60)).await.is_some());
    }
}

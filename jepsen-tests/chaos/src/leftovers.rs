//! Cleans up the processes and the directory that a killed run left behind, without touching those of other runs.
//!
//! A run's directory is named after the PID and start time of its harness process. A file in it lists the PID and start
//! time of each process that the run started. A process is only killed if both values match.

use crate::{error::Error, namespace, process::start_time};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::{
    env,
    fs::{self, DirBuilder, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

const PROCESSES: &str = "processes";
/// Marker file in the directory of a run with `--keep`. Later runs do not delete such a directory.
const KEPT: &str = "kept";
const PREFIX: &str = "run-";

/// The directory of one run. It is deleted on drop, unless `keep` was called.
#[derive(Debug)]
pub struct RunDirectory {
    path: PathBuf,
}

impl RunDirectory {
    /// Cleans up after dead runs, then creates a directory for this process. Also returns messages that describe the
    /// cleanup.
    pub fn create() -> Result<(RunDirectory, Vec<String>), Error> {
        RunDirectory::create_in(&root())
    }

    fn create_in(root: &Path) -> Result<(RunDirectory, Vec<String>), Error> {
        let failed = || Error::io(format!("create {}", root.display()));
        DirBuilder::new().recursive(true).mode(0o700).create(root).map_err(failed())?;
        if fs::metadata(root).map_err(failed())?.uid() != rustix::process::getuid().as_raw() {
            return Err(Error::Cluster(format!(
                "{} belongs to another user: set TMPDIR to a directory that you own",
                root.display()
            )));
        }
        let messages = clean(root, |harness| !is_alive(harness));
        let own = std::process::id();
        let path = root.join(format!("{PREFIX}{own}-{}", start_time(own).unwrap_or(0)));
        // The directory of a second run in the same process, as in tests, gets a numeric suffix.
        let mut path_free = path.clone();
        for number in 1..u32::MAX {
            match DirBuilder::new().mode(0o700).create(&path_free) {
                Ok(()) => break,
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                    path_free = path.with_extension(number.to_string());
                }
                Err(error) => return Err(failed()(error)),
            }
        }
        Ok((RunDirectory { path: path_free }, messages))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn keep(&self) -> Result<(), Error> {
        fs::write(self.path.join(KEPT), []).map_err(Error::io("mark a directory to be kept"))
    }

    /// Records a process, so that the next run can kill it if this run dies.
    pub fn record_process(&self, pid: u32) -> Result<(), Error> {
        let file = OpenOptions::new().create(true).append(true).open(self.path.join(PROCESSES));
        let line = format!("{pid} {}\n", start_time(pid).unwrap_or(0));
        file.and_then(|mut file| file.write_all(line.as_bytes())).map_err(Error::io("record a process"))
    }
}

impl Drop for RunDirectory {
    fn drop(&mut self) {
        if !self.path.join(KEPT).exists() {
            // If this run's directory cannot be removed, the next run removes it.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

fn root() -> PathBuf {
    env::temp_dir().join(format!("stator-chaos-{}", namespace::user()))
}

/// Kills the nodes of this process and removes their files, for an exit that runs no destructors.
pub fn remove_own() {
    // A node can still create a file while it dies, which makes the removal fail.
    for _ in 0..3 {
        clean(&root(), |(pid, _)| pid == std::process::id());
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

/// Cleans up after the runs for whose harness process `has_ended` is true.
fn clean(root: &Path, has_ended: fn((u32, u64)) -> bool) -> Vec<String> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter_map(|path| clean_one(&path, has_ended)).collect()
}

fn clean_one(directory: &Path, has_ended: fn((u32, u64)) -> bool) -> Option<String> {
    let name = directory.file_name()?.to_str()?;
    let (pid, start) = name.strip_prefix(PREFIX)?.split_once('-')?;
    let harness = (pid.parse().ok()?, start.split('.').next()?.parse().ok()?);
    if !has_ended(harness) {
        return None;
    }
    let recorded = fs::read_to_string(directory.join(PROCESSES)).unwrap_or_default();
    let recorded = recorded.lines().filter_map(|line| line.split_once(' '));
    let recorded = recorded.filter_map(|(pid, start)| Some((pid.parse().ok()?, start.parse().ok()?)));
    let alive: Vec<(u32, u64)> = recorded.filter(|process| is_alive(*process)).collect();
    for (pid, _) in &alive {
        if let Some(pid) = i32::try_from(*pid).ok().and_then(Pid::from_raw) {
            // Ignore a failure to kill the process, because it may have just exited.
            let _ = kill_process_group(pid, Signal::KILL).or_else(|_| kill_process(pid, Signal::KILL));
        }
    }
    let removed = !directory.join(KEPT).exists() && fs::remove_dir_all(directory).is_ok();
    (removed || !alive.is_empty()).then(|| {
        let files = if removed { "removed" } else { "left" };
        format!(
            "an earlier run ({name}) was killed: cleanup terminated {} of its processes, {files} its files",
            alive.len()
        )
    })
}

fn is_alive((pid, start): (u32, u64)) -> bool {
    start_time(pid) == Some(start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn cleanup_only_removes_processes_and_files_of_dead_runs() {
        let root = tempfile::tempdir().expect("create a temporary directory");
        let mut recorded = Command::new("sleep").arg("600").spawn().expect("spawn sleep");
        let mut other = Command::new("sleep").arg("600").spawn().expect("spawn sleep");
        // Simulate a dead run with a PID that is in use but a start time that is too early to belong to that process.
        let dead = root.path().join(format!("{PREFIX}{}-1", std::process::id()));
        fs::create_dir(&dead).expect("writable");
        let start_ticks = start_time(recorded.id()).expect("the process is running");
        let lines = format!("{} {start_ticks}\n{} 1\n", recorded.id(), other.id());
        fs::write(dead.join(PROCESSES), lines).expect("writable");
        let (alive, _) = RunDirectory::create_in(root.path()).expect("writable");
        assert!(!dead.exists());
        recorded.wait().expect("the cleanup killed the process");
        assert!(
            other.try_wait().expect("poll the child process").is_none(),
            "a process with the same PID but another start time must survive"
        );

        let (second, messages) = RunDirectory::create_in(root.path()).expect("writable");
        assert!(
            alive.path().exists() && second.path().exists() && messages.is_empty(),
            "the directory of a live run must be kept"
        );
        let path = second.path().to_owned();
        drop(second);
        assert!(!path.exists());

        let kept = root.path().join(format!("{PREFIX}{}-2", std::process::id()));
        fs::create_dir(&kept).expect("writable");
        fs::write(kept.join(KEPT), []).expect("writable");
        let (_third, messages) = RunDirectory::create_in(root.path()).expect("writable");
        assert!(kept.exists() && messages.is_empty());
        other.kill().expect("kill the child process");
        other.wait().expect("wait for the child process");
    }
}

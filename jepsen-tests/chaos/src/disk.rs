//! Injects disk faults into nodes through an `LD_PRELOAD` library.

use crate::{error::Error, preload};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The behavior of a node's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskMode {
    Healthy,
    /// Every write fails because no space is left.
    Full,
    /// Every sync fails.
    FailedSync,
    /// Every sync is delayed by `ms` milliseconds.
    SlowSync {
        ms: u32,
    },
}

/// Controls the disk faults of one node.
#[derive(Clone, Debug)]
pub struct DiskControl {
    mode: PathBuf,
    hits: PathBuf,
    data: PathBuf,
}

impl DiskControl {
    pub fn of(directory: &Path, index: usize) -> DiskControl {
        let name = |prefix: &str| directory.join(format!("{prefix}-{}", index + 1));
        DiskControl { mode: name("disk-mode"), hits: name("disk-hits"), data: name("node") }
    }

    /// Compiles the preload library into `directory` and returns its path.
    pub fn build(directory: &Path) -> Result<PathBuf, Error> {
        preload::build(directory, "disk-faults", include_str!("disk/faults.c"))
    }

    pub fn environment(&self) -> Vec<(String, String)> {
        let pairs = [("CHAOS_DISK_MODE", &self.mode), ("CHAOS_DISK_HITS", &self.hits), ("CHAOS_DISK_DATA", &self.data)];
        pairs.map(|(name, path)| (name.to_owned(), path.display().to_string())).to_vec()
    }

    /// Sets the disk mode. It takes effect with the node's next write or sync.
    pub fn set(&self, mode: DiskMode) -> Result<(), Error> {
        let text = match mode {
            DiskMode::Healthy => String::new(),
            DiskMode::Full => "full".to_owned(),
            DiskMode::FailedSync => "fail".to_owned(),
            DiskMode::SlowSync { ms } => format!("slow {ms}"),
        };
        let new = self.mode.with_extension("new");
        let written = fs::write(&new, text).and_then(|()| fs::rename(&new, &self.mode));
        written.map_err(Error::io("set a node's disk mode"))
    }

    /// Returns the number of calls that have been failed or delayed so far.
    pub fn hits(&self) -> u64 {
        fs::metadata(&self.hits).map_or(0, |metadata| metadata.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// Returns whether `dd` can write and sync a file in the given disk mode.
    fn write_succeeds(control: &DiskControl, library: &Path, mode: DiskMode) -> bool {
        control.set(mode).expect("writable");
        let target = control.data.join("file");
        let mut command = Command::new("dd");
        command.arg("if=/dev/zero").arg(format!("of={}", target.display())).args(["bs=512", "count=1", "conv=fsync"]);
        command.env("LD_PRELOAD", library).envs(control.environment());
        command.output().expect("dd is installed").status.success()
    }

    #[test]
    fn disk_faults_take_effect_and_are_counted() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let library =
            DiskControl::build(directory.path()).expect("a C compiler is installed, because RocksDB needs one");
        let control = DiskControl::of(directory.path(), 0);
        fs::create_dir(&control.data).expect("writable");
        assert!(write_succeeds(&control, &library, DiskMode::Healthy));
        assert_eq!(control.hits(), 0);
        assert!(write_succeeds(&control, &library, DiskMode::SlowSync { ms: 1 }));
        assert_eq!(control.hits(), 1);
        for mode in [DiskMode::Full, DiskMode::FailedSync] {
            let before = control.hits();
            assert!(!write_succeeds(&control, &library, mode), "{mode:?}");
            assert!(control.hits() > before, "{mode:?}");
        }
        assert!(write_succeeds(&control, &library, DiskMode::Healthy));
    }
}

//! Controls the wall clock of nodes through libfaketime. Monotonic time is unaffected, because Stator reads it directly
//! from the kernel.

use crate::error::Error;
use std::{
    fs,
    path::{Path, PathBuf},
};

const LIBRARIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

/// How a wall clock differs from the correct one, starting now.
#[derive(Clone, Copy, Debug)]
pub struct ClockError {
    pub offset_seconds: f64,
    pub speed: f64,
}

impl ClockError {
    pub const NONE: ClockError = ClockError { offset_seconds: 0.0, speed: 1.0 };

    /// Returns libfaketime's syntax for a process of this age. The library applies a speed to all the time since the
    /// process started, and keeps the last speed if none is given (`findings/libfaketime-keeps-a-removed-speed.sh`).
    fn setting(self, age_seconds: f64) -> String {
        let offset_ms = (1e3 * (self.offset_seconds - (self.speed - 1.0) * age_seconds)).round();
        format!("{:+}s x{}", offset_ms / 1e3, self.speed)
    }
}

/// Controls the wall clock of one node.
#[derive(Clone, Debug)]
pub struct ClockControl {
    file: PathBuf,
}

impl ClockControl {
    pub fn of(directory: &Path, index: usize) -> ClockControl {
        ClockControl { file: directory.join(format!("clock-{}", index + 1)) }
    }

    pub fn library() -> Result<PathBuf, Error> {
        let found = LIBRARIES.iter().map(PathBuf::from).find(|path| path.exists());
        found.ok_or_else(|| {
            Error::Usage("clock faults need libfaketime: install it, or run without these faults".to_owned())
        })
    }

    pub fn environment() -> Vec<(String, String)> {
        // Without `FAKETIME_DONT_FAKE_MONOTONIC`, sleeps hang after the clock jumps backward.
        let names = ["FAKETIME_DONT_FAKE_MONOTONIC", "DONT_FAKE_MONOTONIC", "FAKETIME_NO_CACHE"];
        names.map(|name| (name.to_owned(), "1".to_owned())).to_vec()
    }

    pub fn environment_of(&self) -> Vec<(String, String)> {
        // Write the file with the clock offset now, because it must exist before the node starts.
        let _ = self.correct();
        vec![("FAKETIME_TIMESTAMP_FILE".to_owned(), self.file.display().to_string())]
    }

    pub fn correct(&self) -> Result<(), Error> {
        self.set(ClockError::NONE, 0.0)
    }

    /// Sets the clock of a node whose process started `age_seconds` ago.
    pub fn set(&self, error: ClockError, age_seconds: f64) -> Result<(), Error> {
        let new = self.file.with_extension("new");
        let written = fs::write(&new, error.setting(age_seconds) + "\n").and_then(|()| fs::rename(&new, &self.file));
        written.map_err(Error::io("set a node's clock"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_for_an_old_process_changes_the_speed_without_a_jump_and_always_names_the_speed() {
        let setting = |offset_seconds, speed| ClockError { offset_seconds, speed }.setting(1_000.0);
        let settings = [setting(0.0, 2.0), setting(0.0, 0.5), setting(-0.25, 1.0), setting(0.0, 1.0)];
        assert_eq!(settings, ["-1000s x2", "+500s x0.5", "-0.25s x1", "+0s x1"]);
    }
}

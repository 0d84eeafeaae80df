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
        let _ = self.set("+0s");
        vec![("FAKETIME_TIMESTAMP_FILE".to_owned(), self.file.display().to_string())]
    }

    /// Sets the clock offset in libfaketime's syntax: `+60s`, `-60s`, `+0s x2` (double speed) or `+0s` (correct time).
    pub fn set(&self, offset: &str) -> Result<(), Error> {
        let new = self.file.with_extension("new");
        let written = fs::write(&new, format!("{offset}\n")).and_then(|()| fs::rename(&new, &self.file));
        written.map_err(Error::io("set a node's clock"))
    }
}

//! Locates and invokes the `stator` binary under test.

use crate::{ROOT_KEY, ROOT_SECRET};
use std::{env, path::PathBuf, process::Command};

/// Returns a command for the `stator` binary, with the caller's `STATOR_*` environment variables removed.
pub fn stator(arguments: &[&str]) -> Command {
    let mut command = stator_launcher::command([path()]);
    command.args(arguments).env("STATOR_ROOT_ACCESS_KEY", ROOT_KEY).env("STATOR_ROOT_SECRET_KEY", ROOT_SECRET);
    command
}

/// Returns the path in `STATOR_BINARY`, or else the `stator` binary from the same build.
pub(crate) fn path() -> PathBuf {
    if let Some(path) = env::var_os("STATOR_BINARY") {
        return path.into();
    }
    let test = env::current_exe().expect("find the test executable");
    let profile = test.parent().and_then(|deps| deps.parent()).expect("test executables are in PROFILE/deps");
    let path = profile.join("stator");
    assert!(path.exists(), "{} is missing: run `cargo build --bin stator`, or set STATOR_BINARY", path.display());
    path
}

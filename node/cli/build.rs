//! Embeds the commit and build profile for `stator --version`. This is the only crate that is rebuilt after a commit.

use std::{env, path::Path, process::Command};

/// This crate's path in Stator's repository. If the sources are vendored into another repository, the path differs and
/// that repository's commit is ignored.
const CRATE_PATH: &str = "node/cli/";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let mut build = env::var("PROFILE").expect("cargo sets PROFILE");
    if git(&["rev-parse", "--show-prefix"]).is_some_and(|prefix| prefix == CRATE_PATH)
        && let Some(commit) = git(&["log", "-1", "--format=%h, %cs"])
    {
        build = format!("{commit}, {build}");
    }
    println!("cargo:rustc-env=STATOR_BUILD={build}");
    // The reflog of HEAD grows with every commit and branch switch, and each worktree has its own.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo:rerun-if-changed={log}");
    }
}

/// Runs git and returns its output, or `None` if git is missing or fails, for example outside a repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let stdout = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| stdout.trim().to_owned())
}

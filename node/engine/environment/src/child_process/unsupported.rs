//! Replaces `linux.rs` on systems without a sandbox. Every call fails, so that users' code never runs unconfined.

use std::{error::Error, io, process::Command, time::Duration};

pub fn command(_argument: &str) -> io::Result<Command> {
    Err(no_sandbox())
}

pub fn reset_kill_timer(_cpu_time: Duration) -> io::Result<()> {
    Err(no_sandbox())
}

pub fn confine(_growth_bytes: u64) -> Result<(), Box<dyn Error>> {
    Err(no_sandbox().into())
}

fn no_sandbox() -> io::Error {
    let message = "code runs only in a sandbox, which needs Linux. Start the node on Linux or in a Linux container";
    io::Error::new(io::ErrorKind::Unsupported, message)
}

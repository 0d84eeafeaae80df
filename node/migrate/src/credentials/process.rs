//! Runs a profile's `credential_process`.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Process credential provider".

use super::AccessKey;
use crate::prepare::parse_time_ms;
use serde_json::Value;
use std::{io, process::Stdio, time::Duration};
use tokio::{io::AsyncReadExt, process::Command, time::timeout};

/// The time that the program may take, which allows for a prompt.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(120);
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// Runs `command`, and returns the key that it prints and the time at which the key expires.
pub async fn fetch(command: &str) -> Result<(AccessKey, u64), String> {
    let output = timeout(PROCESS_TIMEOUT, run(command)).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    let output = output.map_err(|error| format!("the profile's credential_process failed: {error}"))?;
    // The error does not quote the output, because it may contain a secret.
    let invalid = "the profile's credential_process must print JSON with Version 1, AccessKeyId and SecretAccessKey";
    parse_output(&output).ok_or_else(|| invalid.to_owned())
}

async fn run(command: &str) -> io::Result<Vec<u8>> {
    let mut child = Command::new("/bin/sh").arg("-c").arg(command).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await?;
    }
    let status = child.wait().await?;
    if status.success() { Ok(output) } else { Err(io::Error::other(status.to_string())) }
}

/// Returns the key and the time at which it expires, which is `u64::MAX` for a long-term key.
pub fn parse_output(output: &[u8]) -> Option<(AccessKey, u64)> {
    let output = serde_json::from_slice::<Value>(output).ok().filter(|output| output["Version"] == 1)?;
    let text = |member: &str| output[member].as_str().map(str::to_owned);
    let expiry_ms = output["Expiration"].as_str().map_or(Some(u64::MAX), parse_time_ms)?;
    let (id, secret, session_token) = (text("AccessKeyId")?, text("SecretAccessKey")?, text("SessionToken"));
    Some((AccessKey { id, secret, session_token }, expiry_ms))
}

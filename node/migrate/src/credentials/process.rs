//! Runs a profile's `credential_process`. The provider of aws-config 1.15 hides the program's prompts, such as one for
//! an MFA code, and keeps any amount of output in memory.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Process credential provider".

use crate::prepare::parse_time_ms;
use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, error::CredentialsError, future},
};
use serde_json::Value;
use std::{
    io,
    process::Stdio,
    time::{Duration, UNIX_EPOCH},
};
use tokio::{io::AsyncReadExt, process::Command};

const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// A shell command, which is killed if its caller stops waiting.
#[derive(Debug)]
pub struct CredentialProcess(pub String);

impl ProvideCredentials for CredentialProcess {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        let failed = |error| CredentialsError::provider_error(format!("the credential_process failed: {error}"));
        future::ProvideCredentials::new(async move { run(&self.0).await.map_err(failed) })
    }
}

async fn run(command: &str) -> io::Result<Credentials> {
    let mut child = Command::new("/bin/sh").arg("-c").arg(command).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await?;
    }
    let status = child.wait().await?;
    if !status.success() {
        return Err(io::Error::other(status.to_string()));
    }
    // The error does not quote the output, because it may contain a secret.
    parse(&output).ok_or_else(|| io::Error::other("it must print JSON with Version 1, AccessKeyId and SecretAccessKey"))
}

fn parse(output: &[u8]) -> Option<Credentials> {
    let output = serde_json::from_slice::<Value>(output).ok().filter(|output| output["Version"] == 1)?;
    let text = |member: &str| output[member].as_str().map(str::to_owned);
    let expiry = match text("Expiration") {
        Some(time) => Some(UNIX_EPOCH.checked_add(Duration::from_millis(parse_time_ms(&time)?))?),
        None => None,
    };
    Some(Credentials::new(text("AccessKeyId")?, text("SecretAccessKey")?, text("SessionToken"), expiry, "process"))
}

//! Host state for one run of a WebAssembly module: its event, response, log and resource limits.

use crate::{exchange::Event, log::InstanceLog, runtime_api::RESPONSE_MAX};
use bytes::Bytes;
use stator_environment::Environment;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use wasmtime::ResourceLimiter;

/// Maximum duration of a single sleep by a module. It is longer than any function timeout.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of elements in a WebAssembly table. Each takes eight bytes that do not count against the memory
/// limit.
const TABLE_ELEMENTS_MAX: usize = 1 << 18;
const TABLES_MAX: usize = 4;

/// The reason why a module's execution stops early.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Stop {
    #[error("the WebAssembly function exited with status {0}")]
    Exit(i32),
    #[error("the WebAssembly function's response is too large")]
    TooLarge,
    /// The invocation timed out, or its caller stopped waiting.
    #[error("the WebAssembly function was cancelled, because it timed out or its caller stopped waiting")]
    Cancelled,
}

/// The host state that WASI calls access during one run of a module.
pub(crate) struct Host {
    /// The command-line arguments. The only one is the module's file name.
    pub arguments: Vec<String>,
    /// Environment variables in the form `NAME=value`.
    pub variables: Vec<String>,
    /// The part of the event payload that the module has not read yet.
    pub event: Bytes,
    pub response: Vec<u8>,
    pub log: Arc<InstanceLog>,
    pub environment: Environment,
    /// Cancelled when the instance must stop.
    pub stop_token: CancellationToken,
    /// The Tokio runtime on which the module's thread blocks while it sleeps.
    pub runtime: tokio::runtime::Handle,
    pub memory: MemoryLimiter,
}

impl Host {
    /// Appends bytes to the response. Fails if the response would exceed the size limit.
    pub fn append_response(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        if self.response.len() + bytes.len() > RESPONSE_MAX {
            return Err(Stop::TooLarge);
        }
        self.response.extend_from_slice(bytes);
        Ok(())
    }

    /// Sleeps for `time`. Fails early if the instance is stopped.
    pub fn wait(&self, time: Duration) -> Result<(), Stop> {
        match self.runtime.block_on(self.environment.timeout(time.min(WAIT_MAX), self.stop_token.cancelled())) {
            Some(()) => Err(Stop::Cancelled),
            None => Ok(()),
        }
    }
}

/// Enforces a module's memory limit and records its peak usage.
pub(crate) struct MemoryLimiter {
    limit_bytes: usize,
    pub peak_bytes: usize,
    /// Whether the module's latest request for more memory was denied.
    pub refused: bool,
}

impl MemoryLimiter {
    pub fn new(megabytes: u32) -> MemoryLimiter {
        MemoryLimiter { limit_bytes: (megabytes as usize) << 20, peak_bytes: 0, refused: false }
    }
}

impl ResourceLimiter for MemoryLimiter {
    fn memory_growing(&mut self, _current: usize, desired: usize, _maximum: Option<usize>) -> wasmtime::Result<bool> {
        self.refused = desired > self.limit_bytes;
        if !self.refused {
            self.peak_bytes = desired;
        }
        Ok(!self.refused)
    }

    fn table_growing(&mut self, _current: usize, desired: usize, _maximum: Option<usize>) -> wasmtime::Result<bool> {
        Ok(desired <= TABLE_ELEMENTS_MAX)
    }

    fn instances(&self) -> usize {
        1
    }

    fn tables(&self) -> usize {
        TABLES_MAX
    }

    fn memories(&self) -> usize {
        1
    }
}

/// Returns the environment variables that describe one event to a WebAssembly module. They hold the values that
/// Lambda's Runtime API would send as HTTP headers, under CGI-style names.
pub(crate) fn event_variables(event: &Event) -> impl Iterator<Item = String> {
    let deadline = event.deadline_ms.to_string();
    let values = [
        ("LAMBDA_RUNTIME_AWS_REQUEST_ID", Some(event.request_id.clone())),
        ("LAMBDA_RUNTIME_DEADLINE_MS", Some(deadline)),
        ("LAMBDA_RUNTIME_INVOKED_FUNCTION_ARN", Some(event.function_arn.clone())),
        ("LAMBDA_RUNTIME_CLIENT_CONTEXT", event.client_context.clone()),
        ("_X_AMZN_TRACE_ID", Some(event.trace_id.clone())),
    ];
    values.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?)))
}

//! Host state for one run of a WebAssembly module: its WASI context and resource limits.

use crate::exchange::Event;
use wasmtime::ResourceLimiter;
use wasmtime_wasi::p1::WasiP1Ctx;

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
    pub wasi: WasiP1Ctx,
    pub memory: MemoryLimiter,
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
pub(crate) fn event_variables(event: &Event) -> Vec<(&'static str, String)> {
    let deadline = event.deadline_ms.to_string();
    let values = [
        ("LAMBDA_RUNTIME_AWS_REQUEST_ID", Some(event.request_id.clone())),
        ("LAMBDA_RUNTIME_DEADLINE_MS", Some(deadline)),
        ("LAMBDA_RUNTIME_INVOKED_FUNCTION_ARN", Some(event.function_arn.clone())),
        ("LAMBDA_RUNTIME_CLIENT_CONTEXT", event.client_context.clone()),
        ("_X_AMZN_TRACE_ID", Some(event.trace_id.clone())),
    ];
    values.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

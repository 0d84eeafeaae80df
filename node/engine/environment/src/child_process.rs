//! Starts and confines a child process that only computes: the same binary, which answers requests on its standard
//! input. CloudFront Functions and the JSONata expressions of Step Functions run in such processes.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod unsupported;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use unsupported::*;

/// The signal that ends a child at the time given to [`reset_kill_timer`].
pub const KILL_TIMER_SIGNAL: i32 = libc::SIGPROF;

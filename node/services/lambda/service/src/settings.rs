//! Operator settings for function invocation.

use stator_environment::Backoff;
use std::time::Duration;

/// Settings for function invocation. `Default` returns the default that each field documents.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Maximum total code size of all functions and versions. Must be the same on all nodes. Default: Lambda's quota of
    /// 75 GB.
    pub code_bytes_max: Option<u64>,
    /// Delays before the first and second retry of a failed asynchronous event. Default: 1 and 2 minutes, as in Lambda.
    pub retry_delays: [Duration; 2],
    /// Initial and maximum backoff for an event whose function could not be called. Default: 1 second and 5 minutes.
    pub throttle_waits: [Duration; 2],
    /// Maximum number of asynchronous events that a node processes concurrently. One function gets at most half of
    /// them. A function with no running event may start one even at the limit, up to four times the limit in total.
    /// Default: 64.
    pub events_max: usize,
    /// Interval between garbage collections of code that no function version refers to. Default: 10 minutes.
    pub code_sweep_interval: Duration,
    /// The time for which unreferenced code is kept after its upload. Must be well above the longest time allowed
    /// between an upload and the creation of the function version that uses it
    /// ([`UPLOAD_AGE_MS_MAX`](stator_lambda_model::state::UPLOAD_AGE_MS_MAX)). Default: 1 hour.
    pub unused_code_retention: Duration,
    /// Timeout for a control plane request. Default: 5 s.
    pub control_timeout: Duration,
    /// Timeout for a request that uploads or downloads code. Default: 60 s.
    pub upload_timeout: Duration,
    /// Whether clients reach this node over HTTPS. Default: `false`.
    pub is_tls: bool,
    /// Whether destinations are written, and output is logged, only if the function's role may do so. Default: `true`.
    pub policies_are_enforced: bool,
}

impl Settings {
    /// Returns the backoff after a temporary error, given the number of consecutive `earlier` errors.
    pub(crate) fn backoff(&self, earlier: u64) -> Duration {
        let [min, max] = self.throttle_waits;
        Backoff { min, max }.delay(u32::try_from(earlier).unwrap_or(u32::MAX))
    }

    /// Returns the longest delay by which an event can be postponed.
    pub(crate) fn wait_max(&self) -> Duration {
        self.retry_delays.into_iter().chain(self.throttle_waits).max().unwrap_or_default()
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            code_bytes_max: None,
            retry_delays: [Duration::from_secs(60), Duration::from_secs(120)],
            throttle_waits: [Duration::from_secs(1), Duration::from_secs(300)],
            events_max: 64,
            code_sweep_interval: Duration::from_secs(600),
            unused_code_retention: Duration::from_secs(3_600),
            control_timeout: Duration::from_secs(5),
            upload_timeout: Duration::from_secs(60),
            is_tls: false,
            policies_are_enforced: true,
        }
    }
}

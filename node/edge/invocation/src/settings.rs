//! Settings of functions that operators can change.

use std::time::Duration;

/// Settings of functions. `Default` gives the defaults that the doc lines name.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Most bytes of code of all functions and versions; the same on all nodes. Default: Lambda's quota, 75 GB.
    pub code_bytes_max: Option<u64>,
    /// How long an event waits for its first and its second retry. Default: 1 and 2 minutes, as at Lambda.
    pub retry_waits: [Duration; 2],
    /// How long an event waits if its function could not be called, at first and at most. Default: 1 second and 5 minutes.
    pub throttle_waits: [Duration; 2],
    /// Slots for events that all functions of a node share; one function gets at most half. If none is free, a function
    /// without a slot still gets one, up to four times this number in total. Default 64.
    pub events_max: usize,
    /// How often a node looks for events that are due. Default 200 ms.
    pub events_look_every: Duration,
    /// How often a node looks for code that no version refers to. Default 10 minutes.
    pub sweep_every: Duration,
    /// For how long code without a version is kept after its upload. Must be well above the time within which a version may refer to it
    /// ([`UPLOAD_AGE_MS_MAX`](stator_catalog::UPLOAD_AGE_MS_MAX)). Default 1 hour.
    pub code_kept_for: Duration,
    /// Longest time that a request of the control plane is worked on. Default 5 s.
    pub control_time_max: Duration,
    /// The same of one that carries code. Default 60 s.
    pub upload_time_max: Duration,
    /// The retention of log groups that are created for functions, in days; `None`: for ever. Default 14.
    pub log_retention_days: Option<u32>,
    /// Most bytes of lines that wait to be stored. Default 32 MiB.
    pub log_bytes_max: usize,
    /// Clients reach this node by HTTPS. Default: no.
    pub is_tls: bool,
    /// Whether the policies of destination tables apply. Default: yes.
    pub policies_are_enforced: bool,
}

impl Settings {
    /// The wait after a temporary error that follows `earlier` others in a row.
    pub(crate) fn backoff(&self, earlier: u64) -> Duration {
        let [least, most] = self.throttle_waits;
        least.saturating_mul(1_u32 << earlier.min(16)).min(most)
    }

    /// The longest time by which an event is postponed.
    pub(crate) fn wait_max(&self) -> Duration {
        self.retry_waits.into_iter().chain(self.throttle_waits).max().unwrap_or_default()
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            code_bytes_max: None,
            retry_waits: [Duration::from_secs(60), Duration::from_secs(120)],
            throttle_waits: [Duration::from_secs(1), Duration::from_secs(300)],
            events_max: 64,
            events_look_every: Duration::from_millis(200),
            sweep_every: Duration::from_secs(600),
            code_kept_for: Duration::from_secs(3_600),
            control_time_max: Duration::from_secs(5),
            upload_time_max: Duration::from_secs(60),
            log_retention_days: Some(14),
            log_bytes_max: 32 << 20,
            is_tls: false,
            policies_are_enforced: true,
        }
    }
}

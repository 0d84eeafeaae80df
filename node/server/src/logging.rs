//! Logging to stderr, either as human-readable text or as one JSON object per line.

mod repeats;

use crate::{
    error::ServerError,
    settings::{LogFormat, Logs},
};
use repeats::RateLimitedFormat;
use std::{
    io::IsTerminal,
    sync::atomic::{AtomicBool, Ordering},
};
use tracing_subscriber::{EnvFilter, fmt};

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Returns whether logs are JSON. If so, the process prints only log events, so that a log collector can parse every
/// line.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Initializes logging for the whole process. `level_default` applies if `--log-level` is not set.
pub fn start(logs: &Logs, level_default: &str) -> Result<(), ServerError> {
    let level = logs.log_level.as_deref().unwrap_or(level_default);
    // openraft logs each failed message of each group. Its fatal errors are logged as failures of the replica.
    let levels = if level.contains("openraft") { level.to_owned() } else { format!("openraft=off,{level}") };
    let filter =
        EnvFilter::try_new(levels).map_err(|error| ServerError::Usage(format!("--log-level {level}: {error}")))?;
    // A node can outlive its terminal. Reporting a failed log write to the same closed output would panic.
    let builder = fmt().with_env_filter(filter).with_writer(std::io::stderr).log_internal_errors(false);
    let (log, is_terminal) = (logs.log, std::io::stderr().is_terminal());
    match log {
        LogFormat::Text => {
            builder
                .with_ansi(is_terminal)
                .event_format(RateLimitedFormat::new(fmt::format().with_ansi(is_terminal), log))
                .init();
        }
        LogFormat::Json => {
            builder.json().flatten_event(true).map_event_format(|json| RateLimitedFormat::new(json, log)).init()
        }
    }
    if matches!(log, LogFormat::Json) {
        IS_JSON.store(true, Ordering::Relaxed);
        std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
    }
    Ok(())
}

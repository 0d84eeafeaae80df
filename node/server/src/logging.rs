//! Logs: text for people or one JSON object a line, to the standard error output.

mod repeats;

use crate::{
    error::ServerError,
    settings::{LogFormat, Logs},
    show,
};
use repeats::Sparing;
use std::{
    io::IsTerminal,
    sync::atomic::{AtomicBool, Ordering},
};
use tracing_subscriber::{EnvFilter, fmt};

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Whether the log is JSON. Then the process prints nothing but log events, so that a collector can parse every line.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Prints a line about the node's start for its operator, or logs it if the log is JSON.
pub fn announce(text: &str) {
    if is_json() { tracing::info!("{}", text.trim()) } else { show::line(text) }
}

/// Begins logging, for the whole process. `level_default` holds if the operator said nothing.
pub fn start(logs: &Logs, level_default: &str) -> Result<(), ServerError> {
    let level = logs.log_level.as_deref().unwrap_or(level_default);
    // To openraft every node that stops is an error. What matters of its errors reaches us, and is told in our words.
    let levels = if level.contains("openraft") { level.to_owned() } else { format!("openraft=off,{level}") };
    let filter =
        EnvFilter::try_new(levels).map_err(|error| ServerError::Usage(format!("--log-level {level}: {error}")))?;
    // A node outlives its terminal. Reporting a failed write to the same closed output would panic.
    let builder = fmt().with_env_filter(filter).with_writer(std::io::stderr).log_internal_errors(false);
    let (log, is_terminal) = (logs.log, std::io::stderr().is_terminal());
    match log {
        LogFormat::Text => {
            builder.with_ansi(is_terminal).event_format(Sparing::new(fmt::format().with_ansi(is_terminal), log)).init();
        }
        LogFormat::Json => builder.json().flatten_event(true).map_event_format(|json| Sparing::new(json, log)).init(),
    }
    if matches!(log, LogFormat::Json) {
        IS_JSON.store(true, Ordering::Relaxed);
        std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
    }
    Ok(())
}

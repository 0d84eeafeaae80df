//! `stator logs FUNCTION`: prints a function's log output, and optionally follows it.

use super::connection::{call_failed, connect_any};
use crate::{args::AnyTarget, output};
use stator_admin::client::Channel;
use stator_cluster::admin::text;
use stator_proto::admin::{FindLogsRequest, LogEvent, admin_client::AdminClient};
use stator_server::error::ServerError;
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Interval between polls for new log events with `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How far back each poll searches, because log lines from different function instances can arrive out of order.
const LOOKBACK_MS: u64 = 15_000;

/// Options of `stator logs`.
pub struct LogsOptions {
    pub function: String,
    pub filter: String,
    pub since: Duration,
    pub follow: bool,
}

pub async fn run(target: AnyTarget, options: LogsOptions) -> Result<(), ServerError> {
    let mut client = connect_any(&target).await?;
    let since_ms = u64::try_from(options.since.as_millis()).unwrap_or(u64::MAX);
    let begin_ms = now_ms().saturating_sub(since_ms);
    let mut printed = PrintedEvents { begin_ms, latest_ms: begin_ms, ids: BTreeMap::new() };
    loop {
        show_new(&mut client, &options, &mut printed).await?;
        if !options.follow {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Tracks the log events already printed, to avoid duplicates.
struct PrintedEvents {
    begin_ms: u64,
    latest_ms: u64,
    /// Timestamps in ms of printed events that the next poll may return again, by event ID.
    ids: BTreeMap<String, u64>,
}

impl PrintedEvents {
    /// Returns the start time for the next poll, in ms since the Unix epoch.
    fn start_ms(&self) -> u64 {
        self.latest_ms.saturating_sub(LOOKBACK_MS).max(self.begin_ms)
    }

    /// Records the event and returns `true` if it has not been printed before.
    fn insert(&mut self, event: &LogEvent) -> bool {
        self.latest_ms = self.latest_ms.max(event.at_ms);
        self.ids.insert(event.id.clone(), event.at_ms).is_none()
    }
}

async fn show_new(
    client: &mut AdminClient<Channel>,
    options: &LogsOptions,
    printed: &mut PrintedEvents,
) -> Result<(), ServerError> {
    let start_ms = printed.start_ms();
    let mut next_token = String::new();
    loop {
        let (function, filter) = (options.function.clone(), options.filter.clone());
        let request = FindLogsRequest { function, filter, start_ms, next_token };
        let reply = client.find_logs(request).await.map_err(call_failed)?.into_inner();
        for event in reply.events {
            if printed.insert(&event) {
                output::line(&format!("{} {}", text::timestamp(event.at_ms), printable(&event.message)));
            }
        }
        output::check_output()?;
        next_token = reply.next_token;
        if next_token.is_empty() {
            break;
        }
    }
    let start_ms = printed.start_ms();
    printed.ids.retain(|_, at_ms| *at_ms >= start_ms);
    Ok(())
}

/// Formats a log message for display. A carriage return becomes a line break, because runtimes use it to keep a
/// traceback in one event. Other control characters are escaped.
fn printable(message: &str) -> String {
    output::escape_controls(&message.trim_end().replace("\r\n", "\n").replace('\r', "\n"))
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_message_breaks_lines_at_carriage_returns_and_escapes_other_controls() {
        assert_eq!(printable("Traceback\r  File\r\n\tx\x1b[0m\r\n"), "Traceback\n  File\n\tx\\u001b[0m");
    }
}

//! Progress display for long-running commands, on stderr. On a terminal it updates one line in place. Otherwise it
//! prints a new line periodically.

use crate::{settings::size::Size, show};
use stator_proto::backups::Progress;
use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between progress lines when stderr is not a terminal, and between retry notices.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

pub struct Meter {
    started_at: Instant,
    printed_at: Instant,
    /// Time and byte count of the first sample, used to compute the rate. The work may have started long before this
    /// command.
    first_sample: Option<(Instant, u64)>,
}

impl Default for Meter {
    fn default() -> Meter {
        Meter { started_at: Instant::now(), printed_at: Instant::now(), first_sample: None }
    }
}

impl Meter {
    /// Displays progress. `unit` is the plural noun for `progress.items`, and `last_error` is the current error, or
    /// empty.
    pub fn show(&mut self, unit: &str, progress: Progress, last_error: &str) {
        let since_first =
            (progress.bytes > 0).then(|| *self.first_sample.get_or_insert((Instant::now(), progress.bytes)));
        let text = describe(unit, progress, since_first.map(|(at, bytes)| (at.elapsed(), bytes)));
        if self.printed_at.elapsed() >= PRINT_INTERVAL && !last_error.is_empty() {
            self.line(&format!("{text}; retrying after an error: {last_error}"));
        }
        self.set_status(&text);
    }

    pub fn set_status(&mut self, text: &str) {
        if io::stderr().is_terminal() {
            write(text);
        } else if self.printed_at.elapsed() >= PRINT_INTERVAL {
            self.line(text);
        }
    }

    /// Displays progress, then sleeps until the next poll is due.
    pub async fn show_and_wait(&mut self, unit: &str, progress: Option<Progress>, last_error: &str) {
        match progress {
            Some(progress) => self.show(unit, progress, last_error),
            None if !last_error.is_empty() => self.set_status(&format!("waiting: {last_error}")),
            None => {}
        }
        tokio::time::sleep((self.started_at.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
    }

    pub fn line(&mut self, text: &str) {
        self.printed_at = Instant::now();
        write(&format!("{text}\n"));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        write("");
    }
}

/// Formats a progress line. `earlier` is the age and byte count of an earlier sample, used to estimate the remaining
/// time.
fn describe(unit: &str, progress: Progress, earlier: Option<(Duration, u64)>) -> String {
    let Progress { items, bytes, bytes_expected } = progress;
    let mut text = format!("{}, {}", show::counted(items, unit), Size(bytes));
    if bytes_expected > bytes {
        text += &format!(" of about {}", Size(bytes_expected));
        if let Some((ago, then)) = earlier.filter(|(_, then)| bytes > *then) {
            let left_seconds = ago.as_secs_f64() * (bytes_expected - bytes) as f64 / (bytes - then) as f64;
            text += &format!(", {} left", show::duration((left_seconds.ceil() * 1_000.0) as u64));
        }
    }
    text
}

/// Overwrites the progress line. Write errors are ignored, because there is nowhere to report that stderr is closed.
fn write(text: &str) {
    let _ = write!(io::stderr(), "{}{text}", if io::stderr().is_terminal() { "\r\x1b[K" } else { "" });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_is_estimated_from_observed_rate() {
        let progress = Progress { items: 3_000, bytes: 3 << 20, bytes_expected: 23 << 20 };
        let text = describe("items", progress, Some((Duration::from_secs(10), 1 << 20)));
        assert!(text.starts_with("3,000 items, 3") && text.ends_with(", 1m 40s left"), "{text}");
        assert!(!describe("items", progress, Some((Duration::ZERO, 3 << 20))).contains("left"));
    }
}

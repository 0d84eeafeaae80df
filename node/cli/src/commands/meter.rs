//! Progress display for long-running commands, on stderr. On a terminal it updates one line in place. Otherwise it
//! prints a new line periodically.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use stator_cluster::admin::{Size, text};
use stator_proto::backups::Progress;
use std::{
    io::{self, Write},
    time::{Duration, Instant},
};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Minimum interval between progress lines when stderr is not a terminal, and between retry notices.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

pub struct Meter {
    bar: ProgressBar,
    printed_at: Instant,
}

impl Default for Meter {
    fn default() -> Meter {
        let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
        Meter {
            bar: ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear),
            printed_at: Instant::now(),
        }
    }
}

impl Meter {
    /// Displays progress. `unit` is the plural noun for `progress.items`, and `last_error` is the current error, or
    /// empty.
    pub fn update(&mut self, unit: &str, progress: Progress, last_error: &str) {
        let is_first_sample = self.bar.position() == 0;
        self.bar.set_length(progress.bytes_expected);
        self.bar.set_position(progress.bytes);
        if is_first_sample {
            // The operation may have started long before this command, so the first progress value says nothing about
            // the rate of progress.
            self.bar.reset_eta();
        }
        let text = describe(unit, progress, self.bar.eta());
        if self.printed_at.elapsed() >= PRINT_INTERVAL && !last_error.is_empty() {
            self.line(&format!("{text}; retrying after an error: {last_error}"));
        }
        self.set_status(&text);
    }

    pub fn set_status(&mut self, text: &str) {
        if !self.bar.is_hidden() {
            self.bar.set_message(text.to_owned());
        } else if self.printed_at.elapsed() >= PRINT_INTERVAL {
            self.line(text);
        }
    }

    /// Displays progress, then sleeps until the next poll is due.
    pub async fn update_and_wait(&mut self, unit: &str, progress: Option<Progress>, last_error: &str) {
        match progress {
            Some(progress) => self.update(unit, progress, last_error),
            None if !last_error.is_empty() => self.set_status(&format!("waiting: {last_error}")),
            None => {}
        }
        tokio::time::sleep((self.bar.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
    }

    pub fn line(&mut self, text: &str) {
        self.printed_at = Instant::now();
        self.bar.set_message("");
        // Ignore a write error, because there is nowhere to report that stderr is closed.
        let _ = self.bar.suspend(|| writeln!(io::stderr(), "{text}"));
    }
}

/// Formats a progress line. `remaining` is the estimated time until completion, or zero if it is unknown.
fn describe(unit: &str, progress: Progress, remaining: Duration) -> String {
    let Progress { items, bytes, bytes_expected } = progress;
    let mut text = format!("{}, {}", text::counted(items, unit), Size(bytes));
    if bytes_expected > bytes {
        text += &format!(" of about {}", Size(bytes_expected));
        if !remaining.is_zero() {
            text += &format!(", {} left", text::duration(remaining.as_secs().max(1).saturating_mul(1_000)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_is_printed_only_if_it_is_known() {
        let progress = Progress { items: 3_000, bytes: 3 << 20, bytes_expected: 23 << 20 };
        let text = describe("items", progress, Duration::from_secs(100));
        assert!(text.starts_with("3,000 items, 3") && text.ends_with(", 1m 40s left"), "{text}");
        assert!(!describe("items", progress, Duration::ZERO).contains("left"));
    }
}

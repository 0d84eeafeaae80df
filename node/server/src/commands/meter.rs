//! How far long work has come, on the standard error output: in one line of a terminal, else in a line now and then.

use crate::{settings::size::Size, show};
use stator_proto::backups::Progress;
use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

const LOOK_LEAST: Duration = Duration::from_millis(50);
const LOOK_MOST: Duration = Duration::from_secs(1);
/// Where a line cannot be written over.
const TELL_EVERY: Duration = Duration::from_secs(5);

pub struct Meter {
    begun: Instant,
    told: Instant,
    /// When bytes were first seen, and how many: the work may have begun long before this command.
    first: Option<(Instant, u64)>,
}

impl Default for Meter {
    fn default() -> Meter {
        Meter { begun: Instant::now(), told: Instant::now(), first: None }
    }
}

impl Meter {
    /// `things`: what `progress.items` counts.
    pub fn show(&mut self, things: &str, progress: Progress, trouble: &str) {
        let since_first = (progress.bytes > 0).then(|| *self.first.get_or_insert((Instant::now(), progress.bytes)));
        let text = describe(things, progress, since_first.map(|(at, bytes)| (at.elapsed(), bytes)));
        if self.told.elapsed() >= TELL_EVERY && !trouble.is_empty() {
            self.line(&format!("{text}; it is tried again, as {trouble}"));
        }
        self.tell(&text);
    }

    pub fn tell(&mut self, text: &str) {
        if io::stderr().is_terminal() {
            write(text);
        } else if self.told.elapsed() >= TELL_EVERY {
            self.line(text);
        }
    }

    /// Returns when it is time for the next look.
    pub async fn show_and_wait(&mut self, things: &str, progress: Option<Progress>, trouble: &str) {
        match progress {
            Some(progress) => self.show(things, progress, trouble),
            None if !trouble.is_empty() => self.tell(&format!("waiting, as {trouble}")),
            None => {}
        }
        tokio::time::sleep((self.begun.elapsed() / 4).clamp(LOOK_LEAST, LOOK_MOST)).await;
    }

    pub fn line(&mut self, text: &str) {
        self.told = Instant::now();
        write(&format!("{text}\n"));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        write("");
    }
}

/// `earlier`: how long ago so many bytes were done.
fn describe(things: &str, progress: Progress, earlier: Option<(Duration, u64)>) -> String {
    let Progress { items, bytes, bytes_expected } = progress;
    let mut text = format!("{}, {}", show::counted(items, things), Size(bytes));
    if bytes_expected > bytes {
        text += &format!(" of about {}", Size(bytes_expected));
        if let Some((ago, then)) = earlier.filter(|(_, then)| bytes > *then) {
            let left_seconds = ago.as_secs_f64() * (bytes_expected - bytes) as f64 / (bytes - then) as f64;
            text += &format!(", {} left", show::duration((left_seconds.ceil() * 1_000.0) as u64));
        }
    }
    text
}

/// Over the line of progress. Nobody is left to be told of an output that was closed.
fn write(text: &str) {
    let _ = write!(io::stderr(), "{}{text}", if io::stderr().is_terminal() { "\r\x1b[K" } else { "" });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_by_the_rate_that_was_seen() {
        let progress = Progress { items: 3_000, bytes: 3 << 20, bytes_expected: 23 << 20 };
        let text = describe("items", progress, Some((Duration::from_secs(10), 1 << 20)));
        assert!(text.starts_with("3,000 items, 3") && text.ends_with(", 1m 40s left"), "{text}");
        assert!(!describe("items", progress, Some((Duration::ZERO, 3 << 20))).contains("left"));
    }
}

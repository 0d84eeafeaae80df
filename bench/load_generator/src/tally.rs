//! Latencies and errors recorded by the workers during one measurement.

use hdrhistogram::Histogram;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant, UNIX_EPOCH},
};

/// Upper bound of the latency histogram. It exceeds the time that connecting and waiting for two replies can take.
const LATENCY_US_MAX: u64 = 120_000_000;
/// Maximum number of distinct error kinds. Further kinds are counted as "other".
const ERROR_KINDS_MAX: usize = 32;

/// Operation latencies and error counts of a group of workers.
#[derive(Debug)]
pub struct Tally {
    pub latency_us: Histogram<u64>,
    pub errors: BTreeMap<String, u64>,
    /// The full message of one of the errors.
    pub error_example: Option<String>,
    /// End time (µs since the Unix epoch) and latency (µs) of each operation. `None` unless `--latencies` is given.
    pub samples_us: Option<Vec<(u64, u64)>>,
}

impl Tally {
    pub fn new() -> Tally {
        let latency_us =
            Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the histogram bounds and precision are valid");
        Tally { latency_us, errors: BTreeMap::new(), error_example: None, samples_us: None }
    }

    /// Creates a tally that also records every individual operation.
    pub fn with_samples() -> Tally {
        Tally { samples_us: Some(Vec::new()), ..Tally::new() }
    }

    pub fn succeeded(&mut self, latency: Duration) {
        let latency_us = microseconds(latency).max(1);
        self.latency_us.saturating_record(latency_us);
        if let Some(samples) = &mut self.samples_us {
            samples.push((microseconds(UNIX_EPOCH.elapsed().unwrap_or_default()), latency_us));
        }
    }

    pub fn failed(&mut self, kind: String, example: impl FnOnce() -> String) {
        self.error_example.get_or_insert_with(example);
        if self.errors.len() < ERROR_KINDS_MAX || self.errors.contains_key(&kind) {
            *self.errors.entry(kind).or_default() += 1;
        } else {
            *self.errors.entry("other".into()).or_default() += 1;
        }
    }

    pub fn add(&mut self, other: Tally) {
        self.latency_us.add(&other.latency_us).expect("all histograms have the same bounds");
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        self.error_example = self.error_example.take().or(other.error_example);
        if let Some(samples) = &mut self.samples_us {
            samples.extend(other.samples_us.into_iter().flatten());
        }
    }
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The measured interval of a run, which starts at the end of the warm-up.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub from: Instant,
    pub until: Instant,
}

impl Window {
    pub fn contains(&self, at: Instant) -> bool {
        self.from <= at && at <= self.until
    }
}

/// Counters shared by all workers and read by the progress line.
#[derive(Debug)]
pub struct Progress {
    started: Instant,
    done: AtomicU64,
    failed: AtomicU64,
    /// Time of the last successful operation, in microseconds since the start.
    last_success_us: AtomicU64,
    gap_us_max: AtomicU64,
}

impl Progress {
    pub fn new(started: Instant) -> Progress {
        Progress {
            started,
            done: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            last_success_us: AtomicU64::new(0),
            gap_us_max: AtomicU64::new(0),
        }
    }

    pub fn succeeded(&self, at: Instant, window: &Window) {
        self.done.fetch_add(1, Ordering::Relaxed);
        if window.contains(at) {
            self.close_gap(at, window);
        }
    }

    pub fn failed(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the longest interval within the window in which no worker succeeded. Call it after the workers have
    /// finished.
    pub fn gap_max(&self, window: &Window) -> Duration {
        self.close_gap(window.until, window);
        Duration::from_micros(self.gap_us_max.load(Ordering::Relaxed))
    }

    /// Returns the numbers of successful and failed operations so far, including the warm-up.
    pub fn counts(&self) -> (u64, u64) {
        (self.done.load(Ordering::Relaxed), self.failed.load(Ordering::Relaxed))
    }

    fn close_gap(&self, at: Instant, window: &Window) {
        let us = |at: Instant| microseconds(at.saturating_duration_since(self.started));
        let last = self.last_success_us.fetch_max(us(at), Ordering::Relaxed).max(us(window.from));
        self.gap_us_max.fetch_max(us(at).saturating_sub(last), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_max_returns_the_longest_interval_without_a_success() {
        let started = Instant::now();
        let at = |ms| started + Duration::from_millis(ms);
        let window = Window { from: at(100), until: at(1_000) };
        for (successes, gap_ms) in
            [(vec![], 900), (vec![50], 900), (vec![50, 300, 400], 600), (vec![150, 700, 990, 1_200], 550)]
        {
            let progress = Progress::new(started);
            successes.iter().for_each(|&ms| progress.succeeded(at(ms), &window));
            assert_eq!(progress.gap_max(&window), Duration::from_millis(gap_ms), "{successes:?}");
        }
    }

    #[test]
    fn individual_latencies_are_recorded_only_if_requested() {
        for (new, expected) in [(Tally::new as fn() -> Tally, None), (Tally::with_samples, Some(vec![7, 9]))] {
            let (mut total, mut worker) = (new(), new());
            for latency_us in [7, 9] {
                worker.succeeded(Duration::from_micros(latency_us));
            }
            total.add(worker);
            let latencies =
                total.samples_us.map(|samples| samples.into_iter().map(|(_, latency_us)| latency_us).collect());
            assert_eq!(latencies, expected);
        }
    }

    #[test]
    fn number_of_error_kinds_is_bounded() {
        let mut tally = Tally::new();
        for number in 0..1_000 {
            tally.failed(format!("kind {number}"), || number.to_string());
        }
        assert_eq!((tally.errors.len(), tally.errors["other"]), (ERROR_KINDS_MAX + 1, 968));
        assert_eq!(tally.error_example.as_deref(), Some("0"));
    }
}

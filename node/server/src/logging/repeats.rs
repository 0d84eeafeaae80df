//! Rate-limits repeated warnings with exponential backoff, and reports how many were suppressed.

use crate::settings::LogFormat;
use parking_lot::Mutex;
use stator_environment::Backoff;
use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    time::{Duration, Instant},
};
use tracing::{Event, Level, Subscriber, field::Field, level_filters::LevelFilter};
use tracing_subscriber::{
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

/// Number of times a warning is logged before rate limiting starts.
const INITIAL_BURST: u32 = 3;
/// The suppression periods of a repeated warning. They grow each time the warning is logged again.
const PAUSES: Backoff = Backoff { min: Duration::from_secs(60), max: Duration::MAX };
/// A warning's rate limit is reset once the warning has not occurred for this long.
const RESET_AFTER: Duration = Duration::from_secs(3_600);
/// Log fields that distinguish warnings from the same call site. Partition and request IDs are excluded, because when
/// one fails, thousands do.
const SUBJECTS: [&str; 7] = ["message", "node", "function", "mapping", "region", "table", "api"];
/// Maximum number of distinct warnings tracked per call site. All further ones share a single rate limit.
const SUBJECTS_MAX: usize = 32;

/// A log formatter that wraps another formatter and suppresses repeated warnings and errors.
pub struct RateLimitedFormat<F> {
    format: F,
    kind: LogFormat,
    by_callsite: Mutex<HashMap<tracing::callsite::Identifier, Repeats>>,
}

impl<F> RateLimitedFormat<F> {
    pub fn new(format: F, kind: LogFormat) -> RateLimitedFormat<F> {
        RateLimitedFormat { format, kind, by_callsite: Mutex::default() }
    }
}

impl<S, N, F> FormatEvent<S, N> for RateLimitedFormat<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        // Do not suppress anything at debug level, where the user wants every line.
        if *event.metadata().level() > Level::WARN || LevelFilter::current() >= LevelFilter::DEBUG {
            return self.format.format_event(context, out, event);
        }
        let (line, subject) = (event.metadata().callsite(), subject(event));
        let suppressed = self.by_callsite.lock().entry(line).or_default().admit(subject, Instant::now());
        match suppressed {
            None => Ok(()),
            Some(0) => self.format.format_event(context, out, event),
            Some(suppressed) => {
                let mut line = String::new();
                self.format.format_event(context, Writer::new(&mut line), event)?;
                match line.strip_suffix("}\n").filter(|_| self.kind == LogFormat::Json) {
                    Some(open) => writeln!(out, "{open},\"suppressed\":{suppressed}}}"),
                    None => writeln!(out, "{} suppressed={suppressed}", line.trim_end()),
                }
            }
        }
    }
}

fn subject(event: &Event<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        if SUBJECTS.contains(&field.name()) {
            let mut text = format!("{value:?}");
            // Ignore digits, so that messages differing only in a time or a count are treated as the same warning.
            text.retain(|character| field.name() != "message" || !character.is_ascii_digit());
            text.hash(&mut hasher);
        }
    });
    hasher.finish()
}

/// Rate-limit state of the warnings from one call site, keyed by a hash of their distinguishing fields.
#[derive(Default)]
struct Repeats(HashMap<Option<u64>, Repeat>);

struct Repeat {
    seen_at: Instant,
    written_at: Instant,
    written: u32,
    suppressed: u64,
}

impl Repeats {
    /// Returns `None` if this warning is to be suppressed. Otherwise returns the number suppressed since it was last
    /// logged.
    fn admit(&mut self, subject: u64, now: Instant) -> Option<u64> {
        self.0.retain(|_, repeat| now - repeat.seen_at < RESET_AFTER);
        let subject = Some(subject).filter(|_| self.0.len() < SUBJECTS_MAX || self.0.contains_key(&Some(subject)));
        let repeat =
            self.0.entry(subject).or_insert(Repeat { seen_at: now, written_at: now, written: 0, suppressed: 0 });
        repeat.seen_at = now;
        let pause = repeat.written.checked_sub(INITIAL_BURST).map(|pauses| PAUSES.delay(pauses));
        if now - repeat.written_at < pause.unwrap_or_default() {
            repeat.suppressed += 1;
            return None;
        }
        (repeat.written_at, repeat.written) = (now, repeat.written + 1);
        Some(std::mem::take(&mut repeat.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    #[test]
    fn warning_repeated_every_second_is_logged_13_times_in_the_first_day() {
        let (mut repeats, started) = (Repeats::default(), Instant::now());
        let at = |second| started + Duration::from_secs(second);
        let written: Vec<u64> = (0..86_400).filter_map(|second| repeats.admit(1, at(second))).collect();
        assert_eq!((written.len(), &written[..5]), (13, &[0, 0, 0, 59, 119][..]));
        assert_eq!(repeats.admit(2, at(86_400)), Some(0), "a different warning has its own rate limit");
        assert_eq!(repeats.admit(1, at(86_400) + RESET_AFTER), Some(0), "the rate limit resets after a quiet period");
    }

    #[test]
    fn many_distinct_warnings_use_bounded_log_output_and_memory() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let written = (0..1_000).filter_map(|subject| repeats.admit(subject, now)).count();
        assert_eq!((written, repeats.0.len()), (SUBJECTS_MAX + INITIAL_BURST as usize, SUBJECTS_MAX + 1));
    }

    #[test]
    fn subject_differs_between_apis_but_not_between_requests() {
        struct Subjects(mpsc::Sender<u64>);
        impl<S: Subscriber> Layer<S> for Subjects {
            fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
                self.0.send(subject(event)).unwrap();
            }
        }
        let (sender, receiver) = mpsc::channel();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(Subjects(sender)), || {
            for (api, request) in [("a1", "x"), ("a1", "y"), ("a2", "x")] {
                tracing::warn!(api, request, "failed");
            }
        });
        let subjects: Vec<u64> = receiver.try_iter().collect();
        assert_eq!(subjects[0], subjects[1]);
        assert_ne!(subjects[0], subjects[2]);
    }
}

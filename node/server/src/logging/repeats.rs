//! No warning is repeated for ever: one that comes again and again is written ever more rarely, with how many were left out.

use crate::settings::LogFormat;
use parking_lot::Mutex;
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

/// So often a warning is written as it comes.
const FREE: u32 = 3;
/// The pause after these. It doubles each time.
const PAUSE_FIRST: Duration = Duration::from_secs(60);
/// A warning that has not come for so long is news again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);
/// Fields that tell warnings from one line of code apart. Not partitions or requests: when one of them fails, thousands do.
const SUBJECTS: [&str; 6] = ["message", "node", "function", "mapping", "region", "table"];
/// Most subjects of one line of code; all further ones count as one.
const SUBJECTS_MAX: usize = 32;

/// Writes events as the format in it does, but for repeats.
pub struct Sparing<F> {
    format: F,
    kind: LogFormat,
    by_line: Mutex<HashMap<tracing::callsite::Identifier, Repeats>>,
}

impl<F> Sparing<F> {
    pub fn new(format: F, kind: LogFormat) -> Sparing<F> {
        Sparing { format, kind, by_line: Mutex::default() }
    }
}

impl<S, N, F> FormatEvent<S, N> for Sparing<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        // Who debugs wants every line.
        if *event.metadata().level() > Level::WARN || LevelFilter::current() >= LevelFilter::DEBUG {
            return self.format.format_event(context, out, event);
        }
        let (line, subject) = (event.metadata().callsite(), subject(event));
        let left_out = self.by_line.lock().entry(line).or_default().admit(subject, Instant::now());
        match left_out {
            None => Ok(()),
            Some(0) => self.format.format_event(context, out, event),
            Some(left_out) => {
                let mut line = String::new();
                self.format.format_event(context, Writer::new(&mut line), event)?;
                match line.strip_suffix("}\n").filter(|_| self.kind == LogFormat::Json) {
                    Some(open) => writeln!(out, "{open},\"left_out\":{left_out}}}"),
                    None => writeln!(out, "{} left_out={left_out}", line.trim_end()),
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
            // A time or a count in the sentence does not make it another one.
            text.retain(|letter| field.name() != "message" || !letter.is_ascii_digit());
            text.hash(&mut hasher);
        }
    });
    hasher.finish()
}

/// The warnings from one line of code, by their subjects.
#[derive(Default)]
struct Repeats(HashMap<Option<u64>, Repeat>);

struct Repeat {
    came_at: Instant,
    written_at: Instant,
    written: u32,
    left_out: u64,
}

impl Repeats {
    /// How many were left out before this one; `None`: it is left out itself.
    fn admit(&mut self, subject: u64, now: Instant) -> Option<u64> {
        self.0.retain(|_, repeat| now - repeat.came_at < FORGOTTEN_AFTER);
        let subject = Some(subject).filter(|_| self.0.len() < SUBJECTS_MAX || self.0.contains_key(&Some(subject)));
        let repeat = self.0.entry(subject).or_insert(Repeat { came_at: now, written_at: now, written: 0, left_out: 0 });
        repeat.came_at = now;
        let pause = repeat.written.checked_sub(FREE).map(|pauses| PAUSE_FIRST * 2_u32.saturating_pow(pauses));
        if now - repeat.written_at < pause.unwrap_or_default() {
            repeat.left_out += 1;
            return None;
        }
        (repeat.written_at, repeat.written) = (now, repeat.written + 1);
        Some(std::mem::take(&mut repeat.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_of_every_second_is_written_thirteen_times_on_its_first_day() {
        let (mut repeats, began) = (Repeats::default(), Instant::now());
        let at = |second| began + Duration::from_secs(second);
        let written: Vec<u64> = (0..86_400).filter_map(|second| repeats.admit(1, at(second))).collect();
        assert_eq!((written.len(), &written[..5]), (13, &[0, 0, 0, 59, 119][..]));
        assert_eq!(repeats.admit(2, at(86_400)), Some(0), "another subject");
        assert_eq!(repeats.admit(1, at(86_400) + FORGOTTEN_AFTER), Some(0), "news again");
    }

    #[test]
    fn ever_new_subjects_fill_neither_log_nor_memory() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let written = (0..1_000).filter_map(|subject| repeats.admit(subject, now)).count();
        assert_eq!((written, repeats.0.len()), (SUBJECTS_MAX + FREE as usize, SUBJECTS_MAX + 1));
    }
}

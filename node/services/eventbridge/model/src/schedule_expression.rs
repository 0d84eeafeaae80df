//! The schedule expressions of EventBridge rules and EventBridge Scheduler: `at`, `rate` and `cron`, with time zones.
//! Source: EventBridge Scheduler User Guide, "Schedule types".
//!
//! Parsing and evaluation terminate and never panic. All times are in milliseconds since the Unix epoch.

mod cron;
#[cfg(test)]
mod tests;

use cron::Cron;
use jiff::{
    Timestamp,
    civil::DateTime,
    tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase},
};

const MINUTE_MS: u64 = 60_000;
/// The most runs that [`Expression::count`] counts for a cron expression, because it must visit each.
const COUNT_MAX: usize = 1_000;

/// The reason why an expression or a time zone is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ExpressionError(String);

/// The times at which a schedule runs.
#[derive(Clone, Debug)]
pub struct Expression(Kind);

#[derive(Clone, Debug)]
enum Kind {
    At { time_ms: u64 },
    Rate { interval_ms: u64 },
    Cron(Box<Cron>, TimeZone),
}

impl Expression {
    /// Parses the expression of a schedule. `zone` is an IANA name, such as `Europe/Berlin` or `UTC`.
    pub fn parse(text: &str, zone: &str) -> Result<Expression, ExpressionError> {
        let unknown_zone = || ExpressionError(format!("{zone} is not an IANA time zone, such as Europe/Berlin"));
        let zone = TimeZoneDatabase::bundled().get(zone).ok().filter(|zone| !zone.is_unknown());
        let zone = zone.ok_or_else(unknown_zone)?;
        let kind = match text.strip_suffix(')').and_then(|text| text.split_once('(')) {
            Some(("at", time)) => Kind::At { time_ms: parse_at(time, &zone)? },
            Some(("rate", rate)) => Kind::Rate { interval_ms: parse_rate(rate)? },
            Some(("cron", fields)) => Kind::Cron(Box::new(Cron::parse(fields)?), zone),
            _ => return Err(ExpressionError("use at(...), rate(...) or cron(...)".to_owned())),
        };
        Ok(Expression(kind))
    }

    /// Parses the expression of a rule, which is in UTC and cannot be `at`. The unit of a rate must be singular exactly
    /// if its value is 1.
    pub fn parse_for_rule(text: &str) -> Result<Expression, ExpressionError> {
        let expression = Expression::parse(text, "UTC")?;
        match expression.0 {
            Kind::At { .. } => Err(ExpressionError("use rate(...) or cron(...), or create a schedule".to_owned())),
            Kind::Rate { .. } if text.starts_with("rate(1 ") == text.ends_with("s)") => {
                Err(ExpressionError("use a singular unit for the value 1, and a plural unit otherwise".to_owned()))
            }
            _ => Ok(expression),
        }
    }

    /// Returns the only time of an `at` expression.
    pub fn one_time_ms(&self) -> Option<u64> {
        if let Kind::At { time_ms } = self.0 { Some(time_ms) } else { None }
    }

    /// Returns the first run that is later than `after_ms`. A rate has its first run at `start_ms`, which the other
    /// expressions ignore. A local time that does not exist is skipped, and one that occurs twice runs the first time.
    pub fn next_after(&self, after_ms: u64, start_ms: u64) -> Option<u64> {
        match &self.0 {
            Kind::At { time_ms } => Some(*time_ms).filter(|time_ms| *time_ms > after_ms),
            Kind::Rate { .. } if start_ms > after_ms => Some(start_ms),
            Kind::Rate { interval_ms } => (after_ms - (after_ms - start_ms) % interval_ms).checked_add(*interval_ms),
            Kind::Cron(cron, zone) => {
                let local = zone.to_datetime(Timestamp::from_millisecond(after_ms.try_into().ok()?).ok()?);
                cron.times_after(local).filter_map(|time| first_instant_ms(time, zone)).find(|ms| *ms > after_ms)
            }
        }
    }

    /// Returns the number of runs after the run at `run_ms`, up to `until_ms`. For cron, it stops counting at 1,000.
    pub fn count(&self, run_ms: u64, until_ms: u64) -> u64 {
        if let Kind::Rate { interval_ms } = self.0 {
            return until_ms.saturating_sub(run_ms) / interval_ms;
        }
        let runs = std::iter::successors(Some(run_ms), |run_ms| self.next_after(*run_ms, 0)).skip(1);
        runs.take_while(|run_ms| *run_ms <= until_ms).take(COUNT_MAX).count() as u64
    }
}

/// Returns the first instant at which the zone's clocks show `time`, or `None` if they skip it or it is out of range.
fn first_instant_ms(time: DateTime, zone: &TimeZone) -> Option<u64> {
    let instants = zone.to_ambiguous_timestamp(time);
    if matches!(instants.offset(), AmbiguousOffset::Gap { .. }) {
        return None;
    }
    instants.earlier().ok()?.as_millisecond().try_into().ok()
}

fn parse_at(text: &str, zone: &TimeZone) -> Result<u64, ExpressionError> {
    // `jiff` also accepts other forms, and would ignore their offsets.
    let form = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    let time = text.parse().ok().filter(|_| form.eq(*b"0000-00-00T00:00:00"));
    let time = time.ok_or_else(|| ExpressionError("use a date and time of the form yyyy-mm-ddThh:mm:ss".to_owned()))?;
    first_instant_ms(time, zone).ok_or_else(|| {
        let range = "between 1970 and 9999-12-30T22:00:00 UTC";
        ExpressionError(format!("{text} is not {range}, or the clocks of the time zone skip it"))
    })
}

fn parse_rate(text: &str) -> Result<u64, ExpressionError> {
    let interval_ms = text.split_once(' ').and_then(|(value, unit)| {
        let unit_minutes = match unit.strip_suffix('s').unwrap_or(unit) {
            "minute" => 1,
            "hour" => 60,
            "day" => 24 * 60,
            _ => return None,
        };
        Some(u64::from(number(value).filter(|value| *value > 0)?) * unit_minutes * MINUTE_MS)
    });
    interval_ms.ok_or_else(|| ExpressionError("use a positive whole number of minutes, hours or days".to_owned()))
}

/// Parses decimal digits without a sign.
fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

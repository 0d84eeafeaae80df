//! Parsers for human-readable times such as `10m` or `2h`, and for log retention periods.

use stator_logs_service::api::operation::RETENTION_DAYS;
use std::{
    str::FromStr,
    time::{Duration, SystemTime},
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// A point in the past, expressed as a duration before now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ago(pub Duration);

impl FromStr for Ago {
    type Err = String;

    fn from_str(text: &str) -> Result<Ago, String> {
        duration(text).map(Ago)
    }
}

/// Parses an RFC 3339 timestamp, or a time ago such as `10m`, into ms since the Unix epoch. A timestamp without a zone
/// is rejected, because a guess could be hours off.
pub fn timestamp_ms(text: &str) -> Result<u64, String> {
    let ms = match duration(text) {
        Ok(ago) => SystemTime::UNIX_EPOCH.elapsed().ok().map(|now| now.saturating_sub(ago).as_millis() as i128),
        Err(_) => {
            OffsetDateTime::parse(text, &Rfc3339).ok().map(|timestamp| timestamp.unix_timestamp_nanos() / 1_000_000)
        }
    };
    let wrong = "expected a timestamp such as 2026-03-01T14:05:00Z or 2026-03-01T15:05:00+01:00, or a time ago such as \
         90s, 10m, 2h or 1d";
    ms.and_then(|ms| u64::try_from(ms).ok()).ok_or_else(|| wrong.to_owned())
}

/// Parses a duration of whole seconds, such as `90s`, `10m`, `2d` or `1h30m`.
pub fn duration(text: &str) -> Result<Duration, String> {
    // Reject `10M`, which humantime reads as ten months, and a `0` without a unit.
    let has_unit = text.ends_with(|c: char| c.is_ascii_lowercase()) && !text.contains('M');
    let duration = humantime::parse_duration(text).ok().filter(|duration| has_unit && duration.subsec_nanos() == 0);
    duration.ok_or_else(|| "expected a duration such as 30s, 10m, 1h30m or 2d".to_owned())
}

/// The value of `--isolation-timeout`. `None` turns the timeout off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IsolationTimeout(pub Option<Duration>);

impl FromStr for IsolationTimeout {
    type Err = String;

    fn from_str(text: &str) -> Result<IsolationTimeout, String> {
        /// A shorter timeout would expire on a connected node, whose heartbeats confirm contact with some delay.
        const MIN: Duration = Duration::from_secs(5);
        match duration(text) {
            Ok(timeout) if timeout >= MIN => Ok(IsolationTimeout(Some(timeout))),
            _ if text == "off" => Ok(IsolationTimeout(None)),
            _ => Err("expected `off` or a duration of at least 5s, such as 60s or 10m".to_owned()),
        }
    }
}

/// Log retention in days. `None` keeps logs until they are deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention(pub Option<u32>);

impl FromStr for Retention {
    type Err = String;

    fn from_str(text: &str) -> Result<Retention, String> {
        if text == "forever" {
            return Ok(Retention(None));
        }
        let days = RETENTION_DAYS.into_iter().find(|days| days.to_string() == text);
        days.map(|days| Retention(Some(days)))
            .ok_or_else(|| format!("expected `forever` or one of these numbers of days: {RETENTION_DAYS:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_must_have_a_time_zone_or_be_relative() {
        assert_eq!(timestamp_ms("1970-01-01T01:00:02.5+01:00"), Ok(2_500));
        assert!(timestamp_ms("1h").is_ok_and(|earlier| Ok(earlier) < timestamp_ms("10m")));
        for wrong in ["", "2026-03-01T14:05:00", "2026-03-01", "1969-01-01T00:00:00Z", "1772373900"] {
            assert!(timestamp_ms(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn duration_parses_valid_units_and_rejects_invalid_text() {
        for (text, seconds) in [("0s", 0), ("90s", 90), ("10m", 600), ("2h", 7_200), ("1d", 86_400)] {
            assert_eq!(text.parse(), Ok(Ago(Duration::from_secs(seconds))), "{text}");
        }
        for text in ["", "10", "m", "-1m", "0", "10M", "500ms", "99999999999999999999d", "18446744073709551615d"] {
            assert!(text.parse::<Ago>().is_err(), "{text}");
        }
    }

    #[test]
    fn isolation_timeout_is_off_or_at_least_five_seconds() {
        assert_eq!("5s".parse(), Ok(IsolationTimeout(Some(Duration::from_secs(5)))));
        assert_eq!("off".parse(), Ok(IsolationTimeout(None)));
        for text in ["", "0", "0s", "4s", "60"] {
            assert!(text.parse::<IsolationTimeout>().is_err(), "{text}");
        }
    }

    #[test]
    fn log_retention_accepts_only_the_periods_that_cloudwatch_allows_or_forever() {
        assert_eq!("14".parse(), Ok(Retention(Some(14))));
        assert_eq!("forever".parse(), Ok(Retention(None)));
        assert!("15".parse::<Retention>().is_err());
    }
}

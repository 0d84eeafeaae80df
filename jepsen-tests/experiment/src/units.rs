//! The values that have a unit.

use serde::Deserialize;
use std::{fmt, time::Duration};

const TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A duration of at most a day, such as `80ms` or `2m`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub struct Time(pub Duration);

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Time, String> {
        let duration = humantime::parse_duration(&text).ok().filter(|duration| *duration <= TIME_MAX);
        duration.map(Time).ok_or_else(|| format!("{text:?} is not a time of up to a day, such as 80ms, 10s or 2m"))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(to)
    }
}

/// The error of a clock, such as `500ms` (ahead) or `-2s` (behind).
#[derive(Clone, Copy, PartialEq, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Offset {
    pub seconds: f64,
}

impl TryFrom<String> for Offset {
    type Error = String;

    fn try_from(text: String) -> Result<Offset, String> {
        let Time(size) = Time::try_from(text.strip_prefix(['+', '-']).unwrap_or(&text).to_owned())?;
        Ok(Offset { seconds: size.as_secs_f64() * if text.starts_with('-') { -1.0 } else { 1.0 } })
    }
}

/// A bit rate, such as `10Mbit/s`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Bandwidth {
    /// At least 1,000.
    pub bits_per_second: u64,
}

impl TryFrom<String> for Bandwidth {
    type Error = String;

    fn try_from(text: String) -> Result<Bandwidth, String> {
        let in_unit = |(unit, factor): (&str, f64)| Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * factor);
        let rate = [("kbit/s", 1e3), ("Mbit/s", 1e6), ("Gbit/s", 1e9)].into_iter().find_map(in_unit);
        let rate = rate.filter(|rate| (1e3..=1e12).contains(rate));
        rate.map(|rate| Bandwidth { bits_per_second: rate as u64 })
            .ok_or_else(|| format!("{text:?} is not a bandwidth from 1kbit/s to 1000Gbit/s, such as 10Mbit/s"))
    }
}

impl fmt::Display for Bandwidth {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} Mbit/s", self.bits_per_second as f64 / 1e6)
    }
}

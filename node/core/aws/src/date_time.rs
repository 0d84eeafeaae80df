//! Formats timestamps for the APIs, in UTC: `2015-05-11T21:21:33.291`. Callers append a time zone suffix if the
//! response field needs one.
//!
//! Timestamps after the year 9999 are clamped to the end of that year.

use time::{OffsetDateTime, PrimitiveDateTime};

/// Formats milliseconds since the Unix epoch as `2015-05-11T21:21:33`.
pub fn seconds(ms: u64) -> String {
    let at = to_date_time(ms);
    let (year, month, day) = (at.year(), u8::from(at.month()), at.day());
    format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}", at.hour(), at.minute(), at.second())
}

/// Formats milliseconds since the Unix epoch as `2015-05-11T21:21:33.291`.
pub fn milliseconds(ms: u64) -> String {
    format!("{}.{:03}", seconds(ms), to_date_time(ms).millisecond())
}

fn to_date_time(ms: u64) -> OffsetDateTime {
    let nanoseconds = i128::from(ms) * 1_000_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanoseconds).unwrap_or_else(|_| PrimitiveDateTime::MAX.assume_utc())
}

//! Timestamps as the States Language writes them: RFC 3339 with an uppercase `T` and `Z`.

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Returns nanoseconds since the Unix epoch, or `None` if `text` is not a timestamp.
pub(crate) fn parse(text: &str) -> Option<i128> {
    if text.as_bytes().get(10) != Some(&b'T') || text.ends_with('z') {
        return None;
    }
    OffsetDateTime::parse(text, &Rfc3339).ok().map(OffsetDateTime::unix_timestamp_nanos)
}

/// Returns milliseconds since the Unix epoch, rounded up so that no wait ends early. Earlier times give 0.
pub(crate) fn parse_ms(text: &str) -> Option<u64> {
    parse(text).map(|nanos| u64::try_from((nanos + 999_999) / 1_000_000).unwrap_or(0))
}

/// Formats a time as `2026-03-26T20:14:13.192Z`.
pub(crate) fn format(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((ms / 1000) as i64).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", time.date(), ms % 1000)
}

//! Conditional reads and ranges. Source: RFC 9110, sections 13 and 14, and Amazon S3 API Reference, "GetObject".

use super::Input;
use stator_aws::ErrorResponse;
use std::{ops::Range, time::UNIX_EPOCH};

/// Returns an ETag without white space and quotes, which clients may omit.
pub fn unquoted(etag: &str) -> &str {
    etag.trim().trim_matches('"')
}

fn seconds_of(date: &str) -> Option<u64> {
    Some(httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

impl Input {
    /// Evaluates the four `if-*` headers, whose names start with `prefix`, for an object. Returns `false` if the
    /// client has the object already. An invalid date is ignored.
    ///
    /// # Errors
    /// `PreconditionFailed`.
    pub fn is_modified(&self, prefix: &str, etag: &str, modified_ms: u64) -> Result<bool, ErrorResponse> {
        let header = |name: &str| self.header(&format!("{prefix}{name}"));
        let is_newer = |name| header(name).and_then(seconds_of).map(|seconds| modified_ms / 1_000 > seconds);
        let lists = |list: &str, weak: &str| {
            list.split(',')
                .map(str::trim)
                .any(|one| one == "*" || unquoted(one.strip_prefix(weak).unwrap_or(one)) == etag)
        };
        if header("if-match").map_or(is_newer("if-unmodified-since") == Some(true), |list| !lists(list, "")) {
            return Err(ErrorResponse::new(412, "PreconditionFailed", "A precondition of the request does not hold."));
        }
        Ok(header("if-none-match").map_or(is_newer("if-modified-since") != Some(false), |list| !lists(list, "W/")))
    }

    /// Returns the `Range` header, unless `If-Range` names another version of the object. A date never matches,
    /// because an object can change twice in a second.
    pub fn range_header(&self, etag: &str) -> Option<&str> {
        self.header("range").filter(|_| self.header("if-range").is_none_or(|expected| unquoted(expected) == etag))
    }
}

/// Returns the bytes of an object of this size that a `Range` header selects. Returns `None` for a header that is
/// ignored, because it is malformed or has several ranges.
///
/// # Errors
/// `InvalidRange` if it selects no byte.
pub fn byte_range(header: &str, size: u64) -> Result<Option<Range<u64>>, ErrorResponse> {
    let Some((first, last)) = header.strip_prefix("bytes=").and_then(|range| range.split_once('-')) else {
        return Ok(None);
    };
    let range = match (first.parse::<u64>(), last.parse::<u64>()) {
        (Ok(first), Ok(last)) if first <= last => first..last.saturating_add(1).min(size),
        (Ok(first), Err(_)) if last.is_empty() => first..size,
        (Err(_), Ok(length)) if first.is_empty() => size.saturating_sub(length)..size,
        _ => return Ok(None),
    };
    if range.is_empty() {
        return Err(ErrorResponse::new(
            416,
            "InvalidRange",
            format!("The range is outside the object's {size} bytes."),
        ));
    }
    Ok(Some(range))
}

//! The path of a request.
//!
//! A backend must not read a path as another one than the gateway authorized. Therefore dot segments are rejected,
//! routes and ARNs use decoded segments, and an ambiguous path is also checked in its normalized forms.

use crate::protocol::GatewayError;
use percent_encoding::percent_decode_str;
use std::{borrow::Cow, collections::BTreeSet, fmt::Write};

/// Decodes percent escapes. Bytes that are not UTF-8 become U+FFFD.
pub fn decode(text: &str) -> Cow<'_, str> {
    if text.contains('%') { percent_decode_str(text).decode_utf8_lossy() } else { Cow::Borrowed(text) }
}

/// Rejects the paths that servers resolve in different ways.
pub fn check(path: &str) -> Result<(), GatewayError> {
    let is_escape = |rest: &str| rest.as_bytes().get(..2).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit));
    if !path.starts_with('/') || path.contains('\\') || !path.split('%').skip(1).all(is_escape) {
        return Err(GatewayError::BadRequest("The path must start with a slash and be percent-encoded"));
    }
    let decoded = percent_decode_str(path).decode_utf8().ok().filter(|text| !text.contains(char::is_control));
    let decoded = decoded.ok_or(GatewayError::BadRequest("The path must be UTF-8 without control characters"))?;
    // URL parsers trim these characters. `decode_for_event` protects a final space.
    if decoded.trim_end_matches([' ', '/']).ends_with(|last: char| last.is_whitespace() || last == '\u{feff}') {
        return Err(GatewayError::BadRequest("The path must not end with white space outside ASCII"));
    }
    if has_dot_segment(&decoded) {
        return Err(GatewayError::BadRequest("The path must not have . or .. as a segment"));
    }
    Ok(())
}

/// Returns whether a decoded path has `.` or `..` as a segment. Some servers also split at `\` or ignore `;suffix`.
pub fn has_dot_segment(decoded: &str) -> bool {
    decoded.split(['/', '\\']).any(|segment| matches!(segment.split(';').next(), Some("." | "..")))
}

/// Returns whether every server reads `path` in the same way.
fn is_plain(path: &str) -> bool {
    !path.contains(['%', ';']) && !path.contains("//") && (path == "/" || !path.ends_with('/'))
}

/// Replaces an escape such as `%2F`, in either case.
fn replace_escape(path: &str, escape: &str, text: &str) -> String {
    path.replace(escape, text).replace(&escape.to_ascii_lowercase(), text)
}

/// Removes the `;parameters` of each segment, as Java servlets do.
pub fn without_parameters(path: &str) -> String {
    path.split('/').filter_map(|segment| segment.split(';').next()).collect::<Vec<_>>().join("/")
}

fn without_empty_segments(path: &str) -> String {
    format!("/{}", path.split('/').filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/"))
}

/// Returns whether `path` has neither an encoded slash nor an empty segment.
pub(crate) fn is_normalized(path: &str) -> bool {
    without_empty_segments(&replace_escape(path, "%2F", "/")) == path
}

/// Returns the other paths that a backend may read `path` as, with and without empty segments, at most 32.
///
/// Every combination of the steps counts, because servers differ and may run behind each other. For example, Express
/// ignores a final slash but keeps `%2F`, and a servlet in a function gets a path that the event has already decoded.
pub(crate) fn normalized_forms(path: &str) -> impl Iterator<Item = String> + use<> {
    if is_plain(path) {
        return BTreeSet::new().into_iter();
    }
    let steps: [fn(&str) -> String; 4] = [
        without_parameters,
        |path| replace_escape(path, "%2F", "/"),
        |path| replace_escape(path, "%5C", "/"),
        |path| without_parameters(&replace_escape(path, "%3B", ";")),
    ];
    let mut forms = BTreeSet::from([path.to_owned()]);
    for step in steps {
        let results: Vec<String> = forms.iter().map(|form| step(form)).collect();
        forms.extend(results);
    }
    let forms = forms.iter().flat_map(|form| [without_empty_segments(form), trim_start(form).to_owned()]);
    forms.filter(|form| form != path).collect::<BTreeSet<_>>().into_iter()
}

/// Returns whether a server may read `path` as ending with a slash.
pub(crate) fn has_trailing_slash(path: &str) -> bool {
    let is_last_segment_empty =
        |path: &str| path.rsplit(['/', '\\']).next().is_some_and(|last| last.is_empty() || last.starts_with(';'));
    is_last_segment_empty(path) || is_last_segment_empty(&decode(path))
}

/// Reduces the leading slashes of `path` to one. An empty path becomes `/`.
pub fn trim_start(path: &str) -> &str {
    let slashes = path.bytes().take_while(|byte| *byte == b'/').count();
    if path.is_empty() { "/" } else { &path[slashes.saturating_sub(1)..] }
}

/// Splits `/first/rest` into `first` and `/rest`. The rest is empty after the last segment.
pub(crate) fn split_first(path: &str) -> (&str, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split_at(path.find('/').unwrap_or(path.len()))
}

/// Appends `text` decoded, but with the ASCII characters of `reserved` encoded.
pub(crate) fn push_decoded(out: &mut String, text: &str, reserved: &[char]) {
    for character in decode(text).chars() {
        if reserved.contains(&character) {
            let _ = write!(out, "%{:02X}", u32::from(character));
        } else {
            out.push(character);
        }
    }
}

/// Decodes a path for an event. Adapters parse the result as a URL again, so the characters that would then change the
/// path stay encoded: `/%2561dmin`, `/admin%3F` and `/admin%20` must not become `/admin`.
pub(crate) fn decode_for_event(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return Cow::Borrowed(path);
    }
    let (start, trailing_spaces) = path.split_at(path.trim_end_matches("%20").len());
    let mut decoded = String::with_capacity(path.len());
    push_decoded(&mut decoded, start, &['%', '?', '#', '\\']);
    // A URL parser would read `//a/admin` as the path `/admin` on the host `a`.
    Cow::Owned([trim_start(&decoded), trailing_spaces].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_rejects_dot_segments_in_any_spelling_and_invalid_encodings() {
        for path in "* /a/../b /./a /%2e%2E /a%2F..%2Fb /a%5C.. /..;x/b /a\\b /% /%zz /%00 /%0a /%c0%ae".split(' ') {
            assert!(check(path).is_err(), "{path}");
        }
        for path in ["/", "/.well-known/a..b", "/...", "/a%2Fb", "/%C3%A9", "/a//b"] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
    }

    #[test]
    fn check_rejects_white_space_outside_ascii_only_at_the_end() {
        for (path, is_valid) in
            [("/a%E2%80%83", false), ("/a\u{2003}/", false), ("/a%E2%80%83b", true), ("/a%20", true)]
        {
            assert_eq!(check(path).is_ok(), is_valid, "{path}");
        }
    }

    #[test]
    fn decode_for_event_keeps_the_escapes_that_a_second_parse_would_interpret() {
        assert_eq!(decode_for_event("/a%20b%2F%2561%3f%23%5C%20"), "/a b/%2561%3F%23%5C%20");
        assert_eq!(decode_for_event("/%2Fa/admin"), "/a/admin");
    }
}

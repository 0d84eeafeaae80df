//! The media types whose bodies are binary.
//!
//! Source: API Gateway Developer Guide, "Binary media types for REST APIs".

use crate::protocol::{Context, EndpointKind};
use http::header;

/// Returns the first media type of a `Content-Type` or `Accept` header, without parameters.
pub fn media_type(header: &str) -> &str {
    header.split([';', ',']).next().unwrap_or_default().trim()
}

/// Returns whether the first media type in `header` matches one of `patterns`, such as `image/png`, `image/*` or `*/*`.
/// A missing header matches only `*/*`.
pub fn matches(patterns: &[impl AsRef<str>], header: Option<&str>) -> bool {
    let (kind, subtype) = media_type(header.unwrap_or_default()).split_once('/').unwrap_or_default();
    let covers = |pattern: &str, part: &str| pattern == "*" || pattern.eq_ignore_ascii_case(part);
    let mut patterns = patterns.iter().filter_map(|pattern| pattern.as_ref().split_once('/'));
    patterns.any(|pattern| covers(pattern.0, kind) && covers(pattern.1, subtype))
}

/// Returns whether the request's `Content-Type` makes its body binary.
pub fn is_request_binary(context: &Context<'_>) -> bool {
    let content_type = context.request.header(header::CONTENT_TYPE);
    match context.stage.kind {
        EndpointKind::Rest => matches(&context.stage.binary_media_types, content_type),
        _ => !matches(&["text/*", "application/json", "application/xml", "application/javascript"], content_type),
    }
}

/// Returns whether a base64 response is decoded for the client. In a REST API, the first entry of `Accept` decides.
pub fn accepts_binary(context: &Context<'_>) -> bool {
    context.stage.kind != EndpointKind::Rest
        || matches(&context.stage.binary_media_types, context.request.header_values(header::ACCEPT).next().as_deref())
}

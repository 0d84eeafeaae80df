//! The viewer's request, and the request to the origin that derives from it.

use crate::{
    events::{
        Context,
        headers::{self, HEAD_BYTES_MAX},
    },
    state::{Forwarding, Origin, OriginProtocolPolicy},
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header, request::Parts};
use stator_api_gateway_model::protocol::{
    GatewayError, path,
    request::{is_forwarding_alias, join_cookies, remove_hop_by_hop_headers, with_hyphens},
};
use std::{borrow::Cow, collections::BTreeSet};

/// AWS's quota for a path and its query string together.
pub(crate) const TARGET_BYTES_MAX: usize = 8_192;

/// The headers that reach the origin regardless of the behavior. Most of them change the meaning of the request.
const ALWAYS_FORWARDED: &[&str] = &[
    "content-encoding",
    "content-length",
    "content-type",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "range",
    "via",
    "x-forwarded-for",
];

/// The reason why a viewer's request is rejected. The text is for the viewer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("The request exceeds a size limit")]
    TooLarge,
}

/// The head of a request, without disallowed headers.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Request {
    pub method: Method,
    /// Percent-encoded. It starts with a slash, and has no dot segments.
    pub path: String,
    /// Percent-encoded, without `?`.
    pub query: String,
    pub headers: HeaderMap,
}

/// The origin of one request.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CustomOrigin {
    pub is_https: bool,
    /// In lower case.
    pub domain_name: String,
    pub port: u16,
    /// The prefix of the request's path.
    pub path: String,
    pub custom_headers: HeaderMap,
    pub read_timeout_seconds: u64,
    pub keepalive_timeout_seconds: u64,
    pub ssl_protocols: Vec<String>,
}

impl Request {
    /// Parses a viewer's request. Drops its `CloudFront-*` headers, because functions and origins trust them.
    pub fn new(parts: Parts) -> Result<Request, RequestError> {
        let Parts { method, uri, mut headers, .. } = parts;
        let (path, query) = (uri.path().to_owned(), uri.query().unwrap_or_default().to_owned());
        let header_bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let target_bytes = path.len() + query.len();
        if target_bytes > TARGET_BYTES_MAX || target_bytes + header_bytes > HEAD_BYTES_MAX {
            return Err(RequestError::TooLarge);
        }
        path::check(&path).map_err(|error| match error {
            GatewayError::BadRequest(message) => RequestError::Invalid(message),
            _ => RequestError::Invalid("The path is invalid"),
        })?;
        remove_hop_by_hop_headers(&mut headers);
        // A function would check the first credential, and the origin might use another.
        if !headers.contains_key(header::HOST) || headers.get_all(header::AUTHORIZATION).iter().count() > 1 {
            return Err(RequestError::Invalid("Send Host once, and Authorization at most once"));
        }
        // A function would check one spelling, and a CGI or WSGI origin would merge both.
        let names = BTreeSet::from_iter(headers.keys().map(with_hyphens));
        if names.len() < headers.keys_len() {
            return Err(RequestError::Invalid("Two header names must not differ only in punctuation"));
        }
        // Functions and origins must not read the header as another host than the distribution's.
        let host = headers.get(header::HOST).map(HeaderValue::as_bytes).unwrap_or_default();
        if !host.iter().skip_while(|byte| **byte != b':').skip(1).all(u8::is_ascii_digit) {
            return Err(RequestError::Invalid("The port in Host must be a number"));
        }
        join_cookies(&mut headers);
        let is_allowed = |name: &HeaderName| !headers::is_disallowed(name) && !name.as_str().starts_with("cloudfront-");
        let keep = |name: &HeaderName| match with_hyphens(name) {
            Cow::Borrowed(_) => is_allowed(name),
            Cow::Owned(merged) => HeaderName::try_from(merged).is_ok_and(|merged| is_allowed(&merged)),
        };
        Ok(Request { method, path, query, headers: headers::filter(&headers, keep) })
    }

    /// Returns the request with only the parts that a behavior forwards, and with the headers that CloudFront adds.
    pub fn for_origin(&self, forwarding: &Forwarding, origin: &CustomOrigin, context: &Context) -> http::Result<Self> {
        let mut headers = headers::filter(&self.headers, |name| {
            let is_selected = ALWAYS_FORWARDED.contains(&name.as_str()) || forwarding.headers.contains(name.as_str());
            let is_replaced = origin.custom_headers.keys().any(|own| with_hyphens(own) == with_hyphens(name));
            is_selected && *name != header::COOKIE && !is_replaced && !is_forwarding_alias(name)
        });
        let lines = self.headers.get_all(header::COOKIE).into_iter();
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii);
        let is_selected = |cookie: &&[u8]| {
            forwarding.cookies.contains(String::from_utf8_lossy(cookie).split('=').next().unwrap_or_default())
        };
        let cookies = cookies.filter(is_selected).collect::<Vec<_>>().join(&b"; "[..]);
        if !cookies.is_empty() {
            headers.insert(header::COOKIE, HeaderValue::try_from(cookies)?);
        }
        headers.entry(header::HOST).or_insert(HeaderValue::from_str(&origin.domain_name)?);
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("Amazon CloudFront"));
        for (name, own) in [("x-forwarded-for", context.viewer_ip.to_string()), ("via", context.via())] {
            let earlier = headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
            let joined = earlier.chain([own.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]);
            headers.insert(name, HeaderValue::try_from(joined)?);
        }
        let query = if forwarding.query { self.query.clone() } else { String::new() };
        Ok(Request { method: self.method.clone(), path: self.path.clone(), query, headers })
    }
}

impl Context {
    /// Returns the distribution's entry in a `Via` header.
    pub fn via(&self) -> String {
        format!("1.1 {} (CloudFront)", self.domain_name)
    }
}

impl CustomOrigin {
    /// Applies the origin's protocol policy. Fails if a custom header is invalid.
    pub fn new(origin: &Origin, context: &Context) -> http::Result<CustomOrigin> {
        let is_https = match origin.protocol_policy {
            OriginProtocolPolicy::HttpOnly => false,
            OriginProtocolPolicy::HttpsOnly => true,
            OriginProtocolPolicy::MatchViewer => context.is_https,
        };
        let mut custom_headers = HeaderMap::new();
        for (name, value) in &origin.custom_headers.0 {
            custom_headers.append(HeaderName::try_from(name)?, HeaderValue::from_bytes(value.as_bytes())?);
        }
        Ok(CustomOrigin {
            is_https,
            domain_name: origin.domain_name.clone(),
            port: if is_https { origin.https_port } else { origin.http_port },
            path: origin.path.clone(),
            custom_headers,
            read_timeout_seconds: origin.read_timeout_seconds,
            keepalive_timeout_seconds: origin.keepalive_timeout_seconds,
            ssl_protocols: origin.ssl_protocols.clone(),
        })
    }

    /// Returns the absolute URL of `request` at this origin. The scheme's default port is left out.
    pub fn url(&self, Request { path, query, .. }: &Request) -> String {
        let default_port = if self.is_https { 443 } else { 80 };
        let port = if self.port == default_port { String::new() } else { format!(":{}", self.port) };
        // A URL parser would read the first segment after two slashes as a host, and the rest as the path.
        let path = path::trim_start(path);
        // Some origins split the query at `;`, and would find parameters that no function has seen.
        let query = query.replace(';', "%3B");
        let separator = if query.is_empty() { "" } else { "?" };
        format!("{}://{}{port}{}{path}{separator}{query}", scheme(self.is_https), self.domain_name, self.path)
    }
}

pub(crate) fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

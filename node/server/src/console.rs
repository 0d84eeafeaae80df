//! Serves the web console's files, which `build.rs` embeds from `console/dist/`.
//!
//! The files are public. The console is a client like any other: it signs its API requests in the browser.

mod files;
#[cfg(test)]
mod tests;

use crate::node_settings::ClientSettings;
use bytes::Bytes;
use files::Source;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request};
use stator_gateway::StaticFiles;
use std::sync::Arc;

/// The path of the console's first page. All of its other URLs start with it.
pub const PATH: &str = "/console/";

const INDEX: &str = "index.html";
/// The folder of the files whose names contain a hash of their content.
const ASSETS: &str = "assets/";
/// The page holds a secret key, so it may run only its own scripts, call only its own origin, and never parse a string
/// as markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";
const NO_STORE: &str = "no-store";
const IMMUTABLE: &str = "public, max-age=31536000, immutable";
const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// How the console gets its credentials.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Authentication {
    /// The node accepts any credentials, as under `stator dev`.
    None,
    /// The user enters an access key.
    Key,
    /// The console fetches the key from `stator demo`.
    Demo,
}

/// The settings that the page reads from `/console/config.json`.
#[derive(Clone, Copy, Debug)]
pub struct Config<'a> {
    pub authentication: Authentication,
    /// The region for which the console signs its requests.
    pub region: &'a str,
}

/// Returns the handler for the console's files, or `None` if the console is disabled.
pub(crate) fn handler(clients: &ClientSettings, region: &str) -> Option<StaticFiles> {
    let authentication = match clients.authentication {
        stator_gateway::Authentication::Verify => Authentication::Key,
        stator_gateway::Authentication::Anyone => Authentication::None,
    };
    let region = region.to_owned();
    let files: StaticFiles =
        Arc::new(move |head: &request::Parts| respond(head, &Config { authentication, region: &region }));
    clients.console.then_some(files)
}

/// Returns the console's URL on the node at `endpoint_url`, or `None` if the console is disabled.
pub(crate) fn url(clients: &ClientSettings, endpoint_url: &str) -> Option<String> {
    clients.console.then(|| format!("{endpoint_url}{PATH}"))
}

/// Answers a GET or HEAD request for the console, or returns `None` if the request is not for it.
///
/// The response to HEAD has the same body as that to GET, and the HTTP server omits it. A file's body refers to static
/// memory, unless a debug build reads it from the directory in `STATOR_CONSOLE_DIR`.
pub fn respond(head: &request::Parts, config: &Config<'_>) -> Option<Response<Bytes>> {
    if !matches!(head.method, Method::GET | Method::HEAD) {
        return None;
    }
    let path = head.uri.path();
    if PATH.strip_suffix('/') == Some(path) || is_browser_at_root(head) {
        return Some(redirect());
    }
    Some(match path.strip_prefix(PATH)? {
        "config.json" => response(StatusCode::OK, JSON, config_json(config)),
        name => file(&Source::from_environment(), name, accepts_gzip(&head.headers)),
    })
}

/// Returns whether a browser has opened the node's address. Load balancers also request `/`, but do not prefer HTML.
fn is_browser_at_root(head: &request::Parts) -> bool {
    let prefers_html = |accept: &HeaderValue| accept.as_bytes().starts_with(b"text/html");
    head.uri.path() == "/" && head.uri.query().is_none() && head.headers.get(header::ACCEPT).is_some_and(prefers_html)
}

/// Returns whether `Accept-Encoding` lists gzip with a quality above zero (RFC 9110, section 12.5.3).
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, quality) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let quality = quality.trim().strip_prefix("q=").and_then(|quality| quality.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && quality.is_some_and(|quality| quality > 0.0)
    })
}

fn config_json(config: &Config<'_>) -> Bytes {
    let authentication = match config.authentication {
        Authentication::None => "none",
        Authentication::Key => "key",
        Authentication::Demo => "demo",
    };
    let version = env!("CARGO_PKG_VERSION");
    let json = serde_json::json!({ "authentication": authentication, "region": config.region, "version": version });
    Bytes::from(json.to_string())
}

/// Responds with the file for `path`, which is relative to [`PATH`]. Every path outside [`ASSETS`] is a view of the
/// console, and gets the index page.
fn file(source: &Source, path: &str, accepts_gzip: bool) -> Response<Bytes> {
    let is_asset = path.starts_with(ASSETS);
    let name = if is_asset { path } else { INDEX };
    let Some(content) = source.read(name, accepts_gzip) else {
        let text = "The console has no such file. If the node was upgraded, reload the page.\n";
        return response(StatusCode::NOT_FOUND, TEXT, Bytes::from(text));
    };
    let mut response = response(StatusCode::OK, content_type(name), content.bytes);
    let headers = response.headers_mut();
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    if content.is_gzip {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    if is_asset && matches!(source, Source::Embedded(_)) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(IMMUTABLE));
    }
    response
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("txt") => TEXT,
        _ => "application/octet-stream",
    }
}

fn redirect() -> Response<Bytes> {
    let mut response = response(StatusCode::FOUND, TEXT, Bytes::new());
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(PATH));
    response
}

/// Builds an uncacheable response with the security headers.
///
/// `Cross-Origin-Opener-Policy` is left out, because browsers log an error if it arrives over plain HTTP.
fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, NO_STORE),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

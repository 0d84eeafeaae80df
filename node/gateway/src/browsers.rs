//! Decides which browser requests are allowed, and adds the CORS headers that let a page read the replies.
//!
//! A web page can make the browser send requests to any address, including this machine. Pages have no access key, so
//! authentication normally stops them. With authentication disabled, `Origin` must be local, the node itself or
//! explicitly allowed, and `Host` must be a name of this node. The second rule prevents DNS rebinding, where a page
//! points its own host name at this machine so that the browser treats page and node as the same origin.

use crate::{
    service::TARGET,
    settings::{Authentication, Settings},
};
use http::{HeaderMap, HeaderValue, Method, Uri, header, request};
use stator_aws::{Error, rest};
use std::{
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// How long a browser may cache a preflight response, in seconds: two days, as in DynamoDB.
const MAX_AGE: HeaderValue = HeaderValue::from_static("172800");
/// The response headers that a page may read, the same as in DynamoDB.
const EXPOSED: HeaderValue = HeaderValue::from_static("x-amzn-RequestId,x-amzn-ErrorType,x-amzn-ErrorMessage,Date");
const ANY: HeaderValue = HeaderValue::from_static("*");
const POST: HeaderValue = HeaderValue::from_static("POST");
const ORIGIN: HeaderValue = HeaderValue::from_static("origin");
/// A content security policy under which a document runs no script, loads nothing, and has an origin of its own.
const SANDBOX: HeaderValue = HeaderValue::from_static("default-src 'none'; sandbox");
const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");
/// Paths exempt from the `Host` check, because load balancers use their own names for the node. Their replies contain
/// no secrets.
const PROBES: [&str; 2] = ["/healthz", "/readyz"];
/// Rejected browser requests are logged at most once per period of this length.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// Applies the CORS and `Host` rules to the requests of all services.
pub(crate) struct BrowserPolicy {
    /// Whether authentication is disabled.
    is_auth_disabled: bool,
    origins: Vec<String>,
    hosts: Vec<String>,
    /// The 1-based number of the [`WARNING_PERIOD`] in which a rejection was last logged.
    last_warning_period: AtomicU64,
}

/// The result of checking a request against the browser policy.
pub(crate) enum Verdict {
    /// Pass the request on to its service.
    Pass,
    /// The request is a CORS preflight from an allowed origin. Answer it with success.
    Preflight,
    Refuse(Error),
}

impl BrowserPolicy {
    pub fn new(settings: &Settings) -> BrowserPolicy {
        BrowserPolicy {
            is_auth_disabled: settings.authentication == Authentication::Anyone,
            origins: settings.allowed_origins.iter().map(|origin| without_default_port(origin).to_owned()).collect(),
            hosts: settings.allowed_hosts.iter().map(|host| without_port(host).to_owned()).collect(),
            last_warning_period: AtomicU64::new(0),
        }
    }

    /// Checks the request's `Origin` and `Host`. `is_object` returns whether it is for a bucket, whose own rules
    /// decide preflights. `now` returns monotonic time, used to rate-limit warnings.
    pub fn check(
        &self,
        head: &request::Parts,
        is_object: impl Fn() -> bool,
        now: impl FnOnce() -> Duration,
    ) -> Verdict {
        let origin = head.headers.get(header::ORIGIN);
        if self.is_auth_disabled
            && let Some(reason) = self.refusal_reason(head, origin, &is_object)
        {
            let period = now().as_secs() / WARNING_PERIOD.as_secs() + 1;
            if self.last_warning_period.swap(period, Ordering::Relaxed) != period {
                tracing::warn!("{reason}");
            }
            return Verdict::Refuse(Error::AccessDenied(reason));
        }
        if head.method == Method::OPTIONS && origin.is_some_and(|origin| self.allows(origin)) && !is_object() {
            return Verdict::Preflight;
        }
        Verdict::Pass
    }

    /// Returns the error message if the request's `Origin` or `Host` is not allowed.
    fn refusal_reason(
        &self,
        head: &request::Parts,
        origin: Option<&HeaderValue>,
        is_object: &dyn Fn() -> bool,
    ) -> Option<String> {
        if let Some(origin) = origin.filter(|origin| !self.allows(origin) && !is_same_origin(head, origin)) {
            let origin = String::from_utf8_lossy(origin.as_bytes());
            return Some(format!(
                "Authentication is disabled on this node, so it only accepts web pages from this machine, not from \
                 {origin}. To allow that origin, start the node with --allow-origin {origin}"
            ));
        }
        if origin.is_none() && is_cross_site(head) && (has_action(head) || (is_object() && !self.allows_referrer(head)))
        {
            return Some(
                "Authentication is disabled on this node, so a link or an image of another site may not call its APIs. \
                 Open the address directly instead"
                    .to_owned(),
            );
        }
        if matches!(head.method, Method::GET | Method::HEAD) && PROBES.contains(&head.uri.path()) {
            return None;
        }
        // HTTP/2 carries the host in `:authority`. Browsers always send either that or a `Host` header.
        let sent = head.headers.get_all(header::HOST).iter().map(|host| String::from_utf8_lossy(host.as_bytes()));
        let mut sent = sent.chain(head.uri.authority().map(|authority| authority.as_str().into()));
        let is_known = |host: &str| self.is_own_host(host) || (self.is_bucket_host(host) && is_object());
        let host = sent.find(|host| !is_known(without_port(host)))?;
        let host = without_port(&host);
        Some(format!(
            "Authentication is disabled on this node, so it only accepts requests to its own host names, and '{host}' \
             is not one of them. To allow that name, start the node with --allow-host {host}"
        ))
    }

    /// Returns whether `host` is a name of this node. With authentication disabled a node listens only on loopback, so
    /// other IP addresses do not count.
    fn is_own_host(&self, host: &str) -> bool {
        is_loopback(host) || self.hosts.iter().any(|own| own.eq_ignore_ascii_case(host))
    }

    /// Returns whether `host` is below a name of this node or is one of S3's. No other site can point these here.
    fn is_bucket_host(&self, host: &str) -> bool {
        let is_s3 = |name: &str| name.split('.').any(|label| label == "s3");
        host.strip_suffix(".amazonaws.com").is_some_and(is_s3)
            || host.match_indices('.').any(|(dot, _)| host.get(dot + 1..).is_some_and(|rest| self.is_own_host(rest)))
    }

    /// Returns whether an allowed page has sent a request without `Origin`, as it does for an image.
    fn allows_referrer(&self, head: &request::Parts) -> bool {
        let origin = || {
            let page = Uri::try_from(head.headers.get(header::REFERER)?.as_bytes()).ok()?;
            HeaderValue::try_from(format!("{}://{}", page.scheme_str()?, page.authority()?)).ok()
        };
        origin().is_some_and(|origin| self.allows(&origin))
    }

    /// Returns whether pages from `origin` may send requests.
    fn allows(&self, origin: &HeaderValue) -> bool {
        let listed = |allowed: &String| allowed == "*" || allowed.as_bytes() == origin.as_bytes();
        self.origins.iter().any(listed) || (self.is_auth_disabled && is_local_origin(origin))
    }

    /// Adds the CORS headers that let an allowed page read the reply or, after a preflight, send its request.
    pub fn add_headers(&self, request: &request::Parts, reply: &mut HeaderMap) {
        let requested = &request.headers;
        if !requested.get(header::ORIGIN).is_some_and(|origin| self.allows(origin)) {
            return;
        }
        reply.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, ANY);
        reply.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
        // Prevent browsers from reusing a cached reply for a different origin.
        reply.append(header::VARY, ORIGIN);
        if request.method == Method::OPTIONS {
            let method = requested.get(header::ACCESS_CONTROL_REQUEST_METHOD).cloned().unwrap_or(POST);
            reply.insert(header::ACCESS_CONTROL_ALLOW_METHODS, method);
            reply.insert(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
            if let Some(headers) = requested.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
                reply.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, headers.clone());
            }
        }
    }
}

fn is_cross_site(head: &request::Parts) -> bool {
    head.headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site")
}

/// Returns whether the URL is a request in the query protocol. A link or an image can send one, without `Origin`.
fn has_action(head: &request::Parts) -> bool {
    rest::query(head.uri.query().unwrap_or_default()).iter().any(|(name, _)| name == "Action")
}

/// Keeps a browser from running a reply as a page or script of the node's origin, where the web console stores a secret
/// key. A function's reply, for example, has arbitrary content and no content type. A reply that has its own content
/// security policy keeps it.
pub(crate) fn forbid_rendering(request: &request::Parts, reply: &mut HeaderMap) {
    // Other clients get exactly AWS's headers. A browser always sends `Accept` (see the Fetch Standard), and no link,
    // form or element can set `X-Amz-Target`.
    if !request.headers.contains_key(header::ACCEPT) || request.headers.contains_key(&TARGET) {
        return;
    }
    reply.insert(header::X_CONTENT_TYPE_OPTIONS, NOSNIFF);
    reply.entry(header::CONTENT_SECURITY_POLICY).or_insert(SANDBOX);
}

/// Returns whether the request comes from a page at the host and port to which it is addressed.
fn is_same_origin(head: &request::Parts, origin: &HeaderValue) -> bool {
    let origin = origin.as_bytes();
    let page = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
    let host = head.headers.get(header::HOST).map(HeaderValue::as_bytes);
    let host = host.or_else(|| head.uri.authority().map(|authority| authority.as_str().as_bytes()));
    page.zip(host).is_some_and(|(page, host)| page.eq_ignore_ascii_case(host))
}

/// Returns whether the origin is on this machine, with scheme `http` or `https` and any port. Names below `localhost`
/// are (RFC 6761), and `stator dev` serves the pages of APIs under them.
fn is_local_origin(origin: &HeaderValue) -> bool {
    let Ok(origin) = Uri::try_from(origin.as_bytes()) else { return false };
    let is_local = |host: &str| is_loopback(host) || host.ends_with(".localhost");
    matches!(origin.scheme_str(), Some("http" | "https")) && origin.host().is_some_and(is_local)
}

/// Returns whether a URL host is `localhost` or a loopback address. IPv6 addresses are in brackets.
fn is_loopback(host: &str) -> bool {
    let inside = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let address = inside.unwrap_or(host).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

/// Strips the scheme's default port from an origin, as browsers do.
fn without_default_port(origin: &str) -> &str {
    let port = match origin.split_once("://") {
        Some(("http", _)) => ":80",
        Some(("https", _)) => ":443",
        _ => return origin,
    };
    origin.strip_suffix(port).unwrap_or(origin)
}

fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        // In `[::1]` without a port, the last colon is part of the address.
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn browsers(authentication: Authentication, origins: &[&str]) -> BrowserPolicy {
        let owned = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
        let (allowed_origins, allowed_hosts) = (owned(origins), owned(&["db.test"]));
        BrowserPolicy::new(&Settings { authentication, allowed_origins, allowed_hosts, ..Settings::default() })
    }

    /// Returns the message with which a request is rejected, or an empty string if it is allowed.
    fn refusal(browsers: &BrowserPolicy, path: &str, headers: &[(&str, &str)]) -> String {
        let mut request = Request::get(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let head = request.body(()).expect("the request should be valid").into_parts().0;
        match browsers.check(&head, || path.starts_with("/bucket"), || Duration::ZERO) {
            Verdict::Refuse(Error::AccessDenied(reason)) => reason,
            Verdict::Refuse(other) => panic!("{other:?}"),
            Verdict::Pass | Verdict::Preflight => String::new(),
        }
    }

    #[test]
    fn without_auth_only_local_and_listed_origins_are_allowed() {
        let open = browsers(Authentication::Anyone, &["https://a.example"]);
        for origin in [
            "http://localhost:4200",
            "https://localhost",
            "http://a.execute-api.us-east-1.localhost:8400",
            "http://127.0.0.1:8000",
            "http://[::1]:3000",
            "https://a.example",
        ] {
            assert_eq!(refusal(&open, "/", &[("origin", origin)]), "", "{origin}");
        }
        for origin in [
            "http://a.example",
            "https://a.example:8443",
            "https://localhost.a.example",
            "https://a.localhost.a.example",
            "https://notlocalhost",
            "https://127.0.0.1.a.example",
            "http://10.0.0.1",
            "chrome-extension://localhost",
            "null",
            "",
        ] {
            let reason = refusal(&open, "/", &[("host", "localhost"), ("origin", origin)]);
            assert!(reason.ends_with(&format!("--allow-origin {origin}")), "{origin}: {reason}");
            assert_eq!(refusal(&browsers(Authentication::Anyone, &["*"]), "/", &[("origin", origin)]), "");
        }
    }

    #[test]
    fn without_auth_unknown_host_header_is_rejected() {
        let open = browsers(Authentication::Anyone, &[]);
        for host in
            ["localhost", "LOCALHOST:8000", "127.0.0.1:8000", "[::1]", "[::1]:8000", "127.9.9.9:8000", "DB.test:80"]
        {
            assert_eq!(refusal(&open, "/metrics", &[("host", host)]), "", "{host}");
        }
        for host in [
            "a.example",
            "a.example:8000",
            "localhost.a.example",
            "127.0.0.1.a.example",
            "10.0.0.5:8000",
            "",
            "a:80:80",
        ] {
            for path in ["/", "/metrics", "/nodes", "/2015-03-31/functions"] {
                assert!(refusal(&open, path, &[("host", host)]).contains("--allow-host"), "{host}");
            }
            assert_eq!(refusal(&open, "/healthz", &[("host", host)]), "", "health checks should accept any host name");
        }
        assert!(
            refusal(&open, "http://a.example/metrics", &[]).ends_with("--allow-host a.example"),
            "the HTTP/2 authority should be checked like a Host header"
        );
        assert_eq!(
            refusal(&open, "/metrics", &[]),
            "",
            "a request without Host should be allowed, because browsers always send one"
        );
        let both = [("host", "localhost"), ("host", "a.example")];
        assert!(refusal(&open, "/", &both).contains("--allow-host"));
    }

    #[test]
    fn allowed_origins_ignore_a_default_port_and_allowed_hosts_ignore_any_port() {
        let settings = Settings {
            authentication: Authentication::Anyone,
            allowed_origins: ["https://a.example:443", "http://b.example:80", "https://c.example:80"]
                .map(str::to_owned)
                .into(),
            allowed_hosts: vec!["db.test:27012".into()],
            ..Settings::default()
        };
        let open = BrowserPolicy::new(&settings);
        for origin in ["https://a.example", "http://b.example", "https://c.example:80"] {
            assert_eq!(refusal(&open, "/", &[("origin", origin)]), "", "{origin}");
        }
        assert_ne!(refusal(&open, "/", &[("origin", "https://c.example")]), "");
        for host in ["db.test", "db.test:27012", "db.test:8000"] {
            assert_eq!(refusal(&open, "/", &[("host", host)]), "", "{host}");
        }
    }

    #[test]
    fn without_auth_page_of_the_node_itself_is_allowed_only_under_an_allowed_host_name() {
        let open = browsers(Authentication::Anyone, &[]);
        let from = |origin: &str, host: &str| refusal(&open, "/", &[("origin", origin), ("host", host)]);
        assert_eq!(from("http://db.test:8000", "db.test:8000"), "");
        assert_eq!(refusal(&open, "https://db.test/", &[("origin", "https://db.test")]), "");
        assert!(from("http://db.test:3000", "db.test:8000").contains("--allow-origin"));
        assert!(from("http://a.example:8000", "a.example:8000").contains("--allow-host"));
    }

    #[test]
    fn without_auth_bucket_hosts_are_allowed_only_for_objects_and_other_sites_cannot_embed_objects() {
        let open = browsers(Authentication::Anyone, &[]);
        for host in ["b.localhost:8000", "a.b.db.test", "b.s3.us-east-1.amazonaws.com"] {
            assert_eq!(refusal(&open, "/bucket", &[("host", host)]), "", "{host}");
            assert_ne!(refusal(&open, "/metrics", &[("host", host)]), "", "{host}");
        }
        assert_ne!(refusal(&open, "/bucket", &[("host", "b.localhost.a.example")]), "");
        assert_ne!(refusal(&open, "/bucket", &[("origin", "https://a.example")]), "");
        let embedded_in = |page| refusal(&open, "/bucket/a", &[("sec-fetch-site", "cross-site"), ("referer", page)]);
        assert_eq!(embedded_in("http://localhost:3000/page"), "");
        assert_ne!(embedded_in("https://a.example/"), "");
    }

    #[test]
    fn origin_and_host_headers_are_not_checked_if_authentication_is_enabled() {
        let signed = browsers(Authentication::Verify, &[]);
        assert_eq!(refusal(&signed, "/", &[("host", "a.example"), ("origin", "https://a.example")]), "");
    }
}

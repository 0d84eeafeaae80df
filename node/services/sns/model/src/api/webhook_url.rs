//! The endpoint of an HTTP subscription.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::uri::PathAndQuery;
use percent_encoding::percent_decode_str;
use std::net::{IpAddr, Ipv6Addr};

const URL_BYTES_MAX: usize = 2_048;

/// A parsed `http` or `https` URL. It has no `Debug`, because the URL may contain a password.
#[derive(Clone, Copy)]
pub struct WebhookUrl<'a> {
    /// Whether the scheme is `https`.
    pub is_tls: bool,
    /// The value of the `Host` header: the host, and the port if the URL has one.
    pub authority: &'a str,
    /// The host name or address, without brackets.
    pub host: &'a str,
    /// The port, or the scheme's default.
    pub port: u16,
    /// The percent-encoded user name and password.
    credentials: Option<(&'a str, &'a str)>,
    /// Everything after the authority.
    rest: &'a str,
}

impl<'a> WebhookUrl<'a> {
    /// Parses a URL. The error does not quote it.
    pub fn parse(text: &'a str) -> Result<WebhookUrl<'a>, &'static str> {
        if text.len() > URL_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') {
            return Err("the URL may have 2,048 visible ASCII characters, and no backslash");
        }
        let (is_tls, text) = match text.split_once("://") {
            Some(("https", text)) => (true, text),
            Some(("http", text)) => (false, text),
            _ => return Err("the URL must start with http:// or https://"),
        };
        let (authority, rest) = text.split_at(text.find(['/', '?', '#']).unwrap_or(text.len()));
        let (credentials, authority) = match authority.rsplit_once('@') {
            Some(_) if !is_tls => return Err("only an https URL may contain a user name and a password"),
            Some((user, authority)) => (Some(user.split_once(':').ok_or("the URL lacks the password")?), authority),
            None => (None, authority),
        };
        let (host, port) = split_port(authority).ok_or("the URL has an invalid host or port")?;
        let port = port.unwrap_or(if is_tls { 443 } else { 80 });
        let url = WebhookUrl { is_tls, authority, host, port, credentials, rest };
        let target: PathAndQuery = url.request_target().parse().map_err(|_| "the URL has an invalid path or query")?;
        // The HTTP client resolves such segments, and so would call another path than the one that was subscribed.
        let is_dots = |segment| matches!(&*percent_decode_str(segment).decode_utf8_lossy(), "." | "..");
        if target.path().split('/').any(is_dots) {
            return Err("the URL's path may not have the segment . or ..");
        }
        Ok(url)
    }

    /// Returns the host if it is an address instead of a name.
    pub fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns the path and the query, as in the first line of an HTTP request.
    pub fn request_target(&self) -> String {
        let rest = self.rest.split('#').next().unwrap_or_default();
        format!("/{}", rest.strip_prefix('/').unwrap_or(rest))
    }

    /// Returns the `Authorization` header for basic authentication, if the URL has a password.
    pub fn authorization(&self) -> Option<String> {
        let (user, password) = self.credentials?;
        let decoded: Vec<u8> = percent_decode_str(user).chain([b':']).chain(percent_decode_str(password)).collect();
        Some(format!("Basic {}", STANDARD.encode(decoded)))
    }

    /// Returns the scheme and the authority. Logs show no more, because a path or a query often holds a secret.
    pub fn origin(&self) -> String {
        format!("{}://{}", if self.is_tls { "https" } else { "http" }, self.authority)
    }
}

/// Returns an endpoint as the API shows it, with `****` in place of a password.
pub fn without_password(endpoint: &str) -> String {
    match WebhookUrl::parse(endpoint) {
        Ok(WebhookUrl { credentials: Some((user, _)), authority, rest, .. }) => {
            format!("https://{user}:****@{authority}{rest}")
        }
        _ => endpoint.to_owned(),
    }
}

/// Returns whether `name` consists of DNS labels. An IPv4 address does too.
pub(crate) fn is_host_name(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(|label| crate::api::names::is_identifier(label, 63))
}

fn split_port(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?,
        None => Some(authority.split_at(authority.find(':').unwrap_or(authority.len())))
            .filter(|(host, _)| is_host_name(host))?,
    };
    if rest.is_empty() {
        return Some((host, None));
    }
    let digits = rest.strip_prefix(':').filter(|digits| !digits.starts_with('+'))?;
    Some((host, Some(digits.parse().ok().filter(|port| *port > 0)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_split_into_its_parts() {
        let text = "https://ada:p%40ss@[::1]:8443?key=1#part";
        let url = WebhookUrl::parse(text).unwrap();
        assert_eq!((url.host, url.port, url.request_target()), ("::1", 8443, "/?key=1".to_owned()));
        assert_eq!(url.authorization().unwrap(), "Basic YWRhOnBAc3M=");
        assert_eq!(url.origin(), "https://[::1]:8443");
        assert_eq!(without_password(text), "https://ada:****@[::1]:8443?key=1#part");
        assert_eq!(WebhookUrl::parse("http://a.example/b@c").map(|url| (url.host, url.port)), Ok(("a.example", 80)));
    }

    #[test]
    fn url_with_a_dot_segment_in_its_path_is_rejected() {
        for (path, is_valid) in [("a/../b", false), ("%2e%2E", false), ("./a", false), (".a/...?b=/../", true)] {
            assert_eq!(WebhookUrl::parse(&format!("http://a/{path}")).is_ok(), is_valid, "{path}");
        }
    }

    #[test]
    fn ambiguous_or_malformed_url_is_rejected() {
        let urls = ["ftp://a", "http://", "http://a:0", "http://a:", "http://a:b@c", "https://a\\@b", "http://[a]"];
        for url in urls.into_iter().chain(["http://a b", "http://a..b", "https://a@b", "http://a%2eb", "http://[::1]x"])
        {
            assert!(WebhookUrl::parse(url).is_err(), "{url}");
        }
    }
}

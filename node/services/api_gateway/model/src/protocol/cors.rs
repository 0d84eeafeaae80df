//! Cross-origin resource sharing for HTTP APIs and function URLs.
//!
//! Source: API Gateway Developer Guide, "Configure CORS for HTTP APIs", and the Fetch standard.

use crate::{
    protocol::{EndpointKind, Request},
    state::{ControlError, Cors},
};
use bytes::Bytes;
use http::{Method, Response, StatusCode, header::*};

/// A compiled CORS configuration.
#[derive(Debug)]
pub struct CorsPolicy {
    cors: Cors,
    kind: EndpointKind,
    /// The fixed headers of every response to an allowed origin.
    common_headers: HeaderMap,
    /// The further fixed headers of a response to a preflight request.
    preflight_headers: HeaderMap,
}

impl CorsPolicy {
    /// Compiles a configuration. Fails if a value cannot be sent in a header, or if an HTTP API allows credentials for
    /// the origin `*`.
    pub fn new(cors: &Cors, kind: EndpointKind) -> Result<CorsPolicy, ControlError> {
        let has_credentials = cors.allow_credentials == Some(true);
        if kind == EndpointKind::Http && has_credentials && allows(&cors.allow_origins, "*") {
            return Err(ControlError::BadRequest("allow-credentials is not supported if 'allow-origin' is *".into()));
        }
        let common_headers = non_empty_headers([
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, if has_credentials { "true" } else { "" }.to_owned()),
            (ACCESS_CONTROL_EXPOSE_HEADERS, cors.expose_headers.join(",")),
        ])?;
        let preflight_headers = non_empty_headers([
            (ACCESS_CONTROL_ALLOW_METHODS, cors.allow_methods.join(",")),
            (ACCESS_CONTROL_ALLOW_HEADERS, cors.allow_headers.join(",").to_ascii_lowercase()),
            (ACCESS_CONTROL_MAX_AGE, cors.max_age_s.map(|seconds| seconds.to_string()).unwrap_or_default()),
        ])?;
        Ok(CorsPolicy { cors: cors.clone(), kind, common_headers, preflight_headers })
    }

    /// Answers a preflight request, or returns `None` for any other request. A function URL calls this before
    /// authorization, and an HTTP API only if no route matches.
    pub fn preflight(&self, request: &Request) -> Option<Response<Bytes>> {
        preflight_method(request)?;
        let mut response = Response::new(Bytes::new());
        *response.status_mut() = if self.kind == EndpointKind::Http { StatusCode::NO_CONTENT } else { StatusCode::OK };
        self.apply(request, response.headers_mut());
        Some(response)
    }

    /// Replaces the CORS headers of a response. A request that the configuration does not allow gets none.
    pub fn apply(&self, request: &Request, headers: &mut HeaderMap) {
        let names = headers.keys().filter(|name| name.as_str().starts_with("access-control-"));
        for name in names.cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
        if !headers.get_all(VARY).iter().any(|value| value.as_bytes().eq_ignore_ascii_case(b"origin")) {
            headers.append(VARY, HeaderValue::from_static("origin"));
        }
        let Some(origin) = self.allowed_origin(request) else { return };
        if let Some(method) = preflight_method(request) {
            let names = request.join(&ACCESS_CONTROL_REQUEST_HEADERS, ",").unwrap_or_default();
            let mut names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
            if !allows(&self.cors.allow_methods, method) || !names.all(|name| allows(&self.cors.allow_headers, name)) {
                return;
            }
            headers.extend(self.preflight_headers.clone());
            // Browsers apply `*` neither to requests with credentials nor to `Authorization`.
            for (list, requested, allowed) in [
                (&self.cors.allow_methods, ACCESS_CONTROL_REQUEST_METHOD, ACCESS_CONTROL_ALLOW_METHODS),
                (&self.cors.allow_headers, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_ALLOW_HEADERS),
            ] {
                if let Some(value) = request.headers.get(requested).filter(|_| allows(list, "*")) {
                    headers.insert(allowed, value.clone());
                }
            }
        }
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.extend(self.common_headers.iter().map(|(name, value)| (name.clone(), value.clone())));
    }

    fn allowed_origin(&self, request: &Request) -> Option<HeaderValue> {
        let (value, origins) = (request.headers.get(ORIGIN)?, &self.cors.allow_origins);
        if allows(origins, "*") && self.cors.allow_credentials != Some(true) {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = value.to_str().ok()?;
        let mut schemes = origins.iter().filter_map(|allowed| allowed.strip_suffix('*'));
        let has_allowed_scheme = schemes.any(|scheme| scheme.ends_with("://") && origin.starts_with(scheme));
        (has_allowed_scheme || allows(origins, origin)).then(|| value.clone())
    }
}

fn preflight_method(request: &Request) -> Option<&str> {
    let is_preflight = request.method == Method::OPTIONS && request.headers.contains_key(ORIGIN);
    request.header(ACCESS_CONTROL_REQUEST_METHOD).filter(|_| is_preflight)
}

fn allows(list: &[String], value: &str) -> bool {
    list.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(value))
}

fn non_empty_headers(entries: impl IntoIterator<Item = (HeaderName, String)>) -> Result<HeaderMap, ControlError> {
    let convert = |(name, value): (HeaderName, String)| match HeaderValue::try_from(value) {
        Ok(value) => Ok((name, value)),
        Err(_) => Err(ControlError::BadRequest(format!("The values for {name} must be printable ASCII."))),
    };
    entries.into_iter().filter(|(_, value)| !value.is_empty()).map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::request;

    fn policy(origin: &str) -> CorsPolicy {
        let [allow_origins, allow_methods, allow_headers] = [origin, "PUT", "X-A"].map(|value| vec![value.to_owned()]);
        let cors = Cors { allow_origins, allow_methods, allow_headers, ..Cors::default() };
        CorsPolicy::new(&cors, EndpointKind::Http).unwrap()
    }

    #[test]
    fn apply_replaces_the_origin_of_the_backend() {
        for (allowed, origin, expected) in [
            ("*", "https://a", Some("*")),
            ("https://a", "https://a", Some("https://a")),
            ("https://a", "https://a.b", None),
            ("https://*", "https://a", Some("https://a")),
            ("https://*", "http://a", None),
        ] {
            let mut headers = non_empty_headers([(ACCESS_CONTROL_ALLOW_ORIGIN, "backend".into())]).unwrap();
            policy(allowed).apply(&request("GET /", &[("origin", origin)]), &mut headers);
            assert_eq!(headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|value| value.to_str().unwrap()), expected);
        }
    }

    #[test]
    fn preflight_allows_only_listed_methods_and_headers() {
        for (method, names, is_allowed) in [("PUT", "x-a", true), ("POST", "", false), ("PUT", "x-a, x-b", false)] {
            let headers =
                [("origin", "a"), ("access-control-request-method", method), ("access-control-request-headers", names)];
            let response = policy("*").preflight(&request("OPTIONS /", &headers)).unwrap();
            assert_eq!(response.status(), 204);
            assert_eq!(response.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN), is_allowed);
        }
        assert!(policy("*").preflight(&request("OPTIONS /", &[])).is_none());
    }
}

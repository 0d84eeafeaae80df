//! A [`Client`] that sends signed requests over HTTP or HTTPS.

use crate::{AccessKey, Api, CallError, Client, Credentials, Error};
use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use serde_json::Value;
use stator_http_client::HttpClient;
use stator_signer::Signer;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::timeout;

/// This is much longer than a server's own deadline.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
pub const RESPONSE_BYTES_MAX: usize = 96 << 20;
const CONTENT_TYPE: &str = "application/x-amz-json-1.0";

/// Returns the wall time in milliseconds since the Unix epoch.
pub fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_millis() as u64)
}

/// The URLs of the two APIs, and the region for which requests are signed.
#[derive(Clone, Debug)]
pub struct Endpoint {
    url: Uri,
    streams_url: Uri,
    region: String,
}

impl Endpoint {
    /// `url` defaults to AWS's endpoint in `region`. `streams_url` defaults to the matching endpoint of AWS if `url` is
    /// one of its regional endpoints, and otherwise to `url`.
    pub fn new(url: Option<&str>, streams_url: Option<&str>, region: &str) -> Result<Endpoint, Error> {
        if region.is_empty() || !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(Error::Precondition(format!("{region:?} is not a valid region name")));
        }
        let aws_host = format!("dynamodb.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" });
        let url = parse_url(url.unwrap_or(&format!("https://{aws_host}")))?;
        let streams_url = match streams_url {
            Some(text) => parse_url(text)?,
            None if url.host() == Some(aws_host.as_str()) => parse_url(&format!("https://streams.{aws_host}"))?,
            None => url.clone(),
        };
        Ok(Endpoint { url, streams_url, region: region.to_owned() })
    }
}

fn parse_url(text: &str) -> Result<Uri, Error> {
    let is_plain = |url: &Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
            && (url.path(), url.query()) == ("/", None)
    };
    let invalid = format!("{text} is not a valid endpoint: use http://HOST:PORT or https://HOST:PORT");
    text.parse().ok().filter(is_plain).ok_or(Error::Precondition(invalid))
}

pub struct HttpsClient {
    http: HttpClient,
    endpoint: Endpoint,
    /// With `None`, requests are unsigned, which `stator dev` accepts.
    credentials: Option<Credentials>,
    /// Until the endpoint has responded once, failures are not retried, because a wrong setting is the likely cause.
    has_responded: AtomicBool,
}

impl HttpsClient {
    pub fn new(http: HttpClient, endpoint: Endpoint, credentials: Option<Credentials>) -> HttpsClient {
        HttpsClient { http, endpoint, credentials, has_responded: AtomicBool::new(false) }
    }

    /// Builds a request, and signs it if there are credentials.
    async fn request(&self, url: &Uri, target: &str, body: Bytes) -> Result<Request<Bytes>, String> {
        let mut request = Request::post(url)
            .header(header::HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(header::CONTENT_TYPE, CONTENT_TYPE)
            .header("x-amz-target", target)
            .body(body.clone())
            .map_err(|error| error.to_string())?;
        if let Some(credentials) = &self.credentials {
            let AccessKey { id, secret, session_token } = credentials.access_key().await?;
            let signer = Signer::new(id, secret, &self.endpoint.region).with_session_token(session_token.as_deref());
            signer.sign(&mut request, &body, wall_ms()).map_err(|error| error.to_string())?;
        }
        Ok(request)
    }
}

impl Client for HttpsClient {
    async fn call(&self, api: Api, operation: &str, body: Bytes) -> Result<Bytes, CallError> {
        let (url, target) = match api {
            Api::DynamoDb => (&self.endpoint.url, format!("DynamoDB_20120810.{operation}")),
            Api::Streams => (&self.endpoint.streams_url, format!("DynamoDBStreams_20120810.{operation}")),
        };
        let failed = |message| CallError::without_code(message, self.has_responded.load(Ordering::Relaxed));
        let request = self.request(url, &target, body).await.map_err(failed)?;
        let no_response = |reason: &str| failed(format!("no response from {url}: {reason}"));
        let sent = timeout(REQUEST_TIMEOUT, self.http.fetch(request, RESPONSE_BYTES_MAX)).await;
        let response = sent.map_err(|_| no_response("timed out"))?.map_err(|error| no_response(&error.to_string()))?;
        let (status, body) = (response.status(), response.into_body());
        self.has_responded.store(true, Ordering::Relaxed);
        if status == StatusCode::OK { Ok(body) } else { Err(parse_error(status, &body)) }
    }
}

pub fn parse_error(status: StatusCode, body: &[u8]) -> CallError {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = error["__type"].as_str().and_then(|name| name.rsplit('#').next()).unwrap_or_default();
    let message = error["message"].as_str().or(error["Message"].as_str());
    CallError {
        code: printable(code),
        message: message.map_or_else(|| format!("HTTP {status}"), |text| printable(text.trim_end_matches('.'))),
        is_transient: status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS,
    }
}

/// Shortens a server's text, and removes control characters that could manipulate the terminal.
pub fn printable(text: &str) -> String {
    format!("{text:.1000}").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_uses_separate_streams_host_only_for_aws() {
        let streams_url = |url, region| Endpoint::new(url, None, region).unwrap().streams_url.to_string();
        assert_eq!(streams_url(None, "eu-west-1"), "https://streams.dynamodb.eu-west-1.amazonaws.com/");
        assert_eq!(streams_url(None, "cn-north-1"), "https://streams.dynamodb.cn-north-1.amazonaws.com.cn/");
        assert_eq!(streams_url(Some("http://127.0.0.1:8000"), "eu-west-1"), "http://127.0.0.1:8000/");
        for url in ["127.0.0.1:8000", "ftp://a", "http://a/b", "http://user@a"] {
            assert!(Endpoint::new(Some(url), None, "eu-west-1").is_err(), "{url}");
        }
        assert!(Endpoint::new(None, None, "a.example/").is_err());
    }

    #[test]
    fn error_response_is_retryable_only_for_throttling_and_server_errors() {
        let error = |status, code: &str| {
            let body = format!(r#"{{"__type":"com.amazonaws.dynamodb.v20120810#{code}","message":"a\u001b."}}"#);
            parse_error(status, body.as_bytes())
        };
        assert!(error(StatusCode::BAD_REQUEST, "ProvisionedThroughputExceededException").is_retryable());
        assert!(parse_error(StatusCode::BAD_GATEWAY, b"<html>").is_retryable());
        let denied = error(StatusCode::BAD_REQUEST, "AccessDeniedException");
        assert_eq!((denied.is_retryable(), denied.to_string().as_str()), (false, "a  (AccessDeniedException)"));
    }
}

//! Sends one S3 request: builds the URL, signs the request, retries it and classifies error responses.

use super::{S3Objects, is_region};
use crate::KEY_BYTES_MAX;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use object_store::{
    aws::AwsAuthorizer,
    client::{HttpRequest, HttpResponse},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use stator_environment::ObjectError;
use std::{error::Error, ops::Range, time::Duration};
use tokio::time::{sleep, timeout};
use url::Url;

/// Delays before the second and third attempt. After that, the caller reports the error to the operator and retries
/// later.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// Timeout for a request, including all its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for each step of an attempt: fetching credentials, receiving the response headers, and receiving each chunk
/// of the body.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// Slowest supported upload rate. An upload's timeout is extended by the time that its body takes at this rate.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Maximum size of an XML response body. A listing page with keys of maximum length takes 3 MB.
const DOCUMENT_BYTES_MAX: u64 = 8 << 20;
/// The characters that Signature Version 4 percent-encodes in a query string.
const QUERY_ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH_ENCODE_SET: &AsciiSet = &QUERY_ENCODE_SET.remove(b'/');

pub(super) struct Request<'a> {
    pub method: Method,
    /// The object key, or `None` for a request on the bucket itself.
    pub key: Option<&'a str>,
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
    /// The byte range of the object to read.
    pub range: Option<Range<u64>>,
}

impl Request<'_> {
    pub fn new(method: Method, key: &str) -> Request<'_> {
        Request { method, key: Some(key), query: Vec::new(), headers: Vec::new(), body: Bytes::new(), range: None }
    }
}

pub(super) struct Reply {
    pub status: StatusCode,
    headers: HeaderMap,
    pub body: Bytes,
    /// Whether the request was retried, in which case an earlier attempt may have taken effect.
    pub was_retried: bool,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct ErrorResponse {
    code: String,
    message: String,
}

impl Reply {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub fn etag(&self) -> String {
        self.header("etag").trim_matches('"').to_owned()
    }

    /// Converts an unsuccessful response into an error about the object or bucket `name`.
    pub fn error(&self, name: &str) -> ObjectError {
        let ErrorResponse { code, message } = quick_xml::de::from_reader(&self.body[..]).unwrap_or_default();
        let text = match code.as_str() {
            "" => format!("{name}: HTTP {}", self.status),
            _ => format!("{name}: {message:.500} ({code:.64}, HTTP {})", self.status.as_u16()),
        };
        match (self.status.as_u16(), code.as_str()) {
            (_, "NoSuchBucket" | "InvalidBucketName") => ObjectError::NoSuchBucket(text),
            // Require the `NoSuchKey` code, because a plain 404 may come from a proxy that has lost its backend.
            (404, "NoSuchKey" | "NoSuchVersion") => ObjectError::NotFound(name.to_owned()),
            (_, "RequestTimeout" | "IncompleteBody" | "BadDigest" | "XAmzContentSHA256Mismatch" | "ExpiredToken")
            | (404 | 408 | 409 | 429, _) => ObjectError::Unavailable(text),
            (300..=499 | 501, _) => ObjectError::Denied(text),
            _ => ObjectError::Unavailable(text),
        }
    }
}

impl S3Objects {
    /// Sends a request, retrying transient failures. Returns the last response, even if its status is an error.
    pub(super) async fn send(&self, request: &Request<'_>) -> Result<Reply, ObjectError> {
        let name = self.name_of(request.key.unwrap_or_default());
        let attempts = async {
            let mut was_retried = false;
            for delay in RETRY_DELAYS {
                let reason = match self.attempt(request, &name).await {
                    Ok(reply) if reply.status.is_success() => return Ok(Reply { was_retried, ..reply }),
                    Ok(reply) if self.follow_region_redirect(&reply) => continue,
                    Ok(reply) => match reply.error(&name) {
                        ObjectError::Unavailable(reason) => reason,
                        _ => return Ok(Reply { was_retried, ..reply }),
                    },
                    Err(ObjectError::Unavailable(reason)) => reason,
                    Err(error) => return Err(error),
                };
                tracing::warn!(method = %request.method, reason, "S3 request failed, retrying");
                was_retried = true;
                sleep(delay).await;
            }
            Ok(Reply { was_retried, ..self.attempt(request, &name).await? })
        };
        timeout(CALL_TIMEOUT, attempts).await.unwrap_or_else(|_| Err(timeout_error(&name, CALL_TIMEOUT)))
    }

    /// Switches to the bucket's region if the response names a different one. Returns whether the region changed.
    fn follow_region_redirect(&self, reply: &Reply) -> bool {
        let (reported, mut region) = (reply.header("x-amz-bucket-region"), self.region.lock());
        let changed = is_region(reported) && *region != reported;
        if changed {
            reported.clone_into(&mut region);
        }
        changed
    }

    async fn attempt(&self, request: &Request<'_>, name: &str) -> Result<Reply, ObjectError> {
        let signed = self.signed(request, name).await?;
        let wait = STEP_TIMEOUT + Duration::from_secs(request.body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let response =
            timeout(wait, self.server.client.execute(signed)).await.map_err(|_| timeout_error(name, wait))?;
        receive(response.map_err(|error| transport_error(name, &error))?, request.range.clone(), name).await
    }

    async fn signed(&self, request: &Request<'_>, name: &str) -> Result<HttpRequest, ObjectError> {
        let denied = |reason: &str| ObjectError::Denied(format!("{name}: {reason}"));
        let region = self.region.lock().clone();
        let url =
            self.url(request, &region).ok_or_else(|| denied("the key cannot be represented in an S3 request URL"))?;
        let mut http = http::Request::builder().method(&request.method).uri(url);
        let owner = self.bucket.owner.clone().map(|owner| ("x-amz-expected-bucket-owner", owner));
        let length = (request.method == Method::PUT).then(|| ("content-length", request.body.len().to_string()));
        for (header, value) in request.headers.iter().chain(&owner).chain(&length) {
            if !value.is_ascii() {
                return Err(denied(&format!("the header {header} has the non-ASCII value {value:?}")));
            }
            http = http.header(*header, value);
        }
        let mut http = http.body(request.body.clone().into()).map_err(|error| denied(&error.to_string()))?;

        let credential = timeout(STEP_TIMEOUT, self.server.credentials.get_credential()).await;
        let credential = credential
            .map_err(|_| "the credential provider timed out".to_owned())
            .and_then(|result| result.map_err(|e| e.to_string()));
        let credential = credential.map_err(|reason| {
            ObjectError::Unavailable(format!(
                "{name}: no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY on the node, or give \
                 it an IAM role ({reason})"
            ))
        })?;
        // The signer would panic on credentials that are not valid HTTP header values.
        if credential.token.iter().chain([&credential.key_id]).any(|text| HeaderValue::from_str(text).is_err()) {
            return Err(denied("the node's S3 credentials contain invalid characters"));
        }
        // Sign on a blocking thread, because signing hashes the body. The server uses that hash to detect corruption in
        // transit.
        let signing = tokio::task::spawn_blocking(move || {
            AwsAuthorizer::new(&credential, "s3", &region).try_authorize(&mut http, None).map(|()| http)
        });
        signing.await.map_err(|error| transport_error(name, &error))?.map_err(|error| denied(&error.to_string()))
    }

    /// Builds the request URL. Returns `None` if the key is empty or too long, or if URL parsing would alter it, as it
    /// does with `..`.
    fn url(&self, request: &Request<'_>, region: &str) -> Option<String> {
        let bucket = &self.bucket.name;
        let is_host = bucket.len() <= 63 && bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let mut url = match &self.server.endpoint {
            Some(endpoint) => format!("{endpoint}/{bucket}"),
            None if is_host => format!("https://{bucket}.s3.{region}.{domain}"),
            None => format!("https://s3.{region}.{domain}/{bucket}"),
        };
        match request.key {
            Some(key) if key.is_empty() || self.prefix.len() + key.len() > KEY_BYTES_MAX => return None,
            Some(key) => url += &format!("/{}", utf8_percent_encode(&format!("{}{key}", self.prefix), PATH_ENCODE_SET)),
            None if self.server.endpoint.is_none() && is_host => url.push('/'),
            None => {}
        }
        for (position, (name, value)) in request.query.iter().enumerate() {
            url += &format!(
                "{}{name}={}",
                if position == 0 { '?' } else { '&' },
                utf8_percent_encode(value, QUERY_ENCODE_SET)
            );
        }
        Url::parse(&url).is_ok_and(|parsed| parsed.as_str() == url).then_some(url)
    }
}

/// Reads a response. For an object, keeps only the requested byte range, even if the server sends the whole object. Any
/// other body is cut off at a size limit.
async fn receive(response: HttpResponse, range: Option<Range<u64>>, name: &str) -> Result<Reply, ObjectError> {
    let (head, mut body) = response.into_parts();
    let mut reply = Reply { status: head.status, headers: head.headers, body: Bytes::new(), was_retried: false };
    let kept = match (range, reply.status) {
        (Some(range), StatusCode::OK) => range,
        (Some(range), StatusCode::PARTIAL_CONTENT) => {
            if !reply.header("content-range").starts_with(&format!("bytes {}-", range.start)) {
                return Err(ObjectError::Unavailable(format!(
                    "{name}: the server returned a different byte range than requested"
                )));
            }
            0..range.end - range.start
        }
        _ => 0..DOCUMENT_BYTES_MAX,
    };
    let announced: u64 = reply.header("content-length").parse().unwrap_or(0);
    let mut bytes = Vec::with_capacity(announced.min(kept.end - kept.start).min(64 << 20) as usize);
    let mut position = 0;
    while position <= kept.end
        && let Some(frame) = timeout(STEP_TIMEOUT, body.frame()).await.map_err(|_| timeout_error(name, STEP_TIMEOUT))?
    {
        let data = frame.map_err(|error| transport_error(name, &error))?.into_data().unwrap_or_default();
        let within = |bound: u64| bound.saturating_sub(position).min(data.len() as u64) as usize;
        bytes.extend_from_slice(&data[within(kept.start)..within(kept.end)]);
        position += data.len() as u64;
    }
    reply.body = bytes.into();
    Ok(reply)
}

fn timeout_error(name: &str, wait: Duration) -> ObjectError {
    ObjectError::Unavailable(format!("{name}: no response within {} s", wait.as_secs()))
}

/// Builds an `Unavailable` error from the root cause of `error`, which has the most informative message.
fn transport_error(name: &str, error: &(dyn Error + 'static)) -> ObjectError {
    let cause = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
    ObjectError::Unavailable(format!("{name}: {cause}"))
}

//! SendTestRequest. Unlike AWS's TestInvokeMethod, it skips no check: the data plane gets the request as if the
//! listener had received it. The response is wrapped in JSON, so a browser never renders it or obeys its headers.

use super::bad_request;
use crate::{
    DataPlane,
    listener::{Body, Budget, Handler, Request},
};
use bytes::Bytes;
use http::{Method, header, uri::PathAndQuery};
use http_body_util::BodyExt;
use serde::Deserialize;
use serde_json::{Value, json};
use stator_aws::ErrorResponse;
use stator_gateway::{Call, Peer};
use std::time::Duration;

/// Exceeds the longest timeout of a buffered integration, so that the API's own error arrives first.
const TIMEOUT: Duration = Duration::from_secs(35);
const HEADERS_MAX: usize = 100;
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Holds the largest buffered response, with its converted copies.
const BUDGET_BYTES: usize = 32 << 20;
/// The headers that select another API or protocol, or contradict the body.
const RESERVED_HEADERS: [&str; 4] = ["host", "upgrade", "content-length", "transfer-encoding"];

#[derive(Deserialize)]
pub(super) struct Input {
    method: String,
    /// Percent-encoded, with the stage and the query.
    path: String,
    #[serde(default)]
    headers: Vec<(String, String)>,
    #[serde(default)]
    body: String,
}

/// Returns the `TestResponse` of `console/src/services/api_gateway/api.ts`.
pub(super) async fn send(
    plane: &DataPlane,
    call: &Call<'_>,
    origin: &str,
    input: Input,
) -> Result<Value, ErrorResponse> {
    let (environment, request) = (&call.gateway.environment, build(input, origin, call.peer)?);
    let (is_head, started) = (request.parts.method == Method::HEAD, environment.clock.elapsed());
    let elapsed = || environment.clock.elapsed().saturating_sub(started);
    let response = environment.timeout(TIMEOUT, plane.handle(request)).await;
    let timed_out =
        || bad_request(format!("No response started within {TIMEOUT:?}. The request may still take effect."));
    let ((head, body), mut bytes) = (response.ok_or_else(timed_out)?.into_parts(), Vec::new());
    let remaining = TIMEOUT.saturating_sub(elapsed());
    let is_complete = is_head || environment.timeout(remaining, read_prefix(body, &mut bytes)).await == Some(true);
    let headers = head.headers.iter().map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes())));
    Ok(json!({
        "status": head.status.as_u16(),
        "headers": Vec::from_iter(headers),
        "body": String::from_utf8_lossy(&bytes),
        "isComplete": is_complete,
        "durationMs": elapsed().as_secs_f64() * 1_000.0,
    }))
}

/// Builds a request from `peer` to `origin`, which is `SCHEME://HOST`.
fn build(input: Input, origin: &str, peer: Peer) -> Result<Request, ErrorResponse> {
    let Input { method, path, mut headers, body } = input;
    if headers.len() > HEADERS_MAX {
        return Err(bad_request(format!("Send at most {HEADERS_MAX} headers.")));
    }
    if let Some(name) = RESERVED_HEADERS.iter().find(|name| headers.iter().any(|one| one.0.eq_ignore_ascii_case(name)))
    {
        return Err(bad_request(format!("A test request cannot set the header {name}. Remove it.")));
    }
    let target = path.parse::<PathAndQuery>().ok().filter(|_| path.starts_with('/'));
    let target = target.ok_or_else(|| bad_request("The path must start with a slash and be percent-encoded."))?;
    let (scheme, host) = origin.split_once("://").unwrap_or_default();
    headers.insert(0, ("Host".to_owned(), host.to_owned()));
    if !body.is_empty() {
        headers.push((header::CONTENT_LENGTH.to_string(), body.len().to_string()));
    }
    let builder = http::Request::builder().method(method.as_str()).uri(target);
    let builder =
        headers.iter().fold(builder, |builder, (name, value)| builder.header(name.as_str(), value.as_bytes()));
    let request = builder.body(()).map_err(|error| bad_request(format!("The test request is malformed: {error}.")))?;
    Ok(Request {
        parts: request.into_parts().0,
        header_names: headers.into_iter().map(|(name, _)| name).collect(),
        source_ip: peer
            .address
            .ok_or_else(|| bad_request("Send test requests to a node's client port."))?
            .to_canonical(),
        is_https: scheme == "https" && peer.is_secure,
        body: Body::from(Bytes::from(body)),
        budget: Budget::new(BUDGET_BYTES, Default::default()),
    })
}

/// Reads up to [`RESPONSE_BYTES_MAX`] into `bytes`, and returns whether that is the whole body.
async fn read_prefix(mut body: Body, bytes: &mut Vec<u8>) -> bool {
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        let (data, room) = (frame.into_data().unwrap_or_default(), RESPONSE_BYTES_MAX - bytes.len());
        bytes.extend_from_slice(&data[..data.len().min(room)]);
        if data.len() > room {
            return false;
        }
    }
    true
}

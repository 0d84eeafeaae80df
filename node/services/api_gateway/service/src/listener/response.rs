//! Calls the handler, and tracks its response until the client has read it.

use crate::listener::{Body, BodyError, Handler, Request, body::PolledFrame, connections::InFlight};
use bytes::{Buf, Bytes};
use futures::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, header};
use hyper::body::{Body as HttpBody, Incoming, SizeHint};
use stator_api_gateway_model::protocol::request::is_hop_by_hop;
use std::{convert::Infallible, panic::AssertUnwindSafe, pin::Pin, sync::Arc, task::Context};

/// The limit on a response's header names and values. hyper copies them into a buffer that the budget does not count,
/// and that the connection keeps.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// Removes the standard headers that apply to only one connection (RFC 9110, section 7.6.1). Headers that `Connection`
/// names are kept, so that a client cannot remove the headers that an integration adds.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let found: Vec<HeaderName> = headers.keys().filter(|name| is_hop_by_hop(name)).cloned().collect();
    for name in found {
        headers.remove(name);
    }
}

pub(crate) async fn respond<H: Handler>(
    handler: Arc<H>,
    request: http::Request<Incoming>,
    header_names: Vec<String>,
    in_flight: Arc<InFlight>,
) -> Result<Response<ResponseBody>, Infallible> {
    let server = &in_flight.connection.server;
    server.metrics.requests.inc();
    let is_head = request.method() == Method::HEAD;
    let is_chunked = request.version() != Version::HTTP_2 && request.body().size_hint().exact().is_none();
    let request = Request::new(request, header_names, &in_flight.connection);
    let budget = request.as_ref().map_or_else(|| server.budget.for_request(), |request| request.budget.clone());
    let mut response = match request {
        None => error(StatusCode::BAD_REQUEST),
        Some(_) if !in_flight.is_admitted => error(StatusCode::SERVICE_UNAVAILABLE),
        Some(request) => {
            let handling = AssertUnwindSafe(async move { handler.handle(request).await });
            handling.catch_unwind().await.unwrap_or_else(|_| {
                server.metrics.panics.inc();
                error(StatusCode::INTERNAL_SERVER_ERROR)
            })
        }
    };
    let header_bytes: usize = response.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if header_bytes > HEADER_BYTES_MAX {
        tracing::warn!("a public request got 502, because its response's headers exceed {HEADER_BYTES_MAX} bytes");
        in_flight.connection.activity.lock().upgrade = None;
        response = error(StatusCode::BAD_GATEWAY);
    }
    if response.status().is_informational() {
        if in_flight.connection.activity.lock().upgrade.is_some() {
            return Ok(response.map(|body| ResponseBody { body, in_flight }));
        }
        response = error(StatusCode::BAD_GATEWAY);
    }
    match budget.reserve(response.body().full.len()) {
        Some(reservation) => drop(in_flight.response_memory.set(reservation)),
        None => response = error(StatusCode::SERVICE_UNAVAILABLE),
    }
    if response.status() == StatusCode::SERVICE_UNAVAILABLE && (!in_flight.is_admitted || budget.has_refused()) {
        server.metrics.rejected_requests.inc();
    }
    set_framing(&mut response, is_head);
    if is_chunked {
        // `HeadBuffer` cannot find the head that follows a chunked body.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|body| ResponseBody { body, in_flight }))
}

/// Lets the body determine the framing, because functions and upstream servers choose the headers.
fn set_framing(response: &mut Response<Body>, is_head: bool) {
    *response.version_mut() = Version::HTTP_11;
    let length = response.body().length();
    let headers = response.headers_mut();
    remove_hop_by_hop(headers);
    let declared = headers.remove(header::CONTENT_LENGTH);
    if is_head {
        let declared = declared.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if let Some(length) = length.filter(|length| *length > 0).or(declared) {
            headers.insert(header::CONTENT_LENGTH, length.into());
        }
    }
    if is_head || matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        *response.body_mut() = Body::default();
    }
}

fn error(status: StatusCode) -> Response<Body> {
    let text = format!(r#"{{"message":"{}"}}"#, status.canonical_reason().unwrap_or_default());
    let mut response = Response::new(Body::from(Bytes::from(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(crate) struct ResponseBody {
    body: Body,
    in_flight: Arc<InFlight>,
}

impl HttpBody for ResponseBody {
    type Data = Chunk;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame<Chunk> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        polled.map_ok(|frame| {
            frame.map_data(|bytes| {
                self.in_flight.connection.start_chunk();
                Chunk { bytes, in_flight: self.in_flight.clone() }
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Response data that reports its progress. hyper drops a body before it has written the data, and a socket does not
/// show a stream that HTTP/2's flow control has stalled.
pub(crate) struct Chunk {
    bytes: Bytes,
    in_flight: Arc<InFlight>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.in_flight.connection.record_sent(count);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.in_flight.connection.end_chunk();
    }
}

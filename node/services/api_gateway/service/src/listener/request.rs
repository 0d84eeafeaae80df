//! The request that a [`Handler`] receives.

use crate::listener::{
    Body, BodyError, Budget, IpNet,
    body::{PolledFrame, TimedBody},
    connections::Connection,
    websocket::Handshake,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, Version, header, request::Parts};
use hyper::body::{Body as HttpBody, Incoming, SizeHint};
use stator_api_gateway_model::protocol::request::join_cookies;
use std::{
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::Context,
};

/// Answers the requests of a [`Server`](crate::listener::Server).
pub trait Handler: Send + Sync + 'static {
    /// Returns the response. The future must bound its own waits, and is dropped if the client disconnects.
    ///
    /// The server sets the headers that frame the message. It counts a full body against the budget until the body is
    /// written, and answers with 503 if it does not fit.
    fn handle(&self, request: Request) -> impl Future<Output = Response<Body>> + Send;
}

/// The clients that may call private APIs.
#[derive(Clone, Debug, Default)]
pub struct VpcEndpoint {
    /// The value of `aws:SourceVpce`.
    pub id: Arc<str>,
    pub ranges: Vec<IpNet>,
}

/// The extension of a request from a client of the [`VpcEndpoint`], with its id. Only a listener adds it, so the
/// requests that distributions, workflows and the console build never reach a private API.
#[derive(Clone)]
pub(crate) struct SourceVpce(pub Arc<str>);

/// A request from a public client.
pub struct Request {
    /// Has exactly one `Host` header, also on HTTP/2. The `X-Forwarded-*` headers are as sent, and so untrusted.
    pub parts: Parts,
    /// The name of each header line, in the client's order and spelling. Empty on HTTP/2.
    pub header_names: Vec<String>,
    /// The address of the peer, or that of the client behind trusted proxies.
    pub source_ip: IpAddr,
    /// Whether the client used HTTPS, to this node or to a trusted proxy.
    pub is_https: bool,
    pub body: Body,
    /// The server's budget, for [`Body::read`] and for the handler's own copies of bodies.
    pub budget: Budget,
}

impl Request {
    /// Returns `None` for CONNECT, and if the host or the source address is missing or ambiguous.
    pub(crate) fn new(
        request: http::Request<Incoming>,
        header_names: Vec<String>,
        connection: &Arc<Connection>,
    ) -> Option<Request> {
        let handshake = Handshake::new(&request, connection);
        let ((mut parts, incoming), server) = (request.into_parts(), &connection.server);
        if let Some(handshake) = handshake {
            parts.extensions.insert(handshake);
        }
        // The authority in the target takes precedence over the header (RFC 9112, section 3.2.2).
        if let Some(authority) = parts.uri.authority() {
            parts.headers.insert(header::HOST, HeaderValue::from_str(authority.as_str()).ok()?);
        }
        if parts.method == Method::CONNECT || parts.headers.get_all(header::HOST).iter().count() != 1 {
            return None;
        }
        // A signature covers the cookies as they were before HTTP/2 split them.
        if parts.version == Version::HTTP_2 {
            join_cookies(&mut parts.headers);
        }
        let (source_ip, is_https) = source(&parts.headers, connection.peer, &server.settings.trusted_proxies)?;
        let is_https = is_https.unwrap_or(server.settings.tls.is_some());
        let VpcEndpoint { id, ranges } = &server.settings.vpc_endpoint;
        if ranges.iter().any(|range| range.contains(&source_ip.to_canonical())) {
            parts.extensions.insert(SourceVpce(id.clone()));
        }
        let body = if incoming.is_end_stream() {
            Body::default()
        } else {
            let body = TimedBody { incoming, timeout: server.settings.body_timeout, timer: None };
            Body::streamed(RequestBody { body, connection: connection.clone(), is_waiting: false })
        };
        Some(Request { parts, header_names, source_ip, is_https, body, budget: server.budget.for_request() })
    }
}

/// Returns the client's address and, if a trusted proxy reports it, whether the client used HTTPS.
///
/// Each proxy appends its peer, so the client is the last entry that is not a trusted proxy. If that entry is malformed
/// the result is `None`, because the proxy's own address might pass a resource policy.
pub fn source(headers: &HeaderMap, peer: IpAddr, proxies: &[IpNet]) -> Option<(IpAddr, Option<bool>)> {
    let is_trusted = |address: IpAddr| proxies.iter().any(|range| range.contains(&address));
    if !is_trusted(peer) {
        return Some((peer, None));
    }
    let mut client = peer;
    for entry in entries_from_last(headers, "x-forwarded-for") {
        let text = std::str::from_utf8(entry).ok()?;
        let address = text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip()));
        client = address.ok()?.to_canonical();
        if !is_trusted(client) {
            break;
        }
    }
    let scheme = entries_from_last(headers, "x-forwarded-proto").next();
    Some((client, scheme.map(|scheme| scheme.eq_ignore_ascii_case(b"https"))))
}

fn entries_from_last<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let lines = headers.get_all(name).into_iter().rev();
    lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// A client's body. Its connection can be evicted while the body waits for data.
struct RequestBody {
    body: TimedBody,
    connection: Arc<Connection>,
    is_waiting: bool,
}

impl RequestBody {
    fn set_waiting(&mut self, is_waiting: bool) {
        if self.is_waiting != is_waiting {
            self.is_waiting = is_waiting;
            self.connection.set_receiving(is_waiting);
        }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let this = self.get_mut();
        let polled = this.body.poll(&this.connection.server.environment, cx);
        this.set_waiting(polled.is_pending());
        polled
    }

    fn size_hint(&self) -> SizeHint {
        self.body.incoming.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.set_waiting(false);
    }
}

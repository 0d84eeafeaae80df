//! Carries client requests over the links between regions. The gateway decides which requests are forwarded.
//!
//! The other region receives a request unchanged, and verifies the signature against its own access keys.

use bytes::Bytes;
use http::{HeaderValue, Request, Response, request};
use stator_aws::Error;
use stator_catalog::{LinkedRegion, Secret};
use stator_environment::BoxFuture;
use stator_gateway::{Call, Forwarder, Gateway, Peer, ReplyBody, reply};
use stator_global_tables_service::{ClientReply, ClientRequest, ForwardedRequestHandler, Links};
use std::sync::Arc;

/// Maximum size of a body that is forwarded to another region. No control-plane request is larger.
const FORWARDED_BYTES_MAX: usize = 2 << 20;
/// The headers of another region's reply that are passed on to the client.
const REPLY_HEADERS: [&str; 4] = ["content-type", "content-encoding", "x-amzn-requestid", "x-amz-crc32"];

/// Forwards client requests to linked regions.
pub(super) struct LinkForwarder(pub Arc<Links>);

impl LinkForwarder {
    async fn send(&self, region: &LinkedRegion, call: &Call<'_>) -> Result<Response<ReplyBody>, Error> {
        let (head, body) = (call.head, call.admitted()?.body.as_sent());
        if body.len() > FORWARDED_BYTES_MAX {
            return Err(Error::RequestTooLarge);
        }
        let headers = call.gateway.authenticator.headers(head).into_iter();
        let request = ClientRequest {
            method: head.method.to_string(),
            target: head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
            headers: Secret(headers.map(|(name, value)| (name.to_owned(), value.to_vec().into())).collect()),
            body: Secret(body.clone()),
            address: call.peer.address,
            is_secure: call.peer.is_secure,
        };
        self.0.forward(region, request).await.map(read_reply).map_err(|reason| {
            let (id, region) = (call.id.as_str(), &region.name);
            tracing::warn!(
                request = id,
                region,
                "forwarded a request to the region named in its signature, but the forwarding failed: {reason}"
            );
            Error::Unavailable(format!(
                "The request is signed for region {region}, which does not answer. Retry the request later, or send \
                 it to the endpoint of {region}."
            ))
        })
    }
}

impl Forwarder for LinkForwarder {
    fn forward<'a>(
        &'a self,
        region: &'a LinkedRegion,
        call: &'a Call<'_>,
    ) -> BoxFuture<'a, Result<Response<ReplyBody>, Error>> {
        Box::pin(self.send(region, call))
    }
}

/// Passes the client requests that linked regions forward to this node's gateway.
pub struct ForwardedRequests(pub Arc<Gateway>);

impl ForwardedRequests {
    async fn answer(&self, request: ClientRequest) -> Result<ClientReply, String> {
        let peer = Peer { address: request.address, is_secure: request.is_secure, is_operator: false };
        let (head, body) = read_request(request).map_err(|error| error.to_string())?;
        let response = self.0.serve_forwarded(&head, body, peer).await?;
        let headers = response.headers().iter();
        let headers = headers.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec().into())).collect();
        Ok(ClientReply {
            status: response.status().as_u16(),
            headers: Secret(headers),
            body: Secret(response.body().chunks().flatten().copied().collect()),
        })
    }
}

impl ForwardedRequestHandler for ForwardedRequests {
    fn answer_client(&self, request: ClientRequest) -> BoxFuture<'_, Result<ClientReply, String>> {
        Box::pin(self.answer(request))
    }
}

fn read_request(request: ClientRequest) -> Result<(request::Parts, Bytes), http::Error> {
    let ClientRequest { method, target, headers: Secret(headers), body: Secret(body), .. } = request;
    let empty = Request::builder().method(method.as_str()).uri(target);
    let read = headers.into_iter().fold(empty, |read, (name, value)| read.header(name, value.as_ref()));
    read.body(body).map(Request::into_parts)
}

/// Converts another region's reply into a response. Connection headers are dropped, because this node owns the client
/// connection.
fn read_reply(reply: ClientReply) -> Response<ReplyBody> {
    let ClientReply { status, headers: Secret(headers), body: Secret(body) } = reply;
    let mut response = reply::plain(status, body);
    for (name, value) in headers {
        let known = REPLY_HEADERS.into_iter().find(|known| *known == name);
        if let (Some(name), Ok(value)) = (known, HeaderValue::from_bytes(&value)) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

//! Forwards requests that are signed for another region, as sent by tools with a single fixed endpoint.
//!
//! A control-plane request is forwarded to the region it is signed for, if that region is linked. The region receives
//! the request unchanged and verifies the signature against its own access keys. Item reads and writes are always
//! served locally.

use super::{DynamoDb, DynamoDbEndpoint};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, request};
use stator_catalog::{LinkedRegion, Secret};
use stator_dynamodb_api::{ApiError, Operation};
use stator_environment::BoxFuture;
use stator_gateway::{Call, Peer, ReplyBody, Service, reply};
use stator_global_tables_service::{ClientReply, ClientRequest, ForwardedRequestHandler};

/// Maximum size of a body that is forwarded to another region. No control-plane request is larger.
const FORWARDED_BYTES_MAX: usize = 2 << 20;
/// The headers of another region's reply that are passed on to the client.
const REPLY_HEADERS: [&str; 4] = ["content-type", "content-encoding", "x-amzn-requestid", "x-amz-crc32"];

impl DynamoDb {
    /// Returns the linked region to forward the request to, or `None` if this region handles it.
    pub(super) fn other_region(
        &self,
        operation: Option<Operation>,
        call: &Call<'_>,
    ) -> Result<Option<LinkedRegion>, ApiError> {
        // Forward a request only if its caller is also authenticated in this region, so that unauthenticated clients
        // cannot reach the other region.
        if !operation.is_some_and(Operation::is_control) || call.caller().is_none() {
            return Ok(None);
        }
        let Some(region) = call.gateway.authenticator.region(call.head) else { return Ok(None) };
        let catalog = call.gateway.tables.catalog();
        // Reject requests that are signed for a region that is no longer linked to this cluster. They would otherwise
        // change the local table of the same name.
        if catalog.regions().was_linked(&region) {
            return Err(ApiError::Validation(format!(
                "The request is signed for region {region}, which is not linked with this one any more: send it to \
                 that region itself"
            )));
        }
        Ok(catalog.regions().named(&region).cloned())
    }

    /// Forwards a request to a linked region and returns its reply. That region authorizes it.
    pub(super) async fn forward(
        &self,
        region: &LinkedRegion,
        call: &Call<'_>,
    ) -> Result<Response<ReplyBody>, ApiError> {
        call.skip_authorization();
        let (head, body) = (call.head, call.admitted()?.body.as_sent());
        if body.len() > FORWARDED_BYTES_MAX {
            return Err(stator_aws::Error::RequestTooLarge.into());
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
        let links = self.links.as_ref().ok_or_else(ApiError::unavailable)?;
        links.forward(region, request).await.map(read_reply).map_err(|reason| {
            let (id, region) = (call.id.as_str(), &region.name);
            tracing::warn!(
                request = id,
                region,
                "forwarded a request to the region named in its signature, but the forwarding failed: {reason}"
            );
            ApiError::Unavailable(format!(
                "The request is signed for region {region}, which does not answer. Retry the request later."
            ))
        })
    }
}

impl DynamoDbEndpoint {
    async fn answer_forwarded(&self, request: ClientRequest) -> Result<ClientReply, String> {
        let peer = Peer { address: request.address, is_secure: request.is_secure, is_operator: false };
        let (head, body) = read_request(request).map_err(|error| error.to_string())?;
        let claimed = self.service.claim(&head).filter(|claimed| claimed.operation.is_some_and(Operation::is_control));
        let claimed = claimed.ok_or("only control-plane operations can be forwarded")?;
        // Accept a forwarded request only if it is signed for this region, so that no request is forwarded twice.
        let own = self.gateway.owner().map_err(|error| error.to_string())?.region;
        if self.gateway.authenticator.region(&head) != Some(own) {
            return Err("the forwarded request is not signed for this region".to_owned());
        }
        let response = self.gateway.serve_complete(&*self.service, claimed, (&head, body), peer).await;
        let headers = response.headers().iter();
        let headers = headers.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec().into())).collect();
        Ok(ClientReply {
            status: response.status().as_u16(),
            headers: Secret(headers),
            body: Secret(response.body().chunks().flatten().copied().collect()),
        })
    }
}

impl ForwardedRequestHandler for DynamoDbEndpoint {
    fn answer_client(&self, request: ClientRequest) -> BoxFuture<'_, Result<ClientReply, String>> {
        Box::pin(self.answer_forwarded(request))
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

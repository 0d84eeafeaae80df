//! Answers to GET and HEAD without authentication: health, readiness, metrics, the nodes, code of functions.

use crate::{authorization::Peer, gateway::Gateway, reply, reply_body::ReplyBody};
use http::{HeaderValue, Method, Response, StatusCode, header, request};
use stator_api::ApiError;
use stator_catalog::Accelerated;
use stator_invocation::CODE_PATH;

const OPEN_METRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");

impl Gateway {
    /// Answers a request that is for no service.
    pub(crate) async fn answer_probe(&self, head: &request::Parts, peer: Peer) -> Response<ReplyBody> {
        let refuse = || self.refuse(head, peer, ApiError::UnknownOperation);
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return refuse();
        }
        let id = &self.ids.next();
        match head.uri.path() {
            // The text is that of DynamoDB's own endpoint: load balancers look for it.
            "/" if !self.settings.is_starting => {
                let catalog = self.tables.catalog();
                let region = catalog.identity().map_or("us-east-1", |identity| &identity.region);
                let healthy = format!("healthy: dynamodb.{region}.amazonaws.com ");
                reply::text(StatusCode::OK, healthy, id)
            }
            "/healthz" => reply::text(StatusCode::OK, "ok\n", id),
            // Where clients that spread their load find all nodes from any one (`stator-client`).
            "/nodes" if !self.settings.is_starting => {
                let catalog = self.tables.catalog();
                let nodes: Vec<&str> =
                    Accelerated(&catalog).storing_nodes().map(|node| node.info.client_address.as_str()).collect();
                reply::text(StatusCode::OK, serde_json::json!({ "nodes": nodes }).to_string(), id)
            }
            "/" | "/nodes" | "/readyz" => match (self.ready)() {
                Ok(()) => reply::text(StatusCode::OK, "ready\n", id),
                Err(reason) => reply::text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n"), id),
            },
            "/metrics" if peer.is_operator || !self.settings.metrics_for_operators_only => {
                let mut text = String::new();
                if prometheus_client::encoding::text::encode(&mut text, &self.registry.lock()).is_err() {
                    return reply::text(StatusCode::INTERNAL_SERVER_ERROR, "metrics cannot be shown\n", id);
                }
                let mut response = reply::text(StatusCode::OK, text, id);
                response.headers_mut().insert(header::CONTENT_TYPE, OPEN_METRICS);
                response
            }
            path => match path.strip_prefix(CODE_PATH) {
                Some(token) => self.code(token, id).await,
                None => refuse(),
            },
        }
    }
}

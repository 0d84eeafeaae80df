//! Builds the backend of user pools, and serves their host names on the public listener.

use crate::node_settings::NodeSettings;
use http::{Response, StatusCode, header};
use prometheus_client::registry::Registry;
use stator_admin::Administration;
use stator_api_gateway_service::listener::{Body, BodyError, Handler, Request, request_source};
use stator_cluster::system_tables::SystemItems;
use stator_cognito_service::{
    Cognito, Dependencies,
    public::{AddressLimits, BODY_BYTES_MAX, ClientAddress, PublicApi, PublicHost},
};
use stator_gateway::Peer;
use stator_lambda_service::Functions;
use stator_mail::Mailer;
use std::sync::Arc;

/// Builds the backend of user pools, and adds its failures to the node's status.
pub fn backend(
    node_settings: &NodeSettings,
    Administration { node, environment, notices, .. }: &Administration,
    functions: Arc<Functions>,
    registry: &mut Registry,
) -> Arc<Cognito> {
    let web = &node_settings.clients.web;
    let mailer = Arc::new(match web.user_pools.smtp_server.clone() {
        Some(server) => Mailer::smtp(server, environment.clone(), registry),
        None if node_settings.peers.is_none() => Mailer::logging(),
        None => Mailer::default(),
    });
    let proxies = web.web_trusted_proxies.clone();
    let client_address: ClientAddress = Box::new(move |headers, peer| Some(request_source(headers, peer, &proxies)?.0));
    let dependencies = Dependencies {
        environment: environment.clone(),
        items: SystemItems { partition_client: node.partition_client(), tables: node.clone() },
        functions: Some(functions),
        mailer,
        issuer_url: web.user_pools.user_pool_issuer.clone(),
        addresses: AddressLimits::new(environment.clone(), client_address, registry),
    };
    let cognito = Arc::new(Cognito::new(dependencies, registry));
    let weak = Arc::downgrade(&cognito);
    let report = move || weak.upgrade().map(|cognito| cognito.describe_failures()).unwrap_or_default();
    notices.user_pool_failures.get_or_init(|| Box::new(report));
    cognito
}

/// Serves the hosts of user pools, and passes all others to `next`.
pub struct WithUserPools<H> {
    pub pools: Arc<PublicApi>,
    pub next: Arc<H>,
}

impl<H: Handler> Handler for WithUserPools<H> {
    async fn handle(&self, request: Request) -> Response<Body> {
        match self.pools.claim(&request.parts) {
            // The future is boxed, because it would enlarge the future of every request.
            Some(host) => Box::pin(serve(&self.pools, host, request)).await,
            None => self.next.handle(request).await,
        }
    }
}

async fn serve(pools: &PublicApi, host: PublicHost, request: Request) -> Response<Body> {
    let Request { parts, source_ip, is_https, body, budget, .. } = request;
    let status = match body.read(BODY_BYTES_MAX, &budget).await {
        Ok(body) => {
            let peer = Peer { address: Some(source_ip), is_secure: is_https, ..Peer::default() };
            return pools.serve(host, (parts, body), peer).await.map(Body::from);
        }
        Err(BodyError::TooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        Err(BodyError::OverBudget) => StatusCode::SERVICE_UNAVAILABLE,
        Err(BodyError::Timeout | BodyError::Incomplete(_)) => StatusCode::BAD_REQUEST,
    };
    let mut response = Response::new(Body::default());
    *response.status_mut() = status;
    response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, header::HeaderValue::from_static("*"));
    response
}

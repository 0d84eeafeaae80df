//! The data plane: answers the public listener's requests to APIs and function URLs from this node's catalog.

mod authorization;
mod cache;
mod certificates;
mod compression;
mod cpu_pool;
mod endpoints;
mod failures;
mod function;
mod function_url;
mod hosts;
mod integration;
mod metrics;
mod pipeline;
mod redirect;
mod response_cache;
mod websocket;

pub use certificates::DomainCertificates;
pub(crate) use function::authorized_target;
pub use redirect::HttpsRedirect;

use crate::{
    Connections,
    limits::Limits,
    listener::{
        self as listener, Body, BodyError, Budget, Handler, SourceVpce, Upstream,
        websocket::{Handshake, SocketLimits},
    },
};
use authorization::Authorizers;
use bytes::Bytes;
use cache::Cache;
use cpu_pool::CpuPool;
use endpoints::Endpoints;
use failures::Failures;
use http::{Response, request::Parts};
use metrics::Metrics;
use prometheus_client::registry::Registry;
use sha2::{Digest, Sha256};
use stator_api_gateway_model::protocol::{
    EndpointKind, GatewayError, Request, RequestMetadata, response::add_request_ids,
};
use stator_cluster::Node;
use stator_environment::{Environment, FairPool, Tasks};
use stator_gateway::{Gateway, PublicEndpoint, PublicService, RoleClient};
use stator_lambda_service::Functions;
use stator_logs_service::Logs;
use stator_oidc::LocalIssuers;
use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

pub(crate) const SERVICE_PRINCIPAL: &str = "apigateway.amazonaws.com";
/// The name that AWS gives to the sessions of an integration's role.
pub(crate) const SESSION_NAME: &str = "BackplaneAssumeRoleSession";
/// AWS's quota for a request's body, and for a buffered response.
const BODY_BYTES_MAX: usize = 10 << 20;
const RESPONSE_CACHE_BYTES_MAX: u64 = 64 << 20;
/// The limit on concurrent integrations that use the database, so that public clients cannot displace its own clients.
const DATABASE_CALLS_MAX: usize = 128;
const CLEANUP_INTERVAL: Duration = Duration::from_secs(2);

type Result<T, E = GatewayError> = std::result::Result<T, E>;

/// The dependencies of a [`DataPlane`].
pub struct DataPlaneDeps {
    pub node: Arc<Node>,
    pub gateway: Arc<Gateway>,
    pub functions: Arc<Functions>,
    pub logs: Arc<Logs>,
    pub upstream: Upstream,
    /// The cluster's user pools.
    pub local_issuers: Arc<dyn LocalIssuers>,
    /// Runs WebSockets and the conversion of bodies, which serve only public clients.
    pub tasks: Arc<dyn Tasks>,
    pub connections: Arc<Connections>,
    pub socket_limits: SocketLimits,
    /// Whether `/_api/ID/...` selects an API or a function URL if the host names none.
    pub path_routing: bool,
}

/// The handler of the public listener.
pub struct DataPlane {
    /// For the tasks of WebSockets, which outlive their requests.
    this: Weak<DataPlane>,
    connections: Arc<Connections>,
    socket_limits: SocketLimits,
    environment: Environment,
    gateway: Arc<Gateway>,
    functions: Arc<Functions>,
    logs: Arc<Logs>,
    upstream: Upstream,
    path_routing: bool,
    endpoints: Arc<Endpoints>,
    limits: Arc<Limits>,
    authorizers: Authorizers,
    responses: Cache<Response<Bytes>>,
    cpu_pool: CpuPool,
    roles: RoleClient,
    database_calls: FairPool,
    metrics: Metrics,
    pub failures: Failures,
    id_seed: u128,
    id_counter: AtomicU64,
}

/// A request without its body.
#[derive(Clone)]
struct Received {
    request: Request,
    /// The head as the client sent it, if it may have a signature. The headers of `request` are rewritten.
    signed_head: Option<Box<Parts>>,
    handshake: Option<Handshake>,
    budget: Budget,
    /// The monotonic time of arrival.
    arrived: Duration,
}

impl DataPlane {
    /// Creates the handler, registers its metrics, and starts the task that frees deleted APIs and function URLs.
    pub fn new(deps: DataPlaneDeps, registry: &mut Registry) -> Arc<DataPlane> {
        let DataPlaneDeps { node, gateway, functions, logs, upstream, connections, tasks, .. } = deps;
        let environment = Environment { tasks, ..gateway.environment.clone() };
        let plane = Arc::new_cyclic(|this| DataPlane {
            this: this.clone(),
            connections,
            socket_limits: deps.socket_limits,
            endpoints: Endpoints::new(gateway.clone()),
            limits: Limits::start(&node, registry),
            authorizers: Authorizers::new(environment.clone(), upstream.clone(), deps.local_issuers, registry),
            responses: Cache::new(RESPONSE_CACHE_BYTES_MAX),
            cpu_pool: CpuPool::new(environment.clone()),
            roles: RoleClient::new(SERVICE_PRINCIPAL, SESSION_NAME),
            database_calls: FairPool::new(DATABASE_CALLS_MAX),
            metrics: Metrics::new(registry),
            failures: Failures::default(),
            id_seed: environment.random.next_u128(),
            id_counter: AtomicU64::new(0),
            environment: environment.clone(),
            gateway,
            functions,
            logs,
            upstream,
            path_routing: deps.path_routing,
        });
        node.run("API cleanup", clean_up_periodically(Arc::downgrade(&plane), environment));
        plane
    }

    /// Stores the usage of API keys and queues `$disconnect`. Call it after the last request, before the node closes.
    pub async fn close(&self) {
        futures::future::join(self.limits.close(), self.connections.drain()).await;
    }

    /// Runs a job that converts `bytes` of input, off the async workers if that is large. Fails under overload.
    pub async fn convert<T: Send + 'static>(
        &self,
        (endpoint, bytes): (&str, usize),
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        if bytes <= cpu_pool::INLINE_BYTES_MAX {
            Ok(job())
        } else {
            self.cpu_pool.run(endpoint, move || Ok(job())).await
        }
    }

    /// Describes the failing key fetches and the recent failed requests of this node, for `stator status`.
    pub fn describe_failures(&self) -> Vec<String> {
        [self.authorizers.describe_failures(), self.failures.describe(self.now())].concat()
    }

    /// Returns this node's counts for the routes of a stage that have their own series.
    pub(crate) fn traffic(&self, id: &str, stage: &str) -> Vec<serde_json::Value> {
        self.metrics.traffic(id, stage)
    }

    fn now(&self) -> Duration {
        self.environment.clock.elapsed()
    }

    fn elapsed_ms(&self, since: Duration) -> u64 {
        self.now().saturating_sub(since).as_millis() as u64
    }

    /// Returns the bits of a request id without a system call. They are unpredictable, because templates commonly use
    /// the id as the key of a new item.
    fn next_id(&self) -> u128 {
        let input = self.id_seed.wrapping_add(self.id_counter.fetch_add(1, Ordering::Relaxed).into());
        let digest: [u8; 32] = Sha256::digest(input.to_le_bytes()).into();
        u128::from_le_bytes(std::array::from_fn(|index| digest[index]))
    }

    fn receive(&self, request: listener::Request) -> Result<(Received, Body)> {
        let listener::Request { mut parts, header_names, source_ip, is_https, body, budget } = request;
        let PublicEndpoint::Enabled { port, .. } = self.gateway.settings.public_endpoint else {
            return Err(GatewayError::UnknownEndpoint);
        };
        let (random, time_ms) = (self.next_id(), self.environment.clock.wall_ms());
        let metadata = RequestMetadata { source: source_ip, is_secure: is_https, port, random, time_ms };
        let handshake = parts.extensions.remove::<Handshake>();
        let signed_head = authorization::signed_head(&parts);
        let request = Request::new(parts, header_names, metadata)?;
        Ok((Received { request, signed_head, handshake, budget, arrived: self.now() }, body))
    }
}

impl Handler for DataPlane {
    async fn handle(&self, request: listener::Request) -> Response<Body> {
        if let Some(response) = self.answer_challenge(&request.parts).await {
            return response;
        }
        let vpc_endpoint = request.parts.extensions.get::<SourceVpce>().map(|source| source.0.clone());
        let (mut received, body) = match self.receive(request) {
            Ok(parsed) => parsed,
            Err(error) => return error.response(EndpointKind::Rest).map(Body::from),
        };
        let Some(_query_memory) = reserve_query(&received.budget, &received.request.query) else {
            return unavailable(BodyError::OverBudget).response(EndpointKind::Rest).map(Body::from);
        };
        let (kind, result) = match self.select(&mut received.request).await {
            Ok((id, PublicService::ExecuteApi)) => {
                match self.endpoints.stage(&id, &mut received.request, vpc_endpoint).await {
                    Ok(stage) if stage.definition.is_websocket() => {
                        let call = pipeline::Call { plane: self, stage: &stage, received: &received };
                        (stage.context.kind, Box::pin(websocket::serve(call, body)).await)
                    }
                    Ok(stage) => (stage.context.kind, Ok(pipeline::serve(self, &stage, &received, body).await)),
                    Err(error) => (self.endpoints.kind(&id), Err(error)),
                }
            }
            Ok((id, PublicService::LambdaUrl)) => {
                (EndpointKind::FunctionUrl, function_url::serve(self, &id, &mut received, body).await)
            }
            Err(error) => (EndpointKind::Rest, Err(error)),
        };
        let mut response = result.unwrap_or_else(|error| error.response(kind).map(Body::from));
        add_request_ids(response.headers_mut(), kind, &received.request);
        response
    }
}

impl Received {
    /// Counts `bytes` against the listener's budget until the last clone of the result is dropped.
    fn track(&self, bytes: impl Into<Bytes>) -> Result<Bytes> {
        self.budget.track(bytes.into()).map_err(unavailable)
    }
}

/// Reserves memory for a parsed query and two copies of it. Each can be 25 times as large as the text.
fn reserve_query(budget: &Budget, query: &[(String, String)]) -> Option<listener::Reservation> {
    budget.reserve(3 * size_of_val(query))
}

async fn clean_up_periodically(plane: Weak<DataPlane>, environment: Environment) {
    loop {
        environment.sleep(CLEANUP_INTERVAL).await;
        let Some(plane) = plane.upgrade() else { return };
        plane.endpoints.clean_up().await;
        plane.metrics.retain(|id, stage, route| plane.endpoints.has_route(id, stage, route));
    }
}

fn unavailable(reason: impl ToString) -> GatewayError {
    GatewayError::Unavailable(reason.to_string())
}

fn misconfigured(reason: impl ToString) -> GatewayError {
    GatewayError::ApiConfiguration(reason.to_string())
}

fn request_body_error(error: BodyError) -> GatewayError {
    match error {
        BodyError::TooLarge => GatewayError::RequestTooLarge,
        BodyError::OverBudget => unavailable(error),
        BodyError::Timeout | BodyError::Incomplete(_) => GatewayError::BadRequest("The request's body is incomplete"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_query_without_free_memory_fails_only_for_very_many_parameters() {
        let (budget, query) = (Budget::new(0, Default::default()), vec![(String::new(), String::new()); 5_000]);
        assert!(reserve_query(&budget, &query[..100]).is_some() && reserve_query(&budget, &query).is_none());
    }
}

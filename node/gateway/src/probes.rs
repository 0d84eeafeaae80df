//! Unauthenticated GET and HEAD endpoints: health, readiness, metrics, node discovery, static files and the services'
//! downloads.

use crate::{
    gateway::Gateway, isolation::IsolationDeadline, peer::Peer, reply, reply_body::ReplyBody, reply_stream::Download,
    request_id::RequestId, unauthenticated::ClientConnection,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header, request};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use prometheus_client::registry::Registry;
use stator_aws::Error;
use stator_catalog::{AcceleratorView, Catalog};
use stator_cluster::NoMajority;
use stator_environment::Holder;
use stator_item::NodeId;
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

const OPEN_METRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");

/// A callback that returns `Ok` if the node is ready to serve, or else the reason why it is not.
pub type ReadinessCheck = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A callback that returns the nodes seen recently, including this node.
pub type LiveNodes = Arc<dyn Fn() -> BTreeSet<NodeId> + Send + Sync>;

/// A callback that answers a GET or HEAD request for a file, or returns `None` if the request is for something else.
///
/// A body of more than a few hundred bytes must refer to static memory, because it counts towards no memory limit.
pub type StaticFiles = Arc<dyn Fn(&request::Parts) -> Option<Response<Bytes>> + Send + Sync>;

/// The sources of the node's unauthenticated endpoints.
pub struct Probes {
    /// The readiness check behind `/readyz`.
    pub ready: ReadinessCheck,
    /// The source of live nodes for `/localnodes`. `None` disables that endpoint.
    pub alive: Option<LiveNodes>,
    /// Returns the missing nodes if a Raft group has lost its majority. All services name these nodes in their errors.
    pub no_majority: Option<Box<dyn Fn() -> Option<NoMajority> + Send + Sync>>,
    /// The time from which the node counts as isolated and rejects requests. Probes are still answered.
    pub isolation: Arc<IsolationDeadline>,
    /// The metrics served at `/metrics`. The gateway registers its own metrics here too.
    pub registry: Mutex<Registry>,
    /// The files that the client port serves. They take precedence over the other endpoints, but not over services.
    pub static_files: Option<StaticFiles>,
}

impl Probes {
    /// Returns a configuration that serves only readiness and metrics.
    pub fn new(ready: ReadinessCheck, registry: Registry) -> Probes {
        let (isolation, registry) = (Arc::default(), Mutex::new(registry));
        Probes { ready, alive: None, no_majority: None, isolation, registry, static_files: None }
    }
}

impl Gateway {
    /// Handles a request that belongs to no AWS service, such as a health check.
    pub(crate) async fn answer_probe(
        &self,
        head: &request::Parts,
        connection: &Arc<ClientConnection>,
    ) -> Response<ReplyBody> {
        let peer = connection.peer;
        let refuse = || self.refuse(head, peer, Error::UnknownOperation);
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return refuse();
        }
        if !peer.is_operator
            && let Some(response) = self.probes.static_files.as_ref().and_then(|respond| respond(head))
        {
            return response.map(ReplyBody::from_static);
        }
        let id = &self.ids.next();
        let not_ready = |reason| reply::text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n"), id);
        match head.uri.path() {
            // Reply with the same text as AWS's endpoint, because load balancers match on it.
            "/" if !self.settings.is_starting => {
                let catalog = self.tables.catalog();
                let region = catalog.identity().map_or("us-east-1", |identity| &identity.region);
                let healthy = format!("healthy: {}.{region}.amazonaws.com ", self.services.default_name);
                reply::text(StatusCode::OK, healthy, id)
            }
            "/healthz" => reply::text(StatusCode::OK, "ok\n", id),
            // Load-balancing clients such as `stator-client` use this to discover all nodes from any one node.
            "/nodes" if !self.settings.is_starting => {
                let catalog = self.tables.catalog();
                let nodes: Vec<&str> =
                    AcceleratorView(&catalog).storage_nodes().map(|node| node.info.client_address.as_str()).collect();
                reply::text(StatusCode::OK, serde_json::json!({ "nodes": nodes }).to_string(), id)
            }
            // Clients merge the node lists that all nodes return, so an isolated node must not list itself.
            "/localnodes" => match ((self.probes.ready)(), &self.probes.alive) {
                (Err(reason), _) => not_ready(reason),
                (Ok(()), None) => refuse(),
                (Ok(()), Some(alive)) => {
                    let hosts = local_nodes(&self.tables.catalog(), &alive(), head.uri.query().unwrap_or_default());
                    reply::text(StatusCode::OK, serde_json::json!(hosts).to_string(), id)
                }
            },
            "/" | "/nodes" | "/readyz" => match (self.probes.ready)() {
                Ok(()) => reply::text(StatusCode::OK, "ready\n", id),
                Err(reason) => not_ready(reason),
            },
            "/metrics" if peer.is_operator || !self.settings.metrics_for_operators_only => self.scrape(peer, id),
            path => {
                let download = Download { gateway: self, path, id, connection };
                match self.services.routes.iter().find_map(|route| route.serve_download(download)) {
                    Some(serving) => serving.await,
                    None => refuse(),
                }
            }
        }
    }

    /// Answers `/metrics`. The page can have megabytes and needs no credentials, so on the client port it counts
    /// against the share of the client's address until it is sent.
    fn scrape(&self, peer: Peer, id: &RequestId) -> Response<ReplyBody> {
        const BUSY: &str = "too many replies to /metrics are unread: retry, or scrape the port of --metrics-listen\n";
        let busy = || reply::text(StatusCode::SERVICE_UNAVAILABLE, BUSY, id);
        let holder = (!peer.is_operator).then(|| Holder::of(&peer.address));
        if holder.is_some_and(|holder| !self.shares.scrapes.has_room(holder)) {
            return busy();
        }
        let mut text = String::new();
        if prometheus_client::encoding::text::encode(&mut text, &self.probes.registry.lock()).is_err() {
            return reply::text(StatusCode::INTERNAL_SERVER_ERROR, "cannot encode the metrics\n", id);
        }
        text.shrink_to_fit();
        let share = holder.and_then(|holder| self.shares.scrapes.try_take(holder, text.len()));
        if holder.is_some() && share.is_none() {
            return busy();
        }
        let mut response = reply::text(StatusCode::OK, text, id).map(|body| body.guarded(share));
        response.headers_mut().insert(header::CONTENT_TYPE, OPEN_METRICS);
        response
    }
}

/// Returns the live nodes in the format of ScyllaDB's Alternator client libraries: IP addresses without ports, filtered
/// by the query parameters `dc` (region) and `rack` (zone). Host names are omitted, because a single one makes these
/// clients discard the whole list.
fn local_nodes(catalog: &Catalog, alive: &BTreeSet<NodeId>, query: &str) -> BTreeSet<IpAddr> {
    let matches_filter = |name: &str, value: &str| {
        let filters = query.split('&').filter_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        filters.filter(|expected| !expected.is_empty()).all(|expected| percent_decode_str(expected).eq(value.bytes()))
    };
    let is_this_region = catalog.identity().is_some_and(|identity| matches_filter("dc", &identity.region));
    let nodes = AcceleratorView(catalog).storage_nodes().filter(|node| is_this_region && alive.contains(&node.id));
    let nodes = nodes.filter(|node| matches_filter("rack", &node.info.zone));
    nodes.filter_map(|node| node.info.client_address.parse().ok()).map(|address: SocketAddr| address.ip()).collect()
}

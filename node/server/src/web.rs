//! Starts and stops the public listener, which serves APIs, function URLs and distributions.

use crate::{
    error::ServerError,
    functions::NodeFunctions,
    listeners::Listeners,
    memory::as_usize,
    node_settings::NodeSettings,
    open_files::OpenFiles,
    runtimes::PublicRuntime,
    settings::web::WebSettings,
    sockets::{BoundSocket, Sockets},
    trust,
    user_pools::WithUserPools,
    workflow_apis::WorkflowApis,
};
use stator_admin::Administration;
use stator_api_gateway_service::{
    DataPlane, DataPlaneDeps,
    listener::{AllowedHosts, Server, Settings, Upstream, UpstreamSettings, VpcEndpoint},
};
use stator_cloudfront_service::serve::{Edge, EdgeCertificates, EdgeDeps, EdgeRedirect};
use stator_cognito_service::public::PublicApi;
use stator_environment::{Environment, TokioTasks};
use stator_gateway::{PublicEndpoint, Tls};
use std::{net::SocketAddr, ops::Range, sync::Arc, time::Duration};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_util::sync::CancellationToken;

const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const REDIRECT_CONNECTIONS_MAX: usize = 256;
const REDIRECT_BODY_BYTES_MAX: usize = 1 << 20;
/// `stator dev` prefers the port that is this far above its API port.
const DEV_PORT_OFFSET: u16 = 400;
/// The API ports to which the offset applies. Higher ports are usually assigned by a tool, which may have assigned the
/// other port too.
const DEV_API_PORTS: Range<u16> = 1_024..9_600;

/// Binds the public port, if the node has one.
pub fn bind(node_settings: &NodeSettings) -> Result<Option<TcpListener>, ServerError> {
    let listen = |address: SocketAddr| BoundSocket::bind(address, "--web-listen").and_then(BoundSocket::listen);
    let (given, api) = (node_settings.clients.web.web_listen, node_settings.clients.listen);
    if given.is_some() || node_settings.peers.is_some() {
        return given.map(listen).transpose();
    }
    let preferred = if DEV_API_PORTS.contains(&api.port()) { api.port() + DEV_PORT_OFFSET } else { 0 };
    Ok([preferred, 0].into_iter().find_map(|port| listen(SocketAddr::new(api.ip(), port)).ok()))
}

/// Binds `--web-redirect-listen`, if it is given.
pub fn bind_redirect(web: &WebSettings, has_public_port: bool) -> Result<Option<TcpListener>, ServerError> {
    let Some(address) = web.web_redirect_listen else { return Ok(None) };
    if !has_public_port || !matches!(web.endpoint(Some(0)), PublicEndpoint::Enabled { is_https: true, .. }) {
        return Err(ServerError::Usage(
            "--web-redirect-listen has no HTTPS address to redirect to: pass --web-listen and --web-tls".to_owned(),
        ));
    }
    BoundSocket::bind(address, "--web-redirect-listen")?.listen().map(Some)
}

/// The port of `--web-redirect-listen`. It has its own limits, so that busy APIs cannot delay a certificate's renewal.
struct RedirectPort {
    listener: TcpListener,
    connections_max: usize,
}

impl RedirectPort {
    fn serve(self, environment: Environment, edge: Arc<Edge>, shutdown: CancellationToken) -> impl Future<Output = ()> {
        let settings = Settings {
            tls: None,
            trusted_proxies: Vec::new(),
            vpc_endpoint: VpcEndpoint::default(),
            connections_max: self.connections_max,
            body_bytes_max: REDIRECT_BODY_BYTES_MAX,
            body_timeout: BODY_TIMEOUT,
        };
        // The metrics are not exported, because their names are those of the public listener.
        let server = Server::new(environment, settings, &mut Default::default());
        server.serve(self.listener, Arc::new(EdgeRedirect(edge)), shutdown)
    }
}

/// A public port that is bound but not yet served.
pub struct WebPort {
    listener: TcpListener,
    address: SocketAddr,
    settings: Settings,
    own_ports: Vec<u16>,
    /// The certificate of `--web-tls-cert`.
    tls: Option<Tls>,
    redirect: Option<RedirectPort>,
    runtime: PublicRuntime,
}

/// The running public listener.
pub struct WebServer {
    /// The scheme and the address on which it listens.
    pub url: String,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
    /// Outlives [`WebServer::close`], because functions that call an API may use its upstream connections.
    _runtime: PublicRuntime,
}

impl WebPort {
    /// Takes the public port out of `sockets`, and its file descriptors out of `files`.
    pub fn take(
        sockets: &mut Sockets,
        files: &mut OpenFiles,
        node_settings: &NodeSettings,
        tls: Option<Tls>,
    ) -> Result<Option<WebPort>, ServerError> {
        let Some(listener) = sockets.web.take() else { return Ok(None) };
        let address = listener.local_addr().map_err(ServerError::io("cannot get the address of the public port"))?;
        let optional =
            [&sockets.peers, &sockets.accelerator, &sockets.operators, &sockets.web_redirect].into_iter().flatten();
        let ports = optional.chain([&sockets.clients, &listener]).map(|own| own.local_addr().map(|own| own.port()));
        let own_ports = ports.collect::<Result<Vec<_>, _>>().map_err(ServerError::io("cannot get the node's ports"))?;
        let web = &node_settings.clients.web;
        let settings = Settings {
            tls: None,
            trusted_proxies: web.web_trusted_proxies.clone(),
            vpc_endpoint: VpcEndpoint {
                id: web.web_vpc_endpoint.as_str().into(),
                ranges: web.web_private_ranges.clone(),
            },
            connections_max: files.reserve_public(web.web_connections_max as usize),
            body_bytes_max: as_usize(web.web_memory.0),
            body_timeout: BODY_TIMEOUT,
        };
        let runtime = PublicRuntime::start().map_err(ServerError::io("cannot start the public listener's threads"))?;
        let register = |listener| runtime.register(listener).map_err(ServerError::io("cannot poll the public port"));
        let (listener, redirect) = (register(listener)?, sockets.web_redirect.take().map(register).transpose()?);
        let redirect = redirect
            .map(|listener| RedirectPort { listener, connections_max: files.reserve_public(REDIRECT_CONNECTIONS_MAX) });
        Ok(Some(WebPort { listener, address, settings, own_ports, tls, redirect, runtime }))
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Starts serving. Functions reach the node at `plain_address`.
    pub fn serve(
        self,
        node_settings: &NodeSettings,
        Administration { node, notices, .. }: &Administration,
        Listeners { gateway, inspector, connections, engine, workflows, cognito, .. }: &Listeners,
        functions: &NodeFunctions,
        plain_address: SocketAddr,
    ) -> WebServer {
        let WebPort { listener, address, mut settings, mut own_ports, tls, redirect, runtime } = self;
        let (clients, shutdown) = (&node_settings.clients, CancellationToken::new());
        // These tasks stay on the runtime of the request that spawns them.
        let environment = Environment { tasks: Arc::new(TokioTasks), ..node.environment().clone() };
        own_ports.push(plain_address.port());
        let upstream = UpstreamSettings {
            allowed_hosts: AllowedHosts(clients.web.web_upstream_hosts.clone()),
            own_ports,
            connections_max: settings.connections_max,
            load_tls: trust::oidc_fetcher(environment.clone(), clients.oidc_ca_file.clone()).load_tls,
        };
        let upstream = Upstream::new(environment.clone(), upstream);
        let deps = DataPlaneDeps {
            node: node.clone(),
            gateway: gateway.clone(),
            functions: functions.functions.clone(),
            logs: functions.logs.clone(),
            upstream: upstream.clone(),
            local_issuers: cognito.clone(),
            tasks: environment.tasks.clone(),
            connections: connections.clone(),
            socket_limits: clients.web.socket_limits(),
            path_routing: node_settings.peers.is_none(),
        };
        if let Some(tls) = tls.clone() {
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(tls.reload_periodically()));
        }
        let url = format!("{}://{address}", if clients.web.has_tls() { "https" } else { "http" });
        let mut registry = gateway.probes.registry.lock();
        let handler = DataPlane::new(deps, &mut registry);
        inspector.attach(&handler);
        notices.public_failures.get_or_init(|| failure_reporter(&handler));
        let deps = EdgeDeps {
            gateway: gateway.clone(),
            apis: handler.clone(),
            engine: engine.clone(),
            functions: functions.functions.clone(),
            logs: functions.logs.clone(),
            upstream,
        };
        let edge = Edge::new(deps, &mut registry);
        if clients.web.has_tls() {
            settings.tls = Some(Arc::new(EdgeCertificates::new(edge.clone(), tls)));
        }
        if let Some(redirect) = redirect {
            runtime.handle.spawn(redirect.serve(environment.clone(), edge.clone(), shutdown.clone()));
        }
        let server = Server::new(environment, settings, &mut registry);
        workflows.tasks.connect_apis(WorkflowApis::new(&handler, &server));
        let pools = Arc::new(PublicApi::new(gateway.clone(), cognito.clone()));
        functions.https.serve(&server, Arc::new(WithUserPools { pools: pools.clone(), next: handler.clone() }));
        let serving = server.serve(listener, Arc::new(WithUserPools { pools, next: edge }), shutdown.clone());
        let serving = runtime.handle.spawn(async move {
            serving.await;
            handler.close().await;
        });
        WebServer { url, serving, shutdown, _runtime: runtime }
    }
}

fn failure_reporter(plane: &Arc<DataPlane>) -> Box<dyn Fn() -> Vec<String> + Send + Sync> {
    let plane = Arc::downgrade(plane);
    Box::new(move || plane.upgrade().map(|plane| plane.describe_failures()).unwrap_or_default())
}

impl WebServer {
    /// Stops accepting connections and waits for the requests in flight.
    pub async fn close(&mut self) {
        self.shutdown.cancel();
        if (&mut self.serving).await.is_err() {
            tracing::error!("the public listener's task panicked");
        }
    }
}

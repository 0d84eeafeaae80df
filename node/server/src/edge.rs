//! Starts and stops the node's client-facing servers (HTTP and DAX).

use crate::{
    admin::{Administration, RemoteCalls, serve_health},
    health::{HealthMetrics, readiness},
};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_dax_service::RequestSource;
use stator_gateway::{Gateway, GatewayDeps, LiveNodes, Port, ReadinessCheck, Settings, Tls};
use stator_lambda_service::Functions;
use std::{net::SocketAddr, sync::Arc};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// The listener for DAX clients, and the address advertised to them.
pub type DaxPort = (TcpListener, SocketAddr);

/// Handle to the running client-facing servers, which serve until [`Edge::close`] is called.
pub struct Edge {
    shutdown: CancellationToken,
    serving: Vec<JoinHandle<()>>,
}

/// Starts serving clients. `plain` is a listener without TLS for functions on this machine. `operators` is the separate
/// listener for metrics.
pub fn serve(
    (settings, has_local_nodes): (Settings, bool),
    (listener, tls): (TcpListener, Option<Tls>),
    (plain, operators, accelerator): (Option<TcpListener>, Option<TcpListener>, Option<DaxPort>),
    administration: &Arc<Administration>,
    functions: &Arc<Functions>,
    mut registry: Registry,
) -> Edge {
    let Administration { node, links, accelerator: cache, logs, environment, data, .. } = &**administration;
    let probed_node = node.clone();
    let ready: ReadinessCheck = Arc::new(move || readiness(&probed_node));
    let probed_node = node.clone();
    let alive: LiveNodes = Arc::new(move || probed_node.alive());
    let metrics = HealthMetrics { node: node.clone(), ready: ready.clone(), data: data.clone() };
    registry.register_collector(Box::new(metrics));
    let gateway = Gateway::new(GatewayDeps {
        environment: environment.clone(),
        partition_client: cache.partition_client(RequestSource::Http),
        dax_partition_client: cache.partition_client(RequestSource::Dax),
        statement_partition_client: cache.partition_client(RequestSource::Statements),
        accelerators: node.accelerators.clone(),
        tables: node.clone(),
        ready,
        alive: has_local_nodes.then_some(alive),
        registry: Arc::new(Mutex::new(registry)),
        settings,
        functions: Some(functions.clone()),
        logs: Some(logs.clone()),
        links: Some(links.clone()),
        archive: Some(administration.archive.clone()),
        audit: Some(administration.audit.clone()),
        administrator: Some(Arc::new(RemoteCalls(administration.clone()))),
    });
    serve_health(administration);
    links.serve_clients(gateway.clone());
    let shutdown = CancellationToken::new();
    if let Some(tls) = tls.clone() {
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(tls.reload_periodically()));
    }
    let dax_server =
        accelerator.map(|accelerator| gateway.clone().serve_dax(accelerator, tls.clone(), shutdown.clone()));
    let ports = [(Some(listener), Port::Clients(tls)), (plain, Port::Clients(None)), (operators, Port::Operators)];
    let serving = ports
        .into_iter()
        .filter_map(|(listener, port)| Some(tokio::spawn(gateway.clone().serve(listener?, port, shutdown.clone()))));
    let serving = dax_server.map(tokio::spawn).into_iter().chain(serving).collect();
    Edge { shutdown, serving }
}

impl Edge {
    /// Stops accepting requests and waits for in-flight requests to finish.
    pub async fn close(self) {
        self.shutdown.cancel();
        for serving in self.serving {
            if serving.await.is_err() {
                tracing::error!("a client-facing server task panicked");
            }
        }
    }
}

//! The HTTP edge over this node, and its end.

use crate::{
    admin::{Administration, RemoteCalls, serve_health},
    health::{HealthMetrics, readiness},
};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_accelerator::Audience;
use stator_gateway::{Alive, Gateway, GatewayParts, Port, Ready, Settings, Tls};
use stator_invocation::Functions;
use std::{net::SocketAddr, sync::Arc};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// Where clients of the accelerator come, and what they are told to come to.
pub type DaxPort = (TcpListener, SocketAddr);

/// Serves until it is closed.
pub struct Edge {
    shutdown: CancellationToken,
    serving: Vec<JoinHandle<()>>,
}

/// Begins to serve clients. `plain`: without TLS, for functions on this machine; `operators`: what is not for clients.
pub fn serve(
    (settings, has_local_nodes): (Settings, bool),
    (listener, tls): (TcpListener, Option<Tls>),
    (plain, operators, accelerator): (Option<TcpListener>, Option<TcpListener>, Option<DaxPort>),
    administration: &Arc<Administration>,
    functions: &Arc<Functions>,
    mut registry: Registry,
) -> Edge {
    let Administration { node, links, accelerator: memory, logs, environment, data, .. } = &**administration;
    let asked = node.clone();
    let ready: Ready = Arc::new(move || readiness(&asked));
    let asked = node.clone();
    let alive: Alive = Arc::new(move || asked.alive());
    let metrics = HealthMetrics { node: node.clone(), ready: ready.clone(), data: data.clone() };
    registry.register_collector(Box::new(metrics));
    let gateway = Gateway::new(GatewayParts {
        environment: environment.clone(),
        door: memory.door(Audience::Http),
        dax_door: memory.door(Audience::Dax),
        statement_door: memory.door(Audience::Statements),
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
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(tls.follow()));
    }
    let accelerating =
        accelerator.map(|accelerator| gateway.clone().serve_dax(accelerator, tls.clone(), shutdown.clone()));
    let ports = [(Some(listener), Port::Clients(tls)), (plain, Port::Clients(None)), (operators, Port::Operators)];
    let serving = ports
        .into_iter()
        .filter_map(|(listener, port)| Some(tokio::spawn(gateway.clone().serve(listener?, port, shutdown.clone()))));
    let serving = accelerating.map(tokio::spawn).into_iter().chain(serving).collect();
    Edge { shutdown, serving }
}

impl Edge {
    /// Takes no more requests, and waits for those under way.
    pub async fn close(self) {
        self.shutdown.cancel();
        for serving in self.serving {
            if serving.await.is_err() {
                tracing::error!("the HTTP edge panicked");
            }
        }
    }
}

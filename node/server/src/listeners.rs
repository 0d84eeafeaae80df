//! Starts and stops the node's client-facing servers (HTTP and DAX).

use crate::{functions::NodeFunctions, isolation, node_settings::NodeSettings, trust, user_pools};
use prometheus_client::registry::Registry;
use stator_admin::{Administration, HealthMetrics, RemoteCalls, readiness, serve_health, serve_history};
use stator_api_gateway_service::{Connections, control::Inspector};
use stator_assembly::{
    Workflows,
    gateway::{Backends, ForwardedRequests, build},
};
use stator_cloudfront_service::{control::CloudFront, functions::Engine};
use stator_cluster::NoMajority;
use stator_cognito_service::Cognito;
use stator_dax_service::{
    RequestSource,
    server::{DaxServer, ListLimits},
};
use stator_gateway::{
    Gateway, GatewayDeps, Guarded, LiveNodes, Port, Probes, ReadinessCheck, Settings, StaticFiles, Tls,
};
use stator_global_tables_service::with_strong_tables;
use stator_oidc::Verifier;
use stator_transport::TonicNetwork;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// How long shutdown waits for the running tasks of workflows. Another node repeats those that take longer.
const TASKS_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The listener for DAX clients, and the address advertised to them.
pub type DaxPort = (TcpListener, SocketAddr);

/// Handle to the running client-facing servers, which serve until [`Listeners::close`] is called.
pub struct Listeners {
    pub gateway: Arc<Gateway>,
    pub inspector: Arc<Inspector>,
    pub connections: Arc<Connections>,
    pub engine: Arc<Engine>,
    pub workflows: Workflows,
    pub cognito: Arc<Cognito>,
    shutdown: CancellationToken,
    serving: Vec<JoinHandle<()>>,
}

/// Starts serving clients. `plain` is a listener without TLS for functions on this machine. `operators` is the separate
/// listener for metrics.
pub fn serve(
    (mut settings, node_settings, static_files): (Settings, &NodeSettings, Option<StaticFiles>),
    (listener, tls): (TcpListener, Option<Tls>),
    (plain, operators, accelerator): (Option<TcpListener>, Option<TcpListener>, Option<DaxPort>),
    administration: &Arc<Administration>,
    (NodeFunctions { functions, metrics, .. }, workflows, network): (&NodeFunctions, &Workflows, Arc<TonicNetwork>),
    mut registry: Registry,
) -> Listeners {
    let Administration { node, links, accelerator: cache, logs, environment, .. } = &**administration;
    let (clients, shutdown) = (&node_settings.clients, CancellationToken::new());
    isolation::start(node, administration.isolation.clone(), clients.isolation_timeout, &mut registry);
    let fetcher = trust::oidc_fetcher(environment.clone(), clients.oidc_ca_file.clone());
    let cognito = user_pools::backend(node_settings, administration, functions.clone(), &mut registry);
    let verifier = Verifier::new(environment.clone(), Box::new(fetcher), &mut registry);
    let connections = Connections::start(node, network, functions.clone(), &mut registry);
    let engine = Engine::new(environment.clone(), &mut registry);
    let probes = Probes { static_files, ..probes(administration, clients.localnodes, registry) };
    settings.allowed_hosts.extend(crate::sandbox_https::service_hosts(node));
    let audit = Some(administration.audit.clone());
    let deps = GatewayDeps { environment: environment.clone(), tables: node.clone(), probes, settings, audit };
    let inspector = Arc::new(Inspector::default());
    let backends = Backends {
        partition_client: cache.partition_client(RequestSource::Http),
        statement_partition_client: cache.partition_client(RequestSource::Statements),
        accelerators: node.accelerators.clone(),
        functions: Some(functions.clone()),
        logs: Some(logs.clone()),
        metrics: Some(metrics.clone()),
        links: Some(links.clone()),
        archive: Some(administration.archive.clone()),
        objects: Some(administration.objects.clone()),
        oidc: Some(Arc::new(verifier.with_local_issuers(cognito.clone()))),
        cognito: Some(cognito.clone()),
        webhook_hosts: node_settings.events.webhook_hosts(),
        has_acme: clients.web.acme.acme_directory.is_some(),
        sqs: stator_sqs_service::handler::Settings {
            endpoint: node_settings.events.queue_endpoint.clone(),
            shutdown: shutdown.clone(),
        },
        workflows: Some(workflows.clone()),
        public_apis: Some((connections.clone(), inspector.clone())),
        faults: administration.faults.faults.clone(),
    };
    let admin_calls = Arc::new(RemoteCalls(Some(Guarded::new(administration.clone()))));
    let dynamodb = build(deps, backends, |all| all.with(admin_calls).with(Arc::new(CloudFront::new(engine.clone()))));
    let gateway = dynamodb.gateway.clone();
    serve_health(administration);
    serve_history(administration, &gateway);
    links.serve_clients(Arc::new(ForwardedRequests(gateway.clone())));
    if let Some(tls) = tls.clone() {
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(tls.reload_periodically()));
    }
    let dax_client = with_strong_tables(links, cache.partition_client(RequestSource::Dax));
    let dax_server = DaxServer::new(dynamodb, dax_client, node.accelerators.clone(), ListLimits::default());
    let dax_server = accelerator.map(|port| dax_server.serve(port, tls.clone(), shutdown.clone()));
    let ports = [(Some(listener), Port::Clients(tls)), (plain, Port::Clients(None)), (operators, Port::Operators)];
    let serving = ports
        .into_iter()
        .filter_map(|(listener, port)| Some(tokio::spawn(gateway.clone().serve(listener?, port, shutdown.clone()))));
    let serving = dax_server.map(tokio::spawn).into_iter().chain(serving).collect();
    Listeners { gateway, inspector, connections, engine, workflows: workflows.clone(), cognito, shutdown, serving }
}

fn probes(administration: &Administration, lists_nodes: bool, mut registry: Registry) -> Probes {
    let (Administration { node, data, isolation, .. }, ready) = (administration, readiness_check(administration));
    let health = HealthMetrics { node: node.clone(), ready: ready.clone(), data: data.clone() };
    registry.register_collector(Box::new(health));
    let (listing_node, probed_node) = (node.clone(), node.clone());
    let alive: LiveNodes = Arc::new(move || listing_node.alive());
    Probes {
        alive: lists_nodes.then_some(alive),
        no_majority: Some(Box::new(move || NoMajority::seen_by(&probed_node))),
        isolation: isolation.clone(),
        ..Probes::new(ready, registry)
    }
}

fn readiness_check(administration: &Administration) -> ReadinessCheck {
    let (node, deadline) = (administration.node.clone(), administration.isolation.clone());
    Arc::new(move || {
        readiness(&node)?;
        let is_isolated = deadline.has_passed(node.environment().clock.elapsed());
        if is_isolated { Err("the node has lost contact with the majority of its cluster".to_owned()) } else { Ok(()) }
    })
}

impl Listeners {
    /// Stops accepting requests and waits for in-flight requests to finish.
    pub async fn close(self) {
        // The tasks of workflows end first, because their functions still call the API port.
        self.workflows.executions.shutdown(TASKS_STOP_TIMEOUT).await;
        self.shutdown.cancel();
        for serving in self.serving {
            if serving.await.is_err() {
                tracing::error!("a client-facing server task panicked");
            }
        }
    }
}

//! Until its cluster accepts a starting node, the node rejects all requests with an explanation, on its ports and its
//! admin socket. It already serves the web console, so that the explanation can be read there.

use crate::{console, error::ServerError, identity::Membership, node_settings::NodeSettings, sockets::Sockets};
use futures::future::join_all;
use prometheus_client::registry::Registry;
use stator_admin::{HealthMetrics, RemoteCalls, Socket, socket_path};
use stator_assembly::gateway::{Backends, build};
use stator_audit::Audit;
use stator_cluster::{NoMajority, Node};
use stator_gateway::{GatewayDeps, Port, Probes, ReadinessCheck, Settings, StaticFiles, Tls};
use stator_item::NodeId;
use std::{collections::BTreeMap, convert::Infallible, io, os::fd::AsFd, path::PathBuf, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

/// Delay before a starting node begins rejecting requests. Most starts finish sooner, and a short wait is better for
/// clients than an error.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub struct StartupResponder {
    ports: Vec<(TcpListener, Port)>,
    settings: Settings,
    static_files: Option<StaticFiles>,
    data: PathBuf,
    /// Peer addresses saved before this start. They are needed because the catalog may be unavailable without a
    /// majority.
    contacts: BTreeMap<NodeId, String>,
}

impl StartupResponder {
    pub fn new(
        node_settings: &NodeSettings,
        (sockets, tls): (&Sockets, &Option<Tls>),
        settings: &Settings,
        member: &Membership,
    ) -> Result<StartupResponder, ServerError> {
        let ports =
            [(Some(&sockets.clients), Port::Clients(tls.clone())), (sockets.operators.as_ref(), Port::Operators)];
        let ports = ports
            .into_iter()
            .filter_map(|(listener, port)| Some(duplicate_listener(listener?).map(|shared| (shared, port))));
        Ok(StartupResponder {
            ports: ports.collect::<Result<_, _>>().map_err(ServerError::io("cannot listen for clients"))?,
            settings: Settings { is_starting: true, ..settings.clone() },
            static_files: console::handler(&node_settings.clients, &member.region),
            data: node_settings.data.clone(),
            contacts: member.contacts().map(|(node, address)| (node, address.to_owned())).collect(),
        })
    }

    /// Rejects requests with the reason why the node is still waiting, until the future is dropped.
    pub async fn serve(self, node: Arc<Node>, audit: Arc<Audit>) -> Result<Infallible, ServerError> {
        sleep(GRACE_PERIOD).await;
        let StartupResponder { ports, settings, static_files, data, contacts } = self;
        let (unresponsive_sender, unresponsive) = watch::channel(unresponsive_peers(&contacts, &node).await);
        let (for_readiness, started) = (unresponsive.clone(), CancellationToken::new());
        let _cancel_on_drop = started.clone().drop_guard();
        let ready: ReadinessCheck = Arc::new(move || Err(reason(&for_readiness.borrow())));
        let mut registry = Registry::default();
        let metrics = HealthMetrics { node: node.clone(), ready: ready.clone(), data: data.clone() };
        registry.register_collector(Box::new(metrics));
        let (environment, probes) =
            (node.environment().clone(), Probes { static_files, ..Probes::new(ready, registry) });
        let deps = GatewayDeps { environment, tables: node.clone(), probes, settings, audit: None };
        let backends = Backends::new(node.partition_client(), node.accelerators.clone());
        let gateway = build(deps, backends, |services| services.with(Arc::new(RemoteCalls(None)))).gateway;
        for (listener, port) in ports {
            tokio::spawn(gateway.clone().serve(listener, port, started.clone()));
        }
        Socket::serve_during_startup(socket_path(&data)?, (node.clone(), audit), started, move || {
            let unresponsive = unresponsive.borrow();
            unresponsive
                .iter()
                .fold(reason(&unresponsive), |text, (node, address)| format!("{text}; node {node} was at {address}"))
        })?;
        loop {
            sleep(PROBE_INTERVAL).await;
            unresponsive_sender.send_replace(unresponsive_peers(&contacts, &node).await);
        }
    }
}

/// Duplicates a listener, so that the port stays open when the duplicate is closed.
fn duplicate_listener(listener: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

async fn unresponsive_peers(contacts: &BTreeMap<NodeId, String>, node: &Node) -> BTreeMap<NodeId, String> {
    let reports = join_all(contacts.keys().map(|other| node.report_of(*other))).await;
    contacts
        .clone()
        .into_iter()
        .zip(reports)
        .filter(|(_, report)| report.is_none())
        .map(|(unresponsive, _)| unresponsive)
        .collect()
}

fn reason(unresponsive: &BTreeMap<NodeId, String>) -> String {
    if unresponsive.is_empty() {
        return "the node is starting and is waiting for the catalog's leader".to_owned();
    }
    format!(
        "the node is starting and has found {}",
        NoMajority { unresponsive: unresponsive.keys().copied().collect(), ..NoMajority::default() }
    )
}

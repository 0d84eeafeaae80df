//! A node whose cluster has not accepted its start yet serves nobody, and tells everybody why: at its ports and at its socket.

use crate::{
    admin::{self, Socket},
    error::ServerError,
    health::HealthMetrics,
    identity::Membership,
    sockets::Sockets,
};
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_audit::Audit;
use stator_cluster::{NoMajority, Node};
use stator_gateway::{Gateway, GatewayParts, Port, Ready, Settings, Tls};
use stator_item::NodeId;
use std::{
    collections::BTreeMap,
    convert::Infallible,
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpListener, sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

/// Most starts take less. Who connects meanwhile is better served by a short wait than by a refusal.
const SILENT_FOR: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_secs(1);

pub struct Waiting {
    ports: Vec<(TcpListener, Port)>,
    settings: Settings,
    data: PathBuf,
    /// The other nodes as they were before this start: without a majority the catalog may not be known.
    contacts: BTreeMap<NodeId, String>,
}

impl Waiting {
    pub fn new(
        data: &Path,
        (sockets, tls): (&Sockets, &Option<Tls>),
        settings: &Settings,
        member: &Membership,
    ) -> Result<Waiting, ServerError> {
        let ports =
            [(Some(&sockets.clients), Port::Clients(tls.clone())), (sockets.operators.as_ref(), Port::Operators)];
        let ports =
            ports.into_iter().filter_map(|(listener, port)| Some(share(listener?).map(|shared| (shared, port))));
        Ok(Waiting {
            ports: ports.collect::<Result<_, _>>().map_err(ServerError::io("listen for clients"))?,
            settings: Settings { is_starting: true, ..settings.clone() },
            data: data.to_owned(),
            contacts: member.contacts().map(|(node, address)| (node, address.to_owned())).collect(),
        })
    }

    /// Answers until it is dropped.
    pub async fn answer(self, node: Arc<Node>, audit: Arc<Audit>) -> Result<Infallible, ServerError> {
        sleep(SILENT_FOR).await;
        let Waiting { ports, settings, data, contacts } = self;
        let (told, silent) = watch::channel(silent_among(&contacts, &node).await);
        let (for_all, started) = (silent.clone(), CancellationToken::new());
        let _ends_all = started.clone().drop_guard();
        let ready: Ready = Arc::new(move || Err(reason(&for_all.borrow())));
        let mut registry = Registry::default();
        let metrics = HealthMetrics { node: node.clone(), ready: ready.clone(), data: data.clone() };
        registry.register_collector(Box::new(metrics));
        let gateway = Gateway::new(GatewayParts {
            environment: node.environment().clone(),
            door: node.door(),
            dax_door: node.door(),
            statement_door: node.door(),
            accelerators: node.accelerators.clone(),
            tables: node.clone(),
            ready,
            registry: Arc::new(Mutex::new(registry)),
            settings,
            functions: None,
            logs: None,
            archive: None,
            links: None,
            alive: None,
            administrator: None,
            audit: None,
        });
        for (listener, port) in ports {
            tokio::spawn(gateway.clone().serve(listener, port, started.clone()));
        }
        Socket::refuse(admin::socket_path(&data)?, (node.clone(), audit), started, move || {
            let silent = silent.borrow();
            silent.iter().fold(reason(&silent), |text, (node, address)| format!("{text}; node {node} was at {address}"))
        })?;
        loop {
            sleep(ASK_EVERY).await;
            told.send_replace(silent_among(&contacts, &node).await);
        }
    }
}

/// The same port once more, so that it stays open when this one is closed.
fn share(listener: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

async fn silent_among(contacts: &BTreeMap<NodeId, String>, node: &Node) -> BTreeMap<NodeId, String> {
    let reports = join_all(contacts.keys().map(|other| node.report_of(*other))).await;
    contacts.clone().into_iter().zip(reports).filter(|(_, report)| report.is_none()).map(|(silent, _)| silent).collect()
}

fn reason(silent: &BTreeMap<NodeId, String>) -> String {
    if silent.is_empty() {
        return "the node starts, and waits for the catalog's leader".to_owned();
    }
    format!(
        "the node starts, and has found {}",
        NoMajority { silent: silent.keys().copied().collect(), ..NoMajority::default() }
    )
}

//! The seam `Network` over gRPC.

use crate::{
    address_book::AddressBook,
    answer::Answerer,
    authority::{check_cluster_id, node_name},
    dial::Demand,
    error::TransportError,
    hello::{Caller, Identity, Introduction, Mistrust},
    join::{self, Admission},
    lane::{
        HTTP_FRAME_BYTES, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, Lane, Limits, REGION_KEEP_ALIVE_TIMEOUT, SERVICES,
        WINDOW_BYTES,
    },
    listen::accept,
    metrics::Metrics,
    processes::{Processes, Session},
    regions::{self, Callers},
    security::{Credentials, Tls, mutual},
    services::Services,
};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prometheus_client::registry::Registry;
use rustls_pki_types::ServerName;
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, RegionHandler, Service, Task};
use stator_item::NodeId;
use stator_proto::{
    link::{Batch, Hello, Incarnation, link_server::LinkServer},
    region::NodeProcess,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    net::TcpListener,
    sync::{oneshot, watch},
};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

/// A node's connection to all others.
pub struct TonicNetwork {
    pub(crate) local: Arc<Local>,
    servers: Mutex<Vec<Task>>,
}

/// What all parts know of this node.
pub(crate) struct Local {
    pub identity: Identity,
    /// The latest durable generation of this process.
    generation: AtomicU64,
    pub addresses: AddressBook,
    pub links_are_suspended: AtomicBool,
    pub environment: Environment,
    /// Of new connections.
    pub tls: RwLock<Tls>,
    pub callers: Arc<Callers>,
    /// Answers other regions.
    pub region_handler: RwLock<Option<Arc<dyn RegionHandler>>>,
    pub limits: Limits,
    pub metrics: Metrics,
    handlers: RwLock<[Option<Arc<dyn Handler>>; SERVICES.len()]>,
    processes: Processes,
    pub outcast: watch::Sender<Option<String>>,
    /// Whether the reason in `outcast` is an outdated data directory.
    is_stale: AtomicBool,
    pub stop: CancellationToken,
}

/// A call, as the network takes it.
pub(crate) struct Message {
    pub to: NodeId,
    pub service: Service,
    pub body: Bytes,
    pub deadline: Duration,
}

impl TonicNetwork {
    /// A network with the usual limits. It speaks at once, and listens after [`TonicNetwork::listen`].
    pub fn new(
        identity: Identity,
        environment: Environment,
        credentials: Credentials,
        registry: &mut Registry,
    ) -> Result<TonicNetwork, TransportError> {
        TonicNetwork::with_limits(identity, environment, credentials, registry, Limits::default())
    }

    /// A network with limits of its own.
    pub fn with_limits(
        identity: Identity,
        environment: Environment,
        credentials: Credentials,
        registry: &mut Registry,
        limits: Limits,
    ) -> Result<TonicNetwork, TransportError> {
        check_cluster_id(&identity.cluster)?;
        let callers = Arc::new(Callers::new(credentials.clone())?);
        let local = Local {
            processes: Processes::new(identity.node),
            identity,
            generation: AtomicU64::new(0),
            addresses: AddressBook::default(),
            links_are_suspended: AtomicBool::new(false),
            environment,
            tls: RwLock::new(mutual(&credentials, callers.clone())?),
            callers,
            region_handler: RwLock::default(),
            limits,
            metrics: Metrics::new(registry),
            handlers: RwLock::default(),
            is_stale: AtomicBool::new(false),
            outcast: watch::Sender::new(None),
            stop: CancellationToken::new(),
        };
        Ok(TonicNetwork { local: Arc::new(local), servers: Mutex::default() })
    }

    /// Shows and believes other certificates from now on. What is under way on connections of before is finished, unless their other side
    /// is believed no more.
    pub fn renew(&self, credentials: Credentials) -> Result<(), TransportError> {
        let tls = mutual(&credentials, self.local.callers.clone())?;
        self.local.callers.renew(credentials)?;
        *self.local.tls.write() = tls;
        for peer in self.local.addresses.peers() {
            peer.renew();
        }
        Ok(())
    }

    /// Answers other nodes, those that want to join, and other regions, until [`TonicNetwork::stop`].
    pub fn listen(&self, listener: TcpListener, admission: Arc<dyn Admission>) {
        let message_bytes_max = self.local.limits.message_bytes_max();
        let links = LinkServer::new(Answerer { local: self.local.clone(), admission: admission.clone() })
            .max_decoding_message_size(message_bytes_max);
        let [regions, meetings] = regions::services(&self.local, &admission);
        let services = Services { links, regions, meetings, joins: join::service(admission) };
        let timeouts = [REGION_KEEP_ALIVE_TIMEOUT, KEEP_ALIVE_TIMEOUT];
        for (incoming, keep_alive_timeout) in accept(&self.local, listener).into_iter().zip(timeouts) {
            let server = tonic::transport::Server::builder()
                .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
                .http2_keepalive_timeout(Some(keep_alive_timeout))
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES)
                .max_frame_size(HTTP_FRAME_BYTES)
                .max_concurrent_streams(16u32);
            let (services, stop) = (services.clone(), self.local.stop.clone().cancelled_owned());
            let serve = async move {
                if let Err(error) = server.serve_with_incoming_shutdown(services, incoming, stop).await {
                    tracing::error!("the server for other nodes ended: {error}");
                }
            };
            self.servers.lock().push(self.local.environment.tasks.spawn("serve nodes", Box::pin(serve)));
        }
    }

    /// No further call is taken either way; waits, at most `deadline`, until the handlers at work have answered.
    pub async fn stop(&self, deadline: Duration) {
        self.local.stop.cancel();
        let servers = std::mem::take(&mut *self.servers.lock());
        let ended = async {
            for server in servers {
                server.ended().await;
            }
        };
        // Who is not done by then loses its answers with the process.
        let _ = self.local.environment.timeout(deadline, ended).await;
    }

    /// The node was removed: it is not spoken with again, whatever certificate it shows.
    pub fn forget(&self, node: NodeId) {
        self.local.processes.remove(node);
        self.local.addresses.remove(node);
    }

    /// Processes of `node` with a lower start counter, whose data directory is an old copy, are refused from now on.
    /// Each is remembered without this as soon as it is heard; this tells what the cluster knows from before.
    pub fn require_start(&self, node: NodeId, start_min: u64) {
        self.local.processes.require_start(node, start_min);
    }

    /// Sets the address that `node` has had since the start with this counter, unless that of a later start is known.
    pub fn set_address(&self, node: NodeId, address: &str, start: u64) {
        self.local.addresses.set(node, address, Some(start));
    }

    /// The latest incarnation that was heard of each other node. Store them for [`TonicNetwork::restore_incarnation`].
    pub fn incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        self.local.processes.incarnations()
    }

    /// Accepts only this incarnation of `node` and its successors. Call it before any link is opened.
    pub fn restore_incarnation(&self, node: NodeId, incarnation: Incarnation) {
        self.local.processes.restore(node, incarnation);
    }

    /// Waits until a new process of another node has been accepted since the last call. For one caller at a time.
    pub async fn new_incarnation(&self) {
        self.local.processes.accepted.notified().await;
    }

    /// Announces a generation of this process, which must be durable: other nodes refuse a directory that lacks it.
    pub fn set_generation(&self, generation: u64) {
        self.local.generation.store(generation, Ordering::SeqCst);
    }

    /// Whether another node has refused this one because its data directory is a copy or was rolled back.
    pub fn is_stale(&self) -> bool {
        self.local.is_stale.load(Ordering::SeqCst)
    }

    /// Waits until another node says that this one must not run: its data directory is outdated, or it was
    /// removed from the cluster. Returns that node's words.
    pub async fn outcast(&self) -> String {
        let mut told = self.local.outcast.subscribe();
        match told.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            // The sender lives in `self`.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for TonicNetwork {
    fn drop(&mut self) {
        self.local.stop.cancel();
    }
}

impl Network for TonicNetwork {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let local = self.local.clone();
        let message = Message { to, service, body, deadline };
        if to == local.identity.node {
            return Box::pin(answer_self(local, message));
        }
        let bytes_max = local.limits.body_bytes_max;
        if message.body.len() > bytes_max {
            let reason = format!("the message has {} bytes, more than {bytes_max}", message.body.len());
            return Box::pin(std::future::ready(Err(NetworkError::Refused(to, reason))));
        }
        let peer = local.addresses.peer(to);
        Box::pin(async move {
            let not_sent = |reason: String| NetworkError::NotSent(to, reason);
            let peer = peer.ok_or_else(|| not_sent("its address is not known here".to_owned()))?;
            let link = peer.link(&local, Lane::of(service)).map_err(not_sent)?;
            link.call(&local, message).await
        })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.local.handlers.write()[slot(service)] = Some(handler);
    }

    fn introduce(&self, node: NodeId, address: &str) {
        self.local.addresses.set(node, address, None);
    }
}

impl Local {
    pub fn introduction(&self) -> Introduction<'_> {
        Introduction { identity: &self.identity, generation: self.generation.load(Ordering::SeqCst) }
    }

    /// This process, as linked regions know it.
    pub fn process(&self) -> NodeProcess {
        NodeProcess { node_id: self.identity.node.0, process_id: self.identity.process }
    }

    /// The latest process that was heard of each other node.
    pub fn peer_processes(&self) -> Vec<NodeProcess> {
        let heard = self.processes.incarnations().into_iter();
        heard.map(|(node, latest)| NodeProcess { node_id: node.0, process_id: latest.process_id }).collect()
    }

    /// What a connection to `node` has to prove.
    pub fn demand(&self, node: NodeId) -> Result<Demand, String> {
        let name = ServerName::try_from(node_name(&self.identity.cluster, node)).map_err(|error| error.to_string())?;
        Ok(Demand(self.tls.read().client.clone(), name))
    }

    /// Authenticates the sender of `hello` and opens a session with it.
    pub fn trust(&self, hello: &Hello, caller: &Caller) -> Result<Session, Mistrust> {
        self.introduction().check(hello, caller)?;
        self.processes.accept(hello, self.environment.clock.elapsed())
    }

    /// Whether [`Local::trust`] would succeed now. Records nothing.
    pub fn would_trust(&self, hello: &Hello, caller: &Caller) -> Result<(), Mistrust> {
        self.introduction().check(hello, caller)?;
        self.processes.check(hello, self.environment.clock.elapsed())
    }

    /// Records the address in a trusted hello. Older releases send none.
    pub fn learn_address(&self, hello: &Hello) {
        if !hello.address.is_empty() {
            self.addresses.set(NodeId(hello.node_id), &hello.address, Some(hello.start_counter));
        }
    }

    /// Adds this process's generation to an outgoing batch.
    pub fn stamp(&self, batch: Batch) -> Batch {
        Batch { generation: self.generation.load(Ordering::SeqCst), ..batch }
    }

    /// Records another node's refusal if it means that this node must not run.
    pub fn note_refusal(&self, status: &Status) {
        if matches!(status.code(), Code::AlreadyExists | Code::NotFound) {
            self.is_stale.store(status.code() == Code::AlreadyExists, Ordering::SeqCst);
            self.outcast.send_replace(Some(status.message().to_owned()));
        }
    }

    pub fn handler(&self, service: Service) -> Option<Arc<dyn Handler>> {
        self.handlers.read()[slot(service)].clone()
    }
}

fn slot(service: Service) -> usize {
    service as usize - 1
}

/// A call to the own node: the handler runs as its own task here too, so that a deadline never cuts it in half.
async fn answer_self(local: Arc<Local>, message: Message) -> Result<Bytes, NetworkError> {
    let Message { to, service, body, deadline } = message;
    let handler = local.handler(service);
    let handler = handler.ok_or_else(|| NetworkError::Refused(to, format!("nothing answers {service:?} here yet")))?;
    let (sender, answer) = oneshot::channel();
    let work = async move {
        // A caller whose deadline has passed does not mind.
        let _ = sender.send(handler.handle(to, body).await);
    };
    local.environment.tasks.spawn("answer", Box::pin(work));
    match local.environment.timeout(deadline, answer).await {
        Some(Ok(outcome)) => outcome.map_err(|reason| NetworkError::Refused(to, reason)),
        Some(Err(_)) => Err(NetworkError::Unreachable(to, "the handler ended without an answer".to_owned())),
        None => Err(NetworkError::TimedOut(to)),
    }
}

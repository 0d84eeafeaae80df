//! The gRPC implementation of the `Network` trait.

use crate::{
    address_book::AddressBook,
    authority::{check_cluster_id, node_name},
    dial::TlsTarget,
    error::TransportError,
    hello::{Caller, HandshakeError, Identity, LocalHandshake},
    join::{self, Admission},
    lane::{
        HTTP_FRAME_BYTES, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, Lane, Limits, REGION_KEEP_ALIVE_TIMEOUT, SERVICES,
        WINDOW_BYTES,
    },
    link_service::LinkService,
    listen::accept,
    metrics::Metrics,
    processes::{Processes, Session},
    regions::{self, CallerVerifier},
    security::{Credentials, Tls, mutual_tls},
    services::Services,
};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prometheus_client::registry::Registry;
use rustls_pki_types::ServerName;
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, RegionHandler, Service, Task};
use stator_item::{NodeId, RegionId};
use stator_proto::{
    link::{Batch, Hello, Incarnation, link_server::LinkServer},
    region::NodeProcess,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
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

/// A node's gRPC connections to all other nodes and to linked regions.
pub struct TonicNetwork {
    pub(crate) local: Arc<LocalNode>,
    servers: Mutex<Vec<Task>>,
}

/// The state of this node that all parts of the transport share.
pub(crate) struct LocalNode {
    pub identity: Identity,
    /// The latest durable value of this process's generation, a counter by which other nodes detect a copied or
    /// rolled-back data directory.
    generation: AtomicU64,
    pub addresses: AddressBook,
    pub links_are_suspended: AtomicBool,
    pub environment: Environment,
    /// The TLS configuration for new connections.
    pub tls: RwLock<Tls>,
    pub callers: Arc<CallerVerifier>,
    /// The handler for messages from other regions.
    pub region_handler: RwLock<Option<Arc<dyn RegionHandler>>>,
    pub limits: Limits,
    pub metrics: Metrics,
    handlers: RwLock<[Option<Arc<dyn Handler>>; SERVICES.len()]>,
    processes: Processes,
    pub fatal_refusal: watch::Sender<Option<String>>,
    /// Whether another node refused this node because its data directory is outdated.
    is_stale: AtomicBool,
    pub stop: CancellationToken,
    /// This node's members of shared clusters, by cluster id.
    pub shared: RwLock<BTreeMap<String, Weak<LocalNode>>>,
    /// In such a member: the cluster's other regions.
    pub shared_regions: Option<BTreeSet<RegionId>>,
}

/// An outgoing call to a node.
pub(crate) struct Message {
    pub to: NodeId,
    pub service: Service,
    pub body: Bytes,
    pub deadline: Duration,
}

impl TonicNetwork {
    /// Creates a network with the default limits. It can make calls immediately, and accepts calls after
    /// [`TonicNetwork::listen`].
    pub fn new(
        identity: Identity,
        environment: Environment,
        credentials: Credentials,
        registry: &mut Registry,
    ) -> Result<TonicNetwork, TransportError> {
        TonicNetwork::with_limits(identity, environment, credentials, registry, Limits::default())
    }

    /// Creates a network with custom limits.
    pub fn with_limits(
        identity: Identity,
        environment: Environment,
        credentials: Credentials,
        registry: &mut Registry,
        limits: Limits,
    ) -> Result<TonicNetwork, TransportError> {
        let callers = Arc::new(CallerVerifier::new(credentials)?);
        LocalNode::new(identity, environment, callers, registry, limits).map(TonicNetwork::of)
    }

    pub(crate) fn of(local: LocalNode) -> TonicNetwork {
        TonicNetwork { local: Arc::new(local), servers: Mutex::default() }
    }

    /// Switches to a new certificate and a new set of trusted CAs. Calls in progress on existing connections complete,
    /// unless the peer's CA is no longer trusted.
    pub fn renew(&self, credentials: Credentials) -> Result<(), TransportError> {
        let tls = mutual_tls(&credentials, self.local.callers.clone())?;
        self.local.callers.renew(credentials)?;
        *self.local.tls.write() = tls;
        for peer in self.local.addresses.peers() {
            peer.renew();
        }
        Ok(())
    }

    /// Serves other nodes, joining nodes and other regions on `listener` until [`TonicNetwork::stop`] is called.
    pub fn listen(&self, listener: TcpListener, admission: Arc<dyn Admission>) {
        let message_bytes_max = self.local.limits.message_bytes_max();
        let links = LinkServer::new(LinkService { local: self.local.clone(), admission: admission.clone() })
            .max_decoding_message_size(message_bytes_max);
        let [regions, region_linking] = regions::services(&self.local, &admission);
        let services = Services { links, regions, region_linking, joins: join::service(admission) };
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
                    tracing::error!("the peer server stopped with an error: {error}");
                }
            };
            self.servers.lock().push(self.local.environment.tasks.spawn("serve nodes", Box::pin(serve)));
        }
    }

    /// Stops making and accepting calls, and waits up to `deadline` for running handlers to respond.
    pub async fn stop(&self, deadline: Duration) {
        self.local.stop.cancel();
        let servers = std::mem::take(&mut *self.servers.lock());
        let ended = async {
            for server in servers {
                server.join().await;
            }
        };
        // The responses of handlers that are still running after the deadline are lost when the process exits.
        let _ = self.local.environment.timeout(deadline, ended).await;
        // The handlers refer to this network, so they would never be freed.
        drop(std::mem::take(&mut *self.local.handlers.write()));
    }

    /// Permanently refuses all communication with a removed node, whatever certificate it presents.
    pub fn forget(&self, node: NodeId) {
        self.local.processes.remove(node);
        self.local.addresses.remove(node);
    }

    /// Refuses processes of `node` whose start counter is below `start_min`, because they run on an outdated data
    /// directory. The transport records the counters that it sees itself. This call adds the counter that the cluster
    /// recorded earlier.
    pub fn require_start(&self, node: NodeId, start_min: u64) {
        self.local.processes.require_start(node, start_min);
    }

    /// Sets the address of `node`. `start` is the value of that node's start counter when it announced the address.
    /// Does nothing if an address from a later start is already known.
    pub fn set_address(&self, node: NodeId, address: &str, start: u64) {
        self.local.addresses.set(node, address, Some(start));
    }

    /// Returns the latest known incarnation (process) of each other node. Persist them for
    /// [`TonicNetwork::restore_incarnation`].
    pub fn incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        self.local.processes.incarnations()
    }

    /// Accepts only this process (incarnation) of `node` and later processes on the same data directory. Call this
    /// before any connection is opened.
    pub fn restore_incarnation(&self, node: NodeId, incarnation: Incarnation) {
        self.local.processes.restore(node, incarnation);
    }

    /// Waits until a new process of another node has been accepted since the last call. Only one task may wait at a
    /// time.
    pub async fn new_incarnation(&self) {
        self.local.processes.accepted.notified().await;
    }

    /// Sets the generation that this process announces, a counter by which other nodes detect a rolled-back data
    /// directory. The value must already be durable, because they refuse a directory with a lower one.
    pub fn set_generation(&self, generation: u64) {
        self.local.generation.store(generation, Ordering::SeqCst);
    }

    /// Whether another node has refused this one because its data directory is a copy or was rolled back.
    pub fn is_stale(&self) -> bool {
        self.local.is_stale.load(Ordering::SeqCst)
    }

    /// Waits until another node refuses this node for good, because its data directory is outdated or it was removed
    /// from the cluster. Returns the other node's error message.
    pub async fn wait_for_fatal_refusal(&self) -> String {
        let mut receiver = self.local.fatal_refusal.subscribe();
        let refused = receiver.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match refused {
            Ok(reason) => reason.unwrap_or_default(),
            // This cannot happen, because `self` owns the channel's sender.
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
            return Box::pin(call_self(local, message));
        }
        let bytes_max = local.limits.body_bytes_max;
        if message.body.len() > bytes_max {
            let reason =
                format!("the message has {} bytes, which exceeds the limit of {bytes_max}", message.body.len());
            return Box::pin(std::future::ready(Err(NetworkError::Refused(to, reason))));
        }
        let peer = local.addresses.peer(to);
        Box::pin(async move {
            let not_sent = |reason: String| NetworkError::NotSent(to, reason);
            let peer = peer.ok_or_else(|| not_sent("the node's address is unknown".to_owned()))?;
            let link = peer.link(&local, Lane::of(service)).map_err(not_sent)?;
            link.call(&local, message).await
        })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        self.local.handlers.write()[slot(service)] = Some(handler);
    }

    fn register_peer(&self, node: NodeId, address: &str) {
        self.local.addresses.set(node, address, None);
    }
}

impl LocalNode {
    pub fn new(
        identity: Identity,
        environment: Environment,
        callers: Arc<CallerVerifier>,
        registry: &mut Registry,
        limits: Limits,
    ) -> Result<LocalNode, TransportError> {
        check_cluster_id(&identity.cluster)?;
        Ok(LocalNode {
            processes: Processes::new(identity.node),
            identity,
            generation: AtomicU64::new(0),
            addresses: AddressBook::default(),
            links_are_suspended: AtomicBool::new(false),
            environment,
            tls: RwLock::new(mutual_tls(&callers.credentials(), callers.clone())?),
            callers,
            region_handler: RwLock::default(),
            limits,
            metrics: Metrics::new(registry),
            handlers: RwLock::default(),
            is_stale: AtomicBool::new(false),
            fatal_refusal: watch::Sender::new(None),
            stop: CancellationToken::new(),
            shared: RwLock::default(),
            shared_regions: None,
        })
    }

    pub fn handshake(&self) -> LocalHandshake<'_> {
        let (generation, is_shared) = (self.generation.load(Ordering::SeqCst), self.shared_regions.is_some());
        LocalHandshake { identity: &self.identity, generation, is_shared }
    }

    /// Returns the node id and process id by which linked regions identify this process.
    pub fn process(&self) -> NodeProcess {
        NodeProcess { node_id: self.identity.node.0, process_id: self.identity.process }
    }

    /// Returns the latest known process of each other node.
    pub fn peer_processes(&self) -> Vec<NodeProcess> {
        let incarnations = self.processes.incarnations().into_iter();
        incarnations.map(|(node, latest)| NodeProcess { node_id: node.0, process_id: latest.process_id }).collect()
    }

    /// Returns the TLS configuration and the expected certificate name for a connection to `node`.
    pub fn tls_target(&self, node: NodeId) -> Result<TlsTarget, String> {
        let name = ServerName::try_from(node_name(&self.identity.cluster, node)).map_err(|error| error.to_string())?;
        let is_shared = self.shared_regions.is_some();
        Ok(TlsTarget(if is_shared { self.any_node_tls()? } else { self.tls.read().client.clone() }, name))
    }

    /// Authenticates the sender of the handshake message `hello`, and registers an open stream with its process.
    pub fn trust(&self, hello: &Hello, caller: &Caller) -> Result<Session, HandshakeError> {
        self.handshake().check(hello, caller)?;
        self.processes.accept(hello, self.environment.clock.elapsed())
    }

    /// Checks whether [`LocalNode::trust`] would succeed now, without recording anything.
    pub fn would_trust(&self, hello: &Hello, caller: &Caller) -> Result<(), HandshakeError> {
        self.handshake().check(hello, caller)?;
        self.processes.check(hello, self.environment.clock.elapsed())
    }

    /// Records the sender's address from an authenticated handshake message, if it has one.
    pub fn learn_address(&self, hello: &Hello) {
        if !hello.address.is_empty() {
            self.addresses.set(NodeId(hello.node_id), &hello.address, Some(hello.start_counter));
        }
    }

    /// Adds this process's generation counter to an outgoing batch, so that the receiver can later detect a rolled-back
    /// data directory.
    pub fn stamp(&self, batch: Batch) -> Batch {
        Batch { generation: self.generation.load(Ordering::SeqCst), ..batch }
    }

    /// Records another node's refusal if it means that this node must stop.
    pub fn record_refusal(&self, status: &Status) {
        if matches!(status.code(), Code::AlreadyExists | Code::NotFound) {
            self.is_stale.store(status.code() == Code::AlreadyExists, Ordering::SeqCst);
            self.fatal_refusal.send_replace(Some(status.message().to_owned()));
        }
    }

    pub fn handler(&self, service: Service) -> Option<Arc<dyn Handler>> {
        self.handlers.read()[slot(service)].clone()
    }
}

fn slot(service: Service) -> usize {
    service as usize - 1
}

/// Handles a call from this node to itself. The handler runs in its own task, as for remote calls, so that a timeout
/// never cancels it midway.
async fn call_self(local: Arc<LocalNode>, message: Message) -> Result<Bytes, NetworkError> {
    let Message { to, service, body, deadline } = message;
    let handler = local.handler(service);
    let handler = handler.ok_or_else(|| {
        NetworkError::Refused(to, format!("no handler is registered for the {service:?} service yet"))
    })?;
    let (sender, answer) = oneshot::channel();
    let work = async move {
        // Sending fails only if the caller has stopped waiting.
        let _ = sender.send(handler.handle(to, body).await);
    };
    local.environment.tasks.spawn("answer", Box::pin(work));
    match local.environment.timeout(deadline, answer).await {
        Some(Ok(outcome)) => outcome.map_err(|reason| NetworkError::Refused(to, reason)),
        Some(Err(_)) => Err(NetworkError::Unreachable(to, "the handler exited without a response".to_owned())),
        None => Err(NetworkError::TimedOut(to)),
    }
}

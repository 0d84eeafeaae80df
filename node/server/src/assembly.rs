//! A node as a process: everything opened in order, and closed in the other.

use crate::{
    access_key::{self, KeyPair, RootKey},
    admin::{self, Administration, Socket},
    admission::JoinPolicy,
    audit,
    commands::connection::{connect, endpoint},
    edge::{Edge, serve},
    error::ServerError,
    functions::{self, NodeFunctions},
    incarnations::RollbackGuard,
    membership::Standing,
    memory::{MemoryBudget, as_usize},
    objects::ObjectStores,
    open_files::OpenFiles,
    reload, renewal,
    settings::{
        Place, Target, TtlChanges,
        accelerator::{AcceleratorSettings, start_cache},
        audit::AuditSettings,
        functions::FunctionSettings,
        size::Size,
    },
    show,
    shutdown::{Signals, failed, removal},
    sockets::{Sockets, accelerator},
    waiting::Waiting,
};
use prometheus_client::registry::Registry;
use rustix::{fs::Mode, process::umask};
use serde_json::json;
use stator_audit::{Audit, Event};
use stator_cluster::{Node, NodeParts};
use stator_consumers::tail::TailParts;
use stator_environment::{Environment, Rows};
use stator_gateway::{Authentication, Tls, TlsSettings};
use stator_jobs::AllSettings;
use stator_regions::Links;
use stator_storage::{DataDirectory, DirectoryError, FileLog, LogMetrics, RocksRows};
use stator_transport::{JoinSecret, TonicNetwork};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

/// The log can be purged, and a restart is short, only by what is durable in the rows.
const FLUSH_EVERY: Duration = Duration::from_secs(30);
/// How long other nodes' last calls may take when this one goes.
const NETWORK_STOP_MAX: Duration = Duration::from_secs(2);

/// What `stator dev` and `stator start` differ in.
pub struct NodeSettings {
    pub data: PathBuf,
    pub listen: SocketAddr,
    pub advertise: Option<String>,
    pub accelerator: AcceleratorSettings,
    /// `None`: `/metrics` is beside the API.
    pub metrics_listen: Option<SocketAddr>,
    /// `None`: the node stays alone and listens to no others.
    pub peers: Option<Peers>,
    pub zone: String,
    /// The node joins to answer reads from memory, and gets no replicas.
    pub stores_nothing: bool,
    /// The newest format that the node says it reads.
    pub format: u32,
    pub place: Place,
    pub audit: AuditSettings,
    pub memory: Size,
    pub storage: stator_storage::Settings,
    pub partitions: Option<u64>,
    pub tables_max: Option<u64>,
    pub throttling: stator_replica::Throttling,
    pub stream_quota: Size,
    pub ttl_changes: TtlChanges,
    pub anti_entropy: stator_controllers::AntiEntropySettings,
    pub authentication: Authentication,
    /// The first access key of a new cluster, if the operator chose it.
    pub root_key: Option<KeyPair>,
    pub allowed_origins: Vec<String>,
    pub allowed_hosts: Vec<String>,
    /// Whether `/localnodes` is answered.
    pub localnodes: bool,
    pub tls: Option<TlsSettings>,
    pub functions: FunctionSettings,
    pub stores: ObjectStores,
}

impl NodeSettings {
    fn memory_budget(&self) -> MemoryBudget {
        let accelerator = self.accelerator.accelerator_memory.map(|size| size.0);
        MemoryBudget::divide(self.memory.0, accelerator, self.stores_nothing)
    }

    fn all_settings(&self) -> AllSettings {
        let mut settings = AllSettings::default();
        settings.cluster.partitions_of_new_table = self.partitions;
        settings.cluster.tables_max = self.tables_max;
        settings.cluster.time_to_live_at_any_time = self.ttl_changes == TtlChanges::Unlimited;
        settings.controllers.anti_entropy = self.anti_entropy;
        settings.controllers.deleted_tables_max = self.tables_max.unwrap_or(settings.controllers.deleted_tables_max);
        settings.consumers.policies_are_enforced = self.authentication == Authentication::Verify;
        settings.replica.request_tokens_bytes_max = as_usize(self.memory_budget().request_tokens);
        settings.replica.effects_bytes_max = as_usize(self.memory_budget().effects);
        settings.cluster.forwarded_bytes_max = as_usize(self.memory_budget().forwarded);
        settings.replica.stream_quota_bytes = self.stream_quota.0;
        settings.replica.throttling = self.throttling;
        settings
    }

    /// Addresses at which a node of the cluster may be found, beside those that the data directory has.
    fn seeds(&self) -> Vec<String> {
        self.peers.iter().flat_map(|peers| &peers.join).map(|joining| joining.address.clone()).collect()
    }

    fn invocation(&self, is_tls: bool) -> stator_invocation::Settings {
        let policies_are_enforced = self.authentication == Authentication::Verify;
        stator_invocation::Settings { policies_are_enforced, ..self.functions.invocation(is_tls) }
    }

    fn gateway(&self) -> stator_gateway::Settings {
        let memory = self.memory_budget();
        stator_gateway::Settings {
            strangers_bytes_max: as_usize(memory.unauthenticated),
            bodies_bytes_max: as_usize(memory.requests),
            replies_bytes_max: as_usize(memory.replies),
            authentication: self.authentication,
            clients_use_tls: self.tls.is_some(),
            metrics_for_operators_only: self.metrics_listen.is_some(),
            allowed_origins: self.allowed_origins.clone(),
            allowed_hosts: self.allowed_hosts.clone(),
            ..Default::default()
        }
    }
}

/// How a node speaks with others.
pub struct Peers {
    pub listen: SocketAddr,
    pub advertise: Option<String>,
    pub join: Option<Joining>,
}

/// Through whom a new node joins, and with what.
pub struct Joining {
    pub address: String,
    /// `None`: one is found where that node runs on this machine for the same user.
    pub secret: Option<JoinSecret>,
}

/// A node that serves.
pub struct Running {
    /// Where it listens for clients.
    pub url: String,
    /// Where clients find it, which may have another name for it.
    pub endpoint_url: String,
    pub region: String,
    /// Where clients of the accelerator find it, if it serves them.
    pub accelerator_url: Option<String>,
    /// As other nodes know it; `None` if this one stays alone.
    pub peer_address: Option<String>,
    pub root_key: RootKey,
    node: Arc<Node>,
    network: Arc<TonicNetwork>,
    edge: Edge,
    functions: NodeFunctions,
    socket: Socket,
    audit: Arc<Audit>,
    rows: Arc<RocksRows>,
    failure: Arc<watch::Sender<Option<String>>>,
    background: Vec<JoinHandle<()>>,
    rollback_guard: RollbackGuard,
    /// Dropped last: nobody else may open the data before all of it is closed.
    pub directory: DataDirectory,
}

/// What is open before the node can start.
struct OpenedParts {
    environment: Environment,
    registry: Registry,
    directory: DataDirectory,
    failure: Arc<watch::Sender<Option<String>>>,
    log: Arc<FileLog>,
    rows: Arc<RocksRows>,
}

impl OpenedParts {
    fn open(
        node_settings: &NodeSettings,
        directory: DataDirectory,
        environment: Environment,
    ) -> Result<OpenedParts, ServerError> {
        node_settings.stores.make_folders();
        let mut registry = Registry::default();
        let failure = Arc::new(watch::Sender::new(None));
        let metrics = LogMetrics::new(&mut registry);
        let memory_bytes = node_settings.memory_budget().storage;
        let storage = stator_storage::Settings { memory_bytes, ..node_settings.storage.clone() };
        let storage = storage.for_disk(directory.path());
        let log = FileLog::open(&directory.log_path(), &storage, metrics)?;
        let told = failure.clone();
        log.on_failure(Box::new(move |error| {
            told.send_replace(Some(format!("the Raft log cannot be written any more: {error}")));
        }));
        let rows = RocksRows::open(&directory.rows_path(), &storage)?;
        rows.register(&mut registry);
        Ok(OpenedParts { environment, registry, directory, failure, log: Arc::new(log), rows: Arc::new(rows) })
    }
}

/// Runs a node until it is told to stop, which it may be while it still starts. `greet` is called once it serves.
pub async fn run(node_settings: NodeSettings, greet: impl FnOnce(&Running)) -> Result<(), ServerError> {
    crate::allocator::configure(node_settings.memory.0);
    let mut signals = Signals::listen()?;
    let tls = node_settings.tls.as_ref().map(Tls::load).transpose()?;
    // `stator dev` is a foreground tool, and ends with its terminal.
    if node_settings.peers.is_some() {
        signals = signals.without_hangup();
        reload::on_hangup(tls.clone())?;
    }
    let running = tokio::select! {
        biased;
        // As after a crash, the next start begins anew.
        () = signals.next() => return Ok(()),
        running = start(node_settings, tls) => running?,
    };
    greet(&running);
    running.until_stopped(signals).await
}

/// Starts a node. When this returns, it serves.
async fn start(mut node_settings: NodeSettings, tls: Option<Tls>) -> Result<Running, ServerError> {
    // What a node writes is for its user only, also where a library makes the file.
    umask(Mode::RWXG | Mode::RWXO);
    let files = OpenFiles::claim(node_settings.storage.table_files_max);
    node_settings.storage.table_files_max = files.tables;
    // Before anything is written: a path that is too long, or a port that is taken, leaves no trace.
    let admin_path = admin::socket_path(&node_settings.data)?;
    check_free(&node_settings.data).await?;
    let mut sockets = Sockets::bind(&node_settings)?;
    let directory = DataDirectory::open(&node_settings.data)?;
    let environment = Environment::system();
    let addresses = sockets.addresses(&node_settings)?;
    let (accelerator, accelerator_url) = accelerator(sockets.accelerator.take(), &node_settings, &addresses).await?;
    let mut standing = Standing::reach(&node_settings, &directory, &addresses, &environment).await?;
    let mut opened = OpenedParts::open(&node_settings, directory, environment)?;

    let (client_address, is_tls) = (sockets.client_address()?, tls.is_some());
    let peer_address = node_settings.peers.is_some().then(|| addresses.peer.clone());
    let (network, rollback_guard) = standing.network(&node_settings, &opened.environment, &mut opened.registry)?;
    let mut gateway = node_settings.gateway();
    files.bound(&mut gateway);
    let waiting = Waiting::new(&node_settings.data, (&sockets, &tls), &gateway, &standing.member)?;
    let audit = audit::open(&node_settings, &standing.member, &opened.environment, &mut opened.registry)?;
    let join_policy = Arc::new(JoinPolicy::new(audit.clone()));
    if let Some(listener) = sockets.peers {
        // Before the node starts: a majority of a cluster that starts anew has to hear each other for that.
        network.listen(listener, join_policy.clone());
    }
    let url_of = |address: &str| format!("{}://{address}", if is_tls { "https" } else { "http" });
    let (url, endpoint_url) = (url_of(&client_address.to_string()), url_of(&addresses.client));
    let settings = node_settings.all_settings();
    let parts = NodeParts {
        node: standing.member.node(),
        start: standing.node_start(addresses, &node_settings),
        founder: standing.founder()?,
        contacts: standing.member.contacts().map(|(node, _)| node).collect(),
        environment: opened.environment.clone(),
        network: network.clone(),
        regions: network.clone(),
        rows: opened.rows.clone(),
        log: opened.log.clone(),
        settings: settings.cluster.clone(),
        replica_settings: settings.replica.clone(),
        consensus_settings: settings.consensus.clone(),
        failure: opened.failure.clone(),
    };
    let starting = start_node(parts, &mut opened, &network, (waiting, audit.clone()));
    let node = rollback_guard.admit(&node_settings.seeds(), starting).await?;
    standing.joined()?;
    node.run("renewal", renewal::take_part(node.clone(), network.clone(), standing.credentials.clone()));
    let links = Links::start(&node, network.clone(), &mut opened.registry);
    join_policy.begin(links.clone());
    let region = standing.member.region.clone();
    let root_key = root_key(&mut node_settings, &node, &audit, &endpoint_url, &region).await?;
    let following = standing.follow(node.clone(), network.clone());
    let mut background =
        vec![tokio::spawn(following), tokio::spawn(flush_often(opened.rows.clone(), opened.failure.clone()))];
    background.extend(sockets.signpost.map(|signpost| tokio::spawn(signpost.keep())));
    let (plain, plain_address) = Sockets::plain(is_tls, client_address).await?;
    let opened_parts = (&opened.environment, &mut opened.registry);
    let function_settings = (&node_settings.functions, node_settings.invocation(is_tls));
    let functions = functions::open(function_settings, &node_settings.data, plain_address, &node, opened_parts)?;
    let archive = node_settings.stores.open(&node, &mut opened.registry);
    stator_jobs::start(&node, &settings, functions.for_jobs(), &archive, &mut opened.registry);
    let memory = start_cache(&node, network.clone(), node_settings.memory_budget().accelerator, &mut opened.registry);
    let administration = Arc::new(Administration {
        node: node.clone(),
        links: links.clone(),
        archive,
        accelerator: memory.clone(),
        tails: TailParts::new(&node, &mut opened.registry),
        logs: functions.logs.clone(),
        audit: audit.clone(),
        runner: functions.runner.clone(),
        environment: opened.environment.clone(),
        data: node_settings.data.clone(),
        rows: opened.rows.clone(),
        memory_bytes: node_settings.memory_budget().total(),
        is_tls,
        started: opened.environment.clock.elapsed(),
        stopping: CancellationToken::new(),
    });
    let socket = Socket::serve(admin_path, administration.clone())?;
    let others = (plain, sockets.operators, accelerator);
    let gateway = (gateway, node_settings.localnodes);
    let edge = serve(gateway, (sockets.clients, tls), others, &administration, &functions.functions, opened.registry);
    Ok(Running {
        url,
        endpoint_url,
        region,
        accelerator_url,
        peer_address,
        root_key,
        node,
        network,
        edge,
        functions,
        socket,
        audit,
        rows: opened.rows,
        failure: opened.failure,
        background,
        rollback_guard,
        directory: opened.directory,
    })
}

/// The cluster's first access key, made if there is none.
async fn root_key(
    node_settings: &mut NodeSettings,
    node: &Node,
    audit: &Audit,
    endpoint_url: &str,
    region: &str,
) -> Result<RootKey, ServerError> {
    if node_settings.authentication == Authentication::Anyone {
        return Ok(RootKey::NotNeeded);
    }
    let shell = |key: &KeyPair| show::access(endpoint_url, region, &key.id, &key.secret.0);
    let (random, given) = (&*node.environment().random, node_settings.root_key.take());
    let root_key = access_key::ensure_root(node, random, given, &node_settings.data, shell).await?;
    if !matches!(root_key, RootKey::NotNeeded) {
        let id = node.catalog().access_keys().iter().find(|key| key.is_root).map(|key| key.id.clone());
        let response = json!({ "accessKeyId": id });
        audit.record(Event { response, ..Event::own("CreateKey", json!({ "root": true })) });
    }
    Ok(root_key)
}

/// Who starts a node twice finds its port taken as well, and would not be helped by another one.
async fn check_free(data: &Path) -> Result<(), ServerError> {
    match DataDirectory::check_free(data) {
        Err(DirectoryError::InUse { path, by }) => {
            let serving = async { endpoint(&mut connect(&Target { data: Some(data.to_owned()) }).await?).await };
            // It may be starting still.
            let at = serving.await.map_or_else(|_| String::new(), |(url, _)| format!(", which serves {url}"));
            Err(DirectoryError::InUse { path, by: by + &at }.into())
        }
        checked => Ok(checked?),
    }
}

/// Whatever is told to end the node ends its start, too.
async fn start_node(
    parts: NodeParts,
    opened: &mut OpenedParts,
    network: &TonicNetwork,
    (waiting, audit): (Waiting, Arc<Audit>),
) -> Result<Arc<Node>, ServerError> {
    let mut failure = opened.failure.subscribe();
    let (show, shown) = oneshot::channel();
    let answering = async { waiting.answer(shown.await.ok()?, audit).await.err() };
    let node = tokio::select! {
        biased;
        reason = failed(&mut failure) => Err(ServerError::Stopped(reason)),
        reason = network.outcast() => Err(ServerError::Stopped(reason)),
        node = Node::start(parts, &mut opened.registry, |node| drop(show.send(node.clone()))) => Ok(node?),
        Some(error) = answering => Err(error),
    }?;
    // From here on the wall clock is the cluster's.
    opened.environment = node.environment().clone();
    Ok(node)
}

async fn flush_often(rows: Arc<RocksRows>, failure: Arc<watch::Sender<Option<String>>>) {
    loop {
        tokio::time::sleep(FLUSH_EVERY).await;
        if let Err(error) = flush(&rows).await {
            failure.send_replace(Some(format!("the rows cannot be flushed: {error}")));
            return;
        }
    }
}

async fn flush(rows: &Arc<RocksRows>) -> Result<(), String> {
    let rows = rows.clone();
    match tokio::task::spawn_blocking(move || rows.flush()).await {
        Ok(flushed) => flushed.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

impl Running {
    /// Where its data is, and whether it began there now: who mistakes the folder gets a new node.
    pub fn data(&self) -> String {
        let new = if self.directory.is_new() { " (new)" } else { "" };
        format!("data: {}{new}", show::path(self.directory.path()))
    }

    /// Serves until a signal comes or the node is removed, then stops in order; or until the node must not go on, which is an error.
    async fn until_stopped(self, mut signals: Signals) -> Result<(), ServerError> {
        let mut failure = self.failure.subscribe();
        tokio::select! {
            biased;
            reason = failed(&mut failure) => return Err(ServerError::Stopped(reason)),
            removed = removal(&self.node, &self.network) => {
                removed.map_err(|error| self.rollback_guard.classify(error))?;
                tracing::info!("this node was removed from the cluster; to come back it has to join with an empty directory");
            }
            () = signals.next() => {}
        }
        tracing::info!("stopping");
        signals.exit_at_next();
        tokio::select! {
            biased;
            // What cannot be trusted is not closed with care.
            reason = failed(&mut failure) => Err(ServerError::Stopped(reason)),
            closed = self.close() => closed,
        }
    }

    async fn close(self) -> Result<(), ServerError> {
        self.edge.close().await;
        self.socket.close().await;
        self.functions.close().await;
        for task in &self.background {
            task.abort();
        }
        self.node.close().await;
        self.network.stop(NETWORK_STOP_MAX).await;
        tokio::task::block_in_place(|| self.audit.close());
        flush(&self.rows).await.map_err(ServerError::Stopped)?;
        tracing::info!("stopped");
        Ok(())
    }
}

//! Starts and stops a node process: opens its components in order, and closes them in reverse order.

mod services;

use crate::{
    access_key::{self, RootKey, aws_env_commands},
    allocator, audit, ca_rotation, console,
    discards::DiscardsFile,
    encryption::UnlockedKeys,
    error::ServerError,
    flush::{flush, flush_periodically},
    functions::NodeFunctions,
    incarnations::RollbackGuard,
    listeners::{Listeners, serve},
    membership::{Addresses, MembershipState},
    node_settings::NodeSettings,
    open_files::OpenFiles,
    rebuild, reload, runtimes,
    shutdown::{Signals, failed, removal},
    sockets::{Sockets, accelerator},
    waiting::StartupResponder,
    web::{WebPort, WebServer},
};
use prometheus_client::registry::Registry;
use rustix::{fs::Mode, process::umask};
use serde_json::json;
use services::start_services;
use stator_admin::{
    JoinPolicy, KeyPair, NodeProcess, Socket,
    client::{connect, endpoint},
    socket_path, unrestricted_notice,
};
use stator_audit::{Audit, Event};
use stator_cluster::{Node, NodeDeps, admin::text};
use stator_environment::{Environment, Rows};
use stator_gateway::{Authentication, Tls};
use stator_global_tables_service::Links;
use stator_storage::{DataDirectory, DirectoryError, FileLog, LogMetrics, RocksRows};
use stator_transport::TonicNetwork;
use stator_usage_service::Usage;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
};

/// How long shutdown waits for in-flight calls from other nodes.
pub(crate) const NETWORK_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that has started and is serving requests.
pub struct RunningNode {
    /// The URL on which the node listens for clients.
    pub url: String,
    /// The URL advertised to clients, which may differ from the listen address.
    pub endpoint_url: String,
    /// The URL of the web console, if the node serves it.
    pub console_url: Option<String>,
    pub region: String,
    /// The URL for DAX clients, if the node serves them.
    pub accelerator_url: Option<String>,
    /// The address advertised to other nodes, or `None` for a standalone node.
    pub peer_address: Option<String>,
    pub root_key: RootKey,
    links: Arc<Links>,
    network: Arc<TonicNetwork>,
    listeners: Listeners,
    web: Option<WebServer>,
    functions: NodeFunctions,
    counters: Counters,
    socket: Socket,
    audit: Arc<Audit>,
    rows: Arc<RocksRows>,
    failure: Arc<watch::Sender<Option<String>>>,
    background: Vec<JoinHandle<()>>,
    rollback_guard: RollbackGuard,
    /// Declared last so that it is dropped last: the directory lock must be held until everything else is closed.
    pub directory: DataDirectory,
}

/// The counts in memory that a node saves when it stops.
struct Counters {
    usage: Arc<Usage>,
    discards: Arc<DiscardsFile>,
}

/// The resources that must be opened before the node can start.
struct NodeResources {
    environment: Environment,
    registry: Registry,
    directory: DataDirectory,
    failure: Arc<watch::Sender<Option<String>>>,
    log: Arc<FileLog>,
    log_metrics: LogMetrics,
    rows: Arc<RocksRows>,
}

impl NodeResources {
    fn open(
        node_settings: &NodeSettings,
        directory: DataDirectory,
        environment: Environment,
    ) -> Result<NodeResources, ServerError> {
        node_settings.stores.create_folders();
        let mut registry = Registry::default();
        let failure = Arc::new(watch::Sender::new(None));
        let log_metrics = LogMetrics::new(&mut registry);
        let memory_bytes = node_settings.memory_budget().storage;
        let storage = stator_storage::Settings { memory_bytes, ..node_settings.storage.clone() };
        let (log, rows) = rebuild::open_storage(&directory, &storage, log_metrics.clone())?;
        let log_failure = failure.clone();
        log.on_failure(Box::new(move |error| {
            log_failure.send_replace(Some(format!("cannot write the Raft log: {error}")));
        }));
        rows.register(&mut registry);
        node_settings.stores.data_disk.set(directory.path(), rows.space().clone());
        Ok(NodeResources { environment, registry, directory, failure, log, log_metrics, rows })
    }

    fn process(&self, node_settings: &NodeSettings) -> NodeProcess {
        let (memory_bytes_max, started) = (node_settings.memory_budget().total(), self.environment.clock.elapsed());
        NodeProcess { rows: self.rows.clone(), memory_bytes_max, is_tls: node_settings.clients.tls.is_some(), started }
    }

    fn node_deps(
        &self,
        node_settings: &NodeSettings,
        membership: &MembershipState,
        addresses: Addresses,
        network: &Arc<TonicNetwork>,
    ) -> Result<NodeDeps, ServerError> {
        let settings = node_settings.all_settings();
        Ok(NodeDeps {
            node: membership.member.node(),
            start: membership.node_start(addresses, node_settings),
            bootstrap_identity: membership.bootstrap_identity()?,
            contacts: membership.member.contacts().map(|(node, _)| node).collect(),
            environment: self.environment.clone(),
            network: network.clone(),
            regions: network.clone(),
            rows: self.rows.clone(),
            log: self.log.clone(),
            settings: settings.cluster.clone(),
            replica_settings: settings.replica.clone(),
            consensus_settings: settings.consensus.clone(),
            failure: self.failure.clone(),
        })
    }
}

/// Runs a node until a signal stops it, which may happen during startup. Calls `on_started` once the node is serving.
pub async fn run(mut node_settings: NodeSettings, on_started: impl FnOnce(&RunningNode)) -> Result<(), ServerError> {
    allocator::configure(node_settings.memory.0);
    // Make all files private to this user, including those that libraries create.
    umask(Mode::RWXG | Mode::RWXO);
    let mut signals = Signals::listen()?;
    let tls = node_settings.clients.tls.as_ref().map(Tls::load).transpose()?;
    let web_tls = node_settings.clients.web.load_tls()?;
    node_settings.clients.web.user_pools.load()?;
    // `stator dev` is a foreground tool, and ends with its terminal.
    if node_settings.peers.is_some() {
        signals = signals.without_hangup();
        reload::on_hangup(tls.iter().chain(&web_tls).cloned().collect())?;
    }
    let running = tokio::select! {
        biased;
        // Abandoning startup is safe, because the next start recovers as it would after a crash.
        () = signals.next() => return Ok(()),
        running = start(node_settings, [tls, web_tls]) => running.map_err(rebuild::classify)?,
    };
    on_started(&running);
    running.until_stopped(signals).await
}

/// Starts a node and returns once it is serving requests.
async fn start(mut node_settings: NodeSettings, [tls, web_tls]: [Option<Tls>; 2]) -> Result<RunningNode, ServerError> {
    let mut files = OpenFiles::raise_limit(node_settings.storage.table_files_max);
    files.limit_storage_and_functions(&mut node_settings);
    let (admin_path, mut sockets, directory) = open_directory(&mut node_settings).await?;
    let web = WebPort::take(&mut sockets, &mut files, &node_settings, web_tls)?;
    let environment = runtimes::node_environment();
    let addresses = sockets.addresses(&node_settings)?;
    let (accelerator, accelerator_url) = accelerator(sockets.accelerator.take(), &node_settings, &addresses).await?;
    let mut membership = MembershipState::establish(&node_settings, &directory, &addresses, &environment).await?;
    let mut opened = NodeResources::open(&node_settings, directory, environment)?;
    let (client_address, is_tls, region) = (sockets.client_address()?, tls.is_some(), membership.member.region.clone());
    let peer_address = node_settings.peers.is_some().then(|| addresses.peer.clone());
    let (network, rollback_guard) = membership.network(&node_settings, &opened.environment, &mut opened.registry)?;
    let mut gateway = node_settings.gateway(web.as_ref().map(WebPort::port));
    files.limit_connections(&mut gateway);
    let waiting = StartupResponder::new(&node_settings, (&sockets, &tls), &gateway, &membership.member)?;
    let audit = audit::open(&node_settings, &membership.member, &opened.environment, &mut opened.registry)?;
    let join_policy = Arc::new(JoinPolicy::new(audit.clone()));
    if let Some(listener) = sockets.peers {
        // Listen before starting the node: after a full cluster restart, no node starts until a majority is connected.
        network.listen(listener, join_policy.clone());
    }
    let url_of = |address: &str| format!("{}://{address}", if is_tls { "https" } else { "http" });
    let (url, endpoint_url) = (url_of(&client_address.to_string()), url_of(&addresses.client));
    let deps = opened.node_deps(&node_settings, &membership, addresses, &network)?;
    let starting = start_node(deps, &mut opened, &network, (waiting, audit.clone()));
    let node = rollback_guard.admit(&node_settings.seeds(), starting).await?;
    membership.mark_joined()?;
    let discards = DiscardsFile::start(&node, &node_settings.data, &node_settings.storage.encryption);
    node.run("ca rotation", ca_rotation::run(node.clone(), network.clone(), membership.credentials.clone()));
    let links = Links::start(&node, network.clone(), &mut opened.registry);
    let objects = node_settings.stores.start_object_store(&node, node_settings.time_scale(), &mut opened.registry);
    join_policy.enable(links.clone(), objects.clone());
    let root_key = root_key(&mut node_settings, &node, &audit, &endpoint_url, &region).await?;
    let mut background = vec![tokio::spawn(membership.follow(node.clone(), network.clone()))];
    background.push(tokio::spawn(flush_periodically(opened.rows.clone(), opened.failure.clone())));
    background.push(tokio::spawn(allocator::trim_periodically(&node_settings.memory_budget(), &mut opened.registry)));
    background.extend(sockets.discovery_link.map(|link| tokio::spawn(link.refresh_periodically())));
    let (plain, plain_address) = Sockets::plain_listener(is_tls, client_address).await?;
    let endpoints = (plain_address, &gateway.public_endpoint);
    let (administration, functions, workflows) =
        start_services(&node_settings, &mut opened, &links, &network, &audit, objects, endpoints)?;
    let socket = Socket::serve(admin_path, administration.clone())?;
    let gateway = (gateway, &node_settings, console::handler(&node_settings.clients, &region));
    let others = (plain, sockets.operators, accelerator);
    let backends = (&functions, &workflows, network.clone());
    let listeners = serve(gateway, (sockets.clients, tls), others, &administration, backends, opened.registry);
    Ok(RunningNode {
        web: web.map(|web| web.serve(&node_settings, &administration, &listeners, &functions, plain_address)),
        url,
        console_url: console::url(&node_settings.clients, &endpoint_url),
        endpoint_url,
        region,
        accelerator_url,
        peer_address,
        root_key,
        links,
        network,
        listeners,
        functions,
        counters: Counters { usage: administration.usage.clone(), discards },
        socket,
        audit,
        rows: opened.rows,
        failure: opened.failure,
        background,
        rollback_guard,
        directory: opened.directory,
    })
}

/// Binds the ports, opens the data directory and puts its keys into `node_settings`. Also returns the path of the admin
/// socket. Writes nothing before the last step, so that a path that is too long, a wrong master key or a port in use
/// leaves no files behind.
pub(crate) async fn open_directory(
    node_settings: &mut NodeSettings,
) -> Result<(PathBuf, Sockets, DataDirectory), ServerError> {
    let admin_path = socket_path(&node_settings.data)?;
    check_free(&node_settings.data).await?;
    let keys = UnlockedKeys::obtain(&node_settings.data, &node_settings.encryption).await?;
    let sockets = Sockets::bind(node_settings)?;
    let directory = DataDirectory::open(&node_settings.data)?;
    node_settings.storage.encryption = keys.commit(&directory)?;
    Ok((admin_path, sockets, directory))
}

/// Creates the cluster's root access key if it needs one, and records changes of root keys in the audit log.
async fn root_key(
    node_settings: &mut NodeSettings,
    node: &Node,
    audit: &Audit,
    endpoint_url: &str,
    region: &str,
) -> Result<RootKey, ServerError> {
    if node_settings.clients.authentication == Authentication::Anyone {
        access_key::mark_root_pending(node, &node_settings.data)?;
        return Ok(RootKey::NotNeeded);
    }
    let shell = |key: &KeyPair| aws_env_commands(endpoint_url, region, &key.id, &key.secret.0);
    let (random, given) = (&*node.environment().random, node_settings.clients.root_key.take());
    let root_ids = || -> BTreeSet<String> {
        node.catalog().access_keys().iter().filter(|key| key.is_root).map(|key| key.id.clone()).collect()
    };
    let before = root_ids();
    let root_key = if node_settings.peers.is_none() {
        RootKey::Generated(access_key::ensure_development_root(node, random).await?)
    } else {
        let storage = (node_settings.data.as_path(), &node_settings.storage.encryption);
        let root_key = access_key::ensure_root(node, random, given, storage, shell).await?;
        // Delete these keys last, so that a crash cannot leave the cluster without a root key.
        access_key::delete_development_roots(node).await?;
        access_key::clear_root_pending(&node_settings.data)?;
        root_key
    };
    let after = root_ids();
    for id in after.difference(&before) {
        let response = json!({ "accessKeyId": id });
        audit.record(Event { response, ..Event::internal("CreateKey", json!({ "root": true })) });
    }
    for id in before.difference(&after) {
        audit.record(Event::internal("DeleteKey", json!({ "accessKeyId": id })));
    }
    Ok(root_key)
}

/// Fails if another process is using the data directory. This runs before ports are bound, because "port in use" would
/// mislead a user who started the same node twice.
async fn check_free(data: &Path) -> Result<(), ServerError> {
    match DataDirectory::check_free(data) {
        Err(DirectoryError::InUse { path, by }) => {
            let serving = async { endpoint(&mut connect(data).await?).await };
            // The other process may still be starting, in which case its URL is unknown.
            let at = serving.await.map_or_else(|_| String::new(), |(url, _)| format!(", which serves {url}"));
            Err(DirectoryError::InUse { path, by: by + &at }.into())
        }
        checked => Ok(checked?),
    }
}

/// Starts the `Node`. A fatal error that would stop a running node also aborts the startup.
async fn start_node(
    deps: NodeDeps,
    opened: &mut NodeResources,
    network: &TonicNetwork,
    (waiting, audit): (StartupResponder, Arc<Audit>),
) -> Result<Arc<Node>, ServerError> {
    let mut failure = opened.failure.subscribe();
    let (node_sender, node_receiver) = oneshot::channel();
    let answering = async { waiting.serve(node_receiver.await.ok()?, audit).await.err() };
    let node = tokio::select! {
        biased;
        reason = failed(&mut failure) => Err(ServerError::Stopped(reason)),
        reason = network.wait_for_fatal_refusal() => Err(ServerError::Stopped(reason)),
        node = Node::start(deps, &mut opened.registry, |node| drop(node_sender.send(node.clone()))) => Ok(node?),
        Some(error) = answering => Err(error),
    }?;
    // From here on, use the node's `Environment` (clock and other system access), whose wall clock follows the
    // cluster's time.
    opened.environment = node.environment().clone();
    Ok(node)
}

impl RunningNode {
    /// Returns the startup line that names the data directory. A new directory is marked, because a mistyped path
    /// silently creates a new node.
    pub fn data(&self) -> String {
        let new = if self.directory.is_new() { " (new)" } else { "" };
        format!("data: {}{new}", text::path(self.directory.path()))
    }

    /// Returns the URL on which the node listens for requests to APIs and function URLs, if it does.
    pub fn web_url(&self) -> Option<&str> {
        self.web.as_ref().map(|web| web.url.as_str())
    }

    /// Returns a line about the keys and functions that no policy restricts, if there are any.
    pub fn unrestricted_notice(&self) -> Option<String> {
        unrestricted_notice(&self.links.node().catalog())
    }

    /// Serves until a signal arrives or the node is removed from the cluster, then shuts down gracefully. Returns an
    /// error at once on a fatal failure.
    async fn until_stopped(self, mut signals: Signals) -> Result<(), ServerError> {
        let mut failure = self.failure.subscribe();
        tokio::select! {
            biased;
            reason = failed(&mut failure) => return Err(rebuild::classify(ServerError::Stopped(reason))),
            removed = removal(self.links.node(), &self.network) => {
                removed.map_err(|error| self.rollback_guard.classify(error))?;
                tracing::info!("this node was removed from the cluster; to rejoin, start it with an empty data \
                     directory");
            }
            () = signals.next() => {}
        }
        tracing::info!("stopping");
        signals.exit_at_next();
        tokio::select! {
            biased;
            // After a fatal failure the node's state cannot be trusted, so skip the graceful shutdown.
            reason = failed(&mut failure) => Err(ServerError::Stopped(reason)),
            closed = self.close() => closed,
        }
    }

    async fn close(mut self) -> Result<(), ServerError> {
        // Drain public requests first, because their functions still call the API port.
        if let Some(web) = &mut self.web {
            web.close().await;
        }
        self.listeners.close().await;
        self.socket.close().await;
        self.functions.close().await;
        self.counters.usage.close().await;
        for task in &self.background {
            task.abort();
        }
        if let Some(tables) = self.links.strong_tables() {
            tables.close().await;
        }
        self.links.node().close().await;
        self.network.stop(NETWORK_STOP_TIMEOUT).await;
        tokio::task::block_in_place(|| self.counters.discards.save());
        tokio::task::block_in_place(|| self.audit.close());
        flush(&self.rows, RocksRows::flush).await.map_err(ServerError::Stopped)?;
        tracing::info!("stopped");
        Ok(())
    }
}

//! A cluster node. Starts the node's components in order, and stops them in reverse order.

use crate::{
    accelerators::Accelerators,
    capacity_grants::CapacityRequester,
    catalog::{CatalogClient, CatalogWatcher},
    clock::ClusterClock,
    disk::Disk,
    error::{ChangeError, ClusterError},
    forward::ForwardHandler,
    heartbeat::Heartbeats,
    host::Host,
    impairments::Impairments,
    leftovers::remove_leftovers,
    members::transfer_leadership_to_any,
    metrics::Metrics,
    progress::Progress,
    reporting::CatalogHandler,
    router::Router,
    settings::Settings,
    watchdog::Watchdog,
};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::{CatalogRefusal, Change, ClusterIdentity, FIRST_NODE, FIRST_REPLICA, NodeInfo};
use stator_consensus::{Activity, Failure, Groups};
use stator_environment::{Environment, Network, RaftLog, Regions, Rows, Service, Task};
use stator_item::{NodeId, PartitionId};
use stator_replica::{DiskReads, Meters, RegionClocks};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// Timeout for bootstrapping a new cluster.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which a starting node logs that it is still waiting for the cluster to accept it.
const START_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The dependencies and settings needed to start a `Node`.
pub struct NodeDeps {
    pub node: NodeId,
    /// The information about this node that is registered in the catalog at startup.
    pub start: NodeInfo,
    /// The identity of the cluster to bootstrap. Set only at the first start of the first node.
    pub bootstrap_identity: Option<ClusterIdentity>,
    /// Nodes to contact while this node has no copy of the catalog. The network must already know their addresses.
    pub contacts: Vec<NodeId>,
    /// The environment with the machine's own clock. Other components use [`Node::environment`], whose wall clock
    /// follows the median of the nodes' clocks.
    pub environment: Environment,
    pub network: Arc<dyn Network>,
    /// The connections to the linked clusters (other regions).
    pub regions: Arc<dyn Regions>,
    pub rows: Arc<dyn Rows>,
    pub log: Arc<dyn RaftLog>,
    pub settings: Settings,
    pub replica_settings: stator_replica::Settings,
    pub consensus_settings: stator_consensus::Settings,
    /// Receives the reason when the process must stop because its disk can no longer be trusted.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

/// A running node of the cluster, with its catalog copy, command router and local replicas.
pub struct Node {
    pub(crate) client: Arc<CatalogClient>,
    pub(crate) host: Arc<Host>,
    pub(crate) router: Arc<Router>,
    pub(crate) heartbeats: Arc<Heartbeats>,
    pub(crate) disk: Arc<Disk>,
    pub accelerators: Arc<Accelerators>,
    pub impairments: Arc<Impairments>,
    pub region_clocks: Arc<RegionClocks>,
    /// The unfinished background work for which this node is responsible.
    pub progress: Progress,
    pub(crate) regions: Arc<dyn Regions>,
    tasks: Mutex<Vec<Task>>,
}

/// Returns the newest catalog revision that another node has reported in a heartbeat response, or 0 if none has.
pub fn newest_reported_revision(node: &Node) -> u64 {
    node.client.copy.newest_reported()
}

/// Returns the time since `peer` last sent a heartbeat to this node or responded to one, or `None` if it is no peer.
///
/// Unlike [`Node::last_seen_ago`], this stays low if `peer` can call this node but cannot be called. A long silence
/// therefore proves that `peer` has not heard from this node either.
pub fn peer_silence(node: &Node, peer: NodeId) -> Option<Duration> {
    let (responded_ago, now) = (*node.last_seen_ago().get(&peer)?, node.client.environment.clock.elapsed());
    let sent_ago = node.host.received_heartbeats.read().get(&peer).map(|at| now.saturating_sub(*at));
    Some(sent_ago.map_or(responded_ago, |sent_ago| sent_ago.min(responded_ago)))
}

impl Node {
    /// Starts a node, and returns once the cluster has registered the start in the catalog. Replicas open afterwards.
    /// Registration blocks while the catalog's Raft group has no majority, so the callback receives the node before
    /// that wait.
    pub async fn start(
        deps: NodeDeps,
        registry: &mut Registry,
        before_wait: impl FnOnce(&Arc<Node>),
    ) -> Result<Arc<Node>, ClusterError> {
        let NodeDeps { node, start, bootstrap_identity, contacts, environment, network, rows, log, settings, .. } =
            deps;
        let (failure, regions) = (deps.failure, deps.regions);
        let clock = ClusterClock::new(environment.clock);
        let environment = Environment { clock: clock.clone(), ..environment };
        registry.register_collector(Box::new(environment.discards.clone()));
        let metrics = Arc::new(Metrics::new(registry));
        let groups =
            Groups::new(deps.consensus_settings, node, environment.clone(), network.clone(), log.clone(), registry);
        environment.tasks.spawn("failure", Box::pin(propagate_failure(groups.failure(), failure.clone())));
        let client = Arc::new(CatalogClient::new(node, environment.clone(), network.clone(), contacts));
        let replica_metrics = Arc::new(stator_replica::Metrics::new(registry));
        let replica_deps = stator_replica::ReplicaDeps {
            groups: groups.clone(),
            rows: rows.clone(),
            environment: environment.clone(),
            meters: Meters::new(deps.replica_settings.throttling, replica_metrics.clone()),
            rounds: Arc::default(),
            compaction_lock: Arc::default(),
            effects_memory: Arc::default(),
            disk_reads: DiskReads::default(),
            vector_pools: stator_replica::VectorPools::new(deps.replica_settings.vector_codes_bytes_max),
            claims: Arc::default(),
            stream_archive: Arc::default(),
            measure_messages: Arc::default(),
            region_clocks: Arc::default(),
            settings: deps.replica_settings,
            metrics: replica_metrics,
            failure: failure.clone(),
        };
        let host = Host::new(replica_deps, log.clone(), client.clone(), clock, settings)?;
        let router = Arc::new(Router::new(host.clone(), metrics.clone()));
        network.serve(Service::Catalog, Arc::new(CatalogHandler { client: client.clone(), host: host.clone() }));
        network.serve(Service::Forward, Arc::new(ForwardHandler::new(host.clone())));
        let last_removal = host.last_removal.clone();
        let watcher = CatalogWatcher { client: client.clone(), groups, rows, log, last_removal, failure };
        watcher.start().await?;
        let heartbeats = Arc::new(Heartbeats::new(host.clone(), metrics));
        let node = Arc::new(Node {
            accelerators: host.accelerators.clone(),
            impairments: host.impairments.clone(),
            region_clocks: host.deps.region_clocks.clone(),
            progress: Progress::default(),
            disk: Disk::new(host.clone(), heartbeats.clone(), registry)?,
            client,
            host,
            router,
            heartbeats,
            regions,
            tasks: Mutex::default(),
        });
        node.spawn_all(watcher);
        node.run("stream quota", crate::stream_quota::Monitor::new(node.host.clone(), registry).run());
        before_wait(&node);
        node.register_start(start, bootstrap_identity).await?;
        node.heartbeats.compare_clocks().await;
        Ok(node)
    }

    fn spawn_all(&self, watcher: CatalogWatcher) {
        self.run("catalog", watcher.run(self.router.metrics.clone()));
        self.run("addresses", introduce_all(self.client.clone()));
        self.run("replicas", self.host.clone().run());
        self.run("leftovers", remove_leftovers(self.host.clone()));
        self.run("heartbeats", self.heartbeats.clone().run());
        let (host, heartbeats, metrics) = (self.host.clone(), self.heartbeats.clone(), self.router.metrics.clone());
        self.run("watchdog", Watchdog { host, heartbeats, metrics }.run());
        self.run("disk", self.disk.clone().run());
        self.run("capacity grants", CapacityRequester { router: self.router.clone() }.run());
    }

    /// Spawns a background task that is stopped when the node closes.
    pub fn run(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let task = self.client.environment.tasks.spawn(name, Box::pin(work));
        self.tasks.lock().push(task);
    }

    /// Bootstraps a new cluster, or registers this start of the node in the existing cluster's catalog.
    async fn register_start(
        &self,
        start: NodeInfo,
        bootstrap_identity: Option<ClusterIdentity>,
    ) -> Result<(), ClusterError> {
        let deadline = self.deadline(BOOTSTRAP_TIMEOUT);
        if let Some(identity) = bootstrap_identity
            && self.client.node == FIRST_NODE
        {
            if let Some(replica) = self.client.replica() {
                replica.group.initialize(&[(FIRST_REPLICA, FIRST_NODE)], BOOTSTRAP_TIMEOUT).await?;
            }
            match self.client.change(Change::InitCluster { identity, node: start.clone() }, deadline).await {
                Ok(_) => return Ok(()),
                // An earlier start bootstrapped the cluster, but crashed before it recorded that locally.
                Err(ChangeError::Refused(CatalogRefusal::AlreadyInitialised)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Retry without a deadline, because the other nodes may start much later.
        loop {
            let change = Change::UpdateNode { id: self.client.node, node: start.clone() };
            match self.client.change(change, self.deadline(START_LOG_INTERVAL)).await {
                Ok(_) => return Ok(()),
                Err(ChangeError::DeadlinePassed) => {
                    tracing::warn!(
                        "the catalog has no leader: more than half of the nodes that hold it must be up; waiting"
                    );
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Shuts the node down gracefully: transfers its leaderships, then closes its replicas. Pending commands get a
    /// retryable error.
    pub async fn close(&self) {
        for task in self.tasks.lock().drain(..) {
            task.stop();
        }
        let alive = self.heartbeats.alive();
        let catalog = self.client.replica().map(|replica| replica.group);
        // Skip quiescent groups, because waking thousands of them would take too long. They elect a new leader when a
        // client needs them.
        let mut led = self.host.led_groups();
        led.retain(|group| group.activity() == Activity::Active || group.partition() == PartitionId::CATALOG);
        futures::future::join_all(led.into_iter().map(|group| transfer_leadership_to_any(group, &alive))).await;
        self.host.close().await;
        if let Some(group) = catalog {
            group.close().await;
        }
    }
}

/// Signals that the node must stop when any local replica fails.
async fn propagate_failure(mut died: watch::Receiver<Option<Failure>>, failure: Arc<watch::Sender<Option<String>>>) {
    // A channel error only means that the Raft groups were dropped because the node is closing.
    if let Ok(died) = died.wait_for(Option::is_some).await
        && let Some(Failure { replica, reason }) = died.as_ref()
    {
        failure.send_replace(Some(format!("replica {replica} has failed: {reason}")));
    }
}

/// Passes the addresses of all other nodes to the network layer whenever the catalog changes.
async fn introduce_all(client: Arc<CatalogClient>) {
    let mut changes = client.copy.subscribe();
    loop {
        for node in client.copy.catalog().joined_nodes().filter(|node| node.id != client.node) {
            client.network.register_peer(node.id, &node.info.peer_address);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;

//! A node in its cluster: starts its parts in order, and stops them in the reverse order.

use crate::{
    accelerators::Accelerators,
    catalog::{CatalogClient, Copy, Watching},
    clock::ClusterClock,
    error::{ChangeError, ClusterError},
    forward::{ForwardHandler, Forwarder},
    heartbeat::Heartbeats,
    host::Host,
    impairments::Impairments,
    leftovers::remove_leftovers,
    lending::Lending,
    members::hand_over_to_any,
    metrics::Metrics,
    progress::Progress,
    reporting::CatalogHandler,
    router::Router,
    settings::Settings,
    watchdog::Watchdog,
};
use parking_lot::{Mutex, RwLock};
use prometheus_client::registry::Registry;
use stator_catalog::{CatalogRefusal, Change, ClusterIdentity, FIRST_NODE, FIRST_REPLICA, NodeInfo};
use stator_consensus::{Activity, Failure, Groups};
use stator_environment::{Environment, Network, RaftLog, Regions, Rows, Service, Task};
use stator_item::{NodeId, PartitionId};
use stator_replica::{Meters, RegionClocks};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// How long making a new cluster may take.
const BEGIN_MAX: Duration = Duration::from_secs(60);
/// How often a node logs that it still waits for its cluster to accept its start.
const BEGIN_TELL_EVERY: Duration = Duration::from_secs(10);

/// The parts that a node is given.
pub struct NodeParts {
    pub node: NodeId,
    /// What the node tells the cluster about this start.
    pub start: NodeInfo,
    /// The identity of the new cluster, at the first start of its first node.
    pub founder: Option<ClusterIdentity>,
    /// Nodes to ask while the catalog is not known here. The network knows their addresses.
    pub contacts: Vec<NodeId>,
    /// The machine's. Whatever works with the node takes [`Node::environment`] instead, whose wall clock is the cluster's.
    pub environment: Environment,
    pub network: Arc<dyn Network>,
    /// The way to linked clusters.
    pub regions: Arc<dyn Regions>,
    pub rows: Arc<dyn Rows>,
    pub log: Arc<dyn RaftLog>,
    pub settings: Settings,
    pub replica_settings: stator_replica::Settings,
    pub consensus_settings: stator_consensus::Settings,
    /// Set to the reason when the process must stop, as its disk cannot be trusted any more.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

/// A running node. The methods for the rest of the program are in `access.rs` and `questions.rs`.
pub struct Node {
    pub(crate) client: Arc<CatalogClient>,
    pub(crate) host: Arc<Host>,
    pub(crate) router: Arc<Router>,
    pub(crate) heartbeats: Arc<Heartbeats>,
    pub accelerators: Arc<Accelerators>,
    pub impairments: Arc<Impairments>,
    pub region_clocks: Arc<RegionClocks>,
    /// The unfinished background work for which this node is responsible.
    pub progress: Progress,
    pub(crate) regions: Arc<dyn Regions>,
    tasks: Mutex<Vec<Task>>,
}

impl Node {
    /// Starts a node. Returns when its cluster has accepted this start; replicas open after that. `waits` is shown the node before, as
    /// that takes for as long as there is no majority.
    pub async fn start(
        parts: NodeParts,
        registry: &mut Registry,
        waits: impl FnOnce(&Arc<Node>),
    ) -> Result<Arc<Node>, ClusterError> {
        let NodeParts { node, start, founder, contacts, environment, network, rows, log, settings, .. } = parts;
        let (failure, regions) = (parts.failure, parts.regions);
        let clock = ClusterClock::new(environment.clock);
        let environment = Environment { clock: clock.clone(), ..environment };
        let metrics = Arc::new(Metrics::new(registry));
        let groups =
            Groups::new(parts.consensus_settings, node, environment.clone(), network.clone(), log.clone(), registry);
        environment.tasks.spawn("failure", Box::pin(tell_failure(groups.failure(), failure.clone())));
        let client = Arc::new(CatalogClient {
            node,
            environment: environment.clone(),
            network: network.clone(),
            copy: Copy::new(),
            replica: RwLock::new(None),
            contacts,
        });
        let replica_metrics = Arc::new(stator_replica::Metrics::new(registry));
        let replica_parts = stator_replica::Parts {
            groups: groups.clone(),
            rows: rows.clone(),
            environment: environment.clone(),
            meters: Meters::new(parts.replica_settings.throttling, replica_metrics.clone()),
            flushes: Arc::default(),
            request_tokens: Arc::default(),
            effects_memory: Arc::default(),
            region_clocks: Arc::default(),
            settings: parts.replica_settings,
            metrics: replica_metrics,
            failure: failure.clone(),
        };
        let host = Host::new(replica_parts, log.clone(), client.clone(), clock, settings)?;
        let router = Arc::new(Router {
            host: host.clone(),
            client: client.clone(),
            metrics: metrics.clone(),
            leaders: RwLock::new(BTreeMap::new()),
            births: Default::default(),
            forwarder: Forwarder::new(client.network.clone(), client.environment.clone()),
        });
        network.serve(Service::Catalog, Arc::new(CatalogHandler { client: client.clone(), host: host.clone() }));
        network.serve(Service::Forward, Arc::new(ForwardHandler::new(host.clone())));
        let last_removal = host.last_removal.clone();
        let watching = Watching { client: client.clone(), groups, rows, log, last_removal, failure };
        watching.begin().await?;
        let heartbeats = Arc::new(Heartbeats::new(host.clone(), metrics));
        let node = Arc::new(Node {
            accelerators: host.accelerators.clone(),
            impairments: host.impairments.clone(),
            region_clocks: host.parts.region_clocks.clone(),
            progress: Progress::default(),
            client,
            host,
            router,
            heartbeats,
            regions,
            tasks: Mutex::default(),
        });
        node.spawn_all(watching);
        waits(&node);
        node.begin(start, founder).await?;
        node.heartbeats.compare_clocks().await;
        Ok(node)
    }

    fn spawn_all(&self, watching: Watching) {
        self.run("catalog", watching.run());
        self.run("addresses", introduce_all(self.client.clone()));
        self.run("replicas", self.host.clone().run());
        self.run("leftovers", remove_leftovers(self.host.clone()));
        self.run("heartbeats", self.heartbeats.clone().run());
        let (host, heartbeats, metrics) = (self.host.clone(), self.heartbeats.clone(), self.router.metrics.clone());
        self.run("watchdog", Watchdog { host, heartbeats, metrics }.run());
        self.run("lending", Lending { router: self.router.clone() }.run());
    }

    /// Spawns a task that ends with the node.
    pub fn run(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let task = self.client.environment.tasks.spawn(name, Box::pin(work));
        self.tasks.lock().push(task);
    }

    /// Makes the cluster, or tells the existing one about this start.
    async fn begin(&self, start: NodeInfo, founder: Option<ClusterIdentity>) -> Result<(), ClusterError> {
        let deadline = self.deadline(BEGIN_MAX);
        if let Some(identity) = founder
            && self.client.node == FIRST_NODE
        {
            if let Some(replica) = self.client.replica() {
                replica.group.initialize(&[(FIRST_REPLICA, FIRST_NODE)], BEGIN_MAX).await?;
            }
            match self.client.change(Change::InitCluster { identity, node: start.clone() }, deadline).await {
                Ok(_) => return Ok(()),
                // An earlier start made the cluster, and crashed before it stored that.
                Err(ChangeError::Refused(CatalogRefusal::AlreadyInitialised)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Without a deadline, as the other nodes may start much later.
        loop {
            let change = Change::UpdateNode { id: self.client.node, node: start.clone() };
            match self.client.change(change, self.deadline(BEGIN_TELL_EVERY)).await {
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

    /// Stops in order: transfers leaderships, then closes the replicas. Waiting commands are answered "try again".
    pub async fn close(&self) {
        for task in self.tasks.lock().drain(..) {
            task.stop();
        }
        let alive = self.heartbeats.alive();
        let catalog = self.client.replica().map(|replica| replica.group);
        // Quiescent groups are left out: waking thousands of them would take too long. They elect a leader when a client needs them.
        let mut led = self.host.led_groups();
        led.retain(|group| group.activity() == Activity::Active || group.partition() == PartitionId::CATALOG);
        futures::future::join_all(led.into_iter().map(|group| hand_over_to_any(group, &alive))).await;
        self.host.close().await;
        if let Some(group) = catalog {
            group.close().await;
        }
    }
}

/// A replica whose Raft core died ends the node.
async fn tell_failure(mut died: watch::Receiver<Option<Failure>>, failure: Arc<watch::Sender<Option<String>>>) {
    // An error says only that the groups are gone: the node is closing.
    if let Ok(died) = died.wait_for(Option::is_some).await
        && let Some(Failure { replica, reason }) = died.as_ref()
    {
        failure.send_replace(Some(format!("replica {replica} cannot go on: {reason}")));
    }
}

/// Tells the network the addresses of all nodes, whenever the catalog changes.
async fn introduce_all(client: Arc<CatalogClient>) {
    let mut changes = client.copy.subscribe();
    loop {
        for node in client.copy.catalog().joined_nodes().filter(|node| node.id != client.node) {
            client.network.introduce(node.id, &node.info.peer_address);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;

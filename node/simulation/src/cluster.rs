//! A cluster of simulated nodes, which run Stator's production code on a simulated network and simulated disks.

mod fault_rules;
mod identity;
pub mod rebuild;
pub mod shared;
mod start;

pub(crate) use start::gateway_of;

use crate::{
    clock::SimulatedClock,
    disk::{CrashKind, Disk},
    links::RegionLinks,
    network::{NetworkConditions, SimulatedNetwork},
    regions::region_site,
    stores::Stores,
    tasks::Incarnation,
    world::World,
};
use identity::identity;
use parking_lot::Mutex;
use prometheus_client::{encoding::text, registry::Registry};
use shared::{Host, SharedDisks};
use stator_assembly::AllSettings;
use stator_catalog::{Catalog, Change, FIRST_NODE, NodeState, Outcome};
use stator_cluster::{Node, NodeDeps};
use stator_dynamodb_service::handler::DynamoDbEndpoint;
use stator_environment::{DiskError, Environment};
use stator_faults_service::admin::FaultCalls;
use stator_global_tables_service::{Links, strong::StrongTables};
use stator_item::{NodeId, RegionId};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::{oneshot, watch};

/// Time that a node works on a request before it times out.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(4);

/// A simulated machine, with the state that survives process restarts.
struct Machine {
    disk: Disk,
    shared: Arc<SharedDisks>,
    clock: Arc<SimulatedClock>,
    directory: u128,
    starts: u64,
    process: Option<Process>,
}

/// A node process running on a simulated machine.
#[derive(Clone)]
struct Process {
    life: Arc<Incarnation>,
    environment: Environment,
    /// Set once the node has started.
    node: Arc<Mutex<Option<RunningNode>>>,
}

#[derive(Clone)]
struct RunningNode {
    node: Arc<Node>,
    links: Arc<Links>,
    gateway: DynamoDbEndpoint,
    job_metrics: Arc<Registry>,
    fault_calls: Option<FaultCalls>,
}

/// A cluster's region, and its network links to other regions.
#[derive(Clone)]
pub struct Site {
    pub cluster_id: u128,
    pub region: &'static str,
    pub links: Arc<RegionLinks>,
}

impl Site {
    pub fn region_id(&self) -> RegionId {
        RegionId::of_cluster(self.cluster_id)
    }
}

pub struct Cluster {
    pub world: Arc<World>,
    pub network: Arc<SimulatedNetwork>,
    pub site: Site,
    pub stores: Arc<Stores>,
    settings: AllSettings,
    /// Maximum time that rows stay in memory before they are flushed.
    flush_max: Duration,
    /// Whether the removal of any node has been requested.
    removes: AtomicBool,
    /// Whether a join is in progress or was interrupted, so that the catalog may list a node that has no simulated
    /// machine.
    is_admitting: AtomicBool,
    machines: Mutex<BTreeMap<NodeId, Machine>>,
}

impl Cluster {
    pub fn new(world: Arc<World>, network: Arc<SimulatedNetwork>, settings: AllSettings) -> Arc<Cluster> {
        Cluster::with_flushes(world, network, settings, Duration::from_secs(5))
    }

    /// Creates a cluster whose network has no message loss or latency spikes. The caller injects any faults.
    pub fn reliable(seed: u64, settings: AllSettings) -> Arc<Cluster> {
        let world = World::new(seed, false);
        let conditions = NetworkConditions { loss_per_mille: 0, has_stragglers: false, ..NetworkConditions::default() };
        Cluster::new(world.clone(), SimulatedNetwork::new(world, conditions), settings)
    }

    /// Creates a cluster whose nodes flush rows to disk after at most `flush_max`.
    pub fn with_flushes(
        world: Arc<World>,
        network: Arc<SimulatedNetwork>,
        settings: AllSettings,
        flush_max: Duration,
    ) -> Arc<Cluster> {
        let site = region_site(0, &RegionLinks::new(world.clone()));
        Cluster::at_site(site, world, network, settings, flush_max)
    }

    /// Creates a cluster that is one region of a multi-region simulation.
    pub fn at_site(
        site: Site,
        world: Arc<World>,
        network: Arc<SimulatedNetwork>,
        settings: AllSettings,
        flush_max: Duration,
    ) -> Arc<Cluster> {
        let (removes, is_admitting, machines) = Default::default();
        let stores = Stores::new(world.clone());
        let settings = crate::regions::anti_entropy::with_frequent_passes(settings);
        Arc::new(Cluster { world, network, site, stores, settings, flush_max, removes, is_admitting, machines })
    }

    /// Adds a machine whose clock runs at `rate`, and starts a node on it. The first node bootstraps the cluster, and
    /// later nodes join it.
    pub async fn add(self: &Arc<Cluster>, rate: f64) -> Result<NodeId, String> {
        let directory = u128::from(self.world.with_rng(crate::world::Rng::next_u64));
        let machine = Machine {
            disk: Disk::new(self.world.clone(), self.flush_max),
            shared: Arc::default(),
            clock: Arc::new(SimulatedClock::new(self.world.now(), rate)),
            directory,
            starts: 0,
            process: None,
        };
        let id = match self.nodes().into_iter().find(|node| self.node(*node).is_some()) {
            None if self.nodes().is_empty() => FIRST_NODE,
            None => return Err("there is no node to join through".to_owned()),
            Some(through) => self.admit(through, directory).await?,
        };
        self.machines.lock().insert(id, machine);
        self.start(id).await?;
        Ok(id)
    }

    async fn admit(&self, through: NodeId, directory: u128) -> Result<NodeId, String> {
        let node = self.node(through).ok_or("the node to join through is down")?;
        // An interrupted join leaves a permanently dead node in the catalog. Allow only one, because two could form the
        // majority of a new partition's replicas.
        if self.is_admitting.swap(true, Ordering::Relaxed) {
            return Err("an earlier node's join was interrupted".to_owned());
        }
        let start = self.node_start(NodeId(node.catalog().nodes().len() as u64 + 1), directory, 0);
        let change = Change::AddNode { node: start, token: None };
        match node.change(change, node.deadline(Duration::from_secs(30))).await.map_err(|error| error.to_string())? {
            Outcome::Node(id) => {
                self.is_admitting.store(false, Ordering::Relaxed);
                Ok(id)
            }
            other => Err(format!("unexpected catalog response to AddNode: {other:?}")),
        }
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.lock().keys().copied().collect()
    }

    /// Returns the node, if its process is running and has finished starting.
    pub fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.started(id).map(|started| started.node)
    }

    /// Returns the node's share in strongly consistent global tables, if it is running and has finished starting.
    pub fn strong_tables(&self, id: NodeId) -> Option<Arc<StrongTables>> {
        self.started(id)?.links.strong_tables().cloned()
    }

    /// Returns the node's request gateway, if its process is running and has finished starting.
    pub fn gateway(&self, id: NodeId) -> Option<DynamoDbEndpoint> {
        self.started(id).map(|started| started.gateway)
    }

    /// Returns a metric of the node's background jobs, such as `name{label="value"}`, or `None` if it is missing.
    pub fn metric(&self, id: NodeId, series: &str) -> Option<f64> {
        let mut page = String::new();
        text::encode(&mut page, &self.started(id)?.job_metrics).ok()?;
        page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    fn started(&self, id: NodeId) -> Option<RunningNode> {
        let process = self.machines.lock().get(&id)?.process.clone()?;
        let started = process.node.lock().clone();
        started.filter(|_| process.life.is_alive())
    }

    /// Returns the simulated environment (clock, randomness and task spawner) of the node's process.
    pub fn environment(&self, id: NodeId) -> Option<Environment> {
        Some(self.machines.lock().get(&id)?.process.as_ref()?.environment.clone())
    }

    /// Starts a process on a machine that has none, and waits up to two minutes until it serves requests.
    pub async fn start(self: &Arc<Cluster>, id: NodeId) -> Result<(), String> {
        let started = self.launch(id)?;
        match tokio::time::timeout(Duration::from_secs(120), started).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err("the process died during startup".to_owned()),
            Err(_) => Err(format!("node {id} did not start within two minutes")),
        }
    }

    /// Starts a node process without waiting for it to finish starting.
    pub fn launch(self: &Arc<Cluster>, id: NodeId) -> Result<oneshot::Receiver<Result<(), String>>, String> {
        let mut machines = self.machines.lock();
        let others: Vec<NodeId> = machines.keys().copied().filter(|other| *other != id).collect();
        let machine = machines.get_mut(&id).ok_or("there is no such machine")?;
        let (life, environment) = self.world.start_incarnation(id, machine.clock.clone());
        machine.starts += 1;
        machine.disk.attach(environment.clone());
        let network = self.network.connect(id, environment.clone());
        let regions = self.site.links.connect(self.site.region_id(), id, environment.clone());
        let bootstrap_identity = (id == FIRST_NODE).then(|| identity(&self.site));
        let failure = Arc::new(watch::Sender::new(None));
        self.stop_on_failure(id, life.clone(), failure.subscribe());
        let deps = NodeDeps {
            node: id,
            start: self.node_start(id, machine.directory, machine.starts),
            bootstrap_identity: bootstrap_identity.filter(|_| machine.starts == 1),
            contacts: others,
            environment: environment.clone(),
            network,
            regions,
            rows: machine.disk.rows.clone(),
            log: machine.disk.log_of(life.clone()),
            settings: self.settings.cluster.clone(),
            replica_settings: self.settings.replica.clone(),
            consensus_settings: self.settings.consensus.clone(),
            failure: failure.clone(),
        };
        let (disks, local) = (machine.shared.clone(), (Arc::downgrade(&self.network), id));
        let host = Host { disks, world: self.world.clone(), life: life.clone(), site: self.site.clone(), local };
        let process = Process { life, environment: environment.clone(), node: Arc::default() };
        machine.process = Some(process.clone());
        let (sender, receiver) = oneshot::channel();
        let (world, settings, stores) = (self.world.clone(), self.settings.clone(), self.stores.clone());
        environment.tasks.spawn(
            "node",
            Box::pin(async move {
                let result = start::start(deps, &settings, &stores, host)
                    .await
                    .map(|started| *process.node.lock() = Some(started));
                world.trace_event(|| format!("node {id} has started: {result:?}"));
                if let Err(reason) = &result {
                    failure.send_replace(Some(reason.clone()));
                }
                // The caller may have dropped the receiver, because it need not wait for the startup.
                let _ = sender.send(result);
            }),
        );
        Ok(receiver)
    }

    /// Simulates a power loss on the node's machine.
    pub fn crash(&self, id: NodeId) {
        self.end_process(id, CrashKind::Power);
    }

    /// Kills the node's process, like `kill -9`.
    pub fn kill(&self, id: NodeId) {
        self.end_process(id, CrashKind::Process);
    }

    fn end_process(&self, id: NodeId, loss: CrashKind) {
        let mut machines = self.machines.lock();
        let Some(machine) = machines.get_mut(&id) else { return };
        self.world.kill(id);
        self.network.disconnect(id);
        self.site.links.disconnect(self.site.region_id(), id);
        machine.process = None;
        machine.disk.crash(loss);
        machine.shared.crash(loss);
    }

    /// Kills the process when it reports a fatal failure, such as a disk error. The real binary exits then too.
    fn stop_on_failure(
        self: &Arc<Cluster>,
        id: NodeId,
        life: Arc<Incarnation>,
        mut failure: watch::Receiver<Option<String>>,
    ) {
        let cluster = Arc::downgrade(self);
        tokio::spawn(async move {
            let failed = failure.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            let (Some(reason), Some(cluster)) = (failed, cluster.upgrade()) else { return };
            if life.is_alive() {
                cluster.world.trace_event(|| format!("node {id} stops: {reason}"));
                cluster.kill(id);
            }
        });
    }

    /// Stops a process gracefully, as SIGTERM does: the node first transfers its leaderships.
    pub async fn stop(&self, id: NodeId) {
        if let Some(node) = self.node(id) {
            let life = self.world.incarnation(id);
            // If the shutdown hangs, the process is killed, as an operator would do.
            let tables = self.strong_tables(id);
            let close = async {
                futures::future::OptionFuture::from(tables.as_ref().map(|tables| tables.close())).await;
                node.close().await;
            };
            let _ = tokio::time::timeout(Duration::from_secs(5), close).await;
            if self.world.incarnation(id).is_some_and(|now| life.is_some_and(|then| Arc::ptr_eq(&now, &then))) {
                self.kill(id);
            }
        }
    }

    /// Returns the newest catalog among the running nodes, or `None` if no node is up.
    pub fn newest_catalog(&self) -> Option<Arc<Catalog>> {
        let catalogs = self.nodes().into_iter().filter_map(|id| self.node(id)).map(|node| node.catalog());
        catalogs.max_by_key(|catalog| catalog.revision())
    }

    /// Decommissions a node, as `stator nodes remove` does. Its process ends once the removal is complete.
    pub async fn remove(self: &Arc<Cluster>, id: NodeId) -> Result<(), String> {
        let through = self.nodes().into_iter().find(|node| *node != id && self.node(*node).is_some());
        let node = through.and_then(|through| self.node(through)).ok_or("no node is up")?;
        if !self.removes.swap(true, Ordering::Relaxed) {
            tokio::spawn(destroy_removed_nodes(Arc::downgrade(self)));
        }
        stator_cluster::decommission(&node, id, node.deadline(Duration::from_secs(10)))
            .await
            .map_err(|error| error.to_string())
    }

    /// Permanently destroys a machine and its disk.
    pub fn destroy(&self, id: NodeId) {
        self.kill(id);
        self.machines.lock().remove(&id);
    }

    /// Makes all operations on a node's disk fail until the node's process ends.
    pub fn fail_disk(&self, id: NodeId, failure: &DiskError) {
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.disk.fail(failure);
        }
    }

    /// Returns whether the node's disk is currently failing.
    pub fn has_failed_disk(&self, id: NodeId) -> bool {
        self.machines.lock().get(&id).is_some_and(|machine| machine.disk.has_failed())
    }

    /// Kills all nodes and drops their machines, to free the memory of the run.
    pub fn shut_down(&self) {
        for id in self.nodes() {
            self.kill(id);
        }
        self.machines.lock().clear();
    }

    pub fn is_up(&self, id: NodeId) -> bool {
        self.machines.lock().get(&id).is_some_and(|machine| machine.process.is_some())
    }

    pub fn pause(&self, id: NodeId) {
        if let Some(life) = self.world.incarnation(id) {
            life.pause();
        }
    }

    pub fn resume(&self, id: NodeId) {
        if let Some(life) = self.world.incarnation(id) {
            life.resume();
        }
    }

    /// Moves a node's wall clock.
    pub fn jump(&self, id: NodeId, by_ms: i64) {
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.clock.jump(by_ms);
        }
    }

    /// Makes all wall clocks wrong by the same amount, in addition to their own jumps. 0 corrects them.
    pub fn shift_all_clocks(&self, by_ms: i64) {
        self.machines.lock().values().for_each(|machine| machine.clock.shift(by_ms));
    }

    /// Undoes the individual jumps of all wall clocks.
    pub fn reset_clocks(&self) {
        self.machines.lock().values().for_each(|machine| machine.clock.undo_jumps());
    }

    /// Makes a node's clock tick `rate` times as fast as simulated time.
    pub fn set_clock_rate(&self, id: NodeId, rate: f64) {
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.clock.set_rate(rate);
        }
    }

    pub fn set_disk_speed(&self, id: NodeId, sync_max: Duration) {
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.disk.set_speed(sync_max);
        }
    }

    /// Calls `access` with a node's disk, to inspect or modify it. Returns `None` if there is no such machine.
    pub fn disk<T>(&self, id: NodeId, access: impl FnOnce(&Disk) -> T) -> Option<T> {
        self.machines.lock().get(&id).map(|machine| access(&machine.disk))
    }

    /// Deletes the files of a node's Raft log. The node must be down.
    pub fn remove_log(&self, id: NodeId) {
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.disk.log.wipe();
        }
    }

    /// Deletes a node's data of all shared clusters. The node must be down.
    pub fn remove_shared_data(&self, id: NodeId) {
        self.machines.lock().get(&id).inspect(|machine| machine.shared.wipe());
    }

    /// Returns the row store on a node's disk.
    pub fn rows(&self, id: NodeId) -> Option<Arc<dyn stator_environment::Rows>> {
        Some(self.machines.lock().get(&id)?.disk.rows.clone())
    }
}

/// Destroys the machines of removed nodes, because their peers no longer talk to them.
async fn destroy_removed_nodes(cluster: Weak<Cluster>) {
    while let Some(cluster) = cluster.upgrade() {
        let catalog = cluster.newest_catalog().unwrap_or_default();
        catalog.nodes().filter(|node| node.state == NodeState::Removed).for_each(|node| cluster.destroy(node.id));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

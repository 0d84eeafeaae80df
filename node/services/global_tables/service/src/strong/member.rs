//! Runs this process as a node of each shared cluster that its region takes part in.
//!
//! A node that may have forgotten a vote or a log entry must not come back under its id. So if its data was rolled back
//! or is damaged, it joins again as a new node. It deletes the old data only once the cluster has confirmed that every
//! Raft group has a majority without it.

use super::{
    REQUEST_TIMEOUT, StrongTables,
    messages::{Join, Request, Response},
    sender::Sender,
    shared_controller,
};
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use stator_catalog::{
    AcceleratorView, Catalog, CatalogRefusal, ClusterIdentity, FIRST_NODE, NodeInfo, NodeState, Secret,
    strong_table::{SharedCluster, StrongTableChange},
};
use stator_cluster::{ChangeError, ClusterError, Deadline, Node, NodeDeps, disk::rebuild::is_damage};
use stator_environment::{Backoff, BoxFuture, Environment, Network, NoRegions, RaftLog, Rows, Task, Tasks};
use stator_item::{NodeId, RegionId};
use stator_jobs::{Jobs, change_catalog};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The delays between attempts to join and to start.
const BACKOFF: Backoff = Backoff::from_millis(100, 5_000);
/// Interval at which a node that waits for its cluster searches for members at new addresses.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// The problem of a node that has neither failed nor begun to wait for other regions yet.
pub(super) const STARTING: &str = "it is starting";

/// What a node stores about its membership in one shared cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberRecord {
    /// A random id of the node's rows and Raft log. The node gets new ones when it joins again.
    pub storage: u32,
    /// The node's id in the shared cluster, once it has one.
    pub node: Option<NodeId>,
    /// Whether the node may still have to bootstrap the cluster.
    pub is_bootstrapping: bool,
    /// The number of starts with this storage. It is durable before the node contacts another.
    pub starts: u64,
    /// The last known addresses of the other nodes.
    pub contacts: Vec<(NodeId, String)>,
}

impl MemberRecord {
    /// Returns the id by which the shared cluster recognizes this storage. Its upper half is `local`, the node's id in
    /// its own region, so that the cluster can tell which of its nodes a new one replaces.
    fn directory(&self, local: NodeId) -> u128 {
        (u128::from(local.0) << 64) | u128::from(self.storage)
    }
}

/// Why a node cannot take part in a shared cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MemberError {
    /// The node's data must never be used again.
    #[error("{0}")]
    Outdated(String),
    /// Another attempt with the same data may succeed.
    #[error("{0}")]
    Failed(String),
}

impl MemberError {
    /// Classifies an error of the storage.
    pub fn of_storage(reason: String) -> MemberError {
        if is_damage(&reason) { MemberError::Outdated(reason) } else { MemberError::Failed(reason) }
    }
}

/// The disk and the network that a process has for its shared clusters. The synchronous methods may block on the disk.
pub trait MemberHost: Send + Sync + 'static {
    /// Returns the shared clusters of which this node has data.
    fn clusters(&self) -> Vec<u128>;

    fn load(&self, cluster: u128) -> Result<Option<MemberRecord>, String>;

    /// Replaces the record durably.
    fn save(&self, cluster: u128, record: &MemberRecord) -> Result<(), String>;

    /// Deletes all of this node's data of the cluster.
    fn delete(&self, cluster: u128) -> Result<(), String>;

    /// Opens the storage that the record names, deletes any other of that cluster, and connects the node.
    fn open(&self, member: OpenMember) -> BoxFuture<'_, Result<Arc<dyn MemberStore>, MemberError>>;
}

/// The arguments of [`MemberHost::open`].
pub struct OpenMember {
    pub cluster: u128,
    pub node: NodeId,
    pub record: MemberRecord,
    /// The cluster's other two regions.
    pub regions: BTreeSet<RegionId>,
    /// Addresses at which further members may listen.
    pub seeds: Vec<String>,
    /// Its tasks end with the membership.
    pub environment: Environment,
    /// Receives the reason when the storage can no longer be used.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

/// The open storage and network of a node in one shared cluster.
pub trait MemberStore: Send + Sync + 'static {
    fn parts(&self) -> (Arc<dyn Network>, Arc<dyn Rows>, Arc<dyn RaftLog>);

    /// Passes on which nodes the cluster has, and which it has removed.
    fn set_nodes(&self, _catalog: &Catalog) {}

    /// Searches for members at the addresses `seeds`.
    fn discover(&self, _seeds: Vec<String>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Waits until another node refuses this one for good, and returns the reason.
    fn refusal(&self) -> BoxFuture<'_, String> {
        Box::pin(std::future::pending())
    }

    fn close(&self) -> BoxFuture<'_, ()>;
}

/// Spawns tasks that all end with `stop`, because the process outlives its node in a shared cluster.
struct MemberTasks {
    process: Arc<dyn Tasks>,
    stop: CancellationToken,
}

impl Tasks for MemberTasks {
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        let future = self.stop.clone().run_until_cancelled_owned(future);
        self.process.spawn(name, Box::pin(async move { _ = future.await }))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        self.process.run_blocking(work)
    }
}

/// Keeps one [`Member`] running for each shared cluster in the region's catalog, until the process stops.
pub(super) async fn supervise(tables: Arc<StrongTables>) {
    let (node, mut running) = (&tables.node, BTreeMap::<u128, (CancellationToken, Task)>::new());
    let follow_catalog = async {
        let mut stored: BTreeSet<u128> =
            on_host(&tables, |host| Ok(host.clusters())).await.into_iter().flatten().collect();
        loop {
            let ids = |catalog: &Catalog| catalog.regions().strong().clusters.keys().copied().collect::<BTreeSet<_>>();
            let desired = ids(&node.catalog());
            for &id in &desired {
                running.entry(id).or_insert_with(|| {
                    let member = Member { tables: tables.clone(), id, stop: tables.stop.child_token() };
                    (member.stop.clone(), node.environment().tasks.spawn("shared cluster", Box::pin(member.run())))
                });
            }
            stored.extend(&desired);
            let Some(&former) = stored.difference(&desired).next() else {
                node.wait_for_catalog(|catalog| ids(catalog) != desired, Deadline(Duration::MAX)).await;
                continue;
            };
            // After a restart, the node's copy of the catalog may be older than its data.
            let fresh = node.fresh_catalog(node.deadline(REQUEST_TIMEOUT)).await;
            if fresh.is_some_and(|catalog| !ids(&catalog).contains(&former)) {
                if let Some((stop, task)) = running.remove(&former) {
                    stop.cancel();
                    task.join().await;
                }
                match on_host(&tables, move |host| host.delete(former)).await {
                    Ok(()) => tracing::info!("left a shared cluster that no table uses, and deleted its data"),
                    Err(error) => tracing::warn!(%error, "cannot delete the data of a former shared cluster"),
                }
                stored.remove(&former);
            }
            node.environment().sleep(BACKOFF.min).await;
        }
    };
    let _: Option<Infallible> = tables.stop.run_until_cancelled(follow_catalog).await;
    for (_, task) in running.into_values() {
        task.join().await;
    }
}

async fn on_host<T: Send + 'static>(
    tables: &StrongTables,
    work: impl FnOnce(&dyn MemberHost) -> Result<T, String> + Send + 'static,
) -> Result<T, MemberError> {
    let host = tables.host.clone();
    let done = tables.node.environment().blocking(move || work(&*host)).await;
    done.unwrap_or_else(|| Err("the node is stopping".to_owned())).map_err(MemberError::Failed)
}

/// This process's membership in the shared cluster `id`.
struct Member {
    tables: Arc<StrongTables>,
    id: u128,
    stop: CancellationToken,
}

impl Member {
    async fn run(self) {
        let (environment, mut wait) = (self.tables.node.environment(), BACKOFF.min);
        self.tables.problems.lock().insert(self.id, STARTING.to_owned());
        while let Err(error) = self.run_once().await {
            if let MemberError::Outdated(reason) = &error {
                tracing::warn!(
                    "this node's data for strongly consistent tables was rolled back or is damaged, so the node joins \
                     their shared cluster again, and gets new replicas from the other regions: {reason}"
                );
                _ = self.save(&self.new_record()).await;
            }
            let is_new = self.tables.problems.lock().insert(self.id, error.to_string()) != Some(error.to_string());
            if is_new && wait == BACKOFF.max {
                tracing::warn!(%error, "cannot take part in the shared cluster of strong tables; retrying");
            }
            self.stop.run_until_cancelled(environment.sleep(wait)).await;
            wait = BACKOFF.after(wait);
        }
        self.tables.problems.lock().remove(&self.id);
    }

    /// Joins if necessary, and runs the node. Returns `Ok` only when `stop` is cancelled.
    async fn run_once(&self) -> Result<(), MemberError> {
        let (process, tasks_stop) = (self.tables.node.environment(), CancellationToken::new());
        let tasks = Arc::new(MemberTasks { process: process.tasks.clone(), stop: tasks_stop.clone() });
        let environment = Environment { tasks, discards: Default::default(), ..process.clone() };
        let _ends_tasks = tasks_stop.drop_guard();
        let (mut store, mut node) = (None, None);
        let serving = self.stop.run_until_cancelled(self.serve(environment, &mut store, &mut node)).await;
        self.tables.members.write().remove(&self.id);
        if let (None, Some(node)) = (&serving, node) {
            process.timeout(REQUEST_TIMEOUT, node.close()).await;
        }
        if let Some(store) = store {
            store.close().await;
        }
        serving.map_or(Ok(()), |ended| ended.map(|never| match never {}))
    }

    async fn serve(
        &self,
        environment: Environment,
        store: &mut Option<Arc<dyn MemberStore>>,
        node: &mut Option<Arc<Node>>,
    ) -> Result<Infallible, MemberError> {
        let (own, cluster) = (self.tables.region(), self.cluster()?);
        let (id, record) = self.next_start(&cluster).await?;
        let (failure, regions) = (Arc::new(watch::Sender::new(None)), cluster.regions.keys().copied());
        let open = OpenMember {
            cluster: self.id,
            node: id,
            record: record.clone(),
            regions: regions.filter(|region| *region != own).collect(),
            seeds: self.seeds(),
            environment: environment.clone(),
            failure: failure.clone(),
        };
        let store = &*store.insert(self.tables.host.open(open).await?);
        let ((network, rows, log), settings) = (store.parts(), self.tables.settings.clone());
        let deps = NodeDeps {
            node: id,
            start: self.info(&record)?,
            bootstrap_identity: record.is_bootstrapping.then(|| self.identity()),
            contacts: record.contacts.iter().map(|(node, _)| *node).collect(),
            environment,
            network,
            regions: Arc::new(NoRegions),
            rows,
            log,
            settings: settings.cluster,
            replica_settings: settings.replica,
            consensus_settings: settings.consensus,
            failure: failure.clone(),
        };
        let running = async {
            let node = node.insert(self.start(deps, &**store).await?);
            self.follow_catalog(node, &**store, MemberRecord { is_bootstrapping: false, ..record }).await
        };
        let mut failure = failure.subscribe();
        let failed = async { failure.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()) };
        tokio::select! {
            biased;
            Some(reason) = failed => Err(MemberError::of_storage(reason)),
            reason = store.refusal() => Err(MemberError::Outdated(reason)),
            ended = running => ended,
        }
    }

    /// Returns the node's id and its record for this start, which is already saved.
    async fn next_start(&self, cluster: &SharedCluster) -> Result<(NodeId, MemberRecord), MemberError> {
        let id = self.id;
        let mut record = match on_host(&self.tables, move |host| host.load(id)).await? {
            Some(record) => record,
            None if cluster.first_node == Some(self.tables.node.id()) => {
                MemberRecord { node: Some(FIRST_NODE), is_bootstrapping: true, ..self.new_record() }
            }
            None => {
                let record = self.new_record();
                self.save(&record).await.map(|()| record)?
            }
        };
        let node = match record.node {
            Some(node) => node,
            None => {
                let (node, contacts) = self.join(cluster, &record).await?;
                record.contacts = contacts;
                node
            }
        };
        (record.node, record.starts) = (Some(node), record.starts + 1);
        self.save(&record).await.map(|()| (node, record))
    }

    /// Asks the region's other nodes and then the other regions, because any of them may be a member already.
    async fn join(
        &self,
        cluster: &SharedCluster,
        record: &MemberRecord,
    ) -> Result<(NodeId, Vec<(NodeId, String)>), MemberError> {
        let (tables, own) = (&self.tables, self.tables.region());
        let is_accelerator = !AcceleratorView(&tables.node.catalog()).is_storage_node(tables.node.id());
        let join = Join { cluster: self.id, info: self.info(record)?, is_accelerator };
        let mut response = tables.join_through_peers(&join).await;
        for &region in cluster.regions.keys().filter(|region| **region != own) {
            if response.is_err() {
                response = tables.ask(region, Request::Join(join.clone()), 2 * REQUEST_TIMEOUT).await;
            }
        }
        match response {
            Ok(Response::Joined { node, contacts }) => Ok((node, contacts)),
            Ok(Response::Removed) => Err(MemberError::Outdated("the shared cluster has removed it".to_owned())),
            Ok(other) => Err(MemberError::Failed(format!("unexpected response to a join: {other:?}"))),
            Err(reason) => Err(MemberError::Failed(format!("it cannot join: {reason}"))),
        }
    }

    /// Starts the node and its background jobs. Waits for as long as the cluster's catalog has no majority.
    async fn start(&self, deps: NodeDeps, store: &dyn MemberStore) -> Result<Arc<Node>, MemberError> {
        let discover = async {
            loop {
                self.tables.node.environment().sleep(DISCOVERY_INTERVAL).await;
                self.tables.problems.lock().insert(self.id, "it waits for a second region".to_owned());
                store.discover(self.seeds()).await;
            }
        };
        // The metrics of the node's own cluster have the same names.
        let registry = &mut Registry::default();
        let started = tokio::select! {
            biased;
            started = Node::start(deps, registry, |_| ()) => started,
            never = discover => never,
        };
        let node = started.map_err(|error| match error {
            ClusterError::Change(ChangeError::Refused(
                CatalogRefusal::DirectoryRolledBack { .. }
                | CatalogRefusal::DirectoryMismatch(_)
                | CatalogRefusal::NoSuchNode(_),
            ))
            | ClusterError::LogGone => MemberError::Outdated(error.to_string()),
            error => MemberError::of_storage(error.to_string()),
        })?;
        let jobs = Jobs::start(&node, &self.tables.settings.jobs, registry);
        jobs.run_consumer(Arc::new(Sender { tables: self.tables.clone(), shared: node.clone() }));
        node.run("shared tables", shared_controller::run(self.tables.clone(), node.clone()));
        self.tables.members.write().insert(self.id, node.clone());
        self.tables.problems.lock().remove(&self.id);
        tracing::info!(node = %node.id(), "started in a shared cluster for strongly consistent tables");
        Ok(node)
    }

    /// Keeps the record and the network up to date with the cluster's nodes, until this one is removed.
    async fn follow_catalog(
        &self,
        node: &Node,
        store: &dyn MemberStore,
        mut record: MemberRecord,
    ) -> Result<Infallible, MemberError> {
        self.save(&record).await?;
        while node.id() == FIRST_NODE
            && self.cluster()?.first_node.is_some()
            && change_catalog(&self.tables.node, StrongTableChange::ClusterStarted(self.id).into()).await.is_err()
        {
            node.environment().sleep(BACKOFF.min).await;
        }
        loop {
            let catalog = node.catalog();
            if catalog.node(node.id()).is_some_and(|own| own.state == NodeState::Removed) {
                return Err(MemberError::Outdated("the shared cluster has removed it".to_owned()));
            }
            store.set_nodes(&catalog);
            let contacts = contacts(&catalog, node.id());
            if contacts != record.contacts {
                record.contacts = contacts;
                self.save(&record).await?;
            }
            node.wait_for_catalog(|now| now.revision() > catalog.revision(), Deadline(Duration::MAX)).await;
        }
    }

    fn cluster(&self) -> Result<SharedCluster, MemberError> {
        let cluster = self.tables.node.catalog().regions().strong().clusters.get(&self.id).cloned();
        cluster.ok_or_else(|| MemberError::Failed("the region has left the shared cluster".to_owned()))
    }

    fn new_record(&self) -> MemberRecord {
        MemberRecord { storage: self.tables.node.environment().random.next_u64() as u32, ..MemberRecord::default() }
    }

    async fn save(&self, record: &MemberRecord) -> Result<(), MemberError> {
        let (id, record) = (self.id, record.clone());
        on_host(&self.tables, move |host| host.save(id, &record)).await
    }

    /// Returns what the node reports to the shared cluster. Its zone there is its region.
    fn info(&self, record: &MemberRecord) -> Result<NodeInfo, MemberError> {
        let (id, catalog) = (self.tables.node.id(), self.tables.node.catalog());
        let leaves = stator_catalog::decommission::is_leaving(&catalog, id) && record.node.is_none();
        let own = catalog.node(id).filter(|own| own.state == NodeState::Joined && !leaves).zip(catalog.identity());
        let (own, identity) = own.ok_or_else(|| MemberError::Failed("it is being removed".to_owned()))?;
        Ok(NodeInfo {
            directory: record.directory(id),
            start_counter: record.starts,
            peer_address: own.info.peer_address.clone(),
            zone: identity.region.clone(),
            version: own.info.version.clone(),
            format: own.info.format,
            ..NodeInfo::default()
        })
    }

    /// A shared cluster serves no client, and uses the certificates of its regions. So it needs only an id.
    fn identity(&self) -> ClusterIdentity {
        let (region, account_id) = (String::new(), String::new());
        ClusterIdentity { cluster_id: self.id, region, account_id, authority: Secret(bytes::Bytes::new()) }
    }

    /// Returns the known addresses of all three regions.
    fn seeds(&self) -> Vec<String> {
        let regions = self.cluster().map(|cluster| cluster.regions).unwrap_or_default();
        let known = crate::Links::known_regions(&self.tables.node.catalog()).into_iter();
        known.filter(|region| regions.contains_key(&region.id)).flat_map(|region| region.contacts).collect()
    }
}

/// Returns the addresses of a shared cluster's nodes, apart from `own`.
pub(super) fn contacts(shared: &Catalog, own: NodeId) -> Vec<(NodeId, String)> {
    let others = shared.joined_nodes().filter(|node| node.id != own);
    others.map(|node| (node.id, node.info.peer_address.clone())).collect()
}

//! A test cluster that runs on paused Tokio time. The background jobs that place replicas and activate tables do not
//! run, so a test performs each step itself.
//!
//! Unlike in the simulation, a test can inspect the messages between nodes and respond on behalf of a node.

mod machine;
mod network;

pub(crate) use machine::Machine;
pub(crate) use network::{Call, Delivery, Payload, ScriptedLinks};
pub(crate) use stator_catalog::{Catalog, Change, Outcome};
pub(crate) use stator_environment::{Clock, RaftLog, Rows};
pub(crate) use stator_item::{NodeId, PartitionId, TableId};
pub(crate) use stator_testkit::TestClock;
pub(crate) use std::{sync::Arc, time::Duration};
pub(crate) use tokio::time::{Instant, sleep};

use crate::{
    ClusterError, Consistency, Impairment, Node, ReplicaReport, Settings,
    catalog::{Answer, Message},
    reporting::report,
};
use stator_catalog::{
    AcceleratorChange, BillingSpec, CapacityUpdate, GlobalIndexSpec, IndexProjection, MembershipPlan,
    MembershipProposal, NodeInfo, Role, TableDescription, TableSpec,
};
use stator_commands::{
    Command, Refusal, Reply,
    items::{Get, UpdateItem},
};
use stator_item::{Key, KeyPart};
use stator_testkit::{TestNetwork, simulate};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// A timeout that is long enough for any operation that is expected to succeed.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(40);
pub(crate) const HOUR_MS: i64 = 3_600_000;
pub(crate) const CATALOG: PartitionId = PartitionId::CATALOG;

/// The machines and the network of a test cluster. Changed settings apply to nodes that start afterwards.
pub(crate) struct TestCluster {
    pub network: Arc<TestNetwork<ScriptedLinks>>,
    pub machines: BTreeMap<u64, Machine>,
    pub settings: Settings,
    pub replica_settings: stator_replica::Settings,
}

pub(crate) fn run_test(test: impl AsyncFnOnce(&mut TestCluster)) {
    simulate(0, async {
        let mut cluster = TestCluster {
            network: TestNetwork::new(ScriptedLinks::new()),
            machines: BTreeMap::new(),
            settings: Settings::default(),
            replica_settings: Default::default(),
        };
        tokio::time::timeout(10 * LONG_TIMEOUT, Box::pin(test(&mut cluster)))
            .await
            .expect("the test should finish before its timeout");
    });
}

pub(crate) fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(crate) async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for condition: {description}");
        sleep(ms(10)).await;
    }
}

pub(crate) fn spec(name: &str) -> TableSpec {
    TableSpec::plain(name, "pk", BillingSpec::OnDemand { throughput: None })
}

/// Adds a global index with the table's own key and capacity to a table spec.
pub(crate) fn indexed(mut spec: TableSpec) -> TableSpec {
    let throughput = if let BillingSpec::Provisioned { throughput } = spec.billing { Some(throughput) } else { None };
    let (name, hash, projection) = ("index".to_owned(), vec![spec.key.hash.clone()], IndexProjection::All);
    let capacity = CapacityUpdate { throughput, ..CapacityUpdate::default() };
    spec.global_indexes.push(GlobalIndexSpec { name, hash, range: Vec::new(), vector: None, projection, capacity });
    spec
}

/// Builds a `CreateTable` change that avoids node 1. With two nodes, node 2 hosts the table. With four, nodes 2 to 4
/// do.
pub(crate) fn create(spec: TableSpec, partitions: u64) -> Change {
    Change::CreateTable {
        table: Box::new(spec),
        partitions: Some(partitions),
        tables_max: None,
        avoid: vec![NodeId(1)],
    }
}

pub(crate) fn key(pk: &str) -> Key {
    Key { hash: KeyPart::String(pk.into()), range: None }
}

/// Builds a command that writes an item with only its key attribute.
pub(crate) fn write(pk: &str) -> Command {
    UpdateItem { key: key(pk), update: None, options: Default::default() }.into()
}

pub(crate) fn get(pk: &str) -> Command {
    Get { key: key(pk), projection: None }.into()
}

/// Sends a command to the partition of the key "a".
pub(crate) async fn submit(node: &Node, table: TableId, command: Command) -> Result<Reply, Refusal> {
    node.partition_client()
        .submit(table, key("a").position(), command, Consistency::Strong, node.deadline(10 * SECOND))
        .await
}

pub(crate) fn heartbeat(wall_ms: u64, impairments: &[Impairment]) -> Answer {
    let impairments = impairments.iter().copied().collect();
    Answer::Heartbeat {
        revision: 0,
        wall_ms,
        cluster_ms: None,
        accelerator: None,
        impairments,
        full_streams: [].into(),
        disk: Default::default(),
    }
}

impl TestCluster {
    pub fn node(&self, id: u64) -> Arc<Node> {
        self.machines[&id].node().expect("the node should be running")
    }

    fn running(&self) -> impl Iterator<Item = Arc<Node>> {
        self.machines.values().filter_map(Machine::node)
    }

    /// Returns the newest catalog copy of any running node.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.running()
            .map(|node| node.catalog())
            .max_by_key(|catalog| catalog.revision())
            .expect("at least one node should be running")
    }

    /// Applies a catalog change through the first running node.
    pub async fn change(&self, change: Change) -> Outcome {
        let node = self.running().next().expect("at least one node should be running");
        node.change(change, node.deadline(LONG_TIMEOUT)).await.expect("the catalog change should succeed")
    }

    fn info(&self, id: u64, start_counter: u64) -> NodeInfo {
        let peer_address = format!("address {id}");
        NodeInfo {
            directory: id.into(),
            start_counter,
            peer_address,
            format: stator_format::CLUSTER_FORMAT,
            ..NodeInfo::default()
        }
    }

    /// Adds nodes to the catalog without starting them. They respond only if the test fakes their responses.
    pub async fn admit(&self, ids: &[u64]) {
        for id in ids {
            let added = self.change(Change::AddNode { node: self.info(*id, 0), token: None }).await;
            assert_eq!(added, Outcome::Node(NodeId(*id)));
        }
    }

    /// Adds a node that only serves DAX clients and stores no data to the catalog, without starting it.
    pub async fn admit_accelerator(&self, id: u64) {
        self.change(Change::Accelerator(AcceleratorChange::AddNode { node: self.info(id, 0), token: None })).await;
    }

    /// Adds nodes to the cluster and starts them. Node 1 bootstraps the cluster and has the only replica of the
    /// catalog.
    pub async fn add(&mut self, ids: &[u64]) {
        for &id in ids {
            if id != 1 {
                self.admit(&[id]).await;
            }
            self.machines.insert(id, Machine::new(self.network.clock.fork(), id == 1));
            self.start(id).await.expect("a new node should start");
        }
    }

    /// Starts nodes that are all voters of the catalog, led by the first node, and waits until all of them may start an
    /// election.
    pub async fn add_voters(&mut self, ids: &[u64]) {
        self.add(ids).await;
        self.move_to(CATALOG, ids).await;
        sleep(2 * SECOND).await;
    }

    /// Kills the node's process, which loses all unflushed rows.
    pub fn kill(&self, id: u64) {
        self.network.disconnect(NodeId(id));
        self.machines[&id].kill();
    }

    /// Flushes the node's rows, then kills its process.
    pub fn stop(&self, id: u64) {
        self.machines[&id].rows.flush().unwrap();
        self.kill(id);
    }

    /// Fakes a node's heartbeat responses, with these faults (such as a full disk) and a clock that is `ahead_ms`
    /// milliseconds ahead.
    pub fn fake_heartbeats(&self, id: u64, ahead_ms: i64, impairments: &'static [Impairment]) {
        let clock = self.network.clock.clone();
        self.network.answer(id, move |message| {
            let wall_ms = clock.wall_ms().saturating_add_signed(ahead_ms);
            matches!(message, Message::Heartbeat).then(|| heartbeat(wall_ms, impairments))
        });
    }

    /// Creates a table that is active in the catalog but not initialized in its partitions, for tests that fake the
    /// partitions' replies.
    pub async fn catalog_only_table(&self, spec: TableSpec, partitions: u64) -> Arc<TableDescription> {
        let Outcome::Table(table) = self.change(create(spec, partitions)).await else {
            panic!("expected a table description")
        };
        self.change(Change::TableReady { id: table.id, version: table.version }).await;
        table
    }

    /// Creates a table and initializes its partitions, so that it accepts commands.
    pub async fn table(&self, spec: TableSpec, partitions: u64) -> TableId {
        let (table, node) = (self.catalog_only_table(spec, partitions).await, self.running().next().unwrap());
        let described =
            node.partition_client().ask_all((&node.catalog(), table.id), &*table, node.deadline(LONG_TIMEOUT)).await;
        assert_eq!(described, vec![Ok(()); partitions as usize]);
        sleep(2 * SECOND).await;
        table.id
    }

    pub async fn delete_table(&self, name: &str) {
        let Outcome::Table(table) = self.change(Change::DeleteTable { name: name.to_owned() }).await else {
            panic!("expected a table description")
        };
        self.change(Change::TableDeleted { id: table.id }).await;
    }

    pub fn partitions(&self, table: TableId) -> Vec<PartitionId> {
        self.catalog().routing().partitions(table).map(|partition| partition.id).collect()
    }

    /// Plans a membership change in the catalog that makes these nodes the partition's voters.
    pub async fn plan(&self, partition: PartitionId, ids: &[u64]) -> MembershipPlan {
        let catalog = self.catalog();
        let member = |node: NodeId| catalog.member_on(partition, node);
        let keep = nodes(ids).into_iter().filter_map(member).collect();
        let add =
            nodes(ids).into_iter().filter(|node| member(*node).is_none()).map(|node| (node, Role::Voter)).collect();
        let epoch = catalog.partition(partition).unwrap().epoch;
        match self.change(Change::PlanMembers(MembershipProposal { partition, epoch, keep, add })).await {
            Outcome::Planned(plan) => plan,
            other => panic!("expected a membership plan, got {other:?}"),
        }
    }

    /// Executes a planned membership change in the partition's Raft group, without reporting the result to the catalog.
    pub async fn execute_plan(&self, partition: PartitionId, plan: &MembershipPlan) {
        for node in self.running().collect::<Vec<_>>().iter().cycle().take(30) {
            if node.change_members(partition, &plan.members).await.is_ok() {
                return;
            }
            sleep(ms(300)).await;
        }
        panic!("partition {partition} did not execute its membership plan");
    }

    pub async fn report_plan(&self, partition: PartitionId, plan: MembershipPlan) {
        self.change(Change::MembersChanged { partition, epoch: plan.epoch + 1, members: plan.members }).await;
    }

    pub async fn move_to(&self, partition: PartitionId, ids: &[u64]) {
        let plan = self.plan(partition, ids).await;
        self.execute_plan(partition, &plan).await;
        self.report_plan(partition, plan).await;
    }

    /// Returns the report of the node's replica of a partition, if that replica is running.
    pub fn replica(&self, id: u64, partition: PartitionId) -> Option<ReplicaReport> {
        let node = self.machines[&id].node()?;
        report(&node.client, &node.host).replicas.into_iter().find(|replica| replica.partition == partition)
    }

    pub fn leader(&self, partition: PartitionId) -> Option<u64> {
        self.machines.keys().copied().find(|id| self.replica(*id, partition).is_some_and(|replica| replica.leads))
    }

    /// Transfers a partition's leadership to the node `to`, and waits until all nodes know the new leader.
    pub async fn move_leader(&self, partition: PartitionId, to: u64) {
        let from = self.leader(partition).expect("the partition should have a leader");
        assert!(self.node(to).transfer_leadership(partition, NodeId(from), NodeId(to)).await);
        sleep(2 * SECOND).await;
        assert_eq!(self.leader(partition), Some(to));
    }

    /// Starts an isolated node that receives nothing but the stale catalog `old`.
    pub async fn start_with_catalog(&mut self, id: u64, old: &Catalog) {
        self.network.isolate(id);
        self.network.set_watch_delivery(id, Delivery::answer(ms(500), &Answer::Catalog(Some(old.encode()))));
        drop(self.launch(id).await);
        sleep(2 * SECOND).await;
        assert_eq!(*self.node(id).catalog(), *old);
    }

    pub async fn start(&mut self, id: u64) -> Result<(), ClusterError> {
        self.launch(id).await.await.expect("the node's process should still be running")
    }
}

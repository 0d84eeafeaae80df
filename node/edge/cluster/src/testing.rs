//! Nodes on paused time, without the jobs that place replicas and describe tables: a test takes each step itself.
//!
//! Unlike in the simulation, a test can read what nodes say to each other, and answer in the place of one.

mod machine;
mod wires;

pub(crate) use machine::{Machine, TestClock};
pub(crate) use stator_catalog::{Catalog, Change, Outcome};
pub(crate) use stator_environment::{Clock, RaftLog, Rows};
pub(crate) use stator_item::{NodeId, PartitionId, TableId};
pub(crate) use std::{sync::Arc, time::Duration};
pub(crate) use tokio::time::{Instant, sleep};
pub(crate) use wires::{Call, Fate, Said, Wires};

use crate::{
    ClusterError, Consistency, Impairment, Node, ReplicaReport, Settings,
    catalog::{Answer, Message},
    reporting::report,
};
use stator_catalog::{
    AcceleratorChange, BillingSpec, CapacityUpdate, GlobalIndexSpec, IndexProjection, MembershipPlan,
    MembershipProposal, NodeInfo, Role, TableDescription, TableSpec,
};
use stator_item::{Key, KeyPart};
use stator_partition::{
    Command, Refusal, Reply,
    items::{Get, UpdateItem},
};
use std::collections::{BTreeMap, BTreeSet};
use tokio::runtime::{Builder, RngSeed};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Whatever must come about at all has come about by then.
pub(crate) const AMPLE: Duration = Duration::from_secs(40);
pub(crate) const HOUR_MS: i64 = 3_600_000;
pub(crate) const CATALOG: PartitionId = PartitionId::CATALOG;

/// Machines and their wires. The settings are for nodes that start from now on.
pub(crate) struct Bench {
    pub wires: Arc<Wires>,
    pub machines: BTreeMap<u64, Machine>,
    pub settings: Settings,
    pub replica_settings: stator_replica::Settings,
    pub format: u32,
}

pub(crate) fn play(test: impl AsyncFnOnce(&mut Bench)) {
    let runtime =
        Builder::new_current_thread().enable_time().start_paused(true).rng_seed(RngSeed::from_bytes(b"")).build();
    runtime.unwrap().block_on(async {
        let mut bench = Bench {
            wires: Wires::new(),
            machines: BTreeMap::new(),
            settings: Settings::default(),
            replica_settings: Default::default(),
            format: stator_format::CLUSTER_FORMAT,
        };
        tokio::time::timeout(10 * AMPLE, Box::pin(test(&mut bench))).await.expect("the test ends");
    });
}

pub(crate) fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(crate) async fn until(what: &str, is_so: impl Fn() -> bool) {
    let by = Instant::now() + AMPLE;
    while !is_so() {
        assert!(Instant::now() < by, "never came: {what}");
        sleep(ms(10)).await;
    }
}

pub(crate) fn spec(name: &str) -> TableSpec {
    TableSpec::plain(name, "pk", BillingSpec::OnDemand { throughput: None })
}

/// The same table with a global index of the same key and capacity.
pub(crate) fn indexed(mut spec: TableSpec) -> TableSpec {
    let throughput = if let BillingSpec::Provisioned { throughput } = spec.billing { Some(throughput) } else { None };
    let (name, hash, projection) = ("index".to_owned(), vec![spec.key.hash.clone()], IndexProjection::All);
    let capacity = CapacityUpdate { throughput, ..CapacityUpdate::default() };
    spec.global_indexes.push(GlobalIndexSpec { name, hash, range: Vec::new(), vector: None, projection, capacity });
    spec
}

/// A table that avoids node 1: of two nodes the second has it, of four the last three.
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

/// Makes an item that has only its key.
pub(crate) fn write(pk: &str) -> Command {
    UpdateItem { key: key(pk), update: None, options: Default::default() }.into()
}

pub(crate) fn get(pk: &str) -> Command {
    Get { key: key(pk), projection: None }.into()
}

/// Sends a command to the partition of the key "a".
pub(crate) async fn submit(node: &Node, table: TableId, command: Command) -> Result<Reply, Refusal> {
    node.door().submit(table, key("a").token(), command, Consistency::Strong, node.deadline(10 * SECOND)).await
}

pub(crate) fn heartbeat(wall_ms: u64, impairments: &[Impairment]) -> Answer {
    let impairments = impairments.iter().copied().collect();
    Answer::Heartbeat { revision: 0, wall_ms, cluster_ms: None, accelerator: None, impairments }
}

impl Bench {
    pub fn node(&self, id: u64) -> Arc<Node> {
        self.machines[&id].node().expect("the node runs")
    }

    fn running(&self) -> impl Iterator<Item = Arc<Node>> {
        self.machines.values().filter_map(Machine::node)
    }

    /// The newest one that any node has.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.running().map(|node| node.catalog()).max_by_key(|catalog| catalog.revision()).expect("a node runs")
    }

    /// Through the first node that runs.
    pub async fn change(&self, change: Change) -> Outcome {
        let node = self.running().next().expect("a node runs");
        node.change(change, node.deadline(AMPLE)).await.expect("the change is made")
    }

    fn info(&self, id: u64, start_counter: u64) -> NodeInfo {
        let peer_address = format!("address {id}");
        NodeInfo { directory: id.into(), start_counter, peer_address, format: self.format, ..NodeInfo::default() }
    }

    /// Nodes join that have no machine: only the test answers for them.
    pub async fn admit(&self, ids: &[u64]) {
        for id in ids {
            let added = self.change(Change::AddNode { node: self.info(*id, 0), token: None }).await;
            assert_eq!(added, Outcome::Node(NodeId(*id)));
        }
    }

    /// The same for one that stores nothing.
    pub async fn admit_accelerator(&self, id: u64) {
        self.change(Change::Accelerator(AcceleratorChange::AddNode { node: self.info(id, 0), token: None })).await;
    }

    /// Nodes join and start. Node 1 makes the cluster, and has the only replica of the catalog.
    pub async fn add(&mut self, ids: &[u64]) {
        for &id in ids {
            if id != 1 {
                self.admit(&[id]).await;
            }
            self.machines.insert(id, Machine::new(self.wires.clock.twin(), id == 1));
            self.start(id).await.expect("a new node starts");
        }
    }

    /// Nodes that all have a replica of the catalog, which the first leads, and may all campaign.
    pub async fn add_voters(&mut self, ids: &[u64]) {
        self.add(ids).await;
        self.move_to(CATALOG, ids).await;
        sleep(2 * SECOND).await;
    }

    /// Ends the node's process, with the rows that it has not flushed.
    pub fn kill(&self, id: u64) {
        self.wires.unplug(NodeId(id));
        self.machines[&id].kill();
    }

    /// The same after a flush.
    pub fn stop(&self, id: u64) {
        self.machines[&id].rows.flush().unwrap();
        self.kill(id);
    }

    /// Lets the test answer the heartbeats of a node, by a clock that is so far ahead.
    pub fn beat(&self, id: u64, ahead_ms: i64, impairments: &'static [Impairment]) {
        let clock = self.wires.clock.clone();
        self.wires.answer(id, move |message| {
            let wall_ms = clock.wall_ms().saturating_add_signed(ahead_ms);
            matches!(message, Message::Heartbeat).then(|| heartbeat(wall_ms, impairments))
        });
    }

    /// An active table whose partitions know nothing of it, as the test answers for them.
    pub async fn listed_table(&self, spec: TableSpec, partitions: u64) -> Arc<TableDescription> {
        let Outcome::Table(table) = self.change(create(spec, partitions)).await else { panic!("no table") };
        self.change(Change::TableReady { id: table.id, version: table.version }).await;
        table
    }

    /// A table that takes commands.
    pub async fn table(&self, spec: TableSpec, partitions: u64) -> TableId {
        let (table, node) = (self.listed_table(spec, partitions).await, self.running().next().unwrap());
        let described = node.door().ask_all((&node.catalog(), table.id), &*table, node.deadline(AMPLE)).await;
        assert_eq!(described, vec![Ok(()); partitions as usize]);
        sleep(2 * SECOND).await;
        table.id
    }

    pub async fn delete_table(&self, name: &str) {
        let Outcome::Table(table) = self.change(Change::DeleteTable { name: name.to_owned() }).await else {
            panic!("no table")
        };
        self.change(Change::TableDeleted { id: table.id }).await;
    }

    pub fn partitions(&self, table: TableId) -> Vec<PartitionId> {
        self.catalog().routing().partitions(table).map(|partition| partition.id).collect()
    }

    /// Plans voters on these nodes.
    pub async fn plan(&self, partition: PartitionId, ids: &[u64]) -> MembershipPlan {
        let catalog = self.catalog();
        let member = |node: NodeId| catalog.member_on(partition, node);
        let keep = nodes(ids).into_iter().filter_map(member).collect();
        let add =
            nodes(ids).into_iter().filter(|node| member(*node).is_none()).map(|node| (node, Role::Voter)).collect();
        let epoch = catalog.partition(partition).unwrap().epoch;
        match self.change(Change::PlanMembers(MembershipProposal { partition, epoch, keep, add })).await {
            Outcome::Planned(plan) => plan,
            other => panic!("no plan: {other:?}"),
        }
    }

    /// Has the group change to its plan. The catalog does not hear of it.
    pub async fn follow(&self, partition: PartitionId, plan: &MembershipPlan) {
        for node in self.running().collect::<Vec<_>>().iter().cycle().take(30) {
            if node.change_members(partition, &plan.members).await.is_ok() {
                return;
            }
            sleep(ms(300)).await;
        }
        panic!("partition {partition} does not follow its plan");
    }

    pub async fn report_plan(&self, partition: PartitionId, plan: MembershipPlan) {
        self.change(Change::MembersChanged { partition, epoch: plan.epoch + 1, members: plan.members }).await;
    }

    pub async fn move_to(&self, partition: PartitionId, ids: &[u64]) {
        let plan = self.plan(partition, ids).await;
        self.follow(partition, &plan).await;
        self.report_plan(partition, plan).await;
    }

    /// The node's replica of a partition, if it runs.
    pub fn replica(&self, id: u64, partition: PartitionId) -> Option<ReplicaReport> {
        let node = self.machines[&id].node()?;
        report(&node.client, &node.host).replicas.into_iter().find(|replica| replica.partition == partition)
    }

    pub fn leader(&self, partition: PartitionId) -> Option<u64> {
        self.machines.keys().copied().find(|id| self.replica(*id, partition).is_some_and(|replica| replica.leads))
    }

    /// Has the leadership handed over, and waits until all know of it.
    pub async fn lead_on(&self, partition: PartitionId, to: u64) {
        let from = self.leader(partition).expect("a leader");
        assert!(self.node(to).hand_over(partition, NodeId(from), NodeId(to)).await);
        sleep(2 * SECOND).await;
        assert_eq!(self.leader(partition), Some(to));
    }

    /// Starts a node that hears nothing but an old catalog.
    pub async fn start_by(&mut self, id: u64, old: &Catalog) {
        self.wires.isolate(id);
        self.wires.watches_of(id, Fate::answer(ms(500), &Answer::Catalog(Some(old.encode()))));
        drop(self.launch(id).await);
        sleep(2 * SECOND).await;
        assert_eq!(*self.node(id).catalog(), *old);
    }

    pub async fn start(&mut self, id: u64) -> Result<(), ClusterError> {
        self.launch(id).await.await.expect("the process lives")
    }
}

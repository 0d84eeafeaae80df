//! What schedules play on: nodes with a table of two partitions on three of them, and a hand on everything.

use super::Played;
use crate::{
    client::{Begun, ask_node, begin, create_table, end},
    cluster::Cluster,
    run::runtime,
    stores::Stores,
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Catalog, Change, MembershipPlan, MembershipProposal, Outcome, Role};
use stator_cluster::ReplicaReport;
use stator_item::{KeyPart, NodeId, PartitionId, TableId, Token};
use stator_jobs::AllSettings;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

/// Whatever must come about at all has come about by then, in simulated time.
pub const AMPLE: Duration = Duration::from_secs(120);
/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// A write that is not done by then is given up.
pub const WRITE_MAX: Duration = Duration::from_secs(1);
/// Elections are over by then, also those that clocks at half the speed time.
pub const ELECTED_WITHIN: Duration = Duration::from_secs(8);
/// A leader that is sure of itself answers sooner.
pub const READ_MAX: Duration = Duration::from_millis(40);
/// The nodes that hold the table.
pub const HOLDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

pub struct Stage {
    pub cluster: Arc<Cluster>,
    pub table: TableId,
    /// The last number that was written, or may have been.
    last: u32,
}

/// Who leads a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Leadership {
    pub term: u64,
    pub leader: NodeId,
}

/// An answer of the API: status and body.
pub type Answer = (u16, Json);

/// Plays on a cluster of three that is dissolved afterwards. What breaks in the nodes, or never comes about, is broken as well.
pub fn play(seed: u64, settings: AllSettings, schedule: impl AsyncFnOnce(&mut Stage) -> Played) -> Played {
    play_on(&HOLDERS, seed, settings, schedule)
}

/// The same on a cluster of these nodes.
pub fn play_on(
    nodes: &[NodeId],
    seed: u64,
    settings: AllSettings,
    schedule: impl AsyncFnOnce(&mut Stage) -> Played,
) -> Played {
    play_prepared(nodes, seed, settings, |_| (), schedule)
}

/// The same, with object stores that are prepared before any node starts.
pub fn play_prepared(
    nodes: &[NodeId],
    seed: u64,
    settings: AllSettings,
    prepare: impl FnOnce(&Stores),
    schedule: impl AsyncFnOnce(&mut Stage) -> Played,
) -> Played {
    let whole = async {
        // What is lost, or late, is the schedule's business.
        let cluster = Cluster::calm(seed, settings);
        prepare(&cluster.stores);
        let mut stage = Stage::build(cluster.clone(), nodes).await;
        let mut played = schedule(&mut stage).await;
        cluster.dissolve();
        played.broken.extend(cluster.world.panics());
        played
    };
    let unwound = catch_unwind(AssertUnwindSafe(|| runtime(seed).block_on(whole)));
    unwound.unwrap_or_else(|panic| {
        let said = panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "a panic without words".to_owned());
        Played { moments: 0, broken: vec![said] }
    })
}

/// Settings without quiescence, which would change the timing of a schedule.
pub fn never_quiescent() -> AllSettings {
    let mut settings = AllSettings::default();
    settings.consensus.quiesce_after_ms = None;
    settings
}

pub fn key(pk: &str) -> Json {
    json!({"pk": {"S": pk}})
}

fn item(pk: &str, n: u32) -> Json {
    json!({"pk": {"S": pk}, "n": {"N": n.to_string()}})
}

impl Stage {
    pub const TABLE: &str = "table";

    async fn build(cluster: Arc<Cluster>, nodes: &[NodeId]) -> Stage {
        for &id in nodes {
            assert_eq!(cluster.add(1.0).await, Ok(id));
        }
        let table = create_table(&cluster, HOLDERS[0], Stage::TABLE).await.expect("a table");
        let node = cluster.node(HOLDERS[0]).expect("it has just started");
        let is_replicated = |catalog: &Catalog| {
            catalog.plans().len() == 0 && catalog.partitions().all(|partition| partition.members.len() == nodes.len())
        };
        assert!(node.catalog_becomes(is_replicated, node.deadline(AMPLE)).await, "the table never had its replicas");
        Stage { cluster, table, last: 0 }
    }

    /// The table was made again, and is another one.
    pub fn know_table(&mut self) {
        let catalog = self.cluster.newest_catalog().expect("a node is up");
        self.table = catalog.table(Stage::TABLE).expect("it was made").id;
    }

    /// Waits until the catalog is so, and plans nothing.
    pub async fn catalog_becomes(&self, what: &str, is_so: impl Fn(&Catalog) -> bool) {
        let is_so = |stage: &Stage| {
            stage.cluster.newest_catalog().is_some_and(|catalog| catalog.plans().len() == 0 && is_so(&catalog))
        };
        assert!(self.comes(AMPLE, is_so).await, "never came: {what}");
    }

    /// Two more nodes, which get replicas of the catalog only.
    pub async fn grow_to_five(&self) {
        for id in [NodeId(4), NodeId(5)] {
            assert_eq!(self.cluster.add(1.0).await, Ok(id));
        }
        let has_five =
            |catalog: &Catalog| catalog.partition(PartitionId::CATALOG).is_some_and(|group| group.members.len() == 5);
        self.catalog_becomes("five replicas of the catalog", has_five).await;
    }

    /// Plans to move the key's partition to these nodes. The first has a replica of it, and is asked.
    pub async fn plan_move(&self, pk: &str, nodes: [u64; 3]) -> MembershipPlan {
        let (nodes, partition) = (nodes.map(NodeId), self.partition_of(pk));
        let catalog = self.cluster.newest_catalog().expect("a node is up");
        let epoch = catalog.partition(partition).expect("the key has it").epoch;
        let keep = nodes.iter().filter_map(|node| catalog.member_on(partition, *node)).collect();
        let new = nodes.into_iter().filter(|node| catalog.member_on(partition, *node).is_none());
        let plan = MembershipProposal { partition, epoch, keep, add: new.map(|node| (node, Role::Voter)).collect() };
        let node = self.cluster.node(nodes[0]).expect("it runs");
        match node.change(Change::PlanMembers(plan), node.deadline(AMPLE)).await {
            Ok(Outcome::Planned(plan)) => plan,
            other => panic!("no plan: {other:?}"),
        }
    }

    /// The same, until it is there.
    pub async fn move_to(&self, pk: &str, nodes: [u64; 3]) {
        let (partition, plan) = (self.partition_of(pk), self.plan_move(pk, nodes).await);
        let is_moved = |catalog: &Catalog| catalog.partition(partition).is_some_and(|now| now.members == plan.members);
        self.catalog_becomes("the move", is_moved).await;
    }

    /// Writes the next number again and again until one is acknowledged. What is broken if none is within that time.
    pub async fn unserved(&mut self, through: NodeId, pk: &str, within: Duration) -> Option<String> {
        let (by, mut last) = (self.now() + within, None);
        while self.now() < by {
            last = self.put(through, pk, by - self.now()).await;
            if matches!(last, Some((200, _))) {
                return None;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Some(format!("node {through} took no write of {pk} within {within:?}: {last:?}"))
    }

    /// Asks a node to make a table.
    pub fn begin_table(&self, through: NodeId, name: &str) -> Option<Begun> {
        let body = json!({
            "TableName": name, "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
        });
        self.begin(through, Operation::CreateTable, body)
    }

    /// Waits until it is so; `false`: not within that time.
    pub async fn comes(&self, within: Duration, is_so: impl Fn(&Stage) -> bool) -> bool {
        let by = self.now() + within;
        while !is_so(self) {
            if self.now() >= by {
                return false;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        true
    }

    pub fn now(&self) -> Duration {
        self.cluster.world.now()
    }

    pub fn partition_of(&self, pk: &str) -> PartitionId {
        let catalog = self.cluster.newest_catalog().expect("a node is up");
        let token = Token::of(&KeyPart::String(pk.into()));
        catalog.routing().partition(self.table, token).expect("each token has a partition").id
    }

    /// The `number`th key of the partition in which "key 0" is, or of the other one.
    pub fn pk(&self, number: usize, is_beside: bool) -> String {
        let first = self.partition_of("key 0");
        let mut all = (0..).map(|number: usize| format!("key {number}"));
        all.by_ref().filter(|pk| (self.partition_of(pk) == first) == is_beside).nth(number).expect("keys have no end")
    }

    /// A request, worked on as a task of the node; `None`: no answer in time.
    pub async fn ask(&self, through: NodeId, operation: Operation, body: Json, patience: Duration) -> Option<Answer> {
        ask_node(&self.cluster, through, (operation, &body), patience).await
    }

    /// Waits for the answer to a request; `None`: none in time.
    pub async fn end(&self, begun: Begun, patience: Duration) -> Option<Answer> {
        end(begun, patience).await
    }

    /// Hands a request to a node; `None`: it does not run.
    pub fn begin(&self, through: NodeId, operation: Operation, body: Json) -> Option<Begun> {
        begin(&self.cluster, through, operation, &body)
    }

    /// Whether the next number was written and acknowledged; it is in [`last`](Stage::last) either way.
    pub async fn put_next(&mut self, through: NodeId, pk: &str, patience: Duration) -> bool {
        self.put(through, pk, patience).await.is_some_and(|(status, _)| status == 200)
    }

    /// Writes the next number; it is in [`last`](Stage::last) whatever the answer.
    pub async fn put(&mut self, through: NodeId, pk: &str, patience: Duration) -> Option<Answer> {
        self.last += 1;
        let body = json!({"TableName": Stage::TABLE, "Item": item(pk, self.last)});
        self.ask(through, Operation::PutItem, body, patience).await
    }

    /// Begins a write.
    pub fn begin_put(&self, through: NodeId, pk: &str) -> Option<Begun> {
        self.begin(through, Operation::PutItem, json!({"TableName": Stage::TABLE, "Item": item(pk, 0)}))
    }

    pub fn last(&self) -> u32 {
        self.last
    }

    /// A strong read, as a request.
    pub fn get(pk: &str) -> Json {
        json!({"TableName": Stage::TABLE, "Key": key(pk), "ConsistentRead": true})
    }

    /// The number that an item has, read strongly; `None`: no answer in time, or a refusal. An item that is not there has 0.
    pub async fn read(&self, through: NodeId, pk: &str, patience: Duration) -> Option<u32> {
        number_in(self.ask(through, Operation::GetItem, Stage::get(pk), patience).await?)
    }

    /// A write on condition that the item is there; `None`: no answer within three seconds.
    pub async fn put_if_there(&self, through: NodeId, pk: &str) -> Option<Answer> {
        let body =
            json!({"TableName": Stage::TABLE, "Item": item(pk, 0), "ConditionExpression": "attribute_exists(pk)"});
        self.ask(through, Operation::PutItem, body, Duration::from_secs(3)).await
    }

    /// A transaction that puts the number to all these keys.
    pub fn put_all(pks: &[&str], n: u32) -> Json {
        let puts: Vec<Json> =
            pks.iter().map(|pk| json!({"Put": {"TableName": Stage::TABLE, "Item": item(pk, n)}})).collect();
        json!({"TransactItems": puts})
    }

    /// A transaction that puts the one item and deletes the other.
    pub fn put_and_delete(put: &str, delete: &str) -> Json {
        json!({"TransactItems": [
            {"Put": {"TableName": Stage::TABLE, "Item": item(put, 1)}},
            {"Delete": {"TableName": Stage::TABLE, "Key": key(delete)}},
        ]})
    }

    /// A transaction that reads all these keys.
    pub fn get_all(pks: &[&str]) -> Json {
        let gets: Vec<Json> =
            pks.iter().map(|pk| json!({"Get": {"TableName": Stage::TABLE, "Key": key(pk)}})).collect();
        json!({"TransactItems": gets})
    }

    pub async fn reports(&self, partition: PartitionId) -> Vec<(NodeId, ReplicaReport)> {
        let mut found = Vec::new();
        for id in self.cluster.nodes() {
            let Some(node) = self.cluster.node(id) else { continue };
            let report = node.report_of(id).await.unwrap_or_default();
            found.extend(report.replicas.into_iter().filter(|replica| replica.partition == partition).map(|r| (id, r)));
        }
        found
    }

    /// The newest leader that believes to be one.
    pub async fn leadership(&self, partition: PartitionId) -> Option<Leadership> {
        let leading = self.reports(partition).await.into_iter().filter(|(_, replica)| replica.leads);
        leading.map(|(leader, replica)| Leadership { term: replica.term, leader }).max()
    }

    /// Has the leadership handed over until this node has it.
    pub async fn lead_on(&self, partition: PartitionId, to: NodeId) -> Leadership {
        let (node, by) = (self.cluster.node(to).expect("it runs"), self.now() + AMPLE);
        loop {
            assert!(self.now() < by, "node {to} never leads partition {partition}");
            match self.leadership(partition).await {
                Some(now) if now.leader == to => return now,
                Some(now) => drop(node.hand_over(partition, now.leader, to).await),
                None => {}
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The leader of the key's partition, which has just written, loses its power.
    pub async fn crash_leader(&self, pk: &str) -> NodeId {
        let leader = self.leadership(self.partition_of(pk)).await.expect("it has just written").leader;
        self.cluster.crash(leader);
        leader
    }

    /// Whether the node leads the partition, and its group is quiescent.
    pub async fn is_quiescent(&self, leader: NodeId, partition: PartitionId) -> bool {
        let reports = self.reports(partition).await;
        reports.iter().any(|(id, replica)| *id == leader && replica.leads && replica.asleep)
    }

    /// Waits until the partition of the key has a leader that writes, and all replicas have all entries.
    pub async fn settled(&mut self, pk: &str) -> Leadership {
        let (partition, by) = (self.partition_of(pk), self.now() + AMPLE);
        loop {
            assert!(self.now() < by, "the partition did not settle: {:?}", self.reports(partition).await);
            tokio::time::sleep(Duration::from_millis(300)).await;
            let Some(leadership) = self.leadership(partition).await else { continue };
            if !self.put_next(leadership.leader, pk, WRITE_MAX).await {
                continue;
            }
            tokio::time::sleep(Duration::from_millis(600)).await;
            let reports = self.reports(partition).await;
            let first = reports.first().map_or(0, |(_, replica)| replica.applied_index);
            let is_even = |(_, replica): &(NodeId, ReplicaReport)| {
                replica.term == leadership.term && replica.applied_index == first && replica.last_index == first
            };
            if reports.len() == 3 && reports.iter().all(is_even) && self.leadership(partition).await == Some(leadership)
            {
                return leadership;
            }
        }
    }

    /// Waits for another leader of a later term; `None`: there was none within that time.
    pub async fn successor(&self, pk: &str, former: Leadership, within: Duration) -> Option<Leadership> {
        let (partition, by) = (self.partition_of(pk), self.now() + within);
        while self.now() < by {
            let now = self.leadership(partition).await;
            if let Some(next) = now.filter(|now| now.term > former.term && now.leader != former.leader) {
                return Some(next);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        None
    }

    /// Starts a node that was killed. `false`: it does not come back, which is broken.
    pub async fn bring_back(&self, node: NodeId, played: &mut Played) -> bool {
        let started = self.cluster.start(node).await;
        played.broken.extend(started.as_ref().err().map(|reason| format!("node {node} did not come back: {reason}")));
        started.is_ok()
    }

    /// Nobody hears the node, and it hears nobody.
    pub fn isolate(&self, node: NodeId) {
        for other in self.others(node) {
            self.cluster.wires.cut(node, other);
            self.cluster.wires.cut(other, node);
        }
    }

    pub fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.cluster.nodes().into_iter().filter(|other| *other != node).collect()
    }

    /// Has a successor acknowledge writes, and asks the former leader for each at once. `None`: nobody acknowledged anything within
    /// that time; else what the former leader answered from the past, if it did.
    pub async fn stale_read(&mut self, pk: &str, former: Leadership, within: Duration) -> Option<Option<String>> {
        let by = self.now() + within;
        let mut acknowledged = None;
        while self.now() < by {
            let left = by - self.now();
            let Some(next) = self.successor(pk, former, left).await else { break };
            if !self.put_next(next.leader, pk, WRITE_MAX).await {
                continue;
            }
            let written = self.last;
            acknowledged = Some(None);
            match self.read(former.leader, pk, READ_MAX).await {
                Some(read) if read < written => {
                    let (former, next) = (former.leader, next.leader);
                    return Some(Some(format!(
                        "node {former} answered {read}, node {next} had acknowledged {written}"
                    )));
                }
                Some(_) => {}
                // It is not sure of itself any more.
                None => break,
            }
        }
        acknowledged
    }
}

/// The number in an answer to a read.
pub fn number_in((status, body): Answer) -> Option<u32> {
    match &body["Item"]["n"]["N"] {
        _ if status != 200 => None,
        Json::String(text) => text.parse().ok(),
        _ => Some(0),
    }
}

/// Whether a write was refused because its condition did not hold.
pub fn is_condition_refused((status, body): &Answer) -> bool {
    let kind = body["__type"].as_str().unwrap_or_default();
    *status == 400 && kind.ends_with("ConditionalCheckFailedException")
}

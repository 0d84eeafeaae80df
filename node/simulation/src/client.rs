//! Clients of a simulated cluster. They stand outside of it: their messages to a node take time, and a node's death leaves them
//! without an answer.

use crate::{clock, cluster::Cluster, functions, strong_door, wire, world::World};
use bytes::Bytes;
use serde_json::{Value as Json, json};
use stator_api::Operation as Api;
use stator_catalog::{BillingSpec, Change, TableSpec, TableStatus};
use stator_environment::Environment;
use stator_gateway::Gateway;
use stator_item::{NodeId, TableId};
use stator_workloads::{BoxFuture, Operation, Outcome, Surroundings, client::Failure};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// How long a client waits for an answer: a little longer than a node tries.
pub(crate) const CLIENT_WAIT: Duration = Duration::from_secs(5);
/// How long a node tries.
pub const NODE_WAIT: Duration = Duration::from_secs(4);
/// Looks at something that has to come about, and the time between two.
pub(crate) const LOOKS_MAX: usize = 800;
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Of a scan of a whole table.
const PAGES_MAX: usize = 1_000;

/// A request that a node works on: status and body of its answer.
pub type Begun = oneshot::Receiver<(u16, Vec<u8>)>;

pub struct Client {
    pub cluster: Arc<Cluster>,
    pub number: u64,
    /// The one node that it asks; `None`: each time another.
    pub node: Option<NodeId>,
}

impl Client {
    /// A node, a random one, if it runs.
    fn choose(&self) -> Option<(NodeId, Arc<Gateway>)> {
        let nodes = self.cluster.nodes();
        let at = self.cluster.world.throw(|dice| dice.below(nodes.len() as u64)) as usize;
        let node = self.node.or(nodes.get(at).copied())?;
        Some((node, self.cluster.gateway(node)?))
    }

    /// A message between client and node is under way.
    async fn delay(&self) {
        let delay = self.cluster.world.throw(|dice| dice.between(Duration::from_micros(100), Duration::from_millis(3)));
        tokio::time::sleep(delay).await;
    }

    async fn carry_out(&self, operation: Operation) -> Outcome {
        self.delay().await;
        let world = &self.cluster.world;
        let refused = || Err(Failure::Definite("connection refused".to_owned()));
        let (Some((id, gateway)), number) = (self.choose(), self.number) else {
            // Nothing was sent.
            tokio::time::sleep(Duration::from_millis(50)).await;
            return refused();
        };
        let Some(environment) = self.cluster.environment(id) else { return refused() };
        world.note(|| format!("client {number} -> node {id}: {}", brief(&operation)));
        if let Some(outcome) = functions::carry_out(&self.cluster, id, &operation).await {
            self.delay().await;
            return outcome;
        }
        let gateway =
            self.cluster.node(id).and_then(|node| strong_door::gateway_for(&node, &operation)).unwrap_or(gateway);
        let (api, body) = wire::request(&operation);
        let begun = spawn_request(&environment, gateway, api, Bytes::from(body));
        let outcome = match tokio::time::timeout(CLIENT_WAIT, begun).await {
            Ok(Ok((status, body))) => wire::outcome(&operation, status, &body),
            Ok(Err(_)) => Err(Failure::Unknown("connection reset".to_owned())),
            Err(_) => Err(Failure::Unknown("no answer".to_owned())),
        };
        self.delay().await;
        world.note(|| format!("client {number} <- node {id}: {outcome:?}"));
        outcome
    }
}

impl stator_workloads::Client for Client {
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
        Box::pin(self.carry_out(operation))
    }
}

/// An operation in a line.
fn brief(operation: &Operation) -> String {
    format!("{operation:?}").replace("Text(", "(").replace("Number(", "(")
}

impl Surroundings for World {
    fn random_below(&self, end: u64) -> u64 {
        self.throw(|dice| dice.below(end))
    }

    fn now_us(&self) -> u64 {
        self.now().as_micros() as u64
    }

    fn wall_s(&self) -> i64 {
        clock::right_wall_ms(self.now()) as i64 / 1_000
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// Hands a request to a node, which works on it as a task of its own; `None`: it does not run.
pub(crate) fn begin(cluster: &Cluster, through: NodeId, operation: Api, body: &Json) -> Option<Begun> {
    let (gateway, environment) = (cluster.gateway(through)?, cluster.environment(through)?);
    Some(spawn_request(&environment, gateway, operation, Bytes::from(body.to_string())))
}

pub(crate) fn spawn_request(environment: &Environment, gateway: Arc<Gateway>, operation: Api, body: Bytes) -> Begun {
    let (sender, receiver) = oneshot::channel();
    let answering = async move {
        // Whoever asked may have given up.
        let _ = sender.send(gateway.ask(operation, body).await);
    };
    environment.tasks.spawn("request", Box::pin(answering));
    receiver
}

/// Asks a node and waits so long for its answer. `None`: it is down, or did not answer.
pub(crate) async fn ask_node(
    cluster: &Cluster,
    through: NodeId,
    (operation, body): (Api, &Json),
    patience: Duration,
) -> Option<(u16, Json)> {
    end(begin(cluster, through, operation, body)?, patience).await
}

/// Waits for the answer to a request; `None`: none in time.
pub(crate) async fn end(begun: Begun, patience: Duration) -> Option<(u16, Json)> {
    let (status, said) = tokio::time::timeout(patience, begun).await.ok()?.ok()?;
    Some((status, serde_json::from_slice(&said).expect("replies are JSON")))
}

/// Asks the node at that place among all, counted round.
pub(crate) async fn ask(cluster: &Cluster, at: usize, operation: Api, body: &Json) -> Option<(u16, Json)> {
    let nodes = cluster.nodes();
    ask_node(cluster, nodes[at % nodes.len()], (operation, body), CLIENT_WAIT).await
}

/// How a client asks again and again.
pub(crate) struct Asking {
    pub answer_max: Duration,
    pub again_after: Duration,
    pub in_all: Duration,
}

impl Asking {
    /// Outlasts the faults of a seed, and costs it few requests.
    const AMONG_FAULTS: Asking =
        Asking { answer_max: CLIENT_WAIT, again_after: LOOK_EVERY, in_all: Duration::from_secs(5 * 60) };

    /// Asks one node after the other until one says what is wanted.
    pub async fn until<T>(
        &self,
        cluster: &Cluster,
        (operation, body): (Api, Json),
        wanted: impl Fn(u16, &Json) -> Option<T>,
    ) -> Result<T, String> {
        let (by, mut last) = (cluster.world.now() + self.in_all, None);
        for at in (0..).take_while(|_| cluster.world.now() < by) {
            let nodes = cluster.nodes();
            let said = ask_node(cluster, nodes[at % nodes.len()], (operation, &body), self.answer_max).await;
            if let Some(found) = said.as_ref().and_then(|(status, said)| wanted(*status, said)) {
                return Ok(found);
            }
            last = said.or(last);
            tokio::time::sleep(self.again_after).await;
        }
        let (region, body) = (&cluster.place.region, body.to_string());
        Err(format!("{region}: {operation:?} {body:.300} is never answered as it should be: {last:?}"))
    }
}

/// [`Asking::until`] for the clients of a seed.
pub(crate) async fn until<T>(
    cluster: &Cluster,
    request: (Api, Json),
    wanted: impl Fn(u16, &Json) -> Option<T>,
) -> Result<T, String> {
    Asking::AMONG_FAULTS.until(cluster, request, wanted).await
}

/// The description in an answer about an export, an import or bulk puts, if that job has ended.
pub(crate) fn ended_job(said: &Json) -> Option<&Json> {
    said.as_object()?.values().find(|job| job.get("EndTime").is_some())
}

/// The answer, once the request has succeeded.
pub(crate) async fn done(cluster: &Cluster, operation: Api, body: Json) -> Result<Json, String> {
    until(cluster, (operation, body), |status, said| (status == 200).then(|| said.clone())).await
}

/// All items of a table, read strongly, each as its JSON.
pub(crate) async fn scan(cluster: &Cluster, table: &str) -> Result<BTreeSet<String>, String> {
    let (mut items, mut scan) = (BTreeSet::new(), json!({"TableName": table, "ConsistentRead": true}));
    for _ in 0..PAGES_MAX {
        let mut page = done(cluster, Api::Scan, scan.clone()).await?;
        items.extend(page["Items"].as_array().into_iter().flatten().map(Json::to_string));
        match page["LastEvaluatedKey"].take() {
            Json::Null => return Ok(items),
            key => scan["ExclusiveStartKey"] = key,
        }
    }
    Err(format!("a scan of {table} in {} has no end", cluster.place.region))
}

/// Makes a table and waits until it is active.
pub async fn create_table(cluster: &Cluster, through: NodeId, name: &str) -> Result<TableId, String> {
    let table = TableSpec::plain(name, "pk", BillingSpec::OnDemand { throughput: None });
    create(cluster, through, table, 2).await
}

/// The same of any table, with so many partitions.
pub async fn create(cluster: &Cluster, through: NodeId, table: TableSpec, partitions: u64) -> Result<TableId, String> {
    let node = cluster.node(through).ok_or("the node is down")?;
    let name = &table.name.clone();
    let partitions = Some(partitions);
    let change = Change::CreateTable { table: Box::new(table), partitions, tables_max: None, avoid: Vec::new() };
    let deadline = node.deadline(Duration::from_secs(30));
    node.change(change, deadline).await.map_err(|error| error.to_string())?;
    let active = node
        .catalog_becomes(
            |catalog| catalog.table(name).is_some_and(|table| table.status == TableStatus::Active),
            deadline,
        )
        .await;
    match node.catalog().table(name) {
        Some(table) if active => Ok(table.id),
        _ => Err("the table did not become active".to_owned()),
    }
}

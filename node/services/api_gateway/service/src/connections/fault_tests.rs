//! Failure detection and `$disconnect` on real nodes with Lambda's queue, under random faults.

use super::*;
use crate::{
    faults::{Fault, NODES, for_each_seed, heal, random_ms},
    listener::{Budget, websocket::SocketLimits},
};
use stator_api_gateway_model::{
    protocol::{Request, RequestMetadata},
    state::{Api, ApiChange, ApiKind, Stage, Transaction},
};
use stator_catalog::{Change, SystemTable};
use stator_cluster::Consistency;
use stator_environment::Random;
use stator_functions::{
    Deployment, Invocation, InvocationResult, Outcome, ProvisionedCount, ProvisionedTarget, RunError,
};
use stator_lambda_model::state::{
    FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec, UploadedCode,
};
use stator_lambda_service::{FunctionRunner, FunctionsDeps, JobSettings};
use stator_messaging::Messaging;
use stator_objects::MemoryBuckets;
use stator_testkit_nodes::{ACCOUNT_ID, REGION, TIMEOUT, TestNodes, wait_until};
use std::{collections::BTreeSet, net::Ipv4Addr};
use tokio::time::{Instant, sleep};

/// The clients of all nodes, and the function of `$disconnect`.
#[derive(Default)]
struct History {
    /// The connections whose handshake has succeeded, by id. A killed node drops its connections.
    accepted: Mutex<BTreeMap<String, Weak<Connection>>>,
    disconnected: Mutex<BTreeSet<String>>,
    /// The nodes that have closed a socket although its client stayed.
    closing_nodes: Mutex<BTreeSet<u64>>,
    /// Collected, because a panic would end only the node's task.
    violations: Mutex<Vec<String>>,
    is_ending: AtomicBool,
}

impl History {
    fn is_open(&self, id: &str) -> bool {
        let connection = self.accepted.lock().get(id).and_then(Weak::upgrade);
        connection.is_some_and(|connection| connection.sender.close_status().is_none())
    }

    fn ids(&self) -> Vec<String> {
        self.accepted.lock().keys().cloned().collect()
    }

    fn check(&self) {
        assert_eq!(*self.violations.lock(), Vec::<String>::new());
    }

    async fn wait_for_disconnects(&self, ids: &[String]) {
        wait_until("$disconnect", async || ids.iter().all(|id| self.disconnected.lock().contains(id))).await;
    }
}

impl FunctionRunner for History {
    fn run(&self, _: Arc<Deployment>, invocation: Invocation) -> BoxFuture<'_, Result<InvocationResult, RunError>> {
        let id: String = serde_json::from_slice(&invocation.payload).unwrap();
        if self.is_open(&id) {
            self.violations.lock().push(format!("the open connection {id} got $disconnect"));
        }
        self.disconnected.lock().insert(id);
        let (outcome, duration) = (Outcome::Succeeded { payload: Bytes::new() }, Duration::ZERO);
        let result = InvocationResult {
            outcome,
            log_tail: Vec::new(),
            duration,
            billed: duration,
            init: None,
            max_memory_mb: 1,
        };
        Box::pin(async { Ok(result) })
    }

    fn refusal<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<RunError>> {
        Box::pin(async { None })
    }

    fn provision(&self, _: Vec<ProvisionedTarget>) -> Vec<ProvisionedCount> {
        Vec::new()
    }

    fn forget(&self, _: &str) {}
}

fn create_function() -> Change {
    let configuration =
        FunctionConfiguration::new("python3.12", &format!("arn:aws:iam::{ACCOUNT_ID}:role/any"), "app.handle");
    let spec = Box::new(FunctionSpec { name: "f".into(), configuration, is_arm: false, tags: BTreeMap::new() });
    let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 9 }, uploaded_ms: 1_800_003_600_000 };
    let kind = FunctionChangeKind::Create { spec, code, publish: false, code_bytes_max: None };
    FunctionChange { function: "f".into(), kind, revision: 1, expected_revision: None }.into()
}

fn create_api() -> Change {
    let (mut transaction, stages) = (Transaction::for_test(), [("live".into(), Stage::default())].into());
    transaction.put_api(Api { id: "a".into(), kind: ApiKind::WebSocket, stages, ..Api::default() });
    ApiChange { expected_revision: None, ..transaction.change(false).unwrap().unwrap() }.into()
}

struct Cluster {
    nodes: TestNodes<Arc<Functions>>,
    connections: BTreeMap<u64, Arc<Connections>>,
    history: Arc<History>,
}

impl Cluster {
    async fn start() -> Cluster {
        stator_lambda_model::state::register();
        let history = Arc::new(History::default());
        let runner = history.clone();
        let nodes = TestNodes::start(3, move |jobs, registry| {
            let (node, buckets) = (jobs.node.clone(), Arc::new(MemoryBuckets::default()));
            let deps = FunctionsDeps {
                environment: node.environment().clone(),
                partition_client: node.partition_client(),
                tables: node.clone(),
                membership: node,
                runner: runner.clone(),
                buckets: buckets.clone(),
                settings: stator_lambda_service::Settings { policies_are_enforced: false, ..Default::default() },
            };
            let (functions, mut messaging) =
                (Functions::new(deps, registry), Messaging::new(jobs, &Default::default(), registry));
            let (settings, invoker) = (JobSettings::default(), functions.clone());
            let destinations = (jobs.node.partition_client(), buckets as _);
            stator_lambda_service::start_jobs(jobs, &mut messaging, &settings, invoker, destinations, None, registry);
            messaging.start(jobs, registry);
            functions
        });
        let mut cluster = Cluster { nodes: nodes.await, connections: BTreeMap::new(), history };
        for change in [create_function(), create_api()] {
            let node = cluster.nodes.node(1);
            node.change(change, node.deadline(TIMEOUT)).await.unwrap();
        }
        cluster.serve(&NODES);
        cluster
    }

    /// Starts the service and its clients on nodes that have just started.
    fn serve(&mut self, ids: &[u64]) {
        for &id in ids {
            let (node, functions) = (self.nodes.node(id), self.nodes.services(id).clone());
            let connections =
                Connections::start(node, self.nodes.network.port(node.id()), functions, &mut Registry::default());
            node.run("clients", accept_clients(connections.clone(), self.history.clone()));
            node.run("caller", call_connections(connections.clone(), self.history.clone()));
            self.connections.insert(id, connections);
        }
    }

    /// Asserts that the others deliver `$disconnect` for each connection of a dead node, and then answer 410.
    async fn check_dead(&self, dead: u64) {
        let mut ids = self.history.ids();
        ids.retain(|id| ConnectionId::parse(id).unwrap().node.0 == dead);
        self.history.wait_for_disconnects(&ids).await;
        for (_, connections) in self.connections.iter().filter(|(node, _)| **node != dead) {
            for id in &ids {
                assert_eq!(connections.call(id, Operation::Get, Bytes::new()).await, Err(CallError::Gone), "{id}");
            }
        }
    }

    async fn has_rows(&self, node: u64) -> bool {
        let Connections { items, node: caller, .. } = &*self.connections[&1];
        let (table, hash) = (items.existing_table(SystemTable::API_CONNECTIONS).unwrap(), node.to_string());
        let page = items.query(table, &hash, (None, None), 1, Consistency::Strong, caller.deadline(TIMEOUT)).await;
        !page.unwrap().items.is_empty()
    }
}

async fn accept_clients(connections: Arc<Connections>, history: Arc<History>) {
    let environment = connections.node.environment();
    while !history.is_ending.load(SeqCst) {
        let lifetime = random_ms(&*environment.random, 0..60_000);
        environment.tasks.spawn("client", Box::pin(serve_client(connections.clone(), history.clone(), lifetime)));
        sleep(random_ms(&*environment.random, 0..8_000)).await;
    }
}

/// Uses [`Connections`] as `serve::websocket` does, for a client that leaves after `lifetime`.
async fn serve_client(connections: Arc<Connections>, history: Arc<History>, lifetime: Duration) {
    let id = connections.new_id("a", "live");
    let Some(mut registration) = connections.register(new_connection(&connections.node, id.clone())) else { return };
    let disconnect = disconnect_of(&id);
    if registration.store(&disconnect).await.is_err() {
        return drop(registration.finish(None).await);
    }
    let (connection, end) = (registration.connection.clone(), Instant::now() + lifetime);
    history.accepted.lock().insert(id, Arc::downgrade(&connection));
    while Instant::now() < end && !history.is_ending.load(SeqCst) {
        if connection.sender.close_status().is_some() {
            history.closing_nodes.lock().insert(connections.node.id().0);
            break;
        }
        sleep(Duration::from_millis(200)).await;
    }
    connection.sender.close(Close::new(1000, ""));
    drop(registration.finish(Some(disconnect)).await);
}

fn disconnect_of(id: &str) -> Disconnect {
    let target = DisconnectTarget::Function {
        function_arn: format!("arn:aws:lambda:{REGION}:{ACCOUNT_ID}:function:f"),
        request_id: id.to_owned(),
        trace_id: String::new(),
        event: format!("\"{id}\""),
    };
    Disconnect { source_arn: String::new(), role_arn: None, target }
}

fn new_connection(node: &Node, id: String) -> Connection {
    let metadata =
        RequestMetadata { source: Ipv4Addr::LOCALHOST.into(), is_secure: false, port: 80, random: 0, time_ms: 0 };
    let head = http::Request::get("/").header("host", "a").body(()).unwrap().into_parts().0;
    let info = Arc::new(ConnectionInfo::new(id, &Request::new(head, Vec::new(), metadata).unwrap()));
    let limits =
        SocketLimits { frame_bytes_max: 1, message_bytes_max: 1, idle_timeout: TIMEOUT, duration_max: TIMEOUT };
    let sender = Sender::new(node.environment().clone(), Budget::new(0, Gauge::default()), limits);
    Connection { info, sender, stage_created_ms: 0 }
}

/// Calls GetConnection for random connections of all nodes, half of them open.
async fn call_connections(connections: Arc<Connections>, history: Arc<History>) {
    let environment = connections.node.environment();
    for wants_open in [true, false].into_iter().cycle() {
        sleep(Duration::from_millis(200)).await;
        let ids = history.ids().into_iter().filter(|id| history.is_open(id) == wants_open);
        let Some(id) = ids.min_by_key(|_| environment.random.next_u64()) else { continue };
        let (connections, history) = (connections.clone(), history.clone());
        let call = async move {
            let result = connections.call(&id, Operation::Get, Bytes::new()).await;
            if (result == Err(CallError::Gone) && history.is_open(&id)) || (result.is_ok() && !wants_open) {
                let (node, state) = (connections.node.id(), if wants_open { "open" } else { "closed" });
                history.violations.lock().push(format!("node {node} got {result:?} for the {state} connection {id}"));
            }
        };
        environment.tasks.spawn("call", Box::pin(call));
    }
}

#[test]
fn connect_of_an_api_is_stored_before_the_backlog_of_another() {
    for_each_seed(async |_| {
        let cluster = Cluster::start().await;
        let (connections, stored) = (&cluster.connections[&1], &Mutex::new(Vec::new()));
        let connect = async |api_id: &'static str| {
            let id = connections.new_id(api_id, "live");
            let connection = Arc::new(new_connection(&connections.node, id.clone()));
            let mut registration = Registration { connections: connections.clone(), connection, may_have_row: false };
            registration.store(&disconnect_of(&id)).await.unwrap();
            stored.lock().push(api_id);
            registration
        };
        // This creates the table.
        let _first = connect("first").await;
        // Each write waits, so that the order of the turns decides.
        let holder = stator_environment::Holder::of("busy");
        let running = Vec::from_iter(std::iter::from_fn(|| connections.database_calls.try_take(holder, 1)));
        let arrivals = std::iter::repeat_n("busy", 10 * DATABASE_CALLS_MAX).chain(["other"]);
        let release = async {
            sleep(Duration::from_millis(10)).await;
            drop(running);
        };
        let _all = tokio::join!(futures::future::join_all(arrivals.map(&connect)), release);
        let position = stored.lock().iter().position(|api_id| *api_id == "other").unwrap();
        assert!(position < 5 * DATABASE_CALLS_MAX, "{position} writes came first");
    });
}

#[test]
fn connections_under_random_faults_get_disconnect_and_410_exactly_if_they_have_ended() {
    for_each_seed(async |random| {
        let mut cluster = Cluster::start().await;
        let history = cluster.history.clone();
        sleep(Duration::from_secs(15)).await;
        for fault in Fault::shuffled(&*random) {
            // Some faults end just before or after a node closes its sockets or counts as dead.
            let is_long = random.next_u64() % 4 > 0;
            fault.inject(&mut cluster.nodes, &random);
            sleep(random_ms(&*random, if is_long { 25_000..35_000 } else { 0..25_000 })).await;
            if let (true, Fault::Kill(id) | Fault::Isolate(id)) = (is_long, fault) {
                cluster.check_dead(id).await;
            }
            let restarted = heal(&mut cluster.nodes).await;
            cluster.serve(&restarted);
            sleep(random_ms(&*random, 3_000..10_000)).await;
            history.check();
            let closing = std::mem::take(&mut *history.closing_nodes.lock());
            assert!(closing.iter().all(|id| Some(*id) == fault.node_without_majority()), "{closing:?} closed sockets");
        }
        history.is_ending.store(true, SeqCst);
        for node in NODES {
            wait_until("the deletion of all rows", async || !cluster.has_rows(node).await).await;
        }
        let ids = history.ids();
        assert!(ids.len() > 50, "only {} clients connected", ids.len());
        history.wait_for_disconnects(&ids).await;
        history.check();
    });
}

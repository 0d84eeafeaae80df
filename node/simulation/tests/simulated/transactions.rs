//! Kills a transaction's coordinator, a partition leader, or both, at every step in turn. The tests cover both ways in
//! which the partition that stores the commit decision (the home partition) handles its own writes: it commits a few
//! together with the decision, and prepares many like any other participant. Further tests delete one of the
//! transaction's tables.

use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_cluster::Tables;
use stator_dynamodb_model::api::Operation;
use stator_environment::Service;
use stator_item::{KeyPart, NodeId, PartitionId, Token};
use stator_simulation::{cluster::Cluster, replicas::differences, run::run_reliable};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The coordinating node. It has no replica of the tables, so every transaction command goes over the network.
const COORDINATOR: NodeId = NodeId(4);
/// Timeout for any expected event, in simulated seconds.
const TIMEOUT_S: u32 = 60;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Victims {
    Coordinator,
    /// Kill the partition leader that receives the coordinator's current message. Its partition may be a participant,
    /// the one that decides the outcome, or the one that stores the client request token.
    Participant,
    Both,
    /// Kill the leader of the partition that decides the transaction's outcome, regardless of which node receives the
    /// coordinator's current message.
    Home,
}

/// The amount of data that the transaction writes to the partition that decides its outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Load {
    /// The writes fit into the Raft entry that holds the commit decision.
    Small,
    /// The writes do not fit into one Raft entry, so the partition that decides the outcome needs separate entries to
    /// prepare them, commit, and apply them.
    Large,
}

impl Load {
    /// Returns the number of items written to the partition that decides the transaction's outcome. They share one
    /// partition key.
    fn items(self) -> u32 {
        match self {
            Load::Small => 2,
            Load::Large => 10,
        }
    }

    /// Returns the padding of each item in the partition that decides the transaction's outcome. Ten large items exceed
    /// 8 MB with their entries in two local indexes, while the whole transaction stays below its 4 MB limit.
    fn filler(self) -> String {
        match self {
            Load::Small => String::new(),
            Load::Large => "x".repeat(390_000),
        }
    }
}

/// The result of one run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct RunResult {
    /// Whether the transaction reached the step at which a node was to be killed.
    is_reached: bool,
    is_acknowledged: bool,
    is_committed: bool,
}

async fn ask(cluster: &Cluster, through: NodeId, operation: Operation, body: Json) -> (u16, Json) {
    let Some(gateway) = cluster.gateway(through) else { return (0, json!("the node is down")) };
    let (status, body) = gateway.ask(operation, body.to_string().into_bytes().into()).await;
    (status, serde_json::from_slice(&body).expect("replies are JSON"))
}

/// Retries the request through nodes 1 to 3 until it succeeds.
async fn request_ok(cluster: &Cluster, operation: Operation, body: Json) -> Json {
    let mut last = (0, Json::Null);
    for attempt in 0..4 * TIMEOUT_S {
        last = ask(cluster, NodeId(1 + u64::from(attempt % 3)), operation, body.clone()).await;
        if last.0 == 200 {
            return last.1;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    panic!("{operation:?} did not succeed within a minute; last response: {last:?}");
}

fn key((pk, sk): (&str, u32)) -> Json {
    json!({"pk": {"S": pk}, "sk": {"N": sk.to_string()}})
}

/// Returns an item that has the keys of both local indexes.
fn item(item_key: (&str, u32), n: u32) -> Json {
    let mut item = key(item_key);
    item["n"] = json!({"N": n.to_string()});
    item["m"] = json!({"N": "0"});
    item
}

async fn create_table(cluster: &Cluster, name: &str) {
    let attribute = |name: &str, kind: &str| json!({"AttributeName": name, "AttributeType": kind});
    let keys =
        |range: &str| json!([{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": range, "KeyType": "RANGE"}]);
    let index = |range: &str| {
        json!({
            "IndexName": format!("by_{range}"), "KeySchema": keys(range), "Projection": {"ProjectionType": "ALL"},
        })
    };
    let body = json!({
        "TableName": name, "BillingMode": "PAY_PER_REQUEST", "KeySchema": keys("sk"),
        "AttributeDefinitions": [attribute("pk", "S"), attribute("sk", "N"), attribute("n", "N"), attribute("m", "N")],
        "LocalSecondaryIndexes": [index("n"), index("m")],
    });
    request_ok(cluster, Operation::CreateTable, body).await;
}

/// Builds a transaction with a request token that increments each item, so that executing it twice would be visible.
fn increment_all(item_keys: &[(&str, u32)], load: Load) -> Json {
    let add = |item_key: &(&str, u32)| {
        let filler = if item_key.0 == item_keys[0].0 { load.filler() } else { String::new() };
        let values = json!({":one": {"N": "1"}, ":filler": {"S": filler}});
        json!({"Update": {"TableName": "table", "Key": key(*item_key),
            "UpdateExpression": "SET n = n + :one, filler = :filler",
            "ExpressionAttributeValues": values}})
    };
    json!({"TransactItems": item_keys.iter().map(add).collect::<Vec<_>>(), "ClientRequestToken": "token"})
}

/// Retries the request until the response is final, meaning a success or a client error.
async fn final_response(cluster: &Cluster, operation: Operation, body: Json) -> Json {
    for attempt in 0..4 * TIMEOUT_S {
        let (status, reply) = ask(cluster, NodeId(1 + u64::from(attempt % 3)), operation, body.clone()).await;
        if (200..500).contains(&status) {
            return reply;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    panic!("{operation:?} got no final response within a minute");
}

/// Returns the leader of the partition that holds `pk`.
fn leader(cluster: &Cluster, pk: &str) -> NodeId {
    let catalog = cluster.newest_catalog().expect("a node is up");
    let table = catalog.table("table").expect("the table exists").id;
    let token = Token::of(&KeyPart::String(pk.into()));
    let leads = |id: &NodeId| cluster.node(*id).is_some_and(|node| Tables::leads(&*node, table, token));
    cluster.nodes().into_iter().find(leads).expect("the partition has a leader")
}

/// Returns one key from each of the table's two partitions.
fn keys(cluster: &Cluster, table: &str) -> [String; 2] {
    let catalog = cluster.newest_catalog().expect("a node is up");
    let id = catalog.table(table).expect("the table exists").id;
    let of = |pk: &str| {
        let token = Token::of(&KeyPart::String(pk.into()));
        catalog.routing().partition(id, token.start()).expect("each token has a partition").id
    };
    let all: Vec<String> = (0..100).map(|number| format!("key {number}")).collect();
    let other = all.iter().find(|pk| of(pk) != of(&all[0])).expect("there are two partitions");
    [all[0].clone(), other.clone()]
}

async fn set_up(cluster: &Arc<Cluster>, tables: &[&str]) {
    for number in 1..=3 {
        assert_eq!(cluster.add(1.0).await, Ok(NodeId(number)));
    }
    for table in tables {
        create_table(cluster, table).await;
    }
    // Create the system table for request tokens before the coordinator joins, so that the coordinator gets no replica
    // of it.
    let put = json!({"Put": {"TableName": "table", "Item": item(("first", 1), 1)}});
    let first = json!({"TransactItems": [put], "ClientRequestToken": "first"});
    request_ok(cluster, Operation::TransactWriteItems, first).await;
    let node = cluster.node(NodeId(1)).expect("the node runs");
    let is_replicated = |catalog: &stator_catalog::Catalog| {
        catalog.plans().len() == 0 && catalog.partitions().all(|partition| partition.members.len() == 3)
    };
    assert!(node.wait_for_catalog(is_replicated, node.deadline(Duration::from_secs(120))).await);
    assert_eq!(cluster.add(1.0).await, Ok(COORDINATOR));
}

/// Kills the victims at `step`, waits, and checks the outcome of the transaction. A step is the arrival of a
/// coordinator's message or of its response.
async fn kill_at(cluster: Arc<Cluster>, victims: Victims, load: Load, step: u64) -> RunResult {
    set_up(&cluster, &["table"]).await;
    let [home, other] = keys(&cluster, "table");
    let item_keys: Vec<(&str, u32)> = (1..=load.items()).map(|sk| (&*home, sk)).chain([(&*other, 1)]).collect();
    for item_key in &item_keys {
        request_ok(&cluster, Operation::PutItem, json!({"TableName": "table", "Item": item(*item_key, 1)})).await;
    }
    let home_leader = leader(&cluster, &home);
    let killed: Arc<Mutex<BTreeSet<NodeId>>> = Arc::default();
    let (steps, killing, world) = (Arc::new(Mutex::new(0)), killed.clone(), Arc::downgrade(&cluster));
    let watch = move |from: NodeId, to: NodeId, service: Service, _| {
        if from != COORDINATOR || service != Service::Forward {
            return;
        }
        let mut steps = steps.lock();
        *steps += 1;
        if *steps != step {
            return;
        }
        let chosen = match victims {
            Victims::Coordinator => vec![COORDINATOR],
            Victims::Participant => vec![to],
            Victims::Both => vec![COORDINATOR, to],
            Victims::Home => vec![home_leader],
        };
        killing.lock().extend(&chosen);
        // Kill from a separate task, because a simulated process cannot be killed while its own task is running.
        // Nothing else happens in between.
        let world = world.clone();
        tokio::spawn(async move {
            if let Some(cluster) = world.upgrade() {
                chosen.into_iter().for_each(|id| cluster.kill(id));
            }
        });
    };
    cluster.network.observe(Some(Arc::new(watch)));
    let request = increment_all(&item_keys, load);
    let transaction = ask(&cluster, COORDINATOR, Operation::TransactWriteItems, request.clone());
    // Use a timeout, because the coordinator may be killed and never respond.
    let answered = tokio::time::timeout(Duration::from_secs(10), transaction).await;
    let is_acknowledged = answered.is_ok_and(|(status, _)| status == 200);
    // Messages sent after the client has its response, such as the one that deletes the commit record, also count as
    // steps at which a node can be killed.
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.network.observe(None);
    let killed: Vec<NodeId> = killed.lock().iter().copied().collect();
    for id in &killed {
        // The node starts in the background.
        drop(cluster.launch(*id));
    }
    let number = number_in_all(&cluster, &item_keys).await;
    settle(&cluster).await;
    assert_eq!(number_in_all(&cluster, &item_keys).await, number, "a value that was read must not change afterwards");
    // Repeating the request takes effect only if the first attempt did not. A different request with the same token
    // never takes effect.
    request_ok(&cluster, Operation::TransactWriteItems, request).await;
    let others = increment_all(&item_keys[1..].iter().rev().copied().collect::<Vec<_>>(), load);
    let refused = final_response(&cluster, Operation::TransactWriteItems, others).await;
    assert!(
        refused["__type"].as_str().is_some_and(|kind| kind.ends_with("IdempotentParameterMismatchException")),
        "{refused}"
    );
    assert_eq!(number_in_all(&cluster, &item_keys).await, 2, "a repeated request must take effect exactly once");
    for item_key in &item_keys {
        request_ok(&cluster, Operation::PutItem, json!({"TableName": "table", "Item": item(*item_key, 3)})).await;
    }
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
    RunResult { is_reached: !killed.is_empty(), is_acknowledged, is_committed: number == 2 }
}

/// Reads all the items in one transaction, asserts that they have the same value, and returns that value.
async fn number_in_all(cluster: &Cluster, item_keys: &[(&str, u32)]) -> u32 {
    let get = |item_key: &(&str, u32)| {
        json!({
            "Get": {"TableName": "table", "Key": key(*item_key), "ProjectionExpression": "n"},
        })
    };
    let gets: Vec<Json> = item_keys.iter().map(get).collect();
    let read = request_ok(cluster, Operation::TransactGetItems, json!({"TransactItems": gets})).await;
    let numbers: BTreeSet<&str> =
        (0..item_keys.len()).filter_map(|at| read["Responses"][at]["Item"]["n"]["N"].as_str()).collect();
    assert_eq!(numbers.len(), 1, "the transaction was only partly applied: {read}");
    numbers.first().and_then(|number| number.parse().ok()).expect("the value is a number")
}

/// Waits until no item is locked and all replicas are identical.
async fn settle(cluster: &Cluster) {
    let waiting = || -> Vec<(NodeId, Vec<PartitionId>)> {
        let nodes =
            cluster.nodes().into_iter().filter_map(|id| Some((id, cluster.node(id)?.unfinished_transactions())));
        nodes.filter(|(_, partitions)| !partitions.is_empty()).collect()
    };
    for _ in 0..TIMEOUT_S {
        if waiting().is_empty() && differences(cluster).is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!(
        "the cluster did not settle within a minute; unfinished transactions: {:?}, replica differences: {:?}",
        waiting(),
        differences(cluster)
    );
}

/// Kills the coordinator at `step` of a transaction on two tables, and deletes one of the tables. The remaining table
/// shows whether the transaction committed.
async fn delete_at(cluster: Arc<Cluster>, tables: [&str; 2], step: u64) -> RunResult {
    set_up(&cluster, &tables).await;
    for table in tables {
        request_ok(&cluster, Operation::PutItem, json!({"TableName": table, "Item": item(("key", 1), 1)})).await;
    }
    let (steps, reached, world) = (Mutex::new(0), Arc::new(Mutex::new(false)), Arc::downgrade(&cluster));
    let is_reached = reached.clone();
    let watch = move |from: NodeId, _, service: Service, _| {
        if from != COORDINATOR || service != Service::Forward {
            return;
        }
        *steps.lock() += 1;
        if *steps.lock() == step {
            *is_reached.lock() = true;
            let world = world.clone();
            tokio::spawn(async move {
                if let Some(cluster) = world.upgrade() {
                    cluster.kill(COORDINATOR);
                    request_ok(&cluster, Operation::DeleteTable, json!({"TableName": "doomed"})).await;
                }
            });
        }
    };
    cluster.network.observe(Some(Arc::new(watch)));
    let add = |table: &str| {
        json!({"Update": {"TableName": table, "Key": key(("key", 1)), "UpdateExpression": "SET n = n + :one",
            "ExpressionAttributeValues": {":one": {"N": "1"}}}})
    };
    let request = json!({"TransactItems": tables.map(add)});
    let transaction = ask(&cluster, COORDINATOR, Operation::TransactWriteItems, request);
    let answered = tokio::time::timeout(Duration::from_secs(10), transaction).await;
    let is_acknowledged = answered.is_ok_and(|(status, _)| status == 200);
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.network.observe(None);
    let is_reached = *reached.lock();
    if is_reached {
        drop(cluster.launch(COORDINATOR));
    }
    let is_deleted = |catalog: &stator_catalog::Catalog| catalog.table("doomed").is_none();
    let node = cluster.node(NodeId(1)).expect("the node runs");
    assert!(!is_reached || node.wait_for_catalog(is_deleted, node.deadline(Duration::from_secs(60))).await);
    let get = json!({"TableName": "table", "Key": key(("key", 1)), "ConsistentRead": true});
    let number = request_ok(&cluster, Operation::GetItem, get.clone()).await["Item"]["n"]["N"].clone();
    settle(&cluster).await;
    assert_eq!(
        request_ok(&cluster, Operation::GetItem, get).await["Item"]["n"]["N"],
        number,
        "a value that was read must not change afterwards"
    );
    request_ok(&cluster, Operation::PutItem, json!({"TableName": "table", "Item": item(("key", 1), 3)})).await;
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
    RunResult { is_reached, is_acknowledged, is_committed: number == "2" }
}

fn run<F: Future<Output = RunResult>>(step: u64, at_step: impl FnOnce(Arc<Cluster>) -> F) -> RunResult {
    let mut settings = AllSettings::default();
    settings.cluster.partitions_of_new_table = Some(2);
    // Shorter than a failover, so that recovery also aborts transactions whose coordinator is alive.
    settings.transactions.abandoned_after = Duration::from_millis(500);
    run_reliable(step, settings, at_step)
}

fn kill_at_every_step(victims: Victims, load: Load) {
    let (mut committed, mut aborted) = (0, 0);
    for step in 1.. {
        let end = run(step, |cluster| kill_at(cluster, victims, load, step));
        assert!(
            !end.is_acknowledged || end.is_committed,
            "{victims:?} killed at step {step}: the transaction was acknowledged but not applied"
        );
        if !end.is_reached {
            assert!(end.is_acknowledged, "the transaction must succeed if no node is killed");
            // A small transaction sends five messages, each with a response: reserve the client request token, prepare,
            // decide, finish, and delete the commit record. A large one needs more, because the partition that decides
            // the outcome first rejects its writes as too large for one Raft entry. That partition then prepares,
            // decides, and finishes in at least four entries.
            let least = if load == Load::Small { 5 } else { 5 + 2 + 4 };
            assert!(step > 2 * least, "the transaction had only {step} steps");
            break;
        }
        *(if end.is_committed { &mut committed } else { &mut aborted }) += 1;
    }
    assert!(
        committed > 0 && aborted > 0,
        "{victims:?}: expected both outcomes, but {committed} runs committed and {aborted} aborted"
    );
}

#[test]
fn transaction_is_atomic_and_releases_locks_if_coordinator_dies() {
    kill_at_every_step(Victims::Coordinator, Load::Small);
}

#[test]
fn transaction_is_atomic_and_releases_locks_if_participant_leader_dies() {
    kill_at_every_step(Victims::Participant, Load::Small);
}

#[test]
fn transaction_is_atomic_and_releases_locks_if_coordinator_and_leader_die() {
    kill_at_every_step(Victims::Both, Load::Small);
}

#[test]
fn transaction_is_atomic_and_releases_locks_if_leader_of_deciding_partition_dies() {
    kill_at_every_step(Victims::Home, Load::Small);
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn large_transaction_is_atomic_and_releases_locks_if_coordinator_dies() {
    kill_at_every_step(Victims::Coordinator, Load::Large);
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn large_transaction_is_atomic_and_releases_locks_if_participant_leader_dies() {
    kill_at_every_step(Victims::Participant, Load::Large);
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn large_transaction_is_atomic_and_releases_locks_if_coordinator_and_leader_die() {
    kill_at_every_step(Victims::Both, Load::Large);
}

#[test]
#[ignore = "slow: `make coverage` and `make test-full` run it"]
fn large_transaction_is_atomic_and_releases_locks_if_leader_of_deciding_partition_dies() {
    kill_at_every_step(Victims::Home, Load::Large);
}

fn delete_at_every_step(tables: [&str; 2]) {
    let mut outcomes = BTreeSet::new();
    for step in 1.. {
        let end = run(step, |cluster| delete_at(cluster, tables, step));
        assert!(
            !end.is_acknowledged || end.is_committed,
            "table deleted at step {step}: the transaction was acknowledged but not applied"
        );
        if !end.is_reached {
            assert!(end.is_acknowledged, "the transaction must succeed if no node is killed");
            break;
        }
        outcomes.insert(end.is_committed);
    }
    assert_eq!(outcomes.len(), 2, "expected both commits and aborts, but all steps had the same outcome: {outcomes:?}");
}

#[test]
fn transaction_ends_cleanly_if_the_table_that_holds_its_commit_record_is_deleted() {
    delete_at_every_step(["doomed", "table"]);
}

#[test]
fn transaction_is_atomic_and_releases_locks_if_table_of_participant_is_deleted() {
    delete_at_every_step(["table", "doomed"]);
}

/// Deletes the first item's table while the coordinator cannot reach the other nodes, and then repeats the request.
async fn retry_after_recreation(cluster: Arc<Cluster>) {
    set_up(&cluster, &["doomed", "table"]).await;
    let add = |table: &str| {
        json!({"Update": {"TableName": table, "Key": key(("key", 1)), "UpdateExpression": "ADD n :one",
            "ExpressionAttributeValues": {":one": {"N": "1"}}}})
    };
    let request = json!({"TransactItems": [add("doomed"), add("table")], "ClientRequestToken": "token"});
    (1..=3).for_each(|to| cluster.network.cut(COORDINATOR, NodeId(to)));
    let delete = async {
        request_ok(&cluster, Operation::DeleteTable, json!({"TableName": "doomed"})).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.network.heal_all();
    };
    let first = ask(&cluster, COORDINATOR, Operation::TransactWriteItems, request.clone());
    let ((_, reply), ()) = tokio::join!(first, delete);
    assert!(reply["__type"].as_str().is_some_and(|kind| kind.ends_with("ResourceNotFoundException")), "{reply}");
    create_table(&cluster, "doomed").await;
    request_ok(&cluster, Operation::TransactWriteItems, request).await;
    settle(&cluster).await;
    assert_eq!(number_in_all(&cluster, &[("key", 1)]).await, 1);
}

#[test]
fn transaction_that_found_a_table_deleted_commits_once_with_the_same_token_after_the_table_is_created_again() {
    run_reliable(1, AllSettings::default(), retry_after_recreation);
}

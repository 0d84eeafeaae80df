//! Tests of node discovery, with servers that list each other, join and fail.

use super::*;
use crate::test_server::{Handler, TestServer};
use bytes::Bytes;
use http::Response;

/// Returns a handler that answers `/nodes` with the contents of `nodes`, or with status 404 if `nodes` is empty.
fn node_list_handler(nodes: &Arc<Mutex<Vec<Address>>>) -> Handler {
    let nodes = nodes.clone();
    Arc::new(move |request| {
        assert_eq!((request.method().as_str(), request.uri().path()), ("GET", "/nodes"));
        let names: Vec<String> = nodes.lock().iter().map(|address| format!("{:?}", address.as_str())).collect();
        let status = if names.is_empty() { 404 } else { 200 };
        let body = format!(r#"{{"nodes":[{}]}}"#, names.join(","));
        Response::builder().status(status).body(Bytes::from(body)).expect("valid response")
    })
}

async fn cluster(size: usize) -> (Vec<TestServer>, Arc<Mutex<Vec<Address>>>) {
    let nodes = Arc::new(Mutex::new(Vec::new()));
    let mut servers = Vec::new();
    for _ in 0..size {
        servers.push(TestServer::start(node_list_handler(&nodes)).await);
    }
    *nodes.lock() = servers.iter().map(|server| server.address.clone()).collect();
    (servers, nodes)
}

fn sorted(mut addresses: Vec<Address>) -> Vec<Address> {
    addresses.sort();
    addresses
}

/// Calls `next` once per live node and returns the sorted results.
fn one_round(endpoints: &Endpoints) -> Vec<Address> {
    sorted((0..endpoints.live_nodes().len()).map(|_| endpoints.next()).collect())
}

const NEVER: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn all_nodes_are_discovered_from_any_seed_and_used_round_robin() {
    let (servers, nodes) = cluster(3).await;
    for server in &servers {
        let endpoints =
            Endpoints::discover(vec![server.address.clone()], NEVER).await.expect("the seed node is running");
        assert_eq!(one_round(&endpoints), sorted(nodes.lock().clone()));
        assert_eq!(one_round(&endpoints), sorted(nodes.lock().clone()));
    }
}

#[tokio::test]
async fn health_checks_bring_back_a_failed_node_and_add_no_other() {
    let (servers, _) = cluster(3).await;
    let seeds = vec![servers[0].address.clone(), servers[1].address.clone()];
    let endpoints = Endpoints::with_health_checks(seeds.clone(), NEVER).expect("two");
    endpoints.report_failure(&seeds[0]);
    assert_eq!(one_round(&endpoints), seeds[1..]);
    endpoints.0.refresh().await.expect("the nodes are running");
    assert_eq!(one_round(&endpoints), sorted(seeds));
}

#[tokio::test]
async fn server_without_discovery_is_used_at_the_given_address() {
    let (servers, nodes) = cluster(1).await;
    nodes.lock().clear();
    let endpoints =
        Endpoints::discover(vec![servers[0].address.clone()], NEVER).await.expect("the seed node is running");
    assert_eq!(endpoints.live_nodes(), [servers[0].address.clone()]);
}

#[tokio::test]
async fn discovery_fails_without_a_reachable_seed() {
    let address = cluster(1).await.0[0].address.clone();
    let error = Endpoints::discover(vec![address], NEVER).await.expect_err("the server has stopped");
    assert!(matches!(error, Error::NoNode { .. }), "{error}");
    assert!(Endpoints::discover(Vec::new(), NEVER).await.is_err());
}

#[tokio::test]
async fn failed_nodes_are_skipped_until_they_respond() {
    let (mut servers, nodes) = cluster(3).await;
    let endpoints =
        Endpoints::discover(vec![servers[0].address.clone()], NEVER).await.expect("the seed node is running");
    let (dead, slow) = (servers.remove(2).address.clone(), servers[1].address.clone());
    endpoints.report_failure(&dead);
    endpoints.report_failure(&slow);
    assert_eq!(one_round(&endpoints), [servers[0].address.clone()]);
    // The slow node responds to the next refresh, but the dead node does not.
    endpoints.0.refresh().await.expect("two nodes respond");
    assert_eq!(one_round(&endpoints), sorted(servers.iter().map(|server| server.address.clone()).collect()));
    let back = TestServer::start_at(dead.as_str(), node_list_handler(&nodes)).await;
    endpoints.0.refresh().await.expect("all nodes respond");
    assert_eq!(endpoints.live_nodes().len(), 3);
    assert!(back.requests() > 0);
}

#[tokio::test]
async fn all_nodes_are_retried_once_all_have_failed() {
    let addresses: Vec<Address> =
        ["a:1", "b:1"].iter().map(|text| Address::parse(text).expect("valid address")).collect();
    let endpoints = Endpoints::fixed(addresses.clone()).expect("two");
    endpoints.report_failure(&addresses[0]);
    assert_eq!((endpoints.next(), endpoints.next()), (addresses[1].clone(), addresses[1].clone()));
    endpoints.report_failure(&addresses[1]);
    assert_eq!(one_round(&endpoints), addresses);
}

#[tokio::test]
async fn background_refresh_adds_joined_nodes_and_removes_departed_ones() {
    let (servers, nodes) = cluster(3).await;
    let (first, last) = (servers[0].address.clone(), servers[2].address.clone());
    let without = |left_out: &Address| -> Vec<Address> {
        sorted(servers.iter().map(|server| server.address.clone()).filter(|address| address != left_out).collect())
    };
    *nodes.lock() = without(&last);
    let endpoints =
        Endpoints::discover(vec![first.clone()], REFRESH_INTERVAL_MIN).await.expect("the seed node is running");
    assert_eq!(one_round(&endpoints), without(&last));
    *nodes.lock() = without(&first);
    let changed = async {
        while endpoints.live_nodes() != without(&first) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), changed).await.expect("the next refresh should pick up the change");
}

#[test]
fn discovery_keeps_nodes_that_at_least_half_of_the_received_node_lists_contain() {
    let list = |names: &[&str]| -> Vec<Address> {
        names.iter().map(|name| Address::parse(&format!("{name}:1")).expect("valid address")).collect()
    };
    for (answers, merged_names) in [
        (vec![("a", Some("ab")), ("b", Some("ab")), ("c", Some("abc"))], "ab"),
        (vec![("a", Some("ab")), ("c", Some("abc"))], "abc"),
        (vec![("a", None), ("b", None)], "abc"),
        (vec![("a", Some("ab")), ("b", None)], "ab"),
        (vec![("a", Some("aabb")), ("b", Some("ac")), ("c", Some("ac"))], "ac"),
    ] {
        let letters = |text: &str| list(&text.split("").filter(|name| !name.is_empty()).collect::<Vec<_>>());
        let description = format!("{answers:?}");
        let answers: BTreeMap<Address, Option<Vec<Address>>> =
            answers.into_iter().map(|(from, named)| (list(&[from])[0].clone(), named.map(letters))).collect();
        let merged: Vec<Address> = merged(&letters("abc"), &answers).into_iter().map(|node| node.address).collect();
        assert_eq!(merged, letters(merged_names), "{description}");
    }
}

//! Tests of the router's choices after hints and failures.

use super::*;
use std::collections::BTreeSet;

const PUT: &str = "DynamoDB_20120810.PutItem";
const GET: &str = "DynamoDB_20120810.GetItem";
/// Serves as the body of both operations.
const BODY: &[u8] = br#"{"TableName":"orders","Item":{"pk":{"S":"a"}},"Key":{"pk":{"S":"a"}}}"#;
const ALL: [&str; 3] = ["a:1", "b:1", "c:1"];

fn address(text: &str) -> Address {
    Address::parse(text).expect("valid address")
}

/// Returns a router that has received a hint with these nodes.
fn router_with_route(nodes: &str) -> Router {
    let router = Router::new(Endpoints::fixed(ALL.map(address).to_vec()).expect("three addresses"));
    reply_with_hint(&router, 200, nodes);
    router
}

fn reply_with_hint(router: &Router, status: u16, nodes: &str) {
    let hint = format!("first=0; last=ffffffffffffffff; key=pk; nodes={nodes}");
    router.attempt(PUT, BODY).finish(status, Some(&hint));
}

/// Returns the nodes to which many successful requests go, in order of their addresses.
fn destinations(router: &Router, target: &str) -> Vec<String> {
    let mut nodes = BTreeSet::new();
    for _ in 0..100 {
        let attempt = router.attempt(target, BODY);
        nodes.insert(attempt.address().to_string());
        attempt.finish(200, None);
    }
    nodes.into_iter().collect()
}

#[test]
fn writes_go_to_the_leader_and_eventually_consistent_reads_to_all_replicas() {
    let router = router_with_route("b:1,c:1");
    assert_eq!(destinations(&router, PUT), ["b:1"]);
    assert_eq!(destinations(&router, GET), ["b:1", "c:1"]);
    assert_eq!(destinations(&router, "DynamoDB_20120810.Scan"), ALL);
}

#[test]
fn hint_in_a_client_error_replaces_the_leader() {
    let router = router_with_route("b:1");
    reply_with_hint(&router, 400, "c:1");
    assert_eq!(destinations(&router, PUT), ["c:1"]);
}

#[test]
fn addresses_that_discovery_has_not_listed_are_never_used() {
    let router = router_with_route("b:1,other:1");
    assert_eq!(destinations(&router, GET), ["b:1"]);
    reply_with_hint(&router, 200, "other:1,b:1");
    assert_eq!(destinations(&router, PUT), ALL);
}

#[test]
fn requests_avoid_a_leader_that_was_reported_as_failed() {
    let router = router_with_route("b:1,c:1");
    router.endpoints().report_failure(&address("b:1"));
    assert_eq!(destinations(&router, PUT), ["a:1", "c:1"]);
    assert_eq!(destinations(&router, GET), ["c:1"]);
}

#[test]
fn client_error_without_a_hint_discards_the_route() {
    let router = router_with_route("b:1");
    router.attempt(PUT, BODY).finish(400, None);
    assert_eq!(destinations(&router, PUT), ALL);
}

#[test]
fn server_error_or_abandoned_attempt_discards_the_route() {
    let router = router_with_route("b:1");
    reply_with_hint(&router, 503, "c:1");
    assert_eq!(destinations(&router, PUT), ALL);

    let router = router_with_route("b:1");
    drop(router.attempt(PUT, BODY));
    assert_eq!(destinations(&router, PUT), ALL);
}

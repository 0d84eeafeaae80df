//! Tests in which one, two or all nodes are killed with `kill -9` during writes.

use super::{PADDING_BYTES, WRITERS};
use stator_tests::{Cluster, Ledger, Node};
use std::time::Duration;

/// Longest tolerated write outage. The goal is 3 s, but that cannot be measured on a machine that is busy with other
/// tests.
const GAP_MAX: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_keeps_acknowledged_writes_after_kill() {
    let mut cluster = Cluster::start(1).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    for _ in 0..3 {
        ledger.wait_for_writes(200).await;
        cluster.nodes[0].kill();
        cluster.nodes[0].restart();
    }
    ledger.wait_for_writes(100).await;
    ledger.stop_and_verify(&addresses).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_leader_of_three_loses_no_acknowledged_write() {
    let mut cluster = Cluster::start_with(3, &["--partitions", "1"]).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    for _ in 0..2 {
        ledger.wait_for_writes(300).await;
        let leader = cluster.leader();
        cluster.nodes[leader].kill();
        ledger.wait_for_writes(300).await;
        cluster.nodes[leader].restart();
        cluster.wait_healthy();
    }
    let outcome = ledger.stop_and_verify(&addresses).await;
    println!("leader killed: {outcome:?}");
    assert!(outcome.longest_gap <= GAP_MAX, "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_two_or_all_three_nodes_loses_no_acknowledged_write() {
    let mut cluster = Cluster::start(3).await;
    let addresses = cluster.addresses();
    let ledger = Ledger::start(Cluster::TABLE, &addresses, WRITERS, PADDING_BYTES);
    // Kill nodes 0 and 1 together, then nodes 1 and 2, so that a different node survives each time.
    for dead in [[0, 1], [1, 2]] {
        ledger.wait_for_writes(200).await;
        dead.iter().for_each(|node| cluster.nodes[*node].kill());
        dead.iter().for_each(|node| cluster.nodes[*node].start());
        dead.iter().for_each(|node| cluster.nodes[*node].ready());
    }
    for _ in 0..2 {
        ledger.wait_for_writes(200).await;
        cluster.nodes.iter_mut().for_each(Node::kill);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.nodes.iter_mut().for_each(Node::ready);
    }
    ledger.wait_for_writes(200).await;
    cluster.wait_healthy();
    ledger.stop_and_verify(&addresses).await;
    cluster.nodes.iter_mut().for_each(Node::stop);
}

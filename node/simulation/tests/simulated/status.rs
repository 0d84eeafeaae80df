//! Tests the health reports that one node collects from the others for `stator status`.

use bytes::Bytes;
use stator_assembly::AllSettings;
use stator_cluster::{
    health::{self, HealthCheck},
    stored_catalog,
};
use stator_item::NodeId;
use stator_simulation::{cluster::Cluster, run::run_reliable};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

fn report(node: NodeId, probe: bool) -> Option<Bytes> {
    Some(Bytes::from(format!("node {node}, probe {probe}")))
}

fn serve_health(cluster: &Cluster, id: NodeId) {
    let check: HealthCheck = Box::new(move |probe| Box::pin(async move { report(id, probe) }));
    health::serve(&cluster.node(id).expect("the node runs"), check);
}

async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        sleep(Duration::from_millis(250)).await;
    }
}

async fn collect_reports_and_kill_a_node(cluster: Arc<Cluster>) {
    for _ in 0..3 {
        cluster.add(1.0).await.expect("the node starts");
    }
    let node = cluster.node(FIRST).expect("the node runs");
    let address = SocketAddr::from(([10, 0, 0, 3], 8111));
    cluster.node(THIRD).expect("the node runs").accelerators.serve_at(Some(address));
    let accelerators = || node.accelerators.advertised(&node.catalog());
    wait_until("all nodes are known", || node.alive().len() == 3 && accelerators() == [(THIRD, address)]).await;

    // The third node answers without a health report, like a node that is still starting.
    serve_health(&cluster, FIRST);
    serve_health(&cluster, SECOND);
    let expected = BTreeMap::from([(FIRST, report(FIRST, true)), (SECOND, report(SECOND, true)), (THIRD, None)]);
    assert_eq!(health::gather(&node, true).await, expected);
    assert!(node.report_of(THIRD).await.is_some());

    cluster.kill(THIRD);
    let is_silent = || node.last_seen_ago().get(&THIRD).is_some_and(|ago| *ago > Duration::from_secs(5));
    wait_until("the third node has been silent for five seconds", is_silent).await;
    assert!(accelerators().is_empty(), "clients must not be directed to a dead node");
    let expected = BTreeMap::from([(FIRST, report(FIRST, false)), (SECOND, report(SECOND, false))]);
    assert_eq!(health::gather(&node, false).await, expected);
    assert!(node.report_of(THIRD).await.is_none());

    // `stator check` reads the catalog from the disk, where a dead node is still a member.
    let rows = cluster.rows(FIRST).expect("the node has a disk");
    let (stored, _) = stored_catalog(&*rows).expect("the disk is readable").expect("the node has a catalog replica");
    assert_eq!(stored.joined_nodes().count(), 3);
    assert_eq!(cluster.world.panics(), Vec::<String>::new());
}

#[test]
fn status_collects_reports_from_all_live_nodes_and_skips_a_dead_one() {
    run_reliable(1, AllSettings::default(), collect_reports_and_kill_a_node);
}

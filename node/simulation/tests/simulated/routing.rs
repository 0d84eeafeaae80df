//! Tests the routes that nodes give to clients, so that their requests are not forwarded.

use stator_assembly::AllSettings;
use stator_catalog::{BillingSpec, TableSpec};
use stator_cluster::{Consistency, Tables};
use stator_item::{KeyPosition, NodeId, Token};
use stator_simulation::{client::create_table_from_spec, cluster::Cluster, run::run_reliable};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// Longer than an election, and than the placement of a new table's replicas.
const SETTLE: Duration = Duration::from_secs(30);

/// Checks the routes of all running nodes for one token, and returns its leader.
fn check_routes(cluster: &Cluster) -> NodeId {
    let table = cluster.newest_catalog().expect("a node is up").table("table").expect("the table exists").id;
    let nodes = Vec::from_iter(cluster.nodes().into_iter().filter_map(|id| cluster.node(id)));
    let leader = nodes.iter().find(|node| Tables::leads(&***node, table, Token(0))).expect("a node leads").id();
    for node in nodes {
        let first =
            |consistency| Tables::direct_route(&*node, table, KeyPosition::MIN, consistency).map(|it| it.nodes[0]);
        assert_eq!(first(Consistency::Strong), Some(leader).filter(|leader| *leader != node.id()));
        assert_eq!(first(Consistency::Eventual), None, "each replica serves eventually consistent reads");
    }
    leader
}

#[test]
fn direct_route_names_the_leader_before_and_after_a_failover() {
    run_reliable(1, AllSettings::default(), async |cluster: Arc<Cluster>| {
        for _ in 0..3 {
            cluster.add(1.0).await.expect("the node starts");
        }
        let spec = TableSpec::plain("table", "pk", BillingSpec::OnDemand { throughput: None });
        create_table_from_spec(&cluster, NodeId(1), spec, 1).await.expect("the table can be created");
        sleep(SETTLE).await;
        let old_leader = check_routes(&cluster);
        cluster.kill(old_leader);
        sleep(SETTLE).await;
        assert_ne!(check_routes(&cluster), old_leader);
    });
}

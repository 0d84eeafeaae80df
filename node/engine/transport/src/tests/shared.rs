//! Tests which nodes may call a member of a shared cluster.

use super::{
    regions::{EU, US, linked},
    *,
};
use stator_environment::Regions;
use stator_item::RegionId;

/// Starts `host` as node `node` of a shared cluster with the region `other`.
async fn member(host: &Node, node: u64, other: RegionId) -> Node {
    let identity = Identity { cluster: format!("{}1", crate::SHARED_PREFIX), ..Spec::node(node).identity() };
    let network = host.network.shared(identity, Environment::system(), [other].into()).expect("a valid identity");
    Network::serve(&network, Service::Forward, Arc::new(Echo));
    network.verify_start(&[]).await.expect("no other node knows this one");
    Node { network: Arc::new(network), address: host.address.clone(), id: NodeId(node) }
}

#[tokio::test]
async fn call_reaches_a_member_in_another_region_until_the_regions_are_unlinked() {
    let (us, eu) = linked().await;
    let (one, two) = (member(&us, 5, EU).await, member(&eu, 6, US).await);
    one.introduce(&two);
    one.wait_until_reachable(6).await;
    eu.network.link(Vec::new());
    eventually("a refused call", async || one.call_for(6, "still there", SHORT_TIMEOUT).await.is_err()).await;
}

#[tokio::test]
async fn call_from_a_linked_region_outside_the_shared_cluster_is_refused() {
    let (us, eu) = linked().await;
    let (outsider, member) = (member(&us, 5, EU).await, member(&eu, 6, RegionId(3)).await);
    outsider.introduce(&member);
    outsider.unreachable(6).await;
}

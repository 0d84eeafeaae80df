//! The exchanges between the nodes and the balancer, which runs on the catalog's leader: load reports go to it, and its
//! status comes back.

mod reporter;
pub(crate) mod sizes;

pub use stator_balancer::{
    report::Resources,
    status::{BalancerStatus, DiskSpace, DrainStatus, HotKey, MoveStatus, NodeLoss, NodeStatus, SpaceStatus},
};

pub(crate) use reporter::report;

use crate::{
    RESPONSE_TIMEOUT,
    catalog::{Answer, Message},
    host::Host,
    node::Node,
    peer_requests::ask_all,
};
use parking_lot::Mutex;
use stator_balancer::report::{LoadReport, LoadRequest};
use stator_item::{NodeId, PartitionId};
use stator_replica::{Consistency, Replica, Request};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

/// A callback that measures this node's CPU and disk. It may block.
pub type ResourceProbe = Arc<dyn Fn() -> Resources + Send + Sync>;

/// A node's state for these exchanges.
#[derive(Default)]
pub(crate) struct BalanceState {
    probe: OnceLock<ResourceProbe>,
    last_report: tokio::sync::Mutex<reporter::LastReport>,
    status: Mutex<Option<Arc<BalancerStatus>>>,
    /// For each led partition, the number of requests from each node since the last measurement.
    origins: Mutex<BTreeMap<PartitionId, BTreeMap<NodeId, u64>>>,
    pub sizes: Mutex<Arc<sizes::Sizes>>,
    pub streams: crate::stream_quota::State,
}

/// Counts a request from the node `origin`, if the zones are distant and a client needs the leader for it.
pub(crate) fn count_origin(host: &Host, replica: &Replica, origin: NodeId, request: &Request) {
    if !host.client.distance.get().is_zero()
        && request.command.capacity_kind().is_some()
        && (request.consistency == Consistency::Strong || request.command.is_write())
        && replica.leadership().leads
    {
        *host.balance.origins.lock().entry(replica.description().id).or_default().entry(origin).or_default() += 1;
    }
}

/// Registers the source of this node's CPU and disk measurements. A second call has no effect. A node without a probe
/// reports neither.
pub fn set_probe(node: &Node, probe: ResourceProbe) {
    node.host.balance.probe.get_or_init(|| probe);
}

/// Fetches the load report of the node `of`. Returns `None` if it does not respond.
pub async fn load_report(node: &Node, of: NodeId, request: LoadRequest) -> Option<LoadReport> {
    if of == node.id() {
        return report(&node.host, request).await;
    }
    match node.ask(of, &Message::Load(request), RESPONSE_TIMEOUT).await? {
        Answer::Load(report) => report,
        _ => None,
    }
}

/// Publishes the status of the balancer on this node, or withdraws it.
pub fn publish(node: &Node, status: Option<BalancerStatus>) {
    *node.host.balance.status.lock() = status.map(Arc::new);
}

/// Returns the balancer's status if this node leads the catalog.
pub fn local_status(node: &Node) -> Option<Arc<BalancerStatus>> {
    published(&node.host)
}

pub(crate) fn published(host: &Host) -> Option<Arc<BalancerStatus>> {
    let is_current = host.client.leads();
    host.balance.status.lock().clone().filter(|_| is_current)
}

/// Fetches the balancer's status from the catalog's leader. Returns `None` if no leader responds, or the leader is so
/// new that it has no status yet.
pub async fn status(node: &Node) -> Option<BalancerStatus> {
    if let Some(status) = local_status(node) {
        return Some(BalancerStatus::clone(&status));
    }
    let (catalog, alive) = (node.catalog(), node.alive());
    let group = catalog.partition(PartitionId::CATALOG)?;
    let members = group.members.iter().map(|member| member.node);
    let others = members.filter(|other| *other != node.id() && alive.contains(other)).collect();
    ask_all(node, others, &Message::BalancerStatus).await.into_values().find_map(|answer| match answer {
        Answer::BalancerStatus(status) => status.map(|status| *status),
        _ => None,
    })
}

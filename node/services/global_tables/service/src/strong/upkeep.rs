//! Periodic work for the shared clusters of a region: invites the other regions, removes the members of former nodes,
//! and leaves a cluster that is of no use any more.

use super::{
    CREATION_TIMEOUT, REQUEST_TIMEOUT, StrongTables, local_id, messages::Request, shared_controller::has_live_node,
    state::Records,
};
use futures::future::join_all;
use stator_catalog::{
    Catalog, NodeState,
    decommission::is_leaving,
    strong_table::{SharedCluster, StrongTableChange},
};
use stator_cluster::{Deadline, Node, decommission};
use stator_item::{NodeId, RegionId};
use stator_jobs::change_catalog;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which the other regions are asked whether they still have a shared cluster without tables.
const UNUSED_INTERVAL: Duration = CREATION_TIMEOUT.saturating_mul(3);

pub(super) async fn run(tables: Arc<StrongTables>) {
    let node = &*tables.node;
    let lead = async {
        // For each cluster, when it was last used or checked, on the monotonic clock.
        let mut used_at = BTreeMap::new();
        loop {
            let catalog = next_round(node).await;
            let (clusters, now) = (&catalog.regions().strong().clusters, node.environment().clock.elapsed());
            used_at.retain(|id, _| clusters.contains_key(id) && node.leads_catalog());
            for (&id, cluster) in clusters.iter().filter(|_| node.leads_catalog()) {
                let used_at = used_at.entry(id).or_insert(now);
                if catalog.regions().strong().tables.values().any(|table| table.cluster == id && !table.has_ended()) {
                    *used_at = now;
                    tables.announce(id, cluster).await;
                } else if tables.is_abandoned(id, cluster, now > *used_at + UNUSED_INTERVAL).await {
                    _ = change_catalog(node, StrongTableChange::RemoveCluster(id).into()).await;
                } else if now > *used_at + UNUSED_INTERVAL {
                    *used_at = now;
                }
            }
            let is_gone =
                |id| is_leaving(&catalog, id) || catalog.node(id).is_some_and(|it| it.state == NodeState::Removed);
            if node.leads_catalog()
                && let Err(reason) = tables.remove_members(is_gone).await
            {
                tracing::debug!(reason, "cannot take a former node out of a shared cluster yet; will retry");
            }
        }
    };
    let measure = async {
        loop {
            next_round(node).await;
            tables.measure();
        }
    };
    tokio::join!(lead, measure);
}

async fn next_round(node: &Node) -> Arc<Catalog> {
    node.wait_for_catalog(|catalog| !catalog.regions().strong().clusters.is_empty(), Deadline(Duration::MAX)).await;
    node.environment().sleep(INTERVAL).await;
    node.catalog()
}

impl StrongTables {
    /// Invites the regions that have no running node in the cluster. One that was rolled back may have forgotten it.
    async fn announce(&self, id: u128, cluster: &SharedCluster) {
        let member = self.member(id);
        let absent =
            cluster.regions.iter().filter(|(_, name)| member.as_ref().is_none_or(|it| !has_live_node(it, name)));
        let absent = absent.map(|(region, _)| *region).filter(|_| cluster.first_node.is_none());
        let announce = |region| self.ask(region, Request::Announce(id, cluster.regions.clone()), REQUEST_TIMEOUT);
        join_all(absent.map(announce).collect::<Vec<_>>()).await;
    }

    /// Returns whether a cluster in which this region has no replica table will never have all three regions again, or
    /// is not needed. Asks the other regions only with `may_ask`.
    async fn is_abandoned(&self, id: u128, cluster: &SharedCluster, may_ask: bool) -> bool {
        let (own, catalog) = (self.region(), self.node.catalog());
        // Two regions that create their first tables at once start a cluster each. New tables use the lowest id.
        let mut lower = catalog.regions().strong().clusters.range(..id);
        let is_duplicate = may_ask && lower.any(|(_, other)| other.regions == cluster.regions);
        let has_left = |region: RegionId| async move {
            self.node.catalog().regions().with_id(region).is_none()
                || may_ask && self.inspect(region, "").await.is_ok_and(|found| !found.clusters.contains(&id))
        };
        let others: Vec<_> = cluster.regions.keys().copied().filter(|region| *region != own).map(has_left).collect();
        let left = join_all(others).await;
        // A witness has no table, but one other region may need its vote.
        let is_unused = |member: Arc<Node>| !member.catalog().section::<Records>().0.values().any(|it| it.has(own));
        !left.contains(&false) || (is_duplicate || left.contains(&true)) && self.member(id).is_some_and(is_unused)
    }

    /// Starts to remove the selected nodes of this region from all shared clusters. Fails if that would leave a Raft
    /// group there without a majority.
    pub async fn remove_members(&self, is_selected: impl Fn(NodeId) -> bool) -> Result<(), String> {
        let members: Vec<_> = self.members.read().iter().map(|(id, member)| (*id, member.clone())).collect();
        for (id, member) in members {
            let (shared, zone, alive) = (member.catalog(), self.name_in(id, self.region()), member.alive());
            let own = shared.joined_nodes().filter(|node| Some(&node.info.zone) == zone.as_ref());
            let selected = own.filter(|node| is_selected(local_id(&node.info))).map(|node| node.id);
            let pending: Vec<_> =
                selected.filter(|node| !is_leaving(&shared, *node) || !alive.contains(node)).collect();
            for node in pending {
                decommission(&member, node, member.deadline(REQUEST_TIMEOUT))
                    .await
                    .map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}

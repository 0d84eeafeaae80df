//! Decides when an unresponsive node is presumed lost, so that its replicas are replaced without an operator.

use stator_catalog::{
    AcceleratorView, Catalog,
    placement::{REPLICAS_MAX, Zones},
};
use stator_item::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The time since which each unresponsive storage node has been waited for.
#[derive(Default)]
pub(crate) struct LostNodes(BTreeMap<NodeId, Duration>);

impl LostNodes {
    /// Records which nodes are alive at `now`, and returns those that are presumed lost. With `delay` set to `None`,
    /// no node is, but the time still counts.
    pub fn update(
        &mut self,
        catalog: &Catalog,
        alive: &BTreeSet<NodeId>,
        now: Duration,
        delay: Option<Duration>,
    ) -> BTreeSet<NodeId> {
        let view = AcceleratorView(catalog);
        let storing = catalog.joined_nodes().map(|node| node.id).filter(|node| view.is_storage_node(*node));
        let (responsive, silent): (Vec<NodeId>, Vec<NodeId>) = storing.partition(|node| alive.contains(node));
        self.0 = silent.iter().map(|node| (*node, self.0.get(node).copied().unwrap_or(now))).collect();
        if is_network_suspect(catalog, responsive.len(), &silent) {
            // Wait for the whole delay after the fault, because the nodes will not all return at the same moment.
            self.0.clear();
        }
        // The votes of a silent zone stay there unless three other zones can take them. Its nodes get the whole delay
        // once one of them is back.
        let live_zones =
            Zones::of_nodes(catalog, view.storage_nodes().map(|node| node.id).filter(|id| alive.contains(id)));
        if Zones::of(catalog).are_enforced() && !live_zones.are_enforced() {
            self.0.retain(|id, _| catalog.node(*id).is_some_and(|node| live_zones.contains(&node.info.zone)));
        }
        let can_replace = view.storage_nodes().filter(|node| alive.contains(&node.id)).count() >= REPLICAS_MAX;
        let is_overdue = |since: Duration| can_replace && delay.is_some_and(|delay| now.saturating_sub(since) >= delay);
        self.0.iter().filter(|(_, since)| is_overdue(**since)).map(|(node, _)| *node).collect()
    }
}

/// Returns whether more than a third of the nodes are unresponsive, which is more likely a network fault than the loss
/// of so many. Nodes whose replicas have all been replaced do not count.
fn is_network_suspect(catalog: &Catalog, responsive_count: usize, silent: &[NodeId]) -> bool {
    let is_too_many = |silent_count: usize| 3 * silent_count > silent_count + responsive_count;
    is_too_many(silent.len()) && {
        let members = catalog.partitions().flat_map(|partition| &partition.members);
        let needed: BTreeSet<NodeId> = members.map(|member| member.node).filter(|node| silent.contains(node)).collect();
        is_too_many(needed.len())
    }
}

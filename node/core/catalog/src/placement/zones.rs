//! The zone rule: in a cluster with three or more zones, each Raft group keeps a majority after the loss of any zone.

use super::REPLICAS_MAX;
use crate::{AcceleratorView, Catalog, CatalogRefusal, Member, MembershipProposal, PartitionDescription, Role};
use stator_item::NodeId;
use std::collections::BTreeMap;

/// With fewer zones, one of them always has at least half of the voters.
pub const ZONES_MIN: usize = 3;

/// Returns the most voters that one zone may have in a group of `voters_count`.
pub fn voters_per_zone(voters_count: usize) -> usize {
    voters_count.saturating_sub(1) / 2
}

/// The zones of the storage nodes that are not leaving. The nodes without a zone form one.
pub struct Zones<'a> {
    catalog: &'a Catalog,
    sizes: BTreeMap<&'a str, usize>,
}

impl<'a> Zones<'a> {
    /// Returns the zones of a cluster.
    pub fn of(catalog: &'a Catalog) -> Zones<'a> {
        Zones::of_nodes(catalog, AcceleratorView(catalog).storage_nodes().map(|node| node.id))
    }

    /// Returns the zones that the cluster would have with only these nodes.
    pub fn of_nodes(catalog: &'a Catalog, nodes: impl Iterator<Item = NodeId>) -> Zones<'a> {
        let mut sizes = BTreeMap::new();
        for node in nodes.filter_map(|node| catalog.node(node)) {
            *sizes.entry(node.info.zone.as_str()).or_default() += 1;
        }
        Zones { catalog, sizes }
    }

    /// Returns the number of zones.
    pub fn count(&self) -> usize {
        self.sizes.len()
    }

    /// Returns whether one of the nodes is in the zone.
    pub fn contains(&self, zone: &str) -> bool {
        self.sizes.contains_key(zone)
    }

    /// Returns whether there are enough zones for the rule.
    pub fn are_enforced(&self) -> bool {
        self.count() >= ZONES_MIN
    }

    /// Returns how many of the nodes can be voters of one group. Five voters need at most two in each zone.
    pub fn places(&self) -> usize {
        let per_zone = if self.are_enforced() { voters_per_zone(5) } else { usize::MAX };
        self.sizes.values().map(|size| per_zone.min(*size)).sum()
    }

    /// Returns the zone whose loss would leave these members without a majority, if that breaks the rule.
    pub fn with_majority(&self, members: &[Member]) -> Option<&'a str> {
        self.excess(voting(members)).map(|(_, zone)| zone)
    }

    /// Returns how many voters must leave the zone with the most, and that zone. `None` if the rule holds.
    fn excess(&self, voters: impl Iterator<Item = NodeId>) -> Option<(usize, &'a str)> {
        let sizes = self.are_enforced().then(|| Zones::of_nodes(self.catalog, voters).sizes)?;
        let allowed = voters_per_zone(sizes.values().sum());
        sizes.into_iter().filter(|(_, size)| *size > allowed).map(|(zone, size)| (size - allowed, zone)).max()
    }

    /// Refuses a membership change that breaks the rule, or takes a group further from it. So if the rule holds for a
    /// group, it also holds for both halves of the joint configuration through which the group changes.
    pub fn check(&self, partition: &PartitionDescription, proposal: &MembershipProposal) -> Result<(), CatalogRefusal> {
        let added = proposal.add.iter().filter(|(_, role)| *role == Role::Voter).map(|(node, _)| *node);
        let voters: Vec<NodeId> = voting(&proposal.keep).chain(added).collect();
        let before = self.excess(voting(&partition.members)).map_or(0, |(excess, _)| excess);
        match self.excess(voters.iter().copied()) {
            // Fewer voters survive the loss of no node, wherever they are.
            Some((excess, zone)) if excess > before && voters.len() >= REPLICAS_MAX => {
                Err(CatalogRefusal::ZoneMajority { partition: partition.id, zone: zone.to_owned() })
            }
            _ => Ok(()),
        }
    }
}

fn voting(members: &[Member]) -> impl Iterator<Item = NodeId> {
    members.iter().filter(|member| member.role == Role::Voter).map(|member| member.node)
}

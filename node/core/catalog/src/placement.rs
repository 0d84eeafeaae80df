//! Replica placement: the number of partitions and replicas, and the nodes of a new partition. `stator_balancer`
//! decides all later moves.

#[cfg(test)]
mod tests;
mod zones;

pub use zones::{ZONES_MIN, Zones, voters_per_zone};

use crate::{
    AcceleratorView, Billing, Catalog, KeySpan, Member, ON_DEMAND_WARM, PartitionDescription, ReplicaCount, Role,
    SystemTable, TABLE_PARTITIONS_MAX, Throughput,
};
use stator_item::{NodeId, PartitionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The number of replicas per partition, if the cluster has enough nodes, unless its [`ReplicaCount`] is five.
pub const REPLICAS_MAX: usize = 3;

/// The read units per second that one DynamoDB partition can serve.
pub const PARTITION_READ_UNITS: u64 = 3_000;
/// The write units per second that one DynamoDB partition can serve.
pub const PARTITION_WRITE_UNITS: u64 = 1_000;

/// Returns the number of partitions that DynamoDB would use for the given throughput.
pub fn partitions_needed(peak: Throughput) -> u64 {
    let read = peak.read_units.div_ceil(PARTITION_READ_UNITS);
    read.max(peak.write_units.div_ceil(PARTITION_WRITE_UNITS)).max(1)
}

/// Returns the throughput for which a table or index keeps partitions regardless of its load. The warm throughput that
/// every on-demand table reports does not count, because one partition can serve it and splits when it must.
pub fn requested_throughput(billing: &Billing, warm: Throughput) -> Throughput {
    billing.peak(if warm == ON_DEMAND_WARM { Throughput::default() } else { warm })
}

/// Returns the number of partitions for a new table or index. Unless `setting` overrides it, this is the number that
/// DynamoDB would use. A single-node cluster uses 1, because more partitions would not be faster there.
pub(crate) fn partitions_of_new_table(peak: Throughput, nodes_count: usize, setting: Option<u64>) -> u64 {
    let needed = match setting {
        Some(count) => count,
        None if nodes_count <= 1 => 1,
        None => partitions_needed(peak),
    };
    needed.clamp(1, TABLE_PARTITIONS_MAX)
}

/// Returns the number of partitions for a new system table: as many as DynamoDB gives an on-demand table. Nearly every
/// transaction writes a request token, so that table has one for each node, rounded up to keep them equal in size.
pub(crate) fn partitions_of_system_table(catalog: &Catalog, table: SystemTable) -> u64 {
    let nodes_count = AcceleratorView(catalog).storage_nodes().count();
    let for_nodes = if table == SystemTable::RequestTokens { nodes_count.next_power_of_two() as u64 } else { 1 };
    partitions_of_new_table(ON_DEMAND_WARM, nodes_count, None).max(for_nodes)
}

/// Returns the number of replicas that a partition should have if `nodes_count` nodes [can vote](Zones::places).
pub fn target_replica_count(catalog: &Catalog, partition: &PartitionDescription, nodes_count: usize) -> usize {
    let is_catalog = partition.id == PartitionId::CATALOG;
    possible_count(
        if is_catalog { ReplicaCount::Five } else { ReplicaCount::of(catalog, partition.table) },
        nodes_count,
    )
}

/// Four nodes get three replicas, because a fourth would tolerate no further failure.
fn possible_count(requested: ReplicaCount, nodes_count: usize) -> usize {
    if nodes_count >= requested as usize { requested as usize } else { nodes_count.min(REPLICAS_MAX) }
}

/// Returns the partition's current Raft membership and, during a membership change, also the planned one. Until the
/// change completes, the Raft group may use either of them or both (joint consensus).
pub fn configurations<'a>(
    catalog: &'a Catalog,
    partition: &'a PartitionDescription,
) -> impl Iterator<Item = &'a [Member]> {
    std::iter::once(&partition.members[..]).chain(catalog.plan(partition.id).map(|plan| &plan.members[..]))
}

/// Returns the only membership to which the partition's Raft group may change now: the planned one, or the current one
/// if the change is being rolled back. If both were allowed, the group could reach one while the catalog records the
/// other.
pub fn target<'a>(catalog: &'a Catalog, partition: &'a PartitionDescription) -> &'a [Member] {
    let plan = catalog.plan(partition.id).filter(|plan| !plan.is_reversed(partition));
    plan.map_or(&partition.members, |plan| &plan.members)
}

/// Returns whether more than half of the voters in `members` are on live nodes and have not lost their data.
pub fn has_majority(catalog: &Catalog, members: &[Member], alive: &BTreeSet<NodeId>) -> bool {
    let voters = || members.iter().filter(|member| member.role == Role::Voter);
    let living = voters().filter(|voter| alive.contains(&voter.node) && !catalog.is_lost(voter.replica));
    2 * living.count() > voters().count()
}

/// A node that may get replicas.
#[derive(Clone, Debug)]
struct Candidate {
    zone: String,
    /// Whether the node is unresponsive. Such a node gets a replica only if no other node is available.
    avoided: bool,
    replicas_count: u64,
}

/// Chooses nodes for new replicas. It counts the replicas on each node, including those that it has just placed.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaPlacer {
    nodes: BTreeMap<NodeId, Candidate>,
    /// In a two-node cluster, the node that gets the only voter of each new partition.
    voter_of_two: Option<NodeId>,
    /// See [`Zones::places`].
    places: usize,
    are_zones_enforced: bool,
}

impl ReplicaPlacer {
    pub(crate) fn of(catalog: &Catalog, avoid: &[NodeId]) -> ReplicaPlacer {
        let nodes: BTreeMap<NodeId, Candidate> = AcceleratorView(catalog)
            .storage_nodes()
            .map(|node| {
                let replicas_count = catalog.placement.planned_count(node.id);
                let candidate =
                    Candidate { zone: node.info.zone.clone(), avoided: avoid.contains(&node.id), replicas_count };
                (node.id, candidate)
            })
            .collect();
        let catalogs_voter = catalog
            .partition(PartitionId::CATALOG)
            .and_then(|group| group.members.iter().find(|member| member.role == Role::Voter))
            .map(|member| member.node)
            .filter(|node| nodes.contains_key(node));
        // In a two-node cluster, a partition has only one voter, so place it on a responsive node. Even the node that
        // hosts the catalog's first voter may be dead: a third node that is being decommissioned may be keeping the
        // catalog available.
        let is_responsive = |node: &NodeId| !avoid.contains(node);
        let voter_of_two = catalogs_voter.into_iter().chain(nodes.keys().copied()).find(is_responsive);
        let zones = Zones::of(catalog);
        ReplicaPlacer { nodes, voter_of_two, places: zones.places(), are_zones_enforced: zones.are_enforced() }
    }

    fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Creates a partition, places its replicas, and adds it to the catalog. Called while a change is being applied.
    pub(crate) fn add_partition(&mut self, catalog: &mut Catalog, table: TableId, span: KeySpan, number: u64) {
        catalog.last_ids.partition.0 += 1;
        let mut members = Vec::new();
        // Leave out learners: a new Raft group is bootstrapped from its voters only, so it would never know about them.
        // A later membership change adds them.
        let mut placed = self.place_partition(number, ReplicaCount::of(catalog, table));
        placed.retain(|(_, role)| *role == Role::Voter);
        for (node, role) in placed {
            catalog.last_ids.replica.0 += 1;
            members.push(Member { replica: catalog.last_ids.replica, node, role });
        }
        let partition =
            Arc::new(PartitionDescription { id: catalog.last_ids.partition, table, span, epoch: 1, members });
        catalog.derived.routing.put(&partition);
        catalog.placement.insert_partition(partition);
    }

    /// Returns the nodes for a new partition's replicas, starting with its initial leader. `number` is the partition's
    /// index in its table, and is used to spread the initial leaders over the nodes.
    fn place_partition(&mut self, number: u64, requested: ReplicaCount) -> Vec<(NodeId, Role)> {
        let mut taken: BTreeSet<NodeId> = BTreeSet::new();
        let count = possible_count(requested, self.places);
        let per_zone = if self.are_zones_enforced { voters_per_zone(count) } else { count };
        while taken.len() < count
            && let Some(node) = self.next_node(&taken, per_zone)
        {
            taken.insert(node);
        }
        let mut nodes: Vec<NodeId> = taken.into_iter().collect();
        if self.count() == 2 {
            // Use one voter and one learner, because with two voters the partition would be unavailable when either
            // node fails.
            nodes.sort_by_key(|node| Some(*node) != self.voter_of_two);
            return nodes.into_iter().zip([Role::Voter, Role::Learner]).collect();
        }
        let shift = usize::try_from(number % (nodes.len().max(1) as u64)).unwrap_or(0);
        nodes.rotate_left(shift);
        nodes.into_iter().map(|node| (node, Role::Voter)).collect()
    }

    /// Picks the node for another replica of a partition that already has replicas on `taken`. A zone gets at most
    /// `per_zone`. Prefers responsive nodes, then unused zones, then the node with the fewest replicas.
    fn next_node(&mut self, taken: &BTreeSet<NodeId>, per_zone: usize) -> Option<NodeId> {
        let zones: Vec<&str> =
            taken.iter().filter_map(|node| self.nodes.get(node)).map(|candidate| candidate.zone.as_str()).collect();
        let in_zone_of = |candidate: &Candidate| zones.iter().filter(|zone| **zone == candidate.zone).count();
        let best = self
            .nodes
            .iter()
            .filter(|(node, candidate)| !taken.contains(node) && in_zone_of(candidate) < per_zone)
            .min_by_key(|(node, candidate)| {
                (candidate.avoided, in_zone_of(candidate) > 0, candidate.replicas_count, **node)
            })
            .map(|(node, _)| *node)?;
        self.nodes.get_mut(&best)?.replicas_count += 1;
        Some(best)
    }
}

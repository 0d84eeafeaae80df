//! Decides where replicas should be. Changes nothing itself: the results are proposed to the catalog, which may refuse them.

mod moves;
#[cfg(test)]
mod tests;

pub use moves::{ClusterView, Move, moves};

use crate::{Accelerated, Catalog, Member, PartitionDescription, Role, TABLE_PARTITIONS_MAX, Throughput, TokenRange};
use stator_item::{NodeId, PartitionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Replicas of a partition if there are enough nodes.
pub const REPLICAS_MAX: usize = 3;
/// Replicas of the catalog's own group on a larger cluster.
pub const CATALOG_REPLICAS_MAX: usize = 5;

/// The first format of a cluster whose nodes go on voting while they leave.
const LEAVING_FORMAT: u32 = 3;
/// The first format of a cluster whose new partitions have no learners.
const ONLY_VOTERS_FORMAT: u32 = 4;

/// Read and write units a second of one partition at DynamoDB.
pub const PARTITION_READ_UNITS: u64 = 3_000;
pub const PARTITION_WRITE_UNITS: u64 = 1_000;

/// How many partitions DynamoDB has for that throughput.
pub fn partitions_needed(warm: Throughput) -> u64 {
    let read = warm.read_units.div_ceil(PARTITION_READ_UNITS);
    read.max(warm.write_units.div_ceil(PARTITION_WRITE_UNITS)).max(1)
}

/// How many partitions a new table or index gets: as many as at DynamoDB, but only one on a single node, as more would not be faster.
pub(crate) fn partitions_of_new_table(warm: Throughput, nodes_count: usize, setting: Option<u64>) -> u64 {
    let needed = match setting {
        Some(count) => count,
        None if nodes_count <= 1 => 1,
        None => partitions_needed(warm),
    };
    needed.clamp(1, TABLE_PARTITIONS_MAX)
}

/// How many replicas a partition should have on a cluster of `nodes_count` nodes.
fn replicas_wanted(partition: PartitionId, nodes_count: usize) -> usize {
    let most = if partition == PartitionId::CATALOG && nodes_count >= CATALOG_REPLICAS_MAX {
        CATALOG_REPLICAS_MAX
    } else {
        REPLICAS_MAX
    };
    nodes_count.min(most)
}

/// The members of a partition, and those of its plan. While there is a plan, the group may go by either or by both.
pub fn configurations<'a>(
    catalog: &'a Catalog,
    partition: &'a PartitionDescription,
) -> impl Iterator<Item = &'a [Member]> {
    std::iter::once(&partition.members[..]).chain(catalog.plan(partition.id).map(|plan| &plan.members[..]))
}

/// The only members to which the partition's group may change now. A group that could go either way might do so while the catalog hears of
/// the other one.
pub fn target<'a>(catalog: &'a Catalog, partition: &'a PartitionDescription) -> &'a [Member] {
    let plan = catalog.plan(partition.id).filter(|plan| !plan.is_reversed(partition));
    plan.map_or(&partition.members, |plan| &plan.members)
}

/// Whether more than half of the voters among these members have their data, on nodes that are alive.
pub fn has_majority(catalog: &Catalog, members: &[Member], alive: &BTreeSet<NodeId>) -> bool {
    let voters = || members.iter().filter(|member| member.role == Role::Voter);
    let living = voters().filter(|voter| alive.contains(&voter.node) && !catalog.is_lost(voter.replica));
    2 * living.count() > voters().count()
}

/// A node that may get replicas.
#[derive(Clone, Debug)]
struct Candidate {
    zone: String,
    /// The node does not answer. It gets a replica only if there is no other node.
    avoided: bool,
    replicas_count: u64,
}

/// Chooses nodes for new replicas. Counts the replicas that it has placed before.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaPlacer {
    nodes: BTreeMap<NodeId, Candidate>,
    /// On a cluster of two nodes, the one that has all voters.
    voter_of_two: Option<NodeId>,
}

impl ReplicaPlacer {
    pub(crate) fn of(catalog: &Catalog, avoid: &[NodeId]) -> ReplicaPlacer {
        let mut nodes: BTreeMap<NodeId, Candidate> = Accelerated(catalog)
            .storing_nodes()
            .map(|node| {
                let candidate =
                    Candidate { zone: node.info.zone.clone(), avoided: avoid.contains(&node.id), replicas_count: 0 };
                (node.id, candidate)
            })
            .collect();
        let plans: BTreeMap<PartitionId, _> = catalog.plans().collect();
        for partition in catalog.partitions() {
            let members = plans.get(&partition.id).map_or(&partition.members, |plan| &plan.members);
            for member in members {
                if let Some(candidate) = nodes.get_mut(&member.node) {
                    candidate.replicas_count += 1;
                }
            }
        }
        let catalogs_voter = catalog
            .partition(PartitionId::CATALOG)
            .and_then(|group| group.members.iter().find(|member| member.role == Role::Voter))
            .map(|member| member.node)
            .filter(|node| nodes.contains_key(node));
        // A leaving third node may keep the catalog going while that one is dead.
        let answers = |node: &NodeId| !avoid.contains(node) || catalog.format() < LEAVING_FORMAT;
        let voter_of_two = catalogs_voter.into_iter().chain(nodes.keys().copied()).find(answers);
        ReplicaPlacer { nodes, voter_of_two }
    }

    fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Adds a new partition to the catalog, as a step of a change.
    pub(crate) fn add_partition(&mut self, catalog: &mut Catalog, table: TableId, tokens: TokenRange, number: u64) {
        catalog.last_ids.partition.0 += 1;
        let mut members = Vec::new();
        // A group is founded by its voters, and would never hear of a learner. That one comes later, by a plan.
        let founds = |role| role == Role::Voter || catalog.format < ONLY_VOTERS_FORMAT;
        let mut placed = self.place_partition(number);
        placed.retain(|(_, role)| founds(*role));
        for (node, role) in placed {
            catalog.last_ids.replica.0 += 1;
            members.push(Member { replica: catalog.last_ids.replica, node, role });
        }
        let partition =
            Arc::new(PartitionDescription { id: catalog.last_ids.partition, table, tokens, epoch: 1, members });
        catalog.routing.put(&partition);
        catalog.partitions.insert(partition.id, partition);
    }

    /// Nodes for the replicas of a new partition. The first one is the first leader; `number`, the partition's position in its table,
    /// spreads these leaders over the nodes.
    fn place_partition(&mut self, number: u64) -> Vec<(NodeId, Role)> {
        let mut taken: BTreeSet<NodeId> = BTreeSet::new();
        while taken.len() < REPLICAS_MAX
            && let Some(node) = self.next_node(&taken, &BTreeSet::new())
        {
            taken.insert(node);
        }
        let mut nodes: Vec<NodeId> = taken.into_iter().collect();
        if self.count() == 2 {
            // With two voters the partition would stop when either node fails.
            nodes.sort_by_key(|node| Some(*node) != self.voter_of_two);
            return nodes.into_iter().zip([Role::Voter, Role::Learner]).collect();
        }
        let shift = usize::try_from(number % (nodes.len().max(1) as u64)).unwrap_or(0);
        nodes.rotate_left(shift);
        nodes.into_iter().map(|node| (node, Role::Voter)).collect()
    }

    /// The best node for one more replica of a partition that has replicas on `taken`: if possible one that answers and is in another zone,
    /// then the one with the fewest replicas. None of `excluded`.
    fn next_node(&mut self, taken: &BTreeSet<NodeId>, excluded: &BTreeSet<NodeId>) -> Option<NodeId> {
        let zones: BTreeSet<&str> =
            taken.iter().filter_map(|node| self.nodes.get(node)).map(|candidate| candidate.zone.as_str()).collect();
        let best = self
            .nodes
            .iter()
            .filter(|(node, _)| !taken.contains(node) && !excluded.contains(node))
            .min_by_key(|(node, candidate)| {
                (candidate.avoided, zones.contains(candidate.zone.as_str()), candidate.replicas_count, **node)
            })
            .map(|(node, _)| *node)?;
        self.nodes.get_mut(&best)?.replicas_count += 1;
        Some(best)
    }
}

//! The catalog's partitions, with their membership plans and an index of their replicas.
//!
//! Everything that grows with the number of partitions is in a persistent map. A clone therefore shares it with the
//! original, and a change takes logarithmic time.

use crate::{Catalog, Member, MembershipPlan, PartitionDescription};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The number of updates that [`History`] keeps.
const HISTORY_MAX: u64 = 4_096;

/// Returns the partitions that have a current or planned replica on the node, in ascending order. Includes lost
/// replicas and the catalog's own Raft group.
pub fn partitions_on(catalog: &Catalog, node: NodeId) -> impl Iterator<Item = PartitionId> {
    let range = (node, PartitionId(0))..=(node, PartitionId(u64::MAX));
    catalog.placement.index.by_node.range(range).map(|(_, partition)| *partition)
}

/// Returns the partitions whose description, membership plan, lost replicas or retirement differ in two catalogs,
/// including those that only one of them has. The result may also contain unchanged partitions.
///
/// Takes time proportional to the difference if `new` is a clone of `old` with at most a few thousand updates.
/// Otherwise, for example after a snapshot, it compares all partitions.
pub fn changed_partitions(old: &Catalog, new: &Catalog) -> BTreeSet<PartitionId> {
    let (old_resizes, new_resizes) = (crate::Resizes(old), crate::Resizes(new));
    let (old, new) = (&old.placement, &new.placement);
    new.history.since(&old.history).unwrap_or_else(|| {
        let ids = old.partitions.keys().chain(new.partitions.keys()).copied();
        let differs = |id: &PartitionId| {
            old.partitions.get(id) != new.partitions.get(id)
                || old.plans.get(id) != new.plans.get(id)
                || old_resizes.is_retired(*id) != new_resizes.is_retired(*id)
                || new.members(*id).any(|member| old.is_lost(member.replica) != new.is_lost(member.replica))
        };
        ids.filter(differs).collect()
    })
}

/// The partitions and the locations of their replicas. Read the fields directly, but change them only through the
/// methods, which maintain the index and the history.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Placement {
    pub partitions: RedBlackTreeMapSync<PartitionId, Arc<PartitionDescription>>,
    pub plans: BTreeMap<PartitionId, MembershipPlan>,
    pub lost_replicas: BTreeSet<ReplicaId>,
    pub resizes: crate::resize::ResizeState,
    index: ReplicaIndex,
    history: History,
}

/// Lookup tables that follow from the partitions and plans, and are not stored.
#[derive(Clone, PartialEq, Debug, Default)]
struct ReplicaIndex {
    /// The node and partition of every current or planned replica.
    by_node: RedBlackTreeSetSync<(NodeId, PartitionId)>,
    /// The partition of every current replica.
    by_replica: RedBlackTreeMapSync<ReplicaId, PartitionId>,
    /// The number of replicas that each node has once all plans are complete. Nodes without any are omitted.
    planned_counts: BTreeMap<NodeId, u64>,
}

impl Placement {
    /// Adds a partition or replaces its description. Keeps its plan, and forgets lost replicas that it no longer has.
    pub fn insert_partition(&mut self, partition: Arc<PartitionDescription>) {
        let former = self.partitions.get(&partition.id).map(|former| former.members.as_slice()).unwrap_or_default();
        for removed in former.iter().filter(|old| partition.members.iter().all(|new| new.replica != old.replica)) {
            self.lost_replicas.remove(&removed.replica);
        }
        self.update(partition.id, |placement| placement.partitions.insert_mut(partition.id, partition));
    }

    /// Removes a partition with its plan and its lost replicas, and returns its description.
    pub fn remove_partition(&mut self, id: PartitionId) -> Option<Arc<PartitionDescription>> {
        let partition = self.partitions.get(&id)?.clone();
        for member in &partition.members {
            self.lost_replicas.remove(&member.replica);
        }
        self.update(id, |placement| {
            placement.partitions.remove_mut(&id);
            placement.plans.remove(&id);
        });
        Some(partition)
    }

    /// Sets the membership plan of an existing partition.
    pub fn set_plan(&mut self, id: PartitionId, plan: MembershipPlan) {
        self.update(id, |placement| placement.plans.insert(id, plan));
    }

    /// Removes and returns a partition's membership plan.
    pub fn remove_plan(&mut self, id: PartitionId) -> Option<MembershipPlan> {
        self.update(id, |placement| placement.plans.remove(&id))
    }

    /// Marks a replica as lost. Returns false if it is no partition's current member, or is already marked.
    pub fn mark_lost(&mut self, replica: ReplicaId) -> bool {
        let Some(&partition) = self.index.by_replica.get(&replica) else { return false };
        let is_new = self.lost_replicas.insert(replica);
        if is_new {
            self.history.push(partition);
        }
        is_new
    }

    /// Returns the number of replicas that the node has once all plans are complete.
    pub fn planned_count(&self, node: NodeId) -> u64 {
        self.index.planned_counts.get(&node).copied().unwrap_or(0)
    }

    /// Rebuilds the index after the fields were decoded.
    pub fn rebuild_index(&mut self) {
        (self.index, self.history) = Default::default();
        for id in self.partitions.clone().keys() {
            self.add_to_index(*id);
        }
        // Start the history, so that clones of this catalog are recognized as its descendants.
        self.history.push(PartitionId::CATALOG);
    }

    fn is_lost(&self, replica: ReplicaId) -> bool {
        self.lost_replicas.contains(&replica)
    }

    fn members(&self, id: PartitionId) -> impl Iterator<Item = &Member> {
        self.partitions.get(&id).into_iter().flat_map(|partition| &partition.members)
    }

    /// Runs `change`, which may change only the description and the plan of partition `id`.
    fn update<T>(&mut self, id: PartitionId, change: impl FnOnce(&mut Placement) -> T) -> T {
        self.remove_from_index(id);
        let result = change(self);
        self.add_to_index(id);
        self.history.push(id);
        result
    }

    fn add_to_index(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let plan = self.plans.get(&id).map(|plan| &plan.members);
        for member in partition.members.iter().chain(plan.into_iter().flatten()) {
            self.index.by_node.insert_mut((member.node, id));
        }
        for member in &partition.members {
            self.index.by_replica.insert_mut(member.replica, id);
        }
        for member in plan.unwrap_or(&partition.members) {
            *self.index.planned_counts.entry(member.node).or_default() += 1;
        }
    }

    fn remove_from_index(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let plan = self.plans.get(&id).map(|plan| &plan.members);
        for member in partition.members.iter().chain(plan.into_iter().flatten()) {
            self.index.by_node.remove_mut(&(member.node, id));
        }
        for member in &partition.members {
            self.index.by_replica.remove_mut(&member.replica);
        }
        for member in plan.unwrap_or(&partition.members) {
            match self.index.planned_counts.get_mut(&member.node) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.index.planned_counts.remove(&member.node)),
            }
        }
    }
}

/// The partitions of the latest updates, by sequence number. It is local to a process and not part of the catalog's
/// value.
#[derive(Clone, Default)]
struct History(RedBlackTreeMapSync<u64, Arc<PartitionId>>);

impl History {
    fn push(&mut self, partition: PartitionId) {
        let number = self.0.last().map_or(0, |(last, _)| last + 1);
        self.0.insert_mut(number, Arc::new(partition));
        if let Some(expired) = number.checked_sub(HISTORY_MAX) {
            self.0.remove_mut(&expired);
        }
    }

    /// Returns the partitions that were updated after `old`, or `None` if this history does not continue `old`.
    fn since(&self, old: &History) -> Option<BTreeSet<PartitionId>> {
        let (number, last) = old.0.last()?;
        // Compare addresses, because two clones that were changed separately use the same sequence numbers.
        let is_continued = Arc::ptr_eq(self.0.get(number)?, last);
        is_continued.then(|| self.0.range(number + 1..).map(|(_, partition)| **partition).collect())
    }
}

impl PartialEq for History {
    fn eq(&self, _: &History) -> bool {
        true
    }
}

impl std::fmt::Debug for History {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("History")
    }
}

#[cfg(test)]
mod tests;

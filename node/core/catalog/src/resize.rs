//! Splits and merges of partitions, together called resizes. `docs/design/resize.md` describes the protocol.
//!
//! A partition's range never changes. A resize *retires* one or two *sources* and starts their *successors* on the same
//! nodes. The catalog assigns the ids and records the outcome, but the sources' own Raft logs decide it.

mod change;
#[cfg(test)]
mod tests;

pub use change::ResizeChange;
pub(crate) use change::{forget_lost, recover_successor, remove_table};

use crate::{
    Billing, Catalog, GlobalIndex, NodeState, PartitionDescription, StreamLabel, SystemTable, TableDescription,
    TableStatus, TimeToLive, decommission, loading::is_loading, placement,
};
use serde::{Deserialize, Serialize};
use stator_item::{KeyPosition, PartitionId, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// The number of partitions in a cluster at which splits are refused.
pub const PARTITIONS_MAX: usize = 250_000;

/// The number of open shards that merges may give one partition.
pub const MERGED_SHARDS_MAX: usize = 16;

/// A pending split or merge.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResizePlan {
    /// The partitions to retire, in key order: one for a split, two for a merge.
    pub sources: Vec<PartitionId>,
    /// The partitions to start, in key order: two for a split, one for a merge.
    pub successors: Vec<PartitionDescription>,
}

impl ResizePlan {
    /// Returns the plan's id, which is the id of its first successor. Later plans have higher ids.
    pub fn id(&self) -> PartitionId {
        self.successors.first().map(|successor| successor.id).unwrap_or_default()
    }

    /// Returns whether the plan merges two partitions, rather than splitting one.
    pub fn is_merge(&self) -> bool {
        self.sources.len() > 1
    }
}

/// The stored state of resizes.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ResizeState {
    /// The pending plans, by the id of each source.
    plans: BTreeMap<PartitionId, Arc<ResizePlan>>,
    /// The successors of each retired partition that has not been deleted yet.
    retired: rpds::RedBlackTreeMapSync<(TableId, PartitionId), Vec<PartitionId>>,
    /// The positions at which merges have left a boundary between two shards of a table's enabled stream.
    shard_boundaries: rpds::RedBlackTreeSetSync<(TableId, StreamLabel, KeyPosition)>,
}

/// A view of a catalog's pending resizes and retired partitions.
#[derive(Clone, Copy)]
pub struct Resizes<'a>(pub &'a Catalog);

impl<'a> Resizes<'a> {
    /// Returns the pending plans.
    pub fn plans(self) -> impl Iterator<Item = &'a ResizePlan> {
        let plans = self.0.placement.resizes.plans.iter();
        plans.filter(|(source, plan)| plan.sources.first() == Some(source)).map(|(_, plan)| &**plan)
    }

    /// Returns the pending plan that retires this partition.
    pub fn plan_of(self, source: PartitionId) -> Option<&'a ResizePlan> {
        self.0.placement.resizes.plans.get(&source).map(|plan| &**plan)
    }

    /// Returns whether a partition of this table or global index has a pending plan.
    pub fn has_plan(self, table: TableId) -> bool {
        self.plans().flat_map(|plan| &plan.successors).any(|successor| successor.table == table)
    }

    /// Returns the successor with this id in a pending plan. [`Catalog::partition`] does not know it yet.
    pub fn planned(self, id: PartitionId) -> Option<&'a PartitionDescription> {
        self.plans().flat_map(|plan| &plan.successors).find(|successor| successor.id == id)
    }

    /// Returns whether the partition is retired. It is then in [`Catalog::partitions`], but not in the routing table.
    pub fn is_retired(self, id: PartitionId) -> bool {
        !self.successors(id).is_empty()
    }

    /// Returns the retired partitions of a table or global index, ordered by id.
    pub fn retired(self, table: TableId) -> impl Iterator<Item = &'a Arc<PartitionDescription>> {
        let ids = self.0.placement.resizes.retired.range((table, PartitionId(0))..=(table, PartitionId(u64::MAX)));
        ids.filter_map(move |((_, id), _)| self.0.partition(*id))
    }

    /// Returns the retired partitions of all tables and global indexes.
    pub fn all_retired(self) -> impl ExactSizeIterator<Item = PartitionId> + 'a {
        self.0.placement.resizes.retired.keys().map(|(_, id)| *id)
    }

    /// Returns the successors of a retired partition in key order, or nothing if it is not retired. They may
    /// themselves be retired.
    pub fn successors(self, id: PartitionId) -> &'a [PartitionId] {
        let retired = &self.0.placement.resizes.retired;
        self.0.partition(id).and_then(|partition| retired.get(&(partition.table, id))).map_or(&[], Vec::as_slice)
    }

    /// Returns the partitions that owned some of this partition's keys before it, and have not been deleted yet.
    pub fn ancestors(self, of: &PartitionDescription) -> Vec<PartitionId> {
        let sources = self.0.placement.resizes.plans.keys().filter_map(|source| self.0.partition(*source));
        let is_ancestor = |other: &&Arc<PartitionDescription>| {
            other.table == of.table && other.id < of.id && other.span.intersection(&of.span).is_some()
        };
        self.retired(of.table).chain(sources).filter(is_ancestor).map(|ancestor| ancestor.id).collect()
    }

    /// Returns the highest partition id that this catalog has assigned. A missing partition with a lower id is deleted.
    pub fn last_partition_id(self) -> PartitionId {
        self.0.last_ids.partition
    }

    /// Returns the least number of partitions of each table and global index, which its capacity determines, and of the
    /// table of request tokens, which grows with the cluster.
    pub fn minimums(self) -> impl Iterator<Item = (TableId, u64)> + 'a {
        let needed =
            |billing: &Billing, warm| placement::partitions_needed(placement::requested_throughput(billing, warm));
        let tokens = self.0.system_table(SystemTable::RequestTokens).map(|table| table.id);
        self.0.tables().flat_map(move |table| {
            let indexes = table.global_indexes.iter();
            let indexes = indexes.map(move |index| (index.id, needed(&index.billing, index.warm_throughput)));
            let own = match Some(table.id) == tokens {
                true => placement::partitions_of_system_table(self.0, SystemTable::RequestTokens),
                false => needed(&table.billing, table.warm_throughput),
            };
            indexes.chain([(table.id, own)])
        })
    }

    /// Returns whether a split of the table or global index may cut inside a token. Services rely on each partition key
    /// of a system table being in one partition.
    pub fn splits_by_sort_key(self, rows: TableId) -> bool {
        self.0
            .owning_table(rows)
            .is_some_and(|table| !SystemTable::is_name(&table.name) && table.splits_by_sort_key(rows))
    }

    /// Returns the reason why the catalog would refuse to split this partition now.
    pub fn check_split(self, id: PartitionId) -> Result<(), String> {
        let (partition, _) = self.check_source(id)?;
        if partition.span.token_count() == 1 && !self.splits_by_sort_key(partition.table) {
            return Err("it holds a single partition key, whose items must stay in one partition".to_owned());
        }
        if self.0.partitions().len() >= PARTITIONS_MAX {
            return Err(format!("the cluster has reached its limit of {PARTITIONS_MAX} partitions"));
        }
        Ok(())
    }

    /// Returns the reason why the catalog would refuse to merge these partitions now, even if they were on the same
    /// nodes.
    pub fn check_merge(self, left: PartitionId, right: PartitionId) -> Result<(), String> {
        let ((left, table), (right, _)) = (self.check_source(left)?, self.check_source(right)?);
        let is_changing = !table.global_indexes.iter().all(GlobalIndex::is_queryable)
            || table.time_to_live.as_ref().is_some_and(TimeToLive::is_changing);
        let reason = if left.table != right.table || left.span.last.next() != Some(right.span.first) {
            "only neighbouring partitions of one table can merge"
        } else if self.open_shards(left) + self.open_shards(right) > MERGED_SHARDS_MAX {
            "the merged partition would have more than 16 open shards, whose readers all read its whole change log"
        } else if is_changing {
            "an index or the time to live of its table is changing; retry when that has finished"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }

    /// Returns the number of open shards that merges have given the partition, or 0 if its table has no stream.
    pub fn open_shards(self, partition: &PartitionDescription) -> usize {
        self.enabled_stream(partition.table).map_or(0, |label| 1 + self.shard_boundaries(partition, label).count())
    }

    fn enabled_stream(self, table: TableId) -> Option<StreamLabel> {
        Some(self.0.table_by_id(table)?.stream()?.label)
    }

    fn shard_boundaries(
        self,
        partition: &PartitionDescription,
        label: StreamLabel,
    ) -> impl Iterator<Item = &'a (TableId, StreamLabel, KeyPosition)> + use<'a> {
        let [first, last] = [partition.span.first, partition.span.last].map(|at| (partition.table, label, at));
        self.0.placement.resizes.shard_boundaries.range(first..=last).filter(move |boundary| **boundary != first)
    }

    fn check_source(self, id: PartitionId) -> Result<(&'a PartitionDescription, &'a TableDescription), String> {
        let catalog = self.0;
        let partition = catalog.partition(id).ok_or("it does not exist")?;
        let table = catalog.owning_table(partition.table).ok_or("it belongs to no table")?;
        let is_index_deleted = table.global_index_by_id(partition.table).is_some_and(|index| !index.is_maintained());
        let is_leaving = |node| {
            decommission::is_leaving(catalog, node)
                || catalog.node(node).is_none_or(|node| node.state != NodeState::Joined)
        };
        let reason = if self.is_retired(id) {
            "it was already split or merged"
        } else if SystemTable::is_name(&table.name) && SystemTable::RESIZABLE.iter().all(|it| it.name() != table.name) {
            "partitions of this system table do not split or merge"
        } else if table.status != TableStatus::Active || is_index_deleted || is_loading(catalog, table.id) {
            "its table or index is being created, updated or deleted; retry when it is ACTIVE"
        } else if self.plan_of(id).is_some() || catalog.plan(id).is_some() {
            "it is already being split, merged or moved; retry when that has finished"
        } else if partition.members.iter().any(|member| catalog.is_lost(member.replica) || is_leaving(member.node)) {
            "one of its replicas is lost or on a node that is being removed; retry when that replica is replaced"
        } else if catalog.archive.has_unfinished_base_snapshot(partition.table) {
            "its table is being copied to the backup archive; retry when that has finished"
        } else {
            return Ok((partition, table));
        };
        Err(reason.to_owned())
    }
}

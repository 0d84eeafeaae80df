//! Routes items that another region has written to the local partitions that own them.

use crate::{conflicts::Conflict, messages::Answer, service::RegionService};
use futures::future::join_all;
use stator_catalog::{GlobalTable, KeySpan, ReplicaStatus, TableDescription, global_table::is_backfilling};
use stator_cluster::Deadline;
use stator_commands::{
    Refusal,
    regions::{ItemVersion, MERGE_BYTES_MAX, MERGE_ITEMS_MAX, Merge, MergeReply, Watermark},
};
use stator_item::{PartitionId, RegionId, TableId};
use stator_mutants::Mutant;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Timeout for the local partitions to merge the items replicated from another region. The sending region's timeout is
/// slightly longer.
const MERGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Refusal message for a missing replica. Senders on other releases match on this text, so it must not change.
pub(crate) const NO_REPLICA: &str = "the global table has no replica here, or none in the sender's region";

/// A batch of items for one partition, with their indexes in the incoming message.
#[derive(Default)]
struct PartitionBatch {
    items: Vec<ItemVersion>,
    indexes: Vec<u32>,
    bytes: usize,
}

impl PartitionBatch {
    fn has_space_for(&self, item: &ItemVersion) -> bool {
        self.items.is_empty() || self.items.len() < MERGE_ITEMS_MAX && self.bytes + bytes(item) <= MERGE_BYTES_MAX
    }

    fn push(&mut self, index: u32, item: ItemVersion) {
        self.bytes += bytes(&item);
        self.items.push(item);
        self.indexes.push(index);
    }
}

fn no_replica() -> Answer {
    Answer::Refused(NO_REPLICA.to_owned())
}

fn bytes(item: &ItemVersion) -> usize {
    item.item.as_ref().map_or(0, |item| item.len())
}

impl RegionService {
    pub(crate) async fn merge(&self, from: RegionId, group: u128, items: Vec<ItemVersion>) -> Answer {
        let Some(table) = self.table_of(group, from) else { return no_replica() };
        let deadline = self.node.deadline(MERGE_TIMEOUT);
        let Some(parts) = self.split_by_partition(table.id, items) else { return no_replica() };
        let merges = parts.iter().map(|(partition, part)| self.merge_part((&table, *partition), part, deadline));
        let outcomes = join_all(merges).await;
        let has_advanced = outcomes.iter().any(Result::is_ok);
        let (mut busy, mut limit) = (Vec::new(), None);
        for ((_, part), outcome) in parts.iter().zip(outcomes) {
            match outcome {
                Ok(indexes) => busy.extend(indexes),
                // Have the sending region retry only this batch of items. The message's other batches may have filled
                // the partition's queue, and would fill it again if the whole message were retried.
                Err(Refusal::Overloaded) if has_advanced && !stator_mutants::is(Mutant::MergeAllOrNothing) => {
                    busy.extend(&part.indexes)
                }
                // The partition was split or merged. When the items arrive again, the router knows its successors.
                Err(Refusal::Retired { .. }) => busy.extend(&part.indexes),
                Err(refusal @ (Refusal::StreamFull | Refusal::ChangeLogFull | Refusal::DiskFull(_))) => {
                    busy.extend(&part.indexes);
                    limit = Some(refusal.to_string());
                }
                // The sending region retries the whole message. This is safe, because merging a replicated item is
                // idempotent.
                Err(refusal) => return Answer::Refused(refusal.to_string()),
            }
        }
        Answer::Merged { busy, limit }
    }

    pub(crate) async fn watermark(&self, from: RegionId, group: u128, span: KeySpan, up_to_ms: u64) -> Answer {
        let Some(table) = self.table_of(group, from) else { return no_replica() };
        let (watermark, deadline) = (Watermark { region: from, span, up_to_ms }, self.node.deadline(MERGE_TIMEOUT));
        let catalog = self.node.catalog();
        let overlapping =
            catalog.routing().partitions(table.id).filter(|partition| partition.span.intersection(&span).is_some());
        let calls = overlapping.map(|partition| self.partition_client.ask_partition(partition.id, watermark, deadline));
        match join_all(calls).await.into_iter().collect::<Result<(), Refusal>>() {
            Ok(()) => Answer::Done,
            Err(refusal) => Answer::Refused(refusal.to_string()),
        }
    }

    /// Returns the local table of the global table `group`, if both the local region and `region` have a replica.
    fn table_of(&self, group: u128, region: RegionId) -> Option<Arc<TableDescription>> {
        let catalog = self.node.catalog();
        let own = catalog.regions().own()?;
        // A replica that is being deleted is still treated as part of the global table, because it first delivers its
        // remaining writes.
        let has_replica = |global: &GlobalTable, region: RegionId| {
            global.replicas.get(&region).is_some_and(|replica| replica.status != ReplicaStatus::Gone)
        };
        let (id, _) = catalog
            .regions()
            .tables()
            .find(|(_, global)| global.group == group && has_replica(global, own) && has_replica(global, region))?;
        catalog.table_by_id(id).cloned()
    }

    /// Refuses items for a replica that is being created while a node lacks room, because that is background work.
    fn check_room_for_copy(&self, table: TableId, partition: PartitionId) -> Result<(), Refusal> {
        let catalog = self.node.catalog();
        let copied = catalog.partition(partition).filter(|_| is_backfilling(&catalog, table));
        let full = copied.and_then(|partition| self.node.impairments.member_without_room(&partition.members));
        full.map_or(Ok(()), |node| Err(Refusal::DiskFull(node)))
    }

    /// Groups items by partition, in batches that each fit in one command. Returns `None` if the table is gone.
    fn split_by_partition(
        &self,
        table: TableId,
        items: Vec<ItemVersion>,
    ) -> Option<Vec<(PartitionId, PartitionBatch)>> {
        let mut open: BTreeMap<PartitionId, PartitionBatch> = BTreeMap::new();
        let mut full = Vec::new();
        for (index, item) in (0..).zip(items) {
            let partition = self.partition_client.partition_of(table, item.key.position())?.id;
            let part = open.entry(partition).or_default();
            if !part.has_space_for(&item) {
                full.push((partition, std::mem::take(part)));
            }
            part.push(index, item);
        }
        full.extend(open);
        Some(full)
    }

    /// Merges one batch of replicated items into its partition. Returns the message indexes of the items that the
    /// sending region must retry.
    async fn merge_part(
        &self,
        (table, partition): (&TableDescription, PartitionId),
        part: &PartitionBatch,
        deadline: Deadline,
    ) -> Result<Vec<u32>, Refusal> {
        self.check_room_for_copy(table.id, partition)?;
        let merge = Merge { items: part.items.clone() };
        let merged = self.partition_client.ask_partition(partition, merge, deadline).await?;
        let MergeReply { busy, conflicts, replayed } = merged;
        if replayed > 0 {
            self.replayed_writes.inc_by(replayed);
            tracing::warn!(
                table = table.name,
                items = replayed,
                "ignored old writes of deleted items from another region. If that region was rolled back, run `stator \
                 regions verify` there before it serves clients"
            );
        }
        for conflict in conflicts {
            let Some(item) = part.items.get(conflict.item as usize) else { continue };
            let (lost, winner) = (item.version, conflict.winner);
            let conflict =
                Conflict { table: table.id, key: item.key.clone(), lost, winner, lost_item: item.item.clone() };
            self.conflicts.record(&table.name, conflict, self.node.environment().clock.wall_ms());
        }
        if stator_mutants::is(Mutant::MisnumberBusyItems) {
            return Ok(busy);
        }
        Ok(busy.into_iter().filter_map(|index| part.indexes.get(index as usize).copied()).collect())
    }
}

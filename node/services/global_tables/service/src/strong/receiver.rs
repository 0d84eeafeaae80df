//! Writes a batch of a shared table's changes to the partitions of this region's replica table.

use super::{REQUEST_TIMEOUT, StrongTables};
use futures::future::join_all;
use stator_catalog::KeySpan;
use stator_commands::{
    Ask, Refusal,
    strong_tables::{
        Applied, ApplyChanges, ChangeBatch, Continuation, ItemChange, KeyRange, LISTED_KEYS_MAX, ListKeys,
    },
};
use stator_item::{Key, PartitionId, RegionId};
use std::collections::BTreeSet;

impl StrongTables {
    /// Returns [`Applied::All`] once every partition has its part of the batch, or else why one has refused it.
    pub(super) async fn receive(&self, from: RegionId, group: u128, batch: ChangeBatch) -> Result<Applied, String> {
        let catalog = self.node.catalog();
        let found = catalog.regions().strong().of_group(group);
        let found = found.filter(|(_, strong)| self.name_in(strong.cluster, from).is_some());
        let (table, _) = found.ok_or("the region has no such replica table")?;
        let (client, mut parts, mut next) = (self.node.partition_client(), Vec::new(), Some(batch.span.first));
        while let Some(first) = next {
            let partition = client.partition_of(table, first).ok_or("the replica table was deleted")?;
            let last = partition.span.last.min(batch.span.last);
            parts.push(Part { tables: self, partition: partition.id, group, span: KeySpan { first, last } });
            next = last.next().filter(|next| *next <= batch.span.last);
        }
        let outcomes = join_all(parts.iter().map(|part| part.receive(&batch))).await;
        let outcomes = outcomes.into_iter().collect::<Result<Vec<_>, _>>().map_err(|refusal| refusal.to_string())?;
        Ok(outcomes.into_iter().find(|applied| *applied != Applied::All).unwrap_or(Applied::All))
    }
}

/// The keys of a batch that one partition of the replica table owns.
struct Part<'a> {
    tables: &'a StrongTables,
    partition: PartitionId,
    group: u128,
    span: KeySpan,
}

impl Part<'_> {
    async fn ask<A: Ask>(&self, command: A) -> Result<A::Answer, Refusal> {
        let node = &self.tables.node;
        node.partition_client().ask_partition(self.partition, command, node.deadline(REQUEST_TIMEOUT)).await
    }

    async fn receive(&self, batch: &ChangeBatch) -> Result<Applied, Refusal> {
        let own = |changes: &[ItemChange]| -> Vec<ItemChange> {
            changes.iter().filter(|change| self.span.contains(change.key.position())).cloned().collect()
        };
        let applied = self.apply(batch, batch.continuation, own(&batch.changes)).await?;
        let Some((range, items)) = batch.page.as_ref().filter(|_| applied == Applied::All) else { return Ok(applied) };
        // The partition is at the end of the batch now. So nothing can add a key to the range after it is listed,
        // except a later change, and then the partition refuses the page.
        let (copied, mut range): (BTreeSet<&Key>, KeyRange) =
            (items.iter().map(|item| &item.key).collect(), range.clone());
        loop {
            let keys = self.ask(ListKeys { span: self.span, range: range.clone() }).await?;
            range.after = keys.last().filter(|_| keys.len() == LISTED_KEYS_MAX).cloned();
            let deleted = keys.into_iter().filter(|key| !copied.contains(key));
            let mut changes: Vec<_> = deleted
                .map(|key| ItemChange { sequence: batch.up_to, key, item: None, by: Default::default() })
                .collect();
            if range.after.is_none() {
                changes.extend(own(items));
            }
            let applied = self.apply(batch, Continuation::Copy, changes).await?;
            if applied != Applied::All || range.after.is_none() {
                return Ok(applied);
            }
        }
    }

    /// Writes `changes`, in as many log entries as they need.
    async fn apply(
        &self,
        batch: &ChangeBatch,
        mut continuation: Continuation,
        mut changes: Vec<ItemChange>,
    ) -> Result<Applied, Refusal> {
        let (group, span, up_to) = (self.group, self.span, batch.up_to);
        loop {
            let applied = self.ask(ApplyChanges { group, span, continuation, up_to, changes: changes.clone() }).await?;
            let Applied::First(count) = applied else { return Ok(applied) };
            let last = changes.drain(..changes.len().min(count as usize)).next_back();
            if let Some(last) = last.filter(|_| continuation != Continuation::Copy) {
                continuation = Continuation::After(last.sequence);
            }
        }
    }
}

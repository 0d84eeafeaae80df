//! Items that another region has written come to the partitions that hold them.

use crate::{conflicts::Conflict, messages::Answer, service::RegionService};
use futures::future::join_all;
use stator_catalog::{GlobalTable, ReplicaStatus, TableDescription, TokenRange};
use stator_cluster::{Consistency, Deadline};
use stator_item::{RegionId, TableId, Token};
use stator_mutants::Mutant;
use stator_partition::{
    Refusal,
    regions::{ItemVersion, MERGE_BYTES_MAX, MERGE_ITEMS_MAX, Merge, Merged, Watermark},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How long the partitions may take. The sender waits a little longer.
const MERGE_MAX: Duration = Duration::from_secs(5);
/// Senders of other releases recognize the refusal by this text, so it must not change.
pub(crate) const NO_REPLICA: &str = "the global table has no replica here, or none in the sender's region";

/// Items of one partition, with their places in the message.
#[derive(Default)]
struct Part {
    items: Vec<ItemVersion>,
    places: Vec<u32>,
    bytes: usize,
}

impl Part {
    fn has_room(&self, item: &ItemVersion) -> bool {
        self.items.is_empty() || self.items.len() < MERGE_ITEMS_MAX && self.bytes + bytes(item) <= MERGE_BYTES_MAX
    }

    fn push(&mut self, place: u32, item: ItemVersion) {
        self.bytes += bytes(&item);
        self.items.push(item);
        self.places.push(place);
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
        let deadline = self.node.deadline(MERGE_MAX);
        let parts = self.divide(table.id, items);
        let merges = parts.iter().map(|(token, part)| self.merge_part((&table, *token), part, deadline));
        let outcomes = join_all(merges).await;
        let has_advanced = outcomes.iter().any(Result::is_ok);
        let mut busy = Vec::new();
        for ((_, part), outcome) in parts.iter().zip(outcomes) {
            match outcome {
                Ok(places) => busy.extend(places),
                // The other parts may have filled its queue, and would again if all came again.
                Err(Refusal::Overloaded) if has_advanced && !stator_mutants::is(Mutant::MergeAllOrNothing) => {
                    busy.extend(&part.places)
                }
                // What was merged already may come again.
                Err(refusal) => return Answer::Refused(refusal.to_string()),
            }
        }
        Answer::Merged { busy }
    }

    pub(crate) async fn watermark(&self, from: RegionId, group: u128, tokens: TokenRange, up_to_ms: u64) -> Answer {
        let Some(table) = self.table_of(group, from) else { return no_replica() };
        let (watermark, deadline) = (Watermark { region: from, tokens, up_to_ms }, self.node.deadline(MERGE_MAX));
        let catalog = self.node.catalog();
        let concerned =
            catalog.routing().partitions(table.id).filter(|partition| partition.tokens.intersection(&tokens).is_some());
        let told = concerned.map(|partition| {
            self.door.ask((table.id, partition.tokens.first), watermark, Consistency::Strong, deadline)
        });
        match join_all(told).await.into_iter().collect::<Result<(), Refusal>>() {
            Ok(()) => Answer::Done,
            Err(refusal) => Answer::Refused(refusal.to_string()),
        }
    }

    /// The table of a group, if it has replicas here and in that region.
    fn table_of(&self, group: u128, region: RegionId) -> Option<Arc<TableDescription>> {
        let catalog = self.node.catalog();
        let own = catalog.regions().own()?;
        // One that is deleted first brings what it has written.
        let has_replica = |global: &GlobalTable, region: RegionId| {
            global.replicas.get(&region).is_some_and(|replica| replica.status != ReplicaStatus::Gone)
        };
        let (id, _) = catalog
            .regions()
            .tables()
            .find(|(_, global)| global.group == group && has_replica(global, own) && has_replica(global, region))?;
        catalog.table_by_id(id).cloned()
    }

    /// Has each partition take its items, in commands that are not too large.
    fn divide(&self, table: TableId, items: Vec<ItemVersion>) -> Vec<(Token, Part)> {
        let mut open: BTreeMap<Token, Part> = BTreeMap::new();
        let mut full = Vec::new();
        for (place, item) in (0..).zip(items) {
            let token = item.key.token();
            let first = self.door.partition_tokens(table, token).map_or(token, |tokens| tokens.first);
            let part = open.entry(first).or_default();
            if !part.has_room(&item) {
                full.push((first, std::mem::take(part)));
            }
            part.push(place, item);
        }
        full.extend(open);
        full
    }

    /// Returns the places of items that are to come again.
    async fn merge_part(
        &self,
        (table, token): (&TableDescription, Token),
        part: &Part,
        deadline: Deadline,
    ) -> Result<Vec<u32>, Refusal> {
        let merge = Merge { items: part.items.clone() };
        let merged = self.door.ask((table.id, token), merge, Consistency::Strong, deadline).await?;
        let Merged { busy, conflicts } = merged;
        for conflict in conflicts {
            let Some(item) = part.items.get(conflict.item as usize) else { continue };
            let (lost, standing) = (item.version, conflict.standing);
            let conflict =
                Conflict { table: table.id, key: item.key.clone(), lost, standing, lost_item: item.item.clone() };
            self.conflicts.note(&table.name, conflict, self.node.environment().clock.wall_ms());
        }
        if stator_mutants::is(Mutant::MisnumberBusyItems) {
            return Ok(busy);
        }
        Ok(busy.into_iter().filter_map(|place| part.places.get(place as usize).copied()).collect())
    }
}

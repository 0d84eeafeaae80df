//! Rounds over a table's partitions that include the retired ones, for commands that those still serve.
//!
//! A retired partition answers such a command as usual, so the reply does not show that the partition has successors.
//! The catalog lists them only after they have accepted writes. A round therefore asks each partition, after its reply,
//! whether it has retired.

use crate::{Deadline, PartitionClient};
use futures::{StreamExt, stream};
use stator_catalog::{Catalog, PartitionDescription, Resizes};
use stator_commands::{Ask, Refusal, items::Count};
use stator_item::{PartitionId, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of partitions that one round asks concurrently.
const CONCURRENT_MAX: usize = 64;

/// One partition's part of a round.
#[derive(Clone, PartialEq, Debug)]
pub struct PartitionOutcome<T> {
    pub partition: PartitionId,
    /// Whether the partition had retired before it answered. The round then includes its successors.
    pub is_retired: bool,
    pub outcome: T,
}

impl dyn PartitionClient + '_ {
    /// Asks a partition's leader for the partition's successors. The result is empty unless it has retired.
    ///
    /// # Errors
    /// `Retired` without successors if the partition has been deleted.
    pub async fn successors_of(
        &self,
        id: PartitionId,
        deadline: Deadline,
    ) -> Result<Vec<PartitionDescription>, Refusal> {
        // `Count` reads no rows, and a retired partition refuses it. The refusal also tells the router of the
        // successors.
        match self.ask_partition(id, Count, deadline).await {
            Err(Refusal::Retired { successors }) if !successors.is_empty() => Ok(successors),
            Ok(_) | Err(Refusal::NoSuchTable) => Ok(Vec::new()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Sends an idempotent command to all partitions of a table, including the retired ones and the successors that
    /// `catalog` does not list yet. Returns the outcomes by ascending partition id, so predecessors come first.
    pub async fn ask_with_retired<A: Ask + Clone>(
        &self,
        (catalog, table): (&Catalog, TableId),
        command: &A,
        deadline: Deadline,
    ) -> Vec<PartitionOutcome<Result<A::Answer, Refusal>>> {
        let mut all: BTreeSet<PartitionId> =
            catalog.routing().partitions(table).map(|partition| partition.id).collect();
        all.extend(Resizes(catalog).retired(table).map(|partition| partition.id));
        self.ask_with_descendants((catalog, all), command, deadline).await
    }

    /// Like `ask_with_retired`, for the partitions `next` and their descendants.
    pub async fn ask_with_descendants<A: Ask + Clone>(
        &self,
        (catalog, mut next): (&Catalog, BTreeSet<PartitionId>),
        command: &A,
        deadline: Deadline,
    ) -> Vec<PartitionOutcome<Result<A::Answer, Refusal>>> {
        let mut outcomes = BTreeMap::new();
        while !next.is_empty() {
            let asked = stream::iter(std::mem::take(&mut next)).map(|partition| {
                let command = command.clone();
                async move { (partition, self.ask_for_successors_too(catalog, partition, command, deadline).await) }
            });
            for (partition, (successors, outcome)) in asked.buffer_unordered(CONCURRENT_MAX).collect::<Vec<_>>().await {
                outcomes.insert(partition, PartitionOutcome { partition, is_retired: !successors.is_empty(), outcome });
                next.extend(successors);
            }
            next.retain(|partition| !outcomes.contains_key(partition));
        }
        // A retired partition may have been deleted since the catalog was read. It had no records left.
        outcomes.retain(|_, one| !(one.is_retired && matches!(one.outcome, Err(Refusal::Retired { .. }))));
        outcomes.into_values().collect()
    }

    async fn ask_for_successors_too<A: Ask + Clone>(
        &self,
        catalog: &Catalog,
        partition: PartitionId,
        command: A,
        deadline: Deadline,
    ) -> (Vec<PartitionId>, Result<A::Answer, Refusal>) {
        let mut successors = Resizes(catalog).successors(partition).to_vec();
        if successors.is_empty() {
            let answer = match self.ask_partition(partition, command.clone(), deadline).await {
                Ok(answer) => answer,
                Err(refusal) => return (successors, Err(refusal)),
            };
            match self.successors_of(partition, deadline).await {
                Ok(found) if found.is_empty() => return (successors, Ok(answer)),
                // Ask again, because the answer may be from before the retirement, with a shard that is still open.
                Ok(found) => successors.extend(found.iter().map(|successor| successor.id)),
                Err(refusal) => return (successors, Err(refusal)),
            }
        }
        (successors, self.ask_partition(partition, command, deadline).await)
    }
}

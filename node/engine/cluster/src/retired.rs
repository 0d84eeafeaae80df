//! Rounds over a table's partitions that include the retired ones, for commands that those still serve.
//!
//! A retired partition answers such a command as usual, so the reply does not show that the partition has successors.
//! The catalog lists them only after they have accepted writes. A round therefore sends a variant of the command that a
//! retired partition refuses. If there is none, it asks each partition, after its reply, whether it has retired.

use crate::{Deadline, PartitionClient, SubmitOptions};
use futures::{StreamExt, stream};
use stator_catalog::{Catalog, PartitionDescription, Resizes};
use stator_commands::{Ask, Command, Refusal, items::Count};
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
        let as_command: Command = command.clone().into();
        if let Some(variant) = as_command.unless_retired().filter(|_| successors.is_empty()) {
            match self.submit_to(partition, variant, SubmitOptions::strong(deadline)).await {
                Err(Refusal::Retired { successors: found }) if !found.is_empty() => {
                    successors.extend(found.iter().map(|successor| successor.id));
                }
                outcome => return (successors, A::parse_outcome(outcome)),
            }
        } else if successors.is_empty() {
            let answer = match self.ask_partition(partition, command.clone(), deadline).await {
                Ok(answer) => answer,
                Err(refusal) => return (successors, Err(refusal)),
            };
            match self.successors_of(partition, deadline).await {
                Ok(found) if found.is_empty() => return (successors, Ok(answer)),
                // Ask again, because the answer may be from before the retirement.
                Ok(found) => successors.extend(found.iter().map(|successor| successor.id)),
                Err(refusal) => return (successors, Err(refusal)),
            }
        }
        (successors, self.ask_partition(partition, command, deadline).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Consistency;
    use futures::future::ready;
    use stator_catalog::{StreamLabel, TableDescription};
    use stator_commands::{Reply, streams::DescribeShards};
    use stator_environment::BoxFuture;
    use stator_item::{KeyPosition, Timestamp};
    use std::{
        sync::{
            Arc,
            atomic::{AtomicU64, Ordering},
        },
        time::Duration,
    };

    type Outcome<'a> = BoxFuture<'a, Result<Reply, Refusal>>;

    /// Partitions without shards, which count the commands that they get.
    #[derive(Default)]
    struct Counting(AtomicU64);

    impl PartitionClient for Counting {
        fn submit_to(&self, _: PartitionId, _: Command, _: SubmitOptions) -> Outcome<'_> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(ready(Ok(Reply::Shards(Vec::new()))))
        }

        fn table<'a>(
            &'a self,
            _: &'a str,
            _: Deadline,
        ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
            unreachable!()
        }

        fn submit(&self, _: TableId, _: KeyPosition, _: Command, _: Consistency, _: Deadline) -> Outcome<'_> {
            unreachable!()
        }

        fn new_start_ts(&self) -> Timestamp {
            unreachable!()
        }

        fn submit_with_start_ts(
            &self,
            _: TableId,
            _: KeyPosition,
            _: Command,
            _: Timestamp,
            _: Deadline,
        ) -> Outcome<'_> {
            unreachable!()
        }

        fn partition_of(&self, _: TableId, _: KeyPosition) -> Option<Arc<PartitionDescription>> {
            unreachable!()
        }
    }

    #[tokio::test]
    async fn listing_shards_asks_each_partition_once() {
        for count in [1, 32] {
            let (counting, catalog) = (Counting::default(), Catalog::default());
            let client: &dyn PartitionClient = &counting;
            let command = DescribeShards { stream: StreamLabel(1), after: None, shards_max: 1 };
            let partitions = (&catalog, (1..=count).map(PartitionId).collect());
            let outcomes = client.ask_with_descendants(partitions, &command, Deadline(Duration::ZERO)).await;
            assert!(outcomes.iter().all(|one| one.outcome.is_ok()));
            assert_eq!((outcomes.len() as u64, counting.0.into_inner()), (count, count));
        }
    }
}

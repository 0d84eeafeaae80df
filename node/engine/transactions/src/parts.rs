//! Groups the items of a transaction by partition, and sends each group its commands.
//!
//! A command with several items is addressed to a partition's id, because a split may separate the items at any time.
//! The group is then divided again ([`Part::regroup`]).

use futures::future::join_all;
use stator_cluster::{Consistency, Deadline, PartitionClient, SubmitOptions};
use stator_commands::{
    Command, Refusal, Reply,
    transactions::{ItemLocation, TRANSACTION_BYTES_MAX, TransactionWrite},
};
use stator_environment::{BoxFuture, Environment};
use stator_item::{PartitionId, Timestamp};
use std::{collections::BTreeMap, time::Duration};

/// Interval at which the routing is checked while it still names a partition that is known to be retired.
const REGROUP_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum bytes of expressions in a command with several writes. Together with its items (about 16 MiB at worst), such
/// a command fits in one message between nodes (24 MiB), as does any single write.
const EXPRESSION_BYTES_MAX: usize = 4 << 20;

/// The items of a transaction that belong to one partition.
#[derive(Clone, Debug)]
pub(crate) struct Part<T> {
    /// The partition that owned all items when they were grouped. If it is `None`, there is only one item, and commands
    /// are routed by its location.
    pub partition: Option<PartitionId>,
    /// The location of the first item.
    pub location: ItemLocation,
    /// The position of each item in the request.
    pub positions: Vec<usize>,
    pub items: Vec<T>,
}

/// Groups items by partition. The first group contains the first item. An item whose partition is unknown gets a group
/// of its own, whose commands either reach its partition or learn that the table was deleted.
pub(crate) fn parts<T>(
    client: &dyn PartitionClient,
    items: impl IntoIterator<Item = (ItemLocation, T)>,
) -> Vec<Part<T>> {
    let mut parts: Vec<Part<T>> = Vec::new();
    let mut known: BTreeMap<PartitionId, usize> = BTreeMap::new();
    for (at, (location, item)) in items.into_iter().enumerate() {
        let partition = client.partition_of(location.table, location.position).map(|partition| partition.id);
        let part = partition.map_or(parts.len(), |partition| *known.entry(partition).or_insert(parts.len()));
        if part == parts.len() {
            parts.push(Part { partition, location, positions: Vec::new(), items: Vec::new() });
        }
        parts[part].positions.push(at);
        parts[part].items.push(item);
    }
    parts
}

/// Like [`parts`], but fails if the partition of any item is unknown.
pub(crate) fn routed_parts<T>(
    client: &dyn PartitionClient,
    items: impl IntoIterator<Item = (ItemLocation, T)>,
) -> Result<Vec<Part<T>>, Refusal> {
    let parts = parts(client, items);
    match parts.iter().all(|part| part.partition.is_some()) {
        true => Ok(parts),
        false => Err(Refusal::Unavailable("the table's partitions are not known yet".to_owned())),
    }
}

/// Returns whether a refusal means that no partition owns all items of the group any more, and that the command had no
/// effect.
pub(crate) fn needs_regrouping(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Retired { .. } | Refusal::StaleEpoch { .. })
}

/// Calls `send` for the items of each partition, concurrently. If a partition has retired, calls it again for each of
/// its successors, so the commands that `send` submits must be idempotent.
pub(crate) async fn send_to_all<T: Clone, F: Future<Output = Result<(), Refusal>>>(
    (client, environment): (&dyn PartitionClient, &Environment),
    items: Vec<(ItemLocation, T)>,
    deadline: Deadline,
    send: impl Fn(Part<(ItemLocation, T)>) -> F,
) -> Result<(), Refusal> {
    let send = &send;
    let with_locations = items.into_iter().map(|item| (item.0, item));
    // Each partition is followed on its own, so that one that does not answer delays none of the others.
    let each = parts(client, with_locations).into_iter().map(|part| async move {
        let (mut waiting, mut result) = (vec![part], Ok(()));
        while !waiting.is_empty() {
            let outcomes = join_all(waiting.iter().map(|part| send(part.clone()))).await;
            for (part, outcome) in std::mem::take(&mut waiting).into_iter().zip(outcomes) {
                match outcome {
                    Err(refusal) if needs_regrouping(&refusal) => {
                        waiting.extend(part.regroup((client, environment), |item| item.0, deadline).await?);
                    }
                    outcome => result = result.and(outcome),
                }
            }
        }
        result
    });
    join_all(each).await.into_iter().collect()
}

impl<T> Part<T> {
    /// Returns a group of one item.
    pub fn single(location: ItemLocation, item: T) -> Part<T> {
        Part { partition: None, location, positions: vec![0], items: vec![item] }
    }

    /// Sends a read or an idempotent write. Fails with `Retired` if the group's partition has retired.
    pub fn submit<'c>(
        &self,
        client: &'c dyn PartitionClient,
        command: Command,
        start_ts: Option<Timestamp>,
        deadline: Deadline,
    ) -> BoxFuture<'c, Result<Reply, Refusal>> {
        self.submit_with(client, command, SubmitOptions { start_ts, ..SubmitOptions::strong(deadline) })
    }

    /// Sends a write that must take effect at most once. If the group's partition has retired, the same command goes to
    /// the successor that owns the first item, which knows whether the partition applied it. Fails with `StaleEpoch` if
    /// it was not applied, and that successor lacks some of the items.
    pub fn submit_once<'c>(
        &self,
        client: &'c dyn PartitionClient,
        command: Command,
        start_ts: Option<Timestamp>,
        deadline: Deadline,
    ) -> BoxFuture<'c, Result<Reply, Refusal>> {
        let follow = Some(self.location.position);
        self.submit_with(client, command, SubmitOptions { start_ts, follow, ..SubmitOptions::strong(deadline) })
    }

    fn submit_with<'c>(
        &self,
        client: &'c dyn PartitionClient,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'c, Result<Reply, Refusal>> {
        let ItemLocation { table, position } = self.location;
        match (self.partition, options.start_ts) {
            (Some(partition), _) => client.submit_to(partition, command, options),
            (None, Some(start_ts)) => client.submit_with_start_ts(table, position, command, start_ts, options.deadline),
            (None, None) => client.submit(table, position, command, Consistency::Strong, options.deadline),
        }
    }

    /// Groups the items again, after their partition has retired. Waits until this node knows the successors.
    pub async fn regroup(
        self,
        (client, environment): (&dyn PartitionClient, &Environment),
        location_of: impl Fn(&T) -> ItemLocation,
        deadline: Deadline,
    ) -> Result<Vec<Part<T>>, Refusal> {
        let ItemLocation { table, position } = self.location;
        while client.partition_of(table, position).map(|partition| partition.id) == self.partition {
            if environment.clock.elapsed() + REGROUP_INTERVAL >= deadline.0 {
                return Err(Refusal::Unavailable("the successors of a retired partition are not known yet".to_owned()));
            }
            environment.sleep(REGROUP_INTERVAL).await;
        }
        let mut parts = parts(client, self.items.into_iter().map(|item| (location_of(&item), item)));
        parts.iter_mut().flat_map(|part| &mut part.positions).for_each(|at| *at = self.positions[*at]);
        Ok(parts)
    }
}

impl Part<TransactionWrite> {
    /// Calls [`regroup`](Part::regroup) for writes.
    pub async fn regroup_writes(
        &self,
        routing: (&dyn PartitionClient, &Environment),
        deadline: Deadline,
    ) -> Result<Vec<Part<TransactionWrite>>, Refusal> {
        let table = self.location.table;
        self.clone().regroup(routing, |write| ItemLocation { table, position: write.key().position() }, deadline).await
    }

    /// Returns whether all writes fit in one command to another node.
    pub fn fits_one_message(&self) -> bool {
        let bytes: usize = self.items.iter().map(TransactionWrite::expression_bytes).sum();
        self.items.len() == 1 || bytes <= EXPRESSION_BYTES_MAX
    }

    /// Splits one partition's writes into chunks that each fit in one request message, one log entry and one reply
    /// message. The request size limit does not guarantee this, because it excludes expressions and the stored items
    /// that the request updates or returns.
    pub fn into_chunks(self) -> Vec<Part<TransactionWrite>> {
        let mut chunks: Vec<Part<TransactionWrite>> = Vec::new();
        let (mut bytes, mut expression_bytes) = (0, 0);
        for (at, write) in self.positions.into_iter().zip(self.items) {
            let (of_write, of_expressions) = (write.outcome_bytes_max() as u64, write.expression_bytes());
            bytes += of_write;
            expression_bytes += of_expressions;
            match chunks
                .last_mut()
                .filter(|_| bytes <= TRANSACTION_BYTES_MAX && expression_bytes <= EXPRESSION_BYTES_MAX)
            {
                Some(chunk) => {
                    chunk.positions.push(at);
                    chunk.items.push(write);
                }
                None => {
                    let location = ItemLocation { table: self.location.table, position: write.key().position() };
                    chunks.push(Part { partition: self.partition, location, positions: vec![at], items: vec![write] });
                    (bytes, expression_bytes) = (of_write, of_expressions);
                }
            }
        }
        chunks
    }
}

/// Merges the results from all partitions into the order of the request's items.
pub(crate) fn in_order<T>(parts: Vec<(Vec<usize>, Vec<T>)>) -> Vec<T> {
    let mut placed: Vec<(usize, T)> =
        parts.into_iter().flat_map(|(at, outcomes)| at.into_iter().zip(outcomes)).collect();
    placed.sort_by_key(|(at, _)| *at);
    placed.into_iter().map(|(_, outcome)| outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_commands::{
        items::{Delete, Put, UpdateItem, WriteOptions},
        transactions::Check,
    };
    use stator_item::{Item, Key, KeyPart, TableId, row::item_encoding};

    #[test]
    fn transaction_writes_are_split_into_commands_by_their_largest_possible_result_size() {
        let key = |number: usize| Key { hash: KeyPart::String(number.to_string()), range: None };
        let options =
            |returns_old_item| WriteOptions { old_item_on_failure: returns_old_item, ..WriteOptions::default() };
        let update =
            |number| TransactionWrite::Update(UpdateItem { key: key(number), update: None, options: options(false) });
        let put = |number| {
            let item = item_encoding(&Item::new()).into();
            TransactionWrite::Put(Put { key: key(number), item, options: options(false) })
        };
        let delete = |number| TransactionWrite::Delete(Delete { key: key(number), options: options(false) });
        let check = |number| TransactionWrite::Check(Check { key: key(number), options: options(true) });
        let all = |write: &dyn Fn(usize) -> TransactionWrite| (0..25).map(write).collect::<Vec<_>>();
        let writes = [
            (all(&update), [10, 10, 5].as_slice()),
            (all(&put), &[25]),
            (all(&delete), &[25]),
            (all(&check), &[10, 10, 5]),
        ];
        for (items, expected) in writes {
            let location = ItemLocation { table: TableId(1), position: items[0].key().position() };
            let chunks =
                Part { partition: None, location, positions: (0..25).collect(), items: items.clone() }.into_chunks();
            assert_eq!(chunks.iter().map(|chunk| chunk.items.len()).collect::<Vec<_>>(), expected);
            assert_eq!(chunks[0].location, location);
            assert!(chunks.iter().all(|chunk| chunk.location.position == chunk.items[0].key().position()));
            assert_eq!(in_order(chunks.into_iter().map(|chunk| (chunk.positions, chunk.items)).collect()), items);
        }
    }
}

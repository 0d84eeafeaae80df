//! Groups the items of a transaction by partition.

use stator_catalog::TokenRange;
use stator_cluster::PartitionClient;
use stator_commands::{
    Refusal,
    transactions::{ItemLocation, TRANSACTION_BYTES_MAX, TransactionWrite},
};
use stator_item::{TableId, Token};
use std::collections::BTreeMap;

/// Maximum bytes of expressions in a command with several writes. Together with its items (about 16 MiB at worst), such
/// a command fits in one message between nodes (24 MiB), as does any single write.
const EXPRESSION_BYTES_MAX: usize = 4 << 20;

/// The items of a transaction that belong to one partition.
#[derive(Clone, Debug)]
pub(crate) struct Part<T> {
    /// The location of the first item, which routes commands to the partition.
    pub location: ItemLocation,
    /// The position of each item in the request.
    pub positions: Vec<usize>,
    pub items: Vec<T>,
}

/// Groups items by partition. The first group contains the first item.
pub(crate) fn parts<T>(
    client: &dyn PartitionClient,
    items: impl IntoIterator<Item = (ItemLocation, T)>,
) -> Result<Vec<Part<T>>, Refusal> {
    let mut parts: Vec<Part<T>> = Vec::new();
    let mut known: BTreeMap<(TableId, Token), usize> = BTreeMap::new();
    for (at, (location, item)) in items.into_iter().enumerate() {
        let TokenRange { first, .. } = client
            .partition_of(location.table, location.token)
            .map(|partition| partition.tokens)
            .ok_or_else(|| Refusal::Unavailable("the table's partitions are not known yet".to_owned()))?;
        let part = *known.entry((location.table, first)).or_insert(parts.len());
        if part == parts.len() {
            parts.push(Part { location, positions: Vec::new(), items: Vec::new() });
        }
        parts[part].positions.push(at);
        parts[part].items.push(item);
    }
    Ok(parts)
}

impl Part<TransactionWrite> {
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
                    let location = ItemLocation { table: self.location.table, token: write.key().token() };
                    chunks.push(Part { location, positions: vec![at], items: vec![write] });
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
    use stator_item::{Item, Key, KeyPart, row::item_encoding};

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
            let location = ItemLocation { table: TableId(1), token: items[0].key().token() };
            let chunks = Part { location, positions: (0..25).collect(), items: items.clone() }.into_chunks();
            assert_eq!(chunks.iter().map(|chunk| chunk.items.len()).collect::<Vec<_>>(), expected);
            assert_eq!(chunks[0].location, location);
            assert!(chunks.iter().all(|chunk| chunk.location.token == chunk.items[0].key().token()));
            assert_eq!(in_order(chunks.into_iter().map(|chunk| (chunk.positions, chunk.items)).collect()), items);
        }
    }
}

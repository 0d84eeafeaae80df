//! Groups the items of a transaction by partition.

use stator_catalog::TokenRange;
use stator_cluster::Door;
use stator_item::{TableId, Token};
use stator_partition::{
    Refusal,
    transactions::{Place, TRANSACTION_BYTES_MAX, TransactionWrite},
};
use std::collections::BTreeMap;

/// The most bytes of expressions in a command with several writes. With its items, which take about 16 MiB at worst,
/// the command fits a message between nodes (24 MiB). So does any single write.
const EXPRESSION_BYTES_MAX: usize = 4 << 20;

/// The items of a transaction that belong to one partition.
#[derive(Clone, Debug)]
pub(crate) struct Part<T> {
    /// The place of its first item, by which commands find the partition.
    pub place: Place,
    /// The positions of its items in the request.
    pub at: Vec<usize>,
    pub items: Vec<T>,
}

/// Sorts items by partition. The first part holds the first item.
pub(crate) fn parts<T>(door: &dyn Door, items: impl IntoIterator<Item = (Place, T)>) -> Result<Vec<Part<T>>, Refusal> {
    let mut parts: Vec<Part<T>> = Vec::new();
    let mut known: BTreeMap<(TableId, Token), usize> = BTreeMap::new();
    for (at, (place, item)) in items.into_iter().enumerate() {
        let TokenRange { first, .. } = door
            .partition_tokens(place.table, place.token)
            .ok_or_else(|| Refusal::Unavailable("where the table lies is not known yet".to_owned()))?;
        let part = *known.entry((place.table, first)).or_insert(parts.len());
        if part == parts.len() {
            parts.push(Part { place, at: Vec::new(), items: Vec::new() });
        }
        parts[part].at.push(at);
        parts[part].items.push(item);
    }
    Ok(parts)
}

impl Part<TransactionWrite> {
    /// Whether all writes can be sent to another node in one command.
    pub fn fits_one_message(&self) -> bool {
        let bytes: usize = self.items.iter().map(TransactionWrite::expression_bytes).sum();
        self.items.len() == 1 || bytes <= EXPRESSION_BYTES_MAX
    }

    /// Splits the part so that each piece can be sent in one message, prepared in one entry and answered in one
    /// message. The size of a request does not bound that: it leaves out expressions, and the stored items that the
    /// request updates or returns may be large.
    pub fn pieces(self) -> Vec<Part<TransactionWrite>> {
        let mut pieces: Vec<Part<TransactionWrite>> = Vec::new();
        let (mut bytes, mut expression_bytes) = (0, 0);
        for (at, write) in self.at.into_iter().zip(self.items) {
            let (of_write, of_expressions) = (write.outcome_bytes_max() as u64, write.expression_bytes());
            bytes += of_write;
            expression_bytes += of_expressions;
            match pieces
                .last_mut()
                .filter(|_| bytes <= TRANSACTION_BYTES_MAX && expression_bytes <= EXPRESSION_BYTES_MAX)
            {
                Some(piece) => {
                    piece.at.push(at);
                    piece.items.push(write);
                }
                None => {
                    let place = Place { table: self.place.table, token: write.key().token() };
                    pieces.push(Part { place, at: vec![at], items: vec![write] });
                    (bytes, expression_bytes) = (of_write, of_expressions);
                }
            }
        }
        pieces
    }
}

/// Puts the results of all parts into the order of the request.
pub(crate) fn in_order<T>(parts: Vec<(Vec<usize>, Vec<T>)>) -> Vec<T> {
    let mut placed: Vec<(usize, T)> =
        parts.into_iter().flat_map(|(at, outcomes)| at.into_iter().zip(outcomes)).collect();
    placed.sort_by_key(|(at, _)| *at);
    placed.into_iter().map(|(_, outcome)| outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_item::{Item, Key, KeyPart, row::item_encoding};
    use stator_partition::{
        items::{Delete, Put, UpdateItem, WriteOptions},
        transactions::Check,
    };

    #[test]
    fn pieces_hold_what_may_become_of_their_items() {
        let key = |number: usize| Key { hash: KeyPart::String(number.to_string()), range: None };
        let options = |shown| WriteOptions { old_item_on_failure: shown, ..WriteOptions::default() };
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
            let place = Place { table: TableId(1), token: items[0].key().token() };
            let pieces = Part { place, at: (0..25).collect(), items: items.clone() }.pieces();
            assert_eq!(pieces.iter().map(|piece| piece.items.len()).collect::<Vec<_>>(), expected);
            assert_eq!(pieces[0].place, place);
            assert!(pieces.iter().all(|piece| piece.place.token == piece.items[0].key().token()));
            assert_eq!(in_order(pieces.into_iter().map(|piece| (piece.at, piece.items)).collect()), items);
        }
    }
}

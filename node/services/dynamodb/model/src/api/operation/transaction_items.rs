//! Validates the items of a transaction against their tables, and renders the results of transactional reads.

use super::attributes::check_key;
use crate::api::error_table::ApiError;
use stator_aws::render::{self, List, Object};
use stator_catalog::TableDescription;
use stator_commands::{
    Refusal,
    transactions::{CancellationReason, CancellationReasons, LocatedWrite, TRANSACTION_BYTES_MAX},
};
use stator_item::{Item, Key, TableId, row::item_encoding};
use std::collections::BTreeSet;

/// Error message for a transaction that includes the same item twice.
pub(super) const REPEATED_ITEM: &str = "Transaction request cannot include multiple operations on one item";

/// Collects the validated operations of a transaction, in order. An item that does not match its table's schema cancels
/// the transaction. An empty, oversized or duplicate key rejects the whole request.
pub(super) struct TransactionItems<T> {
    items: Vec<T>,
    keys: BTreeSet<(TableId, Key)>,
    reasons: CancellationReasons,
}

impl<T> TransactionItems<T> {
    pub(super) fn new() -> TransactionItems<T> {
        TransactionItems { items: Vec::new(), keys: BTreeSet::new(), reasons: Vec::new() }
    }

    /// Adds the next item. `key` is the result of type-checking its key, and `make` builds the operation from the key.
    pub(super) fn push(
        &mut self,
        table: &TableDescription,
        key: Result<Key, ApiError>,
        make: impl FnOnce(Key) -> Result<T, ApiError>,
    ) -> Result<(), ApiError> {
        if let Ok(key) = &key {
            check_key(key, &table.key)?;
            if !self.keys.insert((table.id, key.clone())) {
                return Err(ApiError::validation(REPEATED_ITEM));
            }
        }
        match key.and_then(make) {
            Ok(item) => {
                self.items.push(item);
                self.reasons.push(None);
            }
            Err(ApiError::Validation(text)) => {
                // DynamoDB gives a cancellation reason only for the first invalid item.
                let is_first = self.reasons.iter().all(Option::is_none);
                self.reasons.push(is_first.then_some(CancellationReason::Invalid(text)));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the operations, or `TransactionCanceled` if any item did not match its table's schema.
    pub(super) fn finish(self) -> Result<Vec<T>, ApiError> {
        if self.reasons.iter().any(Option::is_some) {
            return Err(ApiError::TransactionCanceled(self.reasons));
        }
        Ok(self.items)
    }
}

/// Rejects a transaction that exceeds the size limit. A put counts with its whole item. An update, check or delete
/// counts only with its key, regardless of the stored item's size.
pub(super) fn check_size(writes: &[LocatedWrite]) -> Result<(), ApiError> {
    let bytes: usize = writes.iter().map(|placed| placed.write.request_bytes()).sum();
    if bytes as u64 > TRANSACTION_BYTES_MAX { Err(Refusal::TransactionTooLarge.into()) } else { Ok(()) }
}

/// Writes the `Responses` list from encoded items. Unlike in other reads, an item that has none of the projected
/// attributes is rendered like a missing item.
pub(super) fn render_responses<I: AsRef<[u8]>>(
    items: impl IntoIterator<Item = Result<Option<I>, ApiError>>,
    out: &mut Vec<u8>,
) -> Result<(), ApiError> {
    let nothing = item_encoding(&Item::new());
    let mut list = List::begin(out);
    for item in items {
        let mut response = Object::begin(list.element());
        if let Some(item) = item?.filter(|item| item.as_ref() != nothing) {
            render::item(item.as_ref(), response.member("Item"))?;
        }
        response.end();
    }
    list.end();
    Ok(())
}

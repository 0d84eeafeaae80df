//! TransactGetItems and TransactWriteItems.

use super::reply::Reply;
use super::{References, settings};
use crate::capacity::Side;
use crate::error_table::ApiError;
use crate::operation::transact_get_items::ItemGet;
use crate::operation::transact_write_items::{Action, ItemWrite, Outcome, check_count};
use crate::operation::{TableReference, Tables, TransactGetItems, TransactWriteItems, attributes};
use stator_dax::{Options, TransactionAction, TransactionGet, TransactionWrite};
use stator_item::{Item, row::item_encoding};
use stator_partition::items::Got;

/// Everything that can be refused without the partitions.
pub fn transact_get(
    asked: &[TransactionGet],
    options: &Options,
    references: &References,
) -> Result<TransactGetItems, ApiError> {
    let mut gets = Vec::new();
    for TransactionGet { table, key, projection } in asked {
        references.check_projection(table, projection.as_ref())?;
        gets.push(ItemGet { table: TableReference::new(table)?, key: references.key(table, key)?, projection: None });
    }
    TransactGetItems::of_dax(settings::read(None, options)?.members(), gets)
}

/// Answers the items, in the order of the reads.
pub fn reply_to_transact_get(
    input: &TransactGetItems,
    asked: &[TransactionGet],
    tables: &Tables,
    got: &[Got],
    reply: &mut Reply<'_>,
) -> Result<(), ApiError> {
    let nothing = item_encoding(&Item::new());
    reply.array(2);
    reply.array(got.len());
    for (asked, got) in asked.iter().zip(got) {
        let reference = TableReference::new(&asked.table)?;
        let schema = &tables.get(&reference.name).ok_or_else(ApiError::no_such_table)?.key;
        match (&got.item, &asked.projection) {
            (None, _) => reply.null(),
            (Some(item), _) if **item == *nothing => reply.null(),
            (Some(item), Some(projection)) => reply.projected(item, projection)?,
            (Some(item), None) => reply.item(item, schema)?,
        }
    }
    let consumed = input.consumed(got).map(|(detail, consumed)| (detail, Side::Read, consumed));
    reply.consumed_by_transaction(consumed, tables);
    Ok(())
}

/// Everything that can be refused without the partitions.
pub fn transact_write(
    asked: &[TransactionWrite],
    options: &Options,
    references: &References,
) -> Result<TransactWriteItems, ApiError> {
    // Checked first, because every item gets a copy of the names in its attribute list.
    check_count(asked.len())?;
    let mut writes = Vec::new();
    for TransactionWrite { table, key, action, condition, old_item_on_failure } in asked {
        let (action, item) = match action {
            TransactionAction::Put(values) => {
                let item = references.item(table, key, values)?;
                attributes::check_item_size(&item)?;
                (Action::Put, item)
            }
            TransactionAction::Delete => (Action::Delete, references.key(table, key)?),
            TransactionAction::Update(update) => (Action::Update(update.clone()), references.key(table, key)?),
            TransactionAction::Check if condition.is_none() => {
                return Err(ApiError::validation("A ConditionCheck must have a ConditionExpression"));
            }
            TransactionAction::Check => (Action::Check, references.key(table, key)?),
        };
        let (condition, old_item_on_failure) = (condition.clone(), *old_item_on_failure);
        writes.push(ItemWrite { table: TableReference::new(table)?, action, item, condition, old_item_on_failure });
    }
    TransactWriteItems::of_dax(settings::read(None, options)?.members(), writes)
}

/// Answers what the transaction came to.
pub fn reply_to_transact_write(input: &TransactWriteItems, tables: &Tables, outcome: &Outcome, reply: &mut Reply<'_>) {
    reply.array(3);
    // Nobody asks for the items.
    reply.array(0);
    reply.consumed_by_transaction(input.consumed(outcome), tables);
    reply.collections(&input.collections(tables, outcome));
}

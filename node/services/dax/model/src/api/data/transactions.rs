//! TransactGetItems and TransactWriteItems for DAX clients.

use super::{References, reply::Reply, settings};
use crate::protocol::{Options, TransactionAction, TransactionGet, TransactionWrite};
use stator_commands::items::GetReply;
use stator_dynamodb_model::api::{
    ApiError,
    capacity::TransactionMode,
    operation::{
        TableReference, Tables, TransactGetItems, TransactWriteItems, attributes,
        transact_get_items::ItemGet,
        transact_write_items::{Action, ItemWrite, Outcome, check_count},
    },
};
use stator_item::{Item, row::item_encoding};

/// Builds a TransactGetItems from a DAX request, and runs all validation that does not need the partitions.
pub fn transact_get(
    requested: &[TransactionGet],
    options: &Options,
    references: &References,
) -> Result<TransactGetItems, ApiError> {
    let mut gets = Vec::new();
    for TransactionGet { table, key, projection } in requested {
        gets.push(ItemGet {
            table: TableReference::new(table)?,
            key: references.key(table, key)?,
            projection: projection.clone(),
        });
    }
    TransactGetItems::from_dax(settings::read(None, options)?.members(), gets)
}

/// Encodes the DAX reply to a TransactGetItems, with the items in request order.
pub fn reply_to_transact_get(
    input: &TransactGetItems,
    requested: &[TransactionGet],
    tables: &Tables,
    got: &[GetReply],
    reply: &mut Reply<'_>,
) -> Result<(), ApiError> {
    let empty_item = item_encoding(&Item::new());
    reply.array(2);
    reply.array(got.len());
    for (requested, got) in requested.iter().zip(got) {
        let reference = TableReference::new(&requested.table)?;
        let schema = &tables.get(&reference.name).ok_or_else(ApiError::no_such_table)?.key;
        match (&got.item, &requested.projection) {
            (None, _) => reply.null(),
            (Some(item), _) if **item == *empty_item => reply.null(),
            (Some(item), Some(projection)) => reply.projected(item, projection)?,
            (Some(item), None) => reply.item(item, schema)?,
        }
    }
    let consumed = input.consumed(got).map(|(detail, consumed)| (detail, TransactionMode::Read, consumed));
    reply.consumed_by_transaction(consumed, tables);
    Ok(())
}

/// Builds a TransactWriteItems from a DAX request, and runs all validation that does not need the partitions.
pub fn transact_write(
    requested: &[TransactionWrite],
    options: &Options,
    references: &References,
) -> Result<TransactWriteItems, ApiError> {
    // Check the number of items before building them, to limit memory use: the request refers to attribute names by id,
    // but every built item gets its own copy of the names.
    check_count(requested.len())?;
    let mut writes = Vec::new();
    for TransactionWrite { table, key, action, condition, old_item_on_failure } in requested {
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
    TransactWriteItems::from_dax(settings::read(None, options)?.members(), writes)
}

/// Encodes the DAX reply to a successful TransactWriteItems.
pub fn reply_to_transact_write(input: &TransactWriteItems, tables: &Tables, outcome: &Outcome, reply: &mut Reply<'_>) {
    reply.array(3);
    // The list of returned items is always empty, because no client requests them.
    reply.array(0);
    reply.consumed_by_transaction(input.consumed(outcome), tables);
    reply.collections(&input.collections(tables, outcome));
}

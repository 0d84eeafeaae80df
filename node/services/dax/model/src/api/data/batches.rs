//! BatchGetItem and BatchWriteItem for DAX clients.

use super::{References, reply::Reply, settings};
use crate::protocol::Options;
use stator_commands::Refusal;
use stator_dynamodb_model::api::{
    ApiError,
    operation::{
        BatchGetItem, BatchWriteItem, ReadConsistency, TableReference, Tables, attributes,
        batch_get_item::TableKeys,
        batch_write_item::{self, TableWrites, WriteRequest},
    },
};

/// The partitions' results, in the order of the batch's commands.
type Outcomes = Vec<Result<stator_commands::Reply, Refusal>>;

fn refuse_empty(is_empty: bool) -> Result<(), ApiError> {
    if is_empty {
        Err(ApiError::validation("A batch must have at least one table, and at least one request for each table"))
    } else {
        Ok(())
    }
}

/// Builds a BatchGetItem from a DAX request, and runs all validation that does not need the partitions.
pub fn batch_get(
    requested: &[crate::protocol::TableKeys],
    options: &Options,
    references: &References,
) -> Result<BatchGetItem, ApiError> {
    refuse_empty(requested.is_empty() || requested.iter().any(|requested| requested.keys.is_empty()))?;
    let mut tables = Vec::new();
    for crate::protocol::TableKeys { table, consistent_read, projection, keys } in requested {
        let keys = keys.iter().map(|key| references.key(table, key)).collect::<Result<_, _>>()?;
        let consistency = if *consistent_read { ReadConsistency::Strong } else { ReadConsistency::Eventual };
        tables.push(TableKeys::from_dax(TableReference::new(table)?, keys, projection.clone(), consistency));
    }
    BatchGetItem::from_dax(tables, settings::read(None, options)?.members())
}

/// Encodes the DAX reply to a BatchGetItem from the outcomes of its commands.
pub fn reply_to_batch_get(
    input: &BatchGetItem,
    requested: &[crate::protocol::TableKeys],
    tables: &Tables,
    outcomes: &Outcomes,
    reply: &mut Reply<'_>,
) -> Result<(), ApiError> {
    let grouped = input.group_outcomes(outcomes.clone())?;
    let described = |keys: &TableKeys| tables.get(&keys.table.name).ok_or_else(ApiError::no_such_table);
    reply.array(2);
    reply.map(input.tables.len());
    for ((keys, answers), requested) in input.tables.iter().zip(&grouped.answers).zip(requested) {
        let schema = &described(keys)?.key;
        let items: Vec<_> = answers.iter().flatten().filter_map(|got| got.item.as_ref()).collect();
        reply.text(&keys.table.given);
        match &requested.projection {
            Some(projection) => {
                reply.array(items.len());
                items.into_iter().try_for_each(|item| reply.projected(item, projection))?;
            }
            None => {
                reply.array(items.len() * 2);
                items.into_iter().try_for_each(|item| reply.keyed_item(item, schema))?;
            }
        }
    }
    let is_unprocessed = |answers: &&Vec<Option<_>>| answers.iter().any(Option::is_none);
    reply.map(grouped.answers.iter().filter(is_unprocessed).count());
    for (keys, answers) in input.tables.iter().zip(&grouped.answers).filter(|(_, answers)| is_unprocessed(answers)) {
        let schema = &described(keys)?.key;
        let left: Vec<_> = keys.keys.iter().zip(answers).filter(|(_, answer)| answer.is_none()).collect();
        reply.text(&keys.table.given);
        reply.array(left.len());
        left.into_iter().try_for_each(|(key, _)| reply.key(key, schema))?;
    }
    reply.consumed_by_batch(input.consumed(&grouped), tables);
    Ok(())
}

/// Builds a BatchWriteItem from a DAX request, and runs all validation that does not need the partitions.
pub fn batch_write(
    requested: &[crate::protocol::TableWrites],
    options: &Options,
    references: &References,
) -> Result<BatchWriteItem, ApiError> {
    refuse_empty(requested.is_empty() || requested.iter().any(|requested| requested.writes.is_empty()))?;
    let mut tables = Vec::new();
    // Check the number of items before building them, to limit memory use: the request refers to attribute names by id,
    // but every built item gets its own copy of the names.
    batch_write_item::check_count(requested.iter().map(|table| table.writes.len()).sum())?;
    for crate::protocol::TableWrites { table, writes } in requested {
        let mut requests = Vec::new();
        for (key, values) in writes {
            requests.push(match values {
                Some(values) => {
                    let item = references.item(table, key, values)?;
                    attributes::check_item_size(&item)?;
                    WriteRequest::Put(item)
                }
                None => WriteRequest::Delete(references.key(table, key)?),
            });
        }
        tables.push(TableWrites { table: TableReference::new(table)?, requests });
    }
    BatchWriteItem::checked(tables, settings::read(None, options)?.members())
}

/// Encodes the DAX reply to a BatchWriteItem from the outcomes of its commands.
pub fn reply_to_batch_write(
    input: &BatchWriteItem,
    tables: &Tables,
    outcomes: &Outcomes,
    reply: &mut Reply<'_>,
) -> Result<(), ApiError> {
    let answers = input.group_outcomes(outcomes.clone())?;
    let is_unprocessed = |answers: &&Vec<Option<_>>| answers.iter().any(Option::is_none);
    reply.map(answers.iter().filter(is_unprocessed).count());
    for (writes, answers) in input.tables.iter().zip(&answers).filter(|(_, answers)| is_unprocessed(answers)) {
        let schema = &tables.get(&writes.table.name).ok_or_else(ApiError::no_such_table)?.key;
        let left: Vec<_> = writes.requests.iter().zip(answers).filter(|(_, answer)| answer.is_none()).collect();
        reply.text(&writes.table.given);
        reply.array(left.len() * 2);
        for (request, _) in left {
            reply.key(request.item(), schema)?;
            match request {
                WriteRequest::Put(item) => reply.values(item, schema),
                WriteRequest::Delete(_) => reply.null(),
            }
        }
    }
    reply.consumed_by_batch(input.consumed(&answers), tables);
    reply.collections(&input.collections(tables, &answers));
    Ok(())
}

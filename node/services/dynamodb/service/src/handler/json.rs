//! Item operations in DynamoDB's JSON protocol. Each function parses the body, executes the operation and writes the
//! reply body.

use super::OperationHandler;
use stator_dynamodb_model::api::{
    ApiError,
    operation::{BatchGetItem, BatchWriteItem, ManyItems, OneItem, TransactGetItems, TransactWriteItems},
};

pub(crate) async fn one_item<T: OneItem>(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = T::parse(handler.body)?;
    let (table, outcome) = handler.one_item(&input).await?;
    input.render(&table, outcome, &mut handler.out)
}

pub(crate) async fn many_items<T: ManyItems>(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = T::parse(handler.body)?;
    let (table, paging) = handler.many_items(&input).await?;
    paging.render(&table, &mut handler.chunks, &mut handler.out);
    Ok(())
}

pub(crate) async fn batch_get(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = BatchGetItem::parse(handler.body)?;
    let (tables, outcomes) = handler.read_batch(&input).await?;
    // Preallocate, allowing for base64 expansion, because growing the buffer would briefly double its memory.
    handler.out.reserve(handler.call.reply_memory.read_bytes() / 8 * 11);
    input.render(&tables, outcomes, &mut handler.out)
}

pub(crate) async fn batch_write(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = BatchWriteItem::parse(handler.body)?;
    let (tables, outcomes) = handler.write_batch(&input).await?;
    input.render(&tables, outcomes, &mut handler.out)
}

pub(crate) async fn transact_get(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = TransactGetItems::parse(handler.body)?;
    let (tables, items) = handler.transact_get(&input).await?;
    input.render(&tables, &items, &mut handler.out)
}

pub(crate) async fn transact_write(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = TransactWriteItems::parse(handler.body)?;
    let (tables, outcome) = handler.transact_write(&input).await?;
    input.render(&tables, &outcome, &mut handler.out)
}

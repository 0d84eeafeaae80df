//! Delays writes that may return items while replies use more memory than their limit (an overdraft).

use super::OperationHandler;
use stator_commands::{
    Command,
    items::{Returns, WriteOptions},
    transactions::{LocatedWrite, TransactionWrite},
};
use stator_dynamodb_model::api::ApiError;
use stator_gateway::wait_for_end_of_overdraft;

/// Delays a write that may return items while the node's replies exceed their memory limit (see
/// [`wait_for_end_of_overdraft`]). After waiting, restarts the request's timeout, because a write that times out has an
/// unknown outcome.
pub(crate) async fn wait_before_write(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let gateway = handler.gateway;
    if gateway.replies.is_overdrawn() {
        wait_for_end_of_overdraft(handler.call).await?;
        handler.deadline = gateway.request_deadline();
    }
    Ok(())
}

/// Whether the command is a write that may return an item.
pub(crate) fn write_returns_item(command: &Command) -> bool {
    match command {
        Command::Put(put) => returns_item(&put.options),
        Command::Update(update) => returns_item(&update.options),
        Command::Delete(delete) => returns_item(&delete.options),
        _ => false,
    }
}

/// Whether one of a transaction's writes may return an item.
pub(crate) fn transaction_returns_items(writes: &[LocatedWrite]) -> bool {
    writes.iter().any(|placed| match &placed.write {
        TransactionWrite::Put(put) => returns_item(&put.options),
        TransactionWrite::Update(update) => returns_item(&update.options),
        TransactionWrite::Delete(delete) => returns_item(&delete.options),
        TransactionWrite::Check(check) => returns_item(&check.options),
    })
}

fn returns_item(options: &WriteOptions) -> bool {
    options.returns != Returns::None || options.old_item_on_failure
}

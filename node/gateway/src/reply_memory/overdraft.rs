//! While replies use more memory than the pool's limit (an overdraft), delays requests that may have a large reply but
//! cannot reserve memory in advance.

use crate::{admission::shed, dynamodb::OperationHandler, gateway::Gateway, service::Call};
use stator_dynamodb_api::ApiError;
use stator_partition::{
    Command,
    items::{Returns, WriteOptions},
    transactions::{LocatedWrite, TransactionWrite},
};

/// Waits until the reply pool is no longer overdrawn.
///
/// # Errors
/// `Throttled` if the pool is still overdrawn after the request timeout.
pub(crate) async fn wait_for_end_of_overdraft(gateway: &Gateway, call: &Call<'_>) -> Result<(), ApiError> {
    // An already rejected request does not wait, because it may come from an unauthenticated client.
    if !gateway.replies.is_overdrawn() || call.received.outcome.is_err() {
        return Ok(());
    }
    // Box this rarely used future, because it would otherwise enlarge the future of every request.
    let limit = gateway.settings.request_timeout;
    let waiting = Box::pin(gateway.environment.timeout(limit, gateway.replies.wait_for_end_of_overdraft()));
    waiting.await.ok_or_else(|| shed(&gateway.metrics))
}

/// Calls [`wait_for_end_of_overdraft`] before a write that may return items. After waiting, resets the request's
/// deadline, because a write that times out has an unknown outcome.
pub(crate) async fn wait_before_write(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let gateway = handler.gateway;
    if gateway.replies.is_overdrawn() {
        wait_for_end_of_overdraft(gateway, handler.call).await?;
        handler.deadline = gateway.deadline_in(gateway.settings.request_timeout);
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

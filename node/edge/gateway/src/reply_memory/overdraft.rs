//! Holds back requests that cannot reserve memory for a large reply, while the pool is overdrawn.

use crate::{admission::shed, dynamodb::OperationHandler, gateway::Gateway, service::Call};
use stator_api::ApiError;
use stator_partition::{
    Command,
    items::{Returns, WriteOptions},
    transactions::{PlacedWrite, TransactionWrite},
};

/// Returns at once unless the pool is overdrawn.
///
/// # Errors
/// `Throttled` if it is still overdrawn after the time limit of a request.
pub(crate) async fn wait_for_end_of_overdraft(gateway: &Gateway, call: &Call<'_>) -> Result<(), ApiError> {
    // A refused request may be unauthenticated, and must not be able to wait here.
    if !gateway.replies.is_overdrawn() || call.received.outcome.is_err() {
        return Ok(());
    }
    // Boxed, because it is rare and would enlarge the future of every request.
    let time_max = gateway.settings.request_time_max;
    let waiting = Box::pin(gateway.environment.timeout(time_max, gateway.replies.wait_for_end_of_overdraft()));
    waiting.await.ok_or_else(|| shed(&gateway.metrics))
}

/// As [`wait_for_end_of_overdraft`], before a write that may return items. Then renews the request's deadline, because
/// a write that times out has an unknown outcome.
pub(crate) async fn wait_before_write(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let gateway = handler.gateway;
    if gateway.replies.is_overdrawn() {
        wait_for_end_of_overdraft(gateway, handler.call).await?;
        handler.deadline = gateway.deadline_in(gateway.settings.request_time_max);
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
pub(crate) fn transaction_returns_items(writes: &[PlacedWrite]) -> bool {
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

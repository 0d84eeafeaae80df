//! While replies use more memory than the pool's limit (an overdraft), delays requests that may have a large reply but
//! cannot reserve memory in advance.

use crate::{admission::shed, pipeline::Call};
use stator_aws::Error;

/// Waits until replies no longer use more memory than the pool's limit.
///
/// # Errors
/// `Throttled` if they still exceed the limit after the request timeout.
pub async fn wait_for_end_of_overdraft(call: &Call<'_>) -> Result<(), Error> {
    let gateway = call.gateway;
    // An already rejected request does not wait, because it may come from an unauthenticated client.
    if !gateway.replies.is_overdrawn() || call.received.outcome.is_err() {
        return Ok(());
    }
    // Box this rarely used future, because it would otherwise enlarge the future of every request.
    let limit = gateway.settings.request_timeout;
    let waiting = Box::pin(gateway.environment.timeout(limit, gateway.replies.wait_for_end_of_overdraft()));
    waiting.await.ok_or_else(|| shed(&gateway.metrics))
}

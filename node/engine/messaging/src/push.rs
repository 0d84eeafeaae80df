//! Pushes one batch: claims it, calls its handler while extending the claim, and settles it. A handler may remove a
//! timer before it is claimed.

use crate::{
    Batch, DueTimer, EntityHandler, Messages, MessagesError, Targets, dispatcher::Slot, metrics::KindLabel, retry_delay,
};
use futures::future::{Either, OptionFuture, join, select};
use stator_commands::messages::Receive;
use stator_environment::BoxFuture;
use stator_messages::{Action, Candidate, Claim, DueTime, Mode, Refusal, Settlement};
use std::{borrow::Cow, pin::pin, sync::Arc, time::Duration};

/// The time for which a claim hides a batch. After its node has died, the batch waits this long for another.
const CLAIM_TIMEOUT_MS: u64 = 10_000;
/// The time after which a timer is claimed although [`EntityHandler::fire`] still runs. Until then, the other due
/// entries of its token wait.
const CLAIM_DELAY: Duration = Duration::from_millis(250);
/// The interval between extensions of a claim. It leaves time for the election of a new leader.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The most attempts to store the settlements. If all fail, the batch is pushed again.
const SETTLE_ATTEMPTS_MAX: u32 = 8;

/// Pushes the batch of `slot`, whose entry was due at `due_ms`. Drops `claiming` once the claim is answered.
pub(crate) async fn run(slot: Slot, handler: Arc<dyn EntityHandler>, due_ms: u64, claiming: Arc<()>) {
    let (dispatcher, kind) = (&slot.dispatcher, handler.kind());
    let (messages, (entity, candidate)) = (&dispatcher.messages, slot.batch.clone());
    let record_attempts = |count: usize, started_ms: u64| {
        let (label, delay) = (KindLabel { kind: kind.name }, Duration::from_millis(started_ms.saturating_sub(due_ms)));
        dispatcher.metrics.pushed.get_or_create(&label).inc_by(count as u64);
        dispatcher.metrics.push_delay.get_or_create(&label).observe(delay.as_secs_f64());
    };
    let (clock, started_ms) = (&messages.environment.clock, messages.environment.clock.wall_ms());
    let mut firing = match candidate {
        Candidate::Delivery(number) if clock.is_synchronized() => {
            handler.fire(DueTimer { entity, number, due_ms }, &dispatcher.targets)
        }
        _ => None,
    };
    if let Some(attempt) = &mut firing {
        match messages.environment.timeout(CLAIM_DELAY, attempt).await {
            Some(true) => {
                drop(claiming);
                return record_attempts(1, started_ms);
            }
            Some(false) => firing = None,
            None => {}
        }
    }

    let (count_max, bytes_max, age_ms) = (kind.batch_count_max, kind.batch_bytes_max, messages.age_ms());
    let claim = Claim {
        mode: Mode::Push,
        candidates: vec![candidate],
        count_max,
        bytes_max,
        timeout_ms: CLAIM_TIMEOUT_MS,
        attempt_id: None,
    };
    let receive = async {
        let received =
            messages.ask(entity, Receive { entity, claim, age_ms }, messages.deadline(REQUEST_TIMEOUT)).await;
        drop(claiming);
        dispatcher.progress.send_replace(());
        received
    };
    let (received, has_fired) = join(receive, OptionFuture::from(firing)).await;
    if has_fired == Some(true) {
        return record_attempts(1, started_ms);
    }
    let deliveries = match received {
        Ok(received) if received.had_candidates => received.deliveries,
        // The entity is deleted, or its partition is unavailable. Pause, because the entry is still due.
        Ok(_) | Err(_) => return messages.environment.sleep(retry_delay(1)).await,
    };
    if deliveries.is_empty() {
        return;
    }
    record_attempts(deliveries.len(), clock.wall_ms());

    let batch = Batch { entity, deliveries, age_ms };
    let push = Box::pin(push_in_parts(messages, &*handler, &batch, &dispatcher.targets));
    let Some(settlements) = with_extensions(messages, &batch, push).await else { return };
    settle(messages, &batch, kind.name, settlements).await;
}

/// Calls the handler again for as long as it removes only the first deliveries. Returns the settlements left to store.
async fn push_in_parts(
    messages: &Messages,
    handler: &dyn EntityHandler,
    batch: &Batch,
    targets: &Targets,
) -> Vec<Settlement> {
    let mut rest = Cow::Borrowed(batch);
    loop {
        // A receiver may refuse an old delivery. A later one in the same send would advance the sender's marker, so a
        // retry would count the refused one as received.
        let has_old = rest.deliveries.iter().any(|stored| rest.is_too_old(stored));
        let first = has_old.then(|| Batch { deliveries: rest.deliveries[..1].to_vec(), ..*batch });
        let mut settlements = handler.push(first.as_ref().unwrap_or(&rest), targets).await;
        let count = settlements.len();
        let removes_first = settlements.iter().zip(&rest.deliveries).all(|(one, stored)| {
            one.receipt == stored.receipt() && matches!(one.action, Action::Delete | Action::Redirect(_))
        });
        if count == 0 || count >= rest.deliveries.len() || !removes_first {
            return settlements;
        }
        // A valid extension proves that no other claim has taken over, even if the write had to be repeated.
        let action = Action::Reschedule(DueTime::After(CLAIM_TIMEOUT_MS));
        settlements.push(Settlement { receipt: rest.deliveries[count].receipt(), action });
        if settle(messages, batch, handler.kind().name, settlements).await.last() != Some(&true) {
            return Vec::new();
        }
        rest.to_mut().deliveries.drain(..count);
    }
}

/// Extends the claims of a batch while `push` runs. Returns `None` if they are lost first.
async fn with_extensions<T>(messages: &Messages, batch: &Batch, mut push: BoxFuture<'_, T>) -> Option<T> {
    loop {
        if let Some(output) = messages.environment.timeout(EXTENSION_INTERVAL, &mut push).await {
            return Some(output);
        }
        let extensions = batch.settle_all(&Action::Reschedule(DueTime::After(CLAIM_TIMEOUT_MS)));
        let extension = pin!(messages.settle(batch.entity, extensions, messages.deadline(REQUEST_TIMEOUT)));
        match select(&mut push, extension).await {
            Either::Left((output, extension)) => {
                // Wait for the extension, because it could otherwise overwrite the due time of a retry.
                drop(extension.await);
                return Some(output);
            }
            Either::Right((Ok(valid), _)) if !valid.contains(&true) => return None,
            Either::Right((Err(MessagesError::Refused(Refusal::NoSuchEntity)), _)) => return None,
            // Keep going while the partition is unavailable, because no other node can claim the batch either.
            Either::Right(_) => {}
        }
    }
}

/// Returns for each settlement whether its receipt was valid, or an empty list if the write failed.
async fn settle(messages: &Messages, batch: &Batch, kind: &str, settlements: Vec<Settlement>) -> Vec<bool> {
    let mut attempts = 0;
    while !settlements.is_empty() {
        attempts += 1;
        match messages.settle(batch.entity, settlements.clone(), messages.deadline(REQUEST_TIMEOUT)).await {
            Ok(valid) => return valid,
            Err(MessagesError::Refused(Refusal::NoSuchEntity)) => break,
            Err(error) if attempts == SETTLE_ATTEMPTS_MAX || matches!(error, MessagesError::Refused(_)) => {
                tracing::warn!(kind, %error, "cannot store the result of a delivery, so it may be repeated");
                break;
            }
            Err(_) => messages.environment.sleep(retry_delay(attempts)).await,
        }
    }
    Vec::new()
}

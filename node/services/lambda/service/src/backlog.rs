//! Reports the first event of each queue to the monitor that detects stalled work.

use crate::{
    queue::{EventQueue, queue_name},
    settings::Settings,
};
use stator_catalog::SystemTable;
use stator_cluster::{
    Consistency, Deadline,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_system_tables::{number, text};
use std::time::Duration;

/// Describes, for stall detection, the first event of each non-empty asynchronous event queue that this node processes.
/// A queue counts as making progress only when its first event changes, so a stuck event is noticed even if later ones
/// overtake it. A throttled event moves back in the queue with each retry, so its total backoff counts as time without
/// progress.
pub(crate) async fn pending_events(queues: &EventQueue, settings: &Settings, deadline: Deadline) -> Vec<PendingWork> {
    let (items, now_ms) = (&queues.items, queues.environment.clock.wall_ms());
    let Some(table) = items.existing_table(SystemTable::FunctionEvents) else { return Vec::new() };
    let mut pending = Vec::new();
    for queue in queues.led_queues() {
        let (id, name) = (WorkId::new(WorkKind::Events, queue.into()), queue_name(queue));
        // Use an eventually consistent read, which does not wake a quiescent Raft group.
        let Ok(page) = items.query(table, &name, (None, None), 1, Consistency::Eventual, deadline).await else {
            pending.push(PendingWork::unreadable(id));
            continue;
        };
        let Some(event) = page.items.first() else { continue };
        let function = text(event, "function").unwrap_or("(unknown)");
        let age_ms = now_ms.saturating_sub(number(event, "accepted").unwrap_or(now_ms));
        let work = PendingWork::new(id, format!("event for function {function}"))
            .at(text(event, SystemTable::RANGE))
            .with_age(Duration::from_millis(age_ms))
            .idle_for(time_throttled(settings, number(event, "throttles").unwrap_or(0)))
            .waiting_if(number(event, "due").is_some_and(|due_ms| due_ms > now_ms));
        pending.push(work);
    }
    pending
}

/// Returns a lower bound for an event's total backoff after `throttles` consecutive temporary errors. Excludes the last
/// backoff, which may not be over.
fn time_throttled(settings: &Settings, throttles: u64) -> Duration {
    // Cap the number of iterations. With the default settings, 1,000 backoffs already add up to days.
    let waits = throttles.saturating_sub(1).min(1_000);
    (0..waits).map(|earlier| settings.backoff(earlier)).fold(Duration::ZERO, Duration::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_an_async_invocation_was_throttled_is_the_sum_of_its_past_retry_delays() {
        let time = |throttles: u64| time_throttled(&Settings::default(), throttles);
        assert_eq!([0, 1, 2, 4, 11].map(|throttles| time(throttles).as_secs()), [0, 0, 1, 7, 811]);
        assert!(time(u64::MAX) > WorkKind::Events.stall_limit());
    }
}

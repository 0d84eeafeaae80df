//! The first event of each queue, for the monitor of stalled work.

use crate::{
    queue::{EventQueue, queue_name},
    settings::Settings,
    system_items::{number, text},
};
use stator_catalog::SystemTable;
use stator_cluster::{
    Consistency, Deadline,
    progress::{PendingWork, WorkId, WorkKind},
};
use std::time::Duration;

/// One item for each queue that is led here and not empty. A queue advances when another event becomes its first, so
/// an event that is never removed is noticed even if later ones overtake it. An event whose function cannot be called
/// moves in the queue with each retry, so the sum of its waits counts as time without progress.
pub(crate) async fn pending_events(queues: &EventQueue, settings: &Settings, deadline: Deadline) -> Vec<PendingWork> {
    let (items, now_ms) = (&queues.items, queues.environment.clock.wall_ms());
    let Some(table) = items.known(SystemTable::FunctionEvents) else { return Vec::new() };
    let mut pending = Vec::new();
    for queue in queues.led() {
        let (id, name) = (WorkId::new(WorkKind::Events, queue.into()), queue_name(queue));
        // An eventual read does not wake a quiescent group.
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

/// How long an event has waited at least, after `throttles` temporary errors in a row. The last wait may not be over.
fn time_throttled(settings: &Settings, throttles: u64) -> Duration {
    // Bounds the loop. With the default waits, this many take days.
    let waits = throttles.saturating_sub(1).min(1_000);
    (0..waits).map(|earlier| settings.backoff(earlier)).fold(Duration::ZERO, Duration::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_throttled_sums_the_waits_that_are_over() {
        let time = |throttles: u64| time_throttled(&Settings::default(), throttles);
        assert_eq!([0, 1, 2, 4, 11].map(|throttles| time(throttles).as_secs()), [0, 0, 1, 7, 811]);
        assert!(time(u64::MAX) > WorkKind::Events.stall_limit());
    }
}

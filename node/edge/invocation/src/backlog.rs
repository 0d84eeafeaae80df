//! The first event of each queue, for the monitor of stalled work.

use crate::{
    queue::{EventQueue, queue_name},
    system_items::{number, text},
};
use stator_catalog::SystemTable;
use stator_cluster::{
    Consistency, Deadline,
    progress::{PendingWork, WorkId, WorkKind},
};
use std::time::Duration;

/// One item for each queue that is led here and not empty. A queue advances when another event becomes its first, so
/// an event that is never removed is noticed even if later ones overtake it.
pub(crate) async fn pending_events(queues: &EventQueue, deadline: Deadline) -> Vec<PendingWork> {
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
            .waiting_if(number(event, "due").is_some_and(|due_ms| due_ms > now_ms));
        pending.push(work);
    }
    pending
}

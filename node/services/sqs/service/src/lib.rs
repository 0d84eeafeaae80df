//! The SQS service. `docs/services/queues.md` is its guide, and `docs/design/messages.md` explains the mechanism below
//! it.
//!
//! A queue's definition is in the catalog, and its messages are the pulled deliveries of one entity. A message moves to
//! another queue in two steps: it becomes a pushed delivery of its own entity, and the entity's handler then appends it
//! to the destination exactly once. Dead letters and redrives both move this way.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod entity;
mod forwarder;
pub mod handler;
mod metrics;
mod move_tasks;
mod target;
#[cfg(test)]
mod tests;

use prometheus_client::registry::Registry;
use stator_messaging::Messaging;
use std::sync::Arc;

/// Registers the handlers of queues and redrives, and the target for the ARNs of queues.
pub fn start_jobs(messaging: &mut Messaging, registry: &mut Registry) {
    let (messages, metrics) = (messaging.messages.clone(), metrics::MoveMetrics::new(registry));
    messaging.add_handler(Arc::new(forwarder::Forwarder { messages: messages.clone(), metrics }));
    messaging.add_handler(Arc::new(move_tasks::MoveTaskRunner(messages.clone())));
    messaging.add_target("sqs", Arc::new(target::QueueTarget(messages)));
}

//! EventBridge's buses and rules. `docs/services/schedules.md` describes their behaviour.
//!
//! - `router` matches events with the rules of a bus, and stores them in the bus's entity.
//! - `timers` runs scheduled rules. Each has an entity with its timer and the events of its runs.
//! - `delivery` sends the stored events of both kinds of entity to their targets.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod delivery;
mod entities;
pub mod handler;
mod metrics;
mod router;
#[cfg(test)]
mod tests;
mod timers;

use delivery::Deliverer;
use prometheus_client::registry::Registry;
use router::Router;
use stator_jobs::Jobs;
use stator_messaging::Messaging;
use std::sync::Arc;
use timers::{ScheduledRules, TimerController};

/// Registers the handlers of buses and scheduled rules and the `events` target, and starts the controller of timers.
pub fn start_jobs(jobs: &Jobs, messaging: &mut Messaging, registry: &mut Registry) {
    let messages = messaging.messages.clone();
    let deliverer = Arc::new(Deliverer { messages: messages.clone(), metrics: metrics::Metrics::new(registry) });
    messaging.add_handler(deliverer.clone());
    messaging.add_handler(Arc::new(ScheduledRules(deliverer)));
    messaging.add_target("events", Arc::new(Router::new(messages.clone())));
    jobs.run_controller(TimerController(messages));
}

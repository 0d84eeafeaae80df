//! Object events: S3's bucket notifications for the cluster's own buckets and those of `--buckets`.
//! `docs/services/object-events.md` describes them.
//!
//! Each bucket has an entity, which holds its undelivered events and, if it is polled, its last listing.
//!
//! - `handler` serves the configuration calls and the webhook, which appends events to the entity.
//! - `changes` appends the events of the cluster's own buckets, and `admission` refuses writes that it cannot keep.
//! - `listing` lists a bucket, and `polling` commits its differences from the entity's rows together with their events.
//! - `delivery` sends the events to their destinations.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod admission;
mod changes;
mod delivery;
mod entity;
pub mod handler;
mod listing;
mod metrics;
mod monitor;
mod polling;
pub mod state;
#[cfg(test)]
mod tests;

pub use changes::drain_changes;

use prometheus_client::registry::Registry;
use stator_environment::Buckets;
use stator_jobs::Jobs;
use stator_messaging::Messaging;
use stator_s3_store::ObjectStore;
use std::sync::Arc;

/// The service principal that the policy of a destination must allow.
const PRINCIPAL: &str = "s3.amazonaws.com";

/// Registers the handler of the buckets' entities, and starts the jobs that find events. `objects` has
/// the objects of the cluster's own buckets.
pub fn start_jobs(
    jobs: &mut Jobs,
    messaging: &mut Messaging,
    (buckets, objects): (Arc<dyn Buckets>, Option<&ObjectStore>),
    registry: &mut Registry,
) {
    let (messages, metrics) = (messaging.messages.clone(), Arc::new(metrics::Metrics::new(registry)));
    if let Some(objects) = objects {
        objects.set_admission(Arc::new(admission::Backlogs::new(messages.clone(), metrics.clone())));
    }
    let poller = polling::Poller::new(messages.clone(), buckets);
    let failing = monitor::FailingPolls::new(messages.environment.clone());
    jobs.monitor(failing.clone());
    jobs.run_controller(polling::PollController { poller, metrics, failing });
    let changes = changes::Changes { node: jobs.node.clone(), messages: messages.clone() };
    jobs.run_consumer(Arc::new(changes.clone()));
    jobs.run_controller(changes);
    jobs.monitor(changes::WaitingChanges);
    messaging.add_handler(Arc::new(delivery::Deliverer { messages }));
}

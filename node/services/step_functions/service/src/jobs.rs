//! Registers the entities and the background work of workflows.

use crate::{
    Settings,
    executions::{
        ActivityQueues, Backends, Deliveries, Executions, MachineDeletion, Monitor, RetentionChange, RevisionTimers,
        Starts,
    },
};
use prometheus_client::registry::Registry;
use stator_jobs::Jobs;
use stator_messaging::Messaging;
use std::sync::Arc;

/// Registers the handlers of executions, activities and revisions and the target for `states` ARNs, and starts the
/// controller that removes the executions of deleted state machines.
pub fn start_jobs(
    jobs: &mut Jobs,
    messaging: &mut Messaging,
    settings: &Settings,
    backends: Backends,
    registry: &mut Registry,
) -> Arc<Executions> {
    let executions = Executions::new(jobs.node.partition_client(), messaging, settings, backends, registry);
    messaging.add_handler(Arc::new(Deliveries::new(executions.clone())));
    messaging.add_handler(Arc::new(ActivityQueues));
    messaging.add_handler(Arc::new(RevisionTimers(messaging.messages.clone())));
    messaging.add_target("states", Arc::new(Starts(executions.clone())));
    jobs.run_controller(MachineDeletion(executions.clone()));
    jobs.run_controller(RetentionChange(executions.clone()));
    jobs.monitor(Monitor(executions.clone()));
    executions
}

//! Durable messages and timers for services such as queues, topics and schedules. `docs/design/messages.md` explains
//! the design, and `stator-messages` has the state machine.
//!
//! - [`Messages`] sends the commands for an entity, from any node.
//! - A service implements [`EntityHandler`] for each kind of entity that it owns. The leader of an entity's partition
//!   calls the handler with the pushed deliveries that are due.
//! - A service implements [`Target`] if other services can send messages to its resources.
//!
//! This crate knows no service. Its jobs do nothing until the first message creates the system table.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod backlog;
mod cleanup;
mod client;
mod delivery;
mod dispatcher;
mod handler;
mod log;
mod metrics;
mod push;
mod quota;
mod receive;
mod status;
mod sweep;
mod target;
#[cfg(test)]
mod tests;

pub use backlog::Backlog;
pub use client::{DELETED_NAME, Messages, MessagesError};
pub use delivery::{Route, SEND_TIMEOUT};
pub use handler::{Batch, Definition, DueTimer, EntityHandler, Kind, RETRY_DELAY_MAX, SENDER_AGE_MAX_MS, retry_delay};
pub use receive::ReceiveOptions;
pub use target::{
    AnyTarget, Attribute, Envelope, Found, Repeatable, SendError, SendResults, Sender, StoreResult, Target, Targets,
    send_results, stop_after_refusals, stored,
};

use dispatcher::Dispatcher;
use prometheus_client::registry::Registry;
use stator_jobs::Jobs;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

/// A node's settings for durable messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The most bytes of messages in the replicas of one node. The leaders enforce their own value for all nodes.
    pub quota_bytes: u64,
    /// Whether a target accepts a message only if policies allow its sender. `false` on nodes without authentication.
    pub policies_are_enforced: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { quota_bytes: 16 << 30, policies_are_enforced: true }
    }
}

/// Collects the entity handlers and targets of a node's services.
pub struct Messaging {
    /// The client for the services' handlers and targets.
    pub messages: Messages,
    /// The node's settings.
    pub settings: Settings,
    handlers: BTreeMap<u8, Arc<dyn EntityHandler>>,
    targets: Arc<Targets>,
}

impl Messaging {
    /// Returns an empty list of handlers and targets for the node of `jobs`.
    pub fn new(jobs: &Jobs, settings: &Settings, registry: &mut Registry) -> Messaging {
        let node = &jobs.node;
        let messages = Messages::new(node.partition_client(), node.clone(), node.environment().clone());
        Messaging {
            settings: settings.clone(),
            handlers: BTreeMap::new(),
            targets: Arc::new(Targets::new(messages.clone(), settings, registry)),
            messages,
        }
    }

    /// Adds the handler of one kind of entity.
    ///
    /// # Panics
    /// If another handler has the same kind.
    pub fn add_handler(&mut self, handler: Arc<dyn EntityHandler>) {
        let kind = handler.kind().number;
        assert!(self.handlers.insert(kind, handler).is_none(), "two handlers have the entity kind {kind}");
    }

    /// Adds the target for the ARNs of a service, such as `sqs`.
    pub fn add_target(&mut self, service: &'static str, target: Arc<dyn AnyTarget>) {
        self.targets.add(service, target);
    }

    /// Returns the targets, including those that are added later, for sends outside [`EntityHandler::push`]. The
    /// reference is weak, because a target may hold it. It ends when the node stops.
    pub fn targets(&self) -> Weak<Targets> {
        Arc::downgrade(&self.targets)
    }

    /// Starts the jobs that push due deliveries, remove expired ones, and enforce the quota.
    pub fn start(self, jobs: &mut Jobs, registry: &mut Registry) {
        let quota_bytes = self.settings.quota_bytes;
        let dispatcher = Dispatcher::new(self.messages, self.handlers, self.targets, registry);
        jobs.node.run("message quota", quota::run(jobs.node.clone(), quota_bytes, dispatcher.clone()));
        jobs.monitor(dispatcher.statuses.clone());
        jobs.run_consumer(dispatcher);
    }
}

//! Amazon SNS: topics that deliver each message to queues, functions and HTTP endpoints. `docs/services/topics.md` is
//! the guide.
//!
//! A topic is an entity of `stator-messaging`. The node that receives a message evaluates the filter policies, and
//! stores the message once, with a pushed delivery for each matching subscription (`publisher.rs`). The deliveries of a
//! subscription form a group, so they arrive once and in order, and wait for no other subscription (`delivery.rs`). An
//! HTTP subscription has an entity of its own, which retries each message separately.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod delivery;
mod entities;
pub mod handler;
mod publisher;
mod signing;
mod target;
#[cfg(test)]
mod tests;

pub use delivery::HttpClient;
pub use signing::{Signer, SigningKey};
pub use stator_sns_model::api::hosts::{AllowedHosts, HostPattern};

use delivery::{Deliverer, Pusher};
use stator_jobs::Jobs;
use stator_messaging::Messaging;
use std::sync::Arc;

/// A node's settings for SNS. The default allows no HTTP deliveries and signs nothing.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The hosts that HTTP subscriptions may name.
    pub webhook_hosts: AllowedHosts,
    /// The client for HTTP deliveries. Without one, they all fail.
    pub http_client: Option<Arc<dyn HttpClient>>,
    /// The key that signs notifications.
    pub signer: Option<Signer>,
    /// The start of the URLs in notifications, without a final slash. The default is the delivering node's address.
    pub endpoint_url: Option<String>,
    /// Whether the node serves its clients with TLS.
    pub is_tls: bool,
}

/// Registers the handlers of topics and HTTP subscriptions, and the target for the ARNs of topics.
pub fn start_jobs(jobs: &Jobs, messaging: &mut Messaging, settings: &Settings) {
    let deliverer = Arc::new(Deliverer::new(jobs.node.id(), messaging, settings));
    for kind in [entities::TOPIC, entities::WEBHOOK] {
        messaging.add_handler(Arc::new(Pusher { kind, deliverer: deliverer.clone() }));
    }
    let publisher = publisher::Publisher::new(messaging.messages.clone());
    messaging.add_target("sns", Arc::new(publisher));
}

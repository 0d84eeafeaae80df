//! The definitions of a topic and its subscriptions.

use crate::state::Id;
use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy, Secret};
use stator_iam::Resource;
use stator_policy::{Action, find_tag};
use std::{collections::BTreeMap, sync::Arc};

/// The estimated size of a topic or subscription apart from its texts.
const FIXED_BYTES: usize = 256;

/// Validated attributes by name, with their values as the client gave them.
pub type Attributes = BTreeMap<String, String>;

/// The names of the attributes that affect deliveries.
pub mod attribute {
    pub const CONTENT_BASED_DEDUPLICATION: &str = "ContentBasedDeduplication";
    pub const DELIVERY_POLICY: &str = "DeliveryPolicy";
    pub const FIFO_THROUGHPUT_SCOPE: &str = "FifoThroughputScope";
    pub const FILTER_POLICY: &str = "FilterPolicy";
    pub const FILTER_POLICY_SCOPE: &str = "FilterPolicyScope";
    pub const MAXIMUM_MESSAGE_SIZE: &str = "MaximumMessageSize";
    pub const RAW_MESSAGE_DELIVERY: &str = "RawMessageDelivery";
    pub const REDRIVE_POLICY: &str = "RedrivePolicy";
}

/// A topic. Its JSON, in a cluster backup, contains the tokens and passwords of its subscriptions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Topic {
    /// Distinguishes the topic from earlier ones with its name.
    pub id: Id,
    /// The name, which ends with `.fifo` for a FIFO topic.
    pub name: Arc<str>,
    /// Rises with each change of the topic or its subscriptions.
    pub version: u64,
    /// The attributes that were set, except for the policy.
    pub attributes: Attributes,
    /// The access policy, or `None` for the default policy.
    pub policy: Option<ResourcePolicy>,
    /// The tags by key.
    pub tags: BTreeMap<String, String>,
    /// The subscriptions, including expired ones until the next Subscribe.
    pub subscriptions: BTreeMap<Id, Arc<Subscription>>,
}

/// The way in which messages reach a subscriber.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Protocol {
    /// To a queue.
    Sqs,
    /// To a function.
    Lambda,
    /// To a URL without TLS.
    Http,
    /// To a URL with TLS.
    Https,
}

/// A subscription of a topic.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Subscription {
    /// The last part of the subscription's ARN.
    pub id: Id,
    /// The protocol.
    pub protocol: Protocol,
    /// An ARN, or a URL that may contain a password.
    pub endpoint: Secret<String>,
    /// The ARN of the caller that subscribed.
    pub principal: String,
    /// The attributes that were set.
    pub attributes: Attributes,
    /// The confirmation of an HTTP subscription. Other subscriptions need none.
    pub confirmation: Option<Confirmation>,
}

/// The consent of an HTTP endpoint to its subscription.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Confirmation {
    /// The token that only the endpoint receives.
    pub token: Secret<String>,
    /// Whether the endpoint has confirmed.
    pub state: ConfirmationState,
}

/// The progress of a [`Confirmation`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ConfirmationState {
    /// The subscription receives no messages yet.
    Pending {
        /// The time from which the subscription counts as deleted, in milliseconds since 1970.
        expiry_ms: u64,
    },
    /// The endpoint has returned the token.
    Confirmed {
        /// Whether Unsubscribe needs a signature (`AuthenticateOnUnsubscribe`).
        is_authenticated: bool,
    },
}

impl Topic {
    /// Returns a topic without attributes, tags or subscriptions.
    pub fn new(id: Id, name: &str) -> Topic {
        let (attributes, tags, subscriptions) = Default::default();
        Topic { id, name: name.into(), version: 1, attributes, policy: None, tags, subscriptions }
    }

    /// Returns whether the topic orders and deduplicates its messages.
    pub fn is_fifo(&self) -> bool {
        self.name.ends_with(".fifo")
    }

    /// Returns the value of an attribute, if it is set.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    /// Returns the subscriptions that have not expired at `now_ms`, in the order of their ids.
    pub fn subscriptions_at(&self, now_ms: u64) -> impl Iterator<Item = &Arc<Subscription>> {
        self.subscriptions.values().filter(move |subscription| !subscription.is_expired(now_ms))
    }

    /// Returns the subscriptions over HTTP or HTTPS.
    pub fn webhooks(&self) -> impl Iterator<Item = &Arc<Subscription>> {
        self.subscriptions.values().filter(|subscription| subscription.protocol.is_http())
    }

    /// Returns the ids of the topic and of its subscriptions that store messages themselves.
    pub(crate) fn entity_ids(&self) -> impl Iterator<Item = Id> {
        self.webhooks().map(|subscription| subscription.id).chain([self.id])
    }

    /// Returns the estimated size of the definition.
    pub(crate) fn bytes(&self) -> usize {
        let of_map = |map: &Attributes| map.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        let subscriptions = self.subscriptions.values();
        let subscriptions = subscriptions.map(|one| FIXED_BYTES + one.endpoint.0.len() + of_map(&one.attributes));
        let policy = self.policy.as_ref().map_or(0, |policy| policy.document.len());
        let own = FIXED_BYTES + self.name.len() + policy + of_map(&self.attributes) + of_map(&self.tags);
        own + subscriptions.sum::<usize>()
    }
}

impl Protocol {
    /// All supported protocols.
    pub const ALL: [Protocol; 4] = [Protocol::Sqs, Protocol::Lambda, Protocol::Http, Protocol::Https];

    /// Returns the protocol's name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Sqs => "sqs",
            Protocol::Lambda => "lambda",
            Protocol::Http => "http",
            Protocol::Https => "https",
        }
    }

    /// Returns whether the endpoint is a URL.
    pub fn is_http(self) -> bool {
        matches!(self, Protocol::Http | Protocol::Https)
    }
}

impl Subscription {
    /// Returns the value of an attribute, if it is set.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    /// Returns the state of the confirmation. A subscription that needs none is confirmed and authenticated.
    pub fn state(&self) -> ConfirmationState {
        self.confirmation.as_ref().map_or(ConfirmationState::Confirmed { is_authenticated: true }, |one| one.state)
    }

    /// Returns whether the subscription waits for its confirmation.
    pub fn is_pending(&self) -> bool {
        matches!(self.state(), ConfirmationState::Pending { .. })
    }

    /// Returns whether the subscription was not confirmed in time.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        matches!(self.state(), ConfirmationState::Pending { expiry_ms } if expiry_ms <= now_ms)
    }
}

impl Resource for Topic {
    fn arn(&self, owner: &Owner) -> String {
        crate::api::names::topic_arn(owner, &self.name)
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.policy.as_ref()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.tags, key)
    }

    /// The root can always repair a policy that locks everyone out.
    fn exempts_root(&self, action: Action<'_>) -> bool {
        matches!(action.name, "GetTopicAttributes" | "SetTopicAttributes")
    }
}

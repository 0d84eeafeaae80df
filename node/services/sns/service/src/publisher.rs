//! Chooses the subscriptions that receive a message, and stores it in its topic.

use crate::entities::{self, Payload, Route, TOPIC};
use parking_lot::Mutex;
use stator_cluster::Deadline;
use stator_environment::Holder;
use stator_item::Lineage;
use stator_messages::{Append, Appended, NewDelivery, NewMessage, Origin, Refusal};
use stator_messaging::{Messages, MessagesError};
use stator_patterns::Budget;
use stator_sns_model::{
    api::{
        filter::{FilterInput, FilterPolicy},
        message::Message,
    },
    state::{Id, Protocol, Topic},
};
use std::{collections::BTreeMap, sync::Arc};

/// The most topics whose parsed filter policies a node keeps.
const CACHED_TOPICS_MAX: usize = 1_000;

/// The error for a message whose filter policies could not be evaluated before the deadline.
pub(crate) struct Overloaded;

impl Overloaded {
    pub const MESSAGE: &str = "The filter policies take too long. Retry, or use shorter arrays or simpler policies.";
}

/// A validated message on its way into a topic.
pub(crate) struct Publication {
    /// See [`Payload::id`].
    pub id: Option<u128>,
    pub message: Message,
    pub trace_id: Option<String>,
    pub lineage: Lineage,
    pub origin: Option<Origin>,
}

/// The age of the catalog from which a topic was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    /// The node's copy, which may lack acknowledged changes.
    MayBeStale,
    /// The catalog's leader sent it after the request began. Later changes are concurrent with the request.
    Fresh,
}

/// The confirmed subscriptions of one version of a topic.
struct Subscribers {
    version: u64,
    list: Vec<(Id, Protocol, Option<FilterPolicy>)>,
}

impl Subscribers {
    /// Returns a delivery for each subscription that receives the message, or `None` if the budget is too small.
    fn deliveries(&self, message: &Message, budget: &mut Budget) -> Option<Vec<NewDelivery>> {
        let (input, mut deliveries) = (FilterInput::new(message), Vec::new());
        for (id, protocol, filter) in &self.list {
            if filter.as_ref().map_or(Some(true), |filter| filter.matches_within(&input, *protocol, budget))? {
                deliveries.push(Route::Subscription(*id).delivery());
            }
        }
        Some(deliveries)
    }
}

pub(crate) struct Publisher {
    pub messages: Messages,
    subscribers: Mutex<BTreeMap<Id, Arc<Subscribers>>>,
}

impl Publisher {
    pub fn new(messages: Messages) -> Publisher {
        Publisher { messages, subscribers: Mutex::default() }
    }

    /// Returns the message with its deliveries, or `None` if it need not be stored. It evaluates the filter policies on
    /// another thread once `budget` is spent.
    pub async fn route(
        &self,
        topic: &Topic,
        publication: Publication,
        budget: &mut Budget,
        deadline: Deadline,
    ) -> Result<Option<NewMessage>, Overloaded> {
        let Publication { id, message, trace_id, lineage, origin } = publication;
        let subscribers = self.subscribers(topic);
        let (mut deliveries, message) = match subscribers.deliveries(&message, budget) {
            Some(deliveries) => (deliveries, message),
            None => {
                let job =
                    move || Some((subscribers.deliveries(&message, &mut Budget { ..Budget::UNLIMITED })?, message));
                self.messages.offload(Holder::of(&topic.id.0), deadline, job).await.flatten().ok_or(Overloaded)?
            }
        };
        let deduplication_id = message.deduplication_key(topic).map(Into::into);
        let body = if deliveries.is_empty() {
            if !topic.is_fifo() {
                return Ok(None);
            }
            deliveries.push(Route::Discard.delivery());
            Default::default()
        } else {
            let published_ms = self.messages.environment.clock.wall_ms();
            let topic_version = topic.version;
            entities::encode(&Payload { id, published_ms, topic_version, trace_id, message: Some(message) })
        };
        Ok(Some(NewMessage { body, lineage, deduplication_id, origin, deliveries }))
    }

    /// Stores routed messages in one write. Returns `None`, without an effect, if a topic that may be stale is.
    ///
    /// It writes even without messages, because a subscription that this node does not know yet might match them.
    pub async fn append(
        &self,
        (topic, freshness): (&Topic, Freshness),
        messages: Vec<NewMessage>,
        deadline: Deadline,
    ) -> Result<Option<Vec<Appended>>, MessagesError> {
        let settings_version = (freshness == Freshness::MayBeStale).then_some(topic.version);
        let append = Append { settings: Some(entities::topic_settings(topic)), settings_version, messages };
        match self.messages.append(entities::entity(TOPIC, topic.id), append, deadline).await {
            Err(MessagesError::Refused(Refusal::StaleSettings { .. } | Refusal::NoSuchEntity))
                if freshness == Freshness::MayBeStale =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Gives the topic's entity the version in this node's catalog. From then on, it refuses the messages of nodes that
    /// have an older one. So a request that has changed a topic must call this before it responds.
    pub async fn announce(&self, topic: Id, deadline: Deadline) -> Result<(), MessagesError> {
        let catalog = self.messages.tables.catalog();
        let Some(topic) = catalog.section::<stator_sns_model::state::Topics>().with_id(topic) else { return Ok(()) };
        let (entity, settings) = (entities::entity(TOPIC, topic.id), entities::topic_settings(topic));
        match self.messages.configure(entity, settings, deadline).await {
            Err(MessagesError::Refused(Refusal::NoSuchEntity)) => Ok(()),
            result => result,
        }
    }

    fn subscribers(&self, topic: &Topic) -> Arc<Subscribers> {
        if let Some(cached) = self.subscribers.lock().get(&topic.id).filter(|cached| cached.version == topic.version) {
            return cached.clone();
        }
        let confirmed = topic.subscriptions.values().filter(|subscription| !subscription.is_pending());
        let list = confirmed.map(|subscription| {
            // A newer release may have stored a policy that this one cannot parse.
            let filter = FilterPolicy::of(subscription).unwrap_or_else(|reason| {
                tracing::warn!(topic = &*topic.name, reason, "cannot parse a filter policy, so it passes all messages");
                None
            });
            (subscription.id, subscription.protocol, filter)
        });
        let subscribers = Arc::new(Subscribers { version: topic.version, list: list.collect() });
        let mut cache = self.subscribers.lock();
        if cache.len() >= CACHED_TOPICS_MAX {
            cache.clear();
        }
        cache.insert(topic.id, subscribers.clone());
        subscribers
    }
}

//! The topics and subscriptions of SNS, as a section of the catalog. Their messages are in the system table of durable
//! messages.

mod change;
mod id;
#[cfg(test)]
mod tests;
mod topic;

pub use change::{TopicChange, TopicRefusal, Update};
pub use id::Id;
pub use topic::{Attributes, Confirmation, ConfirmationState, Protocol, Subscription, Topic, attribute};

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// The most topics in a cluster.
pub const TOPICS_MAX: usize = 10_000;
/// The most subscriptions of a topic. The deliveries of a batch of ten messages to all of them must fit in one write.
pub const SUBSCRIPTIONS_MAX: usize = 1_000;
/// The most subscriptions of a topic that have a filter policy. This is AWS's default quota.
pub const FILTER_POLICIES_MAX: usize = 200;
/// The largest definition of a topic with its subscriptions, so that one catalog change can restore it.
pub const TOPIC_BYTES_MAX: usize = 1 << 20;
/// The largest size of all definitions, because every node holds them.
pub const SECTION_BYTES_MAX: usize = 16 << 20;

/// All topics with their subscriptions. It is encoded as the list of the topics.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Arc<Topic>>", into = "Vec<Arc<Topic>>")]
pub struct Topics {
    by_name: BTreeMap<Arc<str>, Arc<Topic>>,
    /// The topic's name for the [key](Id::key) of each topic and each HTTP subscription.
    names: BTreeMap<u128, Arc<str>>,
    bytes: usize,
}

stator_format::first_version!(1, Topics => "catalog's topics");

impl Topics {
    /// Returns the topic with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }

    /// Returns the topic that has this id, or that has an HTTP subscription with it. Only the [key](Id::key) counts.
    pub fn with_id(&self, id: Id) -> Option<&Arc<Topic>> {
        self.get(self.names.get(&id.key())?)
    }

    /// Returns the topics in the order of their names, from the name `first` on.
    pub fn starting_at(&self, first: &str) -> impl Iterator<Item = &Arc<Topic>> + use<'_> {
        self.by_name.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(_, topic)| topic)
    }

    /// Returns all topics in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.values()
    }

    /// Adds a topic, or replaces the one with its name.
    fn insert(&mut self, topic: Arc<Topic>) {
        self.remove(&topic.name);
        self.names.extend(topic.entity_ids().map(|id| (id.key(), topic.name.clone())));
        self.bytes += topic.bytes();
        self.by_name.insert(topic.name.clone(), topic);
    }

    fn remove(&mut self, name: &str) {
        let Some(topic) = self.by_name.remove(name) else { return };
        for id in topic.entity_ids() {
            self.names.remove(&id.key());
        }
        self.bytes -= topic.bytes();
    }
}

impl From<Vec<Arc<Topic>>> for Topics {
    fn from(list: Vec<Arc<Topic>>) -> Topics {
        let mut topics = Topics::default();
        list.into_iter().for_each(|topic| topics.insert(topic));
        topics
    }
}

impl From<Topics> for Vec<Arc<Topic>> {
    fn from(topics: Topics) -> Vec<Arc<Topic>> {
        topics.by_name.into_values().collect()
    }
}

/// Enables this process to decode the catalog section of SNS. Idempotent.
pub fn register() {
    stator_catalog::section::register::<Topics>();
}

//! The entities of topics and HTTP subscriptions, and the records in their messages and deliveries.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_format::Record;
use stator_item::{Token, Uuid};
use stator_messages::{DueTime, EntityId, Mode, NewDelivery, Settings};
use stator_messaging::{Kind, RETRY_DELAY_MAX};
use stator_sns_model::{
    api::{delivery_policy::RETRY_TIME_MAX, message::Message},
    state::{Id, Topic},
};
use xxhash_rust::xxh3::xxh3_128;

/// JSON can make a text six times longer, and the notifications of a batch must stay within a target's 3 MiB.
const BATCH_BYTES_MAX: u64 = 384 << 10;

pub(crate) const TOPIC: Kind = Kind {
    number: 5,
    name: "topic",
    is_in_catalog: true,
    concurrency: 64,
    batch_count_max: 100,
    batch_bytes_max: BATCH_BYTES_MAX,
};

/// An HTTP subscription. Its batches have one message, except for those to its dead-letter queue.
pub(crate) const WEBHOOK: Kind = Kind { number: 6, name: "webhook", concurrency: 128, ..TOPIC };

/// The size at which a topic refuses new messages.
pub(crate) const TOPIC_BYTES_MAX: u64 = if cfg!(test) { 8 << 20 } else { 4 << 30 };
/// The size beyond which the messages for an HTTP subscription wait in its topic.
const WEBHOOK_BYTES_MAX: u64 = 256 << 20;

/// The body of a stored message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Payload {
    /// The `MessageId`. A FIFO topic derives it from the message's number, so that a duplicate gets the same.
    pub id: Option<u128>,
    pub published_ms: u64,
    /// The version of the topic that the publishing node saw. The delivering node needs at least that one.
    pub topic_version: u64,
    pub trace_id: Option<String>,
    /// The content, or `None` for the request to confirm an HTTP subscription.
    #[serde(with = "optional_message")]
    pub message: Option<Message>,
}

/// The target of a delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Route {
    /// From a topic to a subscription's queue, function or entity.
    Subscription(Id),
    /// To a subscription's dead-letter queue.
    DeadLetter(Id),
    /// From the entity of an HTTP subscription to its URL.
    Webhook(Id, Attempt),
    /// Nowhere. A FIFO topic numbers and deduplicates even a message that no subscription receives.
    Discard,
}

/// The progress of an HTTP delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The number of failed requests.
    pub failures: u32,
    /// Whether the delivery's due time was assigned by the subscription's rate limit.
    pub is_paced: bool,
}

stator_format::first_version!(1, Payload => "payload of a topic's message", Route => "route of a topic's delivery");

/// Encodes the message with its own version.
mod optional_message {
    use super::Message;
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

    pub fn serialize<S: Serializer>(message: &Option<Message>, output: S) -> Result<S::Ok, S::Error> {
        message.as_ref().map(super::encode).serialize(output)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Message>, D::Error> {
        let bytes = Option::<Bytes>::deserialize(input)?;
        bytes.map(|bytes| stator_format::decode(&bytes)).transpose().map_err(D::Error::custom)
    }
}

pub(crate) fn encode(record: &impl Record) -> Bytes {
    stator_format::encode(record, 32).into()
}

impl Route {
    /// Returns a delivery that is due at once. Only HTTP requests have no group, because their order does not matter.
    pub fn delivery(self) -> NewDelivery {
        let target = encode(&self);
        let group = (!matches!(self, Route::Webhook(..))).then(|| target.clone());
        NewDelivery { mode: Mode::Push, target, group, due: DueTime::After(0) }
    }

    pub fn subscription(self) -> Option<Id> {
        match self {
            Route::Subscription(id) | Route::DeadLetter(id) | Route::Webhook(id, _) => Some(id),
            Route::Discard => None,
        }
    }
}

/// Returns the entity of a topic or an HTTP subscription.
pub(crate) fn entity(kind: Kind, id: Id) -> EntityId {
    // Swap the bytes, because a UUID has two fixed bits at the top of its low half.
    EntityId::new(kind.number, Token((id.0 as u64).swap_bytes()), id.0)
}

pub(crate) fn topic_settings(topic: &Topic) -> Settings {
    let delay_max_ms = RETRY_DELAY_MAX.as_millis() as u64;
    Settings { version: topic.version, retention_ms: 0, bytes_max: TOPIC_BYTES_MAX, delay_max_ms, dead_letter: None }
}

pub(crate) fn webhook_settings() -> Settings {
    let delay_max_ms = RETRY_TIME_MAX.as_millis() as u64;
    Settings { version: 1, retention_ms: 0, bytes_max: WEBHOOK_BYTES_MAX, delay_max_ms, dead_letter: None }
}

/// Returns the `MessageId` of the topic's message with this number. `id` is that of its [`Payload`].
pub(crate) fn message_id(topic: &Topic, id: Option<u128>, number: u64) -> Uuid {
    id.map_or_else(|| derived_id(topic.id, number.into()), Uuid)
}

/// Returns a UUID that depends only on its arguments.
pub(crate) fn derived_id(resource: Id, number: u128) -> Uuid {
    Uuid::hashed(xxh3_128(&[resource.0, number].map(u128::to_be_bytes).concat()))
}

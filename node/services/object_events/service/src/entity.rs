//! The messages in the entity of a bucket. A delivery names its destination, so a change of the rules affects only
//! later events.

use crate::state::{Configuration, DestinationKind, ObjectEvent, Rule};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_format::Record;
use stator_item::Lineage;
use stator_messages::{DueTime, Mode, NewDelivery, NewMessage, Settings};
use stator_messaging::RETRY_DELAY_MAX;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) const SETTINGS: Settings = Settings {
    version: 1,
    retention_ms: 0,
    bytes_max: 1 << 30,
    delay_max_ms: 2 * RETRY_DELAY_MAX.as_millis() as u64,
    dead_letter: None,
};

/// The body of a message.
#[derive(Serialize, Deserialize)]
pub(crate) enum Payload {
    Event(ObjectEvent),
    Test { bucket: String },
}

/// The target of a delivery.
#[derive(Serialize, Deserialize)]
pub(crate) enum Address {
    Rule { id: String, destination: String },
    DefaultBus,
}

stator_format::first_version!(1, Payload => "object event", Address => "destination of an object event");

pub(crate) fn encode(record: &impl Record) -> Bytes {
    stator_format::encode(record, 128).into()
}

/// Returns the delivery for a rule, or for the default bus. Each destination has a group, so it gets the events of an
/// entity once and in order.
fn delivery(rule: Option<&Rule>) -> NewDelivery {
    let address = rule.map_or(Address::DefaultBus, |rule| Address::Rule {
        id: rule.id.clone(),
        destination: rule.destination.clone(),
    });
    let group = hash(rule.map_or("", |rule| &rule.destination).as_bytes());
    NewDelivery { mode: Mode::Push, target: encode(&address), group: Some(group), due: DueTime::After(0) }
}

fn hash(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&xxh3_128(bytes).to_be_bytes())
}

/// Returns the messages for those of the events that have a destination.
pub(crate) fn event_messages(configuration: &Configuration, events: Vec<ObjectEvent>) -> Vec<NewMessage> {
    let find_rule = configuration.matcher();
    let message = |event: ObjectEvent| event_message(configuration, find_rule(event.event_type, &event.key), event);
    events.into_iter().filter_map(message).collect()
}

/// Returns the message for an event that matches `rule`, or `None` if it has no destination.
pub(crate) fn event_message(
    configuration: &Configuration,
    rule: Option<&Rule>,
    event: ObjectEvent,
) -> Option<NewMessage> {
    let mut deliveries = Vec::from_iter(rule.map(Some).map(delivery));
    deliveries.extend(configuration.sends_to_eventbridge.then(|| delivery(None)));
    // Only a sequencer distinguishes a store's retry from a second, equal change.
    let (is_unique, body) = (event.sequencer.is_some(), encode(&Payload::Event(event)));
    let deduplication_id = is_unique.then(|| hash(&body));
    (!deliveries.is_empty()).then_some(NewMessage {
        body,
        lineage: Lineage::NONE,
        deduplication_id,
        origin: None,
        deliveries,
    })
}

/// Returns the `s3:TestEvent` for each queue and topic, or `None` if the rules have neither.
pub(crate) fn test_message(bucket: &str, configuration: &Configuration) -> Option<NewMessage> {
    let mut rules = Vec::from_iter(&configuration.rules);
    rules.retain(|rule| DestinationKind::of(&rule.destination) != Some(DestinationKind::Function));
    rules.sort_by_key(|rule| &rule.destination);
    rules.dedup_by_key(|rule| rule.destination.clone());
    let deliveries = Vec::from_iter(rules.into_iter().map(Some).map(delivery));
    let body = encode(&Payload::Test { bucket: bucket.to_owned() });
    (!deliveries.is_empty()).then_some(NewMessage {
        body,
        lineage: Lineage::NONE,
        deduplication_id: None,
        origin: None,
        deliveries,
    })
}

//! The entities of buses and scheduled rules, and the records that they store.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_aws::arn::hashed_uuid;
use stator_eventbridge_model::state::{Bus, Rule};
use stator_format::Record;
use stator_messages::{DueTime, EntityId, Mode, NewDelivery, Settings, retry::Failure};
use stator_messaging::{Kind, RETRY_DELAY_MAX};

pub(crate) const BUS: Kind = Kind {
    number: 7,
    name: "event_bus",
    is_in_catalog: true,
    concurrency: 128,
    batch_count_max: 100,
    batch_bytes_max: 1 << 20,
};
/// The sweep does not visit these entities, because it would report a waiting timer as an old delivery.
pub(crate) const RULE: Kind = Kind { number: 8, name: "scheduled_rule", is_in_catalog: false, ..BUS };

/// The most bytes of undelivered events on one bus. It is a quarter of the default quota of a node.
pub(crate) const BUS_BYTES_MAX: u64 = if cfg!(test) { 8 << 20 } else { 4 << 30 };
/// A rule runs at most once a minute, and its dead letters wait for 14 days, so it holds at most about 22,000 events.
pub(crate) const RULE_SETTINGS: Settings =
    Settings { version: 1, retention_ms: 0, bytes_max: 64 << 20, delay_max_ms: u64::MAX, dead_letter: None };

/// Returns the entity of the bus or rule with this id. Ids are times in milliseconds, and so fit above the token.
pub(crate) fn entity(kind: Kind, id: u64) -> EntityId {
    let token = hashed_uuid(&format!("{}/{id}", kind.number)).0 as u64;
    // Reverse the bytes, because the highest bits are the UUID's constant variant.
    EntityId::with_own_token(kind.number, u128::from(id) << 64 | u128::from(token.swap_bytes()))
}

/// Returns the id of an entity's bus or rule.
pub(crate) fn id_of(entity: EntityId) -> u64 {
    (entity.id << 8 >> 72) as u64
}

pub(crate) fn bus_settings(bus: &Bus) -> Settings {
    let delay_max_ms = RETRY_DELAY_MAX.as_millis() as u64;
    Settings { version: bus.version, retention_ms: 0, bytes_max: BUS_BYTES_MAX, delay_max_ms, dead_letter: None }
}

pub(crate) use stator_iam::owner_of as owner;

/// The body of a message with an event.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredEvent {
    /// The version of the bus by which the targets were chosen. An older copy of the catalog must not deliver it.
    pub bus_version: u64,
    pub id: u128,
    pub json: String,
    pub trace_id: Option<String>,
    /// Whether a rule sent the event to this bus.
    pub is_forwarded: bool,
}

/// The target of a delivery, and also its group. The catalog has the target's settings.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Address {
    pub bus: u64,
    pub rule: u64,
    pub target: String,
    /// Set if the delivery goes to the target's dead-letter queue.
    pub failure: Option<Failure>,
}

/// The next run of a scheduled rule. It is the body of the timer, and the entity's only state row.
#[derive(Serialize, Deserialize)]
pub(crate) struct Timer {
    /// The [`Rule::timer_version`] for which the timer was set.
    pub version: u64,
    /// The time of the run and the number of the timer's delivery, or `None` if the rule has no further run.
    pub next: Option<(u64, u64)>,
}

stator_format::first_version!(1, StoredEvent => "event", Address => "target of a rule", Timer => "timer of a rule");

pub(crate) fn encode(record: &impl Record) -> Bytes {
    stator_format::encode(record, 64).into()
}

/// Returns a delivery for each target of a rule. Each target has its own group, so it delays no other.
pub(crate) fn deliveries(bus: &Bus, rule: &Rule) -> Vec<NewDelivery> {
    let delivery = |target: &String| {
        let address = encode(&Address { bus: bus.id, rule: rule.id, target: target.clone(), failure: None });
        NewDelivery { mode: Mode::Push, target: address.clone(), group: Some(address), due: DueTime::After(0) }
    };
    rule.targets.keys().map(delivery).collect()
}

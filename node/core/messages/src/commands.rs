//! The writes that an entity accepts, and their replies.

use crate::{
    DELIVERY_AGE_MAX_MS, SHORT_LIVED_AGE_MAX_MS,
    records::{delivery_bytes, row_bytes},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::{Lineage, Token};

/// Identifies an entity. Only a [`Commit`] can create it again in the day after its deletion.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct EntityId {
    /// The token under which all rows of the entity are stored. Several entities may share it.
    pub token: Token,
    /// Distinguishes the entities of one token. The highest byte is the entity's [kind](EntityId::kind).
    pub id: u128,
}

impl EntityId {
    /// The number of bits of an id below its kind.
    const NUMBER_BITS: u32 = 120;

    /// Returns the id of an entity under `token`. Only the low 120 bits of `number` are used.
    pub fn new(kind: u8, token: Token, number: u128) -> EntityId {
        let number = number & ((1 << EntityId::NUMBER_BITS) - 1);
        EntityId { token, id: u128::from(kind) << EntityId::NUMBER_BITS | number }
    }

    /// Returns the id of an entity with a token of its own, which is the low 64 bits of the random number `random`.
    /// An entity with pulled deliveries needs its own token.
    pub fn with_own_token(kind: u8, random: u128) -> EntityId {
        EntityId::new(kind, Token(random as u64), random)
    }

    /// Returns the number that tells which service owns the entity. `docs/design/messages.md` lists the kinds.
    pub fn kind(self) -> u8 {
        (self.id >> EntityId::NUMBER_BITS) as u8
    }
}

/// The way in which a delivery reaches its receiver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Mode {
    /// The delivery waits for a receiver to claim it, until its retention ends.
    Pull,
    /// The partition's leader sends the delivery to its target. It does not expire, so it can serve as a timer.
    Push,
}

/// Identifies a delivery within its entity. Numbers rise and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct DeliveryId {
    /// The delivery's mode.
    pub mode: Mode,
    /// The delivery's number.
    pub number: u64,
}

/// The proof of a claim. It is valid until the delivery is claimed again, expires or is removed. It cannot reschedule
/// a delivery whose group has been claimed again. [`Action::Cancel`] uses it only to name its delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The claimed delivery.
    pub delivery: DeliveryId,
    /// The number of claims of the delivery so far, including this one.
    pub attempt: u32,
}

/// The settings of an entity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settings {
    /// Rises with each change, so that a delayed older version is ignored.
    pub version: u64,
    /// The age at which pulled deliveries and records expire. A change also applies to existing ones.
    pub retention_ms: u64,
    /// The size beyond which the entity refuses new messages.
    pub bytes_max: u64,
    /// The longest delay, timeout or backoff that the service sets, or `u64::MAX` if the entity has timers. A delivery
    /// that is due later was written while the clock was ahead, and [`Write::Rewind`] makes it due.
    pub delay_max_ms: u64,
    /// The destination of pulled deliveries that are claimed too often.
    pub dead_letter: Option<DeadLetter>,
}

/// A dead-letter policy, like the `RedrivePolicy` of SQS.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The number of claims after which a delivery is redirected instead of claimed.
    pub claims_max: u32,
    /// The target, as in [`Action::Redirect`].
    pub target: Bytes,
}

/// A change of one entity. It takes effect completely or not at all.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Write {
    /// Creates the entity, or replaces its settings with a newer version.
    Configure(Settings),
    /// Stores messages.
    Append(Append),
    /// Hides due deliveries from other receivers for some time.
    Claim(Claim),
    /// Ends or extends claims.
    Settle(Vec<Settlement>),
    /// Changes state rows together with messages, if the state is unchanged.
    Commit(Commit),
    /// Makes all existing pulled deliveries, records and deduplication ids expire.
    Purge,
    /// Deletes the entity with all its messages. [`Write::Trim`] frees the rows.
    Delete,
    /// Removes expired rows. [`plan_trim`](crate::Reader::plan_trim) builds it.
    Trim(Trim),
    /// Removes those of the markers that have expired.
    ExpireMarkers(Vec<MarkerId>),
    /// Makes those of the candidates due that are beyond [`Settings::delay_max_ms`].
    /// [`plan_rewind`](crate::Reader::plan_rewind) builds it.
    Rewind(Mode, Vec<Candidate>),
    /// Replaces the settings of the given version with older ones, after `stator recover` has rolled back the catalog.
    Revert(u64, Settings),
    /// Makes the records below this number expire. The entity must have no pulled deliveries.
    PurgeRecords(u64),
}

impl Write {
    /// Returns the priority that a commit names, or that of an append's least urgent message.
    pub fn priority(&self) -> Priority {
        let is_from_client = |message: &NewMessage| message.origin.as_ref().is_none_or(Origin::is_short_lived);
        match self {
            Write::Commit(commit) => commit.priority,
            Write::Append(append) if append.messages.iter().any(is_from_client) => Priority::Client,
            Write::Append(_) => Priority::Forwarded,
            _ => Priority::Exempt,
        }
    }

    /// Returns the size of the new messages and state, or 0 if the write adds none.
    pub fn added_bytes(&self) -> u64 {
        let of_messages = |messages: &[NewMessage]| messages.iter().map(NewMessage::bytes).sum::<u64>();
        match self {
            Write::Append(append) => of_messages(&append.messages),
            Write::Commit(commit) => {
                let states = commit.states.iter().filter_map(|(name, value)| Some(name.len() + value.as_ref()?.len()));
                of_messages(&commit.messages) + states.map(row_bytes).sum::<u64>()
            }
            _ => 0,
        }
    }
}

/// The arguments of [`Write::Append`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Append {
    /// If set, the append first configures the entity. So a service can keep the settings in the catalog, and need not
    /// create the entity in a second step that may fail.
    pub settings: Option<Settings>,
    /// The version of the settings from which the caller chose the deliveries, if the choice depends on them.
    pub settings_version: Option<u64>,
    /// The messages, in order.
    pub messages: Vec<NewMessage>,
}

/// A message to store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewMessage {
    /// The payload, in the service's encoding. It is stored once for all deliveries.
    pub body: Bytes,
    /// The chain of requests that led to the message.
    pub lineage: Lineage,
    /// If set, the message is dropped when one with this id was stored in the last five minutes.
    pub deduplication_id: Option<Bytes>,
    /// Set if another entity or a table pushes the message, which must then be stored exactly once.
    pub origin: Option<Origin>,
    /// A message without deliveries is a *record*. It stays in the entity's [log](crate::Reader::log) until it expires.
    pub deliveries: Vec<NewDelivery>,
}

impl NewMessage {
    /// Returns the size that the message and its deliveries count for in [`Settings::bytes_max`].
    pub fn bytes(&self) -> u64 {
        let deliveries = self.deliveries.iter().map(|new| delivery_bytes(&new.target, new.group.as_ref()));
        row_bytes(self.body.len()) + deliveries.sum::<u64>()
    }
}

/// The position of a message in a sender's order. The sender must have at most one batch in flight.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// Identifies the sender. For an entity, this is its id with the group of the delivery.
    pub sender: Bytes,
    /// Rises with each message of the sender. For an entity, this is the number of the delivery.
    pub sequence: u64,
    /// The time at which the sender created the delivery.
    pub created_ms: u64,
    /// The age at which the receiver refuses the message, up to [`DELIVERY_AGE_MAX_MS`]. It remembers the sender a
    /// little longer. The value must be the same in every attempt.
    pub age_max_ms: u64,
}

impl Origin {
    /// Returns the origin of a message that may be repeated for 14 days.
    pub fn new(sender: Bytes, sequence: u64, created_ms: u64) -> Origin {
        Origin { sender, sequence, created_ms, age_max_ms: DELIVERY_AGE_MAX_MS }
    }

    /// Returns whether the sender repeats nothing after [`SHORT_LIVED_AGE_MAX_MS`]. Its messages then have the quota of
    /// a client's.
    pub fn is_short_lived(&self) -> bool {
        self.age_max_ms <= SHORT_LIVED_AGE_MAX_MS
    }
}

/// A delivery to create.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewDelivery {
    /// The delivery's mode.
    pub mode: Mode,
    /// The receiver, in the service's encoding. Empty if the entity has only one.
    pub target: Bytes,
    /// The deliveries of a group are claimed in order, one batch at a time. Each mode has its own groups.
    pub group: Option<Bytes>,
    /// The time from which the delivery can be claimed.
    pub due: DueTime,
}

/// A due time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DueTime {
    /// This many milliseconds after the write.
    After(u64),
    /// This time, or the time of the write if that is later.
    At(u64),
}

/// The arguments of [`Write::Claim`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claim {
    /// The mode of the candidates.
    pub mode: Mode,
    /// The result of a scan of the due index. Candidates that are no longer due are skipped.
    pub candidates: Vec<Candidate>,
    /// The most deliveries to claim.
    pub count_max: u32,
    /// The most bytes of bodies to claim. The first delivery is claimed even if it is larger.
    pub bytes_max: u64,
    /// The time for which the deliveries are hidden.
    pub timeout_ms: u64,
    /// If a claim with this id was made in the last five minutes, and none of its deliveries has changed since, this
    /// one returns the same receipts and restarts their timeout. It is the `ReceiveRequestAttemptId` of SQS.
    pub attempt_id: Option<Bytes>,
}

/// An entry of the due index that a [`Claim`] can take.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Candidate {
    /// The number of a delivery without a group.
    Delivery(u64),
    /// A group, which stands for its oldest deliveries.
    Group(Bytes),
}

/// The end or extension of one claim.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settlement {
    /// The claim.
    pub receipt: Receipt,
    /// The change of the delivery.
    pub action: Action,
}

/// The change that a [`Settlement`] makes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Removes the delivery, and the message with its last delivery.
    Delete,
    /// Sets a new due time, to retry the delivery or to extend the claim.
    Reschedule(DueTime),
    /// Like `Reschedule`, but keeps a later due time, such as one that the receiver has set to back off.
    Extend(DueTime),
    /// Like `Reschedule`, but also replaces the delivery's target, in which a service can count its failures.
    Retry(DueTime, Bytes),
    /// Replaces the delivery with a pushed one for this target. The target is also its group.
    Redirect(Bytes),
    /// Like `Delete`, but only until the claim's timeout ends. It also succeeds if the delivery is already gone, so
    /// that a receiver can tell a repeated deletion from a late one.
    DeleteInTime,
    /// Removes the delivery even if it was claimed again, like a [cancellation](Commit::cancellations) in a commit.
    Cancel,
}

/// The arguments of [`Write::Commit`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Commit {
    /// The settings with which to create the entity if it does not exist, or is deleted and trimmed.
    pub create: Option<Settings>,
    /// The [state version](crate::Header::state_version) that the caller read, or 0 if there was no header.
    pub state_version: u64,
    /// If set, the commit's first message gets this number, so that its state can name its deliveries. The commit fails
    /// if the number is below [`Header::next_number`](crate::Header::next_number), or more than 2^32 above both that
    /// and the number of the leader's time. [`Commit::first_number_at`] returns a valid one.
    pub first_number: Option<u64>,
    /// The names and new values of state rows. `None` deletes a row.
    pub states: Vec<(Bytes, Option<Bytes>)>,
    /// Claims to end or extend. The commit fails unless all their receipts are valid.
    pub settlements: Vec<Settlement>,
    /// Deliveries to remove, whether claimed or not. Missing ones are ignored.
    pub cancellations: Vec<DeliveryId>,
    /// New due times for deliveries without a group, which ends their claims. The commit fails if one is missing.
    pub reschedules: Vec<(DeliveryId, DueTime)>,
    /// Messages to store.
    pub messages: Vec<NewMessage>,
    /// Whether to delete the entity, like [`Write::Delete`].
    pub delete: bool,
    /// How much of the nodes' quota the commit may use.
    pub priority: Priority,
}

/// How much of the nodes' quota a write may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Priority {
    /// Like `Client`, for a new execution or schedule. It leaves a part of the share for the steps and runs of the
    /// earlier ones, which could otherwise never end.
    Start,
    /// New work. A resource that holds almost nothing may add it until nine tenths of the quota are in use.
    #[default]
    Client,
    /// Stored work that moves on, which is the only way in which a topic's space is freed. A resource that holds almost
    /// nothing may add it until the quota is used up.
    Forwarded,
    /// The quota does not apply. Use it only for small state of a bounded number of entities, such as the position of a
    /// reader, which must go on reading while the nodes are full. Or use it for messages that were admitted earlier.
    Exempt,
}

impl Priority {
    /// Returns whether a resource that holds `held` bytes may add `added`, while `used` of a node's `quota` are in use.
    pub fn admits(self, held: u64, added: u64, used: u64, quota: u64) -> bool {
        let (held, limit) = match self {
            Priority::Start => (held + held / 4, quota - quota / 10),
            Priority::Client => (held, quota - quota / 10),
            Priority::Forwarded => (held, quota),
            Priority::Exempt => return true,
        };
        held < free_bytes(used, quota) || held + added <= quota / SMALL_RESOURCE_DIVISOR && used < limit
    }
}

/// A resource with at most this part of the quota holds almost nothing. 50 of them fit in a tenth of the quota.
const SMALL_RESOURCE_DIVISOR: u64 = 512;

/// Returns the space that remains below eight tenths of the quota. The limit is the same for all priorities, because
/// the shares of a higher one would leave nothing of a lower one.
fn free_bytes(used: u64, quota: u64) -> u64 {
    (quota - 2 * (quota / 10)).saturating_sub(used)
}

/// The arguments of [`Write::Trim`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Trim {
    pub(crate) deliveries: Vec<DeliveryId>,
    pub(crate) records: Vec<u64>,
    pub(crate) states: Vec<Bytes>,
    /// Markers of a deleted entity.
    pub(crate) markers: Vec<MarkerId>,
    /// No other pulled delivery or record has a lower number.
    pub(crate) next_number: u64,
    /// No other pulled delivery or record was created earlier.
    pub(crate) next_created_ms: u64,
}

impl Trim {
    pub(crate) fn rows(&self) -> usize {
        self.deliveries.len() + self.records.len() + self.states.len() + self.markers.len()
    }
}

/// Identifies a marker: a row that lets an entity recognize a repeated message until the row expires.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum MarkerId {
    /// Holds the number of the message with this deduplication id.
    Deduplication(Bytes),
    /// Holds the highest sequence number from this sender.
    Sender(Bytes),
}

/// The reply to a successful [`Write`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The reply to a write without results.
    Done,
    /// The result for each message of an append or a commit.
    Appended(Vec<Appended>),
    /// The claimed deliveries. The bodies are [read](crate::Reader::message) separately, to keep the reply small.
    Claimed(Vec<Claimed>),
    /// For each settlement, whether its receipt was valid. An invalid receipt has no effect.
    Settled(Vec<bool>),
    /// The number of pulled deliveries and records that this trim, and the claims since the last one, have removed
    /// because of their age.
    Trimmed(u64),
    /// The number of pushed deliveries and records that the entity had, or 0 if it was already deleted.
    Deleted(u64),
}

/// The result of appending one message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Appended {
    /// The message got this number, and its deliveries got the following numbers.
    Stored(u64),
    /// The message with this number had the same deduplication id.
    Duplicate(u64),
    /// Like `Duplicate`, but the message was sent five minutes or more after that one, which had waited at its sender.
    /// It does not count as received. If more messages of its sender follow, the write and its results end here.
    LateDuplicate(u64),
    /// The entity has already received this sequence number, or a higher one, from the sender. A message that was
    /// too old before can also get this result, so a sender must give up old deliveries itself.
    AlreadyReceived,
    /// The sender's delivery is older than [`DELIVERY_AGE_MAX_MS`](crate::DELIVERY_AGE_MAX_MS), and was not stored.
    TooOld,
}

/// A claimed delivery.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claimed {
    /// The proof of the claim.
    pub receipt: Receipt,
    /// The number of the message.
    pub message: u64,
}

/// The reason why a [`Write`] had no effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The entity was never created, or is deleted.
    #[error("the entity does not exist")]
    NoSuchEntity,
    /// The caller chose the deliveries from settings that have changed.
    #[error("the entity's settings are now at version {current}: read them again and retry")]
    StaleSettings {
        /// The entity's version of the settings.
        current: u64,
    },
    /// The write would grow the entity beyond [`Settings::bytes_max`].
    #[error("the entity is full: receive or delete its messages, and retry")]
    Full,
    /// The entity's resource has used up its share of the quota, on a node that stores the entity.
    #[error(
        "this resource has used up its share of a node's quota for messages: receive or delete its messages, or raise \
         --messages-quota"
    )]
    QuotaExceeded,
    /// A condition of a commit is false, or the deleted entity that it would create again is not yet trimmed.
    #[error("the entity has changed since it was read: read it again and retry")]
    Conflict,
    /// The write is malformed or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
}

impl DueTime {
    /// Returns the due time for a write at `now_ms`.
    pub(crate) fn resolve(self, now_ms: u64) -> u64 {
        match self {
            DueTime::After(delay_ms) => now_ms.saturating_add(delay_ms),
            DueTime::At(time_ms) => time_ms.max(now_ms),
        }
    }
}

//! Commands for durable messages and timers (`docs/design/messages.md`). Only the partitions of
//! [`SystemTable::MESSAGES`](stator_catalog::SystemTable::MESSAGES) accept them.

use crate::{Command, ask::impl_ask};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_messages::{
    Claim, EntityId, Header, LogPage, LogRange, Mode, Receipt, Refusal, Reply, Stats, Stored, Write,
};
use std::borrow::Cow;

/// The most bytes of bodies or state in one reply. The first body or state is returned even if it is larger.
pub const REPLY_BYTES_MAX: u64 = 2 << 20;

/// Changes an entity. A retry has no second effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WriteEntity {
    /// The entity.
    pub entity: EntityId,
    /// The change.
    pub write: Write,
    /// The sender's reading of a clock that ignores forward jumps. See [`stator_messages::Times`].
    pub age_ms: u64,
}

/// Claims due deliveries, and returns them with their messages. A retry returns the same deliveries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Receive {
    /// The entity.
    pub entity: EntityId,
    /// The claim. If it has no candidates, the leader chooses them.
    pub claim: Claim,
    /// As in [`WriteEntity`].
    pub age_ms: u64,
}

/// The reply to [`Receive`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Received {
    /// The claimed deliveries, in the order of their groups.
    pub deliveries: Vec<Stored>,
    /// Whether deliveries were due, even if other receivers took them. After an empty reply, a new attempt may succeed.
    pub had_candidates: bool,
}

/// Reads the deliveries whose receipts are still valid. The leader runs it after the claim of a [`Receive`], because a
/// reply that is remembered for retries must be small.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadClaimed {
    /// The entity.
    pub entity: EntityId,
    /// The receipts of the claim.
    pub receipts: Vec<Receipt>,
}

/// Waits until a pulled delivery of the entity may be due, and replies whether that happened in time. It claims
/// nothing, so a caller that has gone away hides no message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WaitForMessage {
    /// The entity.
    pub entity: EntityId,
    /// The longest time to wait. Keep it below the timeout of one attempt.
    pub wait_ms: u64,
}

/// Reads the header and some state rows of an entity at one point in time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadEntity {
    /// The entity.
    pub entity: EntityId,
    /// The names of the state rows.
    pub states: Vec<Bytes>,
}

/// An entity with some of its state rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntityState {
    /// The entity.
    pub entity: EntityId,
    /// The header, which a deleted entity keeps for a day.
    pub header: Header,
    /// The value of each requested state row. All are `None` if the entity is deleted.
    pub states: Vec<Option<Bytes>>,
}

/// Reads the entities of one kind in the order of their tokens and ids, up to the end of the partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListEntities {
    /// The first possible entity, which also gives the kind.
    pub from: EntityId,
    /// The names of the state rows to read of each entity.
    pub states: Vec<Bytes>,
    /// The most entities to read, at most [`stator_messages::BATCH_MAX`].
    pub count_max: u32,
}

/// The reply to [`ListEntities`]. It may be empty although more entities follow.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EntityPage {
    /// The entities that are not deleted.
    pub entities: Vec<EntityState>,
    /// The start of the next page, or `None` after the table's last page.
    pub next: Option<EntityId>,
}

/// Counts an entity's deliveries and reads the first ones, without claiming them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InspectEntity {
    /// An entity with a token of its own.
    pub entity: EntityId,
    /// The mode of the deliveries.
    pub mode: Mode,
    /// The most deliveries to read with their messages.
    pub peek_max: u32,
    /// The sender's time, which separates due deliveries from the others.
    pub now_ms: u64,
    /// A time before which no delivery is due. The sender passes 0, and the leader raises it.
    pub from_ms: u64,
}

/// The reply to [`InspectEntity`]. It is empty if the entity does not exist.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Inspection {
    /// The numbers of deliveries.
    pub stats: Stats,
    /// The size of the entity's messages and state.
    pub bytes: u64,
    /// The first deliveries by due time.
    pub peeked: Vec<Stored>,
}

/// Reads a page of an entity's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadLog {
    /// The entity.
    pub entity: EntityId,
    /// The records to read. At most [`REPLY_BYTES_MAX`] are returned.
    pub range: LogRange,
    /// As in [`WriteEntity`].
    pub age_ms: u64,
}

/// Waits until an entity has new records or new settings, and replies whether that happened in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WaitForLog {
    /// The entity.
    pub entity: EntityId,
    /// The lowest number of a new record.
    pub from: u64,
    /// The version of the settings that the reader has seen.
    pub settings_version: u64,
    /// The longest time to wait. Keep it below the timeout of one attempt.
    pub wait_ms: u64,
}

/// Reads the highest sequence number that an entity has received from a sender, and the version of its settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadLastSequence {
    /// The entity.
    pub entity: EntityId,
    /// The [sender](stator_messages::Origin::sender).
    pub sender: Bytes,
}

impl_ask!(ReadLog, LogPage(Box<LogPage>));
impl_ask!(WaitForLog, MayBeDue(bool));
impl_ask!(ReadLastSequence, LastSequence((Option<u64>, u64)));
impl_ask!(WriteEntity, EntityWritten(Result<Reply, Refusal>));
impl_ask!(Receive, Received(Received));
impl_ask!(ReadClaimed, Received(Received));
impl_ask!(WaitForMessage, MayBeDue(bool));
impl_ask!(ReadEntity, Entity(Option<Box<EntityState>>));
impl_ask!(ListEntities, Entities(EntityPage));
impl_ask!(InspectEntity, Inspection(Box<Inspection>));

impl Command {
    /// Returns the entity that the command changes, and the change.
    pub fn entity_write(&self) -> Option<(EntityId, Cow<'_, Write>)> {
        match self {
            Command::WriteEntity(command) => Some((command.entity, Cow::Borrowed(&command.write))),
            Command::Receive(command) => Some((command.entity, Cow::Owned(Write::Claim(command.claim.clone())))),
            _ => None,
        }
    }

    /// Returns whether the command stores new messages or state in an entity.
    pub fn adds_messages(&self) -> bool {
        matches!(self, Command::WriteEntity(command) if command.write.added_bytes() > 0)
    }
}

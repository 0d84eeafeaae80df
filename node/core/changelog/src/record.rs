//! The change record, which describes one modification of one item.

use crate::sequence::SequenceNumber;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::{Lineage, Timestamp};

/// The kind of change to an item: `eventName` in the Streams API.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChangeKind {
    /// A new item was created (`INSERT`).
    Insert,
    /// An existing item was changed (`MODIFY`).
    Modify,
    /// An existing item was deleted (`REMOVE`).
    Remove,
    /// A write to a global table that changed only the item's version: it wrote identical content, or it deleted an
    /// item that did not exist. In the latter case the old image holds only the key. Streams omit these records.
    Touch,
}

/// The writer that made a change: `userIdentity` in the Streams API.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ChangedBy {
    /// An ordinary client request.
    #[default]
    Client,
    /// The item was deleted because its time to live (TTL) expired.
    TimeToLive,
    /// A function or a workflow, with the chain of requests that led to the write.
    Function(Lineage),
}

impl From<Lineage> for ChangedBy {
    fn from(lineage: Lineage) -> ChangedBy {
        if lineage == Lineage::NONE { ChangedBy::Client } else { ChangedBy::Function(lineage) }
    }
}

impl ChangedBy {
    /// Returns the chain of requests that led to the change.
    pub fn lineage(self) -> Lineage {
        if let ChangedBy::Function(lineage) = self { lineage } else { Lineage::NONE }
    }
}

/// One change to one item. Each image holds the item's key and the attributes that the change log's consumers need.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// Position in the change log. It is assigned when the record is applied, and is 0 until then.
    pub sequence: SequenceNumber,
    /// Whether the item was inserted, modified, removed or only given a new version.
    pub kind: ChangeKind,
    /// Who made the change: a client, TTL expiry or a Lambda function.
    pub by: ChangedBy,
    /// The hybrid logical clock (HLC) timestamp of the write, which serves as its version.
    pub timestamp: Timestamp,
    /// Time at which the record was applied, in milliseconds since the Unix epoch, or 0 until then. It never decreases
    /// within a change log.
    pub created_ms: u64,
    /// The source of `timestamp`: 0 for an ordinary write, or [`ChangeRecord::BACKDATED`].
    pub origin: u8,
    /// The item before the change, in the `stator_item::row` encoding, or `None` if it did not exist.
    pub old_image: Option<Bytes>,
    /// The item after the change, in the `stator_item::row` encoding, or `None` if it no longer exists.
    pub new_image: Option<Bytes>,
}

impl ChangeRecord {
    /// The value of `origin` for a global table write whose timestamp may be much older than the time at which it was
    /// applied. This covers writes replicated from other regions and anti-entropy repairs. It also covers local writes
    /// that were timestamped by the other regions' clocks, because this region's clock was ahead.
    pub const BACKDATED: u8 = 1;
}

impl ChangeKind {
    /// Returns the kind of change that turns `old_image` into `new_image`, or `None` if both are absent.
    pub fn between<T>(old_image: Option<&T>, new_image: Option<&T>) -> Option<ChangeKind> {
        match (old_image, new_image) {
            (None, Some(_)) => Some(ChangeKind::Insert),
            (Some(_), Some(_)) => Some(ChangeKind::Modify),
            (Some(_), None) => Some(ChangeKind::Remove),
            (None, None) => None,
        }
    }
}

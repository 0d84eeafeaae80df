//! The change record, which describes one modification of one item.

use crate::sequence::SequenceNumber;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::Timestamp;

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
    /// A Lambda function. `hops` (at least 1) is the length of the chain of function invocations that led to the write,
    /// where each invocation was caused by the previous one.
    Function {
        /// The number of Lambda invocations that triggered one another and led to this write.
        hops: u8,
    },
}

/// `ChangedBy::Function` is encoded as this offset plus the number of chained Lambda invocations (hops). The sum must
/// fit in one byte.
pub(crate) const FUNCTION_TAG: u8 = 2;

/// Maximum length of a chain of functions that trigger each other through their writes. A longer chain is stopped as a
/// recursive loop. AWS's limit is about 16.
pub const HOPS_MAX: u8 = 16;

impl ChangedBy {
    /// Returns the originator of a write that `hops` successive Lambda invocations led to. Zero hops means a client.
    pub fn from_hops(hops: u8) -> ChangedBy {
        match hops {
            0 => ChangedBy::Client,
            // Clamp the number of successive Lambda invocations, because it is encoded in one byte.
            hops => ChangedBy::Function { hops: hops.min(u8::MAX - FUNCTION_TAG) },
        }
    }

    /// Returns the number of chained function invocations that led to the change, or 0 if no function made it.
    pub fn hops(self) -> u8 {
        match self {
            ChangedBy::Function { hops } => hops,
            ChangedBy::Client | ChangedBy::TimeToLive => 0,
        }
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

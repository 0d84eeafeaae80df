//! Commands for strongly consistent global tables. A *shared table*, whose partitions span three regions, orders the
//! writes. Each region's *replica table* follows it. See `docs/design/strong-tables.md`.

use crate::{ask::impl_ask, global_indexes::Backfill, transactions::TransactionWrite};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{CapacityKind, GlobalIndex, KeySpan};
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_item::{Key, RegionId, TableId};

/// The value of [`Replicate::region`](crate::regions::Replicate::region) for a shared table. Such a table belongs to no
/// region, and needs neither tombstones nor versions that other regions understand.
pub const NO_REGION: RegionId = RegionId(0);
/// Maximum number of keys in the reply to a [`ListKeys`].
pub const LISTED_KEYS_MAX: usize = 256;

/// Makes a partition follow a shared table, or stop following it. While it follows, it refuses clients' writes and
/// strongly consistent reads with [`Refusal::StrongTable`](crate::Refusal::StrongTable).
///
/// Returns whether no transaction has intents in the partition, so that no client can change its items any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Follow {
    /// Orders these commands. One that would undo a later one is refused.
    pub version: u64,
    /// The id of the global table, or `None` to stop following.
    pub group: Option<u128>,
}

impl_ask!(Follow, Drained(bool));

/// The state of one item after a write to the shared table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemChange {
    /// The write's position in the shared table's change log.
    pub sequence: SequenceNumber,
    /// The item's primary key.
    pub key: Key,
    /// The whole item in the encoding of `stator_item::row`, or `None` if it does not exist.
    pub item: Option<Bytes>,
    /// The originator of the write.
    pub by: ChangedBy,
}

/// How a batch of [`ItemChange`]s relates to what a replica table already has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Continuation {
    /// The batch has all changes after this one. It is refused if the replica table lacks an earlier one.
    After(SequenceNumber),
    /// The batch starts a copy of all items, so earlier changes may be missing.
    Restart,
    /// The batch is a part of such a copy. It is refused unless the replica table is exactly at the batch's end.
    Copy,
}

/// Writes changes of the shared table to a partition of a replica table. Each takes effect once, and in order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApplyChanges {
    /// The id of the global table.
    pub group: u128,
    /// The keys that the batch covers. They belong to one partition of the shared table, and to this partition.
    pub span: KeySpan,
    /// Where the batch starts.
    pub continuation: Continuation,
    /// The last change record that the batch covers.
    pub up_to: SequenceNumber,
    /// The changes, in the order of their sequence numbers.
    pub changes: Vec<ItemChange>,
}

/// The reply to [`ApplyChanges`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Applied {
    /// The partition has the whole batch.
    All,
    /// The partition has the first changes, at least one. The others did not fit in the log entry.
    First(u32),
    /// Nothing was written, because earlier changes are missing.
    Gap,
    /// Nothing was written, because the partition has changes that are newer than the copied items.
    Outdated,
}

impl_ask!(ApplyChanges, Applied(Applied));

/// A range of items, in the order of their rows.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyRange {
    /// The range starts after this key. `None` starts at the first one.
    pub after: Option<Key>,
    /// The range ends with this key. `None` includes all further keys.
    pub last: Option<Key>,
}

/// Reads the first [`LISTED_KEYS_MAX`] keys of the partition's items that are in both `span` and `range`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListKeys {
    /// The positions to list.
    pub span: KeySpan,
    /// The keys to list.
    pub range: KeyRange,
}

impl_ask!(ListKeys, Keys(Vec<Key>));

/// What one partition of a shared table sends to one replica table at a time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeBatch {
    /// The span of the shared table's partition.
    pub span: KeySpan,
    /// Where the batch starts. It is never [`Continuation::Copy`].
    pub continuation: Continuation,
    /// The last change record that the batch covers.
    pub up_to: SequenceNumber,
    /// Every change up to `up_to`, in order.
    pub changes: Vec<ItemChange>,
    /// While all items are copied: a range of `span`, and all its items as of `up_to`.
    pub page: Option<(KeyRange, Vec<ItemChange>)>,
}

/// Reads the next batch for a region's replica table from a partition of a shared table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadChangeBatch(pub crate::regions::ReadRegionFeed);

/// The reply to [`ReadChangeBatch`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NextBatch {
    /// The batch to send.
    pub batch: ChangeBatch,
    /// The id of the latest copy of all items to the region.
    pub copy: u64,
    /// The progress of that copy, including this batch.
    pub copied: Backfill,
}

impl_ask!(ReadChangeBatch, NextBatch(Box<NextBatch>));

/// Drops the change records that are kept for a region, and starts a copy of all items instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestartCopy {
    /// The region whose replica table lacks changes.
    pub region: RegionId,
}

impl_ask!(RestartCopy, Done);

/// A client's write to a shared table, with the global indexes of the client's replica table. The shared table has
/// none, but it must refuse invalid index keys and report the index writes. Replies as the plain write does.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WriteWithIndexes {
    /// The put, update or delete.
    pub write: TransactionWrite,
    /// The global and vector indexes.
    pub indexes: Vec<GlobalIndex>,
}

/// Applies a replica table's capacity limits to a request that the shared table serves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UseCapacity {
    /// The capacity that the request needs.
    pub kind: CapacityKind,
    /// `None` before the request, which may be throttled. Afterwards its cost, in half capacity units.
    pub half_units: Option<u64>,
    /// The global indexes that a write may change, each with 0. Afterwards those that it has changed, with their costs.
    pub indexes: Vec<(TableId, u64)>,
}

impl_ask!(UseCapacity, Done);

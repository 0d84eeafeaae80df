//! Commands for global tables: read a partition's writes for another region, merge that region's writes, and drop
//! tombstones that are no longer needed.

pub mod anti_entropy;

use crate::{ask::impl_ask, global_indexes::Backfill};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::KeySpan;
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_item::{Key, RegionId, Timestamp};
use std::collections::BTreeSet;

/// Maximum number of replicated items in one [`Merge`] command. Kept small because other commands wait meanwhile.
pub const MERGE_ITEMS_MAX: usize = 256;
/// A [`Merge`] command stops once its changes reach this size in bytes, and its remaining items must be retried. The
/// first item is accepted regardless of its size.
pub const MERGE_BYTES_MAX: usize = 1 << 20;

/// Clock skew between regions, in milliseconds, above which a region's clock is considered wrong. A smaller skew can
/// still let the earlier of two nearly simultaneous writes to an item win.
pub const CLOCK_SKEW_MS_MAX: u64 = 1_000;

/// Reads the next batch of items to replicate to a region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadRegionFeed {
    /// The receiving region.
    pub region: RegionId,
    /// Only change records after this one are read. `None` starts at the change log position saved for the region.
    pub after: Option<SequenceNumber>,
    /// The id and progress of the running copy of all items to the region. Set if the caller has progressed further
    /// than the partition has saved.
    pub copied: Option<(u64, Backfill)>,
    /// Size limit in bytes. It applies separately to the change records and to the page of existing items that are
    /// copied to the region.
    pub bytes_max: u64,
}

/// A batch of item versions to replicate to another region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionFeed {
    /// The items that this batch's change records modified, each listed once. While the partition is being copied in
    /// full to the region, the list ends with a page of existing items.
    pub items: Vec<ItemVersion>,
    /// The change record after which this batch starts. The region already has all records up to it.
    pub after: SequenceNumber,
    /// The last change record that this batch covers.
    pub up_to: SequenceNumber,
    /// The id of the current full copy of the partition's items to the region.
    pub copy: u64,
    /// The progress of the full copy of the partition's items to the region, including this batch.
    pub copied: Backfill,
    /// Creation time of the batch's first change record, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// Whether more change records, or more pages of existing items to copy, follow this batch.
    pub more: bool,
    /// The replication watermark, in milliseconds since 1970. Once the receiving region has applied this batch, it has
    /// all of the sending region's writes with an earlier timestamp. `None` if no such time is known yet.
    pub watermark_ms: Option<u64>,
}

impl_ask!(ReadRegionFeed, RegionFeed(Box<RegionFeed>));

/// Saves the progress of replication to a region. Progress never moves backward.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveRegionFeed {
    /// The receiving region.
    pub region: RegionId,
    /// The last change record that the region has received.
    pub to: SequenceNumber,
    /// The region has received all local writes whose version is older than this time, in milliseconds since 1970. Pass
    /// the latest watermark that [`ReadRegionFeed`] returned.
    pub watermark_ms: Option<u64>,
    /// The id of the full copy of the partition's items to the region, as returned by [`ReadRegionFeed`].
    pub copy: u64,
    /// The progress of the full copy of the partition's items to the region.
    pub copied: Backfill,
}

/// Requests the progress of replication to each other region.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeRegionFeeds;

/// Releases the change records retained for a lagging region if they exceed the size limit, and starts a full copy of
/// the partition's items to that region instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReleaseLog {
    /// The lagging region.
    pub region: RegionId,
}

impl_ask!(MoveRegionFeed, Done);
impl_ask!(ReleaseLog, Done);
impl_ask!(DescribeRegionFeeds, RegionFeeds(Vec<RegionFeedStatus>));

/// Makes the partition refuse client writes.
///
/// Returns whether the partition is drained: no transaction has pending writes (intents) in it, so every acknowledged
/// write is in its change log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FenceWrites {
    /// Blocks writes until the next [`Replicate`] command. The block is not permanent, because a replica's deletion can
    /// be cancelled. Refused as `Unavailable` unless `version` matches the partition's latest `Replicate`.
    UntilReplicate {
        /// The version of the table's list of replicas.
        version: u64,
    },
    /// Blocks writes permanently. Used for a table that is `DELETING` in the catalog, whether or not it has replicas.
    Permanently,
}

impl_ask!(FenceWrites, Drained(bool));

/// Applies item versions from another region. They are not validated again, because that region has already accepted
/// them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Merge {
    /// The item versions to apply, at most [`MERGE_ITEMS_MAX`].
    pub items: Vec<ItemVersion>,
}

/// The reply to a [`Merge`]. Items are identified by their index in the command.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MergeReply {
    /// The items to retry, because a transaction has locked them or the command reached its size limit.
    pub busy: Vec<u32>,
    /// The incoming writes that lost to a concurrent local write.
    pub conflicts: Vec<Conflict>,
    /// The number of items that were ignored because they had arrived before and have been deleted since. Their sender
    /// was probably rolled back.
    pub replayed: u64,
}

/// An incoming write that lost to a concurrent local write of the same item. This can be a false positive if a message
/// is resent after a lost reply, because the local write may then have seen the incoming one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conflict {
    /// The index of the incoming item in the command.
    pub item: u32,
    /// The version of the local write that won.
    pub winner: Timestamp,
}

impl_ask!(Merge, Merged(MergeReply));

/// Announces that all writes from `region` in `span` with a version before `up_to_ms` have been
/// delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Watermark {
    /// The sending region.
    pub region: RegionId,
    /// The span of the sending partition.
    pub span: KeySpan,
    /// Exclusive upper bound on the delivered versions, in milliseconds since 1970.
    pub up_to_ms: u64,
}

impl_ask!(Watermark, Done);

/// One version of an item, as it is replicated between regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemVersion {
    /// The item's primary key.
    pub key: Key,
    /// The item's version, identical in all regions. Its last component is the region that wrote the item. The greater
    /// version wins.
    pub version: Timestamp,
    /// The whole item in the encoding of `stator_item::row`, or `None` if it was deleted.
    pub item: Option<Bytes>,
    /// The originator of the write, for the change record in the receiving region.
    pub by: ChangedBy,
}

/// Sets the regions to which a partition's table is replicated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replicate {
    /// Version of the region list. The command is ignored unless this is greater than the stored version.
    pub version: u64,
    /// The region of this cluster.
    pub region: RegionId,
    /// The other regions. If empty, the table becomes single-region and its tombstones are dropped. If it contains only
    /// `region` itself, there is currently no receiver, but the tombstones are kept.
    pub to: BTreeSet<RegionId>,
    /// Regions that have left the global table. Their last writes may have reached only some of the remaining regions,
    /// so the remaining regions copy all their items to each other.
    pub lost: BTreeSet<RegionId>,
}

/// The progress of replication from one partition to another region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionFeedStatus {
    /// The receiving region.
    pub region: RegionId,
    /// Whether the full copy of the partition's items to the region is complete. A region needs such a copy when it
    /// joins and after it has lagged too far behind.
    pub is_backfilled: bool,
    /// The last change record that the region has received.
    pub cursor: SequenceNumber,
    /// The partition's latest change record.
    pub last_change: SequenceNumber,
    /// Creation time of the oldest change record that the region has not received, in milliseconds since 1970.
    pub oldest_pending_ms: Option<u64>,
}

impl RegionFeedStatus {
    /// Returns whether the region has received all writes up to and including change record `up_to`.
    pub fn has(&self, up_to: SequenceNumber) -> bool {
        self.is_backfilled && self.cursor >= up_to
    }
}

impl_ask!(Replicate, Done);

//! Shards, the segments in which the Streams API exposes a partition's change log, and their parent-child relations.
//!
//! A [`Lineage`] guarantees that:
//! - a shard has at most one parent, which is listed before it;
//! - a parent is closed in the same step that opens its children, because stream readers fail on an open parent that
//!   has children;
//! - sequence numbers increase from parent to child.

mod ranges;

pub use ranges::ShardRange;

use crate::sequence::SequenceNumber;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// A shard ID, formatted as `shardId-<Unix time in milliseconds, 20 digits>-<8 hex digits>`. Stream readers parse the
/// creation time out of this string.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ShardId {
    /// Creation time of the shard, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Distinguishes shards that were created in the same millisecond.
    pub tail: u32,
}

/// The error returned when a string is not a valid shard ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the value is not a valid stream shard ID")]
pub struct ShardIdError;

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shardId-{:020}-{:08x}", self.created_ms, self.tail)
    }
}

impl FromStr for ShardId {
    type Err = ShardIdError;

    fn from_str(text: &str) -> Result<ShardId, ShardIdError> {
        let parsed = (|| {
            let (created, tail) = text.strip_prefix("shardId-")?.split_once('-')?;
            Some(ShardId { created_ms: created.parse().ok()?, tail: u32::from_str_radix(tail, 16).ok()? })
        })();
        // Accept only the canonical format. Stator never issues IDs with signs, uppercase digits or other lengths.
        parsed.filter(|id| id.to_string() == text).ok_or(ShardIdError)
    }
}

/// The position and time at which a shard was closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShardClose {
    /// Inclusive upper bound of the shard's sequence numbers. For an empty shard it is the starting number minus 1.
    pub ending: SequenceNumber,
    /// Time at which the shard was closed, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// A contiguous range of a partition's change log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shard {
    /// `ShardId` in the Streams API.
    pub id: ShardId,
    /// `ParentShardId` in the Streams API, or `None` for a root shard.
    pub parent: Option<ShardId>,
    /// Inclusive lower bound of the shard's sequence numbers. It is at least 1.
    pub starting: SequenceNumber,
    /// The position and time at which the shard was closed, or `None` while it is open.
    pub closed: Option<ShardClose>,
    /// After a merge, the parts that the Streams API [lists](Shard::listed) instead of this shard. Otherwise empty.
    pub ranges: Vec<ShardRange>,
}

impl Shard {
    /// Returns `EndingSequenceNumber` for the Streams API, or `None` while the shard is open. The result is never below
    /// the starting sequence number, even for an empty shard.
    pub fn ending_sequence_number(&self) -> Option<SequenceNumber> {
        self.closed.map(|closed| closed.ending.max(self.starting))
    }
}

/// Consecutive records of one shard that have moved from the change log to the archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamSegment {
    /// The shard of the records.
    pub shard: ShardId,
    /// The first record.
    pub first: SequenceNumber,
    /// The last record.
    pub last: SequenceNumber,
    /// Creation time of the last record, in milliseconds since the Unix epoch.
    pub last_created_ms: u64,
    /// The time in the names of the segment's files, before which they are not deleted.
    pub expires_ms: u64,
    /// The SHA-256 of the file that lists the segment's other files.
    pub index_sha256: [u8; 32],
    /// The size of that file in bytes.
    pub index_bytes: u64,
}

/// The shards of a stream that have not been dropped yet, ordered so that parents precede their children.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lineage {
    shards: Vec<Shard>,
    /// The oldest records of the shards, in order and without a gap. The change log has all others.
    segments: Vec<StreamSegment>,
}

/// The reason why opening or splitting a stream shard was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LineageError {
    /// The shard to split is not among the stream's shards.
    #[error("the shard to split is not one of the stream's shards")]
    Unknown,
    /// The shard to split is already closed.
    #[error("the stream shard cannot be split, because it is already closed")]
    Closed,
    /// A new shard has the ID of an existing shard.
    #[error("a shard with this ID already exists")]
    DuplicateId,
    /// The split would break the order of shard IDs or sequence numbers.
    #[error("a child shard's ID and sequence numbers must be greater than its parent's")]
    OutOfOrder,
}

impl Lineage {
    /// Returns the shards in creation order.
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// Returns the shard with this ID, or `None` if it is unknown or was dropped.
    pub fn get(&self, id: ShardId) -> Option<&Shard> {
        self.shards.iter().find(|shard| shard.id == id)
    }

    /// Returns the archived segments, oldest first.
    pub fn segments(&self) -> &[StreamSegment] {
        &self.segments
    }

    /// Records that the oldest records in the change log have moved to the archive. `segment` must start with the first
    /// of the [`local_shards`](Lineage::local_shards), and end within it.
    pub fn add_segment(&mut self, segment: StreamSegment) {
        self.segments.push(segment);
    }

    /// Returns the sequence number from which the stream's records are in the change log.
    pub fn first_local(&self) -> SequenceNumber {
        let starting = self.shards.first().map(|shard| shard.starting);
        self.segments.last().map(|segment| segment.last.next()).max(starting).unwrap_or_default()
    }

    /// Returns each shard that has records in the change log, with the first and the last of them. `last_change` is the
    /// end of the log.
    pub fn local_shards(
        &self,
        last_change: SequenceNumber,
    ) -> impl Iterator<Item = (&Shard, SequenceNumber, SequenceNumber)> {
        self.shards.iter().filter_map(move |shard| {
            let (first, last) =
                (shard.starting.max(self.first_local()), shard.closed.map_or(last_change, |closed| closed.ending));
            (first <= last).then_some((shard, first, last))
        })
    }

    /// Opens a shard without a parent.
    pub fn open(&mut self, id: ShardId, starting: SequenceNumber) -> Result<(), LineageError> {
        self.insert(Shard { id, parent: None, starting, closed: None, ranges: Vec::new() })
    }

    /// Adds the [child](Shard::child) of shards that are closed or belong to other partitions.
    pub fn open_child(&mut self, child: Shard) -> Result<(), LineageError> {
        self.insert(child)
    }

    /// Atomically closes the shard `parent` and opens its children.
    pub fn split(
        &mut self,
        parent: ShardId,
        closed: ShardClose,
        children: &[(ShardId, SequenceNumber)],
    ) -> Result<(), LineageError> {
        let closing = self.get(parent).ok_or(LineageError::Unknown)?;
        if closing.closed.is_some() {
            return Err(LineageError::Closed);
        }
        let in_order = |(id, starting): &(ShardId, SequenceNumber)| *id > parent && *starting > closed.ending;
        if closing.starting > closed.ending.next() || !children.iter().all(in_order) {
            return Err(LineageError::OutOfOrder);
        }
        let mut after = self.clone();
        for (id, starting) in children {
            after.insert(Shard {
                id: *id,
                parent: Some(parent),
                starting: *starting,
                closed: None,
                ranges: Vec::new(),
            })?;
        }
        for shard in after.shards.iter_mut().filter(|shard| shard.id == parent) {
            shard.closed = Some(closed);
        }
        *self = after;
        Ok(())
    }

    /// Drops the shards that were closed before `before_ms`, and returns whether any were dropped. A child is kept as
    /// long as its parent is, because readers must see parents disappear before their children.
    pub fn drop_closed_before(&mut self, before_ms: u64) -> bool {
        let listed = self.shards.len();
        // Parent shards precede their children in the list, so one iteration is enough: each parent is kept or dropped
        // before its children are examined.
        let mut kept: Vec<Shard> = Vec::with_capacity(listed);
        for shard in self.shards.drain(..) {
            let is_expired = shard.closed.is_some_and(|closed| closed.at_ms < before_ms);
            let parent_stays = shard.parent.is_some_and(|parent| kept.iter().any(|other| other.id == parent));
            if !is_expired || parent_stays {
                kept.push(shard);
            }
        }
        self.segments.retain(|segment| kept.iter().any(|shard| shard.id == segment.shard));
        self.shards = kept;
        self.shards.len() != listed
    }

    fn insert(&mut self, shard: Shard) -> Result<(), LineageError> {
        match self.shards.binary_search_by_key(&shard.id, |listed| listed.id) {
            Ok(_) => Err(LineageError::DuplicateId),
            Err(index) => {
                self.shards.insert(index, shard);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(created_ms: u64, tail: u32) -> ShardId {
        ShardId { created_ms, tail }
    }

    #[test]
    fn shard_id_uses_aws_format_and_rejects_other_formats() {
        let shard = id(1_541_626_099_285, 0xf35f_62ef);
        assert_eq!(shard.to_string(), "shardId-00000001541626099285-f35f62ef");
        assert_eq!(shard.to_string().parse(), Ok(shard));
        for text in
            ["", "shardId-1-2", "shardId-00000001541626099285-F35F62EF", "shardId-+0000001541626099285-f35f62ef"]
        {
            assert_eq!(text.parse::<ShardId>(), Err(ShardIdError), "{text}");
        }
        assert!((28..=65).contains(&id(u64::MAX, u32::MAX).to_string().len()));
    }

    fn closed(ending: u64, at_ms: u64) -> ShardClose {
        ShardClose { ending: SequenceNumber(ending), at_ms }
    }

    #[test]
    fn splitting_a_shard_closes_it_and_opens_child_shards_at_later_sequence_numbers() {
        let mut lineage = Lineage::default();
        lineage.open(id(1, 1), SequenceNumber(1)).unwrap();
        let children = [(id(5, 1), SequenceNumber(10)), (id(5, 2), SequenceNumber(10))];
        assert_eq!(lineage.split(id(9, 9), closed(9, 5), &children), Err(LineageError::Unknown));
        assert_eq!(lineage.split(id(1, 1), closed(10, 5), &children), Err(LineageError::OutOfOrder));
        let duplicates = [children[0], children[0]];
        assert_eq!(lineage.split(id(1, 1), closed(9, 5), &duplicates), Err(LineageError::DuplicateId));
        assert_eq!(lineage.shards().len(), 1, "a rejected split must not change the lineage");

        lineage.split(id(1, 1), closed(9, 5), &children).unwrap();
        assert_eq!(lineage.split(id(1, 1), closed(9, 5), &children), Err(LineageError::Closed));
        assert_eq!(lineage.get(id(1, 1)).unwrap().closed, Some(closed(9, 5)));
        assert_eq!(lineage.shards.iter().filter(|shard| shard.parent == Some(id(1, 1))).count(), 2);
        let order: Vec<ShardId> = lineage.shards().iter().map(|shard| shard.id).collect();
        assert_eq!(order, [id(1, 1), id(5, 1), id(5, 2)]);
    }

    #[test]
    fn empty_shard_reports_ending_equal_to_starting_sequence_number() {
        let mut lineage = Lineage::default();
        lineage.open(id(1, 1), SequenceNumber(4)).unwrap();
        assert_eq!(lineage.split(id(1, 1), closed(2, 5), &[]), Err(LineageError::OutOfOrder));
        lineage.split(id(1, 1), closed(3, 5), &[]).unwrap();
        assert_eq!(lineage.get(id(1, 1)).unwrap().ending_sequence_number(), Some(SequenceNumber(4)));
    }

    #[test]
    fn expired_child_shard_is_kept_until_its_parent_is_dropped() {
        let mut lineage = Lineage::default();
        lineage.open(id(1, 1), SequenceNumber(1)).unwrap();
        assert!(!lineage.drop_closed_before(u64::MAX), "an open shard must not be dropped");
        // The clock is set back between the two splits, so the child has an earlier closing time than its parent.
        lineage.split(id(1, 1), closed(9, 8), &[(id(5, 1), SequenceNumber(10))]).unwrap();
        lineage.split(id(5, 1), closed(12, 6), &[(id(6, 1), SequenceNumber(13))]).unwrap();
        assert!(!lineage.drop_closed_before(8), "an expired child must be kept while its parent has not expired");
        assert!(lineage.drop_closed_before(9));
        let left: Vec<ShardId> = lineage.shards().iter().map(|shard| shard.id).collect();
        assert_eq!(left, [id(6, 1)]);
    }
}

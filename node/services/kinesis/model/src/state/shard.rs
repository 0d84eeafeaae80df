//! Shards and their ranges of hash keys.

use crate::state::{SequenceNumber, record::is_digits};
use serde::{Deserialize, Serialize};

/// The [kind](stator_messages::EntityId::kind) of the entity that holds a shard's records.
pub const SHARD_KIND: u8 = 10;
/// The size at which a shard refuses new records.
pub const SHARD_BYTES_MAX: u64 = 16 << 30;
/// The entity of a shard is closed if the version of its settings is higher than this.
pub const OPEN_VERSION_MAX: u64 = u32::MAX as u64;

/// A shard. Its entity is [`Stream::entity`](crate::state::Stream::entity).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shard {
    /// The number in the shard's [id](Shard::id). It is higher than that of the parents, and is never reused.
    pub index: u32,
    /// `HashKeyRange`.
    pub range: HashRange,
    /// The indexes of `ParentShardId` and, after a merge, `AdjacentParentShardId`. They may have expired.
    pub parents: Vec<u32>,
    /// The time of the creation, in milliseconds since 1970.
    pub created_ms: u64,
    /// Whether the shard accepts records.
    pub state: ShardState,
}

/// The life cycle of a shard. Clients see both `Closing` and `Closed` as closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ShardState {
    /// The shard has no children.
    Open,
    /// The shard has children, but its entity may still accept records from nodes with an older catalog.
    Closing,
    /// The entity was closed before this time, in milliseconds since 1970. The shard expires one retention later.
    Closed(u64),
}

impl Shard {
    /// Returns the `ShardId`, such as `shardId-000000000003`.
    pub fn id(&self) -> String {
        shard_id(self.index)
    }

    /// Returns whether the shard has no children.
    pub fn is_open(&self) -> bool {
        self.state == ShardState::Open
    }

    /// Returns the time at which the shard became [closed](ShardState::Closed).
    pub fn closed_ms(&self) -> Option<u64> {
        match self.state {
            ShardState::Closed(closed_ms) => Some(closed_ms),
            ShardState::Open | ShardState::Closing => None,
        }
    }

    /// Returns the `StartingSequenceNumber`, which is below that of every record in the shard.
    pub fn starting_sequence_number(&self) -> SequenceNumber {
        SequenceNumber { shard: self.index, number: 0 }
    }

    /// Returns the `EndingSequenceNumber`, or `None` if the shard is open. It is above that of every record in the
    /// shard, and below the children's starting numbers. Its `number` is `u64::MAX`, so add to it with saturation.
    pub fn ending_sequence_number(&self) -> Option<SequenceNumber> {
        (!self.is_open()).then_some(SequenceNumber { shard: self.index, number: u64::MAX })
    }
}

/// Returns the `ShardId` of the shard with this index.
pub fn shard_id(index: u32) -> String {
    format!("shardId-{index:012}")
}

/// Returns the index in a `ShardId`, or `None` if no shard can have this id.
pub fn parse_shard_id(id: &str) -> Option<u32> {
    id.strip_prefix("shardId-").filter(|digits| digits.len() == 12 && is_digits(digits))?.parse().ok()
}

/// A range of hash keys. It is stored as 64-bit numbers, because `serde_json::Value` cannot hold larger ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "[[u64; 2]; 2]", into = "[[u64; 2]; 2]")]
pub struct HashRange {
    /// `StartingHashKey`.
    pub first: u128,
    /// `EndingHashKey`, which is part of the range.
    pub last: u128,
}

impl HashRange {
    /// Returns whether the range has this hash key.
    pub fn contains(self, hash_key: u128) -> bool {
        (self.first..=self.last).contains(&hash_key)
    }

    /// Returns whether the ranges have a hash key in common.
    pub fn overlaps(self, other: HashRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Divides all hash keys into `count` ranges of equal size. Range `i` starts at ⌊2^128 · i / count⌋, so the
    /// boundaries for a count are also boundaries for its multiples.
    pub(crate) fn uniform(count: u32) -> impl Iterator<Item = HashRange> {
        let count = u128::from(count);
        let start = move |i: u128| u128::MAX / count * i + (u128::MAX % count + 1) * i / count;
        let last = move |i: u128| if i + 1 == count { u128::MAX } else { start(i + 1) - 1 };
        (0..count).map(move |i| HashRange { first: start(i), last: last(i) })
    }
}

impl From<[[u64; 2]; 2]> for HashRange {
    fn from(words: [[u64; 2]; 2]) -> HashRange {
        let [first, last] = words.map(|[high, low]| u128::from(high) << 64 | u128::from(low));
        HashRange { first, last }
    }
}

impl From<HashRange> for [[u64; 2]; 2] {
    fn from(range: HashRange) -> [[u64; 2]; 2] {
        [range.first, range.last].map(|key| [(key >> 64) as u64, key as u64])
    }
}

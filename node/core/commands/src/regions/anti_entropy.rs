//! Commands for anti-entropy between regions (`docs/design/anti-entropy.md`): digests of key ranges, versions of single
//! items, and conditional repairs.

use crate::ask::impl_ask;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::anti_entropy::Resolution;
use stator_item::{
    Bounds, IndexNumber, Item, Key, KeyPart, KeyPosition, TableId, Timestamp, Value,
    key::{self, TOKEN_PREFIX_BYTES},
    row,
};
use stator_rows::items::TOMBSTONES;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Number of hash buckets per digest. Items are assigned to buckets by key, so a mismatch narrows down to a few keys.
pub const BUCKETS: usize = 64;
/// Byte offset in a row key of the part that is the same in all regions, after the table id and the index number.
const POSITION_AT: usize = TOKEN_PREFIX_BYTES - size_of::<u64>();

/// Maximum number of keys per command. A key takes at most 3 KB, so this many fit in one message to another region.
pub const KEYS_MAX: usize = 256;

/// A range of row keys, without their table id and index number. In this form the range is the same in all regions,
/// however they partition the table.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyRange {
    /// The inclusive start key. Empty means the start of the table.
    pub start: Bytes,
    /// The exclusive end key. `None` means the end of the table.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// Returns the position at which the range begins.
    pub fn first_position(&self) -> KeyPosition {
        KeyPosition::from_bytes(&self.start)
    }

    /// Moves the end of the range to `end`, if `end` is earlier than the current end.
    pub fn shorten(&mut self, end: Option<Bytes>) {
        self.end = self.end.take().into_iter().chain(end).min();
    }

    /// Returns the row keys that the range covers in the given index of `table`.
    pub fn bounds(&self, table: TableId, index: IndexNumber) -> Bounds {
        let prefix = [&table.0.to_be_bytes()[..], &index.0.to_be_bytes()].concat();
        let at = |position: &Bytes| [&prefix[..], &position[..]].concat();
        (at(&self.start), self.end.as_ref().map(at).or_else(|| key::prefix_end(&prefix)))
    }
}

/// Computes the digest of a key range, stopping early at the end of the partition or at the byte limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadDigest {
    /// The range to read. It must start within this partition.
    pub range: KeyRange,
    /// The cutoff time for the digest, in milliseconds since 1970. Items with a version at or after it are excluded.
    pub watermark_ms: u64,
    /// Limit on the bytes of rows to read. At least one row is always read.
    pub bytes_max: u64,
    /// The information to include in the digest.
    pub detail: Detail,
}

/// Selects the information that a digest contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Detail {
    /// Only the hash sum of each bucket.
    Sums,
    /// The sum of the item hashes in each bucket, plus a list of tombstones. These tombstones can be dropped once
    /// anti-entropy finds that their key range is equal in all regions. The list has its own size budget, equal to the
    /// read's byte limit.
    SumsAndTombstones,
    /// The keys and item hashes in the buckets selected by this bit mask.
    Keys(u64),
}

/// A summary of the items in a key range, for comparison between regions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Digest {
    /// The exclusive end of the range that was read. `None` means the end of the table.
    pub end: Option<Bytes>,
    /// The wrapping sum of the item hashes in each bucket. Sums of adjacent ranges add up. Empty with `Detail::Keys`.
    pub sums: Vec<u64>,
    /// The keys in the requested buckets, with their item hashes. Only filled with `Detail::Keys`.
    pub keys: Vec<(Key, u64)>,
    /// Tombstones that can be dropped once their range is found equal in all regions. Only filled with
    /// `Detail::SumsAndTombstones`.
    pub tombstones: Vec<Tombstone>,
    /// Number of items that the digest includes, because their version is below its cutoff time (`watermark_ms`).
    pub compared: u64,
    /// Number of items that were skipped because their version is at or above the digest's cutoff time
    /// (`watermark_ms`).
    pub too_new: u64,
    /// Bytes of rows read, including a fixed overhead per row.
    pub bytes_read: u64,
}

/// A tombstone that was found while reading a digest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tombstone {
    /// The key of the tombstone's row.
    pub row_key: Bytes,
    /// The version of the delete, exactly as it is stored in the row.
    pub version: Timestamp,
}

impl Digest {
    /// Extends this digest with the digest of the next adjacent range.
    pub fn append(&mut self, next: Digest) {
        self.sums.resize(next.sums.len(), 0);
        self.sums.iter_mut().zip(next.sums).for_each(|(sum, more)| *sum = sum.wrapping_add(more));
        self.keys.extend(next.keys);
        self.tombstones.extend(next.tombstones);
        self.compared += next.compared;
        self.too_new += next.too_new;
        self.bytes_read += next.bytes_read;
        self.end = next.end;
    }

    /// Returns the digest's tombstones, except those of the items in `keys`.
    pub fn tombstones_except(&self, table: TableId, keys: &[Key]) -> Vec<Tombstone> {
        let kept: BTreeSet<Vec<u8>> = keys.iter().map(|key| key::row_key(table, TOMBSTONES, key)).collect();
        self.tombstones.iter().filter(|tombstone| !kept.contains(&tombstone.row_key[..])).cloned().collect()
    }

    /// Returns a bit mask of the buckets whose sums differ, for use with [`Detail::Keys`].
    pub fn differing_buckets(&self, other: &Digest) -> u64 {
        (0..BUCKETS).filter(|at| self.sums.get(*at) != other.sums.get(*at)).map(|at| 1_u64 << at).sum()
    }
}

impl_ask!(ReadDigest, Digest(Box<Digest>));

/// Returns a row key without its table id and index number, which differ between regions and kinds of row.
pub fn position(row_key: &[u8]) -> &[u8] {
    row_key.get(POSITION_AT..).unwrap_or_default()
}

/// Hashes a row key without its table id and index number (see [`position`]). The hash selects the row's bucket in a
/// digest.
pub fn key_hash(row_key: &[u8]) -> u64 {
    xxh3_64(position(row_key))
}

/// Hashes an item's key, version and content. A bucket of a digest is the sum of these hashes.
pub fn item_hash(key_hash: u64, version: Timestamp, encoded_item: &[u8]) -> u64 {
    xxh3_64_with_seed(encoded_item, xxh3_64_with_seed(&version.to_bytes(), key_hash))
}

/// Returns the hash of a sample item, as a fingerprint of how this build encodes keys and hashes keys and items. Builds
/// with different fingerprints must refuse to compare digests, because every range would mismatch.
pub fn digest_scheme() -> u64 {
    let key =
        Key { hash: KeyPart::String("sample".to_owned()), range: Some(KeyPart::Binary(Bytes::from_static(b"1"))) };
    let item: Item = [("sample".to_owned(), Value::String("sample".to_owned()))].into_iter().collect();
    let key_hash = key_hash(&key::row_key(TableId(0), IndexNumber::ITEMS, &key));
    item_hash(key_hash, Timestamp { wall_ms: 1, counter: 2, node: BUCKETS as u32 }, &row::item_encoding(&item))
}

/// Raises the lower bound for new item versions (the floor) to the current time and returns it, in milliseconds
/// since 1970. Anti-entropy compares only versions below the floor. Without this command, it would never compare the
/// last writes of an idle partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdvanceVersionFloor;

/// Repairs up to [`KEYS_MAX`] items that differ between regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Repair {
    /// The repairs, one per item.
    pub items: Vec<ItemRepair>,
}

/// The repair of a single item.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemRepair {
    /// The item's primary key.
    pub key: Key,
    /// The item's version when anti-entropy compared the regions. [`RepairAction::Resolve`] applies only if the item or
    /// its tombstone still has this version.
    pub expected: Timestamp,
    /// The change to make to the item.
    pub action: RepairAction,
}

/// The change that a repair makes to an item.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RepairAction {
    /// Replaces the item with a greater version from another region. `item` is the encoded item, or `None` for a
    /// tombstone.
    Replace {
        /// The version of the new item or tombstone.
        version: Timestamp,
        /// The encoded item, or `None` for a tombstone.
        item: Option<Bytes>,
    },
    /// Rewrites or deletes the item with a new version, so that replication propagates it to all regions.
    Resolve(Resolution),
}

/// The reply to a [`Repair`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RepairReply {
    /// The positions in the request of the items that must be retried. An item is skipped if a transaction has locked
    /// it, or if the Raft entry is full.
    pub busy: Vec<u32>,
}

/// Drops up to [`KEYS_MAX`] tombstones from a range that anti-entropy found equal in all regions, and returns the
/// number dropped. A tombstone is kept while an older write may still arrive or another region lacks the tombstone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DropVerifiedTombstones {
    /// The tombstones to drop. Each is dropped only if its version is unchanged. Without any, the partition records
    /// that it may lack all unneeded ones, as it does if other regions dropped them before its replica was created.
    pub tombstones: Vec<Tombstone>,
    /// The version of the table's list of replicas when the range was compared. Nothing is dropped if the partition has
    /// a newer list, because the last writes of a region that has left since may still be on their way.
    pub replicas_version: u64,
}

impl_ask!(AdvanceVersionFloor, Floor(u64));
impl_ask!(Repair, Repaired(RepairReply));
impl_ask!(DropVerifiedTombstones, TombstonesDropped(u64));

/// Reads the version of each key's item or tombstone. The result is `None` for a key that has neither.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadVersions {
    /// The primary keys to look up, at most [`KEYS_MAX`].
    pub keys: Vec<Key>,
    /// Byte budget for the reply: encoded items are included as long as they fit in it.
    pub item_bytes_max: u64,
}

/// The stored version of an item or of its tombstone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredVersion {
    /// The version, in the form that is identical in all regions.
    pub version: Timestamp,
    /// The item's content, or `None` for a tombstone.
    pub content: Option<Content>,
}

/// The content of one version of an item.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Content {
    /// Hash of the item's key, version and attributes.
    pub hash: u64,
    /// Length of the encoded item, in bytes.
    pub bytes: u64,
    /// The encoded item, if it fitted in the reply.
    pub item: Option<Bytes>,
}

impl_ask!(ReadVersions, Versions(Vec<Option<StoredVersion>>));

/// The result of comparing one key. Regions are given by their indexes in the list that was compared.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// No repair is needed: all regions have the same item, or none has one, or a write that is too recent to compare
    /// will replace the item in all of them.
    Equal,
    /// The region `source` has the greatest version of the item, which may be a tombstone, and the `stale` regions need
    /// that version.
    Repair {
        /// The index of the region with the greatest version, in the list of compared versions.
        source: usize,
        /// The indexes of the regions with an older version.
        stale: Vec<usize>,
    },
    /// The regions in `holders` have the item's greatest version, but it cannot be copied to the others safely. Either
    /// they store different contents under that version, or another region has neither item nor tombstone: that region
    /// may have missed the write, or the `holders` may have missed a delete.
    Undecided {
        /// The indexes of the regions with the greatest version.
        holders: Vec<usize>,
        /// Whether the regions that have the greatest version disagree about the item's contents.
        contents_differ: bool,
    },
}

impl Verdict {
    /// Compares the stored versions of one key in all regions.
    pub fn of(stored: &[Option<StoredVersion>], watermark_ms: u64) -> Verdict {
        let present = || stored.iter().enumerate().filter_map(|(region, one)| Some((region, one.as_ref()?)));
        let Some((source, newest)) = present().max_by_key(|(_, one)| one.version) else { return Verdict::Equal };
        if newest.version.wall_ms >= watermark_ms {
            return Verdict::Equal;
        }
        let hash = |one: &StoredVersion| one.content.as_ref().map(|content| content.hash);
        let is_newest = |(_, one): &(usize, &StoredVersion)| one.version == newest.version;
        let contents_differ = present().filter(is_newest).any(|(_, one)| hash(one) != hash(newest));
        if contents_differ || newest.content.is_some() && stored.iter().any(Option::is_none) {
            let holders = present().filter(is_newest).filter(|(_, one)| one.content.is_some());
            return Verdict::Undecided { holders: holders.map(|(region, _)| region).collect(), contents_differ };
        }
        // A region with an older tombstone is not stale, because the item is deleted either way.
        let stale: Vec<usize> = present().filter(|(_, one)| hash(one) != hash(newest)).map(|(at, _)| at).collect();
        if stale.is_empty() { Verdict::Equal } else { Verdict::Repair { source, stale } }
    }
}

/// Returns the id by which the operator refers to an item that anti-entropy cannot repair automatically. The id is the
/// same in all regions, and changes when the item is written again.
pub fn undecided_id(key: &Key, version: Timestamp) -> u64 {
    item_hash(key_hash(&key::row_key(TableId(0), IndexNumber::ITEMS, key)), version, &[])
}

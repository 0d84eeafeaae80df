//! Digests of the items in a range of keys.
//!
//! A digest covers live items below the watermark: key, version and attributes. It leaves out tombstones, because
//! regions drop them at different times, and because two regions that expire the same item give it different versions.

use super::not_replicated;
use crate::{
    command::{Answer, Read, impl_ask},
    items::key_of_row,
    regions::{tombstones, version_of},
    reply::{Refusal, Reply},
    rows::{Direction, FamilyKind, ReadError, ReadRows, TOMBSTONES, visit_until},
    state::ReadState,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::{
    Bounds, IndexNumber, Item, Key, KeyPart, RegionId, TableId, Timestamp, Token, Value,
    key::{self, TOKEN_PREFIX_BYTES},
    row,
};
use std::{collections::BTreeSet, ops::ControlFlow};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Number of hash buckets per digest. Items are assigned to buckets by key, so a mismatch narrows down to a few keys.
pub const BUCKETS: usize = 64;
/// Bytes added to each row's size, so that a byte limit also bounds the number of rows.
const ROW_OVERHEAD_BYTES: u64 = 64;
/// Byte offset in a row key of the part that is the same in all regions, after the table id and the index number.
const POSITION_AT: usize = TOKEN_PREFIX_BYTES - size_of::<u64>();

/// A range of positions. A position is a row key without table and index number, so it is the same in all regions,
/// however they partition the table.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyRange {
    /// The inclusive start key. Empty means the start of the table.
    pub start: Bytes,
    /// The exclusive end key. `None` means the end of the table.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// The token at which the range begins.
    pub fn first_token(&self) -> Token {
        let mut token = [0; 8];
        token.iter_mut().zip(&self.start).for_each(|(to, from)| *to = *from);
        Token(u64::from_be_bytes(token))
    }

    /// Moves the end of the range to `end`, if `end` is earlier than the current end.
    pub fn shorten(&mut self, end: Option<Bytes>) {
        self.end = self.end.take().into_iter().chain(end).min();
    }

    fn bounds(&self, table: TableId, index: IndexNumber) -> Bounds {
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
    /// Items with a version at or after this time are excluded, in milliseconds since 1970.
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
    /// The bucket sums, plus the tombstones that can be dropped once an anti-entropy pass verifies them. The byte limit
    /// applies to the tombstones separately.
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
    /// Tombstones that are waiting for verification. Only filled with `Detail::SumsAndTombstones`.
    pub tombstones: Vec<Tombstone>,
    /// Number of items whose version is below the watermark.
    pub compared: u64,
    /// Number of items that were skipped because their version is at or above the watermark.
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

impl Read for ReadDigest {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        if let Err(refusal) = state.table() {
            return Ok(Err(refusal));
        }
        let Some(own) = state.parts.regions.region() else { return Ok(Err(not_replicated())) };
        let (tokens, mut range) = (state.progress.tokens, self.range.clone());
        if !tokens.contains(range.first_token()) {
            return Ok(Err(Refusal::StaleEpoch { current: state.progress.epoch }));
        }
        if range.end.as_ref().is_some_and(|end| *end <= range.start) {
            return Ok(Err(Refusal::Invalid("the range of a digest is empty".to_owned())));
        }
        range.shorten(tokens.last.0.checked_add(1).map(|next| Bytes::copy_from_slice(&next.to_be_bytes())));
        let mut digest = Digest::default();
        if self.detail == Detail::SumsAndTombstones {
            self.read_tombstones(state, rows, &mut range, &mut digest)?;
        }
        self.read_items((state, own), rows, &mut range, &mut digest)?;
        if let Some(end) = &range.end {
            digest.tombstones.retain(|tombstone| *position(&tombstone.row_key) < end[..]);
        }
        digest.end = range.end;
        Ok(Ok(Reply::Digest(Box::new(digest))))
    }
}

impl ReadDigest {
    fn read_tombstones(
        &self,
        state: &ReadState,
        rows: &dyn ReadRows,
        range: &mut KeyRange,
        digest: &mut Digest,
    ) -> Result<(), ReadError> {
        let below_ms = self.watermark_ms.min(state.parts.regions.needed_from_ms(state.progress.tokens));
        digest.bytes_read += self.scan(rows, (state.progress.table, TOMBSTONES), range, |row_key, stored| {
            let version = tombstones::version(stored)?;
            if version.wall_ms < below_ms {
                digest.tombstones.push(Tombstone { row_key: Bytes::copy_from_slice(row_key), version });
            }
            Ok(())
        })?;
        Ok(())
    }

    fn read_items(
        &self,
        (state, own): (&ReadState, RegionId),
        rows: &dyn ReadRows,
        range: &mut KeyRange,
        digest: &mut Digest,
    ) -> Result<(), ReadError> {
        if !matches!(self.detail, Detail::Keys(_)) {
            digest.sums = vec![0; BUCKETS];
        }
        digest.bytes_read +=
            self.scan(rows, (state.progress.table, IndexNumber::ITEMS), range, |row_key, stored| {
                let row = row::split_row(stored)?;
                if row.header.written.wall_ms >= self.watermark_ms {
                    digest.too_new += 1;
                    return Ok(());
                }
                digest.compared += 1;
                let key_hash = key_hash(row_key);
                let bucket = key_hash as usize % BUCKETS;
                let hash = || item_hash(key_hash, version_of(own, row.header.written), row.encoded_item);
                match self.detail {
                    Detail::Keys(buckets) if buckets >> bucket & 1 == 0 => {}
                    Detail::Keys(_) => {
                        let key = state.description.as_deref().and_then(|table| key_of_row(table, row_key));
                        digest
                            .keys
                            .push((key.ok_or_else(|| ReadError::damaged("row key", "not a valid item key"))?, hash()));
                    }
                    Detail::Sums | Detail::SumsAndTombstones => {
                        digest.sums[bucket] = digest.sums[bucket].wrapping_add(hash());
                    }
                }
                Ok(())
            })?;
        Ok(())
    }

    /// Visits rows up to the byte limit, truncates `range` at the first unvisited row, and returns the bytes read.
    fn scan(
        &self,
        rows: &dyn ReadRows,
        (table, index): (TableId, IndexNumber),
        range: &mut KeyRange,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), ReadError>,
    ) -> Result<u64, ReadError> {
        let mut bytes = 0;
        visit_until(rows, FamilyKind::Items, &range.bounds(table, index), Direction::Forward, |row_key, stored| {
            if bytes >= self.bytes_max.max(1) {
                range.end = Some(Bytes::copy_from_slice(position(row_key)));
                return Ok(ControlFlow::Break(()));
            }
            bytes += (row_key.len() + stored.len()) as u64 + ROW_OVERHEAD_BYTES;
            visit(row_key, stored).map(|()| ControlFlow::Continue(()))
        })?;
        Ok(bytes)
    }
}

fn position(row_key: &[u8]) -> &[u8] {
    row_key.get(POSITION_AT..).unwrap_or_default()
}

pub(super) fn key_hash(row_key: &[u8]) -> u64 {
    xxh3_64(position(row_key))
}

pub(super) fn item_hash(key_hash: u64, version: Timestamp, encoded_item: &[u8]) -> u64 {
    xxh3_64_with_seed(encoded_item, xxh3_64_with_seed(&version.to_bytes(), key_hash))
}

/// Returns the hash of a sample item, which identifies this build's token function, key encoding and hash function.
/// Builds with different values must refuse to compare digests, because every range would mismatch.
pub fn digest_scheme() -> u64 {
    let key =
        Key { hash: KeyPart::String("sample".to_owned()), range: Some(KeyPart::Binary(Bytes::from_static(b"1"))) };
    let item: Item = [("sample".to_owned(), Value::String("sample".to_owned()))].into_iter().collect();
    let key_hash = key_hash(&key::row_key(TableId(0), IndexNumber::ITEMS, &key));
    item_hash(key_hash, Timestamp { wall_ms: 1, counter: 2, node: BUCKETS as u32 }, &row::item_encoding(&item))
}

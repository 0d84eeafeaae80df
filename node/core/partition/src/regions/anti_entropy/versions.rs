//! Reads the stored versions of single items, and decides whether they differ between regions.

use super::{
    digest::{item_hash, key_hash},
    not_replicated,
};
use crate::{
    command::{Answer, Read, impl_ask},
    items::item_row_key,
    regions::{tombstones, version_of},
    reply::{Refusal, Reply},
    rows::ReadRows,
    state::ReadState,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::{IndexNumber, Key, TableId, Timestamp, key, row};

/// Maximum number of keys per command. A key takes at most 3 KB, so this many fit in one message to another region.
pub const KEYS_MAX: usize = 256;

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

impl Read for ReadVersions {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let table = match state.table_with(&self.keys) {
            Ok(table) => table,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let Some(own) = state.parts.regions.region() else { return Ok(Err(not_replicated())) };
        if self.keys.len() > KEYS_MAX {
            return Ok(Err(Refusal::Invalid(format!("a command may read the versions of at most {KEYS_MAX} keys"))));
        }
        let (mut versions, mut bytes_left) = (Vec::new(), self.item_bytes_max);
        for key in &self.keys {
            let row_key = item_row_key(table, key);
            let Some(stored) = rows.get(&row_key)? else {
                let tombstone = rows.get(&tombstones::row_key(&row_key))?;
                let version = tombstone.map(|stored| tombstones::version(&stored)).transpose()?;
                versions
                    .push(version.map(|version| StoredVersion { version: version_of(own, version), content: None }));
                continue;
            };
            let row = row::split_row(&stored)?;
            let (version, bytes) = (version_of(own, row.header.written), row.encoded_item.len() as u64);
            let item = (bytes <= bytes_left).then(|| stored.slice_ref(row.encoded_item));
            bytes_left -= if item.is_some() { bytes } else { 0 };
            let hash = item_hash(key_hash(&row_key), version, row.encoded_item);
            versions.push(Some(StoredVersion { version, content: Some(Content { hash, bytes, item }) }));
        }
        Ok(Ok(Reply::Versions(versions)))
    }
}

/// The result of comparing one key. Regions are given by their indexes in the list that was compared.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// All regions have the same item, or none has one, or a write above the watermark will replace them all.
    Equal,
    /// `source` has the greatest version, which may be a tombstone, and the `stale` regions need it.
    Repair { source: usize, stale: Vec<usize> },
    /// The `holders` have the greatest version, but it cannot be propagated safely. Either the contents stored under
    /// that version differ, or another region has neither item nor tombstone: that region may have missed the write, or
    /// the holders may have missed a delete.
    Undecided { holders: Vec<usize>, contents_differ: bool },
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

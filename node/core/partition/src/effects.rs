//! The changes (effects) that the leader computes for each command, and the Raft entry in which it replicates them.

#[cfg(test)]
mod tests;

use crate::parts::PartChange;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;
use stator_changelog::{ChangeRecord, delta};
use stator_commands::{CommandId, EntryNumber};
use stator_format::first_version;
use stator_item::{IndexNumber, Timestamp, row::ROW_HEADER_BYTES};
use stator_rows::RowWrite;

/// A change to the item and byte counters of a table or index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CountChange {
    /// The local index whose counters change, or `IndexNumber::ITEMS` for the partition's own items.
    pub index: IndexNumber,
    /// Change in the number of items.
    pub items: i64,
    /// Change in the total item size, in bytes.
    pub bytes: i64,
}

/// All changes that one command makes to a partition.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Effects {
    /// Rows to put or delete.
    pub rows: Vec<RowWrite>,
    /// Changes to the item and byte counters.
    pub counts: Vec<CountChange>,
    /// The record to append to the change log, if the log has a consumer such as a stream or global index.
    pub change: Option<ChangeRecord>,
    /// As in [`ItemEffects`].
    pub has_deltas: bool,
    /// The command's id and reply, stored so that a retry has no second effect.
    pub dedup_record: Option<DedupRecord>,
    /// A change to the partition as a whole.
    pub state: Option<StateChange>,
    /// Changes to the state of the partition's subsystems, such as transactions and streams.
    pub parts: Vec<PartChange>,
    /// The changes to each item of a multi-item command, such as a transaction. They are applied in order, before the
    /// other fields.
    pub items: Vec<ItemEffects>,
}

/// The changes that a multi-item command, such as a transaction, makes to one item.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ItemEffects {
    /// Rows to put or delete.
    pub rows: Vec<RowWrite>,
    /// Changes to the item and byte counters.
    pub counts: Vec<CountChange>,
    /// The record to append to the change log, if the log has a consumer such as a stream or global index.
    pub change: Option<ChangeRecord>,
    /// Whether the images in `change` are [deltas](delta) from the value of the first row, as they are in a Raft entry.
    pub has_deltas: bool,
    /// Whether the first row writes an item that a transaction has prepared. The Raft entry then carries only the row's
    /// header, because every replica already stores the item in the transaction's intent.
    pub is_prepared: bool,
}

impl From<Effects> for ItemEffects {
    fn from(Effects { rows, counts, change, has_deltas, dedup_record, state, parts, items }: Effects) -> ItemEffects {
        debug_assert!(
            dedup_record.is_none() && state.is_none(),
            "an item's effects must not include command-level changes"
        );
        debug_assert!(parts.is_empty() && items.is_empty(), "an item's effects must not include command-level changes");
        ItemEffects { rows, counts, change, has_deltas, is_prepared: false }
    }
}

impl ItemEffects {
    /// Returns the approximate size of these changes in bytes, in memory and in a Raft entry.
    pub fn bytes(&self) -> usize {
        EFFECTS_HEADER_BYTES + written_bytes(&self.rows, self.change.as_ref())
    }

    fn remove_copies(&mut self) {
        self.has_deltas = encode_deltas(&self.rows, &mut self.change);
        if self.is_prepared
            && let Some(row) = self.rows.first_mut().and_then(|row| row.value.as_mut())
        {
            row.truncate(ROW_HEADER_BYTES);
        }
    }

    /// Reverses [`Effects::remove_copies`], given a function that returns the prepared item for a row key.
    pub(crate) fn restore_copies<'a>(&mut self, prepared_item: impl FnOnce(&[u8]) -> &'a [u8]) {
        let Some(RowWrite { key, value: Some(row) }) = self.rows.first_mut() else { return };
        if self.is_prepared {
            *row = [&row[..], prepared_item(key)].concat().into();
        }
        for image in images(&mut self.change).filter(|_| self.has_deltas) {
            *image = delta::decode(row, image).expect("the leader has encoded the delta from this row").into();
        }
    }
}

fn images(change: &mut Option<ChangeRecord>) -> impl Iterator<Item = &mut Bytes> {
    change.iter_mut().flat_map(|change| [&mut change.old_image, &mut change.new_image]).flatten()
}

/// Replaces the images with their deltas from the first row. Returns `false` if there is no such row or no image.
fn encode_deltas(rows: &[RowWrite], change: &mut Option<ChangeRecord>) -> bool {
    let Some(RowWrite { value: Some(row), .. }) = rows.first() else { return false };
    for image in images(change) {
        let mut encoded = Vec::new();
        delta::encode(row, image, &mut encoded);
        *image = encoded.into();
    }
    change.is_some()
}

fn length(bytes: &Option<Bytes>) -> usize {
    bytes.as_ref().map_or(0, Bytes::len)
}

fn written_bytes(rows: &[RowWrite], change: Option<&ChangeRecord>) -> usize {
    let rows: usize = rows.iter().map(|row| row.key.len() + length(&row.value)).sum();
    rows + change.map_or(0, |change| length(&change.old_image) + length(&change.new_image))
}

impl Effects {
    /// Removes the copies of each item that a replica can derive: those in the change record, and the row's own if a
    /// transaction's intent already stores it.
    pub(crate) fn remove_copies(&mut self) {
        self.has_deltas = encode_deltas(&self.rows, &mut self.change);
        self.items.iter_mut().for_each(ItemEffects::remove_copies);
    }

    /// Returns the approximate size of these changes in bytes, in memory and in a Raft entry.
    pub fn bytes(&self) -> usize {
        let written = written_bytes(&self.rows, self.change.as_ref());
        let outcome_bytes = self.dedup_record.as_ref().map_or(0, |dedup_record| dedup_record.outcome.len());
        let parts: usize = self.parts.iter().map(PartChange::bytes).sum();
        let items: usize = self.items.iter().map(ItemEffects::bytes).sum();
        EFFECTS_HEADER_BYTES + written + outcome_bytes + parts + items
    }
}

/// Estimated size in bytes of an `Effects` value without its rows and items: ids, timestamps, counters and lengths.
const EFFECTS_HEADER_BYTES: usize = 256;

/// The id and outcome of an executed command, stored to deduplicate retries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DedupRecord {
    /// The command's id, which is the same in every attempt.
    pub id: CommandId,
    /// The command's start timestamp. This record may be dropped once commands that old are rejected.
    pub start_ts: Timestamp,
    /// The command's reply or refusal, [encoded](stator_commands::codec::encode_outcome()).
    pub outcome: Bytes,
}

/// A change to the partition as a whole.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum StateChange {
    /// Installs a newer table description.
    Describe(#[serde(with = "stator_format::versioned")] Box<TableDescription>),
    /// Closes the partition, because its table is deleted.
    Close,
    /// Advances the low-water mark: commands that started before it are rejected. In milliseconds since the Unix epoch.
    AdvanceLowWaterMark {
        /// The new low-water mark: commands that started before this time are rejected.
        start_ms: u64,
    },
    /// Deletes the change records in the middle of the log that no consumer needs.
    TrimGaps,
    /// A step of a split or merge. It is alone in its entry.
    Resize(Box<stator_commands::resize::Resize>),
    /// Adds these wrapping differences to the estimated counts, which makes them exact.
    CorrectCounts(Vec<stator_commands::items::IndexCount>),
}

/// One Raft entry, with the changes of all commands that were waiting when it was built.
///
/// The entry is skipped unless its log term is `term` and the last entry that was not skipped is `after`. This is
/// needed because Raft can reject one proposal and accept the next within a term, and changes that were computed on top
/// of the rejected one must be discarded.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The Raft term in which the leader evaluated the entry.
    pub term: u64,
    /// This entry's number. Always greater than `after`.
    pub number: EntryNumber,
    /// The preceding entry. This entry's changes were computed from the state after it.
    pub after: EntryNumber,
    /// The time at which the leader computed the entry's changes. A partition's timestamps always increase.
    pub timestamp: Timestamp,
    /// The changes of each command, in the order in which the leader evaluated the commands.
    pub effects: Vec<Effects>,
}

first_version!(11, Entry => "log entry");

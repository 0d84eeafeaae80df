//! What commands change, fully evaluated, and the entry in which the leader replicates it.

use crate::{command::CommandId, parts::PartChange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;
use stator_changelog::ChangeRecord;
use stator_format::first_version;
use stator_item::{IndexNumber, Timestamp, row::ROW_HEADER_BYTES};

/// A row of the family `Items` that is put or, without a value, deleted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowWrite {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// How counters change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CountChange {
    pub index: IndexNumber,
    pub items: i64,
    pub bytes: i64,
}

/// What one command changes.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Effects {
    pub rows: Vec<RowWrite>,
    pub counts: Vec<CountChange>,
    pub change: Option<ChangeRecord>,
    /// The command and its reply, kept so that a repeat has no second effect.
    pub remembered: Option<Remembered>,
    pub state: Option<StateChange>,
    /// Of what features remember.
    pub parts: Vec<PartChange>,
    /// The effects of each item of a transaction: applied one after the other, before these.
    pub items: Vec<ItemEffects>,
}

/// What a transaction changes of one item.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ItemEffects {
    pub rows: Vec<RowWrite>,
    pub counts: Vec<CountChange>,
    pub change: Option<ChangeRecord>,
    /// The first row is that of an intent's item. In an entry it is only a header: every replica has the item, in the intent.
    pub is_prepared: bool,
}

impl From<Effects> for ItemEffects {
    fn from(Effects { rows, counts, change, remembered, state, parts, items }: Effects) -> ItemEffects {
        debug_assert!(remembered.is_none() && state.is_none(), "these are a command's, not an item's");
        debug_assert!(parts.is_empty() && items.is_empty(), "these are a command's, not an item's");
        ItemEffects { rows, counts, change, is_prepared: false }
    }
}

impl ItemEffects {
    /// About how many bytes the effects take, in memory and in a log entry.
    pub fn bytes(&self) -> usize {
        EFFECTS_HEADER_BYTES + written_bytes(&self.rows, self.change.as_ref())
    }

    /// Leaves out what stands in an intent.
    fn shorten(&mut self) {
        if self.is_prepared
            && let Some(row) = self.rows.first_mut().and_then(|row| row.value.as_mut())
        {
            row.truncate(ROW_HEADER_BYTES);
        }
    }
}

fn length(bytes: &Option<Bytes>) -> usize {
    bytes.as_ref().map_or(0, Bytes::len)
}

fn written_bytes(rows: &[RowWrite], change: Option<&ChangeRecord>) -> usize {
    let rows: usize = rows.iter().map(|row| row.key.len() + length(&row.value)).sum();
    rows + change.map_or(0, |change| length(&change.old_image) + length(&change.new_image))
}

impl Effects {
    /// Leaves out what every replica has.
    pub(crate) fn shorten(&mut self) {
        self.items.iter_mut().for_each(ItemEffects::shorten);
    }

    /// About how many bytes the effects take, in memory and in a log entry.
    pub fn bytes(&self) -> usize {
        let written = written_bytes(&self.rows, self.change.as_ref());
        let shown = self.remembered.as_ref().map_or(0, |remembered| remembered.outcome.len());
        let parts: usize = self.parts.iter().map(PartChange::bytes).sum();
        let items: usize = self.items.iter().map(ItemEffects::bytes).sum();
        EFFECTS_HEADER_BYTES + written + shown + parts + items
    }
}

/// What the effects of a command take beside the bytes of rows and items: ids, timestamps, counters, lengths.
const EFFECTS_HEADER_BYTES: usize = 256;

/// A command that had its effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remembered {
    pub id: CommandId,
    pub birth: Timestamp,
    /// What it was answered, [encoded](crate::codec::encode_outcome()).
    pub outcome: Bytes,
}

/// Changes of the partition as a whole.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum StateChange {
    Describe(#[serde(with = "stator_format::versioned")] Box<TableDescription>),
    Close,
    RaiseMark { birth_ms: u64 },
    TrimGaps,
}

/// Names an entry among those of its partition: from 1 on, rising. Numbers are never used twice within a term: an entry whose
/// proposal was given up may still be committed, and nothing evaluated on its successor of the same number may follow it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct EntryNumber(pub u64);

/// One Raft entry: everything that waited when it was packed.
///
/// It has no effect unless the log's term is `term` and the last entry that had effect is `after`: within a term one
/// proposal can be refused and the next accepted, and what was evaluated on the refused one must become nothing.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Term in which the leader evaluated it.
    pub term: u64,
    /// Above `after`.
    pub number: EntryNumber,
    /// The entry on top of which it was evaluated.
    pub after: EntryNumber,
    /// Timestamp of the evaluation; the partition's timestamps only rise.
    pub timestamp: Timestamp,
    pub effects: Vec<Effects>,
}

first_version!(10, Entry => "log entry");

#[cfg(test)]
mod tests;

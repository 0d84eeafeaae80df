//! What was written in other regions comes into this one.

use super::{ItemVersion, tombstones, version_of};
use crate::{
    command::{Write, answered},
    effects::{Effects, RowWrite},
    evaluate::{Outcome, Reading, Turn},
    items::{
        WriteOptions,
        image::Image,
        item_row_key,
        write::{self, Images, Target, WriteError},
        written_rows,
    },
    pack::{COMMAND_BYTES_MAX, WRITE_BYTES_MAX},
    reply::{Refusal, Reply},
    rows::ReadError,
};
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;
use stator_item::Timestamp;
use stator_mutants::{Mutant, is};

/// Most items of one command, and their bytes: others wait for it. One item may always come, however large.
pub const MERGE_ITEMS_MAX: usize = 256;
pub const MERGE_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(MERGE_BYTES_MAX + WRITE_BYTES_MAX <= COMMAND_BYTES_MAX, "a merge must fit an entry");

/// Items as another region knows them. Nothing that they say is checked again, as it was accepted there.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Merge {
    pub items: Vec<ItemVersion>,
}

/// What became of them; the numbers are their places in the command.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Merged {
    /// A transaction is under way on them: they are to come again.
    pub busy: Vec<u32>,
    pub conflicts: Vec<Conflict>,
}

/// Two regions have written an item without knowing of each other's write, and the one that came is lost. If the answer to a message was lost,
/// so that it comes again, this region may have known the other write after all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conflict {
    /// The place of the item that came.
    pub item: u32,
    /// The version that stands.
    pub standing: Timestamp,
}

answered!(Merge, Merged(Merged));

impl Write for Merge {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.items.iter().map(|item| &item.key), table)
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        write::ended(turn, merge(turn, reading, self))
    }
}

fn merge(turn: &Turn<'_>, reading: &mut Reading<'_>, merge: &Merge) -> Result<Outcome, WriteError> {
    if merge.items.len() > MERGE_ITEMS_MAX {
        return Err(Refusal::Invalid("a command merges fewer items".to_owned()).into());
    }
    let region = reading.region();
    let region = region.ok_or_else(|| Refusal::Unavailable("the table lies in this region alone".to_owned()))?;
    let (mut effects, mut merged, mut bytes) = (Effects::default(), Merged::default(), 0);
    for (place, incoming) in (0..).zip(&merge.items) {
        let table = reading.table_for(incoming.key.token())?;
        let row_key = item_row_key(table, &incoming.key);
        if bytes >= MERGE_BYTES_MAX || reading.intent(&row_key).is_some() {
            merged.busy.push(place);
            continue;
        }
        let (replaced, old) = write::old_image(reading, &row_key)?;
        let standing = version_of(region, replaced);
        if incoming.version <= standing && !is(Mutant::MergeByArrival) {
            // This region's own write did not know of the other one, which comes only now.
            if incoming.version != standing && standing.node == region.0 {
                merged.conflicts.push(Conflict { item: place, standing });
            }
            continue;
        }
        let new = incoming.item.clone().map(Image::of_encoded).transpose()?;
        let options = &WriteOptions { by: incoming.by, ..WriteOptions::default() };
        let version =
            if is(Mutant::StampOnArrival) { reading.version(turn.timestamp, replaced) } else { incoming.version };
        let target = Target { table, key: &incoming.key, row_key, replaced, version, options, is_accepted: true };
        let of_item = (Images { old, new }).effects_of(target, reading)?.effects.backdated();
        reading.wrote(&of_item.rows);
        bytes += of_item.bytes();
        effects.items.push(of_item.into());
    }
    let has_effects = !effects.items.is_empty();
    Ok((has_effects.then_some(effects), turn.timestamp, Ok(Reply::Merged(merged))))
}

impl Images {
    /// What is kept of an item that is deleted, or not any more as it is there again.
    pub(crate) fn tombstone(&self, row_key: &[u8], (replaced, version): (Timestamp, Timestamp)) -> Option<RowWrite> {
        match (&self.old, &self.new) {
            _ if is(Mutant::ForgetDeletes) => None,
            (_, None) => Some(tombstones::put(row_key, version)),
            (None, Some(_)) => (replaced > Timestamp::MIN).then(|| tombstones::delete(row_key)),
            (Some(_), Some(_)) => None,
        }
    }
}

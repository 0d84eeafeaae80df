//! The items of a restore or an import come into a table that serves nobody yet.

use super::{ArchiveChange, changed};
use crate::{
    command::{Write, answered},
    effects::Effects,
    evaluate::{Outcome, Reading, Turn},
    items::{
        WriteOptions,
        image::Image,
        item_row_key,
        write::{self, Images, Target, WriteError},
        written_rows,
    },
    reply::{Refusal, Reply},
    rows::ReadError,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;
use stator_item::Key;
use stator_mutants::{Mutant, is};

/// Most items of one command, and their encoded bytes. One item may always come.
pub const FILL_ITEMS_MAX: usize = 1_024;
pub const FILL_BYTES_MAX: usize = 512 * 1024;
/// Most bytes of the effects of several items. The command does not bound them, as they include replaced items.
const EFFECTS_BYTES_MAX: usize = 8 << 20;

/// Puts items, encoded as `stator_item::row` does, in their order. They are not checked again, and consume no capacity.
///
/// Refused with `TooLargeForOne` if the effects do not fit one entry. Those of a single item always do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fill {
    pub items: Vec<(Key, Bytes)>,
}

/// The table has its items. A [`Fill`] that comes later, from a node that does not know of its successor, would undo what clients write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal;

answered!(Fill, Done);
answered!(Seal, Done);

impl Write for Seal {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        Ok(changed(turn, reading, ArchiveChange::Seal))
    }
}

impl Write for Fill {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.items.iter().map(|(key, _)| key), table)
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        write::ended(turn, fill(turn, reading, self))
    }
}

fn fill(turn: &Turn<'_>, reading: &mut Reading<'_>, fill: &Fill) -> Result<Outcome, WriteError> {
    let state = reading.state();
    let seals = reading.in_flight().archive.seals.inspect(|entry| reading.saw(*entry));
    // Whoever sealed it had written these items, too.
    if (seals.is_some() || state.parts.archive.is_sealed) && !is(Mutant::FillAfterSeal) {
        return Ok(turn.done(Ok(None)));
    }
    let bytes: usize = fill.items.iter().map(|(_, item)| item.len()).sum();
    if fill.items.len() > FILL_ITEMS_MAX || (bytes > FILL_BYTES_MAX && fill.items.len() > 1) {
        return Err(Refusal::Invalid("a command fills in fewer items".to_owned()).into());
    }
    reading.check_change_log_room()?;
    let (mut effects, options) = (Effects::default(), &WriteOptions::default());
    let mut effects_bytes = 0;
    for (key, item) in &fill.items {
        let table = reading.table_for(key.token())?;
        let row_key = item_row_key(table, key);
        let (replaced, old) = write::old_image(reading, &row_key)?;
        let new = Image::of_encoded(item.clone()).map_err(|error| Refusal::Invalid(error.to_string()))?;
        let images = Images { old, new: Some(new) };
        if images.are_equal() {
            continue;
        }
        let version = reading.version(turn.timestamp, replaced);
        let target = Target { table, key, row_key, replaced, version, options, is_accepted: true };
        let of_item = images.effects_of(target, reading)?.effects;
        effects_bytes += of_item.bytes();
        if effects_bytes > EFFECTS_BYTES_MAX && fill.items.len() > 1 {
            return Err(Refusal::TooLargeForOne.into());
        }
        reading.wrote(&of_item.rows);
        effects.items.push(of_item.into());
    }
    let has_effects = !effects.items.is_empty();
    Ok((has_effects.then_some(effects), turn.timestamp, Ok(Reply::Done)))
}

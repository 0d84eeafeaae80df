//! Loads the items of a restore or an import into a table that does not serve clients yet.

use super::{ArchiveChange, changed};
use crate::{
    command::{Write, impl_ask},
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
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

/// Maximum number of items in one [`Fill`] command.
pub const FILL_ITEMS_MAX: usize = 1_024;
/// Maximum encoded size in bytes of the items in one [`Fill`] command. A single item may exceed it.
pub const FILL_BYTES_MAX: usize = 512 * 1024;
/// Maximum size in bytes of the effects of a [`Fill`] with several items. The command's size does not bound its
/// effects, because they include the replaced items.
const EFFECTS_BYTES_MAX: usize = 8 << 20;

/// Bulk-writes items for a restore or an import, in order. The items are not validated again and consume no capacity.
///
/// Refused with `TooLargeForOne` if the effects do not fit in one Raft entry. The effects of a single item always fit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fill {
    /// Each item's key, and the item in the encoding of `stator_item::row`.
    pub items: Vec<(Key, Bytes)>,
}

/// Marks a restore or import as complete, so that later [`Fill`] commands are ignored. Otherwise a late `Fill` from a
/// node that does not know it was replaced could overwrite clients' writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal;

impl_ask!(Fill, Done);
impl_ask!(Seal, Done);

impl Write for Seal {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        Ok(changed(ctx, reader, ArchiveChange::Seal))
    }
}

impl Write for Fill {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.items.iter().map(|(key, _)| key), table)
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        write::into_outcome(ctx, fill(ctx, reader, self))
    }
}

fn fill(ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>, fill: &Fill) -> Result<Outcome, WriteError> {
    let state = reader.state();
    let seals = reader.in_flight().archive.seals.inspect(|entry| reader.depend_on(*entry));
    // Report success without writing: the node that completed the restore or import has already written these items.
    if (seals.is_some() || state.parts.archive.is_sealed) && !is(Mutant::FillAfterSeal) {
        return Ok(ctx.done(Ok(None)));
    }
    let bytes: usize = fill.items.iter().map(|(_, item)| item.len()).sum();
    if fill.items.len() > FILL_ITEMS_MAX || (bytes > FILL_BYTES_MAX && fill.items.len() > 1) {
        return Err(Refusal::Invalid("the Fill command exceeds its limit on items or bytes".to_owned()).into());
    }
    reader.check_change_log_quota()?;
    let (mut effects, options) = (Effects::default(), &WriteOptions::default());
    let mut effects_bytes = 0;
    for (key, item) in &fill.items {
        let table = reader.table_for(key.token())?;
        let row_key = item_row_key(table, key);
        let (replaced, old) = write::old_image(reader, &row_key)?;
        let new = Image::of_encoded(item.clone()).map_err(|error| Refusal::Invalid(error.to_string()))?;
        let images = Images { old, new: Some(new) };
        if images.are_equal() {
            continue;
        }
        let version = reader.version(ctx.timestamp, replaced);
        let target = Target { table, key, row_key, replaced, version, options, is_accepted: true };
        let item_effects = images.effects_of(target, reader)?.effects;
        effects_bytes += item_effects.bytes();
        if effects_bytes > EFFECTS_BYTES_MAX && fill.items.len() > 1 {
            return Err(Refusal::TooLargeForOne.into());
        }
        reader.record_writes(&item_effects.rows);
        effects.items.push(item_effects.into());
    }
    let has_effects = !effects.items.is_empty();
    Ok((has_effects.then_some(effects), ctx.timestamp, Ok(Reply::Done)))
}

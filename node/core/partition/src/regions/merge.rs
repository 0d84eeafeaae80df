//! Applies writes replicated from other regions to this partition.

use super::{ItemVersion, tombstones, version_of};
use crate::{
    command::{Write, impl_ask},
    effects::{Effects, RowWrite},
    evaluate::{EvalContext, EvalReader, Outcome},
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

/// Maximum number of replicated items in one [`Merge`] command. Kept small because other commands wait meanwhile.
pub const MERGE_ITEMS_MAX: usize = 256;
/// Bytes of changes after which a [`Merge`] command leaves its remaining items to be retried. The first item is
/// accepted regardless of its size.
pub const MERGE_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(MERGE_BYTES_MAX + WRITE_BYTES_MAX <= COMMAND_BYTES_MAX, "a merge must fit in one log entry");

/// Applies item versions from another region. They are not validated again, because that region has already accepted
/// them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Merge {
    /// The item versions to apply, at most [`MERGE_ITEMS_MAX`].
    pub items: Vec<ItemVersion>,
}

/// The reply to a [`Merge`]. Items are identified by their index in the command.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MergeReply {
    /// The items to retry, because they have a transaction intent or the command reached its size limit.
    pub busy: Vec<u32>,
    /// The incoming writes that lost to a concurrent local write.
    pub conflicts: Vec<Conflict>,
}

/// An incoming write that lost to a concurrent local write of the same item. This can be a false positive if a message
/// is resent after a lost reply, because the local write may then have seen the incoming one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conflict {
    /// The index of the incoming item in the command.
    pub item: u32,
    /// The version of the local write that won.
    pub winner: Timestamp,
}

impl_ask!(Merge, Merged(MergeReply));

impl Write for Merge {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.items.iter().map(|item| &item.key), table)
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        write::into_outcome(ctx, merge(ctx, reader, self))
    }
}

fn merge(ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>, merge: &Merge) -> Result<Outcome, WriteError> {
    if merge.items.len() > MERGE_ITEMS_MAX {
        return Err(Refusal::Invalid("the merge contains too many items".to_owned()).into());
    }
    let region = reader.region();
    let region =
        region.ok_or_else(|| Refusal::Unavailable("the table is not replicated to other regions".to_owned()))?;
    let (mut effects, mut merged, mut bytes) = (Effects::default(), MergeReply::default(), 0);
    for (index, incoming) in (0..).zip(&merge.items) {
        let table = reader.table_for(incoming.key.token())?;
        let row_key = item_row_key(table, &incoming.key);
        if bytes >= MERGE_BYTES_MAX || reader.intent(&row_key).is_some() {
            merged.busy.push(index);
            continue;
        }
        let (replaced, old) = write::old_image(reader, &row_key)?;
        let current = version_of(region, replaced);
        if incoming.version <= current && !is(Mutant::MergeByArrival) {
            // Report a conflict if the newer version is a local write, which was made before the incoming write
            // arrived.
            if incoming.version != current && current.node == region.0 {
                merged.conflicts.push(Conflict { item: index, winner: current });
            }
            continue;
        }
        let new = incoming.item.clone().map(Image::of_encoded).transpose()?;
        let options = &WriteOptions { by: incoming.by, ..WriteOptions::default() };
        let version =
            if is(Mutant::TimestampOnArrival) { reader.version(ctx.timestamp, replaced) } else { incoming.version };
        let target = Target { table, key: &incoming.key, row_key, replaced, version, options, is_accepted: true };
        let item_effects = (Images { old, new }).effects_of(target, reader)?.effects.backdated();
        reader.record_writes(&item_effects.rows);
        bytes += item_effects.bytes();
        effects.items.push(item_effects.into());
    }
    let has_effects = !effects.items.is_empty();
    Ok((has_effects.then_some(effects), ctx.timestamp, Ok(Reply::Merged(merged))))
}

impl Images {
    /// Returns the write that creates the tombstone of a deleted item, or that removes the tombstone of a recreated
    /// item.
    pub(crate) fn tombstone(&self, row_key: &[u8], (replaced, version): (Timestamp, Timestamp)) -> Option<RowWrite> {
        match (&self.old, &self.new) {
            _ if is(Mutant::SkipTombstones) => None,
            (_, None) => Some(tombstones::put(row_key, version)),
            (None, Some(_)) => (replaced > Timestamp::MIN).then(|| tombstones::delete(row_key)),
            (Some(_), Some(_)) => None,
        }
    }
}

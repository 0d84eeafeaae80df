//! The writes of anti-entropy. A repair replaces only an older version. Resolutions and drops apply only to the version
//! that the pass saw. So a delayed or repeated command cannot undo a client's write in this region.

use super::{digest::Tombstone, not_replicated, versions::KEYS_MAX};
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
    parts::PartChange,
    regions::{DropTombstones, MERGE_BYTES_MAX, RegionsChange, expiry_version, tombstones, version_of},
    reply::{Refusal, Reply},
    rows::ReadError,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{TableDescription, anti_entropy::Resolution};
use stator_item::{Key, Timestamp, size};

/// Raises the floor of versions to the present and returns it, in milliseconds since 1970. Without this, the floor of
/// an idle partition would stay below its last writes, and no pass would compare them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RaiseFloor;

/// Changes at most [`KEYS_MAX`] items.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Repair {
    pub items: Vec<ItemRepair>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemRepair {
    pub key: Key,
    /// The version that the pass saw. For [`RepairAction::Resolve`], the item or its tombstone must still have it.
    pub expected: Timestamp,
    pub action: RepairAction,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RepairAction {
    /// Takes another region's greater version. `item` is encoded; `None`: a tombstone.
    Replace { version: Timestamp, item: Option<Bytes> },
    /// Writes the item again or deletes it, with a new version, so that replication brings it to all regions.
    Resolve(Resolution),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Repaired {
    /// Indexes of the items to send again: a transaction holds them, or the log entry was full.
    pub busy: Vec<u32>,
}

/// Drops at most [`KEYS_MAX`] tombstones whose range a pass has found equal, and returns how many were dropped. The
/// rule of [`DropTombstones`] applies as well.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DropVerifiedTombstones {
    pub tombstones: Vec<Tombstone>,
}

answered!(RaiseFloor, Floor(u64));
answered!(Repair, Repaired(Repaired));
answered!(DropVerifiedTombstones, TombstonesDropped(u64));

impl Write for RaiseFloor {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        // The local clock alone may be ahead, and would then push all later versions ahead too.
        let Some(agreed_ms) = turn.now.regions_ms.filter(|_| reading.region().is_some()) else {
            return Ok(turn.refused(not_replicated()));
        };
        let floor_ms = agreed_ms.min(turn.timestamp.wall_ms).max(reading.state().parts.regions.floor_ms());
        let parts = vec![PartChange::Regions(RegionsChange::RaiseFloor(floor_ms))];
        Ok((Some(Effects { parts, ..Effects::default() }), turn.timestamp, Ok(Reply::Floor(floor_ms))))
    }
}

impl Write for Repair {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.items.iter().map(|item| &item.key), table)
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        write::ended(turn, repair(turn, reading, &self.items))
    }
}

fn repair(turn: &Turn<'_>, reading: &mut Reading<'_>, items: &[ItemRepair]) -> Result<Outcome, WriteError> {
    if items.len() > KEYS_MAX {
        return Err(Refusal::Invalid(format!("a command repairs at most {KEYS_MAX} items")).into());
    }
    let (mut effects, mut repaired, mut bytes) = (Effects::default(), Repaired::default(), 0);
    for (index, ItemRepair { key, expected, action }) in (0..).zip(items) {
        let table = reading.table_for(key.token())?;
        let own = reading.region().ok_or_else(not_replicated)?;
        let row_key = item_row_key(table, key);
        if bytes >= MERGE_BYTES_MAX || reading.intent(&row_key).is_some() {
            repaired.busy.push(index);
            continue;
        }
        let (replaced, old) = write::old_image(reading, &row_key)?;
        let stored = version_of(own, replaced);
        let (version, new) = match action {
            // Any older version is replaced, because the stale item may have expired since the pass saw it. If nothing
            // is stored, a later delete may have come and its tombstone been dropped.
            RepairAction::Replace { version, .. } if replaced == Timestamp::MIN || stored >= *version => continue,
            RepairAction::Replace { version, item } => (*version, item.clone()),
            RepairAction::Resolve(_) if stored != *expected => continue,
            // Like an expiry, this loses to any client's write that is still in flight from another region.
            RepairAction::Resolve(Resolution::Delete) => (expiry_version(replaced, own), None),
            // An item must not have a version below the watermarks: it could arrive after the tombstone of a later
            // delete was dropped, and a copy that replaces change records would skip it.
            RepairAction::Resolve(Resolution::Keep) => {
                (reading.version(turn.timestamp, replaced), old.as_ref().map(|image| image.encoded().clone()))
            }
        };
        // A `ReadError` would stop this replica, but the damage is in another region's bytes.
        if new.as_ref().is_some_and(|item| size::item_size_encoded(item).is_err()) {
            return Err(Refusal::Invalid("the item of a repair is not a valid encoding".to_owned()).into());
        }
        let (new, options) = (new.map(Image::of_encoded).transpose()?, &WriteOptions::default());
        let target = Target { table, key, row_key, replaced, version, options, is_accepted: true };
        let of_item = (Images { old, new }).effects_of(target, reading)?.effects.backdated();
        reading.wrote(&of_item.rows);
        bytes += of_item.bytes();
        effects.items.push(of_item.into());
    }
    let has_effects = !effects.items.is_empty();
    Ok((has_effects.then_some(effects), turn.timestamp, Ok(Reply::Repaired(repaired))))
}

impl Write for DropVerifiedTombstones {
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        self.tombstones.iter().map(|tombstone| tombstone.row_key.to_vec()).collect()
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let mut row_keys = Vec::new();
        for Tombstone { row_key, version } in &self.tombstones {
            let stored = if tombstones::is_tombstone(row_key) { reading.row(row_key)? } else { None };
            if stored.map(|stored| tombstones::version(&stored)).transpose()? == Some(*version) {
                row_keys.push(row_key.clone());
            }
        }
        let (effects, timestamp, reply) = DropTombstones { row_keys }.evaluate(turn, reading)?;
        let dropped = effects.as_ref().map_or(0, |effects| effects.rows.len() as u64);
        Ok((effects, timestamp, reply.map(|_| Reply::TombstonesDropped(dropped))))
    }
}

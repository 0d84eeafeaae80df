//! Finds expired items by scanning each key hash range (slice) of the expiry index, oldest first.

use crate::{
    access::{Direction, FamilyKind, ReadError, ReadRows},
    expiry::{prefix, second_of_row, slices},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::KeySpan;
use stator_item::{Bounds, TableId, Token};
use std::ops::ControlFlow;

/// An item that expired more than this many seconds ago (five years) is not deleted. "The item must have an expiration
/// of no more than five years in the past" (Developer Guide, Using time to live: "avoid accidental deletion").
const EXPIRED_FOR_S_MAX: u64 = 5 * 365 * 24 * 60 * 60;
/// The scan stops counting expired items at this number. It counts more only if it also returns more items.
const COUNTED_MAX: u64 = 10_000;
/// Approximate limit in bytes on the total size of the returned row keys. Most keys are short, but one can have 3,000
/// bytes.
const KEY_BYTES_MAX: usize = 4 << 20;

/// The range of expiry times for which items are due for deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Window {
    /// The earliest expiry time, inclusive, in seconds since the Unix epoch.
    pub first_s: u64,
    /// The latest expiry time, inclusive, in seconds since the Unix epoch.
    pub last_s: u64,
}

impl Window {
    /// Returns the expiry times that are due at `now_ms` (milliseconds since the Unix epoch). "If the epoch time value
    /// stored in the attribute is less than the current time, the item is marked as expired" (AWS API reference,
    /// UpdateTimeToLive).
    pub fn at(now_ms: u64) -> Window {
        let last_s = now_ms.saturating_sub(1) / 1_000;
        Window { first_s: last_s.saturating_sub(EXPIRED_FOR_S_MAX), last_s }
    }

    /// Returns whether an item with this expiry time, in seconds since the Unix epoch, is due for deletion.
    pub fn contains(&self, second: u64) -> bool {
        self.first_s <= second && second <= self.last_s
    }
}

/// The expired items found in a partition, and the earliest expiry time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DueItems {
    /// The row keys of expired items in the expiry index, oldest first. The index is divided into key hash ranges
    /// (slices), and the limit on the number of keys is split equally among the slices that have expired items.
    pub row_keys: Vec<Bytes>,
    /// Number of expired items found. It is capped at about 10,000, but always includes every item in `row_keys`.
    pub count: u64,
    /// The earliest expiry time of any item, in seconds since the Unix epoch, ignoring items that expired too long ago
    /// to be deleted. `None` if no item will ever be deleted.
    pub soonest_s: Option<u64>,
}

/// Finds up to about `at_most` items of a partition whose expiry time is within `window`.
pub fn due(
    table: TableId,
    span: KeySpan,
    window: Window,
    at_most: usize,
    rows: &dyn ReadRows,
) -> Result<DueItems, ReadError> {
    let mut found = DueItems::default();
    let mut due_slices = Vec::new();
    for slice in slices(span) {
        let Some(second) = first_expiry_in_slice(table, &span, slice, window.first_s, rows)? else { continue };
        found.soonest_s = Some(found.soonest_s.map_or(second, |soonest: u64| soonest.min(second)));
        if second <= window.last_s {
            due_slices.push(slice);
        }
    }
    let share = at_most.div_ceil(due_slices.len().max(1)).max(1);
    let share_bytes = KEY_BYTES_MAX / due_slices.len().max(1);
    for slice in due_slices {
        let bounds =
            (prefix(table, &span, slice, window.first_s), Some(prefix(table, &span, slice, window.last_s + 1)));
        let (mut taken, mut taken_bytes) = (0, 0);
        rows.scan(FamilyKind::Items, &bounds, Direction::Forward, &mut |row_key, _| {
            found.count += 1;
            if taken < share && taken_bytes < share_bytes {
                taken += 1;
                taken_bytes += row_key.len();
                found.row_keys.push(Bytes::copy_from_slice(row_key));
            } else if found.count >= COUNTED_MAX {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
    }
    found.row_keys.sort_by_key(|row_key| second_of_row(row_key));
    Ok(found)
}

/// Returns the earliest expiry time at or after `from_s` in one key hash range (slice) of the expiry index.
fn first_expiry_in_slice(
    table: TableId,
    span: &KeySpan,
    slice: Token,
    from_s: u64,
    rows: &dyn ReadRows,
) -> Result<Option<u64>, ReadError> {
    let mut found = None;
    let bounds: Bounds = (prefix(table, span, slice, from_s), Some(prefix(table, span, slice, u64::MAX)));
    rows.scan(FamilyKind::Items, &bounds, Direction::Forward, &mut |row_key, _| {
        found = second_of_row(row_key);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

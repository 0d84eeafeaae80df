//! Reads change records in sequence order. The returned records have no gaps, but records before the first one may have
//! been trimmed.

use crate::{
    keys::{change_key, change_sequence, changes_bounds},
    state::ReadState,
};
use stator_changelog::{ChangeRecord, SequenceNumber, decode_record, record_bytes};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until};
use std::ops::ControlFlow;

/// Returns the change records after `after`. Stops with the record at which their size reaches `bytes_max`, so at
/// least one record is returned if any exists.
pub(crate) fn changes_after(
    after: SequenceNumber,
    bytes_max: u64,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Result<Vec<ChangeRecord>, ReadError> {
    let first = SequenceNumber(after.0.saturating_add(1)).max(state.contiguous_from);
    if first > state.progress.last_change {
        return Ok(Vec::new());
    }
    let (_, end) = changes_bounds(state.partition);
    let bounds = (change_key(state.partition, first).to_vec(), end);
    let (mut records, mut bytes) = (Vec::new(), 0);
    visit_until(rows, FamilyKind::Changes, &bounds, Direction::Forward, |key, stored| {
        let record = record(key, stored)?;
        bytes += record_bytes(&record) as u64;
        records.push(record);
        Ok(if bytes >= bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    let gapless = (first.0..).zip(&records).all(|(expected, record)| record.sequence.0 == expected);
    if records.is_empty() || !gapless {
        return Err(ReadError::damaged("change log", "a record is missing"));
    }
    Ok(records)
}

pub(crate) fn record(key: &[u8], stored: &[u8]) -> Result<ChangeRecord, ReadError> {
    let sequence = change_sequence(key).ok_or_else(|| ReadError::damaged("change record", "its key is malformed"))?;
    decode_record(sequence, stored).map_err(|error| ReadError::damaged("change record", error))
}

//! Storage-independent interfaces for reading rows while a command is evaluated, and for writing rows when it is
//! applied.

use crate::expiry;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::{Bounds, RowError};
use std::{collections::BTreeMap, ops::ControlFlow};

/// A column family: a separately ordered set of rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FamilyKind {
    /// Items, local index entries, item collection sizes and the expiry index, ordered by row key.
    Items,
    /// Change records, ordered by partition and sequence number.
    Changes,
    /// Partition metadata, and the state of partition features such as transactions and triggers.
    State,
}

/// The order in which a range of rows is scanned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// Ascending key order.
    Forward,
    /// Descending key order.
    Backward,
}

/// An error that prevented a command from being evaluated, so the command has no outcome. If a row is unreadable, the
/// replica must stop.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The storage engine failed to read rows.
    #[error("rows cannot be read: {0}")]
    Rows(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Stored data is corrupt, or in a format that this release does not know.
    #[error("a stored {record_name} is unreadable: {reason}")]
    Damaged {
        /// The name of the kind of record.
        record_name: &'static str,
        /// Why decoding failed.
        reason: String,
    },
    /// A row is larger than the evaluation's `row_bytes_max`. The caller may evaluate the
    /// command again with a higher limit.
    #[error("a stored row is larger than the read size limit for this attempt of the command")]
    AboveLimit,
}

impl ReadError {
    /// Creates a [`ReadError::Damaged`] for a record of the kind `record_name`.
    pub fn damaged(record_name: &'static str, reason: impl ToString) -> ReadError {
        ReadError::Damaged { record_name, reason: reason.to_string() }
    }
}

impl From<RowError> for ReadError {
    fn from(error: RowError) -> ReadError {
        ReadError::damaged("row", error)
    }
}

/// Point lookups of committed rows in the `Items` column family.
pub trait ReadRow {
    /// Returns the value of the row with `key`, or `None` if there is no such row.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError>;
}

/// Callback that receives the key and value of each row in a scan. Returning `Break` stops the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// A consistent snapshot of committed rows that supports range scans.
pub trait ReadRows: ReadRow {
    /// Calls `visit` for each row within `bounds`, in ascending or descending key order.
    fn scan(
        &self,
        family: FamilyKind,
        bounds: &Bounds,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), ReadError>;
}

/// Visits the rows of a range until `visit` returns `Break`. If `visit` fails, the scan stops and returns that error.
pub fn visit_until(
    rows: &dyn ReadRows,
    family: FamilyKind,
    bounds: &Bounds,
    direction: Direction,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, ReadError>,
) -> Result<(), ReadError> {
    let mut failed = None;
    rows.scan(family, bounds, direction, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}

/// Visits every row of a range in key order. If `visit` fails, the scan stops and returns that error.
pub fn visit_all(
    rows: &dyn ReadRows,
    family: FamilyKind,
    bounds: &Bounds,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    visit_until(rows, family, bounds, Direction::Forward, |key, value| {
        visit(key, value).map(|()| ControlFlow::Continue(()))
    })
}

/// Serves prefetched rows by row key. A value of `None` means that the row does not exist.
impl ReadRow for BTreeMap<Vec<u8>, Option<Bytes>> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        BTreeMap::get(self, key).cloned().ok_or_else(|| ReadError::Rows("a required row was not prefetched".into()))
    }
}

/// One operation in a batch of row writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RowChange {
    /// Creates or overwrites a row.
    Put {
        /// The column family of the row.
        family: FamilyKind,
        /// The row's key.
        key: Bytes,
        /// The row's new value.
        value: Bytes,
    },
    /// Deletes a row.
    Delete {
        /// The column family of the row.
        family: FamilyKind,
        /// The row's key.
        key: Bytes,
    },
    /// Deletes a range of rows.
    DeleteRange {
        /// The column family of the rows.
        family: FamilyKind,
        /// The inclusive start key and exclusive end key. An end of `None` means the end of the column family.
        bounds: Bounds,
    },
}

/// A batch of row changes that is applied atomically and in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowWrites {
    /// The changes, in the order in which they are applied.
    pub changes: Vec<RowChange>,
}

impl RowWrites {
    /// Returns the earliest expiry time among the items written by this batch, in seconds since 1970.
    pub fn soonest_expiry_s(&self) -> Option<u64> {
        let second = |change: &RowChange| match change {
            RowChange::Put { family: FamilyKind::Items, key, .. } => expiry::second_of_row(key),
            _ => None,
        };
        self.changes.iter().filter_map(second).min()
    }

    /// Appends the creation or overwrite of a row.
    pub fn put(&mut self, family: FamilyKind, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push(RowChange::Put { family, key: key.into(), value: value.into() });
    }

    /// Appends the deletion of a row.
    pub fn delete(&mut self, family: FamilyKind, key: impl Into<Bytes>) {
        self.changes.push(RowChange::Delete { family, key: key.into() });
    }

    /// Appends the deletion of all rows within `bounds`.
    pub fn delete_range(&mut self, family: FamilyKind, bounds: Bounds) {
        self.changes.push(RowChange::DeleteRange { family, bounds });
    }
}

/// A put or delete of one row in the `Items` column family.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowWrite {
    /// The row key.
    pub key: Bytes,
    /// The encoded row, or `None` to delete the row.
    pub value: Option<Bytes>,
}

//! Storage-independent interfaces for the rows that evaluation reads and that apply writes.

use crate::expiry;
use bytes::Bytes;
use stator_catalog::TokenRange;
use stator_item::{Bounds, IndexNumber, RowError, TableId, key};
use std::{collections::BTreeMap, ops::ControlFlow};

/// A column family: a separately ordered set of rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FamilyKind {
    /// Items, local index entries, item collection sizes and the expiry index, ordered by row key.
    Items,
    /// Change records, ordered by partition and sequence number.
    Changes,
    /// Partition metadata and feature state.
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
    #[error("a stored {what} is unreadable: {reason}")]
    Damaged { what: &'static str, reason: String },
    /// A row is larger than [`Base::row_bytes_max`](crate::evaluate::Base::row_bytes_max). The caller may evaluate the
    /// command again with a higher limit.
    #[error("a row exceeds the size limit of this evaluation")]
    AboveLimit,
}

impl ReadError {
    pub(crate) fn damaged(what: &'static str, reason: impl ToString) -> ReadError {
        ReadError::Damaged { what, reason: reason.to_string() }
    }
}

impl From<RowError> for ReadError {
    fn from(error: RowError) -> ReadError {
        ReadError::damaged("row", error)
    }
}

/// Point lookups of committed rows in the `Items` family.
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
pub(crate) fn visit_until(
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
pub(crate) fn visit_all(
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
        /// The inclusive start key and exclusive end key. An end of `None` means the end of the family.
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

    pub(crate) fn put(&mut self, family: FamilyKind, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push(RowChange::Put { family, key: key.into(), value: value.into() });
    }

    pub(crate) fn delete(&mut self, family: FamilyKind, key: impl Into<Bytes>) {
        self.changes.push(RowChange::Delete { family, key: key.into() });
    }

    pub(crate) fn delete_range(&mut self, family: FamilyKind, bounds: Bounds) {
        self.changes.push(RowChange::DeleteRange { family, bounds });
    }
}

/// Index number of the rows that hold each item collection's size, in tables with local indexes. They are ordered by
/// token like all other rows, so a split does not move them.
pub const COLLECTION_SIZES: IndexNumber = IndexNumber(u16::MAX);

/// Index number of the rows that order items by expiry time, in tables with time to live.
pub const EXPIRIES: IndexNumber = IndexNumber(u16::MAX - 1);

/// Index number of the tombstone rows, which record the version at which an item of a global table was deleted.
pub const TOMBSTONES: IndexNumber = IndexNumber(u16::MAX - 2);

/// Returns the key ranges in the `Items` family that hold a partition's rows: items, local index entries, collection
/// sizes and the rows of features.
pub(crate) fn items_bounds(
    table: TableId,
    tokens: TokenRange,
    local_indexes: impl Iterator<Item = IndexNumber>,
    of_features: impl Iterator<Item = IndexNumber>,
) -> Vec<Bounds> {
    let mut local_indexes = local_indexes.peekable();
    let sizes = local_indexes.peek().map(|_| COLLECTION_SIZES);
    let indexes = [IndexNumber::ITEMS].into_iter().chain(local_indexes).chain(of_features).chain(sizes);
    indexes.map(|index| key::token_bounds(table, index, tokens.first, tokens.last)).collect()
}

/// Maximum number of local secondary indexes (AWS's limit). They are created with their table and numbered from 1.
const LOCAL_INDEXES_MAX: u16 = 5;

/// Returns every key range in the `Items` family that could hold rows of a partition, without needing the table
/// description.
pub fn every_items_bounds(table: TableId, tokens: TokenRange) -> Vec<Bounds> {
    items_bounds(table, tokens, (1..=LOCAL_INDEXES_MAX).map(IndexNumber), [EXPIRIES, TOMBSTONES].into_iter())
}

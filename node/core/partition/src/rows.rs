//! Rows as evaluation reads them and as apply writes them. Who stores them is not known here.

use crate::expiry;
use bytes::Bytes;
use stator_catalog::TokenRange;
use stator_item::{Bounds, IndexNumber, RowError, TableId, key};
use std::{collections::BTreeMap, ops::ControlFlow};

/// A group of rows with an order of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FamilyKind {
    /// Items, their local index entries and collection sizes, by row key; and items by their expiry.
    Items,
    /// Change records, by partition and sequence number.
    Changes,
    /// What a partition remembers beside its rows.
    State,
}

/// Which way a range is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Forward,
    Backward,
}

/// Why a command could not be evaluated. Nothing was decided. After an unreadable row the replica cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Whoever stores the rows could not read them.
    #[error("rows cannot be read: {0}")]
    Rows(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Stored bytes are not what this release, or any, writes.
    #[error("a stored {what} is unreadable: {reason}")]
    Damaged { what: &'static str, reason: String },
    /// A row is larger than [`Base::row_bytes_max`](crate::evaluate::Base::row_bytes_max). The caller may evaluate the
    /// command again with a higher limit.
    #[error("a row is above the size limit of this evaluation")]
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

/// Committed rows of the family `Items`, one at a time.
pub trait ReadRow {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError>;
}

/// Called for each row of a scan with its key and value; `Break` ends it.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Committed rows as they stood at one moment.
pub trait ReadRows: ReadRow {
    /// Visits the rows of a range in order of their keys, or against it.
    fn scan(
        &self,
        family: FamilyKind,
        bounds: &Bounds,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), ReadError>;
}

/// Visits the rows of a range until a visit breaks off. The first error of a visit ends it, too, and is returned.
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

/// Visits every row of a range in order of their keys. The first error of a visit ends it, and is returned.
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

/// Rows read ahead, by row key; `None`: there is no such row.
impl ReadRow for BTreeMap<Vec<u8>, Option<Bytes>> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        BTreeMap::get(self, key).cloned().ok_or_else(|| ReadError::Rows("a row was not read ahead".into()))
    }
}

/// One change of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RowChange {
    Put {
        family: FamilyKind,
        key: Bytes,
        value: Bytes,
    },
    Delete {
        family: FamilyKind,
        key: Bytes,
    },
    /// Deletes the rows from the first key on and before the second (`None`: to the family's end).
    DeleteRange {
        family: FamilyKind,
        bounds: Bounds,
    },
}

/// Changes that happen together or not at all, in their order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowWrites {
    pub changes: Vec<RowChange>,
}

impl RowWrites {
    /// The soonest second since 1970 in which any of the items that are put expires.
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

/// Index number of the rows that hold each item collection's size, in tables with local indexes. They lie by token like
/// all others, so a split moves none of them.
pub const COLLECTION_SIZES: IndexNumber = IndexNumber(u16::MAX);

/// Index number of the rows that hold items in the order of their expiry, in tables with time to live.
pub const EXPIRIES: IndexNumber = IndexNumber(u16::MAX - 1);

/// Index number of the rows that say with which version an item of a global table was deleted.
pub const TOMBSTONES: IndexNumber = IndexNumber(u16::MAX - 2);

/// The ranges of the family `Items` in which a partition's rows lie: items, entries of each local index, collection sizes, and what features
/// keep there.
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

/// Local secondary indexes are made with their table and numbered from 1 (AWS: at most 5).
const LOCAL_INDEXES_MAX: u16 = 5;

/// Every range of the family `Items` in which rows of a partition can lie, whatever is known of its table.
pub fn every_items_bounds(table: TableId, tokens: TokenRange) -> Vec<Bounds> {
    items_bounds(table, tokens, (1..=LOCAL_INDEXES_MAX).map(IndexNumber), [EXPIRIES, TOMBSTONES].into_iter())
}

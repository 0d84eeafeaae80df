//! A partition's TTL state. The table description enables and disables TTL, and the backfill advances page by page.
//!
//! Guarantees: while TTL is disabled, the expiry index has no rows.

use crate::{
    command::{Answer, Read},
    keys::tag,
    parts::{ApplyContext, Merge, Part, Split, stored},
    state::{PartitionState, ReadState},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{PartitionDescription, TableDescription};
use stator_commands::{
    Reply,
    expiry::{DescribeExpiries, ExpiriesStatus},
    global_indexes::Backfill,
};
use stator_format::first_version;
use stator_item::{IndexNumber, KeyPosition};
use stator_rows::{
    ReadError, ReadRows,
    expiry::{bounds, is_slice_start},
    items::EXPIRIES,
};
use std::sync::Arc;

/// The TTL attribute of a partition's expiry index, and the progress of the index's backfill.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExpiryIndex {
    /// Name of the TTL attribute.
    pub attribute: String,
    /// Progress of indexing the items that existed before TTL was enabled.
    pub backfill: Backfill,
}

/// A partition's TTL state. Holds `None` if TTL is disabled.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Expiries(Option<Arc<ExpiryIndex>>);

// `ExpiryIndex` has two uses: it is the stored TTL state, and Raft entries carry it to update the progress of the TTL
// backfill.
first_version!(1, ExpiryIndex => "expiry index state");

impl Read for DescribeExpiries {
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        let status = |expiry_index: &ExpiryIndex| ExpiriesStatus {
            attribute: Some(expiry_index.attribute.clone()),
            is_backfilled: expiry_index.backfill == Backfill::Done,
        };
        Ok(Ok(Reply::Expiries(state.parts.expiries.expiry_index().map(status).unwrap_or_default())))
    }
}

impl PartitionState {
    /// Returns whether TTL is enabled in this partition.
    pub fn has_expiries(&self) -> bool {
        self.parts.expiries.0.is_some()
    }

    /// Returns whether items that existed before TTL was enabled still have to be added to the expiry index.
    pub fn is_filling_expiries(&self) -> bool {
        self.parts.expiries.expiry_index().is_some_and(|expiry_index| expiry_index.backfill != Backfill::Done)
    }
}

impl Expiries {
    pub(crate) fn expiry_index(&self) -> Option<&ExpiryIndex> {
        self.0.as_deref()
    }

    /// Returns the state of a successor of a split or merge at `boundary`. The expiry index is kept, with
    /// the progress `backfill`, only if the boundary is the start of a slice. Inside a slice, the rows of the right
    /// side change their keys, so `retire` deletes the index and the backfill starts again.
    fn successor(&self, boundary: KeyPosition, backfill: impl FnOnce(&Backfill) -> Backfill) -> Expiries {
        Expiries(self.expiry_index().map(|index| {
            let backfill =
                if is_slice_start(boundary) { backfill(&index.backfill) } else { Backfill::UpTo(Bytes::new()) };
            Arc::new(ExpiryIndex { attribute: index.attribute.clone(), backfill })
        }))
    }

    fn put(&mut self, expiry_index: ExpiryIndex, at: &mut ApplyContext<'_>) {
        at.put(tag::EXPIRIES, &[], &expiry_index);
        self.0 = Some(Arc::new(expiry_index));
    }
}

impl Part for Expiries {
    const TAGS: &'static [u8] = &[tag::EXPIRIES];
    type Change = ExpiryIndex;
    type InFlight = ();
    type Read = Expiries;

    fn load_row(&mut self, _tag: u8, _rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        self.0 = Some(Arc::new(stored(value)?));
        Ok(())
    }

    fn for_reads(&self) -> Expiries {
        self.clone()
    }

    fn apply(&mut self, change: ExpiryIndex, at: &mut ApplyContext<'_>) {
        // TTL may have been disabled, or moved to another attribute, since the leader proposed this update of the
        // backfill's progress.
        let Some(expiry_index) = self.expiry_index().filter(|expiry_index| expiry_index.attribute == change.attribute)
        else {
            return;
        };
        let backfill = expiry_index.backfill.clone().max(change.backfill);
        self.put(ExpiryIndex { attribute: change.attribute, backfill }, at);
    }

    fn apply_description(&mut self, table: &TableDescription, is_first: bool, at: &mut ApplyContext<'_>) {
        if table.id != at.progress.table {
            return;
        }
        let attribute = table.expiry_attribute();
        if attribute == self.expiry_index().map(|expiry_index| expiry_index.attribute.as_str()) {
            return;
        }
        if self.0.is_some() {
            at.delete_items(bounds(at.progress.table, at.progress.span));
            self.close(at);
        }
        if let Some(attribute) = attribute {
            let backfill = if is_first { Backfill::Done } else { Backfill::UpTo(Bytes::new()) };
            self.put(ExpiryIndex { attribute: attribute.to_owned(), backfill }, at);
        }
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        if self.0.take().is_some() {
            at.delete(tag::EXPIRIES, &[]);
        }
    }

    fn item_indexes(&self) -> Option<IndexNumber> {
        self.0.as_ref().map(|_| EXPIRIES)
    }

    fn split(&self, at: &Split) -> (Expiries, Expiries) {
        (
            self.successor(at.position, |backfill| backfill.split(at.position).0),
            self.successor(at.position, |backfill| backfill.split(at.position).1),
        )
    }

    /// Both sources have the same attribute, because the table's description does not change during a merge.
    fn merge(left: &Expiries, right: &Expiries, at: &Merge) -> Expiries {
        let of_right = right.expiry_index().map_or(Backfill::UpTo(Bytes::new()), |index| index.backfill.clone());
        left.successor(at.right.span.first, |of_left| Backfill::merge(of_left, &of_right))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        if let Some(expiry_index) = self.expiry_index() {
            at.put(tag::EXPIRIES, &[], expiry_index);
        }
    }

    fn retire(&mut self, at: &mut ApplyContext<'_>, successors: &[PartitionDescription]) {
        let span = at.progress.span;
        let boundary = match successors {
            [_, right] => right.span.first,
            [merged] if merged.span.last > span.last => span.last.next().unwrap_or(span.last),
            _ => span.first,
        };
        if self.0.is_some() && !is_slice_start(boundary) {
            at.delete_items(bounds(at.progress.table, span));
        }
        self.close(at);
    }
}

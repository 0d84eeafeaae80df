//! The input of the checks: the state of a partition against which its rows are compared.

use stator_catalog::{KeySpan, TableDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{
    global_indexes::{Backfill, Positions, Received},
    items::IndexCount,
};
use stator_item::{PartitionId, TableId};
use std::collections::BTreeMap;

/// The parts of a partition's applied state that determine which rows it must have.
#[derive(Clone, Debug)]
pub struct Summary<'s> {
    /// The partition's id.
    pub partition: PartitionId,
    /// The table or global index that the partition belongs to.
    pub table: TableId,
    /// The partition's span.
    pub span: KeySpan,
    /// The table's description. `None` before the first description, and after the table is deleted.
    pub description: Option<&'s TableDescription>,
    /// Whether a split or merge has retired the partition. The item rows in its range then belong to its successors.
    pub is_retired: bool,
    /// Whether a restore is ingesting the partition's rows.
    pub is_being_built: bool,
    /// Whether the partition is a successor of a split or merge.
    pub has_predecessors: bool,
    /// The recorded counts of the table and of each local index, or `None` if they are estimates.
    pub counts: Option<Vec<IndexCount>>,
    /// If TTL is enabled: its attribute, and the progress of the expiry index's backfill.
    pub expiry_index: Option<(&'s str, &'s Backfill)>,
    /// The first and last record of each range that the change log retains, in order.
    pub kept_changes: Vec<(SequenceNumber, SequenceNumber)>,
    /// The sequence number from which the change log has no gaps.
    pub contiguous_from: SequenceNumber,
    /// The last change record ever written.
    pub last_change: SequenceNumber,
    /// In a table partition: the global indexes to which it sends its changes.
    pub feeds: BTreeMap<TableId, FeedSummary<'s>>,
    /// In a global index partition: the last change record received for each range of the table.
    pub received: &'s Received,
}

/// A table partition's saved progress for one global index.
#[derive(Clone, Copy, Debug)]
pub struct FeedSummary<'s> {
    /// The last change record before the partition learned of the index.
    pub start_sequence: SequenceNumber,
    /// Progress of indexing the items that existed before the index.
    pub backfill: &'s Backfill,
    /// Every partition of the index has its changes up to this record.
    pub cursor: SequenceNumber,
    /// Where the last delivery to each range of the index has ended, as of `cursor`.
    pub delivered: &'s Positions,
}

impl Summary<'_> {
    /// Returns the change record of the table partition `source` up to which this replica of an index partition has all
    /// changes. Returns `None` if it has changes that the replica of `source` lacks, or may still lack changes of the
    /// source's predecessors.
    pub(crate) fn position(&self, source: &Summary<'_>, feed: FeedSummary<'_>) -> Option<SequenceNumber> {
        let known = self.received.of_source(source.span, feed.start_sequence);
        let has_predecessors_changes =
            !source.has_predecessors || self.received.has_reached(source.span, self.span, feed.start_sequence);
        // If the replica has the last delivery before the cursor, no later record up to the cursor concerns it.
        let position = |(span, delivered): (KeySpan, SequenceNumber)| match known.lowest(span) {
            lowest if lowest >= delivered => lowest.max(feed.cursor),
            lowest => lowest,
        };
        let lowest = feed.delivered.ranges(self.span).into_iter().map(position).min();
        lowest.filter(|_| has_predecessors_changes && known.highest(self.span) <= source.last_change)
    }
}

//! The input of the checks: the state of a partition against which its rows are compared.

use stator_catalog::{TableDescription, TokenRange};
use stator_changelog::SequenceNumber;
use stator_commands::{global_indexes::Backfill, items::IndexCount};
use stator_item::{PartitionId, TableId, Token};
use std::collections::BTreeMap;

/// The parts of a partition's applied state that determine which rows it must have.
#[derive(Clone, Debug)]
pub struct Summary<'s> {
    /// The partition's id.
    pub partition: PartitionId,
    /// The table or global index that the partition belongs to.
    pub table: TableId,
    /// The partition's range of partition key hashes.
    pub tokens: TokenRange,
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
    /// In a global index partition: the last change record received for each range of the table, in token order.
    pub received: Vec<(TokenRange, SequenceNumber)>,
}

/// A table partition's saved progress for one global index.
#[derive(Clone, Copy, Debug)]
pub struct FeedSummary<'s> {
    /// The last change record before the partition learned of the index.
    pub start_sequence: SequenceNumber,
    /// Progress of indexing the items that existed before the index.
    pub backfill: &'s Backfill,
}

impl Summary<'_> {
    /// Returns the last change record that this index partition has received from the table partition `source`, whose
    /// feed began after `start`. Returns `None` if it may still lack changes of the source's predecessors.
    pub(crate) fn position(&self, source: &Summary<'_>, start: SequenceNumber) -> Option<SequenceNumber> {
        let overlapping = || self.received.iter().filter(|(known, _)| known.intersection(&source.tokens).is_some());
        // The first token for which the index partition is not known to have reached `start`, if there is one.
        let mut behind = Some(source.tokens.first);
        for (known, up_to) in overlapping() {
            if *up_to >= start && behind.is_some_and(|token| known.contains(token)) {
                behind = (known.last < source.tokens.last).then(|| Token(known.last.0 + 1));
            }
        }
        let position = overlapping().map(|(_, up_to)| *up_to).fold(start, SequenceNumber::max);
        (behind.is_none() || !source.has_predecessors).then_some(position)
    }
}

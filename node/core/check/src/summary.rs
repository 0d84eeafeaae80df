//! The input of the checks: the state of a partition against which its rows are compared.

use stator_catalog::{TableDescription, TokenRange};
use stator_changelog::SequenceNumber;
use stator_commands::{global_indexes::Backfill, items::IndexCount};
use stator_item::{PartitionId, TableId};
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
    /// The recorded counts of the table and of each local index.
    pub counts: Vec<IndexCount>,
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
    /// Returns the last change record that this index partition has received from the table partition `source`.
    pub(crate) fn position(&self, source: TokenRange) -> Option<SequenceNumber> {
        let mut covering = self.received.iter().filter(|(known, _)| known.intersection(&source) == Some(source));
        covering.next().map(|(_, up_to)| *up_to)
    }
}

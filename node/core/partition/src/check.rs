//! Runs the integrity checks of [`crate::integrity`] on a partition's state and rows.

#[cfg(test)]
mod tests;

pub use crate::integrity::{CheckReport, FINDINGS_MAX, IndexComparison};

use crate::{
    change_log,
    global_indexes::IndexFeed,
    integrity::{FeedSummary, Summary},
    resize,
    state::PartitionState,
};
use stator_item::TableId;
use stator_rows::{ReadError, ReadRows};

/// Maximum number of items in one table partition whose changes have not reached the global index yet. With more, the
/// partition is not compared with the index.
const PENDING_ITEMS_MAX: usize = if cfg!(test) { 64 } else { 1 << 18 };

/// A partition's state together with its stored rows.
#[derive(Clone, Copy)]
pub struct StoredPartition<'s> {
    /// The replica's applied state.
    pub state: &'s PartitionState,
    /// The store that contains the partition's rows.
    pub rows: &'s dyn ReadRows,
}

/// Checks all rows of a partition. Returns an error if the rows could not be read to the end.
pub fn check(state: &PartitionState, rows: &dyn ReadRows) -> Result<CheckReport, ReadError> {
    crate::integrity::check(&summary(state), rows)
}

/// Compares the given partitions of a table (`sources`) with the given partitions of one of its global indexes
/// (`receivers`). Closed and retired partitions, and those that do not know the index, are ignored.
pub fn compare_index<'s>(
    index: TableId,
    sources: &[StoredPartition<'s>],
    receivers: &[StoredPartition<'s>],
) -> Result<IndexComparison, ReadError> {
    let summaries = |partitions: &[StoredPartition<'s>]| -> Vec<_> {
        let with_items = partitions.iter().filter(|stored| has_items(stored.state));
        with_items.map(|stored| (summary(stored.state), stored.rows)).collect()
    };
    crate::integrity::compare_index(index, &summaries(sources), &summaries(receivers), PENDING_ITEMS_MAX)
}

fn has_items(state: &PartitionState) -> bool {
    !state.is_closed() && resize::successors(state).is_empty()
}

fn summary(state: &PartitionState) -> Summary<'_> {
    let feed = |index| {
        let feed = state.parts.feeds.get(index)?;
        let IndexFeed { start_sequence, cursor, backfill, delivered } = feed;
        Some((index, FeedSummary { start_sequence: *start_sequence, cursor: *cursor, backfill, delivered }))
    };
    Summary {
        partition: state.partition(),
        table: state.table(),
        span: state.span(),
        description: state.description.as_deref().filter(|_| !state.is_closed()),
        is_retired: !resize::successors(state).is_empty(),
        is_being_built: crate::archive::is_being_built(state),
        has_predecessors: !resize::predecessors(state).is_empty(),
        counts: (!resize::has_estimated_counts(state)).then(|| state.counts()),
        expiry_index: state.parts.expiries.expiry_index().map(|index| (index.attribute.as_str(), &index.backfill)),
        kept_changes: change_log::kept_ranges(state),
        contiguous_from: change_log::contiguous_from(state),
        last_change: state.last_change(),
        feeds: state.feeds().filter_map(feed).collect(),
        received: &state.parts.received.0,
    }
}

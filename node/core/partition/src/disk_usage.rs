//! Tells a node where to measure the disk space that a partition takes besides its counted items.

use crate::{
    keys::{change_key, changes_bounds, state_key, tag},
    parts::stored,
    state::{PartitionState, Progress},
    streams::local_shards,
};
use bytes::Bytes;
use stator_commands::streams::LocalShard;
use stator_item::{Bounds, PartitionId};

/// The rows of a partition that its counters omit.
pub struct UncountedRows {
    /// The partition's applied log positions.
    pub progress: Progress,
    /// The tombstones, the expiry index and the request tokens, in the `Items` column family.
    pub auxiliary: Vec<Bounds>,
    /// The retained change records.
    pub log: Bounds,
    /// Their size before compression. May be too high by about 1 MiB.
    pub log_bytes: u64,
    /// The change records that have been deleted from the start of the log.
    pub trimmed: Bounds,
    /// The retained change records of each stream.
    pub streams: Vec<Bounds>,
    /// The shards of those records.
    pub shards: Vec<LocalShard>,
}

/// Returns the partition's uncounted rows, or `None` if it has neither a change log nor auxiliary rows.
pub fn uncounted_rows(state: &PartitionState) -> Option<UncountedRows> {
    let Progress { table, span, first_change, last_change, closed, .. } = state.progress;
    let indexes = state.parts.item_indexes().chain(state.parts.transactions.requests.indexes());
    let indexes = indexes.filter(|_| !closed && !state.resize.phase.is_retired());
    let auxiliary: Vec<Bounds> = indexes.map(|index| span.bounds(table, index)).collect();
    let (key, (start, end)) = (|record| change_key(state.partition, record).to_vec(), changes_bounds(state.partition));
    let streams = state.parts.streams.ranges(last_change).map(|(first, last)| (key(first), Some(key(last.next()))));
    (last_change.0 > 0 || !auxiliary.is_empty()).then(|| UncountedRows {
        progress: state.progress.clone(),
        auxiliary,
        log: (key(first_change), end),
        log_bytes: state.change_log().kept_bytes(),
        trimmed: (start, Some(key(first_change))),
        streams: streams.collect(),
        shards: local_shards(state),
    })
}

/// Returns the key of the row that [`decode_progress`] reads, in the `State` column family.
pub fn progress_key(partition: PartitionId) -> Bytes {
    state_key(partition, tag::PROGRESS, &[])
}

/// Decodes a partition's stored log positions. Returns `None` if the row is damaged.
pub fn decode_progress(row: &[u8]) -> Option<Progress> {
    stored(row).ok()
}

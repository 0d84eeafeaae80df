//! Reports the progress of a partition's change log consumers, such as global indexes and other regions, for the
//! monitor that detects stalled work. Reads no rows.

use crate::state::PartitionState;
use bytes::Bytes;
use stator_catalog::{MappingId, StreamLabel};
use stator_changelog::SequenceNumber;
use stator_commands::global_indexes::Backfill;
use stator_item::{RegionId, TableId};

/// The saved position of a consumer that copies the existing items and follows the change log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cursor {
    /// The last change record that the consumer has processed.
    pub processed: SequenceNumber,
    /// The last row key that the consumer has copied, or `None` if the copy is complete.
    pub copied_to: Option<Bytes>,
}

fn copied_to(backfill: &Backfill) -> Option<Bytes> {
    match backfill {
        Backfill::UpTo(row_key) => Some(row_key.clone()),
        Backfill::Done => None,
    }
}

/// Returns a global index's saved change log position, or `None` if the partition sends no changes to the index.
pub fn index(state: &PartitionState, index: TableId) -> Option<Cursor> {
    let feed = state.parts.feeds.get(index)?;
    Some(Cursor { processed: feed.cursor, copied_to: copied_to(&feed.backfill) })
}

/// Returns how far the partition has replicated its data to another region, or `None` if it does not replicate to that
/// region.
pub fn region(state: &PartitionState, region: RegionId) -> Option<Cursor> {
    let sent = state.parts.regions.sent_to(region)?;
    Some(Cursor { processed: sent.cursor, copied_to: copied_to(&sent.copied) })
}

/// Returns the last row key that the TTL backfill has indexed, or `None` if the backfill is not running.
pub fn expiry_backfill(state: &PartitionState) -> Option<Bytes> {
    copied_to(&state.parts.expiries.expiry_index()?.backfill)
}

/// Returns the last record of a stream that is closed in this partition. Returns `None` while the stream is open, and
/// once all its shards have expired.
pub fn stream_end(state: &PartitionState, stream: StreamLabel) -> Option<SequenceNumber> {
    Some(state.parts.streams.get(stream)?.shards().last()?.closed?.ending)
}

/// Returns the last record that an event source mapping has processed, or `None` if it has reached the end of a closed
/// stream.
///
/// While the stream is open in this partition, the result is never `None`, even if the mapping has saved no checkpoint
/// or considers the stream ended. This way, a mapping that reads nothing is detected as stalled.
pub fn mapping(state: &PartitionState, mapping: MappingId, stream: StreamLabel) -> Option<SequenceNumber> {
    let shards = state.parts.streams.get(stream).map(|lineage| lineage.shards()).unwrap_or_default();
    let is_open = shards.iter().any(|shard| shard.closed.is_none());
    match state.parts.triggers.saved_position(mapping) {
        Some(position) => (is_open || position.shard.is_some()).then_some(position.done),
        None => is_open.then_some(SequenceNumber(0)),
    }
}

/// Returns whether an event source mapping has opened a session in this partition, and has not been disabled since.
pub fn has_session(state: &PartitionState, mapping: MappingId) -> bool {
    state.parts.triggers.has_session(mapping)
}

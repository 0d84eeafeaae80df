//! How far the consumers of a partition have come, for the monitor of stalled work. Reads no rows.

use crate::{global_indexes::Backfill, state::PartitionState};
use bytes::Bytes;
use stator_catalog::{MappingId, StreamLabel};
use stator_changelog::SequenceNumber;
use stator_item::{RegionId, TableId};

/// The saved position of a consumer that copies the existing items and follows the change log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cursor {
    /// The last change record that is processed.
    pub processed: SequenceNumber,
    /// The last row key that is copied; `None` if the copy is complete.
    pub copied_to: Option<Bytes>,
}

fn copied_to(backfill: &Backfill) -> Option<Bytes> {
    match backfill {
        Backfill::UpTo(row_key) => Some(row_key.clone()),
        Backfill::Done => None,
    }
}

/// `None` if the partition does not feed the index.
pub fn index(state: &PartitionState, index: TableId) -> Option<Cursor> {
    let feed = state.parts.feeds.get(index)?;
    Some(Cursor { processed: feed.cursor, copied_to: copied_to(&feed.backfill) })
}

/// `None` if the partition does not send to the region.
pub fn region(state: &PartitionState, region: RegionId) -> Option<Cursor> {
    let sent = state.parts.regions.sent_to(region)?;
    Some(Cursor { processed: sent.cursor, copied_to: copied_to(&sent.copied) })
}

/// The last row key that is indexed by expiry; `None` unless that backfill is running.
pub fn expiry_backfill(state: &PartitionState) -> Option<Bytes> {
    copied_to(&state.parts.expiries.order()?.backfill)
}

/// The last record of a stream that is closed here; `None` while it is open, and once all its shards have expired.
pub fn stream_end(state: &PartitionState, stream: StreamLabel) -> Option<SequenceNumber> {
    Some(state.parts.streams.get(stream)?.shards().last()?.closed?.ending)
}

/// The last record that a mapping has processed; `None` if it has reached the end of a closed stream.
///
/// While the stream is open here, the mapping owes its records even if it has no position or believes that the stream
/// has ended. So a mapping that reads nothing is noticed.
pub fn mapping(state: &PartitionState, mapping: MappingId, stream: StreamLabel) -> Option<SequenceNumber> {
    let shards = state.parts.streams.get(stream).map(|lineage| lineage.shards()).unwrap_or_default();
    let is_open = shards.iter().any(|shard| shard.closed.is_none());
    match state.parts.triggers.saved_position(mapping) {
        Some(position) => (is_open || position.shard.is_some()).then_some(position.done),
        None => is_open.then_some(SequenceNumber(0)),
    }
}

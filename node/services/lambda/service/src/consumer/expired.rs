//! Counts the stream records that expired before an event source mapping read them.

use stator_catalog::StreamLabel;
use stator_changelog::{SequenceNumber, Shard};
use stator_environment::Environment;
use stator_partition::cursors;
use stator_replica::Replica;
use std::{sync::Arc, time::Duration};

/// Interval at which the applied state of a retired partition is checked for the expiry of its shards.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the partition has retired and has no shards of the stream left.
pub(super) async fn wait_in_retired(environment: Environment, replica: Arc<Replica>, stream: StreamLabel) {
    let mut status = replica.feed_status();
    let is_closed = status.wait_for(|now| now.is_retired).await.is_err();
    if is_closed {
        std::future::pending::<()>().await;
    }
    // All shards of a retired partition are closed, so the stream has an end as long as it has a shard.
    while replica.applied(|state| cursors::stream_end(state, stream).is_none()) != Some(true) {
        environment.sleep(POLL_INTERVAL).await;
    }
}

/// Returns how many stream records expired between position `read` and the start of `next`, the next retained shard.
/// Returns 0 if `next` has no parent shard, because the changes before it predate the stream.
pub(super) fn before_shard(read: SequenceNumber, next: &Shard) -> u64 {
    if next.parent.is_some() { next.starting.0.saturating_sub(1).saturating_sub(read.0) } else { 0 }
}

/// Returns the number of expired stream records after position `read`, for a stream that has no shards left. `end` is
/// the sequence number of the stream's last record, if known.
pub(super) fn before_end(read: SequenceNumber, end: Option<SequenceNumber>) -> u64 {
    end.map_or(0, |end| end.0.saturating_sub(read.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_changelog::ShardId;

    #[test]
    fn only_unread_stream_records_are_counted_as_expired() {
        let id = |created_ms| ShardId { created_ms, tail: 1 };
        let child =
            Shard { id: id(2), parent: Some(id(1)), starting: SequenceNumber(11), closed: None, ranges: Vec::new() };
        assert_eq!([7, 10, 12].map(|read| before_shard(SequenceNumber(read), &child)), [3, 0, 0]);
        assert_eq!(before_shard(SequenceNumber(7), &Shard { parent: None, ..child }), 0);
        assert_eq!([7, 10].map(|read| before_end(SequenceNumber(read), Some(SequenceNumber(10)))), [3, 0]);
        assert_eq!(before_end(SequenceNumber(7), None), 0);
    }
}

//! Counts the stream records that expired before an event source mapping read them.

use stator_changelog::{SequenceNumber, Shard};

/// Returns how many records expired between position `read` and `next`, the next retained shard. A shard starts right
/// after its parent. Changes before a shard without a parent predate the stream, so they do not count.
pub(super) fn before_shard(read: SequenceNumber, next: &Shard) -> u64 {
    if next.parent.is_some() { next.starting.0.saturating_sub(1).saturating_sub(read.0) } else { 0 }
}

/// Returns how many records after position `read` expired with the stream's last shards. `end` is the stream's last
/// record, if known.
pub(super) fn before_end(read: SequenceNumber, end: Option<SequenceNumber>) -> u64 {
    end.map_or(0, |end| end.0.saturating_sub(read.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_changelog::ShardId;

    #[test]
    fn expired_record_count_excludes_records_already_read_and_changes_before_the_stream() {
        let id = |created_ms| ShardId { created_ms, tail: 1 };
        let child = Shard { id: id(2), parent: Some(id(1)), starting: SequenceNumber(11), closed: None };
        assert_eq!([7, 10, 12].map(|read| before_shard(SequenceNumber(read), &child)), [3, 0, 0]);
        assert_eq!(before_shard(SequenceNumber(7), &Shard { parent: None, ..child }), 0);
        assert_eq!([7, 10].map(|read| before_end(SequenceNumber(read), Some(SequenceNumber(10)))), [3, 0]);
        assert_eq!(before_end(SequenceNumber(7), None), 0);
    }
}

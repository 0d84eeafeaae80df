//! Tracks the position of a reader of a whole stream, and selects the shard to read next. Stator's own consumers use
//! this; Streams API clients hold one iterator per shard instead.
//!
//! The string form of a position is a resume token. Format (sizes in bytes), encoded in base64:
//! `version | table (8) | stream (8) | repeated: partition (8), next (8) | CRC-32 (4)`

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use stator_catalog::StreamLabel;
use stator_changelog::{SequenceNumber, Shard, ShardId};
use stator_item::{PartitionId, TableId};
use std::{collections::BTreeMap, fmt, str::FromStr};

const VERSION: u8 = 1;
const NUMBER_BYTES: usize = 8;

/// A read position in a whole stream. One sequence number per partition is enough, because sequence numbers keep
/// increasing from a shard to its child.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamPosition {
    /// Id of the table that the stream belongs to.
    pub table: TableId,
    /// Label that identifies the stream within its table.
    pub stream: StreamLabel,
    /// Sequence number of the next record to read in each partition. 0 means the oldest retained record.
    pub next: BTreeMap<PartitionId, SequenceNumber>,
}

/// The string is not a resume token, or is a truncated one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the stream resume token is malformed or truncated")]
pub struct StreamPositionError;

impl fmt::Display for StreamPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let positions = self.next.iter().flat_map(|(partition, next)| [partition.0, next.0]);
        let mut bytes = vec![VERSION];
        bytes.extend([self.table.0, self.stream.0].into_iter().chain(positions).flat_map(u64::to_be_bytes));
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for StreamPosition {
    type Err = StreamPositionError;

    fn from_str(text: &str) -> Result<StreamPosition, StreamPositionError> {
        read(text).ok_or(StreamPositionError)
    }
}

fn read(text: &str) -> Option<StreamPosition> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (payload, checksum) = bytes.split_last_chunk()?;
    let numbers = payload.strip_prefix(&[VERSION]).filter(|_| crc32fast::hash(payload).to_be_bytes() == *checksum)?;
    let (numbers, []) = numbers.as_chunks::<NUMBER_BYTES>() else { return None };
    let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_be_bytes).collect();
    let (&[table, stream], positions) = numbers.split_first_chunk()?;
    let (positions, []) = positions.as_chunks() else { return None };
    let next = positions.iter().map(|&[partition, next]| (PartitionId(partition), SequenceNumber(next))).collect();
    Some(StreamPosition { table: TableId(table), stream: StreamLabel(stream), next })
}

/// Where a stream reader continues in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NextRead {
    /// Read this shard, starting at this sequence number.
    At(ShardId, SequenceNumber),
    /// All listed shards have been read to their end.
    Exhausted,
    /// Some records that the reader has not read yet are no longer retained.
    Trimmed,
}

impl NextRead {
    /// Finds the shard to read at sequence number `next`, where 0 means the oldest retained record. `shards` lists the
    /// partition's shards, parents first.
    pub fn find(next: SequenceNumber, shards: &[Shard]) -> NextRead {
        let is_read = |shard: &&Shard| shard.closed.is_some_and(|closed| closed.ending < next);
        match shards.iter().find(|shard| !is_read(shard)) {
            None => NextRead::Exhausted,
            Some(shard) if next == SequenceNumber(0) => NextRead::At(shard.id, shard.starting),
            Some(shard) if next < shard.starting => NextRead::Trimmed,
            Some(shard) => NextRead::At(shard.id, next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_changelog::ShardClose;

    #[test]
    fn resume_token_round_trips_and_corrupt_tokens_are_rejected() {
        let next = [(4, 0), (5, 17), (u64::MAX, u64::MAX)].map(|(of, next)| (PartitionId(of), SequenceNumber(next)));
        for next in [BTreeMap::new(), next.into()] {
            let position = StreamPosition { table: TableId(3), stream: StreamLabel(1_700_000_000_000), next };
            let token = position.to_string();
            assert_eq!(token.parse(), Ok(position));
            for length in 0..token.len() {
                assert_eq!(
                    token[..length].parse::<StreamPosition>(),
                    Err(StreamPositionError),
                    "a truncated token must be rejected"
                );
                let other = if token.as_bytes()[length] == b'A' { "B" } else { "A" };
                let changed = format!("{}{other}{}", &token[..length], &token[length + 1..]);
                assert_eq!(changed.parse::<StreamPosition>(), Err(StreamPositionError), "{changed}");
            }
        }
        for text in ["", "beginning", "ä", "AQ"] {
            assert_eq!(text.parse::<StreamPosition>(), Err(StreamPositionError), "{text}");
        }
    }

    fn shard(tail: u32, starting: u64, ending: Option<u64>) -> Shard {
        let closed = ending.map(|ending| ShardClose { ending: SequenceNumber(ending), at_ms: 1 });
        Shard {
            id: ShardId { created_ms: 1, tail },
            parent: None,
            starting: SequenceNumber(starting),
            closed,
            ranges: Vec::new(),
        }
    }

    #[test]
    fn stream_reader_moves_through_shards_in_order_without_gaps() {
        let at = |tail, next| NextRead::At(ShardId { created_ms: 1, tail }, SequenceNumber(next));
        let all = [shard(1, 5, Some(9)), shard(2, 10, Some(12)), shard(3, 13, None)];
        for (next, expected) in [
            (0, at(1, 5)),
            (4, NextRead::Trimmed),
            (5, at(1, 5)),
            (9, at(1, 9)),
            (10, at(2, 10)),
            (13, at(3, 13)),
            (99, at(3, 99)),
        ] {
            assert_eq!(NextRead::find(SequenceNumber(next), &all), expected, "{next}");
        }
        // The last shard of a disabled stream may be empty.
        let ended = [shard(1, 5, Some(9)), shard(2, 10, Some(9))];
        for (next, expected) in [(0, at(1, 5)), (9, at(1, 9)), (10, NextRead::Exhausted)] {
            assert_eq!(NextRead::find(SequenceNumber(next), &ended), expected, "{next}");
        }
        assert_eq!(NextRead::find(SequenceNumber(0), &[]), NextRead::Exhausted);
        assert_eq!(NextRead::find(SequenceNumber(0), &ended[1..]), at(2, 10));
    }
}

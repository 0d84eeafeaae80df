//! The differences between the shards of a table's stream and those of a Kinesis stream.

use stator_catalog::STREAM_RETENTION_MS;
use stator_changelog::{SequenceNumber, ShardId};
use stator_kinesis_model::state as kinesis;
use std::{fmt, sync::Arc};

/// The shard that an event source mapping reads. It is displayed as its `ShardId`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Shard {
    /// A shard of a table's stream.
    Table {
        /// The shard's id.
        id: ShardId,
        /// The stream's ARN.
        source_arn: Arc<str>,
    },
    /// A shard of a Kinesis stream. A [`SequenceNumber`] holds the number of a record in the shard's log.
    Kinesis {
        /// The shard's index.
        index: u32,
        /// The ARN of the stream or of its consumer.
        source_arn: Arc<str>,
        /// The stream's retention.
        retention_ms: u64,
    },
}

impl Shard {
    /// Returns the mapping's `EventSourceArn`.
    pub fn source_arn(&self) -> &str {
        let (Shard::Table { source_arn, .. } | Shard::Kinesis { source_arn, .. }) = self;
        source_arn
    }

    /// Returns a sequence number as the function gets it.
    pub fn format_sequence(&self, sequence: SequenceNumber) -> String {
        match self {
            Shard::Table { .. } => sequence.to_string(),
            Shard::Kinesis { index, .. } => kinesis::SequenceNumber { shard: *index, number: sequence.0 }.to_string(),
        }
    }

    /// Parses the result of [`Shard::format_sequence`].
    pub(crate) fn parse_sequence(&self, text: &str) -> Option<SequenceNumber> {
        let Shard::Kinesis { index, .. } = self else { return text.parse().ok() };
        let parsed = kinesis::SequenceNumber::parse(text).filter(|parsed| parsed.shard == *index)?;
        Some(SequenceNumber(parsed.number))
    }

    /// Returns the id of a table's shard.
    pub(crate) fn table_shard(&self) -> Option<ShardId> {
        if let Shard::Table { id, .. } = self { Some(*id) } else { None }
    }

    pub(crate) fn retention_ms(&self) -> u64 {
        if let Shard::Kinesis { retention_ms, .. } = self { *retention_ms } else { STREAM_RETENTION_MS }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shard::Table { id, .. } => id.fmt(output),
            Shard::Kinesis { index, .. } => output.write_str(&kinesis::shard_id(*index)),
        }
    }
}

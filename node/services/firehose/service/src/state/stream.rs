//! The definition of a delivery stream.

use serde::{Deserialize, Serialize};
use stator_messages::EntityId;
use std::collections::BTreeMap;

/// The kind of the entity whose log holds the records of direct puts.
pub const LOG_KIND: u8 = 12;
/// The kind of the entity that holds the positions up to which the source is delivered.
pub const PROGRESS_KIND: u8 = 13;
/// The type of the only supported processor, which ends each record with a newline.
pub const APPEND_DELIMITER: &str = "AppendDelimiterToRecord";

/// A delivery stream, which AWS now calls a Firehose stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeliveryStream {
    /// `DeliveryStreamName`.
    pub name: String,
    /// A random number, from which the ids of the entities are derived.
    pub id: u64,
    /// `VersionId`, which starts at 1 and rises with each UpdateDestination.
    pub version: u64,
    /// `CreateTimestamp`, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// `LastUpdateTimestamp`, in milliseconds since the Unix epoch.
    pub updated_ms: Option<u64>,
    /// Set in a cloned or restored cluster, which must not write to the original's bucket. UpdateDestination clears it.
    pub is_paused: bool,
    /// The origin of the records.
    pub source: Source,
    /// The bucket and the format of its objects.
    pub destination: Destination,
    /// The tags, by key.
    pub tags: BTreeMap<String, String>,
}

/// The origin of a delivery stream's records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Source {
    /// PutRecord, PutRecordBatch and other services.
    DirectPut {
        /// `ThroughputHintInMBs`, which has no effect.
        throughput_hint: Option<u64>,
    },
    /// A Kinesis stream.
    Kinesis {
        /// `KinesisStreamARN`.
        stream_arn: String,
        /// The role that reads the stream.
        role_arn: String,
        /// The end of each shard's log when the delivery stream was created. Other shards are read from their start.
        /// A time would not do, because a shard's leader whose clock is behind gives new records an earlier one.
        start: Vec<(EntityId, u64)>,
    },
}

/// An S3 destination.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Destination {
    /// The role that writes the objects.
    pub role_arn: String,
    /// The name of the bucket.
    pub bucket: String,
    /// `Prefix`, which may have expressions.
    pub prefix: Option<String>,
    /// `FileExtension`. An empty one stands for the default.
    pub file_extension: Option<String>,
    /// `CustomTimeZone`. An empty one stands for UTC.
    pub time_zone: Option<String>,
    /// `BufferingHints.SizeInMBs`, in MiB before compression.
    pub size_mib: u64,
    /// `BufferingHints.IntervalInSeconds`.
    pub interval_s: u64,
    /// Whether `CompressionFormat` is `GZIP`.
    pub is_gzip: bool,
    /// `ProcessingConfiguration.Enabled`. If set, all processors are of the type [`APPEND_DELIMITER`].
    pub is_processing_enabled: bool,
    /// `ProcessingConfiguration.Processors`.
    pub processors: Vec<Processor>,
    /// The settings that are stored only to be described.
    pub unused: UnusedSettings,
}

/// An entry of `ProcessingConfiguration.Processors`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Processor {
    /// `Type`.
    pub kind: String,
    /// The names and values of the parameters, in the client's order.
    pub parameters: Vec<(String, String)>,
}

/// Settings without effect. Terraform plans a change unless they are described as it has set them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct UnusedSettings {
    /// `ErrorOutputPrefix`. Without transformations, no record can fail.
    pub error_output_prefix: Option<String>,
    /// The `LogGroupName` of disabled logging.
    pub log_group: Option<String>,
    /// The `LogStreamName` of disabled logging.
    pub log_stream: Option<String>,
    /// The retry duration of disabled dynamic partitioning in seconds, if the client has configured that feature.
    pub partitioning_retry_s: Option<u64>,
}

impl DeliveryStream {
    /// Returns the entity of the given kind. Both entities have the same token, and so the same leader.
    pub fn entity(&self, kind: u8) -> EntityId {
        EntityId::with_own_token(kind, self.id.into())
    }

    /// Returns an estimate of the size of the parts that can be large.
    pub(crate) fn variable_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 48;
        let Destination { prefix, processors, unused, .. } = &self.destination;
        let parameters = processors.iter().flat_map(|one| &one.parameters).map(|(name, value)| (name, value));
        let pairs = self.tags.iter().chain(parameters).map(|(name, value)| ENTRY_BYTES + name.len() + value.len());
        let texts = [prefix, &unused.error_output_prefix, &unused.log_group, &unused.log_stream];
        let shards = if let Source::Kinesis { start, .. } = &self.source { start.len() } else { 0 };
        pairs.chain(texts.into_iter().flatten().map(String::len)).sum::<usize>()
            + (processors.len() + shards) * ENTRY_BYTES
    }
}

impl Source {
    /// Returns the `DeliveryStreamType`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Source::DirectPut { .. } => "DirectPut",
            Source::Kinesis { .. } => "KinesisStreamAsSource",
        }
    }
}

impl Destination {
    /// Returns whether each record is followed by a newline.
    pub fn appends_newline(&self) -> bool {
        self.is_processing_enabled && self.processors.iter().any(|processor| processor.kind == APPEND_DELIMITER)
    }
}

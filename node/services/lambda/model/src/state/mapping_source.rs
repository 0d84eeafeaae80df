//! The three kinds of event source, and the view of the mappings of one kind.

use crate::state::{Mapping, Mappings};
use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, MappingId, StartingPosition, StreamLabel};
use stator_item::TableId;
use stator_kinesis_model::state::{Stream, StreamId, StreamStatus, Streams};
use std::{collections::BTreeMap, marker::PhantomData, ops::Deref, sync::Arc};

/// The resource from which a mapping reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EventSource {
    /// The stream of a table. The mapping's read positions are stored in the table's partitions.
    Table(Arc<TableSource>),
    /// An SQS queue. The mapping has no state outside the catalog.
    Queue(Arc<QueueSource>),
    /// A Kinesis stream. The mapping's progress in each shard is stored in an entity next to the shard.
    Kinesis(Arc<KinesisSource>),
}

impl EventSource {
    /// Returns the stream of a table as the source of a new mapping. The catalog adds the table's name.
    pub fn table(table: TableId, stream: StreamLabel, starting: StartingPosition) -> EventSource {
        EventSource::Table(Arc::new(TableSource { table, table_name: String::new(), stream, starting }))
    }

    /// Returns the queue with this ARN as a source.
    pub fn queue(arn: String) -> EventSource {
        EventSource::Queue(Arc::new(QueueSource { arn }))
    }

    /// Returns a Kinesis stream as a source. `arn` is that of the stream or of one of its consumers.
    pub fn kinesis(arn: String, stream: StreamId, start: KinesisStart) -> EventSource {
        EventSource::Kinesis(Arc::new(KinesisSource { arn, stream, start }))
    }

    /// Returns whether both are the same queue or stream.
    pub(super) fn has_resource_of(&self, other: &EventSource) -> bool {
        match (self, other) {
            (EventSource::Table(a), EventSource::Table(b)) => (a.table, a.stream) == (b.table, b.stream),
            (EventSource::Queue(a), EventSource::Queue(b)) => a.arn == b.arn,
            (EventSource::Kinesis(a), EventSource::Kinesis(b)) => a.stream == b.stream,
            _ => false,
        }
    }

    /// Returns the ARN of a queue, a Kinesis stream or a consumer. That of a table's stream is not stored.
    pub fn stored_arn(&self) -> Option<&str> {
        match self {
            EventSource::Table(_) => None,
            EventSource::Queue(queue) => Some(&queue.arn),
            EventSource::Kinesis(stream) => Some(&stream.arn),
        }
    }
}

/// See [`EventSource::Table`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableSource {
    /// The id of the stream's table, which may have been deleted.
    pub table: TableId,
    /// The table's name, which is part of the stream's ARN.
    pub table_name: String,
    /// The label that identifies the stream among the table's streams.
    pub stream: StreamLabel,
    /// The position at which the mapping starts to read the stream.
    pub starting: StartingPosition,
}

/// See [`EventSource::Queue`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QueueSource {
    /// The queue's ARN. The mapping also reads a queue that is created again under this name.
    pub arn: String,
}

impl QueueSource {
    /// Returns the name of the queue.
    pub fn name(&self) -> &str {
        self.arn.rsplit(':').next().unwrap_or_default()
    }
}

/// See [`EventSource::Kinesis`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KinesisSource {
    /// The ARN of the stream, or of one of its consumers.
    pub arn: String,
    /// The stream's id. The mapping does not read a later stream with the same name.
    pub stream: StreamId,
    /// The position at which the mapping starts to read.
    pub start: KinesisStart,
}

impl KinesisSource {
    /// Returns the name of the stream.
    pub fn name(&self) -> &str {
        self.arn.split('/').nth(1).unwrap_or_default()
    }

    /// Returns the stream, unless it is deleted or the consumer is deregistered.
    pub fn find<'c>(&self, catalog: &'c Catalog) -> Option<&'c Arc<Stream>> {
        kinesis_source(catalog, &self.arn).filter(|stream| stream.id == self.stream)
    }
}

/// The `StartingPosition` of the mapping of a Kinesis stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KinesisStart {
    /// `TRIM_HORIZON`.
    TrimHorizon,
    /// `LATEST`, with the number of the next record of each shard at the mapping's creation, by the shard's index.
    /// Other shards were empty or did not exist, and are read from their beginning.
    Latest(Arc<BTreeMap<u32, u64>>),
    /// `AT_TIMESTAMP`, in milliseconds since 1970.
    AtTimestamp(u64),
}

impl KinesisStart {
    /// Returns the position's name in the Lambda API.
    pub fn name(&self) -> &'static str {
        match self {
            KinesisStart::TrimHorizon => "TRIM_HORIZON",
            KinesisStart::Latest(_) => "LATEST",
            KinesisStart::AtTimestamp(_) => "AT_TIMESTAMP",
        }
    }

    /// Returns the lowest record number to read in the shard with this index.
    pub fn first_number(&self, shard: u32) -> u64 {
        if let KinesisStart::Latest(ends) = self { ends.get(&shard).copied().unwrap_or(0) } else { 0 }
    }

    /// Returns the `StartingPositionTimestamp`, in milliseconds since 1970.
    pub fn timestamp_ms(&self) -> Option<u64> {
        if let KinesisStart::AtTimestamp(time_ms) = self { Some(*time_ms) } else { None }
    }

    /// Returns the position in a restored or cloned stream, which has no records.
    pub fn in_empty_stream(&self) -> KinesisStart {
        if let KinesisStart::Latest(_) = self { KinesisStart::Latest(Arc::default()) } else { self.clone() }
    }

    pub(super) fn position_count(&self) -> usize {
        if let KinesisStart::Latest(ends) = self { ends.len() } else { 0 }
    }
}

/// Returns the stream that has this ARN, or a consumer with this ARN, unless it is being deleted.
pub fn kinesis_source<'c>(catalog: &'c Catalog, arn: &str) -> Option<&'c Arc<Stream>> {
    let streams = catalog.section::<Streams>();
    let stream = streams.stream_by_arn(arn).or_else(|| Some(streams.consumer_by_arn(arn)?.0));
    stream.filter(|stream| stream.status != StreamStatus::Deleting)
}

/// The content of one variant of [`EventSource`].
pub trait SourceKind: 'static {
    /// Returns the source if it is of this kind.
    fn of(source: &EventSource) -> Option<&Arc<Self>>;
}

impl SourceKind for TableSource {
    fn of(source: &EventSource) -> Option<&Arc<TableSource>> {
        if let EventSource::Table(source) = source { Some(source) } else { None }
    }
}

impl SourceKind for QueueSource {
    fn of(source: &EventSource) -> Option<&Arc<QueueSource>> {
        if let EventSource::Queue(source) = source { Some(source) } else { None }
    }
}

impl SourceKind for KinesisSource {
    fn of(source: &EventSource) -> Option<&Arc<KinesisSource>> {
        if let EventSource::Kinesis(source) = source { Some(source) } else { None }
    }
}

/// A [`Mapping`] whose source is known to be an `S`. Clones share the data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MappingOf<S> {
    mapping: Arc<Mapping>,
    /// The resource from which the mapping reads.
    pub source: Arc<S>,
}

/// The mapping of a table's stream.
pub type TableMapping = MappingOf<TableSource>;
/// The mapping of a queue.
pub type QueueMapping = MappingOf<QueueSource>;
/// The mapping of a Kinesis stream.
pub type KinesisMapping = MappingOf<KinesisSource>;

impl<S: SourceKind> MappingOf<S> {
    /// Returns `None` if the mapping has another kind of source.
    pub fn new(mapping: &Arc<Mapping>) -> Option<MappingOf<S>> {
        S::of(&mapping.source).map(|source| MappingOf { mapping: mapping.clone(), source: source.clone() })
    }
}

impl<S> Deref for MappingOf<S> {
    type Target = Mapping;

    fn deref(&self) -> &Mapping {
        &self.mapping
    }
}

/// The mappings whose source is an `S`.
pub struct MappingsOf<'c, S>(pub(super) &'c Mappings, pub(super) PhantomData<S>);

impl<'c, S: SourceKind> MappingsOf<'c, S> {
    /// Returns the mapping with the given id.
    pub fn get(&self, id: MappingId) -> Option<MappingOf<S>> {
        MappingOf::new(self.0.get(id)?)
    }

    /// Returns the first mapping whose id is not below `id`.
    pub fn first_from(&self, id: MappingId) -> Option<MappingOf<S>> {
        self.0.0.range(id..).find_map(|(_, mapping)| MappingOf::new(mapping))
    }

    /// Returns the mappings, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = MappingOf<S>> + use<'c, S> {
        self.0.iter().filter_map(MappingOf::new)
    }
}

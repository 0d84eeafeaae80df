//! The event source mappings of queues and Kinesis streams in a snapshot, without their last results and positions.

use serde::{Deserialize, Serialize};
use stator_aws::tags::Tags;
use stator_catalog::{Catalog, MappingId, section::Step};
use stator_kinesis_model::state::StreamId;
use stator_lambda_model::state::{EventSource, KinesisStart, LambdaCatalog, Mapping, MappingChange, MappingSettings};

/// A mapping, whose source has the fields of `S`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredMapping<S> {
    /// The mapping's UUID.
    pub id: MappingId,
    #[serde(flatten)]
    source: S,
    /// The function and the batching settings.
    pub settings: MappingSettings,
    /// Whether the mapping was enabled.
    pub enabled: bool,
    tags: Tags,
}

/// The source of a queue's mapping.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredQueue {
    queue_arn: String,
}

/// The source of a Kinesis stream's mapping.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredStream {
    source_arn: String,
    stream: StreamId,
    start: KinesisStart,
}

/// The stored form of an event source.
pub trait StoredSource {
    /// Returns the source, and its kind and name for the operator.
    fn restore(&self) -> (EventSource, String);
}

impl StoredSource for StoredQueue {
    fn restore(&self) -> (EventSource, String) {
        let name = self.queue_arn.rsplit(':').next().unwrap_or_default();
        (EventSource::queue(self.queue_arn.clone()), format!("queue {name}"))
    }
}

impl StoredSource for StoredStream {
    fn restore(&self) -> (EventSource, String) {
        let name = self.source_arn.split('/').nth(1).unwrap_or_default();
        (EventSource::kinesis(self.source_arn.clone(), self.stream, self.start.clone()), format!("stream {name}"))
    }
}

impl<S: StoredSource> StoredMapping<S> {
    fn new(mapping: &Mapping, source: S) -> StoredMapping<S> {
        let Mapping { id, settings, enabled, tags, .. } = mapping.clone();
        StoredMapping { id, source, settings, enabled, tags }
    }

    /// Returns the kind and the name of the source, for the operator.
    pub fn source_name(&self) -> String {
        self.source.restore().1
    }

    /// Returns the step that creates the mapping disabled, unless the catalog has it.
    pub(super) fn step(&self, catalog: &Catalog) -> Option<Step> {
        catalog.mappings().get(self.id).is_none().then(|| {
            let ((source, name), id) = (self.source.restore(), self.id);
            let (settings, tags) = (self.settings.clone(), self.tags.clone());
            let change = MappingChange::Create { id, source, settings, enabled: false, tags };
            Step { resource: format!("mapping {id} of {name}"), change: Some(change.into()) }
        })
    }
}

pub(super) fn of_queues(catalog: &Catalog) -> Vec<StoredMapping<StoredQueue>> {
    let all = catalog.queue_mappings().iter();
    all.map(|one| StoredMapping::new(&one, StoredQueue { queue_arn: one.source.arn.clone() })).collect()
}

/// Returns the mappings of the Kinesis streams that exist.
pub(super) fn of_streams(catalog: &Catalog) -> Vec<StoredMapping<StoredStream>> {
    let all = catalog.kinesis_mappings().iter().filter(|one| one.source.find(catalog).is_some());
    all.map(|one| {
        let (source_arn, start) = (one.source.arn.clone(), one.source.start.in_empty_stream());
        StoredMapping::new(&one, StoredStream { source_arn, stream: one.source.stream, start })
    })
    .collect()
}

//! Event source mappings that invoke a function with the records of a Kinesis stream.
//!
//! A mapping has its starting position from its creation on, so its changes complete at once. Its progress in each
//! shard is stored in an entity next to the shard.

use crate::state::{MAPPINGS_MAX, MAPPINGS_OF_STREAM_MAX, MappingSettings, ProcessingResult, check_tags};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    Catalog, CatalogRefusal, Change, MappingId, Outcome, Stamp,
    section::{Event, Section, Unused},
};
use stator_kinesis_model::state::{Stream, StreamId, StreamStatus, Streams};
use std::{collections::BTreeMap, sync::Arc};

/// The most shard positions in all mappings that start at `LATEST`, because every node has a copy of the catalog.
const LATEST_POSITIONS_MAX: usize = 200_000;

/// The `StartingPosition` of a mapping.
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

    fn position_count(&self) -> usize {
        if let KinesisStart::Latest(ends) = self { ends.len() } else { 0 }
    }
}

/// An event source mapping from a Kinesis stream to a function.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KinesisMapping {
    /// The mapping's UUID.
    pub id: MappingId,
    /// The ARN of the stream, or of one of its consumers.
    pub source_arn: String,
    /// The stream's id. The mapping does not read a later stream with the same name.
    pub stream: StreamId,
    /// The position at which the mapping starts to read.
    pub start: KinesisStart,
    /// The function to invoke, and the batching and retry settings.
    pub settings: MappingSettings,
    /// Whether the mapping reads records.
    pub enabled: bool,
    /// The time of the last change, in milliseconds since 1970.
    pub modified_ms: u64,
    /// The result of the most recent invocations.
    pub result: ProcessingResult,
    /// Tag values by tag key.
    pub tags: BTreeMap<String, String>,
}

impl KinesisMapping {
    /// Returns the name of the stream.
    pub fn stream_name(&self) -> &str {
        self.source_arn.split('/').nth(1).unwrap_or_default()
    }

    /// Returns the stream, unless it is deleted or the mapping's consumer is deregistered.
    pub fn source<'c>(&self, catalog: &'c Catalog) -> Option<&'c Arc<Stream>> {
        kinesis_source(catalog, &self.source_arn).filter(|stream| stream.id == self.stream)
    }
}

/// Returns the stream that has this ARN, or a consumer with this ARN, unless it is being deleted.
pub fn kinesis_source<'c>(catalog: &'c Catalog, arn: &str) -> Option<&'c Arc<Stream>> {
    let streams = catalog.section::<Streams>();
    let stream = streams.stream_by_arn(arn).or_else(|| Some(streams.consumer_by_arn(arn)?.0));
    stream.filter(|stream| stream.status != StreamStatus::Deleting)
}

/// All mappings of Kinesis streams by id.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct KinesisMappings(BTreeMap<MappingId, Arc<KinesisMapping>>);

/// A catalog change to the mapping of a Kinesis stream.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum KinesisMappingChange {
    /// Creates a mapping, whose `modified_ms` and `result` are ignored. Fails with `NoSuchStream` without its source.
    Create(Box<KinesisMapping>),
    /// Changes a mapping (UpdateEventSourceMapping).
    Update {
        /// The mapping's UUID.
        id: MappingId,
        /// The settings that the caller has read. If they have changed since, the change fails with `MappingBusy`.
        expected: Box<MappingSettings>,
        /// The new settings, which replace all current ones.
        settings: Box<MappingSettings>,
        /// Whether to enable the mapping. `None` leaves this unchanged.
        enabled: Option<bool>,
    },
    /// Deletes a mapping.
    Delete(MappingId),
    /// Records the result of the mapping's most recent invocations.
    Result(MappingId, ProcessingResult),
    /// Sets and removes tags.
    ChangeTags {
        /// The mapping's UUID.
        id: MappingId,
        /// The tags to add or overwrite.
        set: BTreeMap<String, String>,
        /// The keys of the tags to remove.
        remove: Vec<String>,
    },
}

impl KinesisMappings {
    /// Returns the mapping with the given id.
    pub fn get(&self, id: MappingId) -> Option<&Arc<KinesisMapping>> {
        self.0.get(&id)
    }

    /// Returns the first mapping whose id is not below `id`.
    pub fn first_from(&self, id: MappingId) -> Option<&Arc<KinesisMapping>> {
        self.0.range(id..).next().map(|(_, mapping)| mapping)
    }

    /// Returns all mappings, ordered by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<KinesisMapping>> {
        self.0.values()
    }

    fn check_new(&self, new: &KinesisMapping) -> Result<(), CatalogRefusal> {
        let of_stream = self.iter().filter(|other| other.stream == new.stream).count();
        let positions: usize = self.iter().map(|other| other.start.position_count()).sum();
        if self.0.contains_key(&new.id) {
            Err(CatalogRefusal::MappingExists(new.id))
        } else if self.0.len() >= MAPPINGS_MAX || of_stream >= MAPPINGS_OF_STREAM_MAX {
            Err(CatalogRefusal::LimitExceeded(format!(
                "Too many event source mappings: the limit for Kinesis is {MAPPINGS_OF_STREAM_MAX} per stream and \
                 {MAPPINGS_MAX} in total"
            )))
        } else if positions + new.start.position_count() > LATEST_POSITIONS_MAX {
            Err(CatalogRefusal::LimitExceeded(format!(
                "The mappings that start at LATEST can have at most {LATEST_POSITIONS_MAX} shards in total. Use \
                 AT_TIMESTAMP, or delete some of them"
            )))
        } else {
            Ok(())
        }
    }
}

/// Returns the mapping as it is after the change, or before it if the change deletes it.
fn changed(catalog: &Catalog, change: KinesisMappingChange, now_ms: u64) -> Result<KinesisMapping, CatalogRefusal> {
    let all = catalog.section::<KinesisMappings>();
    let known = |id| all.get(id).map(|known| KinesisMapping::clone(known)).ok_or(CatalogRefusal::NoSuchMapping(id));
    let mapping = match change {
        KinesisMappingChange::Create(new) => {
            new.source(catalog).ok_or(CatalogRefusal::NoSuchStream)?;
            all.check_new(&new)?;
            KinesisMapping { modified_ms: now_ms, result: ProcessingResult::NoRecords, ..*new }
        }
        KinesisMappingChange::Update { id, expected, settings, enabled } => {
            let known = known(id)?;
            if known.settings != *expected {
                return Err(CatalogRefusal::MappingBusy(id));
            }
            let enabled = enabled.unwrap_or(known.enabled);
            KinesisMapping { settings: *settings, enabled, modified_ms: now_ms, ..known }
        }
        KinesisMappingChange::Delete(id) => known(id)?,
        KinesisMappingChange::Result(id, result) => KinesisMapping { result, ..known(id)? },
        KinesisMappingChange::ChangeTags { id, set, remove } => {
            let mut mapping = known(id)?;
            mapping.tags.extend(set);
            mapping.tags.retain(|key, _| !remove.contains(key));
            mapping
        }
    };
    check_tags(mapping.tags.len())?;
    let is_duplicate = |other: &&Arc<KinesisMapping>| {
        other.id != mapping.id
            && (other.stream, &other.source_arn) == (mapping.stream, &mapping.source_arn)
            && other.settings.function == mapping.settings.function
    };
    match all.iter().find(is_duplicate) {
        Some(duplicate) => Err(CatalogRefusal::MappingExists(duplicate.id)),
        None => Ok(mapping),
    }
}

stator_format::first_version!(1, KinesisMappings => "catalog's event source mappings of Kinesis streams");

impl Section for KinesisMappings {
    const NUMBER: u8 = 136;
    type Change = KinesisMappingChange;
    type Outcome = Arc<KinesisMapping>;
    type Refusal = Unused;

    fn apply(change: KinesisMappingChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let deletes = matches!(change, KinesisMappingChange::Delete(_));
        let mapping = Arc::new(changed(catalog, change, at.now_ms)?);
        let KinesisMappings(all) = catalog.section_mut::<KinesisMappings>();
        if deletes {
            all.remove(&mapping.id);
        } else {
            all.insert(mapping.id, mapping.clone());
        }
        Ok(Outcome::of::<KinesisMappings>(mapping))
    }

    stator_catalog::section_vtable!();

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        let Event::Cloned(at) = event else { return };
        for mapping in catalog.section_mut::<KinesisMappings>().0.values_mut().map(Arc::make_mut) {
            (mapping.enabled, mapping.modified_ms) = (false, at.now_ms);
            mapping.start = mapping.start.in_empty_stream();
        }
    }
}

stator_catalog::section_from!(KinesisMappings: KinesisMappingChange => Change);

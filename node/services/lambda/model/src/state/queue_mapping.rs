//! Event source mappings that invoke a function with the messages of an SQS queue.
//!
//! Unlike a stream's mapping, such a mapping has no state outside the catalog, so its changes complete at once.

use crate::state::{MAPPINGS_MAX, ProcessingResult, check_tags};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    Catalog, CatalogRefusal, Change, MappingId, Outcome, Stamp,
    section::{Event, Section, Unused},
};
use std::{collections::BTreeMap, sync::Arc};

/// The modifiable settings of a queue's mapping. Source of ranges and defaults: Lambda Developer Guide, "Lambda
/// parameters for Amazon SQS event source mappings".
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QueueMappingSettings {
    /// The ARN of the function to invoke, optionally with a version or alias.
    pub function: String,
    /// The maximum number of messages per invocation, from 1 to 10,000, or to 10 for a FIFO queue.
    pub batch_size: u32,
    /// How long to gather messages before invoking the function, in seconds, up to 300.
    pub batching_window_s: u32,
    /// Whether the function's response lists the messages that failed (`ReportBatchItemFailures`).
    pub reports_failures: bool,
    /// Filter patterns, of which a message must match at least one. If empty, all messages pass.
    pub filters: Vec<String>,
    /// `ScalingConfig.MaximumConcurrency`, from 2 to 1,000.
    pub concurrency_max: Option<u32>,
    /// Whether `MetricsConfig` includes `EventCount`.
    pub counts_events: bool,
}

impl QueueMappingSettings {
    /// Returns the default settings of CreateEventSourceMapping for the given function ARN.
    pub fn new(function: String) -> QueueMappingSettings {
        QueueMappingSettings {
            function,
            batch_size: 10,
            batching_window_s: 0,
            reports_failures: false,
            filters: Vec::new(),
            concurrency_max: None,
            counts_events: false,
        }
    }
}

/// An event source mapping from a queue to a function.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QueueMapping {
    /// The mapping's UUID.
    pub id: MappingId,
    /// The queue's ARN. The mapping also reads a queue that is created again under this name.
    pub queue_arn: String,
    /// The function to invoke, and the batching settings.
    pub settings: QueueMappingSettings,
    /// Whether the mapping receives messages.
    pub enabled: bool,
    /// The time of the last change, in milliseconds since 1970.
    pub modified_ms: u64,
    /// The result of the most recent invocations.
    pub result: ProcessingResult,
    /// Tag values by tag key.
    pub tags: BTreeMap<String, String>,
}

impl QueueMapping {
    /// Returns the name of the queue.
    pub fn queue_name(&self) -> &str {
        self.queue_arn.rsplit(':').next().unwrap_or_default()
    }
}

/// All mappings of queues by id.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct QueueMappings(BTreeMap<MappingId, Arc<QueueMapping>>);

/// A catalog change to a queue's mapping.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum QueueMappingChange {
    /// Creates a mapping, whose `modified_ms` and `result` are ignored. Neither its queue nor its function need exist,
    /// so a restore can create them in any order.
    Create(Box<QueueMapping>),
    /// Changes a mapping (UpdateEventSourceMapping).
    Update {
        /// The mapping's UUID.
        id: MappingId,
        /// The settings that the caller has read. If they have changed since, the change fails with `MappingBusy`.
        expected: Box<QueueMappingSettings>,
        /// The new settings, which replace all current ones.
        settings: QueueMappingSettings,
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

impl QueueMappings {
    /// Returns the mapping with the given id.
    pub fn get(&self, id: MappingId) -> Option<&Arc<QueueMapping>> {
        self.0.get(&id)
    }

    /// Returns all mappings, ordered by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<QueueMapping>> {
        self.0.values()
    }

    /// Returns the mapping as it is after the change, or before it if the change deletes it.
    fn changed(&self, change: QueueMappingChange, modified_ms: u64) -> Result<QueueMapping, CatalogRefusal> {
        let known = |id| self.get(id).map(|known| QueueMapping::clone(known)).ok_or(CatalogRefusal::NoSuchMapping(id));
        let mapping = match change {
            QueueMappingChange::Create(new) if self.0.contains_key(&new.id) => {
                return Err(CatalogRefusal::MappingExists(new.id));
            }
            QueueMappingChange::Create(_) if self.0.len() >= MAPPINGS_MAX => {
                let text = format!("Too many event source mappings: the limit for queues is {MAPPINGS_MAX}");
                return Err(CatalogRefusal::LimitExceeded(text));
            }
            QueueMappingChange::Create(new) => {
                QueueMapping { modified_ms, result: ProcessingResult::NoRecords, ..*new }
            }
            QueueMappingChange::Update { id, expected, settings, enabled } => {
                let known = known(id)?;
                if known.settings != *expected {
                    return Err(CatalogRefusal::MappingBusy(id));
                }
                QueueMapping { settings, enabled: enabled.unwrap_or(known.enabled), modified_ms, ..known }
            }
            QueueMappingChange::Delete(id) => known(id)?,
            QueueMappingChange::Result(id, result) => QueueMapping { result, ..known(id)? },
            QueueMappingChange::ChangeTags { id, set, remove } => {
                let mut mapping = known(id)?;
                mapping.tags.extend(set);
                mapping.tags.retain(|key, _| !remove.contains(key));
                mapping
            }
        };
        check_tags(mapping.tags.len())?;
        let is_duplicate = |other: &&Arc<QueueMapping>| {
            other.id != mapping.id
                && other.queue_arn == mapping.queue_arn
                && other.settings.function == mapping.settings.function
        };
        match self.iter().find(is_duplicate) {
            Some(duplicate) => Err(CatalogRefusal::MappingExists(duplicate.id)),
            None => Ok(mapping),
        }
    }
}

stator_format::first_version!(1, QueueMappings => "catalog's event source mappings of queues");

impl Section for QueueMappings {
    const NUMBER: u8 = 134;
    type Change = QueueMappingChange;
    type Outcome = Arc<QueueMapping>;
    type Refusal = Unused;

    fn apply(change: QueueMappingChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let deletes = matches!(change, QueueMappingChange::Delete(_));
        let mapping = Arc::new(catalog.section::<QueueMappings>().changed(change, at.now_ms)?);
        let QueueMappings(all) = catalog.section_mut::<QueueMappings>();
        if deletes {
            all.remove(&mapping.id);
        } else {
            all.insert(mapping.id, mapping.clone());
        }
        Ok(Outcome::of::<QueueMappings>(mapping))
    }

    stator_catalog::section_vtable!();

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        let Event::Cloned(at) = event else { return };
        for mapping in catalog.section_mut::<QueueMappings>().0.values_mut().filter(|mapping| mapping.enabled) {
            *mapping =
                Arc::new(QueueMapping { enabled: false, modified_ms: at.now_ms, ..QueueMapping::clone(mapping) });
        }
    }
}

stator_catalog::section_from!(QueueMappings: QueueMappingChange => Change);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::LambdaCatalog;

    fn create(id: u128, function: &str) -> QueueMappingChange {
        QueueMappingChange::Create(Box::new(QueueMapping {
            id: MappingId(id),
            queue_arn: "arn:aws:sqs:us-east-1:000000000000:jobs".to_owned(),
            settings: QueueMappingSettings::new(function.to_owned()),
            enabled: true,
            modified_ms: 0,
            result: ProcessingResult::NoRecords,
            tags: BTreeMap::new(),
        }))
    }

    #[test]
    fn second_mapping_between_a_queue_and_a_function_is_refused_until_the_first_is_deleted() {
        let mut catalog = Catalog::default();
        let mut apply = |change| QueueMappings::apply(change, &mut catalog, &Stamp { now_ms: 5 }).err();
        let (settings, exists) =
            (QueueMappingSettings::new("f".into()), Some(CatalogRefusal::MappingExists(MappingId(1))));
        assert_eq!((apply(create(1, "f")), apply(create(2, "g"))), (None, None));
        assert_eq!(apply(create(3, "f")), exists);
        let update = |expected: &str| QueueMappingChange::Update {
            id: MappingId(2),
            expected: Box::new(QueueMappingSettings::new(expected.into())),
            settings: settings.clone(),
            enabled: None,
        };
        assert_eq!(apply(update("g")), exists);
        assert_eq!(apply(update("outdated")), Some(CatalogRefusal::MappingBusy(MappingId(2))));
        assert_eq!((apply(QueueMappingChange::Delete(MappingId(1))), apply(create(3, "f"))), (None, None));
    }

    #[test]
    fn clone_disables_the_mappings_of_queues() {
        let (mut catalog, at) = (Catalog::default(), Stamp { now_ms: 5 });
        QueueMappings::apply(create(1, "f"), &mut catalog, &at).unwrap();
        QueueMappings::on_event(&mut catalog, Event::Cloned(&at));
        assert!(!catalog.queue_mappings().get(MappingId(1)).unwrap().enabled);
    }
}

//! Event source mappings, which invoke a function with the records of a stream or the messages of a queue.
//!
//! The change of a table's mapping is complete once the table's partitions have applied it. The changes of other
//! mappings are complete at once, so those are only ever `Enabled` or `Disabled`.

use crate::state::EventSource;
use serde::{Deserialize, Serialize};
use stator_aws::tags::Tags;
use stator_catalog::MappingId;
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of event source mappings per stream.
pub const MAPPINGS_OF_STREAM_MAX: usize = 100;
/// Maximum number of event source mappings of each kind of source.
pub const MAPPINGS_MAX: usize = 10_000;

/// The `State` of an event source mapping in the Lambda API.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MappingState {
    /// The mapping is being created: not all of the table's partitions have recorded where it starts reading.
    Creating,
    /// The mapping was enabled, but not all partitions have applied that yet.
    Enabling,
    /// The mapping delivers records to its function.
    Enabled,
    /// The settings were changed, but not all partitions have applied them yet.
    Updating,
    /// The mapping was disabled, but not all partitions have applied that yet.
    Disabling,
    /// The mapping is paused.
    Disabled,
    /// Not all partitions have removed the mapping yet.
    Deleting,
}

impl MappingState {
    /// Returns the state's name in the Lambda API.
    pub fn name(self) -> &'static str {
        match self {
            MappingState::Creating => "Creating",
            MappingState::Enabling => "Enabling",
            MappingState::Enabled => "Enabled",
            MappingState::Updating => "Updating",
            MappingState::Disabling => "Disabling",
            MappingState::Disabled => "Disabled",
            MappingState::Deleting => "Deleting",
        }
    }
}

/// The destination for records that the function could not process (`DestinationConfig.OnFailure`).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Destination {
    /// The ARN of a function, which is invoked with a report about the failed batch.
    Function(String),
    /// The name of a table, which receives one item for each failed record.
    Table(String),
    /// The name of a bucket, which receives one object for each failed batch.
    Bucket(String),
    /// The ARN of a queue or topic, which receives one message for each failed batch.
    QueueOrTopic(String),
}

/// The modifiable settings of an event source mapping. Source of ranges and defaults: Lambda Developer Guide, "DynamoDB
/// event source mapping parameters" and "Lambda parameters for Amazon SQS event source mappings".
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MappingSettings {
    /// The ARN of the function to invoke, optionally with a version or alias.
    pub function: String,
    /// The maximum number of records per invocation, from 1 to 10,000.
    pub batch_size: u32,
    /// How long to gather records before invoking the function, in seconds, up to 300.
    pub batching_window_s: u32,
    /// The number of concurrent invocations per shard, from 1 to 10.
    #[serde(default = "one")]
    pub parallelization: u32,
    /// The maximum number of retries of a failed invocation, up to 10,000. `None` means no limit.
    pub retries_max: Option<u32>,
    /// The age in seconds above which records are skipped. `None` means no limit.
    pub age_max_s: Option<u32>,
    /// Whether a failed batch is split in half and retried (`BisectBatchOnFunctionError`).
    #[serde(default)]
    pub bisects: bool,
    /// The length of a tumbling window in seconds, up to 900. 0 disables tumbling windows.
    #[serde(default)]
    pub tumbling_window_s: u32,
    /// Whether the function's response lists the records that failed (`ReportBatchItemFailures`).
    pub reports_failures: bool,
    /// The destination for records that could not be processed, if any.
    pub on_failure: Option<Destination>,
    /// Filter patterns, of which a record must match at least one. If empty, all records pass.
    pub filters: Vec<String>,
    /// Whether `MetricsConfig` includes `EventCount`.
    pub counts_events: bool,
    /// `ScalingConfig.MaximumConcurrency`, from 2 to 1,000. Only for a queue.
    #[serde(default)]
    pub concurrency_max: Option<u32>,
}

/// Backups may store the mapping of a queue without the settings that only streams use.
fn one() -> u32 {
    1
}

impl MappingSettings {
    /// Returns the default settings of CreateEventSourceMapping for the given function ARN.
    pub fn new(function: String) -> MappingSettings {
        MappingSettings {
            function,
            batch_size: 100,
            batching_window_s: 0,
            parallelization: 1,
            retries_max: None,
            age_max_s: None,
            bisects: false,
            tumbling_window_s: 0,
            reports_failures: false,
            on_failure: None,
            filters: Vec::new(),
            counts_events: false,
            concurrency_max: None,
        }
    }

    /// Like [`MappingSettings::new`], for a queue.
    pub fn for_queue(function: String) -> MappingSettings {
        MappingSettings { batch_size: 10, ..MappingSettings::new(function) }
    }
}

/// The result of a mapping's most recent invocations (`LastProcessingResult`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProcessingResult {
    /// No records have been processed yet.
    NoRecords,
    /// The function processed the records successfully.
    Ok,
    /// The invocation failed.
    Problem,
    /// The stream's resource policy does not allow the function's IAM role to read the stream.
    Denied,
}

impl ProcessingResult {
    /// Returns the text that the Lambda API reports as `LastProcessingResult`.
    pub fn text(self) -> &'static str {
        match self {
            ProcessingResult::NoRecords => "No records processed",
            ProcessingResult::Ok => "OK",
            ProcessingResult::Problem => "PROBLEM: Function call failed",
            ProcessingResult::Denied => {
                "PROBLEM: The function's role lacks permission to read the stream, or a policy denies it"
            }
        }
    }
}

/// An event source mapping.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mapping {
    /// The mapping's UUID.
    pub id: MappingId,
    /// The resource from which the mapping reads.
    pub source: EventSource,
    /// The function to invoke, and the batching and retry settings.
    pub settings: MappingSettings,
    /// The mapping's lifecycle state.
    pub state: MappingState,
    /// Whether the client has enabled the mapping. `state` may lag behind this.
    pub enabled: bool,
    /// A version number that increases with every change of the mapping's state or settings.
    pub version: u64,
    /// The time of the last change, in milliseconds since 1970.
    pub modified_ms: u64,
    /// The result of the most recent invocations.
    pub result: ProcessingResult,
    /// Tag values by tag key.
    pub tags: Tags,
}

impl Mapping {
    /// Returns whether the mapping delivers records to its function, which it also does during an update.
    pub fn runs(&self) -> bool {
        matches!(self.state, MappingState::Enabling | MappingState::Enabled | MappingState::Updating)
    }

    /// Returns whether all of the table's partitions have recorded where in the stream the mapping starts reading, and
    /// the mapping is not being deleted.
    pub fn has_started(&self) -> bool {
        !matches!(self.state, MappingState::Creating | MappingState::Deleting)
    }
}

/// All event source mappings by id.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Mappings(pub(crate) BTreeMap<MappingId, Arc<Mapping>>);

impl Mappings {
    /// Returns the mapping with the given id.
    pub fn get(&self, id: MappingId) -> Option<&Arc<Mapping>> {
        self.0.get(&id)
    }

    /// Returns all mappings, ordered by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Mapping>> {
        self.0.values()
    }
}

/// A catalog change to an event source mapping.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum MappingChange {
    /// Creates a mapping (CreateEventSourceMapping).
    Create {
        /// The new mapping's UUID.
        id: MappingId,
        /// The resource from which to read. A stream must exist. A queue need not, nor does the function, so that a
        /// restore can create them in any order.
        source: EventSource,
        /// The function to invoke, and the batching and retry settings.
        settings: MappingSettings,
        /// Whether the mapping starts enabled.
        enabled: bool,
        /// Tag values by tag key.
        tags: Tags,
    },
    /// Changes a mapping (UpdateEventSourceMapping).
    Update {
        /// The mapping's UUID.
        id: MappingId,
        /// The settings that the caller has read. If they have changed since, the change fails with `MappingBusy`.
        expected: Option<Box<MappingSettings>>,
        /// The new settings, which replace all current ones.
        settings: MappingSettings,
        /// Whether to enable the mapping. `None` leaves this unchanged.
        enabled: Option<bool>,
    },
    /// Starts deleting a mapping (DeleteEventSourceMapping).
    Delete {
        /// The mapping's UUID.
        id: MappingId,
    },
    /// Records that all partitions of the table have applied the given version of the mapping.
    Ready {
        /// The mapping's UUID.
        id: MappingId,
        /// The version of the event source mapping that all partitions have applied.
        version: u64,
    },
    /// Records the result of the mapping's most recent invocations.
    Result {
        /// The mapping's UUID.
        id: MappingId,
        /// The new `LastProcessingResult`.
        result: ProcessingResult,
    },
    /// Sets and removes tags (TagResource and UntagResource), in any state of the mapping.
    ChangeTags {
        /// The mapping's UUID.
        id: MappingId,
        /// The tags to add or overwrite.
        set: Tags,
        /// The keys of the tags to remove.
        remove: Vec<String>,
    },
}

impl MappingChange {
    /// Returns the change that creates an enabled mapping without tags.
    pub fn create(id: MappingId, source: EventSource, settings: MappingSettings) -> MappingChange {
        MappingChange::Create { id, source, settings, enabled: true, tags: Tags::new() }
    }
}

//! The EventSourceMapping operations for a mapping whose event source is an SQS queue. The caller checks the queue.

use super::{
    mappings::{check_metrics, describe_filters, describe_metrics, existing_arn, filters, reference},
    to_u32,
};
use crate::{
    api::{LambdaError, generated::*, mapping_arn},
    state::{ProcessingResult, QueueMapping, QueueMappingSettings},
};
use stator_aws::{
    arn::{Arn, Owner},
    model::Timestamp,
};
use stator_catalog::{Catalog, MappingId};

/// The largest batch of a FIFO queue, and the largest without a batching window.
const SMALL_BATCH_MAX: u32 = 10;

/// Returns whether the event source of a new mapping is a queue.
pub fn has_queue_source(input: &CreateEventSourceMappingRequest) -> bool {
    input.event_source_arn.as_deref().and_then(Arn::parse).is_some_and(|arn| arn.service == "sqs")
}

/// Validates a CreateEventSourceMapping request and returns the new mapping, whose id is derived from `random`.
pub fn create_queue_mapping(
    input: &CreateEventSourceMappingRequest,
    catalog: &Catalog,
    owner: &Owner,
    random: u128,
) -> Result<QueueMapping, LambdaError> {
    if input.starting_position.is_some() || input.starting_position_timestamp.is_some() {
        return Err(LambdaError::invalid("StartingPosition is not valid for SQS event sources."));
    }
    let mut mapping = QueueMapping {
        id: MappingId::of_random(random),
        queue_arn: input.event_source_arn.clone().unwrap_or_default(),
        settings: QueueMappingSettings::new(existing_arn(&reference(&input.function_name)?, catalog, owner)?),
        enabled: input.enabled.unwrap_or(true),
        modified_ms: 0,
        result: ProcessingResult::NoRecords,
        tags: input.tags.clone().unwrap_or_default(),
    };
    mapping.settings = update_queue_mapping(super::mappings::as_update(input), &mapping, catalog, owner)?;
    Ok(mapping)
}

/// Validates an UpdateEventSourceMapping request and returns the mapping's new settings.
pub fn update_queue_mapping(
    input: UpdateEventSourceMappingRequest,
    mapping: &QueueMapping,
    catalog: &Catalog,
    owner: &Owner,
) -> Result<QueueMappingSettings, LambdaError> {
    check_metrics(&input)?;
    check_no_stream_settings(&input)?;
    let (current, is_listed) = (mapping.settings.clone(), |list: Vec<String>| !list.is_empty());
    let metrics = input.metrics_config.map(|config| config.metrics.unwrap_or_default());
    let function = input.function_name.map(|name| existing_arn(&reference(&name)?, catalog, owner)).transpose()?;
    let settings = QueueMappingSettings {
        function: function.unwrap_or(current.function),
        batch_size: input.batch_size.map_or(current.batch_size, to_u32),
        batching_window_s: input.maximum_batching_window_in_seconds.map_or(current.batching_window_s, to_u32),
        reports_failures: input.function_response_types.map_or(current.reports_failures, is_listed),
        filters: input.filter_criteria.map(filters).transpose()?.unwrap_or(current.filters),
        concurrency_max: input
            .scaling_config
            .map_or(current.concurrency_max, |new| new.maximum_concurrency.map(to_u32)),
        counts_events: metrics.map_or(current.counts_events, is_listed),
    };
    let is_fifo = mapping.queue_arn.ends_with(".fifo");
    Err(LambdaError::invalid(match (settings.batch_size > SMALL_BATCH_MAX, settings.batching_window_s > 0) {
        (true, _) if is_fifo => "The maximum batch size for a FIFO queue is 10.",
        (_, true) if is_fifo => "Batching window is not supported for FIFO queues.",
        (true, false) => {
            "Maximum batch window in seconds must be greater than 0 if maximum batch size is greater than 10"
        }
        _ => return Ok(settings),
    }))
}

fn check_no_stream_settings(input: &UpdateEventSourceMappingRequest) -> Result<(), LambdaError> {
    let destination =
        input.destination_config.as_ref().and_then(|config| config.on_failure.as_ref()?.destination.as_ref());
    let given = [
        ("BisectBatchOnFunctionError", input.bisect_batch_on_function_error.is_some()),
        ("DestinationConfig", destination.is_some_and(|arn| !arn.is_empty())),
        ("MaximumRecordAgeInSeconds", input.maximum_record_age_in_seconds.is_some()),
        ("MaximumRetryAttempts", input.maximum_retry_attempts.is_some()),
        ("ParallelizationFactor", input.parallelization_factor.is_some()),
        ("TumblingWindowInSeconds", input.tumbling_window_in_seconds.is_some()),
    ];
    given.iter().find(|(_, is_given)| *is_given).map_or(Ok(()), |(name, _)| Err(unsupported_parameter(name)))
}

/// Returns the error for a parameter that belongs to another kind of event source.
pub(super) fn unsupported_parameter(name: &str) -> LambdaError {
    LambdaError::invalid(format!("Unsupported {name} parameter for given event source mapping type."))
}

/// Describes a mapping for a response.
pub fn describe_queue_mapping(mapping: &QueueMapping, owner: &Owner) -> EventSourceMappingConfiguration {
    let settings = &mapping.settings;
    let response_type = settings.reports_failures.then(|| "ReportBatchItemFailures".to_owned());
    // As in Lambda, a mapping without a problem has no result.
    let result = match mapping.result {
        ProcessingResult::NoRecords | ProcessingResult::Ok => None,
        ProcessingResult::Problem => Some(mapping.result.text()),
        ProcessingResult::Denied => Some("PROBLEM: The function's role lacks permission to read the queue"),
    };
    EventSourceMappingConfiguration {
        uuid: Some(mapping.id.to_string()),
        event_source_mapping_arn: Some(mapping_arn(owner, mapping.id)),
        event_source_arn: Some(mapping.queue_arn.clone()),
        function_arn: Some(settings.function.clone()),
        batch_size: Some(settings.batch_size.into()),
        maximum_batching_window_in_seconds: Some(settings.batching_window_s.into()),
        function_response_types: Some(Vec::from_iter(response_type)),
        scaling_config: settings.concurrency_max.map(|max| ScalingConfig { maximum_concurrency: Some(max.into()) }),
        last_modified: Some(Timestamp(mapping.modified_ms)),
        last_processing_result: result.map(str::to_owned),
        state: Some(if mapping.enabled { "Enabled" } else { "Disabled" }.to_owned()),
        state_transition_reason: Some("USER_INITIATED".to_owned()),
        filter_criteria: describe_filters(&settings.filters),
        metrics_config: describe_metrics(settings.counts_events),
        ..Default::default()
    }
}

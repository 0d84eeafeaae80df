//! The EventSourceMapping operations for a mapping whose event source is a Kinesis stream or one of its consumers.

use super::mappings::{
    SettingsUpdate, as_update, create_mapping_error, describe_settings, existing_arn, no_starting_position, reference,
};
use crate::{
    api::{LambdaError, generated::*},
    state::{KinesisMapping, KinesisStart, MappingSettings, ProcessingResult, kinesis_source},
    trigger::kinesis::has_plain_data_pattern,
};
use stator_aws::{
    arn::{Arn, Owner},
    model::Timestamp,
};
use stator_catalog::{Catalog, CatalogRefusal, MappingId};
use std::sync::Arc;

/// How far a `StartingPositionTimestamp` may be in the future, because the client's clock may be ahead.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// Returns whether the event source of a new mapping belongs to Kinesis.
pub fn has_kinesis_source(input: &CreateEventSourceMappingRequest) -> bool {
    input.event_source_arn.as_deref().and_then(Arn::parse).is_some_and(|arn| arn.service == "kinesis")
}

/// Validates a CreateEventSourceMapping request and returns the new mapping, whose id is derived from `random`. For
/// `LATEST`, the caller must add the ends of the shards.
pub fn create_kinesis_mapping(
    input: &CreateEventSourceMappingRequest,
    catalog: &Catalog,
    owner: &Owner,
    random: u128,
    now_ms: u64,
) -> Result<KinesisMapping, LambdaError> {
    let start = start(input, now_ms)?;
    let defaults = MappingSettings::new(existing_arn(&reference(&input.function_name)?, catalog, owner)?);
    let settings = update_kinesis_mapping(as_update(input), defaults, catalog, owner)?;
    let source_arn = input.event_source_arn.clone().unwrap_or_default();
    let missing = || create_mapping_error(input, CatalogRefusal::NoSuchStream);
    Ok(KinesisMapping {
        id: MappingId::of_random(random),
        stream: kinesis_source(catalog, &source_arn).ok_or_else(missing)?.id,
        source_arn,
        start,
        settings,
        enabled: input.enabled.unwrap_or(true),
        modified_ms: now_ms,
        result: ProcessingResult::NoRecords,
        tags: input.tags.clone().unwrap_or_default(),
    })
}

fn start(input: &CreateEventSourceMappingRequest, now_ms: u64) -> Result<KinesisStart, LambdaError> {
    let position = input.starting_position.as_deref().ok_or_else(no_starting_position)?;
    match (position, input.starting_position_timestamp.as_ref().map(|time| time.0)) {
        ("TRIM_HORIZON", None) => Ok(KinesisStart::TrimHorizon),
        ("LATEST", None) => Ok(KinesisStart::Latest(Arc::default())),
        ("AT_TIMESTAMP", Some(time_ms)) if time_ms > now_ms.saturating_add(CLOCK_SKEW_MAX_MS) => {
            Err(LambdaError::invalid("StartingPositionTimestamp cannot be in the future."))
        }
        ("AT_TIMESTAMP", Some(time_ms)) => Ok(KinesisStart::AtTimestamp(time_ms)),
        _ => Err(LambdaError::invalid(
            "StartingPositionTimestamp must be given if StartingPosition is AT_TIMESTAMP, and only then.",
        )),
    }
}

/// Validates an UpdateEventSourceMapping request, and returns `settings` with its changes.
pub fn update_kinesis_mapping(
    input: UpdateEventSourceMappingRequest,
    mut settings: MappingSettings,
    catalog: &Catalog,
    owner: &Owner,
) -> Result<MappingSettings, LambdaError> {
    if let Some(name) = &input.function_name {
        settings.function = existing_arn(&reference(name)?, catalog, owner)?;
    }
    let settings = SettingsUpdate::new(input, owner)?.apply(settings)?;
    if settings.filters.iter().any(|pattern| has_plain_data_pattern(pattern)) {
        return Err(LambdaError::invalid(
            "Invalid filter pattern definition. The pattern for the data of a Kinesis record must be a JSON object.",
        ));
    }
    Ok(settings)
}

/// Describes a mapping for a response.
pub fn describe_kinesis_mapping(
    mapping: &KinesisMapping,
    catalog: &Catalog,
    owner: &Owner,
) -> EventSourceMappingConfiguration {
    let result = match mapping.source(catalog) {
        Some(_) => mapping.result.text(),
        None => "PROBLEM: The stream or its consumer was deleted. Delete this mapping, and create a new one",
    };
    EventSourceMappingConfiguration {
        event_source_arn: Some(mapping.source_arn.clone()),
        starting_position: Some(mapping.start.name().to_owned()),
        starting_position_timestamp: mapping.start.timestamp_ms().map(Timestamp),
        last_modified: Some(Timestamp(mapping.modified_ms)),
        last_processing_result: Some(result.to_owned()),
        state: Some(if mapping.enabled { "Enabled" } else { "Disabled" }.to_owned()),
        ..describe_settings(mapping.id, &mapping.settings, owner)
    }
}

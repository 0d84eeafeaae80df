//! The EventSourceMapping operations (Create, Get, List, Update and Delete). `queue_mappings` and
//! `kinesis_mappings` have the parts that differ if the event source is not a table's stream.

use super::{
    describe_kinesis_mapping, describe_queue_mapping, destination, page, queue_mappings::unsupported_parameter, to_u32,
};
use crate::{
    api::{FunctionReference, LambdaError, generated::*, mapping_arn},
    state::{Destination, LambdaCatalog, Mapping, MappingChange, MappingSettings, check_tags},
};
use stator_aws::{
    arn::Owner,
    model::{Input, Timestamp},
    rest::HttpRequest,
};
use stator_catalog::{Catalog, CatalogRefusal, MappingId, StartingPosition};
use stator_dynamodb_model::api::operation::streams::{StreamReference, label_text};
use stator_patterns::PATTERNS_MAX;
use std::collections::BTreeSet;

/// The validated settings in a request. A setting that is `None` keeps its current or default value.
pub(super) struct SettingsUpdate {
    input: UpdateEventSourceMappingRequest,
    on_failure: Option<Option<Destination>>,
    filters: Option<Vec<String>>,
}

impl SettingsUpdate {
    pub fn new(mut input: UpdateEventSourceMappingRequest, owner: &Owner) -> Result<SettingsUpdate, LambdaError> {
        if matches!(input.maximum_record_age_in_seconds, Some(0..=59)) {
            return Err(LambdaError::invalid(
                "MaximumRecordAgeInSeconds must be -1, or between 60 and 604800, for streams.",
            ));
        }
        if input.scaling_config.as_ref().is_some_and(|config| config.maximum_concurrency.is_some()) {
            return Err(unsupported_parameter("ScalingConfig"));
        }
        check_metrics(&input)?;
        let on_failure = input.destination_config.take().map(|config| on_failure(config, owner)).transpose()?;
        let filters = input.filter_criteria.take().map(filters).transpose()?;
        Ok(SettingsUpdate { input, on_failure, filters })
    }

    /// Applies the requested changes to `current` and validates the result.
    pub fn apply(self, current: MappingSettings) -> Result<MappingSettings, LambdaError> {
        let SettingsUpdate { input, on_failure, filters } = self;
        // The value -1 means unlimited and becomes `None`.
        let limit = |number: i64| u32::try_from(number).ok();
        let is_listed = |list: Vec<String>| !list.is_empty();
        let metrics = input.metrics_config.map(|config| config.metrics.unwrap_or_default());
        let changed = MappingSettings {
            function: current.function,
            batch_size: input.batch_size.map_or(current.batch_size, to_u32),
            batching_window_s: input.maximum_batching_window_in_seconds.map_or(current.batching_window_s, to_u32),
            parallelization: input.parallelization_factor.map_or(current.parallelization, to_u32),
            retries_max: input.maximum_retry_attempts.map_or(current.retries_max, limit),
            age_max_s: input.maximum_record_age_in_seconds.map_or(current.age_max_s, limit),
            bisects: input.bisect_batch_on_function_error.unwrap_or(current.bisects),
            tumbling_window_s: input.tumbling_window_in_seconds.map_or(current.tumbling_window_s, to_u32),
            reports_failures: input.function_response_types.map_or(current.reports_failures, is_listed),
            on_failure: on_failure.unwrap_or(current.on_failure),
            filters: filters.unwrap_or(current.filters),
            counts_events: metrics.map_or(current.counts_events, is_listed),
        };
        if changed.tumbling_window_s > 0 && changed.parallelization > 1 {
            return Err(LambdaError::invalid(
                "ParallelizationFactor must be 1 where TumblingWindowInSeconds is more than 0.",
            ));
        }
        Ok(changed)
    }
}

/// Returns the settings in a request that creates a mapping.
pub(super) fn as_update(input: &CreateEventSourceMappingRequest) -> UpdateEventSourceMappingRequest {
    copy_members! { input => UpdateEventSourceMappingRequest:
        batch_size maximum_batching_window_in_seconds parallelization_factor maximum_retry_attempts
        maximum_record_age_in_seconds bisect_batch_on_function_error tumbling_window_in_seconds function_response_types
        destination_config filter_criteria metrics_config scaling_config
    }
}

pub(super) fn check_metrics(input: &UpdateEventSourceMappingRequest) -> Result<(), LambdaError> {
    let mut metrics = input.metrics_config.iter().flat_map(|config| config.metrics.iter().flatten());
    match metrics.find(|metric| *metric != "EventCount") {
        Some(metric) => Err(LambdaError::invalid(format!("The metric {metric} is only for Kafka. Use EventCount."))),
        None => Ok(()),
    }
}

fn on_failure(config: MappingDestinationConfig, owner: &Owner) -> Result<Option<Destination>, LambdaError> {
    let arn = config.on_failure.and_then(|target| target.destination).unwrap_or_default();
    let parsed = destination::check_destination(destination::Member::MappingOnFailure, Some(&arn), owner)?;
    Ok(parsed.map(|parsed| match parsed {
        destination::Destination::Function(_) => Destination::Function(arn),
        destination::Destination::Table(table) => Destination::Table(table),
        destination::Destination::Bucket(bucket) => Destination::Bucket(bucket),
        _ => Destination::QueueOrTopic(arn),
    }))
}

pub(super) fn filters(criteria: FilterCriteria) -> Result<Vec<String>, LambdaError> {
    let patterns: Vec<String> = criteria.filters.into_iter().flatten().filter_map(|filter| filter.pattern).collect();
    if patterns.len() > PATTERNS_MAX {
        return Err(LambdaError::invalid(format!(
            "The number of filters in FilterCriteria must be at most {PATTERNS_MAX}."
        )));
    }
    match crate::trigger::Filter::parse(patterns.iter().map(String::as_str)) {
        Ok(_) => Ok(patterns),
        Err(error) => Err(LambdaError::invalid(error.to_string())),
    }
}

/// Returns the ARN of the referenced function. Fails if the function, version or alias does not exist.
pub(super) fn existing_arn(
    function: &FunctionReference,
    catalog: &Catalog,
    owner: &Owner,
) -> Result<String, LambdaError> {
    function.check(owner)?;
    let known = catalog.functions().get(&function.name);
    let exists = known.is_some_and(|known| {
        function.qualifier.as_deref().is_none_or(|qualifier| known.resolve_qualifier(qualifier).is_some())
    });
    if !exists {
        return Err(LambdaError::invalid("Function does not exist"));
    }
    Ok(function.arn(owner))
}

pub(super) fn reference(function_name: &str) -> Result<FunctionReference, LambdaError> {
    FunctionReference::with_qualifier(function_name, None)
}

pub(super) fn no_starting_position() -> LambdaError {
    LambdaError::invalid(
        "1 validation error detected: Value null at 'startingPosition' failed to satisfy constraint: Member must not \
         be null.",
    )
}

/// Validates a CreateEventSourceMapping request and returns the catalog change for it. The mapping's id is derived from
/// `random`.
pub fn create_mapping(
    input: &CreateEventSourceMappingRequest,
    catalog: &Catalog,
    owner: &Owner,
    random: u128,
    now_ms: u64,
) -> Result<MappingChange, LambdaError> {
    let arn = input.event_source_arn.as_deref().unwrap_or_default();
    let source = StreamReference::parse(arn).ok_or_else(|| LambdaError::invalid("Unrecognized event source."))?;
    let starting = match input.starting_position.as_deref() {
        Some("TRIM_HORIZON") => StartingPosition::TrimHorizon,
        Some("LATEST") => StartingPosition::Latest,
        Some(_) => return Err(LambdaError::invalid(format!("Unsupported starting position for arn type: {arn}"))),
        None => return Err(no_starting_position()),
    };
    let function = reference(&input.function_name)?;
    let tags = input.tags.clone().unwrap_or_default();
    check_tags(tags.len())?;
    let update = SettingsUpdate::new(as_update(input), owner)?;
    let settings = update.apply(MappingSettings::new(existing_arn(&function, catalog, owner)?))?;
    let missing = |_| create_mapping_error(input, CatalogRefusal::NoSuchStream);
    let (table, stream) = source.find(catalog, owner, now_ms).map_err(missing)?;
    Ok(MappingChange::Create {
        id: MappingId::of_random(random),
        table: table.id,
        stream: stream.label,
        starting,
        settings,
        enabled: input.enabled.unwrap_or(true),
        tags,
    })
}

/// Converts the catalog's rejection of a CreateEventSourceMapping request into an error that names its source.
pub fn create_mapping_error(input: &CreateEventSourceMappingRequest, refusal: CatalogRefusal) -> LambdaError {
    let arn = input.event_source_arn.as_deref().unwrap_or_default();
    match refusal {
        CatalogRefusal::NoSuchStream => LambdaError::invalid(format!("Stream not found: {arn}")),
        CatalogRefusal::MappingExists(id) => LambdaError::ResourceConflict(format!(
            "The event source arn (\" {arn} \") and function (\" {} \") provided mapping already exists. Please update \
             or delete the existing mapping with UUID {id}",
            reference(&input.function_name).map(|function| function.name).unwrap_or_default()
        )),
        other => other.into(),
    }
}

/// Reads the `UUID` of a GetEventSourceMapping or DeleteEventSourceMapping request.
pub fn read_mapping_id(request: &HttpRequest<'_>) -> Result<MappingId, LambdaError> {
    GetEventSourceMappingRequest::from_http(request)?.uuid.parse().map_err(|_| LambdaError::no_such_mapping())
}

/// Validates an UpdateEventSourceMapping request and returns the catalog change for it. Fails if the mapping or its new
/// function does not exist.
pub fn update_mapping(
    input: UpdateEventSourceMappingRequest,
    catalog: &Catalog,
    owner: &Owner,
) -> Result<MappingChange, LambdaError> {
    let id: MappingId = input.uuid.parse().map_err(|_| LambdaError::no_such_mapping())?;
    let (function, enabled) = (input.function_name.as_deref().map(reference).transpose()?, input.enabled);
    let update = SettingsUpdate::new(input, owner)?;
    let mut settings = catalog.mappings().get(id).ok_or_else(LambdaError::no_such_mapping)?.settings.clone();
    if let Some(function) = &function {
        settings.function = existing_arn(function, catalog, owner)?;
    }
    Ok(MappingChange::Update { id, settings: update.apply(settings)?, enabled })
}

/// Returns one page of event source mappings, filtered by the event source and function that the request names.
pub fn list_mappings(
    input: ListEventSourceMappingsRequest,
    catalog: &Catalog,
    owner: &Owner,
) -> Result<ListEventSourceMappingsResponse, LambdaError> {
    let function_arn = input.function_name.as_deref().map(reference).transpose()?.map(|function| function.arn(owner));
    let matches = |source: &str, function: &str| {
        input.event_source_arn.as_ref().is_none_or(|arn| arn == source)
            && function_arn.as_ref().is_none_or(|arn| arn == function)
    };
    let of_streams = catalog.mappings().iter().filter(|one| matches(&source_arn(one, owner), &one.settings.function));
    let of_queues = catalog.queue_mappings().iter().filter(|one| matches(&one.queue_arn, &one.settings.function));
    let of_kinesis = catalog.kinesis_mappings().iter().filter(|one| matches(&one.source_arn, &one.settings.function));
    let mut ids: BTreeSet<MappingId> = of_streams.map(|one| one.id).chain(of_queues.map(|one| one.id)).collect();
    ids.extend(of_kinesis.map(|one| one.id));
    let rows = ids.into_iter().filter_map(|id| Some((id.to_string(), find_mapping(id, catalog, owner)?)));
    let (event_source_mappings, next_marker) = page(rows, input.marker, input.max_items);
    Ok(ListEventSourceMappingsResponse { event_source_mappings, next_marker })
}

/// Describes the mapping of a stream or queue with this id, if there is one.
pub fn find_mapping(id: MappingId, catalog: &Catalog, owner: &Owner) -> Option<EventSourceMappingConfiguration> {
    let of_queue = || Some(describe_queue_mapping(catalog.queue_mappings().get(id)?, owner));
    let of_kinesis = || Some(describe_kinesis_mapping(catalog.kinesis_mappings().get(id)?, catalog, owner));
    catalog.mappings().get(id).map(|mapping| describe_mapping(mapping, owner)).or_else(of_queue).or_else(of_kinesis)
}

fn source_arn(mapping: &Mapping, owner: &Owner) -> String {
    owner.stream_arn(&mapping.table_name, &label_text(mapping.stream))
}

pub(super) fn describe_filters(patterns: &[String]) -> Option<FilterCriteria> {
    let filters = patterns.iter().map(|pattern| Filter { pattern: Some(pattern.clone()) });
    (!patterns.is_empty()).then(|| FilterCriteria { filters: Some(filters.collect()) })
}

pub(super) fn describe_metrics(counts_events: bool) -> Option<EventSourceMappingMetricsConfig> {
    counts_events.then(|| EventSourceMappingMetricsConfig { metrics: Some(vec!["EventCount".to_owned()]) })
}

/// Describes a mapping for a response.
pub fn describe_mapping(mapping: &Mapping, owner: &Owner) -> EventSourceMappingConfiguration {
    EventSourceMappingConfiguration {
        event_source_arn: Some(source_arn(mapping, owner)),
        starting_position: Some(mapping.starting.name().to_owned()),
        last_modified: Some(Timestamp(mapping.modified_ms)),
        last_processing_result: Some(mapping.result.text().to_owned()),
        state: Some(mapping.state.name().to_owned()),
        ..describe_settings(mapping.id, &mapping.settings, owner)
    }
}

/// Returns the members that are the same for the streams of tables and of Kinesis.
pub(super) fn describe_settings(
    id: MappingId,
    settings: &MappingSettings,
    owner: &Owner,
) -> EventSourceMappingConfiguration {
    let or_unlimited = |number: Option<u32>| Some(number.map_or(-1, i64::from));
    let destination = settings.on_failure.as_ref().map(|destination| match destination {
        Destination::Function(arn) | Destination::QueueOrTopic(arn) => arn.clone(),
        Destination::Table(table) => owner.table_arn(table),
        Destination::Bucket(bucket) => format!("{}{bucket}", destination::BUCKET_ARN_PREFIX),
    });
    let response_type = settings.reports_failures.then(|| "ReportBatchItemFailures".to_owned());
    EventSourceMappingConfiguration {
        uuid: Some(id.to_string()),
        event_source_mapping_arn: Some(mapping_arn(owner, id)),
        function_arn: Some(settings.function.clone()),
        batch_size: Some(settings.batch_size.into()),
        maximum_batching_window_in_seconds: Some(settings.batching_window_s.into()),
        parallelization_factor: Some(settings.parallelization.into()),
        maximum_record_age_in_seconds: or_unlimited(settings.age_max_s),
        maximum_retry_attempts: or_unlimited(settings.retries_max),
        bisect_batch_on_function_error: Some(settings.bisects),
        tumbling_window_in_seconds: Some(settings.tumbling_window_s.into()),
        function_response_types: Some(Vec::from_iter(response_type)),
        destination_config: Some(DestinationConfig { on_failure: Some(OnFailure { destination }), on_success: None }),
        state_transition_reason: Some("User action".to_owned()),
        filter_criteria: describe_filters(&settings.filters),
        metrics_config: describe_metrics(settings.counts_events),
        ..Default::default()
    }
}

//! Validates the source and the destination in a request. A feature that is not supported is accepted only when it is
//! disabled, because Terraform and CloudFormation send such settings.

use crate::{
    api::{DESTINATION_ID, generated::*, invalid, object_key, tags_of},
    state::{APPEND_DELIMITER, DeliveryStream, Destination, Processor as StoredProcessor, Source},
};
use stator_aws::{ErrorResponse, arn::Owner};

/// AWS's defaults of `BufferingHints`.
const DEFAULT_HINTS: (u64, u64) = (5, 300);
/// AWS's default of `RetryOptions.DurationInSeconds`.
const DEFAULT_RETRY_S: u64 = 300;
/// The time for which a prefix is evaluated to check it. Any other would do.
const SAMPLE_TIME_MS: u64 = 0;

/// Validates CreateDeliveryStream. The caller must still check the roles, and set the start of a Kinesis source.
pub fn stream_of(
    input: CreateDeliveryStreamInput,
    owner: &Owner,
    id: u64,
    now_ms: u64,
) -> Result<DeliveryStream, ErrorResponse> {
    let (size_mib, interval_s) = DEFAULT_HINTS;
    let stream = DeliveryStream {
        source: source_of(&input, owner).map_err(invalid)?,
        name: input.delivery_stream_name,
        id,
        version: 1,
        created_ms: now_ms,
        updated_ms: None,
        is_paused: false,
        destination: Destination { size_mib, interval_s, ..Destination::default() },
        tags: tags_of(&input.tags.unwrap_or_default())?,
    };
    with_destination(stream, [input.extended_s3_destination_configuration, input.s3_destination_configuration])
        .map_err(invalid)
}

/// Validates UpdateDestination, and returns the delivery stream with the new destination and its next version.
pub fn updated_destination(
    old: &DeliveryStream,
    input: UpdateDestinationInput,
) -> Result<DeliveryStream, ErrorResponse> {
    if input.current_delivery_stream_version_id.parse() != Ok(old.version) {
        return Err(crate::api::refused(crate::state::FirehoseRefusal::OtherVersion(old.version).into()));
    }
    if input.destination_id != DESTINATION_ID {
        return Err(invalid(format!("Destination Id {} not found. Use {DESTINATION_ID}.", input.destination_id)));
    }
    let next = DeliveryStream { version: old.version.saturating_add(1), ..old.clone() };
    with_destination(next, [input.extended_s3_destination_update, input.s3_destination_update]).map_err(invalid)
}

fn source_of(input: &CreateDeliveryStreamInput, owner: &Owner) -> Result<Source, String> {
    let direct = input.direct_put_source_configuration.as_ref();
    match (input.delivery_stream_type.as_deref().unwrap_or("DirectPut"), &input.kinesis_stream_source_configuration) {
        ("DirectPut", None) => Ok(Source::DirectPut { throughput_hint: direct.map(|one| one.throughput_hint_in_mbs) }),
        ("KinesisStreamAsSource", Some(KinesisStreamSourceConfiguration { kinesis_stream_arn, role_arn }))
            if direct.is_none() =>
        {
            if !kinesis_stream_arn.starts_with(&owner.arn("kinesis", "stream/")) {
                return Err(format!("{kinesis_stream_arn} is in another region or account, which is not supported."));
            }
            Ok(Source::Kinesis {
                stream_arn: kinesis_stream_arn.clone(),
                role_arn: role_arn.clone(),
                start: Vec::new(),
            })
        }
        ("DirectPut" | "KinesisStreamAsSource", _) => {
            Err("Give a KinesisStreamSourceConfiguration if and only if the \
            DeliveryStreamType is KinesisStreamAsSource, and give no other source."
                .to_owned())
        }
        (other, _) => Err(format!("The source {other} is not supported. Use DirectPut or KinesisStreamAsSource.")),
    }
}

/// Replaces the settings of the destination that the request has, and checks the result.
fn with_destination(
    mut stream: DeliveryStream,
    given: [Option<ExtendedS3DestinationUpdate>; 2],
) -> Result<DeliveryStream, String> {
    let ([Some(given), None] | [None, Some(given)]) = given else {
        return Err("Exactly one destination configuration is supported for a Firehose stream.".to_owned());
    };
    check_supported(&given)?;
    merge(&mut stream.destination, given)?;
    let Destination { role_arn, bucket, prefix, unused, .. } = &stream.destination;
    if role_arn.is_empty() || bucket.is_empty() {
        return Err("The destination needs a RoleARN and a BucketARN.".to_owned());
    }
    object_key(&stream, SAMPLE_TIME_MS, &|| 0)?;
    if prefix.as_ref().is_some_and(|prefix| prefix.contains("!{"))
        && unused.error_output_prefix.as_ref().is_none_or(String::is_empty)
    {
        return Err("ErrorOutputPrefix cannot be null or empty when Prefix contains expressions.".to_owned());
    }
    if stream.destination.is_processing_enabled {
        stream.destination.processors.iter().try_for_each(check_processor)?;
    }
    Ok(stream)
}

fn check_supported(given: &ExtendedS3DestinationUpdate) -> Result<(), String> {
    let enabled = [
        ("CloudWatchLoggingOptions", given.cloud_watch_logging_options.as_ref().and_then(|one| one.enabled)),
        // AWS enables the conversion by default.
        (
            "DataFormatConversionConfiguration",
            given.data_format_conversion_configuration.as_ref().map(|one| one.enabled.unwrap_or(true)),
        ),
        (
            "DynamicPartitioningConfiguration",
            given.dynamic_partitioning_configuration.as_ref().and_then(|one| one.enabled),
        ),
        ("S3BackupMode", given.s3_backup_mode.as_ref().map(|mode| mode == "Enabled")),
    ];
    if let Some((name, _)) = enabled.iter().find(|(_, enabled)| *enabled == Some(true)) {
        return Err(format!("{name} is not supported. Disable it, or leave it out."));
    }
    match given.compression_format.as_deref() {
        None | Some("UNCOMPRESSED" | "GZIP") => Ok(()),
        Some(other) => Err(format!("The CompressionFormat {other} is not supported. Use UNCOMPRESSED or GZIP.")),
    }
}

fn check_processor(StoredProcessor { kind, parameters }: &StoredProcessor) -> Result<(), String> {
    if kind != APPEND_DELIMITER {
        return Err(format!("The processor {kind} is not supported. Only {APPEND_DELIMITER} is."));
    }
    match parameters.iter().find(|(name, value)| name != "Delimiter" || !matches!(value.as_str(), "\\n" | "\n")) {
        Some((name, _)) => Err(format!("{APPEND_DELIMITER} always appends \\n. Leave out the parameter {name}.")),
        None => Ok(()),
    }
}

fn merge(stored: &mut Destination, given: ExtendedS3DestinationUpdate) -> Result<(), String> {
    let replace = |old: &mut Option<String>, new: Option<String>| *old = new.or(old.take());
    if let Some(role_arn) = given.role_arn {
        stored.role_arn = role_arn;
    }
    if let Some(arn) = given.bucket_arn {
        let bucket = arn.strip_prefix("arn:aws:s3:::").filter(|name| !name.contains(':'));
        stored.bucket = bucket.ok_or_else(|| format!("{arn} must have the form arn:aws:s3:::BUCKET."))?.to_owned();
    }
    replace(&mut stored.prefix, given.prefix);
    replace(&mut stored.file_extension, given.file_extension);
    replace(&mut stored.time_zone, given.custom_time_zone);
    replace(&mut stored.unused.error_output_prefix, given.error_output_prefix);
    if let Some(BufferingHints { interval_in_seconds, size_in_mbs }) = given.buffering_hints {
        stored.size_mib = size_in_mbs.unwrap_or(stored.size_mib);
        stored.interval_s = interval_in_seconds.unwrap_or(stored.interval_s);
    }
    stored.is_gzip = given.compression_format.map_or(stored.is_gzip, |format| format == "GZIP");
    if let Some(ProcessingConfiguration { enabled, processors }) = given.processing_configuration {
        let parameter = |one: ProcessorParameter| (one.parameter_name, one.parameter_value);
        let processor = |one: Processor| StoredProcessor {
            kind: one.r#type,
            parameters: one.parameters.into_iter().flatten().map(parameter).collect(),
        };
        stored.processors = processors.into_iter().flatten().map(processor).collect();
        stored.is_processing_enabled = enabled.unwrap_or(!stored.processors.is_empty());
    }
    if let Some(logging) = given.cloud_watch_logging_options {
        (stored.unused.log_group, stored.unused.log_stream) = (logging.log_group_name, logging.log_stream_name);
    }
    if let Some(partitioning) = given.dynamic_partitioning_configuration {
        let retry_s = partitioning.retry_options.and_then(|options| options.duration_in_seconds);
        stored.unused.partitioning_retry_s = Some(retry_s.unwrap_or(DEFAULT_RETRY_S));
    }
    Ok(())
}

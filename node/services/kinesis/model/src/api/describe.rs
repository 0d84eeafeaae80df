//! Converts the definitions in the catalog to the structures of responses.

use crate::{
    api::{KinesisError, generated as wire},
    state::{Consumer, HashRange, RECORD_BYTES_MAX, Shard, Stream, StreamMode, StreamStatus, shard_id},
};
use stator_aws::{model::Timestamp, pagination};

/// The most shards in a page of DescribeStream.
const PAGE_MAX: usize = 100;

fn status(stream: &Stream) -> String {
    let name = match stream.status {
        StreamStatus::Active => "ACTIVE",
        StreamStatus::Updating => "UPDATING",
        StreamStatus::Deleting => "DELETING",
    };
    name.to_owned()
}

fn mode(stream: &Stream) -> Option<wire::StreamModeDetails> {
    let name = if stream.mode == StreamMode::OnDemand { "ON_DEMAND" } else { "PROVISIONED" };
    Some(wire::StreamModeDetails { stream_mode: name.to_owned() })
}

fn no_monitoring() -> Vec<wire::EnhancedMetrics> {
    vec![wire::EnhancedMetrics { shard_level_metrics: Some(Vec::new()) }]
}

fn range(range: HashRange) -> wire::HashKeyRange {
    wire::HashKeyRange { starting_hash_key: range.first.to_string(), ending_hash_key: range.last.to_string() }
}

/// Fails with `ResourceNotFoundException` if a request's `StreamCreationTimestamp` is that of another stream. Compares
/// whole seconds, because some SDKs send no fraction.
pub fn check_creation_time(stream: &Stream, created_ms: Option<u64>) -> Result<(), KinesisError> {
    let is_same = created_ms.is_none_or(|created_ms| created_ms / 1_000 == stream.created_ms / 1_000);
    if is_same { Ok(()) } else { Err(KinesisError::not_found(&stream.arn)) }
}

/// Returns the shards whose ids follow `id`.
pub(crate) fn shards_after<'s>(stream: &'s Stream, id: &str) -> &'s [Shard] {
    stream.shards.split_at(stream.shards.partition_point(|shard| shard.id().as_str() <= id)).1
}

pub(crate) fn shard(shard: &Shard) -> wire::Shard {
    wire::Shard {
        shard_id: shard.id(),
        parent_shard_id: shard.parents.first().copied().map(shard_id),
        adjacent_parent_shard_id: shard.parents.get(1).copied().map(shard_id),
        hash_key_range: range(shard.range),
        sequence_number_range: wire::SequenceNumberRange {
            starting_sequence_number: shard.starting_sequence_number().to_string(),
            ending_sequence_number: shard.ending_sequence_number().map(|number| number.to_string()),
        },
    }
}

/// Returns the `ChildShards` of a shard's last page.
pub fn child_shards(children: &[Shard]) -> Vec<wire::ChildShard> {
    let child = |shard: &Shard| wire::ChildShard {
        shard_id: shard.id(),
        parent_shards: shard.parents.iter().copied().map(shard_id).collect(),
        hash_key_range: range(shard.range),
    };
    children.iter().map(child).collect()
}

/// Returns a page of DescribeStream.
pub fn stream(stream: &Stream, after: Option<&str>, limit: Option<u64>) -> wire::StreamDescription {
    let (rest, limit) = (shards_after(stream, after.unwrap_or_default()), pagination::limit(limit, PAGE_MAX));
    wire::StreamDescription {
        stream_name: stream.name.clone(),
        stream_arn: stream.arn.clone(),
        stream_status: status(stream),
        stream_mode_details: mode(stream),
        stream_creation_timestamp: Timestamp(stream.created_ms),
        retention_period_hours: stream.retention_hours.into(),
        enhanced_monitoring: no_monitoring(),
        encryption_type: Some("NONE".to_owned()),
        shards: rest.iter().take(limit).map(shard).collect(),
        has_more_shards: rest.len() > limit,
    }
}

/// Returns the result of DescribeStreamSummary.
pub fn summary(stream: &Stream) -> wire::StreamDescriptionSummary {
    wire::StreamDescriptionSummary {
        stream_name: stream.name.clone(),
        stream_arn: stream.arn.clone(),
        stream_status: status(stream),
        stream_mode_details: mode(stream),
        stream_creation_timestamp: Timestamp(stream.created_ms),
        retention_period_hours: stream.retention_hours.into(),
        enhanced_monitoring: no_monitoring(),
        encryption_type: Some("NONE".to_owned()),
        open_shard_count: stream.open_shards().count() as u64,
        consumer_count: Some(stream.consumers.len() as u64),
        max_record_size_in_ki_b: Some(RECORD_BYTES_MAX as u64 >> 10),
        record_distribution_strategy: Some("USER_PARTITION_KEY".to_owned()),
    }
}

/// Returns an entry of ListStreams.
pub fn list_entry(stream: &Stream) -> wire::StreamSummary {
    wire::StreamSummary {
        stream_name: stream.name.clone(),
        stream_arn: stream.arn.clone(),
        stream_status: status(stream),
        stream_mode_details: mode(stream),
        stream_creation_timestamp: Some(Timestamp(stream.created_ms)),
    }
}

/// Returns an entry of ListStreamConsumers.
pub fn consumer(consumer: &Consumer) -> wire::Consumer {
    wire::Consumer {
        consumer_name: consumer.name.clone(),
        consumer_arn: consumer.arn.clone(),
        consumer_status: "ACTIVE".to_owned(),
        consumer_creation_timestamp: Timestamp(consumer.created_ms),
    }
}

/// Returns the result of DescribeStreamConsumer.
pub fn consumer_description(stream: &Stream, described: &Consumer) -> wire::ConsumerDescription {
    let wire::Consumer { consumer_name, consumer_arn, consumer_status, consumer_creation_timestamp } =
        consumer(described);
    let stream_arn = stream.arn.clone();
    wire::ConsumerDescription { consumer_name, consumer_arn, consumer_status, consumer_creation_timestamp, stream_arn }
}

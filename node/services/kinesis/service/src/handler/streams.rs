//! The operations on the definitions of streams and their shards.

use super::request::{Found, Request, action, failed};
use crate::shards::configure_shards;
use stator_aws::pagination;
use stator_gateway::{ANY_RESOURCE, Keys};
use stator_kinesis_model::{
    api::{
        KinesisError, Operation, describe,
        generated::*,
        list_shards::ShardQuery,
        names,
        requests::{self, saturating_u32},
    },
    state::{
        OPEN_SHARDS_MAX, STREAMS_MAX, Stream, StreamChange, StreamId, StreamMode, StreamUpdate, Streams, parse_shard_id,
    },
};

/// The most streams in a page of ListStreams.
const PAGE_MAX: usize = 100;

/// Returns the index in a `ShardId`. The shard need not exist.
pub(super) fn shard_index(stream: &Stream, id: &str) -> Result<u32, KinesisError> {
    parse_shard_id(id).ok_or_else(|| KinesisError::no_such_shard(id, &stream.name))
}

pub(super) async fn create(request: &Request<'_>, input: CreateStreamInput) -> Result<(), KinesisError> {
    let new = requests::new_stream(input, StreamId(request.call.gateway.environment.random.next_u128() as u64))?;
    let (arn, keys) = (names::stream_arn(&request.owner, Some(&new.name), None)?, Keys::tagging(&new.tags));
    request.call.refresh().await?;
    let allowed = request.call.authorize_with(request.action, &arn, &keys)?;
    if !new.tags.is_empty() {
        request.call.authorize_with(action(Operation::AddTagsToStream), &arn, &keys)?;
        request.call.check_not_denied(action(Operation::TagResource), &arn, &keys)?;
    }
    request.change(allowed, StreamChange::Create(new)).await
}

pub(super) async fn delete(request: &Request<'_>, input: DeleteStreamInput) -> Result<(), KinesisError> {
    let arn = request.stream_arn(input.stream_name, input.stream_arn)?;
    let found = request.for_change(&arn, &Keys::default()).await?;
    let enforce_consumer_deletion = input.enforce_consumer_deletion == Some(true);
    if enforce_consumer_deletion {
        for consumer in &found.stream.consumers {
            request.call.check_not_denied(action(Operation::DeregisterStreamConsumer), consumer, &())?;
        }
    }
    request.update(&found, StreamUpdate::Delete { enforce_consumer_deletion }).await
}

pub(super) async fn describe(
    request: &Request<'_>,
    input: DescribeStreamInput,
) -> Result<DescribeStreamOutput, KinesisError> {
    let Found { stream, .. } = request.latest(&request.stream_arn(input.stream_name, input.stream_arn)?).await?;
    let stream_description = describe::stream(&stream, input.exclusive_start_shard_id.as_deref(), input.limit);
    Ok(DescribeStreamOutput { stream_description })
}

pub(super) async fn summarize(
    request: &Request<'_>,
    input: DescribeStreamSummaryInput,
) -> Result<DescribeStreamSummaryOutput, KinesisError> {
    let Found { stream, .. } = request.latest(&request.stream_arn(input.stream_name, input.stream_arn)?).await?;
    Ok(DescribeStreamSummaryOutput { stream_description_summary: describe::summary(&stream) })
}

pub(super) async fn limits(request: &Request<'_>) -> Result<DescribeLimitsOutput, KinesisError> {
    request.call.authorize(request.action, &ANY_RESOURCE)?;
    let catalog = request.call.gateway.tables.newest(request.deadline()).await;
    let streams = catalog.section::<Streams>();
    Ok(DescribeLimitsOutput {
        shard_limit: OPEN_SHARDS_MAX as u64,
        open_shard_count: streams.open_shard_count() as u64,
        on_demand_stream_count: streams.iter().filter(|stream| stream.mode == StreamMode::OnDemand).count() as u64,
        on_demand_stream_count_limit: STREAMS_MAX as u64,
    })
}

pub(super) async fn list(request: &Request<'_>, input: ListStreamsInput) -> Result<ListStreamsOutput, KinesisError> {
    request.call.authorize(request.action, &ANY_RESOURCE)?;
    let catalog = request.call.gateway.tables.newest(request.deadline()).await;
    let after = input.next_token.or(input.exclusive_start_stream_name).unwrap_or_default();
    let rest = catalog.section::<Streams>().iter().skip_while(|stream| stream.name <= after);
    let (page, next_token) = pagination::page(rest, pagination::limit(input.limit, PAGE_MAX), |last| last.name.clone());
    Ok(ListStreamsOutput {
        has_more_streams: next_token.is_some(),
        next_token,
        stream_names: page.iter().map(|stream| stream.name.clone()).collect(),
        stream_summaries: Some(page.iter().map(|stream| describe::list_entry(stream)).collect()),
    })
}

pub(super) async fn list_shards(
    request: &Request<'_>,
    input: ListShardsInput,
) -> Result<ListShardsOutput, KinesisError> {
    let query = ShardQuery::new(&request.owner, input)?;
    query.run(&request.latest(&query.stream_arn).await?.stream)
}

pub(super) async fn set_retention(
    request: &Request<'_>,
    input: IncreaseStreamRetentionPeriodInput,
    update: fn(u32) -> StreamUpdate,
) -> Result<(), KinesisError> {
    let arn = request.stream_arn(input.stream_name, input.stream_arn)?;
    let found = request.for_change(&arn, &Keys::default()).await?;
    let update = update(saturating_u32(input.retention_period_hours));
    let is_increase = matches!(update, StreamUpdate::IncreaseRetention(_));
    request.update(&found, update).await?;
    // Do this even if the catalog is unchanged, because an earlier attempt may have failed here.
    if is_increase {
        configure_shards(request.messages.get(found.allowed), found.stream.id, request.deadline())
            .await
            .map_err(failed)?;
    }
    Ok(())
}

pub(super) async fn set_mode(request: &Request<'_>, input: UpdateStreamModeInput) -> Result<(), KinesisError> {
    let arn = request.stream_arn(None, Some(input.stream_arn))?;
    request.update_arn(&arn, StreamUpdate::SetMode(requests::mode(&input.stream_mode_details))).await
}

pub(super) async fn split(request: &Request<'_>, input: SplitShardInput) -> Result<(), KinesisError> {
    let new_starting_hash_key = names::hash_key("NewStartingHashKey", &input.new_starting_hash_key)?;
    let arn = request.stream_arn(input.stream_name, input.stream_arn)?;
    let found = request.for_change(&arn, &Keys::default()).await?;
    let shard = shard_index(&found.stream, &input.shard_to_split)?;
    request.update(&found, StreamUpdate::Split { shard, new_starting_hash_key }).await
}

pub(super) async fn merge(request: &Request<'_>, input: MergeShardsInput) -> Result<(), KinesisError> {
    let arn = request.stream_arn(input.stream_name, input.stream_arn)?;
    let found = request.for_change(&arn, &Keys::default()).await?;
    let shard = shard_index(&found.stream, &input.shard_to_merge)?;
    let adjacent = shard_index(&found.stream, &input.adjacent_shard_to_merge)?;
    request.update(&found, StreamUpdate::Merge { shard, adjacent }).await
}

pub(super) async fn set_shard_count(
    request: &Request<'_>,
    input: UpdateShardCountInput,
) -> Result<UpdateShardCountOutput, KinesisError> {
    let arn = request.stream_arn(input.stream_name, input.stream_arn)?;
    let found = request.for_change(&arn, &Keys::default()).await?;
    request.update(&found, StreamUpdate::SetShardCount(saturating_u32(input.target_shard_count))).await?;
    Ok(UpdateShardCountOutput {
        stream_name: Some(found.stream.name.clone()),
        stream_arn: Some(arn),
        current_shard_count: Some(found.stream.open_shards().count() as u64),
        target_shard_count: Some(input.target_shard_count),
    })
}

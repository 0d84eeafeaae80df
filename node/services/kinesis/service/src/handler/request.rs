//! The steps that all operations share: finding a stream or consumer, authorizing, and changing the catalog.
//!
//! Source of the actions: Service Authorization Reference, "Actions, resources, and condition keys for Amazon Kinesis
//! Data Streams".

use super::Kinesis;
use crate::shards::{ShardError, complete_change};
use stator_aws::{Error, arn::Owner};
use stator_catalog::{Catalog, CatalogRefusal, ResourcePolicy};
use stator_cluster::Deadline;
use stator_gateway::{Action, Allowed, Call, Guarded, Keys, Resource};
use stator_kinesis_model::{
    api::{KinesisError, Operation, generated::errors, names},
    state::{Consumer, Stream, StreamChange, StreamUpdate, Streams, Tags},
};
use stator_messaging::Messages;
use std::sync::Arc;

/// Operations that do the same. A `Deny` of one also stops the other.
const SYNONYMS: [[Operation; 2]; 3] = [
    [Operation::TagResource, Operation::AddTagsToStream],
    [Operation::UntagResource, Operation::RemoveTagsFromStream],
    [Operation::ListTagsForResource, Operation::ListTagsForStream],
];

/// A request that is being answered.
pub(super) struct Request<'a> {
    pub kinesis: &'a Kinesis,
    pub messages: &'a Guarded<Messages>,
    pub call: &'a Call<'a>,
    pub action: Action<'static>,
    pub owner: Owner,
}

/// A stream or one of its consumers, on which the request was allowed.
pub(super) struct Found {
    pub stream: Arc<Stream>,
    /// The position in the stream's consumers.
    consumer: Option<usize>,
    pub allowed: Allowed,
}

/// Returns the stream that `arn` names or belongs to, and the position of its consumer.
fn find(catalog: &Catalog, arn: &str) -> Option<(Arc<Stream>, Option<usize>)> {
    let (stream_arn, is_consumer) = arn.split_once("/consumer/").map_or((arn, false), |(stream, _)| (stream, true));
    let stream = catalog.section::<Streams>().stream_by_arn(stream_arn)?.clone();
    let consumer = if is_consumer { Some(stream.consumers.iter().position(|it| it.arn == arn)?) } else { None };
    Some((stream, consumer))
}

fn resource(stream: &Stream, consumer: Option<usize>) -> &dyn Resource {
    consumer.and_then(|position| stream.consumers.get(position)).map_or(stream, |consumer| consumer as &dyn Resource)
}

impl Found {
    pub fn consumer(&self) -> Option<&Consumer> {
        self.stream.consumers.get(self.consumer?)
    }

    pub fn resource(&self) -> &dyn Resource {
        resource(&self.stream, self.consumer)
    }

    pub fn tags(&self) -> &Tags {
        self.consumer().map_or(&self.stream.tags, |consumer| &consumer.tags)
    }

    pub fn stored_policy(&self) -> Option<&ResourcePolicy> {
        self.consumer().map_or(&self.stream.policy, |consumer| &consumer.policy).as_ref()
    }
}

/// Returns the IAM action of an operation.
pub(super) fn action(operation: Operation) -> Action<'static> {
    Action { service: "kinesis", name: operation.name() }
}

/// Converts the failure of a read or write.
pub(super) fn failed(error: ShardError) -> KinesisError {
    let exception = match error {
        ShardError::NotFound => errors::RESOURCE_NOT_FOUND,
        ShardError::Invalid(_) => errors::INVALID_ARGUMENT,
        ShardError::Throttled(_) => errors::PROVISIONED_THROUGHPUT_EXCEEDED,
        ShardError::Unavailable(_) => errors::INTERNAL_FAILURE,
    };
    KinesisError::of(exception, &error)
}

/// Ends a request that has passed its checks, if it has `DryRun`.
pub(super) fn end_dry_run(is_dry_run: bool) -> Result<(), KinesisError> {
    let message = "The request would have succeeded, but DryRun is set.";
    if is_dry_run { Err(KinesisError::new(errors::DRY_RUN_OPERATION, message)) } else { Ok(()) }
}

impl<'a> Request<'a> {
    pub fn new(kinesis: &'a Kinesis, call: &'a Call<'a>, operation: Operation) -> Result<Request<'a>, Error> {
        let (action, owner) = (action(operation), call.gateway.owner()?);
        Ok(Request { kinesis, messages: &kinesis.messages, call, action, owner })
    }

    pub fn deadline(&self) -> Deadline {
        self.call.gateway.request_deadline()
    }

    pub fn now_ms(&self) -> u64 {
        self.call.gateway.environment.clock.wall_ms()
    }

    /// Returns the ARN for a request's `StreamName` and `StreamARN`.
    pub fn stream_arn(&self, name: Option<String>, arn: Option<String>) -> Result<String, KinesisError> {
        names::stream_arn(&self.owner, name.as_deref(), arn.as_deref())
    }

    /// Finds and authorizes a resource in this node's catalog. Only a failure is confirmed with the catalog's leader.
    pub async fn cached(&self, arn: &str) -> Result<Found, KinesisError> {
        if let Some((stream, consumer)) = find(&self.call.gateway.tables.catalog(), arn)
            && let Some(allowed) = self.call.try_authorize(self.action, resource(&stream, consumer), &())
        {
            return Ok(Found { stream, consumer, allowed });
        }
        Box::pin(self.latest(arn)).await
    }

    /// Finds and authorizes a resource in the leader's catalog. Without a leader, it can only find resources that this
    /// node knows.
    pub async fn latest(&self, arn: &str) -> Result<Found, KinesisError> {
        self.latest_with_shard(arn, None).await
    }

    /// Like [`latest`](Self::latest), but without a leader it also fails if this node does not know the shard. The
    /// caller may have learned of the shard from a node with a newer catalog.
    pub async fn latest_with_shard(&self, arn: &str, shard: Option<u32>) -> Result<Found, KinesisError> {
        let mut catalog = self.call.gateway.tables.newest(self.deadline()).await;
        let has_shard = |(stream, _): (Arc<Stream>, _)| shard.is_none_or(|index| stream.shard(index).is_some());
        if !find(&catalog, arn).is_some_and(has_shard) {
            catalog = self.call.gateway.tables.fresh(self.deadline()).await.ok_or_else(Error::unavailable)?;
        }
        self.authorized(&catalog, arn, &Keys::default())
    }

    /// Finds and authorizes a resource for a change, with the caller's latest permissions.
    pub async fn for_change(&self, arn: &str, keys: &Keys) -> Result<Found, KinesisError> {
        self.authorized(&*self.call.refresh().await?, arn, keys)
    }

    /// Authorizes the request even if the resource is missing, so that only permitted callers learn that.
    pub fn authorized(&self, catalog: &Catalog, arn: &str, keys: &Keys) -> Result<Found, KinesisError> {
        let Some((stream, consumer)) = find(catalog, arn) else {
            self.call.authorize_with(self.action, &arn, keys)?;
            return Err(KinesisError::not_found(arn));
        };
        let allowed = self.call.authorize_with(self.action, resource(&stream, consumer), keys)?;
        for pair in SYNONYMS.iter().filter(|pair| pair.iter().any(|one| one.name() == self.action.name)) {
            pair.iter()
                .try_for_each(|one| self.call.check_not_denied(action(*one), resource(&stream, consumer), keys))?;
        }
        Ok(Found { stream, consumer, allowed })
    }

    /// Applies a change of the catalog.
    pub async fn change(&self, allowed: Allowed, change: StreamChange) -> Result<(), KinesisError> {
        let convert = |refusal: CatalogRefusal| match refusal.get::<Streams>() {
            Some(refusal) => (*refusal).into(),
            None => KinesisError::of(errors::INVALID_ARGUMENT, &refusal),
        };
        self.call.gateway.change_catalog(allowed, change.into(), self.deadline(), convert).await.map(drop)
    }

    /// Changes a stream, and completes its resharding or deletion.
    pub async fn update(&self, found: &Found, update: StreamUpdate) -> Result<(), KinesisError> {
        let Found { stream, allowed, .. } = found;
        self.change(*allowed, StreamChange::Update(stream.id, update)).await?;
        if let Err(error) = complete_change(self.messages.get(*allowed), stream.id, self.deadline()).await {
            tracing::debug!(stream = stream.name, %error, "leaving a change of a stream to the catalog's leader");
        }
        Ok(())
    }

    /// Authorizes and applies a change that has no condition keys of its own.
    pub async fn update_arn(&self, arn: &str, update: StreamUpdate) -> Result<(), KinesisError> {
        self.update(&self.for_change(arn, &Keys::default()).await?, update).await
    }
}

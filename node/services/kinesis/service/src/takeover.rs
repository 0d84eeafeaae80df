//! Lets a consumer have one subscription to a shard, whichever nodes serve its calls.
//!
//! One state row of the shard's entity has the start time of each consumer's latest subscription. A new subscription
//! replaces its consumer's time, and the old one ends when it reads that. Source: Kinesis API Reference,
//! "SubscribeToShard".

use bytes::Bytes;
use stator_aws::{Error, arn::hashed_uuid};
use stator_cluster::Deadline;
use stator_kinesis_model::{
    api::{KinesisError, generated::errors},
    state::{CONSUMERS_MAX, Shard, Stream, StreamRefusal},
};
use stator_messages::{Commit, EntityId, Refusal};
use stator_messaging::{Messages, MessagesError};
use std::collections::BTreeMap;

/// The row's value is a list of pairs of big-endian `u64`s: the hash of a consumer's ARN, and a time in milliseconds.
const ROW: Bytes = Bytes::from_static(b"subscriptions");
/// The age below which a subscription cannot be taken over.
const PROTECTED_MS: u64 = 5_000;

/// The start time of the latest subscription, by the hash of the consumer's ARN.
type StartTimes = BTreeMap<u64, u64>;

/// A subscription's entry in the row.
pub(crate) struct Registration {
    entity: EntityId,
    consumer: u64,
    started_ms: Option<u64>,
}

fn hash(consumer_arn: &str) -> u64 {
    hashed_uuid(consumer_arn).0 as u64
}

fn failed(error: MessagesError) -> KinesisError {
    match error {
        MessagesError::Refused(Refusal::NoSuchEntity) => StreamRefusal::NoSuchStream.into(),
        _ => KinesisError::of(errors::INTERNAL_FAILURE, &error),
    }
}

/// Returns the row and the version of the entity's state, or `None` if the entity does not exist yet.
async fn read(messages: &Messages, entity: EntityId, by: Deadline) -> Result<Option<(StartTimes, u64)>, KinesisError> {
    let Some(found) = messages.read(entity, vec![ROW], by).await.map_err(failed)? else { return Ok(None) };
    let row = found.states.into_iter().flatten().next().unwrap_or_default();
    let pairs = row.as_chunks().0.iter().map(|pair| u128::from_be_bytes(*pair));
    Ok(Some((pairs.map(|pair| ((pair >> 64) as u64, pair as u64)).collect(), found.header.state_version)))
}

impl Registration {
    /// Takes over the consumer's subscription to a shard.
    ///
    /// # Errors
    /// `ResourceInUseException` if the consumer has subscribed in the last 5 seconds.
    pub async fn create(
        messages: &Messages,
        stream: &Stream,
        shard: &Shard,
        consumer_arn: &str,
        by: Deadline,
    ) -> Result<Registration, KinesisError> {
        let (entity, consumer) = (stream.entity(shard), hash(consumer_arn));
        let registered: Vec<u64> = stream.consumers.iter().map(|consumer| hash(&consumer.arn)).collect();
        // Each conflict means that another consumer has succeeded.
        for _ in 0..=CONSUMERS_MAX {
            let Some((mut times, state_version)) = read(messages, entity, by).await? else {
                messages.configure(entity, stream.settings(shard), by).await.map_err(failed)?;
                continue;
            };
            let now_ms = messages.environment.clock.wall_ms();
            let previous_ms = times.insert(consumer, now_ms);
            if previous_ms.is_some_and(|previous_ms| previous_ms.abs_diff(now_ms) < PROTECTED_MS) {
                let message = "The consumer subscribed to this shard less than 5 seconds ago. Retry later.";
                return Err(KinesisError::new(errors::RESOURCE_IN_USE, message));
            }
            times.retain(|consumer, _| registered.contains(consumer));
            let row = times.into_iter().flat_map(<[u64; 2]>::from).flat_map(u64::to_be_bytes).collect();
            let commit = Commit { state_version, states: vec![(ROW, Some(row))], ..Commit::default() };
            let started_ms = match messages.commit(entity, commit, by).await {
                Ok(_) => Some(now_ms),
                Err(MessagesError::Refused(Refusal::Conflict)) => continue,
                // A full shard or disk must stay readable, so go on beside the previous subscription.
                Err(MessagesError::Refused(Refusal::Full | Refusal::QuotaExceeded) | MessagesError::Throttled(_)) => {
                    previous_ms
                }
                Err(error) => return Err(failed(error)),
            };
            return Ok(Registration { entity, consumer, started_ms });
        }
        Err(Error::unavailable().into())
    }

    /// Fails with `ResourceInUseException` if a later subscription has taken over.
    pub async fn check(&self, messages: &Messages, by: Deadline) -> Result<(), KinesisError> {
        let latest_ms =
            read(messages, self.entity, by).await?.and_then(|(times, _)| times.get(&self.consumer).copied());
        if latest_ms.is_none() || latest_ms == self.started_ms {
            return Ok(());
        }
        Err(KinesisError::new(
            errors::RESOURCE_IN_USE,
            "A later subscription of the consumer has taken over the shard.",
        ))
    }
}

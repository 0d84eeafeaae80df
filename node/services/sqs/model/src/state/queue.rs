//! The definition of a queue. Defaults and limits are those of the SQS API Reference, "CreateQueue".

use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_iam::Resource;
use stator_messages::EntityId;
use stator_policy::{Action, find_tag};
use std::collections::BTreeMap;

/// The [kind](EntityId::kind) of the entity that holds a queue's messages.
pub const QUEUE_KIND: u8 = 3;
/// The size at which a queue refuses new messages.
pub const QUEUE_BYTES_MAX: u64 = 16 << 30;
/// The most bytes in the body and attributes of a message, and in all messages of a batch.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// The longest visibility timeout.
pub const VISIBILITY_TIMEOUT_MAX_S: u64 = 12 * 60 * 60;
/// The end of the name of every FIFO queue.
pub const FIFO_SUFFIX: &str = ".fifo";

/// A queue's attributes, tags and policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Queue {
    /// The name, which ends with [`FIFO_SUFFIX`] for a FIFO queue.
    pub name: String,
    /// The entity with the queue's messages. Clients must not learn it, because it is the key of receipt handles.
    #[serde(with = "entity_words")]
    pub entity: EntityId,
    /// Rises with each change. It is also the version of the entity's settings.
    pub version: u64,
    /// `CreatedTimestamp`, in milliseconds since 1970.
    pub created_ms: u64,
    /// `LastModifiedTimestamp`, in milliseconds since 1970.
    pub modified_ms: u64,
    /// `VisibilityTimeout`.
    pub visibility_timeout_s: u64,
    /// `DelaySeconds`.
    pub delay_s: u64,
    /// `MessageRetentionPeriod`.
    pub retention_s: u64,
    /// `ReceiveMessageWaitTimeSeconds`.
    pub receive_wait_s: u64,
    /// `MaximumMessageSize`.
    pub message_bytes_max: u64,
    /// The attributes of a FIFO queue. They are all `false` for a standard queue.
    pub fifo: FifoOptions,
    /// `SqsManagedSseEnabled`. It is only reported, because a node encrypts all of its data or none.
    pub sqs_managed_sse: bool,
    /// `KmsDataKeyReusePeriodSeconds`, which is only reported.
    pub key_reuse_s: Option<u64>,
    /// `RedrivePolicy`.
    pub redrive_policy: Option<RedrivePolicy>,
    /// `RedriveAllowPolicy`.
    pub redrive_allow_policy: Option<RedriveAllowPolicy>,
    /// The tags, by key.
    pub tags: BTreeMap<String, String>,
    /// `Policy`.
    pub policy: Option<ResourcePolicy>,
}

/// The attributes that only FIFO queues have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FifoOptions {
    /// `ContentBasedDeduplication`.
    pub content_based_deduplication: bool,
    /// Whether `DeduplicationScope` is `messageGroup`.
    pub deduplicates_per_group: bool,
    /// Whether `FifoThroughputLimit` is `perMessageGroupId`. It is only reported, because there are no rate limits.
    pub limits_throughput_per_group: bool,
}

/// A queue's dead-letter queue.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RedrivePolicy {
    /// The name of the dead-letter queue, which may have been deleted.
    pub target: String,
    /// `maxReceiveCount`.
    pub receives_max: u32,
    /// The attribute as it was set. Terraform waits until GetQueueAttributes returns it.
    pub document: String,
}

/// The queues that may choose a queue as their dead-letter queue.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RedriveAllowPolicy {
    /// The names of the allowed queues, or `None` if all are allowed.
    pub sources: Option<Vec<String>>,
    /// The attribute as it was set.
    pub document: String,
}

/// The target of a pushed delivery in a queue's entity: the message is on its way to another queue.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Route {
    /// The name of the queue that receives the message.
    pub destination: String,
    /// Set if the destination is the dead-letter queue, and `None` if a redrive moves the message.
    pub dead_letter: Option<DeadLetterInfo>,
    /// The destination's entity, if a redrive moves the message. Its creator was authorized only for that queue, and
    /// not for a later one of the same name.
    pub entity: Option<EntityId>,
}

/// The history of a message in a dead-letter queue.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeadLetterInfo {
    /// The name of the queue that the message came from.
    pub source: String,
    /// The number of times that the message was received before it was moved.
    pub receives: u32,
}

stator_format::first_version!(1, Route => "route of a queue's message");

impl Route {
    /// Returns whether the message may enter `destination`, the queue that now has the destination's name.
    pub fn may_enter(&self, destination: &Queue) -> bool {
        self.entity.is_none_or(|entity| entity == destination.entity)
            && self.dead_letter.as_ref().is_none_or(|info| destination.allows_source(&info.source))
    }

    /// Returns the bytes for [`Delivery::target`](stator_messages::Delivery::target).
    pub fn encode(&self) -> Vec<u8> {
        stator_format::encode(self, 64)
    }
}

impl Queue {
    /// Returns the name under which a lineage counts a dead letter's visits of the queue.
    pub fn lineage_name(&self) -> String {
        format!("queue/{}", self.name)
    }

    /// Returns a queue with the default attributes. `random` must be a random number.
    pub fn new(name: &str, random: u128, now_ms: u64) -> Queue {
        Queue {
            name: name.to_owned(),
            entity: EntityId::with_own_token(QUEUE_KIND, random),
            version: 1,
            created_ms: now_ms,
            modified_ms: now_ms,
            visibility_timeout_s: 30,
            delay_s: 0,
            retention_s: 4 * 24 * 60 * 60,
            receive_wait_s: 0,
            message_bytes_max: MESSAGE_BYTES_MAX,
            fifo: FifoOptions::default(),
            sqs_managed_sse: false,
            key_reuse_s: None,
            redrive_policy: None,
            redrive_allow_policy: None,
            tags: BTreeMap::new(),
            policy: None,
        }
    }

    /// Returns whether this is a FIFO queue.
    pub fn is_fifo(&self) -> bool {
        self.name.ends_with(FIFO_SUFFIX)
    }

    /// Returns whether the queue `source` may choose this one as its dead-letter queue.
    pub fn allows_source(&self, source: &str) -> bool {
        let sources = self.redrive_allow_policy.as_ref().and_then(|policy| policy.sources.as_ref());
        sources.is_none_or(|sources| sources.iter().any(|allowed| allowed == source))
    }

    /// Returns the size of the tags and policies.
    pub(crate) fn variable_bytes(&self) -> usize {
        self.tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
            + self.policy.as_ref().map_or(0, |policy| policy.document.len())
            + self.redrive_policy.as_ref().map_or(0, |policy| policy.document.len())
            + self.redrive_allow_policy.as_ref().map_or(0, |policy| policy.document.len())
    }
}

/// Encodes an entity's id as 64-bit numbers, because `serde_json::Value` cannot hold larger ones.
mod entity_words {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use stator_item::Token;
    use stator_messages::EntityId;

    pub fn serialize<S: Serializer>(entity: &EntityId, output: S) -> Result<S::Ok, S::Error> {
        [entity.token.0, (entity.id >> 64) as u64, entity.id as u64].serialize(output)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<EntityId, D::Error> {
        let [token, high, low] = <[u64; 3]>::deserialize(input)?;
        Ok(EntityId { token: Token(token), id: u128::from(high) << 64 | u128::from(low) })
    }
}

impl Resource for Queue {
    fn arn(&self, owner: &Owner) -> String {
        crate::api::queue_arn(owner, &self.name)
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.policy.as_ref()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.tags, key)
    }

    /// The root can always repair a policy that locks everyone out.
    fn exempts_root(&self, action: Action<'_>) -> bool {
        matches!(action.name, "GetQueueUrl" | "GetQueueAttributes" | "SetQueueAttributes")
    }
}

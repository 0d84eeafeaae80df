//! The definition of a stream. Defaults and limits are those of the Kinesis API Reference.

use crate::state::{OPEN_VERSION_MAX, SHARD_BYTES_MAX, SHARD_KIND, Shard, ShardState};
use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_iam::Resource;
use stator_item::Token;
use stator_messages::{EntityId, Settings};
use stator_policy::{Action, find_tag};

/// The shortest retention, which is also that of a new stream.
pub const RETENTION_HOURS_MIN: u32 = 24;
/// The longest retention.
pub const RETENTION_HOURS_MAX: u32 = 8_760;
/// The number of shards of a new on-demand stream.
pub const ON_DEMAND_SHARDS: u32 = 4;
/// The most registered consumers of a stream.
pub const CONSUMERS_MAX: usize = 20;

pub use stator_aws::tags::Tags;

/// A random number that distinguishes a stream from earlier and later ones with the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct StreamId(pub u64);

/// A stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stream {
    /// `StreamName`.
    pub name: String,
    /// `StreamARN`: `arn:aws:kinesis:region:account:stream/name`.
    pub arn: String,
    /// Identifies this incarnation of the name.
    pub id: StreamId,
    /// `StreamCreationTimestamp`, in milliseconds since 1970.
    pub created_ms: u64,
    /// `StreamStatus`.
    pub status: StreamStatus,
    /// `StreamMode`.
    pub mode: StreamMode,
    /// `RetentionPeriodHours`.
    pub retention_hours: u32,
    /// Rises with each change of the retention.
    pub(crate) settings_version: u32,
    /// The shards that have not expired, in the order of their indexes. The open ones cover each hash key once.
    pub shards: Vec<Shard>,
    /// The registered consumers, in the order of their registration. They are active at once.
    pub consumers: Vec<Consumer>,
    /// The stream's tags.
    pub tags: Tags,
    /// The stream's resource policy.
    pub policy: Option<ResourcePolicy>,
}

/// The status of a stream. A new stream is active at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamStatus {
    /// `ACTIVE`.
    Active,
    /// `UPDATING`: some shards are [closing](ShardState::Closing). Reads and writes go on.
    Updating,
    /// `DELETING`: the stream keeps its name until no shard accepts records. Reads and writes do not find it.
    Deleting,
}

/// The capacity mode. It only decides whether clients may reshard the stream, because there are no rate limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamMode {
    /// `PROVISIONED`.
    Provisioned,
    /// `ON_DEMAND`.
    OnDemand,
}

/// A consumer that is registered for enhanced fan-out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Consumer {
    /// `ConsumerName`.
    pub name: String,
    /// `ConsumerARN`: the stream's ARN, followed by `/consumer/name:` and the creation time in seconds.
    pub arn: String,
    /// `ConsumerCreationTimestamp`, in milliseconds since 1970.
    pub created_ms: u64,
    /// The consumer's tags.
    pub tags: Tags,
    /// The consumer's resource policy.
    pub policy: Option<ResourcePolicy>,
}

impl Stream {
    /// Returns the shard with this index, unless it has expired.
    pub fn shard(&self, index: u32) -> Option<&Shard> {
        self.shards.get(self.shards.binary_search_by_key(&index, |shard| shard.index).ok()?)
    }

    /// Returns the open shards in the order of their indexes.
    pub fn open_shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.is_open())
    }

    /// Returns the children of a shard: none if it is open, two after a split, and one after a merge.
    pub fn children(&self, index: u32) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(move |shard| shard.parents.contains(&index))
    }

    /// Returns whether a reader may start a shard without breaking the order of any partition key: each parent must
    /// have expired, or the reader must have finished it. `is_finished` gets a parent's index. A reader must apply this
    /// rule to empty shards too, because they link their parents to their children.
    pub fn may_read(&self, shard: &Shard, is_finished: impl Fn(u32) -> bool) -> bool {
        shard.parents.iter().all(|parent| self.shard(*parent).is_none() || is_finished(*parent))
    }

    /// Returns the consumer with this name.
    pub fn consumer(&self, name: &str) -> Option<&Consumer> {
        self.consumers.iter().find(|consumer| consumer.name == name)
    }

    /// Returns the retention in milliseconds.
    pub fn retention_ms(&self) -> u64 {
        u64::from(self.retention_hours) * 3_600_000
    }

    /// Returns whether a shard was closed at least one retention before `now_ms`. It can still have unexpired records
    /// if the clocks were behind when it was closed.
    pub fn has_expired(&self, shard: &Shard, now_ms: u64) -> bool {
        shard.closed_ms().is_some_and(|closed_ms| closed_ms.saturating_add(self.retention_ms()) <= now_ms)
    }

    /// Returns the entity whose log has a shard's records. It exists from the first record on.
    pub fn entity(&self, shard: &Shard) -> EntityId {
        // Steps of 2^64 divided by the golden ratio spread any number of consecutive shards evenly over the partitions.
        let token = self.id.0.wrapping_add(u64::from(shard.index).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        // The time tells the shard from one with the same index that `stator recover` has discarded.
        let number = u128::from(shard.created_ms) << 96 | u128::from(self.id.0) << 32 | u128::from(shard.index);
        EntityId::new(SHARD_KIND, Token(token), number)
    }

    /// Returns the id of the stream to which a shard's entity belongs.
    pub fn id_of(entity: EntityId) -> u64 {
        (entity.id >> 32) as u64
    }

    /// Returns the settings of a shard's entity. Their version closes the entity unless the shard is open.
    pub fn settings(&self, shard: &Shard) -> Settings {
        let version_base = if shard.state == ShardState::Open { 0 } else { OPEN_VERSION_MAX };
        Settings {
            version: version_base + u64::from(self.settings_version),
            retention_ms: self.retention_ms(),
            bytes_max: SHARD_BYTES_MAX,
            delay_max_ms: u64::MAX,
            dead_letter: None,
        }
    }

    /// Returns the stream without its closed shards, for a backup.
    pub fn definition(&self) -> Stream {
        let shards = self.open_shards().map(|shard| Shard { parents: Vec::new(), ..shard.clone() }).collect();
        Stream { status: StreamStatus::Active, shards, ..self.clone() }
    }

    /// Returns the size of the consumers, tags and policies.
    pub(crate) fn variable_bytes(&self) -> usize {
        let bytes = |tags: &Tags, policy: &Option<ResourcePolicy>| {
            tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
                + policy.as_ref().map_or(0, |policy| policy.document.len())
        };
        let consumers = self.consumers.iter().map(|one| one.name.len() + one.arn.len() + bytes(&one.tags, &one.policy));
        bytes(&self.tags, &self.policy) + consumers.sum::<usize>()
    }
}

impl Resource for Stream {
    fn arn(&self, _: &Owner) -> String {
        self.arn.clone()
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.policy.as_ref()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.tags, key)
    }

    /// The root can always repair a policy that locks everyone out.
    fn exempts_root(&self, action: Action<'_>) -> bool {
        action.name.ends_with("ResourcePolicy")
    }
}

impl Resource for Consumer {
    fn arn(&self, _: &Owner) -> String {
        self.arn.clone()
    }

    fn policy<'a>(&'a self, _: &'a Catalog) -> Option<&'a ResourcePolicy> {
        self.policy.as_ref()
    }

    fn tag<'a>(&'a self, _: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&self.tags, key)
    }

    /// The root can always repair a policy that locks everyone out.
    fn exempts_root(&self, action: Action<'_>) -> bool {
        action.name.ends_with("ResourcePolicy")
    }
}

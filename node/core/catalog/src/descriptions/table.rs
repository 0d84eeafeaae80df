//! Table descriptions: everything that DescribeTable returns, except for item counts and sizes.

mod stream;

pub use stream::{STREAM_RETENTION_MS, StreamDescription, StreamLabel, StreamStatus, StreamView};

use crate::descriptions::{ON_DEMAND_WARM, OnDemandLimit};
use serde::{Deserialize, Serialize};
use stator_format::first_version;
use stator_item::{IndexNumber, KeyType, TableId};
use std::collections::BTreeMap;

/// The lifecycle state of a table (`TableStatus` in the DynamoDB API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TableStatus {
    /// The table is being created and is not ready for use yet.
    Creating,
    /// The table is ready for use.
    Active,
    /// An update has not reached all partitions yet. The table stays available.
    Updating,
    /// The table's partitions are being closed, after which the table is removed.
    Deleting,
}

impl TableStatus {
    /// Returns the status as it is spelled in the DynamoDB API, such as `ACTIVE`.
    pub fn name(self) -> &'static str {
        match self {
            TableStatus::Creating => "CREATING",
            TableStatus::Active => "ACTIVE",
            TableStatus::Updating => "UPDATING",
            TableStatus::Deleting => "DELETING",
        }
    }
}

/// The name and type of a key attribute.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyAttribute {
    /// The attribute's name (`AttributeName`).
    pub name: String,
    /// The attribute's scalar type (`AttributeType`).
    pub key_type: KeyType,
}

/// A table's primary key: a hash key and an optional range key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeySchema {
    /// The partition key (`HASH`).
    pub hash: KeyAttribute,
    /// The sort key (`RANGE`), if the table has one.
    pub range: Option<KeyAttribute>,
}

/// The attributes that an index stores in addition to the table's and the index's keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IndexProjection {
    /// `KEYS_ONLY`: no additional attributes.
    KeysOnly,
    /// `INCLUDE`: the listed `NonKeyAttributes`.
    Include(Vec<String>),
    /// `ALL`: every attribute of the item.
    All,
}

impl IndexProjection {
    /// Returns the attribute names of an `INCLUDE` projection, or an empty slice for the other kinds.
    pub fn included(&self) -> &[String] {
        match self {
            IndexProjection::Include(names) => names,
            IndexProjection::KeysOnly | IndexProjection::All => &[],
        }
    }
}

/// A local secondary index. It has the table's hash key and a different range key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalIndex {
    /// Identifies the index within its table. Numbers start at 1 and are never reused.
    pub number: IndexNumber,
    /// The index's name (`IndexName`).
    pub name: String,
    /// The index's sort key.
    pub range: KeyAttribute,
    /// The non-key attributes that the index stores.
    pub projection: IndexProjection,
}

/// The lifecycle state of a global index. This is the DynamoDB API's `IndexStatus`, with the `Backfilling` flag as a
/// separate state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IndexStatus {
    /// Not all partitions of the table have the index's description yet.
    Creating,
    /// New writes reach the index while existing items are being added. The API shows this as CREATING with
    /// `Backfilling` set.
    Backfilling,
    /// The index is complete and can be queried.
    Active,
    /// A capacity change has not reached all partitions yet. The index can still be queried.
    Updating,
    /// The index is being deleted, and the table's partitions stop sending changes to it.
    Deleting,
}

/// How a vector index measures the similarity of two vectors (`DistanceFunction` in the DynamoDB API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DistanceFunction {
    /// Compares vectors by the cosine of the angle between them.
    Cosine,
    /// Compares vectors by the straight-line distance between them.
    Euclidean,
    /// Compares vectors by their dot product.
    DotProduct,
}

/// The settings specific to a vector index, which supports nearest-neighbour search.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VectorSchema {
    /// Name of the attribute that holds an item's vector, as a list of `dimensions` numbers.
    pub attribute: String,
    /// The number of elements in each vector.
    pub dimensions: usize,
    /// The function by which search results are ranked.
    pub distance: DistanceFunction,
    /// Attributes by which a search can filter (`INLINE_FILTER`).
    pub filters: Vec<KeyAttribute>,
}

/// A global secondary index or a vector index. It has its own partitions, which are updated from the change logs of the
/// table's partitions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GlobalIndex {
    /// The index's id, which is never reused. Tables and global indexes share one id space, so their partitions are
    /// routed and placed in the same way.
    pub id: TableId,
    /// The index's name (`IndexName`), unique within its table.
    pub name: String,
    /// The partition key attributes: one to four for a global secondary index, and at most one for a vector index.
    pub hash: Vec<KeyAttribute>,
    /// The sort key attributes: up to four for a global secondary index, and none for a vector index.
    pub range: Vec<KeyAttribute>,
    /// The vector settings, or `None` for a global secondary index.
    pub vector: Option<VectorSchema>,
    /// The non-key attributes that the index stores.
    pub projection: IndexProjection,
    /// The index's lifecycle state.
    pub status: IndexStatus,
    /// The index's capacity settings. The billing mode is always the same as the table's.
    pub billing: Billing,
    /// The index's `WarmThroughput`, which never decreases.
    pub warm_throughput: Throughput,
}

impl GlobalIndex {
    /// Returns the index's key attributes in order: first the hash attributes, then the range attributes.
    pub fn key(&self) -> impl Iterator<Item = &KeyAttribute> + Clone {
        self.hash.iter().chain(&self.range)
    }

    /// Returns how many leading components of an index row's key are hashed to choose the row's partition: one per
    /// partition key attribute of the index. If the index has no partition key, the row key starts with the item's own
    /// partition key, which is hashed instead.
    pub fn token_parts(&self) -> usize {
        self.hash.len().max(1)
    }

    /// Returns whether the table's partitions send their changes to the index.
    pub fn is_maintained(&self) -> bool {
        self.status != IndexStatus::Deleting
    }

    /// Returns whether clients can query the index.
    pub fn is_queryable(&self) -> bool {
        matches!(self.status, IndexStatus::Active | IndexStatus::Updating)
    }
}

/// Read and write throughput, in units per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Throughput {
    /// Read units per second.
    pub read_units: u64,
    /// Write units per second.
    pub write_units: u64,
}

impl Throughput {
    /// Returns the lowest warm throughput of a table or index with this provisioned capacity.
    ///
    /// At AWS this is the capacity itself. Stator caps it at the lowest value that Terraform can configure, because
    /// Terraform replaces a table or index whose warm throughput exceeds the configured value.
    pub fn warm_min(self) -> Throughput {
        Throughput {
            read_units: self.read_units.min(ON_DEMAND_WARM.read_units),
            write_units: self.write_units.min(ON_DEMAND_WARM.write_units),
        }
    }
}

/// Selects the read or the write capacity of a table or global index. The two are limited independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum CapacityKind {
    /// The capacity consumed by reads.
    Read,
    /// The capacity consumed by writes.
    Write,
}

/// The maximum request units per second of an on-demand table or index. `None` means unlimited (-1 in the API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OnDemandThroughput {
    /// Maximum read request units per second (`MaxReadRequestUnits`).
    pub read_units_max: Option<u64>,
    /// Maximum write request units per second (`MaxWriteRequestUnits`).
    pub write_units_max: Option<u64>,
}

impl OnDemandThroughput {
    /// Returns the limits after applying a request. A limit that the request omits stays unchanged. Returns `None` if
    /// both limits end up unlimited.
    pub fn with(self, read: Option<OnDemandLimit>, write: Option<OnDemandLimit>) -> Option<OnDemandThroughput> {
        let capped = |requested: Option<OnDemandLimit>, current: Option<u64>| match requested {
            None => current,
            Some(OnDemandLimit::Unlimited) => None,
            Some(OnDemandLimit::Units(units)) => Some(units),
        };
        let changed = OnDemandThroughput {
            read_units_max: capped(read, self.read_units_max),
            write_units_max: capped(write, self.write_units_max),
        };
        (changed != OnDemandThroughput::default()).then_some(changed)
    }

    /// Returns both limits as a `Throughput`, with 0 meaning unlimited.
    pub fn to_throughput(&self) -> Throughput {
        Throughput {
            read_units: self.read_units_max.unwrap_or_default(),
            write_units: self.write_units_max.unwrap_or_default(),
        }
    }
}

/// The billing mode (`BillingMode`) and throughput settings of a table or global index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Billing {
    /// `PAY_PER_REQUEST` mode, with optional throughput limits.
    OnDemand {
        /// The maximum request units per second, if any are set.
        throughput: Option<OnDemandThroughput>,
    },
    /// `PROVISIONED` mode, with the throughput and the times of its last changes.
    Provisioned {
        /// The provisioned read and write capacity units.
        throughput: Throughput,
        /// Time of the last throughput increase, in milliseconds since the Unix epoch (`LastIncreaseDateTime`).
        last_increase_ms: Option<u64>,
        /// Time of the last throughput decrease, in milliseconds since the Unix epoch (`LastDecreaseDateTime`).
        last_decrease_ms: Option<u64>,
        /// Number of decreases on the UTC day of the last decrease (`NumberOfDecreasesToday`).
        decreases_today: u64,
    },
}

impl Billing {
    /// Returns the throughput that the partitions must serve: `warm`, or the provisioned capacity where that is higher.
    pub fn peak(&self, warm: Throughput) -> Throughput {
        match self {
            Billing::OnDemand { .. } => warm,
            Billing::Provisioned { throughput, .. } => Throughput {
                read_units: warm.read_units.max(throughput.read_units),
                write_units: warm.write_units.max(throughput.write_units),
            },
        }
    }
}

/// A table's class (`TableClass` in the DynamoDB API). It has no effect on how the table is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TableClass {
    /// `STANDARD`, the default class.
    Standard,
    /// `STANDARD_INFREQUENT_ACCESS`, AWS's class for rarely accessed data.
    StandardInfrequentAccess,
}

/// The state of a table's time to live setting (`TimeToLiveStatus` in the DynamoDB API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TimeToLiveStatus {
    /// Not all partitions have enabled time to live yet. Enabling includes indexing the existing items by expiry time.
    Enabling,
    /// All partitions delete expired items.
    Enabled,
    /// Not all partitions have disabled time to live yet.
    Disabling,
    /// No partition deletes expired items.
    Disabled,
}

impl TimeToLiveStatus {
    /// Returns the status as it is spelled in the DynamoDB API, such as `ENABLED`.
    pub fn name(self) -> &'static str {
        match self {
            TimeToLiveStatus::Enabling => "ENABLING",
            TimeToLiveStatus::Enabled => "ENABLED",
            TimeToLiveStatus::Disabling => "DISABLING",
            TimeToLiveStatus::Disabled => "DISABLED",
        }
    }
}

/// A table's time to live setting. It is kept after time to live is disabled.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TimeToLive {
    /// Name of the attribute that holds an item's expiry time, in seconds since the Unix epoch.
    pub attribute: String,
    /// Whether time to live is enabled, disabled or changing.
    pub status: TimeToLiveStatus,
    /// Time at which time to live was last enabled or disabled, in milliseconds since the Unix epoch.
    pub changed_ms: u64,
}

impl TimeToLive {
    /// Returns whether items expire, which is also the case while the status is ENABLING.
    pub fn is_enabled(&self) -> bool {
        matches!(self.status, TimeToLiveStatus::Enabling | TimeToLiveStatus::Enabled)
    }

    /// Returns whether some partitions have not applied the latest time to live change yet.
    pub fn is_changing(&self) -> bool {
        matches!(self.status, TimeToLiveStatus::Enabling | TimeToLiveStatus::Disabling)
    }
}

/// The requests that Contributor Insights counts per key (`ContributorInsightsMode` in the DynamoDB API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum InsightsMode {
    /// `ACCESSED_AND_THROTTLED_KEYS`: counts all requests, and throttled requests.
    AccessedAndThrottledKeys,
    /// `THROTTLED_KEYS`: counts only throttled requests.
    ThrottledKeys,
}

/// The Contributor Insights setting of a table or global index. It is stored outside the table's description, because
/// partitions do not use it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ContributorInsights {
    /// The counting mode, or `None` if Contributor Insights was enabled and later disabled.
    pub mode: Option<InsightsMode>,
    /// Time of the last change of the mode, in milliseconds since the Unix epoch.
    pub changed_ms: u64,
}

first_version!(1, TableDescription => "table's description");

/// A table's schema and settings. Each partition has a copy, which it uses to evaluate commands.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableDescription {
    /// The table's id, which is never reused.
    pub id: TableId,
    /// The table's name (`TableName`).
    pub name: String,
    /// Incremented by every change that partitions must know about. Partitions ignore descriptions with a lower
    /// version.
    pub version: u64,
    /// The table's lifecycle state.
    pub status: TableStatus,
    /// Time at which the table was created, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The table's primary key (`KeySchema`).
    pub key: KeySchema,
    /// The table's local secondary indexes, which are fixed at creation.
    pub local_indexes: Vec<LocalIndex>,
    /// The table's billing mode and throughput settings.
    pub billing: Billing,
    /// Time at which the table last switched to on-demand mode, in milliseconds since the Unix epoch
    /// (`LastUpdateToPayPerRequestDateTime`).
    pub on_demand_since_ms: Option<u64>,
    /// The table's `WarmThroughput`, which never decreases.
    pub warm_throughput: Throughput,
    /// The table's `TableClass`.
    pub class: TableClass,
    /// Time of the last change of the table class, in milliseconds since the Unix epoch. `None` if it never changed.
    pub class_changed_ms: Option<u64>,
    /// Whether DeleteTable is rejected (`DeletionProtectionEnabled`).
    pub deletion_protection: bool,
    /// Whether `SSESpecification` is enabled. It only decides whether `SSEDescription` is reported.
    pub sse: bool,
    /// The table's tags, as a map from key to value.
    pub tags: BTreeMap<String, String>,
    /// The table's readable streams, oldest first. Only the last one can be enabled.
    pub streams: Vec<StreamDescription>,
    /// The table's global secondary indexes and vector indexes, in order of creation.
    pub global_indexes: Vec<GlobalIndex>,
    /// The time to live setting, or `None` if time to live was never enabled.
    pub time_to_live: Option<TimeToLive>,
    /// Whether replicas in other accounts may copy the table's settings. The flag is only stored and reported, because
    /// cross-account replicas are not supported.
    pub settings_replication: Option<bool>,
}

impl TableDescription {
    /// Returns the local secondary index with the given name.
    pub fn local_index(&self, name: &str) -> Option<&LocalIndex> {
        self.local_indexes.iter().find(|index| index.name == name)
    }

    /// Returns the local secondary index with the given number.
    pub fn local_index_numbered(&self, number: IndexNumber) -> Option<&LocalIndex> {
        self.local_indexes.iter().find(|index| index.number == number)
    }

    /// Returns whether the primary key is a single string attribute. Only such a table can be a destination for Lambda
    /// events, because each event is stored under its id.
    pub fn has_only_string_hash_key(&self) -> bool {
        self.key.range.is_none() && self.key.hash.key_type == KeyType::String
    }

    /// Returns the global secondary index with the given name. Vector indexes are not considered.
    pub fn global_index(&self, name: &str) -> Option<&GlobalIndex> {
        self.global_indexes.iter().find(|index| index.name == name && index.vector.is_none())
    }

    /// Returns the vector index with the given name, and its vector settings.
    pub fn vector_index(&self, name: &str) -> Option<(&GlobalIndex, &VectorSchema)> {
        self.vector_indexes().find(|(index, _)| index.name == name)
    }

    /// Returns all vector indexes, each with its vector settings.
    pub fn vector_indexes(&self) -> impl Iterator<Item = (&GlobalIndex, &VectorSchema)> {
        self.global_indexes.iter().filter_map(|index| Some((index, index.vector.as_ref()?)))
    }

    /// Returns the global secondary index or vector index with the given id.
    pub fn global_index_by_id(&self, id: TableId) -> Option<&GlobalIndex> {
        self.global_indexes.iter().find(|index| index.id == id)
    }

    /// Returns whether the items of one partition key may be in several partitions of `rows`, which is the table or one
    /// of its global indexes. A local index and a vector search need them in one.
    pub fn splits_by_sort_key(&self, rows: TableId) -> bool {
        match self.global_index_by_id(rows) {
            Some(index) => index.vector.is_none(),
            None => self.local_indexes.is_empty(),
        }
    }

    /// Returns the table's enabled stream, if there is one.
    pub fn stream(&self) -> Option<&StreamDescription> {
        self.streams.last().filter(|stream| stream.is_enabled())
    }

    /// Returns the stream with the given label, whether or not it is enabled.
    pub fn stream_labelled(&self, label: StreamLabel) -> Option<&StreamDescription> {
        self.streams.iter().find(|stream| stream.label == label)
    }

    /// Returns the name of the attribute that holds an item's expiry time, or `None` if time to live is not enabled.
    pub fn expiry_attribute(&self) -> Option<&str> {
        let time_to_live = self.time_to_live.as_ref().filter(|time_to_live| time_to_live.is_enabled());
        time_to_live.map(|time_to_live| time_to_live.attribute.as_str())
    }

    /// Returns whether the table needs a change log, because a stream or global index reads it.
    pub fn has_consumer(&self) -> bool {
        self.stream().is_some() || self.global_indexes.iter().any(GlobalIndex::is_maintained)
    }

    /// Returns the attributes of all keys and vector filters, starting with the table's primary key. May contain
    /// duplicates.
    pub fn defined_attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        let local = self.local_indexes.iter().map(|index| &index.range);
        let global = self.global_indexes.iter().flat_map(GlobalIndex::key);
        let filters = self.vector_indexes().flat_map(|(_, vector)| &vector.filters);
        std::iter::once(&self.key.hash).chain(&self.key.range).chain(local).chain(global).chain(filters)
    }
}

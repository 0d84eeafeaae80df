//! The validated CreateTable and UpdateTable requests that catalog changes carry.

use crate::{
    descriptions::OnDemandLimit,
    table::{
        IndexProjection, KeyAttribute, KeySchema, OnDemandThroughput, StreamView, TableClass, Throughput, VectorSchema,
    },
};
use serde::{Deserialize, Serialize};
use stator_item::KeyType;
use std::{collections::BTreeMap, sync::Arc};

/// A validated CreateTable request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableSpec {
    /// DynamoDB's `TableName`.
    pub name: String,
    /// The primary key (`KeySchema`) with its attribute types.
    pub key: KeySchema,
    /// DynamoDB's `LocalSecondaryIndexes`.
    pub local_indexes: Vec<LocalIndexSpec>,
    /// The billing mode and its throughput.
    pub billing: BillingSpec,
    /// The requested `WarmThroughput`. Values that the request omits are 0.
    pub warm_throughput: Throughput,
    /// DynamoDB's `TableClass`.
    pub class: TableClass,
    /// DynamoDB's `DeletionProtectionEnabled`.
    pub deletion_protection: bool,
    /// Whether server-side encryption was requested (`SSESpecification.Enabled`).
    pub sse: bool,
    /// Tag values by tag key.
    pub tags: BTreeMap<String, String>,
    /// The global secondary indexes and vector indexes.
    pub global_indexes: Vec<GlobalIndexSpec>,
    /// The stream's `StreamViewType`, or `None` for no stream.
    pub stream: Option<StreamView>,
    /// Whether `GlobalTableSettingsReplicationMode` is enabled, if the request sets it.
    pub settings_replication: Option<bool>,
    /// The `ResourcePolicy` document, in JSON.
    pub resource_policy: Option<Arc<str>>,
}

impl TableSpec {
    /// Returns the specification of a table with a string hash key and no optional features.
    pub fn plain(name: &str, hash: &str, billing: BillingSpec) -> TableSpec {
        TableSpec {
            name: name.to_owned(),
            key: KeySchema { hash: KeyAttribute { name: hash.to_owned(), key_type: KeyType::String }, range: None },
            local_indexes: Vec::new(),
            billing,
            warm_throughput: Throughput::default(),
            class: TableClass::Standard,
            deletion_protection: false,
            sse: false,
            tags: BTreeMap::new(),
            global_indexes: Vec::new(),
            stream: None,
            settings_replication: None,
            resource_policy: None,
        }
    }
}

/// The specification of a new global secondary index or vector index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GlobalIndexSpec {
    /// DynamoDB's `IndexName`.
    pub name: String,
    /// The attributes of the index's partition key.
    pub hash: Vec<KeyAttribute>,
    /// The attributes of the index's sort key. Empty if it has none.
    pub range: Vec<KeyAttribute>,
    /// The vector settings, or `None` for a global secondary index.
    pub vector: Option<VectorSchema>,
    /// The attributes that are copied into the index.
    pub projection: IndexProjection,
    /// The index's capacity, which must match the table's billing mode.
    pub capacity: CapacityUpdate,
}

/// New capacity settings of a global index. Fields that are `None` stay unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CapacityUpdate {
    /// DynamoDB's `ProvisionedThroughput`.
    pub throughput: Option<Throughput>,
    /// `OnDemandThroughput.MaxReadRequestUnits`.
    pub on_demand_read: Option<OnDemandLimit>,
    /// `OnDemandThroughput.MaxWriteRequestUnits`.
    pub on_demand_write: Option<OnDemandLimit>,
    /// `WarmThroughput.ReadUnitsPerSecond`.
    pub warm_read_units: Option<u64>,
    /// `WarmThroughput.WriteUnitsPerSecond`.
    pub warm_write_units: Option<u64>,
}

/// One element of UpdateTable's `GlobalSecondaryIndexUpdates` or `VectorIndexUpdates`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IndexUpdate {
    /// Creates a global secondary index or vector index.
    Create(GlobalIndexSpec),
    /// Changes the capacity of a global secondary index.
    Update {
        /// The index name.
        name: String,
        /// The new capacity settings.
        capacity: CapacityUpdate,
    },
    /// Deletes a global secondary index.
    Delete {
        /// The index name.
        name: String,
    },
    /// Deletes a vector index.
    DeleteVector {
        /// The index name.
        name: String,
    },
}

/// The specification of a new local secondary index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalIndexSpec {
    /// DynamoDB's `IndexName`.
    pub name: String,
    /// The index's sort key.
    pub range: KeyAttribute,
    /// The attributes that are copied into the index.
    pub projection: IndexProjection,
}

/// The `BillingMode` of a new table, with its throughput.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BillingSpec {
    /// `PAY_PER_REQUEST`, with optional limits from `OnDemandThroughput`.
    OnDemand {
        /// The maximum request units per second, if any are set.
        throughput: Option<OnDemandThroughput>,
    },
    /// `PROVISIONED`, with its `ProvisionedThroughput`.
    Provisioned {
        /// The provisioned capacity units per second.
        throughput: Throughput,
    },
}

/// DynamoDB's `BillingMode` of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BillingMode {
    /// `PAY_PER_REQUEST` in the API.
    OnDemand,
    /// `PROVISIONED` in the API.
    Provisioned,
}

/// A validated UpdateTable request. Fields that are `None` stay unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableUpdate {
    /// The new `BillingMode`.
    pub billing_mode: Option<BillingMode>,
    /// The new `ProvisionedThroughput`.
    pub throughput: Option<Throughput>,
    /// The new `OnDemandThroughput.MaxReadRequestUnits`.
    pub on_demand_read: Option<OnDemandLimit>,
    /// The new `OnDemandThroughput.MaxWriteRequestUnits`.
    pub on_demand_write: Option<OnDemandLimit>,
    /// The new `WarmThroughput.ReadUnitsPerSecond`.
    pub warm_read_units: Option<u64>,
    /// The new `WarmThroughput.WriteUnitsPerSecond`.
    pub warm_write_units: Option<u64>,
    /// The new `TableClass`.
    pub class: Option<TableClass>,
    /// The new value of `DeletionProtectionEnabled`.
    pub deletion_protection: Option<bool>,
    /// Whether to enable server-side encryption (`SSESpecification.Enabled`).
    pub sse: Option<bool>,
    /// The indexes to create, update or delete.
    pub indexes: Vec<IndexUpdate>,
    /// The new `StreamSpecification`.
    pub stream: Option<StreamUpdate>,
    /// Whether to enable `GlobalTableSettingsReplicationMode`.
    pub settings_replication: Option<bool>,
}

/// The `StreamSpecification` of an UpdateTable request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamUpdate {
    /// Enables a stream with the given view type.
    Enable(StreamView),
    /// Disables the current stream.
    Disable,
}

impl TableUpdate {
    /// Returns the capacity fields of this update, in the form that index updates also use.
    pub fn capacity(&self) -> CapacityUpdate {
        let TableUpdate { throughput, on_demand_read, on_demand_write, warm_read_units, warm_write_units, .. } = *self;
        CapacityUpdate { throughput, on_demand_read, on_demand_write, warm_read_units, warm_write_units }
    }
}

impl CapacityUpdate {
    /// Returns the requested warm throughput. Values that the request omits are 0.
    pub fn warm_throughput(&self) -> Throughput {
        let units = |requested: Option<u64>| requested.unwrap_or_default();
        Throughput { read_units: units(self.warm_read_units), write_units: units(self.warm_write_units) }
    }

    /// Returns the requested on-demand limits. Values that are omitted or unlimited are 0.
    pub fn on_demand_limits(&self) -> Throughput {
        let units = |requested: Option<OnDemandLimit>| match requested {
            Some(OnDemandLimit::Units(units)) => units,
            Some(OnDemandLimit::Unlimited) | None => 0,
        };
        Throughput { read_units: units(self.on_demand_read), write_units: units(self.on_demand_write) }
    }
}

//! The settings that are synchronised between the regions of a global table. Any region can change a setting, and the
//! others adopt the change.
//!
//! Source for the list of synchronised settings: Amazon DynamoDB Developer Guide, "How DynamoDB global tables work".

use crate::{
    Billing, BillingSpec, CapacityUpdate, GlobalIndex, GlobalIndexSpec, LocalIndexSpec, OnDemandLimit,
    OnDemandThroughput, ScalableTarget, SuspendedState, TableClass, TableDescription, TableSpec, TargetTracking,
    Throughput,
};
use serde::{Deserialize, Serialize};
use stator_item::RegionId;
use std::collections::BTreeMap;

/// Maximum number of tombstones kept for deleted indexes. A tombstone lets a region that missed the deletion apply it
/// later.
const DELETED_INDEXES_MAX: usize = 100;

/// Identifies one independently versioned setting of a global table. Changes to different settings never overwrite each
/// other. `Billing` sorts first so that it is applied before the index settings, which must match the table's billing
/// mode.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SettingName {
    /// The billing mode and throughput.
    Billing,
    /// The table class.
    Class,
    /// The time to live attribute.
    TimeToLive,
    /// The global secondary index or vector index with this name.
    Index(String),
    /// The setting overrides of the replica in this region.
    Replica(RegionId),
    /// The auto scaling of the write capacity of the named index, or of the table for `None`.
    WriteScaling(Option<String>),
}

/// The value of a synchronised setting. Each variant matches the [`SettingName`] of the same name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SettingValue {
    /// The table's billing mode and throughput.
    Billing {
        /// The billing mode with its provisioned throughput or on-demand limits.
        billing: BillingSpec,
        /// The table's `WarmThroughput`.
        warm: Throughput,
    },
    /// The table class.
    Class(TableClass),
    /// The time to live attribute, or `None` if time to live is disabled.
    TimeToLive(Option<String>),
    /// The specification of an index, or `None` if the index was deleted.
    Index(Option<GlobalIndexSpec>),
    /// One replica's setting overrides.
    Replica(ReplicaSettings),
    /// The scalable target for write capacity, or `None` if it was removed.
    WriteScaling(Option<SharedTarget>),
}

/// The part of a scalable target that is synchronised between regions. Tags and scaling activities stay local to each
/// region.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SharedTarget {
    /// The minimum capacity, in units.
    pub min: u64,
    /// The maximum capacity, in units.
    pub max: u64,
    /// The target's `RoleARN`.
    pub role_arn: Option<String>,
    /// The kinds of scaling that are suspended.
    pub suspended: SuspendedState,
    /// The target tracking policies, by name.
    pub policies: BTreeMap<String, TargetTracking>,
}

// `Eq` is sound because a policy's target percentage is validated and therefore never NaN.
impl Eq for SharedTarget {}

impl SharedTarget {
    fn of(target: &ScalableTarget) -> SharedTarget {
        let policies = target.policies.iter().map(|(name, policy)| (name.clone(), policy.tracking)).collect();
        let ScalableTarget { min, max, suspended, .. } = *target;
        SharedTarget { min, max, role_arn: target.role_arn.clone(), suspended, policies }
    }
}

/// One replica's overrides of the shared settings, from a `Create` or `Update` in `ReplicaUpdates`. An override lasts
/// until the same setting is changed for all replicas.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaSettings {
    /// Read capacity overrides for the table (key `Billing`) and for its global secondary indexes.
    pub reads: BTreeMap<SettingName, ReadCapacity>,
    /// The table class override, if any.
    pub class: Option<TableClass>,
}

impl ReplicaSettings {
    /// Returns whether `self` and `other` have different overrides for the named setting.
    pub(crate) fn differs(&self, other: &ReplicaSettings, name: &SettingName) -> bool {
        match name {
            SettingName::Class => self.class != other.class,
            _ => self.reads.get(name) != other.reads.get(name),
        }
    }

    /// Copies the override of one setting from `other`, or removes it if `other` has none.
    pub(crate) fn copy_from(&mut self, other: &ReplicaSettings, name: &SettingName) {
        if *name == SettingName::Class {
            self.class = other.class;
        } else if let Some(reads) = other.reads.get(name) {
            self.reads.insert(name.clone(), *reads);
        } else {
            self.reads.remove(name);
        }
    }
}

/// A read capacity, with one value for each billing mode. Fields that are `None` leave the capacity unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReadCapacity {
    /// The read capacity units in provisioned mode.
    pub units: Option<u64>,
    /// The limit on read request units in on-demand mode.
    pub on_demand: Option<OnDemandLimit>,
}

/// The version of a synchronised setting. Of two conflicting changes, the one with the higher version wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SettingVersion {
    /// The time of the change in milliseconds since 1970, increased if necessary to exceed every version that the
    /// region already knew.
    pub at_ms: u64,
    /// The region in which the setting was changed.
    pub region: RegionId,
}

/// The version of each synchronised setting that a table has applied.
pub type SettingVersions = BTreeMap<SettingName, SettingVersion>;

/// A synchronised setting's value with its version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Setting {
    /// The version, which resolves conflicts between regions.
    pub version: SettingVersion,
    /// The value that all regions should apply.
    pub value: SettingValue,
}

/// The settings that all replicas of a global table should have.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SharedSettings(pub BTreeMap<SettingName, Setting>);

impl SharedSettings {
    /// Records which replicated settings differ between the table descriptions `before` and `after`, and returns their
    /// new version. `by` is the region and time of the request. If `before` is `None`, all settings count as changed.
    pub(crate) fn record_changes(
        &mut self,
        before: Option<&TableDescription>,
        after: &TableDescription,
        by: (RegionId, u64),
    ) -> SettingVersion {
        let (before, after) = (before.map(values).unwrap_or_default(), values(after));
        let version = self.next_version(by);
        for (name, value) in &after {
            let (before, mut value) = (before.get(name), value.clone());
            if before == Some(&value) {
                continue;
            }
            match self.0.get(name) {
                // Do not propagate this region's read capacity override unless the request changed the read capacity.
                Some(common) if value.reads().is_some() && before.and_then(SettingValue::reads) == value.reads() => {
                    value.set_reads(common.value.reads().unwrap_or_default());
                }
                _ => self.clear_overrides(name, version),
            }
            self.0.insert(name.clone(), Setting { version, value });
        }
        for name in before.into_keys().filter(|name| !after.contains_key(name)) {
            self.clear_overrides(&name, version);
            if let Some(scaling) = name.write_scaling().and_then(|scaling| self.0.get_mut(&scaling)) {
                *scaling = Setting { version, value: SettingValue::WriteScaling(None) };
            }
            self.0.insert(name, Setting { version, value: SettingValue::Index(None) });
        }
        self.forget_deleted_indexes();
        version
    }

    /// Records the current write capacity auto scaling of the table or of one of its indexes.
    pub(crate) fn record_scaling(
        &mut self,
        index: Option<String>,
        target: Option<&ScalableTarget>,
        by: (RegionId, u64),
    ) {
        let value = SettingValue::WriteScaling(target.map(SharedTarget::of));
        self.0.insert(SettingName::WriteScaling(index), Setting { version: self.next_version(by), value });
    }

    /// Adds setting overrides for the replica in a region. An existing replica keeps its other overrides, and a new
    /// replica starts with none.
    pub(crate) fn add_overrides(
        &mut self,
        replica: RegionId,
        is_new: bool,
        settings: &ReplicaSettings,
        by: (RegionId, u64),
    ) {
        let known = self.replica(replica).filter(|_| !is_new);
        let mut all = known.map(|(_, known)| known.clone()).unwrap_or_default();
        all.reads.extend(settings.reads.iter().map(|(name, reads)| (name.clone(), *reads)));
        all.class = settings.class.or(all.class);
        if self.replica(replica).map(|(_, known)| known).unwrap_or(&ReplicaSettings::default()) != &all {
            let version = self.next_version(by);
            self.0.insert(SettingName::Replica(replica), Setting { version, value: SettingValue::Replica(all) });
        }
    }

    /// Returns the setting overrides of the given region's replica, if any, with their version.
    pub fn replica(&self, region: RegionId) -> Option<(SettingVersion, &ReplicaSettings)> {
        match self.0.get(&SettingName::Replica(region)) {
            Some(Setting { version, value: SettingValue::Replica(settings) }) => Some((*version, settings)),
            _ => None,
        }
    }

    fn next_version(&self, (region, now_ms): (RegionId, u64)) -> SettingVersion {
        let newest = self.0.values().map(|setting| setting.version.at_ms).max();
        SettingVersion { at_ms: newest.map_or(now_ms, |newest| now_ms.max(newest.saturating_add(1))), region }
    }

    /// Removes every replica's override of a setting, because the setting was changed for all replicas.
    fn clear_overrides(&mut self, name: &SettingName, version: SettingVersion) {
        for setting in self.0.values_mut() {
            let SettingValue::Replica(own) = &mut setting.value else { continue };
            let had_it = match name {
                SettingName::Class => own.class.take().is_some(),
                _ => own.reads.remove(name).is_some(),
            };
            if had_it {
                setting.version = version;
            }
        }
    }

    pub(crate) fn merge(&mut self, known: &SharedSettings) {
        let newer: Vec<_> = known.newer_than(self).map(|(name, remote)| (name.clone(), remote.clone())).collect();
        self.0.extend(newer);
    }

    /// Returns the settings that are missing from `others` or have an older version there.
    pub(crate) fn newer_than(&self, others: &SharedSettings) -> impl Iterator<Item = (&SettingName, &Setting)> {
        let is_newer = |name, setting: &Setting| others.0.get(name).is_none_or(|other| other.version < setting.version);
        self.0.iter().filter(move |(name, setting)| is_newer(*name, setting))
    }

    fn forget_deleted_indexes(&mut self) {
        let deleted = self.0.iter().filter(|(_, setting)| setting.value == SettingValue::Index(None));
        let mut deleted: Vec<_> = deleted.map(|(name, setting)| (setting.version, name.clone())).collect();
        deleted.sort();
        for (_, name) in deleted.iter().rev().skip(DELETED_INDEXES_MAX) {
            self.0.remove(name);
            if let Some(scaling) = name.write_scaling() {
                self.0.remove(&scaling);
            }
        }
    }
}

impl SettingName {
    /// If this setting is an index, returns the name of the setting for that index's write auto scaling. Otherwise
    /// returns `None`.
    fn write_scaling(&self) -> Option<SettingName> {
        let SettingName::Index(index) = self else { return None };
        Some(SettingName::WriteScaling(Some(index.clone())))
    }
}

impl SettingValue {
    /// Returns the read capacity in a table's billing setting or in an index setting.
    fn reads(&self) -> Option<ReadCapacity> {
        let (units, limit) = match self {
            SettingValue::Billing { billing: BillingSpec::Provisioned { throughput }, .. } => {
                (Some(throughput.read_units), None)
            }
            SettingValue::Billing { billing: BillingSpec::OnDemand { throughput }, .. } => {
                (None, throughput.and_then(|throughput| throughput.read_units_max).map(OnDemandLimit::Units))
            }
            SettingValue::Index(Some(GlobalIndexSpec { capacity, .. })) => {
                (capacity.throughput.map(|throughput| throughput.read_units), capacity.on_demand_read)
            }
            _ => return None,
        };
        let on_demand = units.is_none().then(|| limit.unwrap_or(OnDemandLimit::Unlimited));
        Some(ReadCapacity { units, on_demand })
    }

    fn set_reads(&mut self, reads: ReadCapacity) {
        match self {
            SettingValue::Billing { billing: BillingSpec::Provisioned { throughput }, .. } => {
                throughput.read_units = reads.units.unwrap_or(throughput.read_units);
            }
            SettingValue::Billing { billing: BillingSpec::OnDemand { throughput }, .. } => {
                let mut limits = throughput.unwrap_or_default();
                match reads.on_demand {
                    None => {}
                    Some(OnDemandLimit::Unlimited) => limits.read_units_max = None,
                    Some(OnDemandLimit::Units(units)) => limits.read_units_max = Some(units),
                }
                *throughput = (limits != OnDemandThroughput::default()).then_some(limits);
            }
            SettingValue::Index(Some(GlobalIndexSpec { capacity, .. })) => match &mut capacity.throughput {
                Some(throughput) => throughput.read_units = reads.units.unwrap_or(throughput.read_units),
                None => capacity.on_demand_read = reads.on_demand.or(capacity.on_demand_read),
            },
            _ => {}
        }
    }

    /// Returns the table's current value of the setting, but with the read capacity of `self`. If `self` has no read
    /// capacity, it is returned unchanged.
    pub(crate) fn reads_only(self, name: &SettingName, table: &TableDescription) -> SettingValue {
        let Some((reads, mut current)) = self.reads().zip(values(table).remove(name)) else { return self };
        current.set_reads(reads);
        current
    }

    /// Returns this value with a replica's overrides applied.
    pub(crate) fn with_overrides(mut self, name: &SettingName, own: &ReplicaSettings) -> SettingValue {
        if let Some(reads) = own.reads.get(name) {
            self.set_reads(*reads);
        }
        match self {
            SettingValue::Class(class) => SettingValue::Class(own.class.unwrap_or(class)),
            other => other,
        }
    }
}

/// Returns the table's current values of the synchronised settings.
fn values(table: &TableDescription) -> BTreeMap<SettingName, SettingValue> {
    let billing = SettingValue::Billing { billing: billing_spec(&table.billing), warm: table.warm_throughput };
    let expiry = SettingValue::TimeToLive(table.expiry_attribute().map(str::to_owned));
    let indexes =
        table.global_indexes.iter().filter(|index| index.is_maintained()).map(|index| {
            (SettingName::Index(index.name.clone()), SettingValue::Index(Some(index_spec(index.clone()))))
        });
    let others = [
        (SettingName::Billing, billing),
        (SettingName::Class, SettingValue::Class(table.class)),
        (SettingName::TimeToLive, expiry),
    ];
    others.into_iter().chain(indexes).collect()
}

pub(crate) fn billing_spec(billing: &Billing) -> BillingSpec {
    match billing {
        Billing::OnDemand { throughput } => BillingSpec::OnDemand { throughput: *throughput },
        Billing::Provisioned { throughput, .. } => BillingSpec::Provisioned { throughput: *throughput },
    }
}

/// Returns the specification for a new replica, copied from another region's table without its region-local settings.
pub(crate) fn spec(table: TableDescription) -> TableSpec {
    let local_indexes = table.local_indexes.into_iter().map(|index| LocalIndexSpec {
        name: index.name,
        range: index.range,
        projection: index.projection,
    });
    TableSpec {
        // The stream is enabled later, after the replica has received the existing items.
        stream: None,
        name: table.name,
        key: table.key,
        local_indexes: local_indexes.collect(),
        billing: billing_spec(&table.billing),
        warm_throughput: table.warm_throughput,
        class: table.class,
        deletion_protection: false,
        sse: table.sse,
        tags: BTreeMap::new(),
        global_indexes: table.global_indexes.into_iter().filter(GlobalIndex::is_maintained).map(index_spec).collect(),
        settings_replication: None,
        resource_policy: None,
    }
}

fn index_spec(index: GlobalIndex) -> GlobalIndexSpec {
    let limit = |units: Option<u64>| units.map(OnDemandLimit::Units);
    let mut capacity = CapacityUpdate {
        warm_read_units: Some(index.warm_throughput.read_units),
        warm_write_units: Some(index.warm_throughput.write_units),
        ..CapacityUpdate::default()
    };
    match index.billing {
        Billing::OnDemand { throughput } => {
            let throughput = throughput.unwrap_or_default();
            (capacity.on_demand_read, capacity.on_demand_write) =
                (limit(throughput.read_units_max), limit(throughput.write_units_max));
        }
        Billing::Provisioned { throughput, .. } => capacity.throughput = Some(throughput),
    }
    let GlobalIndex { name, hash, range, vector, projection, .. } = index;
    GlobalIndexSpec { name, hash, range, vector, projection, capacity }
}

//! Settings that a table has alike in all its regions: each is changed in any of them, and the others follow.
//!
//! Source: Amazon DynamoDB Developer Guide, "How DynamoDB global tables work", of settings that are synchronised.

use crate::{
    Billing, BillingSpec, CapacityUpdate, GlobalIndex, GlobalIndexSpec, LocalIndexSpec, OnDemandLimit,
    OnDemandThroughput, ScalableTarget, SuspendedState, TableClass, TableDescription, TableSpec, TargetTracking,
    Throughput,
};
use serde::{Deserialize, Serialize};
use stator_item::RegionId;
use std::collections::BTreeMap;

/// Deleted indexes that are remembered, so that regions that have missed it delete them, too.
const DELETED_INDEXES_MAX: usize = 100;

/// What of a table is one setting: changes of two settings never undo each other. A table's billing comes first, as its indexes have the same
/// mode.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SettingName {
    Billing,
    Class,
    TimeToLive,
    /// A global secondary index or vector index, by its name.
    Index(String),
    /// What the replica in that region has otherwise than the others.
    Replica(RegionId),
    /// How the write capacity of the table is scaled, or of its index with that name.
    WriteScaling(Option<String>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SettingValue {
    Billing {
        billing: BillingSpec,
        warm: Throughput,
    },
    Class(TableClass),
    /// The attribute by which items expire; `None`: they do not.
    TimeToLive(Option<String>),
    /// `None`: it was deleted.
    Index(Option<GlobalIndexSpec>),
    Replica(ReplicaSettings),
    /// `None`: there is no scalable target any more.
    WriteScaling(Option<SharedTarget>),
}

/// What the regions have alike of a scalable target. Its tags and activities are each region's own.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SharedTarget {
    pub min: u64,
    pub max: u64,
    pub role_arn: Option<String>,
    pub suspended: SuspendedState,
    /// By name.
    pub policies: BTreeMap<String, TargetTracking>,
}

// A policy's percentage was checked, and so is a number.
impl Eq for SharedTarget {}

impl SharedTarget {
    fn of(target: &ScalableTarget) -> SharedTarget {
        let policies = target.policies.iter().map(|(name, policy)| (name.clone(), policy.tracking)).collect();
        let ScalableTarget { min, max, suspended, .. } = *target;
        SharedTarget { min, max, role_arn: target.role_arn.clone(), suspended, policies }
    }
}

/// Settings of one replica, until the same is changed for all: a `Create` or `Update` of `ReplicaUpdates`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaSettings {
    /// Of the table (`Billing`) and of its global secondary indexes.
    pub reads: BTreeMap<SettingName, ReadCapacity>,
    pub class: Option<TableClass>,
}

impl ReplicaSettings {
    /// Whether the two override this setting differently.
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

/// Read capacity in both billing modes. `None` leaves it as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReadCapacity {
    /// Provisioned units.
    pub units: Option<u64>,
    pub on_demand: Option<OnDemandLimit>,
}

/// Of two changes of a setting, the greater stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SettingVersion {
    /// When it was changed, in milliseconds since 1970; or more, as it is greater than that of every change that the region knew.
    pub at_ms: u64,
    /// Where it was changed.
    pub region: RegionId,
}

/// Which version of each setting a table has taken over.
pub type SettingVersions = BTreeMap<SettingName, SettingVersion>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Setting {
    pub version: SettingVersion,
    pub value: SettingValue,
}

/// The settings that a table's regions are to have alike.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SharedSettings(pub BTreeMap<SettingName, Setting>);

impl SharedSettings {
    /// Notes what a request has changed of a table, in which region and when, and returns the version of that. Without a description before it,
    /// everything is new.
    pub(crate) fn note(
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
                // The region's own read capacity is not for the others, unless the request has changed it.
                Some(common) if value.reads().is_some() && before.and_then(SettingValue::reads) == value.reads() => {
                    value.set_reads(common.value.reads().unwrap_or_default());
                }
                _ => self.end_exceptions(name, version),
            }
            self.0.insert(name.clone(), Setting { version, value });
        }
        for name in before.into_keys().filter(|name| !after.contains_key(name)) {
            self.end_exceptions(&name, version);
            if let Some(scaling) = name.write_scaling().and_then(|scaling| self.0.get_mut(&scaling)) {
                *scaling = Setting { version, value: SettingValue::WriteScaling(None) };
            }
            self.0.insert(name, Setting { version, value: SettingValue::Index(None) });
        }
        self.forget_deleted_indexes();
        version
    }

    /// Notes how the writes of the table, or of one of its indexes, are scaled now.
    pub(crate) fn note_scaling(&mut self, index: Option<String>, target: Option<&ScalableTarget>, by: (RegionId, u64)) {
        let value = SettingValue::WriteScaling(target.map(SharedTarget::of));
        self.0.insert(SettingName::WriteScaling(index), Setting { version: self.next_version(by), value });
    }

    /// Gives the replica in a region settings of its own, beside those that it has. A new replica begins without.
    pub(crate) fn except(&mut self, replica: RegionId, is_new: bool, settings: &ReplicaSettings, by: (RegionId, u64)) {
        let known = self.replica(replica).filter(|_| !is_new);
        let mut all = known.map(|(_, known)| known.clone()).unwrap_or_default();
        all.reads.extend(settings.reads.iter().map(|(name, reads)| (name.clone(), *reads)));
        all.class = settings.class.or(all.class);
        if self.replica(replica).map(|(_, known)| known).unwrap_or(&ReplicaSettings::default()) != &all {
            let version = self.next_version(by);
            self.0.insert(SettingName::Replica(replica), Setting { version, value: SettingValue::Replica(all) });
        }
    }

    /// What the replica in that region has of its own, if anything.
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

    /// A setting is changed for all replicas, also for those that had it otherwise.
    fn end_exceptions(&mut self, name: &SettingName, version: SettingVersion) {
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

    pub(super) fn merge(&mut self, known: &SharedSettings) {
        let news: Vec<_> = known.newer_than(self).map(|(name, told)| (name.clone(), told.clone())).collect();
        self.0.extend(news);
    }

    /// Settings that are unknown or older in the others.
    pub(super) fn newer_than(&self, others: &SharedSettings) -> impl Iterator<Item = (&SettingName, &Setting)> {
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
    /// Of an index: the setting that goes with it.
    fn write_scaling(&self) -> Option<SettingName> {
        let SettingName::Index(index) = self else { return None };
        Some(SettingName::WriteScaling(Some(index.clone())))
    }
}

impl SettingValue {
    /// The read capacity of a table or index.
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

    /// The table's current value of the setting, with the read capacity of this value. A value without read capacity
    /// is returned unchanged.
    pub(crate) fn reads_only(self, name: &SettingName, table: &TableDescription) -> SettingValue {
        let Some((reads, mut current)) = self.reads().zip(values(table).remove(name)) else { return self };
        current.set_reads(reads);
        current
    }

    /// The value in a replica with settings of its own.
    pub(crate) fn with(mut self, name: &SettingName, own: &ReplicaSettings) -> SettingValue {
        if let Some(reads) = own.reads.get(name) {
            self.set_reads(*reads);
        }
        match self {
            SettingValue::Class(class) => SettingValue::Class(own.class.unwrap_or(class)),
            other => other,
        }
    }
}

/// The shared settings as a table has them.
fn values(table: &TableDescription) -> BTreeMap<SettingName, SettingValue> {
    let billing = SettingValue::Billing { billing: billing_spec(&table.billing), warm: table.warm_throughput };
    let expiry = SettingValue::TimeToLive(table.expiry_attribute().map(str::to_owned));
    let indexes =
        table.global_indexes.iter().filter(|index| index.is_fed()).map(|index| {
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

/// What a region makes its table of: the other region's, without what is each region's own.
pub(crate) fn spec(table: TableDescription) -> TableSpec {
    let local_indexes = table.local_indexes.into_iter().map(|index| LocalIndexSpec {
        name: index.name,
        range: index.range,
        projection: index.projection,
    });
    TableSpec {
        // It begins when the table has what is there already.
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
        global_indexes: table.global_indexes.into_iter().filter(GlobalIndex::is_fed).map(index_spec).collect(),
        settings_replication: None,
        resource_policy: None,
    }
}

fn index_spec(index: GlobalIndex) -> GlobalIndexSpec {
    let most = |units: Option<u64>| units.map(OnDemandLimit::Units);
    let mut capacity = CapacityUpdate {
        warm_read_units: Some(index.warm_throughput.read_units),
        warm_write_units: Some(index.warm_throughput.write_units),
        ..CapacityUpdate::default()
    };
    match index.billing {
        Billing::OnDemand { throughput } => {
            let throughput = throughput.unwrap_or_default();
            (capacity.on_demand_read, capacity.on_demand_write) =
                (most(throughput.read_units_max), most(throughput.write_units_max));
        }
        Billing::Provisioned { throughput, .. } => capacity.throughput = Some(throughput),
    }
    let GlobalIndex { name, hash, range, vector, projection, .. } = index;
    GlobalIndexSpec { name, hash, range, vector, projection, capacity }
}

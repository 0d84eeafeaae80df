//! Applies settings that were changed in another region to the local replica of a global table.
//!
//! This can take several steps, because indexes are created or deleted one at a time. Each version of a setting is
//! adopted only once, so a later local change (for example by auto scaling) lasts until another region changes that
//! setting again.

use crate::{
    Billing, BillingSpec, CapacityKind, CapacityUpdate, Catalog, CatalogRefusal, GlobalIndex, GlobalIndexSpec,
    IndexStatus, ON_DEMAND_WARM, Outcome, ScalableDimension, Stamp, TableDescription, TableStatus, Throughput,
    TimeToLive,
    global_table::{
        is_leaving,
        settings::{
            ReplicaSettings, SettingName, SettingValue, SettingVersion, SettingVersions, SharedSettings, SharedTarget,
            billing_spec,
        },
    },
    placement::{ReplicaPlacer, requested_throughput},
    step::{
        global_indexes, scaling,
        table_update::{max_throughput, provisioned},
        time_to_live, vector_indexes,
    },
};
use stator_item::{NodeId, TableId};

/// The result of one step of applying table settings that were changed in other regions.
pub(crate) struct Step {
    table: TableDescription,
    /// The version of each replicated setting that has been applied to this region's table.
    adopted: SettingVersions,
    /// This region's overrides that have been applied to the table.
    overrides: ReplicaSettings,
    /// The id and peak throughput of a new index whose partitions must be created.
    new_index: Option<(TableId, Throughput)>,
    /// Scalable targets to create or update (`Some`), or to remove (`None`).
    targets: Vec<(ScalableDimension, Option<SharedTarget>)>,
}

/// Applies the next pending settings change from other regions to the table, if there is one.
pub(super) fn follow(
    catalog: &mut Catalog,
    id: TableId,
    (partitions, avoid): (Option<u64>, &[NodeId]),
    at: &Stamp,
) -> Outcome {
    let Ok(Some(step)) = next_step(catalog, id, at) else { return Outcome::Unchanged };
    let Some(before) = catalog.tables.get(&id).cloned() else { return Outcome::Unchanged };
    catalog.replication.adopted_settings.insert(id, step.adopted);
    if step.overrides == ReplicaSettings::default() {
        catalog.replication.applied_overrides.remove(&id);
    } else {
        catalog.replication.applied_overrides.insert(id, step.overrides);
    }
    for (dimension, target) in step.targets {
        scaling::adopt_shared_target(catalog, dimension, target, at);
    }
    if step.table == *before {
        return Outcome::Done;
    }
    if let Some((index, warm)) = step.new_index {
        catalog.last_ids.table = index;
        let mut placer = ReplicaPlacer::of(catalog, avoid);
        catalog.place_partitions(index, warm, partitions, &mut placer);
    }
    let mut table = step.table;
    // The table stays ACTIVE if only its time to live setting changes.
    if (TableDescription { time_to_live: before.time_to_live.clone(), ..table.clone() }) != *before {
        table.status = TableStatus::Updating;
    }
    table.version += 1;
    Outcome::Table(catalog.put_table(table))
}

/// Computes the next step of applying table settings that were changed in other regions. Returns `None` if the table is
/// up to date or must wait for an operation in progress, and an error if a setting cannot be applied to this table.
pub(crate) fn next_step(catalog: &Catalog, id: TableId, at: &Stamp) -> Result<Option<Step>, CatalogRefusal> {
    let (Some(table), Some(settings)) = (catalog.tables.get(&id), catalog.replication.settings(id)) else {
        return Ok(None);
    };
    if table.status != TableStatus::Active || is_leaving(catalog, id) {
        return Ok(None);
    }
    let own = catalog.regions().own().and_then(|own| settings.replica(own));
    let applied = catalog.replication.applied_overrides.get(&id).cloned().unwrap_or_default();
    let pending = pending_settings(catalog, table, settings, own, &applied);
    if pending.is_empty() {
        return Ok(None);
    }
    let before = catalog.replication.adopted_settings.get(&id).cloned().unwrap_or_default();
    let mut step = Step {
        table: TableDescription::clone(table),
        adopted: before.clone(),
        overrides: applied.clone(),
        new_index: None,
        targets: Vec::new(),
    };
    let (mut refusal, mut billing_waits) = (None, false);
    for (name, version, value) in pending {
        match step.adopt(catalog, name, &value, at) {
            // Leave the index setting pending, so that it is reapplied once the table has the matching billing mode.
            Ok(true) if billing_waits && matches!(value, SettingValue::Index(Some(_))) => {}
            Ok(true) => {
                step.adopted.insert(name.clone(), version);
                if let Some((_, overrides)) = own {
                    step.overrides.copy_from(overrides, name);
                }
            }
            Ok(false) => {}
            Err(refused) => {
                billing_waits |= *name == SettingName::Billing;
                refusal = Some(refused);
            }
        }
    }
    let has_changed = step.table != **table || step.adopted != before || step.overrides != applied;
    match refusal {
        _ if has_changed => catalog.check_busy_tables().map(|()| Some(step)),
        Some(refusal) => Err(refusal),
        None => Ok(None),
    }
}

/// Returns the replicated settings that are not yet applied to the table. Each comes with the version to record and
/// with the value that it must have in this region. `own` holds this region's overrides, and `applied` holds the
/// overrides that are already applied.
fn pending_settings<'s>(
    catalog: &Catalog,
    table: &TableDescription,
    settings: &'s SharedSettings,
    own: Option<(SettingVersion, &ReplicaSettings)>,
    applied: &ReplicaSettings,
) -> Vec<(&'s SettingName, SettingVersion, SettingValue)> {
    let mut pending = Vec::new();
    for (name, setting) in settings.0.iter().filter(|(name, _)| !matches!(name, SettingName::Replica(_))) {
        let adopted =
            catalog.replication.adopted_settings.get(&table.id).and_then(|adopted| adopted.get(name)).copied();
        let version = setting.version;
        let value = || match own {
            Some((_, overrides)) => setting.value.clone().with_overrides(name, overrides),
            None => setting.value.clone(),
        };
        let Some(adopted) = adopted.filter(|adopted| *adopted >= version) else {
            pending.push((name, version, value()));
            continue;
        };
        if own.is_some_and(|(_, overrides)| overrides.differs(applied, name)) {
            // Keep the table's current write capacity, because auto scaling may have changed it in this region.
            pending.push((name, adopted, value().reads_only(name, table)));
        }
    }
    pending
}

impl Step {
    /// Applies one setting from another region to the table. Returns `false` if it is not fully applied yet and this
    /// must be called again later.
    fn adopt(
        &mut self,
        catalog: &Catalog,
        name: &SettingName,
        value: &SettingValue,
        at: &Stamp,
    ) -> Result<bool, CatalogRefusal> {
        let table = &mut self.table;
        match (name, value) {
            (_, SettingValue::Billing { billing, warm }) => adopt_billing(table, *billing, *warm, at).map(|()| true),
            (_, SettingValue::Class(class)) => {
                if table.class != *class {
                    (table.class, table.class_changed_ms) = (*class, Some(at.now_ms));
                }
                Ok(true)
            }
            (_, SettingValue::TimeToLive(desired)) => Ok(adopt_time_to_live(table, desired.as_deref(), at)),
            (SettingName::Index(name), SettingValue::Index(None)) => Ok(delete_index(table, name)),
            (SettingName::WriteScaling(index), SettingValue::WriteScaling(target)) => {
                Ok(self.adopt_target(index.as_deref(), target.as_ref()))
            }
            (_, SettingValue::Index(None) | SettingValue::Replica(_) | SettingValue::WriteScaling(_)) => Ok(true),
            (_, SettingValue::Index(Some(spec))) => self.adopt_index(catalog, spec),
        }
    }

    /// Queues a change to the auto scaling target for write capacity. Returns `false` if the target's index does not
    /// exist in this region yet.
    fn adopt_target(&mut self, index: Option<&str>, target: Option<&SharedTarget>) -> bool {
        let found = index.and_then(|name| self.table.global_index(name)).filter(|index| index.is_maintained());
        if index.is_some() && found.is_none() {
            return target.is_none();
        }
        let (table, index) = (self.table.id, found.map(|index| index.id));
        self.targets.push((ScalableDimension { table, index, capacity_kind: CapacityKind::Write }, target.cloned()));
        true
    }

    fn adopt_index(&mut self, catalog: &Catalog, spec: &GlobalIndexSpec) -> Result<bool, CatalogRefusal> {
        let (mut table, spec) = (self.table.clone(), adapt_to_billing_mode(spec, &self.table));
        let Some(position) = table.global_indexes.iter().position(|index| index.name == spec.name) else {
            if !table.global_indexes.iter().all(GlobalIndex::is_queryable) {
                return Ok(false);
            }
            let id = TableId(catalog.last_ids.table.0 + 1);
            global_indexes::add(&mut table, id, spec, catalog.quotas())?;
            let peak = |index: &GlobalIndex| requested_throughput(&index.billing, index.warm_throughput);
            self.new_index = table.global_indexes.last().map(|index| (id, peak(index)));
            self.table = table;
            return Ok(true);
        };
        let (billing, warm) = global_indexes::initial_billing(&table, &spec, catalog.quotas())?;
        let index = &mut table.global_indexes[position];
        let is_same = (&index.hash, &index.range, &index.vector) == (&spec.hash, &spec.range, &spec.vector)
            && index.projection == spec.projection;
        if !is_same || !index.is_maintained() {
            // Delete the old index first. A later step recreates it with the new definition.
            delete_index(&mut self.table, &spec.name);
            return Ok(false);
        }
        if billing_spec(&index.billing) != billing_spec(&billing)
            || max_throughput(index.warm_throughput, warm) != index.warm_throughput
        {
            index.billing = billing;
            index.warm_throughput = max_throughput(index.warm_throughput, warm);
            if index.status == IndexStatus::Active {
                index.status = IndexStatus::Updating;
            }
        }
        self.table = table;
        Ok(true)
    }
}

fn adopt_billing(
    table: &mut TableDescription,
    billing: BillingSpec,
    warm: Throughput,
    at: &Stamp,
) -> Result<(), CatalogRefusal> {
    if matches!(billing, BillingSpec::Provisioned { .. }) && table.vector_indexes().next().is_some() {
        return vector_indexes::needs_on_demand();
    }
    table.warm_throughput = max_throughput(table.warm_throughput, warm);
    if billing_spec(&table.billing) == billing {
        return Ok(());
    }
    let was_on_demand = matches!(table.billing, Billing::OnDemand { .. });
    match billing {
        BillingSpec::OnDemand { throughput } => {
            table.billing = Billing::OnDemand { throughput };
            for index in table.global_indexes.iter_mut().filter(|_| !was_on_demand) {
                global_indexes::set_billing_mode(index, None);
            }
            table.on_demand_since_ms = if was_on_demand { table.on_demand_since_ms } else { Some(at.now_ms) };
        }
        BillingSpec::Provisioned { throughput } => {
            table.billing = provisioned(throughput);
            // Give the indexes the table's throughput for now. Each index gets its real throughput when its own
            // replicated setting is applied.
            for index in table.global_indexes.iter_mut().filter(|_| was_on_demand) {
                global_indexes::set_billing_mode(index, Some(throughput));
            }
        }
    }
    Ok(())
}

/// Moves the time to live setting towards `desired`. Returns `false` if another step is needed: partitions are still
/// applying the previous change, or expiry by a different attribute had to be disabled first.
fn adopt_time_to_live(table: &mut TableDescription, desired: Option<&str>, at: &Stamp) -> bool {
    let before = table.time_to_live.as_ref();
    let current = table.expiry_attribute().map(str::to_owned);
    if current.as_deref() == desired {
        return true;
    }
    if before.is_some_and(TimeToLive::is_changing) {
        return false;
    }
    let (attribute, enabled) = match (current, desired) {
        (None, Some(desired)) => (desired.to_owned(), true),
        (current, _) => (current.unwrap_or_default(), false),
    };
    table.time_to_live = Some(time_to_live::changed(before, attribute, enabled, at));
    enabled || desired.is_none()
}

/// Starts deleting an index. Returns `false` if that must wait because another index is being created or deleted.
fn delete_index(table: &mut TableDescription, name: &str) -> bool {
    let others_are_idle = table.global_indexes.iter().all(|index| index.name == name || index.is_queryable());
    match table.global_indexes.iter_mut().find(|index| index.name == name && index.is_maintained()) {
        None => true,
        Some(index) if others_are_idle => {
            index.status = IndexStatus::Deleting;
            true
        }
        Some(_) => false,
    }
}

/// Adapts the capacity of another region's index to this table's billing mode. The two can differ if one region changed
/// the billing mode while another changed the index.
fn adapt_to_billing_mode(spec: &GlobalIndexSpec, table: &TableDescription) -> GlobalIndexSpec {
    let requested = &spec.capacity;
    let (minimum, capacity) = match &table.billing {
        Billing::OnDemand { .. } => (ON_DEMAND_WARM, CapacityUpdate { throughput: None, ..*requested }),
        Billing::Provisioned { throughput, .. } => {
            let throughput = requested.throughput.unwrap_or(*throughput);
            let no_limits = CapacityUpdate { on_demand_read: None, on_demand_write: None, ..*requested };
            (throughput, CapacityUpdate { throughput: Some(throughput), ..no_limits })
        }
    };
    let warm = max_throughput(requested.warm_throughput(), minimum.warm_min());
    let warm =
        CapacityUpdate { warm_read_units: Some(warm.read_units), warm_write_units: Some(warm.write_units), ..capacity };
    GlobalIndexSpec { capacity: warm, ..spec.clone() }
}

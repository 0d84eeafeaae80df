//! A table follows the settings that were changed in another of its regions.
//!
//! It takes steps, as an index is made or deleted after the other. A setting is taken once: what is changed here later, by a scalable target
//! say, stays until another region changes the same setting again.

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
    placement::ReplicaPlacer,
    step::{
        global_indexes, scaling,
        table_update::{max_throughput, provisioned},
        time_to_live, vector_indexes,
    },
};
use stator_item::{NodeId, TableId};

/// From this format on the settings of indexes wait for those of billing. All replicas of the catalog have to take the same steps.
const INDEXES_WAIT_FORMAT: u32 = 4;
/// From this format on, a changed override affects only its own setting. Before, it applied all settings again.
const SEPARATE_OVERRIDES_FORMAT: u32 = 6;

/// A table after its next step.
pub(crate) struct Step {
    table: TableDescription,
    /// The settings that it has taken, in which version.
    taken: SettingVersions,
    /// The overrides of this region that it has applied.
    overrides: ReplicaSettings,
    /// An index whose partitions are still to be made.
    new_index: Option<(TableId, Throughput)>,
    /// Scalable targets that are to be made, changed or removed.
    targets: Vec<(ScalableDimension, Option<SharedTarget>)>,
}

/// Has the table take its next step, if there is one.
pub(super) fn follow(
    catalog: &mut Catalog,
    id: TableId,
    (partitions, avoid): (Option<u64>, &[NodeId]),
    at: &Stamp,
) -> Outcome {
    let Ok(Some(step)) = next(catalog, id, at) else { return Outcome::Unchanged };
    let Some(before) = catalog.tables.get(&id).cloned() else { return Outcome::Unchanged };
    catalog.settings_taken.insert(id, step.taken);
    if step.overrides == ReplicaSettings::default() {
        catalog.applied_overrides.remove(&id);
    } else {
        catalog.applied_overrides.insert(id, step.overrides);
    }
    for (dimension, target) in step.targets {
        scaling::take(catalog, dimension, target, at);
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
    // Time to live is changed while a table is ACTIVE.
    if (TableDescription { time_to_live: before.time_to_live.clone(), ..table.clone() }) != *before {
        table.status = TableStatus::Updating;
    }
    table.version += 1;
    Outcome::Table(catalog.put_table(table))
}

/// `None`: the table has all settings, or something has to end first. An error: what another region has set does not fit this table.
pub(crate) fn next(catalog: &Catalog, id: TableId, at: &Stamp) -> Result<Option<Step>, CatalogRefusal> {
    let (Some(table), Some(global)) = (catalog.tables.get(&id), catalog.global_tables.get(&id)) else {
        return Ok(None);
    };
    if table.status != TableStatus::Active || is_leaving(catalog, id) {
        return Ok(None);
    }
    let own = catalog.regions().own().and_then(|own| global.settings.replica(own));
    let applied = catalog.applied_overrides.get(&id).cloned().unwrap_or_default();
    let pending = pending_settings(catalog, table, &global.settings, own, &applied);
    if pending.is_empty() {
        return Ok(None);
    }
    let before = catalog.settings_taken.get(&id).cloned().unwrap_or_default();
    let mut step = Step {
        table: TableDescription::clone(table),
        taken: before.clone(),
        overrides: applied.clone(),
        new_index: None,
        targets: Vec::new(),
    };
    let (mut refusal, mut billing_waits) = (None, false);
    for (name, version, value) in pending {
        match step.take(catalog, name, &value, at) {
            // An index is taken again with the billing mode that its capacity is meant for.
            Ok(true) if billing_waits && matches!(value, SettingValue::Index(Some(_))) => {}
            Ok(true) => {
                step.taken.insert(name.clone(), version);
                if let Some((_, overrides)) = own.filter(|_| catalog.format >= SEPARATE_OVERRIDES_FORMAT) {
                    step.overrides.copy_from(overrides, name);
                }
            }
            Ok(false) => {}
            Err(refused) => {
                billing_waits |= *name == SettingName::Billing && catalog.format >= INDEXES_WAIT_FORMAT;
                refusal = Some(refused);
            }
        }
    }
    let has_changed = step.table != **table || step.taken != before || step.overrides != applied;
    match refusal {
        _ if has_changed => catalog.check_busy_tables().map(|()| Some(step)),
        Some(refusal) => Err(refusal),
        None => Ok(None),
    }
}

/// The settings that the table has yet to take, each with the version to record and its value in this region. `own`
/// has this region's overrides, and `applied` those that the table has applied.
fn pending_settings<'s>(
    catalog: &Catalog,
    table: &TableDescription,
    settings: &'s SharedSettings,
    own: Option<(SettingVersion, &ReplicaSettings)>,
    applied: &ReplicaSettings,
) -> Vec<(&'s SettingName, SettingVersion, SettingValue)> {
    let is_separate = catalog.format >= SEPARATE_OVERRIDES_FORMAT;
    let mut pending = Vec::new();
    for (name, setting) in settings.0.iter().filter(|(name, _)| !matches!(name, SettingName::Replica(_))) {
        let taken = catalog.settings_taken.get(&table.id).and_then(|taken| taken.get(name)).copied();
        let version = match own {
            Some((own_version, _)) if !is_separate => own_version.max(setting.version),
            _ => setting.version,
        };
        let value = || match own {
            Some((_, overrides)) => setting.value.clone().with(name, overrides),
            None => setting.value.clone(),
        };
        let Some(taken) = taken.filter(|taken| *taken >= version) else {
            pending.push((name, version, value()));
            continue;
        };
        let Some((own_version, overrides)) = own.filter(|_| is_separate) else { continue };
        // Earlier formats recorded an applied override only by its version.
        let was_applied_earlier = taken == own_version && own_version != setting.version;
        if overrides.differs(applied, name) && !was_applied_earlier {
            // Keep the write capacity, which auto scaling may have changed.
            pending.push((name, taken, value().reads_only(name, table)));
        }
    }
    pending
}

impl Step {
    /// `false`: this setting needs another step.
    fn take(
        &mut self,
        catalog: &Catalog,
        name: &SettingName,
        value: &SettingValue,
        at: &Stamp,
    ) -> Result<bool, CatalogRefusal> {
        let table = &mut self.table;
        match (name, value) {
            (_, SettingValue::Billing { billing, warm }) => take_billing(table, *billing, *warm, at).map(|()| true),
            (_, SettingValue::Class(class)) => {
                if table.class != *class {
                    (table.class, table.class_changed_ms) = (*class, Some(at.now_ms));
                }
                Ok(true)
            }
            (_, SettingValue::TimeToLive(wanted)) => Ok(take_time_to_live(table, wanted.as_deref(), at)),
            (SettingName::Index(name), SettingValue::Index(None)) => Ok(delete_index(table, name)),
            (SettingName::WriteScaling(index), SettingValue::WriteScaling(target)) => {
                Ok(self.take_target(index.as_deref(), target.as_ref()))
            }
            (_, SettingValue::Index(None) | SettingValue::Replica(_) | SettingValue::WriteScaling(_)) => Ok(true),
            (_, SettingValue::Index(Some(spec))) => self.take_index(catalog, spec),
        }
    }

    /// `false`: its index is not made here yet.
    fn take_target(&mut self, index: Option<&str>, target: Option<&SharedTarget>) -> bool {
        let found = index.and_then(|name| self.table.global_index(name)).filter(|index| index.is_fed());
        if index.is_some() && found.is_none() {
            return target.is_none();
        }
        let (table, index) = (self.table.id, found.map(|index| index.id));
        self.targets.push((ScalableDimension { table, index, capacity_kind: CapacityKind::Write }, target.cloned()));
        true
    }

    fn take_index(&mut self, catalog: &Catalog, spec: &GlobalIndexSpec) -> Result<bool, CatalogRefusal> {
        let (mut table, spec) = (self.table.clone(), fitting(spec, &self.table));
        let Some(known) = table.global_indexes.iter().position(|index| index.name == spec.name) else {
            if !table.global_indexes.iter().all(GlobalIndex::is_queryable) {
                return Ok(false);
            }
            let id = TableId(catalog.last_ids.table.0 + 1);
            global_indexes::add(&mut table, id, spec, catalog.quotas())?;
            self.new_index = table.global_indexes.last().map(|index| (id, index.warm_throughput));
            self.table = table;
            return Ok(true);
        };
        let (billing, warm) = global_indexes::initial_billing(&table, &spec, catalog.quotas())?;
        let index = &mut table.global_indexes[known];
        let is_same = (&index.hash, &index.range, &index.vector) == (&spec.hash, &spec.range, &spec.vector)
            && index.projection == spec.projection;
        if !is_same || !index.is_fed() {
            // It is made again once the old one is gone.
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

fn take_billing(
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
            // An index's own units come with its own setting.
            for index in table.global_indexes.iter_mut().filter(|_| was_on_demand) {
                global_indexes::set_billing_mode(index, Some(throughput));
            }
        }
    }
    Ok(())
}

/// `false`: partitions have not taken over the last change yet, or items expired by another attribute until now.
fn take_time_to_live(table: &mut TableDescription, wanted: Option<&str>, at: &Stamp) -> bool {
    let before = table.time_to_live.as_ref();
    let current = table.expiry_attribute().map(str::to_owned);
    if current.as_deref() == wanted {
        return true;
    }
    if before.is_some_and(TimeToLive::is_changing) {
        return false;
    }
    let (attribute, enabled) = match (current, wanted) {
        (None, Some(wanted)) => (wanted.to_owned(), true),
        (current, _) => (current.unwrap_or_default(), false),
    };
    table.time_to_live = Some(time_to_live::changed(before, attribute, enabled, at));
    enabled || wanted.is_none()
}

/// `false`: another index is made or deleted now.
fn delete_index(table: &mut TableDescription, name: &str) -> bool {
    let others_rest = table.global_indexes.iter().all(|index| index.name == name || index.is_queryable());
    match table.global_indexes.iter_mut().find(|index| index.name == name && index.is_fed()) {
        None => true,
        Some(index) if others_rest => {
            index.status = IndexStatus::Deleting;
            true
        }
        Some(_) => false,
    }
}

/// An index as another region has it, with capacity of this table's mode: two regions may have changed mode and index at once.
fn fitting(spec: &GlobalIndexSpec, table: &TableDescription) -> GlobalIndexSpec {
    let asked = &spec.capacity;
    let (least, capacity) = match &table.billing {
        Billing::OnDemand { .. } => (ON_DEMAND_WARM, CapacityUpdate { throughput: None, ..*asked }),
        Billing::Provisioned { throughput, .. } => {
            let throughput = asked.throughput.unwrap_or(*throughput);
            let no_limits = CapacityUpdate { on_demand_read: None, on_demand_write: None, ..*asked };
            (throughput, CapacityUpdate { throughput: Some(throughput), ..no_limits })
        }
    };
    let warm = max_throughput(asked.warm_throughput(), least);
    let warm =
        CapacityUpdate { warm_read_units: Some(warm.read_units), warm_write_units: Some(warm.write_units), ..capacity };
    GlobalIndexSpec { capacity: warm, ..spec.clone() }
}

//! Changes Application Auto Scaling targets and policies, and applies the capacity changes that they trigger.

use crate::{
    Billing, CapacityKind, CapacityUpdate, Catalog, CatalogRefusal, IndexStatus, IndexUpdate, Outcome,
    SCALING_POLICIES_MAX, ScalableDimension, ScalableTarget, ScalingActivity, ScalingCause, ScalingChange,
    ScalingPolicy, ScalingResource, Stamp, SuspendedState, TableDescription, TableStatus, TableUpdate, TargetTracking,
    Throughput, global_table::settings::SharedTarget,
};
use stator_aws::tags::TAGS_MAX;
use stator_item::TableId;
use std::collections::{BTreeMap, VecDeque};

/// Applies an auto scaling change. For a global table, the settings for write capacity are also recorded for the other
/// regions, because every region receives every write.
pub(super) fn change(catalog: &mut Catalog, change: ScalingChange, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
    let resource = match &change {
        ScalingChange::Register { resource, .. }
        | ScalingChange::Deregister { resource }
        | ScalingChange::PutPolicy { resource, .. }
        | ScalingChange::DeletePolicy { resource, .. } => Some(resource.clone()),
        ScalingChange::ChangeTags { .. } | ScalingChange::Scale { .. } => None,
    };
    let outcome = change_scaling(catalog, change, at)?;
    if let Some(resource) = resource.filter(|resource| resource.capacity_kind == CapacityKind::Write)
        && let Some((own, dimension)) = catalog.regions().own().zip(catalog.dimension(&resource))
        && let Some(settings) = catalog.replication.settings_mut(dimension.table)
    {
        let target = catalog.per_table.scalable_targets.get(&dimension);
        settings.record_scaling(resource.index, target, (own, at.now_ms));
    }
    Ok(outcome)
}

/// Returns the scalable targets that are replicated to other regions: those for the write capacity of the table
/// (`None`) and of its indexes (by name).
pub(super) fn write_targets(
    catalog: &Catalog,
    table: TableId,
) -> impl Iterator<Item = (Option<String>, &ScalableTarget)> {
    catalog
        .scalable_targets()
        .filter(move |(dimension, _)| dimension.table == table && dimension.capacity_kind == CapacityKind::Write)
        .filter_map(|(dimension, target)| Some((catalog.scaling_resource(&dimension)?.index, target)))
}

/// Creates, updates or removes a scalable target to match another region's settings.
pub(super) fn adopt_shared_target(
    catalog: &mut Catalog,
    dimension: ScalableDimension,
    shared: Option<SharedTarget>,
    at: &Stamp,
) {
    let Some(SharedTarget { min, max, role_arn, suspended, policies }) = shared else {
        catalog.per_table.scalable_targets.remove(&dimension);
        return;
    };
    if let Some(target) = catalog.per_table.scalable_targets.get_mut(&dimension) {
        target.policies.retain(|name, _| policies.contains_key(name));
    }
    let request =
        Registration { min: Some(min), max: Some(max), role_arn, suspended: Some(suspended), tags: BTreeMap::new() };
    // Ignore errors so that they do not block other settings. The originating region has already run the same checks.
    let _ = register(catalog, dimension, request, at);
    for (name, tracking) in policies {
        let _ = put_policy(catalog, dimension, name, tracking, at);
    }
}

fn change_scaling(catalog: &mut Catalog, change: ScalingChange, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
    match change {
        ScalingChange::Register { resource, min, max, role_arn, suspended, tags } => {
            let dimension = existing_dimension(catalog, &resource)?;
            let request = Registration { min, max, role_arn, suspended, tags };
            register(catalog, dimension, request, at)
        }
        ScalingChange::Deregister { resource } => {
            let dimension = registered_dimension(catalog, &resource)?;
            catalog.per_table.scalable_targets.remove(&dimension);
            Ok(Outcome::Done)
        }
        ScalingChange::PutPolicy { resource, name, tracking } => {
            let dimension = registered_dimension(catalog, &resource)?;
            put_policy(catalog, dimension, name, tracking, at)
        }
        ScalingChange::DeletePolicy { resource, name } => {
            let dimension = registered_dimension(catalog, &resource)?;
            let target = catalog.per_table.scalable_targets.get_mut(&dimension);
            match target.and_then(|target| target.policies.remove(&name)) {
                Some(_) => Ok(Outcome::Done),
                None => Err(CatalogRefusal::NoSuchPolicy { resource, name }),
            }
        }
        ScalingChange::ChangeTags { target, set, remove } => change_target_tags(catalog, target, set, &remove),
        ScalingChange::Scale { dimension, from, to, cause } => Ok(scale(catalog, dimension, (from, to), cause, at)),
    }
}

fn existing_dimension(catalog: &Catalog, resource: &ScalingResource) -> Result<ScalableDimension, CatalogRefusal> {
    catalog.dimension(resource).ok_or_else(|| CatalogRefusal::NothingToScale(resource.clone()))
}

fn registered_dimension(catalog: &Catalog, resource: &ScalingResource) -> Result<ScalableDimension, CatalogRefusal> {
    let dimension =
        catalog.dimension(resource).filter(|dimension| catalog.per_table.scalable_targets.contains_key(dimension));
    dimension.ok_or_else(|| CatalogRefusal::NoSuchTarget(resource.clone()))
}

fn register(
    catalog: &mut Catalog,
    dimension: ScalableDimension,
    request: Registration,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let known = catalog.per_table.scalable_targets.get(&dimension);
    let min = request.min.or(known.map(|target| target.min));
    let max = request.max.or(known.map(|target| target.max));
    let (Some(min), Some(max)) = (min, max) else {
        return invalid("MinCapacity and MaxCapacity must both be specified for a new scalable target");
    };
    if min > max {
        return invalid("Maximum capacity cannot be less than minimum capacity");
    }
    if known.is_some() && !request.tags.is_empty() {
        return invalid("Tags can only be specified when creating a scalable target. Use the TagResource API instead");
    }
    let mut target = match known {
        Some(target) => target.clone(),
        None => {
            catalog.last_ids.scaling += 1;
            ScalableTarget {
                number: catalog.last_ids.scaling,
                min,
                max,
                role_arn: None,
                created_ms: at.now_ms,
                suspended: SuspendedState::default(),
                tags: request.tags,
                policies: BTreeMap::new(),
                activities: VecDeque::new(),
                last_out_ms: None,
                last_in_ms: None,
                last_failed_ms: None,
            }
        }
    };
    (target.min, target.max) = (min, max);
    target.role_arn = request.role_arn.or(target.role_arn);
    target.suspended = request.suspended.unwrap_or(target.suspended);
    // Let a failed scaling attempt be retried without the usual delay, because it may succeed with the new minimum
    // and maximum.
    target.last_failed_ms = None;
    catalog.per_table.scalable_targets.insert(dimension, target);
    Ok(Outcome::Done)
}

fn put_policy(
    catalog: &mut Catalog,
    dimension: ScalableDimension,
    name: String,
    tracking: TargetTracking,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let Some(target) = catalog.per_table.scalable_targets.get_mut(&dimension) else { return Ok(Outcome::Unchanged) };
    if let Some(policy) = target.policies.get_mut(&name) {
        policy.tracking = tracking;
        return Ok(Outcome::Done);
    }
    if target.policies.len() >= SCALING_POLICIES_MAX {
        let text = format!("A scalable target can have at most {SCALING_POLICIES_MAX} scaling policies");
        return Err(CatalogRefusal::LimitExceeded(text));
    }
    catalog.last_ids.scaling += 1;
    let policy = ScalingPolicy { number: catalog.last_ids.scaling, created_ms: at.now_ms, tracking };
    target.policies.insert(name, policy);
    Ok(Outcome::Done)
}

fn change_target_tags(
    catalog: &mut Catalog,
    number: u64,
    set: BTreeMap<String, String>,
    remove: &[String],
) -> Result<Outcome, CatalogRefusal> {
    let target = catalog.per_table.scalable_targets.values_mut().find(|target| target.number == number);
    let target = target.ok_or(CatalogRefusal::NoSuchTargetNumber(number))?;
    stator_aws::tags::apply(&mut target.tags, set, remove, CatalogRefusal::TooManyTags { max: TAGS_MAX })?;
    Ok(Outcome::Done)
}

/// Changes provisioned capacity as UpdateTable would. A rejected change is recorded as a failed scaling activity.
/// Does nothing while the table is busy.
fn scale(
    catalog: &mut Catalog,
    dimension: ScalableDimension,
    (from, to): (u64, u64),
    cause: ScalingCause,
    at: &Stamp,
) -> Outcome {
    let Some(table) = catalog.tables.get(&dimension.table).cloned() else { return Outcome::Unchanged };
    let is_expected_capacity = provisioned(&table, &dimension) == Some(from);
    if !catalog.per_table.scalable_targets.contains_key(&dimension)
        || !is_expected_capacity
        || table.status != TableStatus::Active
    {
        return Outcome::Unchanged;
    }
    let Some(update) = update(&table, &dimension, to) else { return Outcome::Unchanged };
    let failure = match catalog.update_table(&table.name, &update, None, &[], at) {
        Ok(_) => None,
        Err(CatalogRefusal::LimitExceeded(text) | CatalogRefusal::Invalid(text)) => Some(text),
        Err(_) => return Outcome::Unchanged,
    };
    catalog.last_ids.scaling += 1;
    let activity = ScalingActivity { number: catalog.last_ids.scaling, cause, from, to, at_ms: at.now_ms, failure };
    if let Some(target) = catalog.per_table.scalable_targets.get_mut(&dimension) {
        target.record(activity);
    }
    Outcome::Done
}

/// The parameters of a RegisterScalableTarget request.
struct Registration {
    min: Option<u64>,
    max: Option<u64>,
    role_arn: Option<String>,
    suspended: Option<SuspendedState>,
    tags: BTreeMap<String, String>,
}

fn invalid<T>(text: &str) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(text.to_owned()))
}

fn units_of(throughput: &Throughput, capacity_kind: CapacityKind) -> u64 {
    match capacity_kind {
        CapacityKind::Read => throughput.read_units,
        CapacityKind::Write => throughput.write_units,
    }
}

fn throughput(table: &TableDescription, dimension: &ScalableDimension) -> Option<Throughput> {
    let billing = match dimension.index {
        None => &table.billing,
        Some(index) => &table.global_index_by_id(index).filter(|index| index.status == IndexStatus::Active)?.billing,
    };
    match billing {
        Billing::Provisioned { throughput, .. } => Some(*throughput),
        Billing::OnDemand { .. } => None,
    }
}

/// Returns the provisioned capacity units of `dimension`, or `None` in on-demand mode or if the index is not ACTIVE.
pub(crate) fn provisioned(table: &TableDescription, dimension: &ScalableDimension) -> Option<u64> {
    throughput(table, dimension).map(|throughput| units_of(&throughput, dimension.capacity_kind))
}

/// Builds the UpdateTable request that sets the capacity of `dimension` to `to` units.
fn update(table: &TableDescription, dimension: &ScalableDimension, to: u64) -> Option<TableUpdate> {
    let mut throughput = throughput(table, dimension)?;
    match dimension.capacity_kind {
        CapacityKind::Read => throughput.read_units = to,
        CapacityKind::Write => throughput.write_units = to,
    }
    let throughput = Some(throughput);
    Some(match dimension.index {
        None => TableUpdate { throughput, ..TableUpdate::default() },
        Some(index) => {
            let name = table.global_index_by_id(index)?.name.clone();
            let capacity = CapacityUpdate { throughput, ..CapacityUpdate::default() };
            TableUpdate { indexes: vec![IndexUpdate::Update { name, capacity }], ..TableUpdate::default() }
        }
    })
}

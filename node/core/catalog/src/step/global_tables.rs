//! Creates and deletes replicas of global tables, and merges in the replica state reported by other regions.
//!
//! Merging replica state is monotonic (`GlobalTable::merge`), so updates may be duplicated, arrive late or come from
//! several regions.

mod follow;
mod remote_updates;

pub(crate) use follow::next_step;

use super::{scaling, strong_tables, tables::begin_deletion};
use crate::{
    Billing, Catalog, CatalogRefusal, GlobalTable, GlobalTableChange, Outcome, ReplicaAction, ReplicaStatus,
    ReplicaUpdate, Stamp, StreamUpdate, StreamView, TableDescription, TableReplica, TableStatus, TableUpdate,
    anti_entropy::check_replica_removal,
    global_table::{
        is_disassociating, is_idle, is_leaving, needs_merge, no_replica_message,
        settings::{ReplicaSettings, SettingName, SharedSettings},
        table_of,
    },
};
use stator_item::{RegionId, TableId};
use std::{collections::BTreeSet, sync::Arc};

/// Maximum number of deleted or failed replicas that the catalog remembers.
const FORMER_REPLICAS_MAX: usize = 1_000;

pub(super) fn change(catalog: &mut Catalog, change: GlobalTableChange, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
    match change {
        GlobalTableChange::UpdateReplicas { table, update, group } => {
            update_replicas(catalog, &table, update, group, at)
        }
        GlobalTableChange::MergeReplicas { known, description, source_partitions, partitions, avoid } => {
            if !needs_merge(catalog, &known) {
                return Ok(Outcome::Unchanged);
            }
            match table_of(catalog, known.group).map(|(table, _)| table) {
                Some(table) => Ok(remote_updates::merge(catalog, table, &known, &description, at)),
                None => {
                    let source = (&*description, &source_partitions);
                    Ok(remote_updates::create_local_replica(catalog, known, source, (partitions, avoid), at))
                }
            }
        }
        GlobalTableChange::Leave { table } => Ok(match catalog.table_by_id(table).cloned() {
            Some(description) if is_leaving(catalog, table) && is_idle(catalog, table) => {
                begin_deletion(catalog, TableDescription::clone(&description))
            }
            Some(_) if is_disassociating(catalog, table) => disassociate(catalog, table),
            _ => Outcome::Unchanged,
        }),
        GlobalTableChange::SyncSettings { table, partitions, avoid } => {
            Ok(follow::follow(catalog, table, (partitions, &avoid), at))
        }
        GlobalTableChange::ProtectReplica { table, enabled } => set_disassociation_protection(catalog, &table, enabled),
        GlobalTableChange::AntiEntropy { table, change } => change.apply(catalog, table, at),
    }
}

fn invalid<T>(text: String) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(text))
}

fn local_region(catalog: &Catalog) -> Result<(RegionId, String), CatalogRefusal> {
    let identity = catalog.identity().ok_or(CatalogRefusal::NotInitialised)?;
    Ok((RegionId::of_cluster(identity.cluster_id), identity.region.clone()))
}

/// Applies the `ReplicaUpdates` of an UpdateTable request. The table stays available, and is UPDATING until its
/// partitions have the new description. The replica's status shows the progress of the remaining work in other regions.
fn update_replicas(
    catalog: &mut Catalog,
    name: &str,
    update: ReplicaUpdate,
    group: u128,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let (own, own_name) = local_region(catalog)?;
    let table = catalog.table_named(name)?.clone();
    if catalog.replication.strong.get(table.id).is_some() {
        return strong_tables::update_replica(catalog, &table, &update, (own, at.now_ms));
    }
    let mut table = TableDescription::clone(&table);
    let (mut global, is_first) = match catalog.regions().table(table.id) {
        Some(global) => (GlobalTable::clone(global), false),
        None => (new_group(catalog, table.id, group, (own, &own_name)), true),
    };
    let (region, replica) = match update.action {
        ReplicaAction::Disassociate => {
            let is_protected = !catalog.replication.disassociable.contains(&table.id);
            disassociated_replica(&global, (own, &own_name), &update.region, is_protected)?
        }
        _ => updated_replica(catalog, &global, (own, &own_name), &table, &update)?,
    };
    check_idle(&global, &table, (own, region), &replica.status)?;
    if matches!(update.action, ReplicaAction::Delete | ReplicaAction::Disassociate) {
        check_replica_removal(catalog, table.id, region)?;
    }
    catalog.check_busy_tables()?;
    let is_new = replica.status == ReplicaStatus::Creating;
    if is_new && table.stream().is_none() {
        catalog.enable_stream(&mut table, StreamView::NewAndOldImages, at)?;
    }
    global.replicas.insert(region, replica);
    if is_first {
        strong_tables::forget(catalog, table.id);
        global.settings = record_all_settings(catalog, &table, (own, at.now_ms));
    }
    if let ReplicaAction::Create(settings) | ReplicaAction::Update(settings) = &update.action {
        global.settings.add_overrides(region, is_new, settings, (own, at.now_ms));
    }
    catalog.replication.global_tables.insert(table.id, Arc::new(global));
    table.status = TableStatus::Updating;
    table.version += 1;
    Ok(Outcome::Table(catalog.put_table(table)))
}

/// Returns the shared settings of a table that becomes global, and records that the table has all of them.
pub(super) fn record_all_settings(
    catalog: &mut Catalog,
    table: &TableDescription,
    by: (RegionId, u64),
) -> SharedSettings {
    let mut settings = SharedSettings::default();
    settings.record_changes(None, table, by);
    for (index, target) in scaling::write_targets(catalog, table.id) {
        settings.record_scaling(index, Some(target), by);
    }
    let versions = settings.0.iter().map(|(name, setting)| (name.clone(), setting.version));
    catalog.replication.adopted_settings.insert(table.id, versions.collect());
    settings
}

/// Turns a single-region table into a new global table with its own id (`group`). It is unrelated to any global table
/// that the table belonged to earlier.
fn new_group(catalog: &Catalog, table: TableId, group: u128, (own, name): (RegionId, &str)) -> GlobalTable {
    let mut replicas =
        catalog.replication.global_tables.get(&table).map(|global| global.replicas.clone()).unwrap_or_default();
    let first = || TableReplica { version: 0, ..TableReplica::new(name.to_owned(), ReplicaStatus::Active) };
    // Keep the records of the table's earlier replicas in other regions, because partitions rely on the version of a
    // replica record never decreasing.
    let replica = replicas.entry(own).or_insert_with(first);
    *replica = replica.with_status(ReplicaStatus::Active);
    GlobalTable { group, replicas, settings: SharedSettings::default(), lost: BTreeSet::new() }
}

/// Validates a create, update or delete request for a replica in another region. Returns that region's id and the
/// replica's new state.
fn updated_replica(
    catalog: &Catalog,
    global: &GlobalTable,
    (own, own_name): (RegionId, &str),
    table: &TableDescription,
    ReplicaUpdate { region: name, action }: &ReplicaUpdate,
) -> Result<(RegionId, TableReplica), CatalogRefusal> {
    if name == own_name {
        return invalid(
            "Cannot add or delete the local region through ReplicaUpdates. Use CreateTable, DeleteTable, or \
             UpdateTable as required."
                .to_owned(),
        );
    }
    let known = global.others(own).find(|(_, replica)| replica.region == *name);
    let linked = catalog.regions().named(name).map(|region| region.id);
    let Some(region) = known.map(|(region, _)| region).or(linked) else {
        return invalid(unknown_region_message(catalog, name));
    };
    let replica = match (action, known) {
        (ReplicaAction::Create(_), Some(_)) => return invalid(replica_exists_message(&table.name)),
        (ReplicaAction::Create(settings), None) => {
            check_settings(table, settings)?;
            let first = TableReplica { version: 0, ..TableReplica::new(name.clone(), ReplicaStatus::Gone) };
            global.replicas.get(&region).unwrap_or(&first).with_status(ReplicaStatus::Creating)
        }
        (ReplicaAction::Delete, Some((_, replica))) => {
            replica.with_status(ReplicaStatus::Deleting { is_local_request: false })
        }
        (ReplicaAction::Update(settings), Some((_, replica))) => {
            check_settings(table, settings)?;
            replica.clone()
        }
        (_, None | Some(_)) => return invalid(no_replica_message(name)),
    };
    Ok((region, replica))
}

/// Validates a request to disassociate this region's replica, which then becomes a single-region table. Returns this
/// region's id and the replica's new state.
fn disassociated_replica(
    global: &GlobalTable,
    (own, own_name): (RegionId, &str),
    region: &str,
    is_protected: bool,
) -> Result<(RegionId, TableReplica), CatalogRefusal> {
    let replica = global.replicas.get(&own).filter(|_| global.others(own).next().is_some());
    match replica {
        _ if region != own_name => invalid(format!(
            "To disassociate a replica, send the request to the replica's own region. This region is {own_name}, not \
             {region}"
        )),
        None => invalid(no_replica_message(region)),
        Some(_) if is_protected => invalid(
            "The replica is protected from disassociation. Set DisassociationProtectionEnabled to false in a request \
             of its own first."
                .to_owned(),
        ),
        Some(replica) => Ok((own, replica.with_status(ReplicaStatus::Disassociating))),
    }
}

/// Rejects per-region setting overrides that name an unknown index or conflict with the table's billing mode.
pub(super) fn check_settings(table: &TableDescription, settings: &ReplicaSettings) -> Result<(), CatalogRefusal> {
    let is_provisioned = matches!(table.billing, Billing::Provisioned { .. });
    for (name, reads) in &settings.reads {
        if let SettingName::Index(index) = name {
            table.global_index(index).ok_or_else(|| CatalogRefusal::NoSuchIndex(index.clone()))?;
        }
        let conflict = match is_provisioned {
            true => reads.on_demand.map(|_| ("OnDemandThroughputOverride", "PROVISIONED")),
            false => reads.units.map(|_| ("ProvisionedThroughputOverride", "PAY_PER_REQUEST")),
        };
        if let Some((member, mode)) = conflict {
            return invalid(format!(
                "One or more parameter values were invalid: {member} cannot be specified when the table BillingMode is \
                 {mode}"
            ));
        }
    }
    Ok(())
}

/// Turns on or off the protection that stops this region's replica from being disassociated from the global table.
fn set_disassociation_protection(catalog: &mut Catalog, name: &str, enabled: bool) -> Result<Outcome, CatalogRefusal> {
    let table = catalog.table_named(name)?.clone();
    if catalog.regions().table(table.id).is_none() {
        return invalid(
            "One or more parameter values were invalid: DisassociationProtectionEnabled is only for replicas of global \
             tables"
                .to_owned(),
        );
    }
    match enabled {
        true => catalog.replication.disassociable.remove(&table.id),
        false => catalog.replication.disassociable.insert(table.id),
    };
    Ok(Outcome::Table(table))
}

/// Rejects a replica update while another one is in progress. As an exception, a CREATING replica can always be
/// deleted, because its region may never respond.
fn check_idle(
    global: &GlobalTable,
    table: &TableDescription,
    (own, region): (RegionId, RegionId),
    new_status: &ReplicaStatus,
) -> Result<(), CatalogRefusal> {
    let is_creating = global.others(own).any(|(_, other)| other.status == ReplicaStatus::Creating);
    let is_departing = global.is_deleting(region) || global.has_status(region, &ReplicaStatus::Disassociating);
    if table.status != TableStatus::Active || is_departing || is_creating && !new_status.is_deleting() {
        return Err(CatalogRefusal::ReplicasBusy);
    }
    Ok(())
}

pub(super) fn unknown_region_message(catalog: &Catalog, region: &str) -> String {
    let linked: Vec<&str> = catalog.regions().linked().map(|region| region.name.as_str()).collect();
    let hint =
        if linked.is_empty() { ". Use `stator regions add` to link this cluster with other regions" } else { "" };
    format!(
        "Region {region} is not supported. The latest version of global tables are only supported in the following \
         regions: [{}]{hint}",
        linked.join(", ")
    )
}

pub(super) fn replica_exists_message(table: &str) -> String {
    format!(
        "Failed to create a the new replica of table with name: \u{2018}{table}\u{2019} because one or more replicas \
         already existed as tables."
    )
}

/// Completes the disassociation of this region's replica from the global table, once the other regions have all writes
/// made here before the request.
fn disassociate(catalog: &mut Catalog, table: TableId) -> Outcome {
    let (Some(own), Some(before)) = (catalog.regions().own(), catalog.replication.global_tables.get(&table)) else {
        return Outcome::Unchanged;
    };
    let mut global = GlobalTable::clone(before);
    detach_from_group(catalog, &mut global, own);
    catalog.replication.global_tables.insert(table, Arc::new(global));
    Outcome::Done
}

/// Detaches the table from its global table and keeps it as a single-region table. The other regions no longer
/// replicate from this region, so they may lack its later writes.
fn detach_from_group(catalog: &mut Catalog, global: &mut GlobalTable, own: RegionId) {
    if let Some(replica) = global.replicas.get(&own) {
        record_former_replica(catalog, global.group, TableReplica { status: ReplicaStatus::Gone, ..replica.clone() });
    }
    global.group = !global.group;
    global.replicas.values_mut().for_each(|replica| replica.status = ReplicaStatus::Gone);
}

fn record_former_replica(catalog: &mut Catalog, group: u128, replica: TableReplica) {
    let former = &mut catalog.replication.former_replicas;
    former.retain(|(other, _)| *other != group);
    if former.len() >= FORMER_REPLICAS_MAX {
        former.pop_front();
    }
    former.push_back((group, replica));
}

/// Marks this region's replica as deleting, for a DeleteTable request. Returns `true` if the deletion must wait until
/// the other regions have received this region's writes.
pub(super) fn start_replica_deletion(catalog: &mut Catalog, table: TableId) -> Result<bool, CatalogRefusal> {
    let (Some(own), Some(before)) = (catalog.regions().own(), catalog.replication.global_tables.get(&table)) else {
        return Ok(false);
    };
    let others = |status: ReplicaStatus| before.others(own).any(move |(_, other)| other.status == status);
    if others(ReplicaStatus::Creating) && !others(ReplicaStatus::Active) {
        // This region has the only complete copy of the table, and a new replica in another region is still copying
        // from it.
        return Err(CatalogRefusal::ReplicasBusy);
    }
    const DELETING_HERE: ReplicaStatus = ReplicaStatus::Deleting { is_local_request: true };
    if is_disassociating(catalog, table) {
        return Err(CatalogRefusal::ReplicasBusy);
    }
    if !before.is_deleting(own) {
        check_replica_removal(catalog, table, own)?;
    }
    let mut global = GlobalTable::clone(before);
    if let Some(replica) = global.replicas.get_mut(&own).filter(|own| own.status != DELETING_HERE) {
        *replica = replica.with_status(DELETING_HERE);
        catalog.replication.global_tables.insert(table, Arc::new(global));
    }
    Ok(is_leaving(catalog, table))
}

/// Removes the global table state of a deleted table, and remembers that this region used to have a replica of that
/// global table.
pub(super) fn on_table_deleted(catalog: &mut Catalog, table: TableId) {
    catalog.replication.adopted_settings.remove(&table);
    catalog.replication.applied_overrides.remove(&table);
    catalog.replication.disassociable.remove(&table);
    catalog.replication.cancelled_replicas.remove(&table);
    let Some(global) = catalog.replication.global_tables.remove(&table) else { return };
    if let Some(replica) = catalog.regions().own().and_then(|own| global.replicas.get(&own)) {
        record_former_replica(catalog, global.group, TableReplica { status: ReplicaStatus::Gone, ..replica.clone() });
    }
}

/// Marks the replicas of an unlinked region as gone, because that region can no longer report their deletion. Also
/// records the region as lost, because some of its writes may have reached only some of the other regions.
pub(super) fn on_region_unlinked(catalog: &mut Catalog, region: RegionId) {
    for global in catalog.replication.global_tables.values_mut() {
        if global.replicas.get(&region).is_some_and(|replica| replica.status != ReplicaStatus::Gone)
            && let Some(replica) = Arc::make_mut(global).replicas.get_mut(&region)
        {
            replica.status = ReplicaStatus::Gone;
            Arc::make_mut(global).lost.insert(region);
        }
    }
}

/// Applies a client's change to a table, and records the changed settings for replication to the table's other regions.
/// Changes from other sources, such as auto scaling, bypass this function and are not replicated.
pub(super) fn apply_client_change(
    catalog: &mut Catalog,
    table: &str,
    at: &Stamp,
    change: impl FnOnce(&mut Catalog) -> Result<Outcome, CatalogRefusal>,
) -> Result<Outcome, CatalogRefusal> {
    let before = catalog.table(table).cloned();
    let outcome = change(catalog)?;
    if let (Some(before), Outcome::Table(after)) = (before, &outcome) {
        record_settings(catalog, &before, after, at);
    }
    Ok(outcome)
}

fn record_settings(catalog: &mut Catalog, before: &TableDescription, after: &TableDescription, at: &Stamp) {
    let own = catalog.regions().own();
    if let Some((own, settings)) = own.zip(catalog.replication.settings_mut(after.id)) {
        let version = settings.record_changes(Some(before), after, (own, at.now_ms));
        let settings = settings.clone();
        let recorded = settings.0.iter().filter(|(_, setting)| setting.version == version);
        let adopted = catalog.replication.adopted_settings.entry(after.id).or_default();
        adopted.extend(recorded.map(|(name, _)| (name.clone(), version)));
        adopted.retain(|name, _| settings.0.contains_key(name));
    }
}

/// Rejects an UpdateTable request that disables the stream of a global table. Also rejects any update during a
/// disassociation, or while another replica is CREATING, because that replica would miss the update.
pub(super) fn check_update(catalog: &Catalog, table: TableId, update: &TableUpdate) -> Result<(), CatalogRefusal> {
    let Some((own, global)) = catalog.regions().own().zip(catalog.regions().table(table)) else { return Ok(()) };
    if update.stream == Some(StreamUpdate::Disable) {
        return invalid(
            "One or more parameter values were invalid: Disabling Stream is not allowed for a Global Table replica."
                .to_owned(),
        );
    }
    let is_creating = global.others(own).any(|(_, other)| other.status == ReplicaStatus::Creating);
    match is_creating || is_disassociating(catalog, table) {
        true => Err(CatalogRefusal::ReplicasBusy),
        false => Ok(()),
    }
}

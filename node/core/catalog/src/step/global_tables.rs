//! Replicas of tables in other regions: made, deleted, and merged with what those regions know.
//!
//! What a region knows of a replica only grows (`GlobalTable::merge`), so news may come twice, late or from several sides.

mod follow;

pub(crate) use follow::next;

use super::{done_if, scaling, tables::begin_deletion};
use crate::{
    Billing, Catalog, CatalogRefusal, GlobalTable, GlobalTableChange, Outcome, RegionChange, ReplicaAction,
    ReplicaStatus, ReplicaUpdate, Stamp, StreamUpdate, StreamView, TableDescription, TableReplica, TableStatus,
    TableUpdate,
    anti_entropy::check_departure,
    global_table::{
        REPLICA_DELETION_FORMAT, is_being_filled, is_disassociating, is_idle, is_leaving, is_news,
        settings::{ReplicaSettings, SettingName, SharedSettings, spec},
        table_of,
    },
};
use stator_item::{NodeId, RegionId, TableId};
use std::{collections::BTreeSet, sync::Arc};

/// Replicas without a table that are remembered.
const FORMER_REPLICAS_MAX: usize = 1_000;
/// From this format on a replica is not ACTIVE while its table is still being made. All replicas of the catalog have to take the same steps.
const MADE_FIRST_FORMAT: u32 = 4;
/// From this format on, a replica without a stream is not activated by a description that has no stream either.
const STREAM_REQUIRED_FORMAT: u32 = 5;

pub(super) fn change(catalog: &mut Catalog, change: GlobalTableChange, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
    if RegionChange::check_format(catalog).is_err() {
        return invalid("Tables cannot have replicas in other regions yet: some nodes run an older release".to_owned());
    }
    match change {
        GlobalTableChange::UpdateReplicas { table, update, group } => {
            update_replicas(catalog, &table, update, group, at)
        }
        GlobalTableChange::MergeReplicas { known, description, partitions, avoid } => {
            if !is_news(catalog, &known) {
                return Ok(Outcome::Unchanged);
            }
            match table_of(catalog, known.group).map(|(table, _)| table) {
                Some(table) => Ok(merge(catalog, table, &known, &description, at)),
                None => Ok(begin(catalog, known, *description, (partitions, avoid), at)),
            }
        }
        GlobalTableChange::Leave { table } => Ok(match catalog.table_by_id(table).cloned() {
            Some(description) if is_leaving(catalog, table) && is_idle(catalog, table) => {
                begin_deletion(catalog, TableDescription::clone(&description))
            }
            Some(_) if is_disassociating(catalog, table) => disassociate(catalog, table),
            _ => Outcome::Unchanged,
        }),
        GlobalTableChange::Follow { table, partitions, avoid } => {
            Ok(follow::follow(catalog, table, (partitions, &avoid), at))
        }
        GlobalTableChange::ProtectReplica { table, enabled } => protect(catalog, &table, enabled),
        GlobalTableChange::AntiEntropy { table, change } => change.make(catalog, table, at),
    }
}

fn invalid<T>(text: String) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(text))
}

fn own(catalog: &Catalog) -> Result<(RegionId, String), CatalogRefusal> {
    let identity = catalog.identity().ok_or(CatalogRefusal::NotInitialised)?;
    Ok((RegionId::of_cluster(identity.cluster_id), identity.region.clone()))
}

/// The table is UPDATING until its partitions know of it, and serves meanwhile. What then has to happen elsewhere shows in the status of the
/// replica.
fn update_replicas(
    catalog: &mut Catalog,
    name: &str,
    update: ReplicaUpdate,
    group: u128,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let (own, own_name) = own(catalog)?;
    let mut table = TableDescription::clone(catalog.table_named(name)?);
    let (mut global, is_first) = match catalog.regions().table(table.id) {
        Some(global) => (GlobalTable::clone(global), false),
        None => (new_group(catalog, table.id, group, (own, &own_name)), true),
    };
    let (region, replica) = match update.action {
        ReplicaAction::Disassociate => {
            let is_protected = !catalog.disassociable.contains(&table.id);
            disassociated(&global, (own, &own_name), &update.region, is_protected)?
        }
        _ => updated(catalog, &global, (own, &own_name), &table, &update)?,
    };
    check_idle(&global, &table, (own, region), &replica.status)?;
    if matches!(update.action, ReplicaAction::Delete | ReplicaAction::Disassociate) {
        check_departure(catalog, table.id, region)?;
    }
    catalog.check_busy_tables()?;
    let is_new = replica.status == ReplicaStatus::Creating;
    if is_new && table.stream().is_none() {
        catalog.enable_stream(&mut table, StreamView::NewAndOldImages, at)?;
    }
    global.replicas.insert(region, replica);
    if is_first {
        global.settings.note(None, &table, (own, at.now_ms));
        for (index, target) in scaling::write_targets(catalog, table.id) {
            global.settings.note_scaling(index, Some(target), (own, at.now_ms));
        }
        let versions = global.settings.0.iter().map(|(name, setting)| (name.clone(), setting.version));
        catalog.settings_taken.insert(table.id, versions.collect());
    }
    if let ReplicaAction::Create(settings) | ReplicaAction::Update(settings) = &update.action {
        global.settings.except(region, is_new, settings, (own, at.now_ms));
    }
    catalog.global_tables.insert(table.id, Arc::new(global));
    table.status = TableStatus::Updating;
    table.version += 1;
    Ok(Outcome::Table(catalog.put_table(table)))
}

/// A table that lies in this region alone, and maybe in others once, has nothing to do with their groups any more.
fn new_group(catalog: &Catalog, table: TableId, group: u128, (own, name): (RegionId, &str)) -> GlobalTable {
    let mut replicas = catalog.global_tables.get(&table).map(|global| global.replicas.clone()).unwrap_or_default();
    let first = || TableReplica { version: 0, ..TableReplica::new(name.to_owned(), ReplicaStatus::Active) };
    // Partitions know the table's earlier replicas by their versions, which never fall.
    let replica = replicas.entry(own).or_insert_with(first);
    *replica = replica.with(ReplicaStatus::Active);
    GlobalTable { group, replicas, settings: SharedSettings::default(), lost: BTreeSet::new() }
}

/// The replica in another region, as a request wants it.
fn updated(
    catalog: &Catalog,
    global: &GlobalTable,
    (own, own_name): (RegionId, &str),
    table: &TableDescription,
    ReplicaUpdate { region: name, action }: &ReplicaUpdate,
) -> Result<(RegionId, TableReplica), CatalogRefusal> {
    if name == own_name {
        return invalid(
            "Cannot add or delete the local region through ReplicaUpdates. Use CreateTable, DeleteTable, or UpdateTable as \
             required."
                .to_owned(),
        );
    }
    let known = global.others(own).find(|(_, replica)| replica.region == *name);
    let linked = catalog.regions().named(name).map(|region| region.id);
    let Some(region) = known.map(|(region, _)| region).or(linked) else {
        return invalid(unknown_region(catalog, name));
    };
    let replica = match (action, known) {
        (ReplicaAction::Create(_), Some(_)) => return invalid(exists(&table.name)),
        (ReplicaAction::Create(settings), None) => {
            check_settings(table, settings)?;
            let first = TableReplica { version: 0, ..TableReplica::new(name.clone(), ReplicaStatus::Gone) };
            global.replicas.get(&region).unwrap_or(&first).with(ReplicaStatus::Creating)
        }
        (ReplicaAction::Delete, Some((_, replica))) => replica.with(ReplicaStatus::Deleting { here: false }),
        (ReplicaAction::Update(settings), Some((_, replica))) => {
            check_settings(table, settings)?;
            replica.clone()
        }
        (_, None | Some(_)) => return invalid(no_replica(name)),
    };
    Ok((region, replica))
}

/// This region's own replica, which is to leave the group with its table.
fn disassociated(
    global: &GlobalTable,
    (own, own_name): (RegionId, &str),
    region: &str,
    is_protected: bool,
) -> Result<(RegionId, TableReplica), CatalogRefusal> {
    let replica = global.replicas.get(&own).filter(|_| global.others(own).next().is_some());
    match replica {
        _ if region != own_name => invalid(format!(
            "A replica is disassociated by a request to its own region: this is {own_name}, not {region}"
        )),
        None => invalid(no_replica(region)),
        Some(_) if is_protected => invalid(
            "The replica is protected from disassociation. Set DisassociationProtectionEnabled to false in a request of its own \
             first."
                .to_owned(),
        ),
        Some(replica) => Ok((own, replica.with(ReplicaStatus::Disassociating))),
    }
}

fn no_replica(region: &str) -> String {
    format!(
        "Update global table operation failed because one or more replicas were not part of the global table. Please retry the \
         request without these replicas: [{region}]."
    )
}

/// Refuses settings of a replica that do not fit the table.
fn check_settings(table: &TableDescription, settings: &ReplicaSettings) -> Result<(), CatalogRefusal> {
    let is_provisioned = matches!(table.billing, Billing::Provisioned { .. });
    for (name, reads) in &settings.reads {
        if let SettingName::Index(index) = name {
            table.global_index(index).ok_or_else(|| CatalogRefusal::NoSuchIndex(index.clone()))?;
        }
        let misfit = match is_provisioned {
            true => reads.on_demand.map(|_| ("OnDemandThroughputOverride", "PROVISIONED")),
            false => reads.units.map(|_| ("ProvisionedThroughputOverride", "PAY_PER_REQUEST")),
        };
        if let Some((member, mode)) = misfit {
            return invalid(format!(
                "One or more parameter values were invalid: {member} cannot be specified when the table BillingMode is {mode}"
            ));
        }
    }
    Ok(())
}

/// Whether requests may take this region's replica out of the group.
fn protect(catalog: &mut Catalog, name: &str, enabled: bool) -> Result<Outcome, CatalogRefusal> {
    let table = catalog.table_named(name)?.clone();
    if catalog.regions().table(table.id).is_none() {
        return invalid(
            "One or more parameter values were invalid: DisassociationProtectionEnabled is only for replicas of global tables"
                .to_owned(),
        );
    }
    match enabled {
        true => catalog.disassociable.remove(&table.id),
        false => catalog.disassociable.insert(table.id),
    };
    Ok(Outcome::Table(table))
}

/// One thing at a time. But a replica that is being made can be deleted at any time: its region may never answer.
fn check_idle(
    global: &GlobalTable,
    table: &TableDescription,
    (own, region): (RegionId, RegionId),
    wanted: &ReplicaStatus,
) -> Result<(), CatalogRefusal> {
    let is_creating = global.others(own).any(|(_, other)| other.status == ReplicaStatus::Creating);
    let leaves = global.is_deleting(region) || global.is(region, &ReplicaStatus::Disassociating);
    if table.status != TableStatus::Active || leaves || is_creating && !wanted.is_deleting() {
        return Err(CatalogRefusal::ReplicasBusy);
    }
    Ok(())
}

fn unknown_region(catalog: &Catalog, region: &str) -> String {
    let linked: Vec<&str> = catalog.regions().linked().map(|region| region.name.as_str()).collect();
    let hint = if linked.is_empty() { ". `stator regions add` links this cluster with others" } else { "" };
    format!(
        "Region {region} is not supported. The latest version of global tables are only supported in the following regions: \
         [{}]{hint}",
        linked.join(", ")
    )
}

fn exists(table: &str) -> String {
    format!(
        "Failed to create a the new replica of table with name: \u{2018}{table}\u{2019} because one or more replicas already \
         existed as tables."
    )
}

/// Another region has news of a table that is here.
fn merge(catalog: &mut Catalog, table: TableId, known: &GlobalTable, theirs: &TableDescription, at: &Stamp) -> Outcome {
    let (Some(own), Some(before)) = (catalog.regions().own(), catalog.global_tables.get(&table)) else {
        return Outcome::Unchanged;
    };
    let described = catalog.tables.get(&table).cloned();
    let mut global = GlobalTable::clone(before);
    global.merge(known);
    let filled = before.replicas.get(&own).filter(|replica| replica.status == ReplicaStatus::Creating).cloned();
    if let Some(filled) = filled.filter(|_| global.is(own, &ReplicaStatus::Active))
        && !has_stream(catalog, table, theirs, at)
    {
        global.replicas.insert(own, filled);
    }
    let is_cancelled = note_cancellation(catalog, table, &global, own);
    let description = catalog.tables.get(&table);
    let is_protected = description.is_some_and(|table| table.deletion_protection);
    // Regions that delete each other's replicas at once must not both do it.
    let is_last = !global.others(own).any(|(_, other)| other.status == ReplicaStatus::Active);
    let is_going = description.is_some_and(|table| table.status == TableStatus::Deleting);
    if (is_protected || is_last)
        && !is_going
        && !is_cancelled
        && let Some(replica) =
            global.replicas.get_mut(&own).filter(|own| own.status == ReplicaStatus::Deleting { here: false })
    {
        *replica = replica.with(ReplicaStatus::Active);
    }
    if global.is(own, &ReplicaStatus::Gone) {
        part(catalog, &mut global, own);
        if is_cancelled && let Some(replica) = global.replicas.get_mut(&own) {
            *replica = replica.with(ReplicaStatus::Deleting { here: true });
        }
    }
    let is_changed = catalog.global_tables.get(&table).is_none_or(|before| **before != global);
    catalog.global_tables.insert(table, Arc::new(global));
    done_if(is_changed || catalog.tables.get(&table) != described.as_ref())
}

/// Records and returns whether `merged` deletes this region's replica before it was ACTIVE. Such a table must never
/// serve, because it may lack items and the policy. It has no writes of its own, so deleting it loses none.
fn note_cancellation(catalog: &mut Catalog, table: TableId, merged: &GlobalTable, own: RegionId) -> bool {
    let never_served = catalog.cancelled_replicas.remove(&table) || is_being_filled(catalog, table);
    let is_deleted = merged.is_deleting(own) || merged.is(own, &ReplicaStatus::Gone);
    never_served && is_deleted && catalog.format >= REPLICA_DELETION_FORMAT && catalog.cancelled_replicas.insert(table)
}

/// A new replica has no stream while it gets what is there already: that is no news to anybody. Begins one before the table serves.
fn has_stream(catalog: &mut Catalog, table: TableId, theirs: &TableDescription, at: &Stamp) -> bool {
    let Some(description) = catalog.tables.get(&table) else { return true };
    let view = theirs.stream().map(|stream| stream.view);
    if view.is_none() && catalog.format < STREAM_REQUIRED_FORMAT {
        return true;
    }
    let mut description = TableDescription::clone(description);
    if description.status == TableStatus::Active && description.stream().is_none() {
        // `theirs` is this replica's own description if the news came in an answer, or that of another new replica.
        // Wait for the view type: the source repeats the news with its description.
        let Some(view) = view else { return false };
        // A table that has never had a stream cannot have too many.
        if catalog.enable_stream(&mut description, view, at).is_err() {
            return true;
        }
        description.status = TableStatus::Updating;
        description.version += 1;
        catalog.put_table(description);
        return false;
    }
    // The copy of an empty table is complete before a single partition here has answered.
    let is_unmade = description.status == TableStatus::Creating && catalog.format >= MADE_FIRST_FORMAT;
    description.status != TableStatus::Updating && !is_unmade
}

/// The others have what was written here until the replica was to leave.
fn disassociate(catalog: &mut Catalog, table: TableId) -> Outcome {
    let (Some(own), Some(before)) = (catalog.regions().own(), catalog.global_tables.get(&table)) else {
        return Outcome::Unchanged;
    };
    let mut global = GlobalTable::clone(before);
    part(catalog, &mut global, own);
    catalog.global_tables.insert(table, Arc::new(global));
    Outcome::Done
}

/// The others have given this region up, and may lack what it has written since: it keeps its table, as one of its own.
fn part(catalog: &mut Catalog, global: &mut GlobalTable, own: RegionId) {
    if let Some(replica) = global.replicas.get(&own) {
        remember(catalog, global.group, TableReplica { status: ReplicaStatus::Gone, ..replica.clone() });
    }
    global.group = !global.group;
    global.replicas.values_mut().for_each(|replica| replica.status = ReplicaStatus::Gone);
}

/// Another region has news of a group that has no table here: it shall have one, or is to have none.
fn begin(
    catalog: &mut Catalog,
    mut known: GlobalTable,
    description: TableDescription,
    (partitions, avoid): (Option<u64>, Vec<NodeId>),
    at: &Stamp,
) -> Outcome {
    let Some((own, mut replica)) =
        catalog.regions().own().and_then(|own| Some((own, known.replicas.get(&own)?.clone())))
    else {
        return Outcome::Unchanged;
    };
    if replica.status == ReplicaStatus::Creating {
        let name = description.name.clone();
        match catalog.create_table(spec(description), partitions, None, &avoid, at) {
            Ok(table) => {
                known.replicas.insert(own, replica);
                catalog.former_replicas.retain(|(group, _)| *group != known.group);
                catalog.global_tables.insert(table.id, Arc::new(known));
                return Outcome::Done;
            }
            Err(CatalogRefusal::TableExists(_)) => replica.status = ReplicaStatus::Failed(exists(&name)),
            Err(refusal) => replica.status = ReplicaStatus::Failed(refusal.to_string()),
        }
    } else {
        replica.status = ReplicaStatus::Gone;
    }
    remember(catalog, known.group, replica);
    Outcome::Done
}

fn remember(catalog: &mut Catalog, group: u128, replica: TableReplica) {
    let former = &mut catalog.former_replicas;
    former.retain(|(other, _)| *other != group);
    if former.len() >= FORMER_REPLICAS_MAX {
        former.pop_front();
    }
    former.push_back((group, replica));
}

/// A client deletes the table. `true`: not before other regions have what was written in it.
pub(super) fn leave(catalog: &mut Catalog, table: TableId) -> Result<bool, CatalogRefusal> {
    let (Some(own), Some(before)) = (catalog.regions().own(), catalog.global_tables.get(&table)) else {
        return Ok(false);
    };
    let others = |status: ReplicaStatus| before.others(own).any(move |(_, other)| other.status == status);
    if others(ReplicaStatus::Creating) && !others(ReplicaStatus::Active) {
        // Nobody else has what the new replica still lacks.
        return Err(CatalogRefusal::ReplicasBusy);
    }
    const WANTED: ReplicaStatus = ReplicaStatus::Deleting { here: true };
    if is_disassociating(catalog, table) {
        return Err(CatalogRefusal::ReplicasBusy);
    }
    if !before.is_deleting(own) {
        check_departure(catalog, table, own)?;
    }
    let mut global = GlobalTable::clone(before);
    if let Some(replica) = global.replicas.get_mut(&own).filter(|own| own.status != WANTED) {
        *replica = replica.with(WANTED);
        catalog.global_tables.insert(table, Arc::new(global));
    }
    Ok(is_leaving(catalog, table))
}

/// The table is gone.
pub(super) fn left(catalog: &mut Catalog, table: TableId) {
    catalog.settings_taken.remove(&table);
    catalog.applied_overrides.remove(&table);
    catalog.disassociable.remove(&table);
    catalog.cancelled_replicas.remove(&table);
    let Some(global) = catalog.global_tables.remove(&table) else { return };
    if let Some(replica) = catalog.regions().own().and_then(|own| global.replicas.get(&own)) {
        remember(catalog, global.group, TableReplica { status: ReplicaStatus::Gone, ..replica.clone() });
    }
}

/// A region that was unlinked cannot say any more that its replicas are deleted, nor send what only some regions have of it.
pub(super) fn unlinked(catalog: &mut Catalog, region: RegionId) {
    for global in catalog.global_tables.values_mut() {
        if global.replicas.get(&region).is_some_and(|replica| replica.status != ReplicaStatus::Gone)
            && let Some(replica) = Arc::make_mut(global).replicas.get_mut(&region)
        {
            replica.status = ReplicaStatus::Gone;
            Arc::make_mut(global).lost.insert(region);
        }
    }
}

/// Makes a change that a client asks for. The table's other regions are to follow; but not what changes a table otherwise, as scalable targets
/// do.
pub(super) fn request(
    catalog: &mut Catalog,
    table: &str,
    at: &Stamp,
    change: impl FnOnce(&mut Catalog) -> Result<Outcome, CatalogRefusal>,
) -> Result<Outcome, CatalogRefusal> {
    let before = catalog.table(table).cloned();
    let outcome = change(catalog)?;
    if let (Some(before), Outcome::Table(after)) = (before, &outcome) {
        note_settings(catalog, &before, after, at);
    }
    Ok(outcome)
}

fn note_settings(catalog: &mut Catalog, before: &TableDescription, after: &TableDescription, at: &Stamp) {
    let own = catalog.regions().own();
    if let Some((own, global)) = own.zip(catalog.global_tables.get_mut(&after.id)) {
        let settings = &mut Arc::make_mut(global).settings;
        let version = settings.note(Some(before), after, (own, at.now_ms));
        let noted = settings.0.iter().filter(|(_, setting)| setting.version == version);
        let taken = catalog.settings_taken.entry(after.id).or_default();
        taken.extend(noted.map(|(name, _)| (name.clone(), version)));
        taken.retain(|name, _| settings.0.contains_key(name));
    }
}

/// Refuses what a table with replicas cannot have, and all else while one of them is being made: it would not get to know it.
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

//! Applies the changes of strongly consistent global tables, and refuses what such a table cannot do.
//!
//! The refusals with capital letters have the texts of AWS.

#[cfg(test)]
mod tests;

use super::{
    global_tables::{check_settings, record_all_settings, replica_exists_message, unknown_region_message},
    tables::begin_deletion,
};
use crate::{
    Catalog, CatalogRefusal, GlobalTable, Outcome, RegionRefusal, ReplicaAction, ReplicaStatus, ReplicaUpdate, Stamp,
    TableDescription, TableReplica, TableStatus, done_if,
    global_table::{is_idle, no_replica_message, settings::SharedSettings},
    strong_table::{NewRegions, Phase, SHARED_CLUSTERS_MAX, SharedCluster, StrongTable, StrongTableChange},
};
use stator_item::{NodeId, RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const FOR_STRONG_TABLES: &str = "for global tables with MultiRegionConsistency set to STRONG.";

pub(super) fn change(catalog: &mut Catalog, change: StrongTableChange, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
    let own = catalog.regions().own().ok_or(CatalogRefusal::NotInitialised)?;
    let strong = &mut catalog.replication.strong;
    match change {
        StrongTableChange::Create { table, regions, group, cluster, first_node } => {
            create(catalog, &table, &regions, (group, cluster, first_node), at)
        }
        StrongTableChange::Join { strong: new, .. } if strong.of_group(new.global.group).is_some() => {
            Ok(Outcome::Unchanged)
        }
        StrongTableChange::Join { spec, strong, partitions, avoid } => {
            let table = catalog.create_table(*spec, Some(partitions), None, &avoid, at).map_err(|refusal| {
                let CatalogRefusal::TableExists(name) = refusal else { return refusal };
                CatalogRefusal::Invalid(replica_exists_message(&name))
            })?;
            catalog.replication.strong.tables.insert(table.id, Arc::new(*strong));
            Ok(Outcome::Done)
        }
        StrongTableChange::Advance { group, from, to } => Ok(edit(catalog, group, |strong| {
            if strong.phase == from {
                advance(strong, own, to);
            }
        })),
        StrongTableChange::Update { global, witness } => Ok(edit(catalog, global.group, |strong| {
            if !matches!(strong.phase, Phase::Ending(_) | Phase::Ended(_)) {
                strong.global.settings.adopt_newer(&global.settings);
                (strong.global.replicas, strong.witness) = (global.replicas, witness);
            }
        })),
        StrongTableChange::Forget(group) => {
            let ended = strong.of_group(group).filter(|(_, strong)| strong.has_ended()).map(|(table, _)| table);
            Ok(done_if(ended.inspect(|table| forget(catalog, *table)).is_some()))
        }
        StrongTableChange::DeleteReplica(group) => {
            let table = strong.of_group(group).map(|(table, _)| table);
            let table = table.filter(|table| is_idle(catalog, *table)).and_then(|table| catalog.table_by_id(table));
            let table = table.map(|table| TableDescription::clone(table));
            Ok(table.map_or(Outcome::Unchanged, |table| begin_deletion(catalog, table)))
        }
        StrongTableChange::AddCluster(id, _) if strong.clusters.contains_key(&id) => Ok(Outcome::Unchanged),
        StrongTableChange::AddCluster(id, regions) => {
            add_cluster(catalog, id, SharedCluster { regions, first_node: None }).map(|()| Outcome::Done)
        }
        StrongTableChange::ClusterStarted(id) => {
            Ok(done_if(strong.clusters.get_mut(&id).and_then(|cluster| cluster.first_node.take()).is_some()))
        }
        StrongTableChange::RemoveCluster(id) => {
            let is_used = strong.tables.values().any(|table| table.cluster == id && !table.has_ended());
            Ok(done_if(!is_used && strong.clusters.remove(&id).is_some()))
        }
    }
}

fn invalid<T>(text: String) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(text))
}

fn edit(catalog: &mut Catalog, group: u128, change: impl FnOnce(&mut StrongTable)) -> Outcome {
    let Some((table, before)) = catalog.replication.strong.of_group(group) else { return Outcome::Unchanged };
    let mut after = StrongTable::clone(before);
    change(&mut after);
    let is_changed = after != **before;
    catalog.replication.strong.tables.insert(table, Arc::new(after));
    done_if(is_changed)
}

fn advance(strong: &mut StrongTable, own: RegionId, to: Phase) {
    if let Phase::Ending(failure) = &to {
        let deleting = ReplicaStatus::Deleting { is_local_request: false };
        strong.set_others(own, &failure.clone().map_or(deleting, ReplicaStatus::Failed));
        strong.global.replicas.entry(own).and_modify(|replica| replica.status = ReplicaStatus::Active);
    }
    strong.phase = to;
}

fn create(
    catalog: &mut Catalog,
    name: &str,
    new: &NewRegions,
    (group, cluster, first_node): (u128, u128, NodeId),
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let table = catalog.table_named(name)?.clone();
    check_table(catalog, &table)?;
    new.replicas.iter().try_for_each(|(_, settings)| check_settings(&table, settings))?;
    let regions = regions_of(catalog, new)?;
    let own = catalog.regions().own().ok_or(CatalogRefusal::NotInitialised)?;
    // Tables that are created at the same time each propose a new cluster, and must all use the first one.
    let strong = &catalog.replication.strong;
    let in_use = strong.tables.values().filter(|table| !table.has_ended()).map(|table| table.cluster);
    let mut same = in_use.filter(|id| strong.clusters.get(id).is_some_and(|known| known.regions == regions));
    let cluster = if strong.clusters.contains_key(&cluster) { cluster } else { same.next().unwrap_or(cluster) };
    match catalog.replication.strong.clusters.get(&cluster) {
        Some(known) if known.regions != regions => return invalid("The shared cluster has other regions".to_owned()),
        Some(_) => {}
        None => {
            add_cluster(catalog, cluster, SharedCluster { regions: regions.clone(), first_node: Some(first_node) })?
        }
    }
    forget(catalog, table.id);
    // Otherwise the table would go back to the settings that it had as an eventually consistent global table.
    if let Some(former) = catalog.replication.global_tables.get_mut(&table.id) {
        Arc::make_mut(former).settings = SharedSettings::default();
    }
    let mut settings = record_all_settings(catalog, &table, (own, at.now_ms));
    let (mut replicas, mut witness) = (BTreeMap::new(), None);
    for (region, name) in regions {
        if let Some((_, overrides)) = new.replicas.iter().find(|(replica, _)| *replica == name) {
            settings.add_overrides(region, true, overrides, (own, at.now_ms));
        }
        let replica =
            TableReplica::new(name, if region == own { ReplicaStatus::Active } else { ReplicaStatus::Creating });
        if new.witness.as_ref() == Some(&replica.region) {
            witness = Some(replica);
        } else {
            replicas.insert(region, replica);
        }
    }
    let global = GlobalTable { group, replicas, settings, lost: BTreeSet::new() };
    let strong = StrongTable { cluster, global, witness, phase: Phase::Creating, follow_version: at.now_ms };
    catalog.replication.strong.tables.insert(table.id, Arc::new(strong));
    Ok(Outcome::Table(Arc::new(TableDescription { status: TableStatus::Updating, ..TableDescription::clone(&table) })))
}

fn check_table(catalog: &Catalog, table: &TableDescription) -> Result<(), CatalogRefusal> {
    let phase = catalog.replication.strong.tables.get(&table.id).map(|strong| &strong.phase);
    if catalog.regions().table(table.id).is_some() || matches!(phase, Some(Phase::Active(_))) {
        invalid("MultiRegionConsistency parameter is unsupported on existing global table".to_owned())
    } else if !is_idle(catalog, table.id) || phase.is_some_and(|phase| !matches!(phase, Phase::Ended(_))) {
        Err(CatalogRefusal::ReplicasBusy)
    } else if !table.local_indexes.is_empty() {
        invalid(format!("Local secondary indexes are not supported {FOR_STRONG_TABLES}"))
    } else if table.time_to_live.as_ref().is_some_and(|expiry| expiry.is_enabled() || expiry.is_changing()) {
        invalid(format!("Time To Live is not supported {FOR_STRONG_TABLES}"))
    } else {
        Ok(())
    }
}

/// Returns this region and the two linked regions that `new` names.
fn regions_of(catalog: &Catalog, new: &NewRegions) -> Result<BTreeMap<RegionId, String>, CatalogRefusal> {
    let identity = catalog.identity().ok_or(CatalogRefusal::NotInitialised)?;
    let mut regions = BTreeMap::from([(RegionId::of_cluster(identity.cluster_id), identity.region.clone())]);
    for name in new.replicas.iter().map(|(name, _)| name).chain(&new.witness).filter(|name| **name != identity.region) {
        let Some(linked) = catalog.regions().named(name) else { return invalid(unknown_region_message(catalog, name)) };
        regions.insert(linked.id, name.clone());
    }
    match regions.len() {
        3 if !new.replicas.is_empty() => Ok(regions),
        _ => invalid(format!("Unsupported replica count {FOR_STRONG_TABLES}")),
    }
}

fn add_cluster(catalog: &mut Catalog, id: u128, cluster: SharedCluster) -> Result<(), CatalogRefusal> {
    let regions = catalog.regions();
    let is_known = |(id, name): (&RegionId, &String)| match regions.with_id(*id) {
        Some(linked) => linked.name == *name,
        None => regions.own() == Some(*id) && catalog.identity().is_some_and(|own| own.region == *name),
    };
    let has_own = regions.own().is_some_and(|own| cluster.regions.contains_key(&own));
    if cluster.regions.len() != 3 || !has_own || !cluster.regions.iter().all(is_known) {
        return invalid("The three regions must all be linked with each other: see `stator regions list`".to_owned());
    }
    if catalog.replication.strong.clusters.len() >= SHARED_CLUSTERS_MAX {
        return Err(CatalogRefusal::LimitExceeded(format!(
            "A region can have strongly consistent global tables with at most {SHARED_CLUSTERS_MAX} pairs of other \
             regions. Use a pair that it already has"
        )));
    }
    catalog.replication.strong.clusters.insert(id, cluster);
    Ok(())
}

/// Removes the table's state, if it has any.
pub(super) fn forget(catalog: &mut Catalog, table: TableId) {
    if catalog.replication.strong.tables.remove(&table).is_some() {
        catalog.replication.adopted_settings.remove(&table);
        catalog.replication.applied_overrides.remove(&table);
    }
}

/// Applies one element of `ReplicaUpdates` to a strongly consistent table, which allows only a change of overrides.
pub(super) fn update_replica(
    catalog: &mut Catalog,
    table: &Arc<TableDescription>,
    ReplicaUpdate { region: name, action }: &ReplicaUpdate,
    by: (RegionId, u64),
) -> Result<Outcome, CatalogRefusal> {
    let Some(strong) = catalog.replication.strong.tables.get_mut(&table.id) else { return Ok(Outcome::Unchanged) };
    let region = strong.global.others(by.0).find(|(_, replica)| replica.region == *name).map(|(region, _)| region);
    match (action, region) {
        (ReplicaAction::Create(_), _) => {
            invalid("Cannot add replicas to a global table with strong MultiRegionConsistency".to_owned())
        }
        (ReplicaAction::Disassociate, _) => invalid(format!("Disassociation is not supported {FOR_STRONG_TABLES}")),
        (_, None) => invalid(no_replica_message(name)),
        (ReplicaAction::Delete, Some(_)) => Err(only_one_replica()),
        (ReplicaAction::Update(settings), Some(region)) => {
            check_settings(table, settings)?;
            Arc::make_mut(strong).global.settings.add_overrides(region, false, settings, by);
            Ok(Outcome::Table(table.clone()))
        }
    }
}

/// Returns the refusal of a request that would leave a strongly consistent table in two regions.
pub fn only_one_replica() -> CatalogRefusal {
    CatalogRefusal::Invalid(format!("Deletion of only one table replica is not supported {FOR_STRONG_TABLES}"))
}

pub(super) fn check_deletion(catalog: &Catalog, table: TableId) -> Result<(), CatalogRefusal> {
    match catalog.replication.strong.get(table) {
        None => Ok(()),
        Some(strong) if is_changing(catalog, strong) => Err(CatalogRefusal::ReplicasBusy),
        Some(_) => Err(only_one_replica()),
    }
}

/// Refuses UpdateTable while the table's replicas are created or deleted.
pub(super) fn check_update(catalog: &Catalog, table: TableId) -> Result<(), CatalogRefusal> {
    match catalog.replication.strong.get(table) {
        Some(strong) if is_changing(catalog, strong) => Err(CatalogRefusal::ReplicasBusy),
        _ => Ok(()),
    }
}

fn is_changing(catalog: &Catalog, strong: &StrongTable) -> bool {
    catalog.regions().own().and_then(|own| strong.table_status(own)).is_some()
}

pub(super) fn check_time_to_live(catalog: &Catalog, table: TableId) -> Result<(), CatalogRefusal> {
    match catalog.replication.strong.get(table) {
        Some(_) => invalid(format!("Time To Live is not supported {FOR_STRONG_TABLES}")),
        None => Ok(()),
    }
}

/// Refuses to unlink a region that votes on the writes of a local table.
pub(super) fn check_unlink(catalog: &Catalog, region: RegionId) -> Result<(), RegionRefusal> {
    let strong = &catalog.replication.strong;
    let needs_region = |table: &StrongTable| {
        !table.has_ended() && strong.clusters.get(&table.cluster).is_some_and(|it| it.regions.contains_key(&region))
    };
    let table = strong.tables.iter().find(|(_, table)| needs_region(table)).and_then(|(id, _)| catalog.tables.get(id));
    table.map_or(Ok(()), |table| Err(RegionRefusal::HasStrongTable(table.name.clone())))
}

/// Makes a clone leave the shared clusters of the original, whose region was `original`, and keep the replica tables.
pub(crate) fn leave_all(catalog: &mut Catalog, original: RegionId) {
    catalog.replication.strong.clusters.clear();
    for strong in catalog.replication.strong.tables.values_mut().filter(|strong| !strong.has_ended()) {
        let strong = Arc::make_mut(strong);
        advance(strong, original, Phase::Ending(None));
        (strong.global.replicas, strong.witness) = (BTreeMap::new(), None);
    }
}

//! Test helpers that put tables into given states and apply changes at given times.

use super::*;
use crate::global_table::settings::SharedSettings;
use stator_item::RegionId;
use std::sync::Arc;

/// Applies a change at `now_ms`, and asserts that a rejected or no-op change leaves the catalog unmodified.
pub(crate) fn step_at(
    catalog: &mut Catalog,
    change: impl Into<Change>,
    now_ms: u64,
) -> Result<Outcome, CatalogRefusal> {
    let before = catalog.clone();
    let outcome = catalog.step(change.into(), &Stamp { now_ms });
    assert!(
        !matches!(outcome, Err(_) | Ok(Outcome::Unchanged)) || *catalog == before,
        "the catalog was modified although the outcome is {outcome:?}"
    );
    outcome
}

pub(crate) fn active(catalog: &mut Catalog, table: TableSpec) -> TableId {
    let id = create_table(catalog, table);
    ready(catalog, id);
    id
}

/// Returns a table's description for direct editing, so that a test can skip the changes that lead to a state.
pub(crate) fn description_mut(catalog: &mut Catalog, table: TableId) -> &mut TableDescription {
    Arc::make_mut(catalog.tables.get_mut(&table).expect("the table exists"))
}

pub(crate) fn plain_index(name: &str, throughput: Option<Throughput>) -> GlobalIndexSpec {
    GlobalIndexSpec {
        name: name.into(),
        hash: vec![KeyAttribute { name: name.into(), key_type: KeyType::String }],
        range: Vec::new(),
        vector: None,
        projection: IndexProjection::KeysOnly,
        capacity: CapacityUpdate { throughput, ..CapacityUpdate::default() },
    }
}

/// Gives the table an ACTIVE replica in another region. The local replica gets `status`.
pub(crate) fn make_global(catalog: &mut Catalog, table: TableId, status: ReplicaStatus) {
    let (own, other) = (catalog.regions().own().expect("the cluster is initialised"), RegionId::of_cluster(9 << 120));
    let replica = |status| TableReplica { version: 1, status, region: String::new() };
    let replicas = [(own, replica(status)), (other, replica(ReplicaStatus::Active))].into();
    let global = GlobalTable { group: 1, replicas, settings: SharedSettings::default(), lost: BTreeSet::new() };
    catalog.global_tables.insert(table, Arc::new(global));
}

/// Returns one tag per number, named after that number and set to `value`.
pub(crate) fn numbered_tags(numbers: std::ops::Range<usize>, value: &str) -> BTreeMap<String, String> {
    numbers.map(|number| (number.to_string(), value.to_owned())).collect()
}

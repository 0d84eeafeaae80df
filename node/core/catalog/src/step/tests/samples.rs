//! Tables in certain states, and steps at certain times, for the tests of what is built on tables.

use super::*;
use crate::global_table::settings::SharedSettings;
use stator_item::RegionId;
use std::sync::Arc;

/// Makes a change, or has it refused, at that time.
pub(crate) fn step_at(
    catalog: &mut Catalog,
    change: impl Into<Change>,
    now_ms: u64,
) -> Result<Outcome, CatalogRefusal> {
    let before = catalog.clone();
    let outcome = catalog.step(change.into(), &Stamp { now_ms });
    assert!(
        !matches!(outcome, Err(_) | Ok(Outcome::Unchanged)) || *catalog == before,
        "{outcome:?} has changed something"
    );
    outcome
}

pub(crate) fn active(catalog: &mut Catalog, table: TableSpec) -> TableId {
    let id = make(catalog, table);
    ready(catalog, id);
    id
}

/// Puts a table into a state without the steps that lead there.
pub(crate) fn described(catalog: &mut Catalog, table: TableId) -> &mut TableDescription {
    Arc::make_mut(catalog.tables.get_mut(&table).expect("the table is there"))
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

/// Gives the table a replica in another region. `status` is that of the one here.
pub(crate) fn make_global(catalog: &mut Catalog, table: TableId, status: ReplicaStatus) {
    let (own, other) = (catalog.regions().own().expect("the cluster is made"), RegionId::of_cluster(9 << 120));
    let replica = |status| TableReplica { version: 1, status, region: String::new() };
    let replicas = [(own, replica(status)), (other, replica(ReplicaStatus::Active))].into();
    let global = GlobalTable { group: 1, replicas, settings: SharedSettings::default(), lost: BTreeSet::new() };
    catalog.global_tables.insert(table, Arc::new(global));
}

/// Tags with the names of these numbers.
pub(crate) fn numbered_tags(numbers: std::ops::Range<usize>, value: &str) -> BTreeMap<String, String> {
    numbers.map(|number| (number.to_string(), value.to_owned())).collect()
}

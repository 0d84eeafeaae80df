//! Tables that stay CREATING until a restore or an import has written their items.

mod builds;

pub(crate) use builds::end_all_builds;
pub use builds::{Build, BuildChange, Builds, builds, can_replicate, is_building, start_builds, unfinished_partitions};

use crate::{
    AcceleratorView, BillingSpec, Catalog, CatalogRefusal, Outcome, Stamp, TableDescription, TableSpec,
    placement::partitions_of_new_table, step,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, TableId};
use std::sync::Arc;

/// A table that a restore or an import will create. The proposing node fills in its own configuration, as for
/// [`Change::CreateTable`](crate::Change).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewTable {
    /// The table's specification.
    pub spec: TableSpec,
    /// The initial number of partitions. `None` uses the default.
    pub partitions: Option<u64>,
    /// The configured limit on the number of tables. `None` uses the default.
    pub tables_max: Option<u64>,
    /// Unresponsive nodes to avoid when placing replicas.
    pub avoid: Vec<NodeId>,
}

impl NewTable {
    /// Returns the initial partition count to propose to the catalog. `setting` is the count configured on this node. A
    /// restore requests as many partitions as its source table had, but only as a minimum. So a table that was backed
    /// up on a single-node cluster gets more partitions when it is restored into a larger cluster.
    pub fn partitions_in(&self, catalog: &Catalog, setting: Option<u64>) -> Option<u64> {
        let warm = match self.spec.billing {
            BillingSpec::OnDemand { .. } => self.spec.warm_throughput,
            BillingSpec::Provisioned { throughput } => throughput,
        };
        let usual = partitions_of_new_table(warm, AcceleratorView(catalog).storage_nodes().count(), setting);
        self.partitions.filter(|least| *least > usual).or(setting)
    }
}

impl From<TableSpec> for NewTable {
    fn from(spec: TableSpec) -> NewTable {
        NewTable { spec, partitions: None, tables_max: None, avoid: Vec::new() }
    }
}

/// Returns whether a restore or an import is still loading items into the table.
pub fn is_loading(catalog: &Catalog, table: TableId) -> bool {
    catalog.per_table.loading.contains(&table)
}

/// Creates a table that stays CREATING until [`finish`] or [`abandon`] is called. All three functions may be called
/// only while a catalog change is being applied.
pub fn start(catalog: &mut Catalog, new: NewTable, at: &Stamp) -> Result<Arc<TableDescription>, CatalogRefusal> {
    let NewTable { spec, partitions, tables_max, avoid } = new;
    let table = catalog.create_table(spec, partitions, tables_max, &avoid, at)?;
    catalog.per_table.loading.insert(table.id);
    Ok(table)
}

/// Marks the table as fully loaded, so that it can become ACTIVE like any new table.
pub fn finish(catalog: &mut Catalog, table: TableId) -> Outcome {
    catalog.per_table.builds.remove(&table);
    step::done_if(catalog.per_table.loading.remove(&table))
}

/// Deletes a table that is still being loaded, including the items written so far.
pub fn abandon(catalog: &mut Catalog, table: TableId) -> Outcome {
    // Every partition must confirm the deletion, which a partition whose only voter is dead could never do.
    builds::replace_unfinished(catalog, table, &[]);
    match catalog.tables.get(&table).filter(|_| catalog.per_table.loading.remove(&table)) {
        Some(table) => step::begin_deletion(catalog, TableDescription::clone(table)),
        None => Outcome::Unchanged,
    }
}

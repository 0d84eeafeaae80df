//! Tables that stay CREATING until a restore or an import has written their items.

use crate::{
    Accelerated, BillingSpec, Catalog, CatalogRefusal, ON_DEMAND_WARM, Outcome, Stamp, TableDescription, TableSpec,
    placement::partitions_of_new_table, step,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, TableId};
use std::sync::Arc;

/// A table that is to be made. The node that sends the change fills in its settings, as for [`Change::CreateTable`](crate::Change).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewTable {
    pub spec: TableSpec,
    pub partitions: Option<u64>,
    pub tables_max: Option<u64>,
    pub avoid: Vec<NodeId>,
}

impl NewTable {
    /// The value of `partitions` to send, given the node's setting. A restore asks for as many partitions as its source
    /// had. That is a minimum, so a table from a single node still gets more in a larger cluster.
    pub fn partitions_in(&self, catalog: &Catalog, setting: Option<u64>) -> Option<u64> {
        let warm = match self.spec.billing {
            BillingSpec::OnDemand { .. } => ON_DEMAND_WARM,
            BillingSpec::Provisioned { throughput } => throughput,
        };
        let usual = partitions_of_new_table(warm, Accelerated(catalog).storing_nodes().count(), setting);
        self.partitions.filter(|least| *least > usual).or(setting)
    }
}

impl From<TableSpec> for NewTable {
    fn from(spec: TableSpec) -> NewTable {
        NewTable { spec, partitions: None, tables_max: None, avoid: Vec::new() }
    }
}

/// Whether the table waits for its items.
pub fn is_loading(catalog: &Catalog, table: TableId) -> bool {
    catalog.loading.contains(&table)
}

/// Makes a table that stays CREATING until [`finish`] or [`abandon`].
pub(crate) fn begin(catalog: &mut Catalog, new: NewTable, at: &Stamp) -> Result<Arc<TableDescription>, CatalogRefusal> {
    let NewTable { spec, partitions, tables_max, avoid } = new;
    let table = catalog.create_table(spec, partitions, tables_max, &avoid, at)?;
    catalog.loading.insert(table.id);
    Ok(table)
}

/// The table has its items, and becomes ACTIVE as any new one.
pub(crate) fn finish(catalog: &mut Catalog, table: TableId) -> Outcome {
    step::done_if(catalog.loading.remove(&table))
}

/// The table is deleted with what it has so far.
pub(crate) fn abandon(catalog: &mut Catalog, table: TableId) -> Outcome {
    match catalog.tables.get(&table).filter(|_| catalog.loading.remove(&table)) {
        Some(table) => step::begin_deletion(catalog, TableDescription::clone(table)),
        None => Outcome::Unchanged,
    }
}

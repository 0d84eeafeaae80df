//! Finds tables that have split off from a global table, for `stator status` and the log.
//!
//! A table is *split* if it was created or restored under the name of a deleted replica while other regions still have
//! the global table. Clients then write to two unrelated tables with one name.

use crate::{
    links::Links,
    messages::{Answer, Message},
};
use futures::future::join_all;
use stator_catalog::{Catalog, LinkedRegion, ReplicaStatus, TableDescription, global_table};
use stator_item::{RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to warn about a new table that has the name of a global table but is not part of it, in milliseconds since
/// its creation. The warning expires because this may be intentional.
const SPLIT_WARNING_MS: u64 = 24 * 60 * 60 * 1_000;
const ROLLBACK_PAGE: &str = "docs/services/global-tables.md#roll-a-global-table-back";

/// For each linked region, the local tables that share a name with one of that region's global tables but no longer
/// belong to that global table. Based on the region's last response.
pub(crate) type SplitTables = BTreeMap<RegionId, BTreeSet<TableId>>;

impl Links {
    /// Returns one `problem: advice` line for each table that reuses the name of a global table without being part of
    /// it, and for each problem of IAM replication.
    pub fn warnings(&self, catalog: &Catalog) -> Vec<String> {
        let mut warnings = self.iam_warnings(catalog);
        for (region, tables) in self.split_tables.lock().iter() {
            let Some(region) = catalog.regions().with_id(*region) else { continue };
            let tables = tables.iter().filter_map(|table| catalog.table_by_id(*table));
            warnings.extend(tables.map(|table| split_warning(table, region)));
        }
        warnings
    }

    /// Periodically checks for tables that reuse the name of a global table without being part of it, for as long as
    /// the node runs.
    pub(crate) async fn watch_split_tables(self: Arc<Links>) {
        loop {
            self.node().environment().sleep(CHECK_INTERVAL).await;
            let (catalog, now_ms) = (self.node().catalog(), self.node().environment().clock.wall_ms());
            if global_table::has_former_replicas(&catalog) && catalog.tables().any(|table| is_recent(table, now_ms)) {
                join_all(catalog.regions().linked().map(|region| self.find_split_tables(region, now_ms))).await;
            } else {
                self.split_tables.lock().clear();
            }
        }
    }

    async fn find_split_tables(&self, region: &LinkedRegion, now_ms: u64) {
        let answer = self.ask(region.id, &Message::ListFormerReplicas, RESPONSE_TIMEOUT).await;
        let Ok(Answer::FormerReplicas(former)) = answer else { return };
        let catalog = self.node().catalog();
        let split = former.iter().filter_map(|(group, name)| {
            let table = catalog.table(name).filter(|table| is_recent(table, now_ms))?;
            global_table::is_split_from(&catalog, table.id, (region.id, *group)).then_some(table)
        });
        let split: Vec<_> = split.collect();
        let before = self.split_tables.lock().insert(region.id, split.iter().map(|table| table.id).collect());
        let before = before.unwrap_or_default();
        for table in split.into_iter().filter(|table| !before.contains(&table.id)) {
            tracing::warn!("{}", split_warning(table, region));
        }
    }
}

fn is_recent(table: &TableDescription, now_ms: u64) -> bool {
    now_ms.saturating_sub(table.created_ms) < SPLIT_WARNING_MS
}

fn split_warning(table: &TableDescription, region: &LinkedRegion) -> String {
    format!(
        "table {} is not replicated with the table of the same name in region {}: writes stay in their own region. \
         If that is intended, this warning ends a day after the table's creation. Otherwise see {ROLLBACK_PAGE}",
        table.name, region.name
    )
}

/// Handles [`Message::ListFormerReplicas`] by listing the tables whose replica in region `from` was deleted.
pub(crate) fn list_former_replicas(catalog: &Catalog, from: RegionId) -> Answer {
    // Include replicas that are still being deleted, because this region may not have learned yet that the deletion is
    // complete.
    let former = catalog
        .regions()
        .tables()
        .filter(|(_, global)| global.has_status(from, &ReplicaStatus::Gone) || global.is_deleting(from));
    let named = former.filter_map(|(table, global)| Some((global.group, catalog.table_by_id(table)?.name.clone())));
    Answer::FormerReplicas(named.collect())
}

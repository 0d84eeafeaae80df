//! Contributor Insights on this node: the keys of a table or global index that get the most requests.

use parking_lot::{Mutex, RwLock};
use stator_capacity::insights::{self, AccessOutcome, AccessedKey, Contributor, Insights};
use stator_catalog::{Catalog, TableDescription};
use stator_commands::{Command, Refusal, Reply};
use stator_environment::Clock;
use stator_item::{TableId, key::row_key_position};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Maximum number of keys in each list of a Contributor Insights report.
const CONTRIBUTORS_MAX: usize = 100;

struct TableCounters {
    /// The table's description. Only the key attributes of the table and its indexes are read from it, and those never
    /// change.
    table: Arc<TableDescription>,
    insights: Mutex<Insights>,
}

/// The tables and global indexes that have Contributor Insights enabled, by their ids.
#[derive(Default)]
pub(crate) struct Contributors {
    counted: RwLock<BTreeMap<TableId, TableCounters>>,
}

impl Contributors {
    /// Starts and stops counting key accesses to match the Contributor Insights settings in the catalog.
    pub fn reconcile(&self, catalog: &Catalog, elapsed: Duration) {
        let mode = |table_id| catalog.insights(table_id).and_then(|insights| insights.mode);
        let mut counted = self.counted.write();
        counted.retain(|table_id, counters| mode(*table_id) == Some(counters.insights.get_mut().mode()));
        for (table_id, mode) in catalog.insights_enabled() {
            if let Some(table) = catalog.owning_table(table_id) {
                let insights = || Mutex::new(Insights::new(mode, elapsed));
                counted.entry(table_id).or_insert_with(|| TableCounters { table: table.clone(), insights: insights() });
            }
        }
    }

    /// Returns the keys that a command accesses, or an empty list if Contributor Insights is disabled for the table.
    pub fn accessed_keys(&self, table_id: TableId, command: &Command) -> Vec<AccessedKey> {
        if self.counted.read().contains_key(&table_id) { AccessedKey::of(command) } else { Vec::new() }
    }

    /// Counts a command's accessed keys according to its outcome, and also the keys of the global index entries that it
    /// wrote.
    pub fn count(
        &self,
        table_id: TableId,
        accessed: &[AccessedKey],
        outcome: &Result<Reply, Refusal>,
        clock: &dyn Clock,
    ) {
        let counted = self.counted.read();
        let Some(access_outcome) = AccessOutcome::of(outcome).filter(|_| !counted.is_empty()) else { return };
        // Read the clock only once Contributor Insights is known to be enabled, because every command passes through
        // here and most tables have it disabled.
        let elapsed = clock.elapsed();
        if let Some(TableCounters { insights, .. }) = counted.get(&table_id) {
            let mut insights = insights.lock();
            accessed.iter().for_each(|key| insights.count(key, access_outcome, elapsed));
        }
        for row_key in insights::entries(outcome) {
            if let Ok((index, _)) = row_key_position(row_key)
                && let Some(TableCounters { table, insights }) = counted.get(&index)
                && let Some(key) = AccessedKey::of_entry(table, index, row_key)
            {
                insights.lock().count(&key, access_outcome, elapsed);
            }
        }
    }

    /// Returns the keys of a table or index that had the most requests on this node.
    pub fn top_keys(&self, table_id: TableId, elapsed: Duration) -> Vec<Contributor> {
        let keys = self.counted.read().get(&table_id).map(|counters| counters.insights.lock().report(elapsed));
        insights::top(keys.unwrap_or_default(), CONTRIBUTORS_MAX)
    }
}

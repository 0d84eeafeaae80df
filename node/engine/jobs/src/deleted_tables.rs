//! Limits the number of deleted tables whose streams are retained, because each keeps its partitions in memory for a
//! day.
//!
//! Above the limit, tables with empty streams are evicted first, then those that were deleted earliest. A table whose
//! streams a service uses, for example through an event source mapping, is never evicted.

use crate::{Settings, broadcast_with_retired};
use futures::future::join_all;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_catalog::{Catalog, Change, DeletedTable, TableDescription};
use stator_changelog::Shard;
use stator_cluster::Node;
use stator_commands::{Refusal, streams::DescribeShards};
use stator_environment::Register;
use stator_item::TableId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Maximum number of tables that are queried or removed concurrently.
const CONCURRENCY: usize = 64;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct DeletedTables {
    node: Arc<Node>,
    poll_interval: Duration,
    limit: usize,
    /// Caches whether each table's streams have records. A deleted table gets no new records, so one query is enough.
    has_records: BTreeMap<TableId, bool>,
    kept: Gauge,
    evicted: Counter,
}

impl DeletedTables {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> DeletedTables {
        let registry = registry.sub_registry_with_prefix("stator_streams");
        DeletedTables {
            node: node.clone(),
            poll_interval: settings.poll_interval,
            limit: usize::try_from(settings.deleted_tables_max).unwrap_or(usize::MAX),
            has_records: BTreeMap::new(),
            kept: registry.metric("deleted_tables", "Deleted tables whose streams can still be read"),
            evicted: registry.metric(
                "deleted_tables_evicted",
                "Deleted tables whose stream records were dropped early, because too many such tables were kept",
            ),
        }
    }

    /// Evicts excess deleted tables while this node is the catalog leader. Runs until the node stops.
    pub async fn run(mut self) {
        loop {
            self.node.environment().sleep(self.poll_interval).await;
            let catalog = self.node.catalog();
            self.kept.set(i64::try_from(catalog.deleted_tables.len()).unwrap_or(i64::MAX));
            self.has_records.retain(|table, _| catalog.deleted_tables.contains_key(table));
            let excess = catalog.deleted_tables.len().saturating_sub(self.limit);
            if excess > 0 && self.node.leads_catalog() {
                let tables = self.choose(&catalog, excess).await;
                for chunk in tables.chunks(CONCURRENCY) {
                    join_all(chunk.iter().map(|table| self.remove(table))).await;
                }
            }
        }
    }

    /// Chooses up to `count` deleted tables to evict.
    async fn choose(&mut self, catalog: &Catalog, count: usize) -> Vec<Arc<TableDescription>> {
        let mut tables = removable(catalog);
        let unknown: Vec<Arc<TableDescription>> =
            tables.iter().filter(|table| !self.has_records.contains_key(&table.id)).cloned().collect();
        for chunk in unknown.chunks(CONCURRENCY) {
            let answers = join_all(chunk.iter().map(|table| has_records(&self.node, table))).await;
            for (table, answer) in chunk.iter().zip(answers) {
                self.has_records.extend(answer.ok().map(|has_records| (table.id, has_records)));
            }
        }
        // If the query for a table's stream records failed, assume that it has some. The sort is stable, so tables
        // deleted earlier stay first.
        tables.sort_by_key(|table| self.has_records.get(&table.id).copied().unwrap_or(true));
        tables.truncate(count);
        tables
    }

    async fn remove(&self, table: &TableDescription) {
        // Log before proposing the change, because a change that times out may still be applied.
        if self.has_records.get(&table.id) == Some(&false) {
            tracing::info!(table = %table.name, limit = self.limit,
                "too many deleted tables still have streams; removing one such table's empty streams before they \
                 expire");
        } else {
            self.evicted.inc();
            tracing::warn!(table = %table.name, limit = self.limit,
                "dropping the stream records of a deleted table early; raise --tables-max to keep more such tables");
        }
        let change = Change::ForgetStreams { table: table.id, now_ms: u64::MAX };
        if let Err(error) = self.node.change(change, self.node.deadline(CHANGE_TIMEOUT)).await {
            tracing::debug!(table = %table.name, %error, "could not remove the streams of a deleted table; will retry");
        }
    }
}

/// Returns the deleted tables whose streams no service uses, in order of deletion. No service can start using the
/// streams of a deleted table.
fn removable(catalog: &Catalog) -> Vec<Arc<TableDescription>> {
    let in_use: BTreeSet<TableId> = catalog.streams_in_use().collect();
    let mut tables: Vec<&DeletedTable> =
        catalog.deleted_tables.values().filter(|table| !in_use.contains(&table.description.id)).collect();
    tables.sort_by_key(|table| table.deleted_ms);
    tables.into_iter().map(|table| table.description.clone()).collect()
}

async fn has_records(node: &Node, table: &TableDescription) -> Result<bool, Refusal> {
    for stream in &table.streams {
        let show = DescribeShards { stream: stream.label, after: None, shards_max: u64::MAX };
        let answers = broadcast_with_retired(node, table.id, &show).await?;
        let shards: Vec<Shard> = answers.into_iter().filter_map(|answer| answer.outcome).flatten().collect();
        if shards.iter().any(|shard| shard.closed.is_none_or(|closed| shard.starting <= closed.ending)) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::{
        StreamView, TableSpec,
        testing::{active, bookmark, cluster, done, spec, step_at},
    };

    #[test]
    fn deleted_tables_are_removable_oldest_first_unless_their_streams_are_in_use() {
        let mut catalog = cluster(1);
        for (name, deleted_ms) in [("newer", 3_000), ("used", 1_000), ("older", 2_000)] {
            let id = active(&mut catalog, TableSpec { stream: Some(StreamView::KeysOnly), ..spec(name) });
            for change in [Change::DeleteTable { name: name.to_owned() }, Change::TableDeleted { id }] {
                step_at(&mut catalog, change, deleted_ms).unwrap();
            }
            if name == "used" {
                done(&mut catalog, bookmark(id.0));
            }
        }
        let names: Vec<String> = removable(&catalog).iter().map(|table| table.name.clone()).collect();
        assert_eq!(names, ["older", "newer"]);
    }
}

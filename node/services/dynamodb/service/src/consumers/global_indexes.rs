//! Propagates table changes to global indexes, with one session per index for each partition that this node leads.
//! [`stator_commands::global_indexes::Session`] routes the changes to index partitions; this module adds tasks and
//! I/O.

mod bypass;
mod sending;
mod waiting;
mod writer;

pub(crate) use waiting::WaitingFeeds;

use prometheus_client::{
    metrics::{counter::Counter, histogram::Histogram},
    registry::Registry,
};
use sending::IndexWriteError;
use stator_catalog::{Catalog, GlobalIndex};
use stator_cluster::{Node, PartitionClient};
use stator_environment::{Environment, InFlight, Register};
use stator_faults_service::Faults;
use stator_item::{PartitionId, TableId};
use stator_jobs::{Consumer, PartitionLeader};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;
use writer::write_index;

/// Maximum number of global index writers per node that may concurrently send a larger batch than the default. This
/// bounds their memory use.
const LARGE_BATCHES_MAX: usize = 4;
/// Default size of a batch for the index, in bytes of change records. During a backfill, a batch also carries up to
/// this many bytes of existing items.
const BATCH_BYTES_MIN: u64 = 256 * 1024;
/// Under continuous writes, batches are sent when the wall clock reaches a multiple of this many milliseconds. The
/// batches of all table partitions then arrive together and share one Raft entry in the index partition.
const FLUSH_INTERVAL_MS: u64 = 100;

pub(crate) struct GlobalIndexes {
    node: Arc<Node>,
    partition_client: Arc<dyn PartitionClient>,
    large_batches: Semaphore,
    waiting: WaitingFeeds,
    faults: Option<Arc<Faults>>,
    /// The running bypasses, at most one for each pair of partition and index.
    bypasses: Arc<InFlight<(PartitionId, TableId)>>,
    bypasses_started: Counter,
    deliveries: Counter,
    delivery_seconds: Histogram,
    key_violations: Counter,
}

impl GlobalIndexes {
    pub fn new(
        node: &Arc<Node>,
        waiting: WaitingFeeds,
        faults: Option<Arc<Faults>>,
        registry: &mut Registry,
    ) -> Arc<GlobalIndexes> {
        let registry = registry.sub_registry_with_prefix("stator_indexes");
        Arc::new(GlobalIndexes {
            node: node.clone(),
            partition_client: node.partition_client(),
            large_batches: Semaphore::new(LARGE_BATCHES_MAX),
            waiting,
            faults,
            bypasses: InFlight::new(usize::MAX),
            bypasses_started: registry
                .metric("bypasses", "Times that deliveries went on without an index partition that did not answer"),
            deliveries: registry.metric("deliveries", "Batches of changes acknowledged by index partitions"),
            delivery_seconds: registry.metric_of(
                "delivery_seconds",
                "Time from the oldest write in a batch until it was applied to the index",
                Histogram::new([0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0]),
            ),
            key_violations: registry.metric(
                "key_violations",
                "Items skipped during an index backfill because an index key attribute has the wrong type or size",
            ),
        })
    }
}

impl Consumer for GlobalIndexes {
    const NAME: &'static str = "indexes";
    type Unit = TableId;
    type Error = IndexWriteError;

    fn unit_id(index: TableId) -> u128 {
        index.0.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<TableId>> {
        let indexed = catalog.tables().filter(|table| table.global_indexes.iter().any(GlobalIndex::is_maintained));
        let maintained = |indexes: &[GlobalIndex]| {
            indexes.iter().filter(|index| index.is_maintained()).map(|index| index.id).collect()
        };
        indexed.map(|table| (table.id, maintained(&table.global_indexes))).collect()
    }

    async fn serve(
        self: &Arc<GlobalIndexes>,
        leader: &mut PartitionLeader,
        index: TableId,
    ) -> Result<(), IndexWriteError> {
        while leader.is_leader() {
            // The catalog lists a new index before the partition knows it, and may still list an index that the
            // partition has dropped.
            if leader.feeds(index) {
                write_index(self, leader, index).await?;
            } else {
                leader.clear_backlog();
                leader.changed().await;
            }
        }
        Ok(())
    }
}

async fn wait_for_flush(environment: &Environment) {
    let left_ms = FLUSH_INTERVAL_MS - environment.clock.wall_ms() % FLUSH_INTERVAL_MS;
    environment.sleep(Duration::from_millis(left_ms)).await;
}

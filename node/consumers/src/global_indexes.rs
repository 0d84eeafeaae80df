//! Brings changes of tables to their global indexes: for each partition that this node leads, and each index that it feeds, a session.
//! [`stator_partition::global_indexes::Session`] decides which partition of the index gets which changes; this module has tasks and I/O.

mod carrier;

use crate::runner::{Consumer, Led};
use carrier::{CarryError, carry};
use prometheus_client::{
    metrics::{counter::Counter, histogram::Histogram},
    registry::Registry,
};
use stator_catalog::{Catalog, GlobalIndex};
use stator_cluster::{Door, Node};
use stator_environment::Register;
use stator_item::TableId;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Semaphore;

/// Sessions of one node that may carry a batch above the usual size at once. Bounds their memory.
const LARGE_BATCHES_MAX: usize = 4;

pub(crate) struct GlobalIndexes {
    node: Arc<Node>,
    door: Arc<dyn Door>,
    large_batches: Semaphore,
    deliveries: Counter,
    delivery_seconds: Histogram,
    items_unfit: Counter,
}

impl GlobalIndexes {
    pub fn new(node: &Arc<Node>, registry: &mut Registry) -> Arc<GlobalIndexes> {
        let registry = registry.sub_registry_with_prefix("stator_indexes");
        Arc::new(GlobalIndexes {
            node: node.clone(),
            door: node.door(),
            large_batches: Semaphore::new(LARGE_BATCHES_MAX),
            deliveries: registry.metric("deliveries", "Deliveries that partitions of indexes answered"),
            delivery_seconds: registry.metric_of(
                "delivery_seconds",
                "Time from the oldest write of a batch to its row in the index",
                Histogram::new([0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0]),
            ),
            items_unfit: registry.metric(
                "items_unfit",
                "Items left out as an index was filled: an attribute of its key has another type or size",
            ),
        })
    }
}

impl Consumer for GlobalIndexes {
    const NAME: &'static str = "indexes";
    type Unit = TableId;
    type Error = CarryError;

    fn number(index: TableId) -> u128 {
        index.0.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<TableId>> {
        let indexed = catalog.tables().filter(|table| table.global_indexes.iter().any(GlobalIndex::is_fed));
        let fed =
            |indexes: &[GlobalIndex]| indexes.iter().filter(|index| index.is_fed()).map(|index| index.id).collect();
        indexed.map(|table| (table.id, fed(&table.global_indexes))).collect()
    }

    async fn serve(self: &Arc<GlobalIndexes>, led: &mut Led, index: TableId) -> Result<(), CarryError> {
        while led.is_led() {
            // The catalog has a new index before the partition knows it, and may still have one that the partition has dropped.
            if led.feeds(index) {
                carry(self, led, index).await?;
            } else {
                led.changed().await;
            }
        }
        Ok(())
    }
}

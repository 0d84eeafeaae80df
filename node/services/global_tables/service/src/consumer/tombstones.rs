//! Drops obsolete tombstones of global tables in the partitions that this node leads.
//!
//! This task runs only until the cluster is upgraded to a format version that supports anti-entropy. After that,
//! anti-entropy drops the tombstones.

use super::delivery::await_delivery;
use bytes::Bytes;
use stator_catalog::anti_entropy::ANTI_ENTROPY_FORMAT;
use stator_cluster::Node;
use stator_commands::{
    Refusal,
    regions::{DropTombstones, OldTombstones, ReadOldTombstones},
};
use stator_mutants::{Mutant, is};
use stator_partition::PartitionState;
use stator_replica::Replica;
use std::{sync::Arc, time::Duration};

/// Bytes of tombstone keys to collect before they are dropped as one batch.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Periodically drops obsolete tombstones until the node stops or anti-entropy takes over.
pub(crate) async fn drop_tombstones(node: Arc<Node>, interval: Duration) {
    loop {
        node.environment().sleep(interval).await;
        if node.catalog().format() >= ANTI_ENTROPY_FORMAT && !is(Mutant::DropTombstonesEarly) {
            return;
        }
        for replica in node.replicas() {
            let is_global = |state: &PartitionState| state.regions().next().is_some();
            if replica.leadership().leads
                && replica.applied(is_global) == Some(true)
                && let Err(refusal) = drop_in(&node, &replica).await
            {
                tracing::debug!(
                    partition = %replica.description().id, %refusal, "could not drop tombstones; will retry"
                );
            }
        }
    }
}

async fn drop_in(node: &Node, replica: &Replica) -> Result<(), Refusal> {
    let mut position = Some(Bytes::new());
    while position.is_some() {
        let (mut pages, mut bytes) = (Vec::new(), 0);
        while let Some(after) = position.take_if(|_| bytes < BATCH_BYTES_MAX) {
            let OldTombstones { row_keys, next } = replica.ask(ReadOldTombstones { after }).await?;
            bytes += row_keys.iter().map(Bytes::len).sum::<usize>();
            pages.extend((!row_keys.is_empty()).then_some(row_keys));
            position = next;
        }
        // Wait for replication before dropping tombstones. The tombstone of a TTL deletion keeps the item's old
        // version, so it looks obsolete even before it is sent. If the unsent change records are then replaced by a
        // full copy of the partition, the other region learns of the expiry only from the tombstone.
        if pages.is_empty() || !await_delivery(node.environment(), replica).await? {
            return Ok(());
        }
        for row_keys in pages {
            replica.ask(DropTombstones { row_keys }).await?;
        }
    }
    Ok(())
}

//! Drops tombstones of global tables that are needed no more, in the partitions that this node leads.
//!
//! This runs only until the cluster's format has anti-entropy. From then on, its passes drop the tombstones.

use super::delivery::await_delivery;
use bytes::Bytes;
use stator_catalog::anti_entropy::ANTI_ENTROPY_FORMAT;
use stator_cluster::Node;
use stator_mutants::{Mutant, is};
use stator_partition::{
    PartitionState, Refusal,
    regions::{DropTombstones, OldTombstones, ReadOldTombstones},
};
use stator_replica::Replica;
use std::{sync::Arc, time::Duration};

/// Bytes of row keys that are collected before they are dropped.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Runs for as long as the node does.
pub(crate) async fn drop_tombstones(node: Arc<Node>, look_every: Duration) {
    loop {
        node.environment().sleep(look_every).await;
        if node.catalog().format() >= ANTI_ENTROPY_FORMAT && !is(Mutant::DropTombstonesEarly) {
            return;
        }
        for replica in node.replicas() {
            let is_global = |state: &PartitionState| state.regions().next().is_some();
            if replica.leadership().leads
                && replica.applied(is_global) == Some(true)
                && let Err(refusal) = drop_in(&node, &replica).await
            {
                tracing::debug!(partition = %replica.description().id, %refusal, "tombstones are not dropped yet");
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
        // The tombstone of an expiry has its item's version, so it is below the watermarks before it was even sent.
        // If a copy then replaces the change records, only the tombstone tells the other region of the expiry.
        if pages.is_empty() || !await_delivery(node.environment(), replica).await? {
            return Ok(());
        }
        for row_keys in pages {
            replica.ask(DropTombstones { row_keys }).await?;
        }
    }
    Ok(())
}

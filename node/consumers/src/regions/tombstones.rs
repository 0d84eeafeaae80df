//! Drops tombstones of global tables that are needed no more, in the partitions that this node leads.
//!
//! This runs only until the cluster's format has anti-entropy. From then on, its passes drop the tombstones.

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
                && let Err(refusal) = drop_in(&replica).await
            {
                tracing::debug!(partition = %replica.description().id, %refusal, "tombstones are not dropped yet");
            }
        }
    }
}

async fn drop_in(replica: &Replica) -> Result<(), Refusal> {
    let mut after = Bytes::new();
    loop {
        let OldTombstones { row_keys, next } = replica.ask(ReadOldTombstones { after }).await?;
        if !row_keys.is_empty() {
            replica.ask(DropTombstones { row_keys }).await?;
        }
        match next {
            Some(next) => after = next,
            None => return Ok(()),
        }
    }
}

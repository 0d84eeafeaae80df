//! Discards the earlier states of the catalog on this node, because they contain deleted secrets. The caller then has
//! to rewrite the files in which they were stored.

pub use super::state_machine::catalog_rows;

use super::state_machine::erased_key;
use crate::{error::ClusterError, node::Node};
use serde::{Deserialize, Serialize};
use stator_consensus::ConsensusError;
use stator_environment::{DiskError, Family, Rows, WriteBatch};
use std::time::Duration;

const PURGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Erased(u64);

stator_format::first_version!(1, Erased => "revision of the last erased deletion of a secret");

/// Replaces the journal of this node's catalog replica by a snapshot, and purges its Raft log. Does nothing on a node
/// without a replica. Fails if the replica has not reached `revision`.
pub async fn discard_history(node: &Node, revision: u64) -> Result<(), ClusterError> {
    let Some(replica) = node.client.replica() else { return Ok(()) };
    let state_machine = replica.state_machine.clone();
    if state_machine.revision() < revision {
        return Err(ConsensusError::TimedOut("catching up with the catalog").into());
    }
    let index = node.environment().blocking(move || state_machine.discard_journal()).await;
    Ok(replica.group.purge_log_up_to(index.ok_or(ConsensusError::Stopped)??, PURGE_TIMEOUT).await?)
}

/// Returns the revision of the last deletion of a secret that this node has erased from its files, or 0.
pub fn erased_revision(rows: &dyn Rows) -> Result<u64, DiskError> {
    let stored = rows.get(Family::State, &erased_key())?;
    Ok(stored.and_then(|stored| stator_format::decode(&stored).ok()).map_or(0, |Erased(revision)| revision))
}

/// Stores the result of [`erased_revision`]. If a crash loses it, the node merely erases again.
pub fn set_erased_revision(rows: &dyn Rows, revision: u64) -> Result<(), DiskError> {
    let mut batch = WriteBatch::default();
    batch.put(Family::State, erased_key(), stator_format::encode(&Erased(revision), 12));
    rows.write(batch)
}

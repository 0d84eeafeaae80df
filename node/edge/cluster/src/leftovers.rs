//! After a start, removes the rows and logs of partitions that were deleted or moved away while this node was down.
//!
//! Guarantees: removes no replica that the catalog's leader still has for this node.

use crate::{door::Deadline, host::Host};
use stator_catalog::Catalog;
use stator_consensus::ConsensusError;
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_replica::{stored_description, stored_partitions};
use std::{collections::BTreeSet, time::Duration};

const CATALOG_MAX: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs once: waits for the catalog of its leader, then removes replicas that it does not name.
pub(crate) async fn remove_leftovers(host: std::sync::Arc<Host>) {
    loop {
        let environment = &host.parts.environment;
        let deadline = Deadline(environment.clock.elapsed() + CATALOG_MAX);
        if host.client.refresh(deadline).await.is_ok() {
            match remove_all(&host).await {
                Ok(()) => return,
                Err(ConsensusError::Disk(error)) => {
                    let reason = format!("what former replicas have left cannot be removed: {error}");
                    host.parts.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => tracing::warn!(%error, "what former replicas have left could not be removed yet"),
            }
        }
        environment.sleep(RETRY_AFTER).await;
    }
}

/// Lists what is stored first and reads the catalog after that. So the catalog names every replica that was opened meanwhile.
async fn remove_all(host: &Host) -> Result<(), ConsensusError> {
    // A partition that was moved away may come back at any time, and its new replica must not lose rows.
    let _turn = host.turn.lock().await;
    let (partitions, replicas) = (stored_partitions(&*host.parts.rows)?, host.log.replicas());
    let catalog = host.client.copy.catalog();
    // Partitions do not split, so no other one has rows among the tokens of these.
    for partition in partitions.into_iter().filter(|partition| !has_place(&catalog, *partition, host.node)) {
        if host.replica(partition).is_none()
            && let Some(description) = stored_description(&*host.parts.rows, partition)?
        {
            tracing::info!(%partition, "removing the rows of a partition that was deleted or moved away");
            host.remove_rows(&description, &catalog).await?;
        }
    }
    let known = known_replicas(&catalog, host);
    let gone: Vec<ReplicaId> = replicas.into_iter().filter(|replica| !known.contains(replica)).collect();
    if !gone.is_empty() {
        host.last_removal.note(&catalog)?;
        let rows = host.parts.rows.clone();
        host.parts.environment.on_disk("flush the rows", move || rows.flush()).await?;
    }
    for replica in gone {
        tracing::info!(%replica, "removing the log of a replica that is gone");
        host.parts.groups.remove(replica).await?;
    }
    Ok(())
}

/// A replica that has lost its log keeps its place until it is replaced, and its rows with it: they may be the last copy.
fn has_place(catalog: &Catalog, partition: PartitionId, node: NodeId) -> bool {
    let members = catalog.partition(partition).into_iter().flat_map(|partition| &partition.members);
    let planned = catalog.plan(partition).into_iter().flat_map(|plan| &plan.members);
    members.chain(planned).any(|member| member.node == node)
}

/// Replicas that may have a log here: this node's, by the catalog, and all that run.
fn known_replicas(catalog: &Catalog, host: &Host) -> BTreeSet<ReplicaId> {
    let members = catalog.partitions().flat_map(|partition| partition.members.iter());
    let planned = catalog.plans().flat_map(|(_, plan)| plan.members.iter());
    let running = host.parts.groups.groups().into_iter().map(|group| group.replica());
    members.chain(planned).map(|member| member.replica).chain(running).collect()
}

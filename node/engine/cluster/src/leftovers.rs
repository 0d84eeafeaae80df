//! After a start, removes the rows and Raft logs of partitions that were deleted or moved away while this node was
//! down.
//!
//! A replica that the catalog leader still assigns to this node is never removed.

use crate::{host::Host, partition_client::Deadline};
use stator_catalog::Catalog;
use stator_consensus::ConsensusError;
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_replica::{stored_description, stored_partitions};
use std::{collections::BTreeSet, time::Duration};

const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Fetches the latest catalog from the leader, then deletes stored replicas that the catalog no longer lists. Runs once
/// per start.
pub(crate) async fn remove_leftovers(host: std::sync::Arc<Host>) {
    loop {
        let environment = &host.deps.environment;
        let deadline = Deadline(environment.clock.elapsed() + CATALOG_TIMEOUT);
        if host.client.refresh(deadline).await.is_ok() {
            match remove_all(&host).await {
                Ok(()) => return,
                Err(ConsensusError::Disk(error)) => {
                    let reason = format!("cannot delete the leftover data of removed replicas: {error}");
                    host.deps.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => {
                    tracing::warn!(%error, "could not delete the leftover data of removed replicas; will retry")
                }
            }
        }
        environment.sleep(RETRY_DELAY).await;
    }
}

/// Deletes the rows and Raft logs of all replicas that no longer belong on this node. Lists the stored replicas before
/// it reads the catalog, so that the catalog includes every replica opened in the meantime.
async fn remove_all(host: &Host) -> Result<(), ConsensusError> {
    // Block the opening of replicas during the cleanup, because a partition that was moved away may return at any time
    // and its new replica must not lose rows.
    let _guard = host.reconcile_lock.lock().await;
    let (partitions, replicas) = (stored_partitions(&*host.deps.rows)?, host.log.replicas());
    let catalog = host.client.copy.catalog();
    // Partitions never split, so no other partition has rows in the key hash ranges deleted here.
    for partition in partitions.into_iter().filter(|partition| !is_member(&catalog, *partition, host.node)) {
        if host.replica(partition).is_none()
            && let Some(description) = stored_description(&*host.deps.rows, partition)?
        {
            tracing::info!(%partition, "removing the rows of a partition that was deleted or moved away");
            host.remove_rows(&description, &catalog).await?;
        }
    }
    let known = known_replicas(&catalog, host);
    let gone: Vec<ReplicaId> = replicas.into_iter().filter(|replica| !known.contains(replica)).collect();
    if !gone.is_empty() {
        host.last_removal.record(&catalog)?;
        let rows = host.deps.rows.clone();
        host.deps.environment.on_disk("flush the rows", move || rows.flush()).await?;
    }
    for replica in gone {
        tracing::info!(%replica, "deleting the Raft log of a removed replica");
        host.deps.groups.remove(replica).await?;
    }
    Ok(())
}

/// Returns whether the node is a current or planned member of the partition. A replica that lost its log stays a member
/// until it is replaced, and keeps its rows because they may be the last copy.
fn is_member(catalog: &Catalog, partition: PartitionId, node: NodeId) -> bool {
    let members = catalog.partition(partition).into_iter().flat_map(|partition| &partition.members);
    let planned = catalog.plan(partition).into_iter().flat_map(|plan| &plan.members);
    members.chain(planned).any(|member| member.node == node)
}

/// Returns the replicas whose logs must be kept: all current and planned members in the catalog, and all replicas
/// running on this node.
fn known_replicas(catalog: &Catalog, host: &Host) -> BTreeSet<ReplicaId> {
    let members = catalog.partitions().flat_map(|partition| partition.members.iter());
    let planned = catalog.plans().flat_map(|(_, plan)| plan.members.iter());
    let running = host.deps.groups.groups().into_iter().map(|group| group.replica());
    members.chain(planned).map(|member| member.replica).chain(running).collect()
}

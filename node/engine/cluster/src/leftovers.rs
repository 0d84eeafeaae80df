//! After a start, removes the rows and Raft logs of partitions that were deleted or moved away while this node was
//! down.
//!
//! A replica that the catalog leader still assigns to this node is never removed.

use crate::{host::Host, partition_client::Deadline};
use stator_catalog::{Catalog, Resizes};
use stator_consensus::ConsensusError;
use stator_item::ReplicaId;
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
    let mut reconciled = host.reconcile_lock.lock().await;
    reconciled.has_fresh_catalog = true;
    let partitions = host.deps.claims.partitions(|_| true);
    host.remove_unassigned(partitions, &host.client.copy.catalog(), true).await?;
    let (replicas, catalog) = (host.log.replicas(), host.client.copy.catalog());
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

/// Returns the replicas whose logs must be kept: all current and planned members in the catalog, and all replicas
/// running on this node.
fn known_replicas(catalog: &Catalog, host: &Host) -> BTreeSet<ReplicaId> {
    let members = catalog.partitions().flat_map(|partition| partition.members.iter());
    let planned = catalog.plans().flat_map(|(_, plan)| plan.members.iter());
    let successors =
        Resizes(catalog).plans().flat_map(|plan| &plan.successors).flat_map(|successor| &successor.members);
    let running = host.deps.groups.groups().into_iter().map(|group| group.replica());
    members.chain(planned).chain(successors).map(|member| member.replica).chain(running).collect()
}

//! Transfers leadership to replicas that would rarely be elected otherwise.
//!
//! A replica that restarted or was rebuilt from a snapshot has loaded its state from storage, while other replicas
//! built theirs by applying log entries. If loading omits something, the bug shows only when the replica becomes leader
//! and receives requests that were sent to its predecessor.

use crate::{cluster::Cluster, replicas::partitions};
use stator_catalog::{PartitionDescription, Role};
use stator_item::{NodeId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Makes each replica that was down or lagging the leader as soon as it has caught up. Runs forever.
pub async fn promote_recovered_replicas(cluster: Arc<Cluster>) {
    let (mut behind, mut furthest) = (BTreeSet::new(), BTreeMap::new());
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(catalog) = cluster.newest_catalog() else { continue };
        let applied = applied(&cluster).await;
        for partition in partitions(&catalog) {
            let applied_on = |node| applied.get(&(partition.id, node)).copied();
            let most = partition.members.iter().filter_map(|member| applied_on(member.node)).max();
            // Under load all followers lag a little, so a replica counts as behind only if it lacks entries that others
            // had at the previous poll.
            let Some(Some(goal)) = furthest.insert(partition.id, most) else { continue };
            for member in &partition.members {
                let (id, to) = (partition.id, member.node);
                if member.role != Role::Voter || applied_on(to) < Some(goal) {
                    behind.insert((id, to));
                } else if let Some(from) = leader(&cluster, partition)
                    && behind.remove(&(id, to))
                    && from != to
                    && let Some(node) = cluster.node(to)
                {
                    cluster
                        .world
                        .trace_event(|| format!("node {to} has caught up and requests leadership of partition {id}"));
                    let requester = node.clone();
                    node.run(
                        "leadership transfer",
                        async move { _ = requester.transfer_leadership(id, from, to).await },
                    );
                }
            }
        }
    }
}

/// Transfers the leadership of every partition to another voter. On timeout, the error names the partition whose
/// transfer failed.
pub async fn rotate_all_leaders(cluster: &Cluster, within: Duration) -> Result<(), String> {
    let (catalog, deadline) = (cluster.newest_catalog().ok_or("no node is up")?, cluster.world.now() + within);
    for id in partitions(&catalog).map(|partition| partition.id) {
        while !try_rotate_leader(cluster, id).await {
            if cluster.world.now() > deadline {
                return Err(format!("timed out transferring the leadership of partition {id} to another replica"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Tries once to transfer a partition's leadership to a random voter. Also returns `true` if the partition no longer
/// exists or has no other running voter.
pub(crate) async fn try_rotate_leader(cluster: &Cluster, id: PartitionId) -> bool {
    let Some(catalog) = cluster.newest_catalog() else { return false };
    let Some(partition) = catalog.partition(id) else { return true };
    let Some(from) = leader(cluster, partition) else { return false };
    let voters = partition.members.iter().filter(|member| member.role == Role::Voter && member.node != from);
    let others: Vec<_> = voters.filter_map(|member| cluster.node(member.node)).collect();
    let Some(to) = others.get(cluster.world.with_rng(|rng| rng.below(others.len() as u64)) as usize) else {
        return true;
    };
    to.transfer_leadership(id, from, to.id()).await
}

/// Returns the member with the highest term among those that consider themselves leader.
fn leader(cluster: &Cluster, partition: &PartitionDescription) -> Option<NodeId> {
    if partition.id == PartitionId::CATALOG {
        return cluster.nodes().into_iter().find(|id| cluster.node(*id).is_some_and(|node| node.leads_catalog()));
    }
    let term_led = |node: NodeId| {
        let leadership = cluster.node(node)?.locator().replica(partition.id)?.leadership();
        leadership.leads.then_some((leadership.term, node))
    };
    partition.members.iter().filter_map(|member| term_led(member.node)).max().map(|(_, node)| node)
}

/// Returns the applied Raft index of each running replica.
async fn applied(cluster: &Cluster) -> BTreeMap<(PartitionId, NodeId), u64> {
    let mut applied = BTreeMap::new();
    for node in cluster.nodes().into_iter().filter_map(|id| cluster.node(id)) {
        let replicas = node.report_of(node.id()).await.unwrap_or_default().replicas;
        applied.extend(replicas.iter().map(|replica| ((replica.partition, node.id()), replica.applied_index)));
    }
    applied
}

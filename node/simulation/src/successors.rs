//! Leaderships are handed to replicas that would hardly ever lead by themselves.
//!
//! A replica that has started again or was rebuilt from a snapshot has loaded what others have built up entry by entry. Whether it has
//! loaded all of it shows only when it leads, and gets the requests that were sent to its predecessor.

use crate::{cluster::Cluster, replicas::partitions};
use stator_catalog::{PartitionDescription, Role};
use stator_item::{NodeId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Has each replica that was away or behind lead as soon as it has caught up. Never ends.
pub async fn favour_returners(cluster: Arc<Cluster>) {
    let (mut behind, mut furthest) = (BTreeSet::new(), BTreeMap::new());
    loop {
        sleep(LOOK_EVERY).await;
        let Some(catalog) = cluster.newest_catalog() else { continue };
        let applied = applied(&cluster).await;
        for partition in partitions(&catalog) {
            let applied_on = |node| applied.get(&(partition.id, node)).copied();
            let most = partition.members.iter().filter_map(|member| applied_on(member.node)).max();
            // Under load all followers are a little behind: it counts if they lack what others had at the last look.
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
                    cluster.world.note(|| format!("node {to} has caught up, and asks to lead partition {id}"));
                    let asking = node.clone();
                    node.run("hand over", async move { _ = asking.hand_over(id, from, to).await });
                }
            }
        }
    }
}

/// Has each partition led by another of its voters. An error names one for which that did not succeed in that time.
pub async fn hand_round(cluster: &Cluster, within: Duration) -> Result<(), String> {
    let (catalog, by) = (cluster.newest_catalog().ok_or("no node is up")?, cluster.world.now() + within);
    for id in partitions(&catalog).map(|partition| partition.id) {
        while !hand_on(cluster, id).await {
            if cluster.world.now() > by {
                return Err(format!("no other replica of partition {id} can be made its leader"));
            }
            sleep(LOOK_EVERY).await;
        }
    }
    Ok(())
}

/// One attempt. It has succeeded, too, if the partition is gone or has no other voter.
pub(crate) async fn hand_on(cluster: &Cluster, id: PartitionId) -> bool {
    let Some(catalog) = cluster.newest_catalog() else { return false };
    let Some(partition) = catalog.partition(id) else { return true };
    let Some(from) = leader(cluster, partition) else { return false };
    let voters = partition.members.iter().filter(|member| member.role == Role::Voter && member.node != from);
    let others: Vec<_> = voters.filter_map(|member| cluster.node(member.node)).collect();
    let Some(to) = others.get(cluster.world.throw(|dice| dice.below(others.len() as u64)) as usize) else {
        return true;
    };
    to.hand_over(id, from, to.id()).await
}

/// Of the members that believe to lead, the one of the latest term.
fn leader(cluster: &Cluster, partition: &PartitionDescription) -> Option<NodeId> {
    if partition.id == PartitionId::CATALOG {
        return cluster.nodes().into_iter().find(|id| cluster.node(*id).is_some_and(|node| node.leads_catalog()));
    }
    let term_led = |node: NodeId| {
        let leadership = cluster.node(node)?.places().replica(partition.id)?.leadership();
        leadership.leads.then_some((leadership.term, node))
    };
    partition.members.iter().filter_map(|member| term_led(member.node)).max().map(|(_, node)| node)
}

/// The last entry that each running replica has applied.
async fn applied(cluster: &Cluster) -> BTreeMap<(PartitionId, NodeId), u64> {
    let mut applied = BTreeMap::new();
    for node in cluster.nodes().into_iter().filter_map(|id| cluster.node(id)) {
        let replicas = node.report_of(node.id()).await.unwrap_or_default().replicas;
        applied.extend(replicas.iter().map(|replica| ((replica.partition, node.id()), replica.applied_index)));
    }
    applied
}

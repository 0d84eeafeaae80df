//! Measures the messages on each node, so that leaders refuse new ones once a node of their partition is at its quota.
//!
//! A leader counts its own writes between two measurements. So a node can exceed the quota only by the writes that its
//! other partitions accept in that time.

use crate::metrics::Metrics;
use futures::future::join_all;
use stator_catalog::{PartitionDescription, SystemTable};
use stator_cluster::{Consistency, Node};
use stator_commands::items::Count;
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use stator_partition::{messages::stored_bytes, resize};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_millis(500);
/// Other nodes are asked only in every tenth round.
const REMOTE_ROUNDS: u64 = 10;

pub(crate) async fn run(node: Arc<Node>, quota_bytes: u64, metrics: Arc<Metrics>) {
    metrics.quota_bytes.set(i64::try_from(quota_bytes).unwrap_or(i64::MAX));
    let (mut changes, mut sizes) = (node.catalog_changes(), BTreeMap::<PartitionId, u64>::new());
    for round in 0_u64.. {
        let catalog = node.catalog();
        let Some(table) = catalog.system_table(SystemTable::MESSAGES) else {
            drop(catalog);
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        };
        let mut partitions: Vec<_> =
            catalog.routing().partitions(table.id).flat_map(|routed| serving(&node, routed)).collect();
        // Both sources of a merge have the same successor.
        partitions.dedup_by_key(|partition| partition.id);
        let measured = partitions.iter().map(|partition| size(&node, partition, round.is_multiple_of(REMOTE_ROUNDS)));
        sizes.extend(join_all(measured).await.into_iter().flatten());
        sizes.retain(|id, _| partitions.iter().any(|partition| partition.id == *id));
        let mut used = BTreeMap::<NodeId, u64>::new();
        for partition in &partitions {
            let bytes = sizes.get(&partition.id).copied().unwrap_or(0);
            partition.members.iter().for_each(|member| *used.entry(member.node).or_default() += bytes);
        }
        metrics.stored_bytes.set(used.get(&node.id()).map_or(0, |bytes| *bytes as i64));
        for partition in &partitions {
            let Some(replica) = node.locator().replica(partition.id) else { continue };
            let used_max = partition.members.iter().filter_map(|member| used.get(&member.node)).max();
            replica.messages().set_usage(used_max.copied().unwrap_or(0), quota_bytes);
            // A timer needs a leader although no client asks for one, and a quiescent leader can disappear unnoticed.
            let leadership = replica.leadership();
            let is_due = leadership.leader.is_none() || !leadership.leads && round.is_multiple_of(REMOTE_ROUNDS);
            if is_due && !stator_mutants::is(Mutant::SkipLeaderSearch) {
                replica.group().search_for_leader();
            }
        }
        node.environment().sleep(INTERVAL).await;
    }
}

/// Returns a partition's successors once they are open on this node, and otherwise the partition. Successors accept
/// writes before the catalog routes to them.
fn serving(node: &Node, partition: &Arc<PartitionDescription>) -> Vec<Arc<PartitionDescription>> {
    let replica = node.locator().replica(partition.id);
    let successors = replica.and_then(|replica| replica.applied(|state| resize::successors(state).to_vec()));
    match successors.filter(|all| all.iter().any(|successor| node.locator().replica(successor.id).is_some())) {
        Some(successors) => successors.into_iter().map(Arc::new).collect(),
        None => vec![partition.clone()],
    }
}

/// Returns the size of a partition's messages, unless it is unavailable, retired, or remote without `reads_remote`.
async fn size(node: &Node, partition: &PartitionDescription, reads_remote: bool) -> Option<(PartitionId, u64)> {
    if let Some(replica) = node.locator().replica(partition.id) {
        let bytes = replica.applied(|state| stored_bytes(state).filter(|_| !resize::phase(state).is_retired()));
        return Some((partition.id, bytes??));
    }
    let (client, target) = (reads_remote.then(|| node.partition_client())?, (partition.table, partition.span.first));
    let counts = client.ask(target, Count, Consistency::Eventual, node.deadline(INTERVAL)).await.ok()?;
    Some((partition.id, counts.iter().map(|count| count.bytes).sum()))
}

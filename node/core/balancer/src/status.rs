//! The balancer's view of the cluster, for operators.

pub use crate::{
    report::DiskSpace,
    space::{NodeLoss, SpaceStatus},
};

use crate::{Settings, replicas::DISK_TARGET_MAX, view::ClusterView};
use serde::{Deserialize, Serialize};
use stator_catalog::{AcceleratorView, Catalog, Member, Resizes, decommission::is_leaving, placement::target};
use stator_item::{KeyPart, NodeId, PartitionId, ReplicaId, TableId, Token};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Maximum number of hot keys, and of oversized partitions, in a status.
const HOT_KEYS_MAX: usize = 100;

/// The balance of the cluster, and the work under way to improve it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BalancerStatus {
    /// The nodes that store data, including those that are leaving.
    pub nodes: BTreeMap<NodeId, NodeStatus>,
    /// The pending membership changes.
    pub moves: Vec<MoveStatus>,
    /// The nodes that have been unresponsive for so long that their replicas are replaced.
    pub presumed_lost: BTreeSet<NodeId>,
    /// The end of the operator's hold, in milliseconds since 1970.
    pub hold_until_ms: Option<u64>,
    /// The partition keys that make their partitions hot, busiest first.
    pub hot_keys: Vec<HotKey>,
    /// The partitions that are far above the split size but cannot split, largest first.
    pub oversized: Vec<OversizedPartition>,
    /// The rules that wait for disk space, as of the last measurement.
    pub space: SpaceStatus,
}

/// A node's current share of the cluster's data and work.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The number of replicas, including one of the catalog.
    pub replicas: u64,
    /// The number of those replicas that lead.
    pub leaders: u64,
    /// The size of the replicas' items.
    pub bytes: u64,
    /// The load units per second. See [`Rates`](crate::report::Rates).
    pub load: u64,
    /// The share of its CPU that the node uses.
    pub cpu_percent: Option<u8>,
    /// The file system of the node's data directory.
    pub disk: Option<DiskSpace>,
    /// The progress of the node's removal, if it is leaving.
    pub drain: Option<DrainStatus>,
}

impl NodeStatus {
    /// Returns the bytes to free on the node's disk before replicas move to it from any other, or `None` if they do.
    pub fn disk_excess_bytes(&self) -> Option<u64> {
        let disk = self.disk?;
        let above_reserve = disk.total_bytes.saturating_sub(disk.reserve_bytes);
        let allowed = ((DISK_TARGET_MAX * disk.total_bytes as f64) as u64).min(above_reserve);
        disk.total_bytes.saturating_sub(disk.free_bytes).checked_sub(allowed).filter(|excess| *excess > 0)
    }
}

/// The progress of moving all replicas off a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DrainStatus {
    /// The bytes that other nodes have yet to receive.
    pub bytes_left: u64,
    /// The time left at the average rate so far. `None` until there has been progress.
    pub seconds_left: Option<u64>,
}

/// A pending membership change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveStatus {
    /// The partition whose members change.
    pub partition: PartitionId,
    /// The partition's table or global index.
    pub table: TableId,
    /// The nodes that lose their replica.
    pub from: Vec<NodeId>,
    /// The nodes that get a replica.
    pub to: Vec<NodeId>,
    /// The bytes that the new replicas have received, up to `bytes_total`.
    pub bytes_done: u64,
    /// The partition's size times the number of new replicas. This estimates the size of the snapshots.
    pub bytes_total: u64,
}

/// A partition key that gets most of the requests of a hot partition, or has been split off into its own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HotKey {
    /// The key's table or global index.
    pub table: TableId,
    /// The partition that owns the key.
    pub partition: PartitionId,
    /// The key's hash.
    pub token: Token,
    /// The key's attribute values, if known. They are table data, so show them only to readers of the table's insights.
    pub key: Vec<KeyPart>,
    /// The load units per second on the partition's leader.
    pub load: u64,
}

/// A partition that is far above the split size, because no cut divides the partition key that has most of its items.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OversizedPartition {
    /// The partition's table or global index.
    pub table: TableId,
    /// The partition.
    pub partition: PartitionId,
    /// The size of its items and index entries.
    pub bytes: u64,
}

impl BalancerStatus {
    pub(crate) fn of(
        catalog: &Catalog,
        view: &ClusterView,
        settings: &Settings,
        received: &BTreeMap<ReplicaId, u64>,
    ) -> BalancerStatus {
        let mut status = BalancerStatus { presumed_lost: view.presumed_lost.clone(), ..BalancerStatus::default() };
        for id in catalog.joined_nodes().map(|node| node.id).filter(|id| AcceleratorView(catalog).is_storage_node(*id))
        {
            let resources = view.resources.get(&id).copied().unwrap_or_default();
            let node = NodeStatus { cpu_percent: resources.cpu_percent, disk: resources.disk, ..NodeStatus::default() };
            status.nodes.insert(id, node);
        }
        for partition in catalog.partitions() {
            let (stats, leader) = (view.partitions.get(&partition.id), view.leaders.get(&partition.id));
            let (bytes, load) = stats.map(|stats| (stats.bytes, stats.load)).unwrap_or_default();
            for member in &partition.members {
                let Some(node) = status.nodes.get_mut(&member.node) else { continue };
                let leads = leader == Some(&member.node);
                node.replicas += 1;
                node.leaders += u64::from(leads);
                node.bytes += bytes;
                node.load += if leads { load.of_leader() } else { load.of_replica() }.round() as u64;
            }
            let (table, id) = (partition.table, partition.id);
            if catalog.plan(id).is_some() {
                let planned = target(catalog, partition);
                let (removed, added) = (missing(&partition.members, planned), missing(planned, &partition.members));
                let done = added.iter().map(|member| received.get(&member.replica).map_or(0, |done| bytes.min(*done)));
                let (bytes_done, bytes_total) = (done.sum(), bytes * added.len() as u64);
                let [from, to] = [removed, added].map(|members| members.iter().map(|member| member.node).collect());
                status.moves.push(MoveStatus { partition: id, table, from, to, bytes_done, bytes_total });
            }
            let undivided = stats.filter(|stats| stats.size_cut.is_none());
            let item_bytes = undivided.map_or(0, |stats| stats.bytes.saturating_sub(stats.log.bytes));
            if item_bytes > settings.oversized_bytes() && !Resizes(catalog).is_retired(id) {
                status.oversized.push(OversizedPartition { table, partition: id, bytes: item_bytes });
            }
            let is_alone = partition.span.token_count() == 1 && partition.span.whole_tokens().is_some();
            let hot_since = stats.and_then(|stats| stats.hot_since);
            if let Some(dominant) = stats.and_then(|stats| stats.dominant_key.as_ref())
                && (is_alone || hot_since.is_some_and(|since| since + settings.split_after() <= view.now))
            {
                let (token, key, load) = (dominant.token, dominant.key.clone(), load.of_leader() as u64);
                status.hot_keys.push(HotKey { table, partition: id, token, key, load });
            }
        }
        status.hot_keys.sort_by_key(|key| Reverse(key.load));
        status.hot_keys.truncate(HOT_KEYS_MAX);
        status.oversized.sort_by_key(|partition| Reverse(partition.bytes));
        status.oversized.truncate(HOT_KEYS_MAX);
        status
    }
}

/// Returns the members that are not among `others`.
fn missing(members: &[Member], others: &[Member]) -> Vec<Member> {
    members.iter().filter(|member| others.iter().all(|other| other.replica != member.replica)).copied().collect()
}

/// For each leaving node, the time at which the balancer first saw it leave, and the bytes left then.
#[derive(Default)]
pub(crate) struct Drains(BTreeMap<NodeId, (Duration, u64)>);

impl Drains {
    /// Fills in the progress of each leaving node.
    pub fn estimate(&mut self, catalog: &Catalog, status: &mut BalancerStatus, now: Duration) {
        self.0.retain(|id, _| is_leaving(catalog, *id));
        for (id, node) in status.nodes.iter_mut().filter(|(id, _)| is_leaving(catalog, **id)) {
            let moves = status.moves.iter().filter(|step| step.from.contains(id));
            let copied: u64 = moves.map(|step| step.bytes_done / step.to.len().max(1) as u64).sum();
            let bytes_left = node.bytes.saturating_sub(copied);
            let (since, bytes_then) = *self.0.entry(*id).or_insert((now, bytes_left));
            let elapsed_ms = now.saturating_sub(since).as_millis();
            let left_ms =
                (elapsed_ms * u128::from(bytes_left)).checked_div(bytes_then.saturating_sub(bytes_left).into());
            let seconds_left = left_ms.and_then(|left_ms| u64::try_from(left_ms.div_ceil(1_000)).ok());
            node.drain = Some(DrainStatus { bytes_left, seconds_left });
        }
    }
}

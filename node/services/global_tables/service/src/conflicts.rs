//! Records write conflicts. If two regions write an item without having seen each other's write, the later write wins
//! and the other is lost. Clients are not notified, so this record is how an application developer finds out.

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use serde::{Deserialize, Serialize};
use stator_cluster::Node;
use stator_environment::{BoxFuture, Handler, Network, Register, Service};
use stator_format::first_version;
use stator_item::{Key, NodeId, TableId, Timestamp};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Limits on the conflicts that a node keeps in memory: their number, and the total bytes of their lost items.
const RETAINED_MAX: usize = 1_000;
const RETAINED_BYTES_MAX: usize = 8 << 20;
/// Timeout for fetching the conflicts of one node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// A write from another region that lost to a later, concurrent write in the local region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conflict {
    pub table: TableId,
    pub key: Key,
    /// The version (timestamp) of the write that lost the conflict. It includes the id of the region that made the
    /// write.
    pub lost: Timestamp,
    /// The version of the winning write, which was made in the local region.
    pub winner: Timestamp,
    /// The lost item, encoded by `stator_item::row`. `None` if the lost write was a delete, or if the query did not ask
    /// for items.
    pub lost_item: Option<Bytes>,
}

impl Conflict {
    /// Returns whether both conflicts describe the same lost write, which may have been delivered twice.
    pub fn is_same(&self, other: &Conflict) -> bool {
        (self.table, self.lost, &self.key) == (other.table, other.lost, &other.key)
    }

    fn bytes(&self) -> usize {
        self.lost_item.as_ref().map_or(0, Bytes::len)
    }
}

/// A query for the write conflicts of one table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConflictQuery {
    pub table: TableId,
    /// For each node listed here, only conflicts with a higher sequence number are returned.
    pub after: BTreeMap<NodeId, u64>,
    pub with_items: bool,
}

/// One node's response to a conflict query: conflicts with their sequence numbers.
#[derive(Serialize, Deserialize)]
struct NodeConflicts(Vec<(u64, Conflict)>);

first_version!(1, ConflictQuery => "conflict query", NodeConflicts => "conflict list");

/// The write conflicts collected from all nodes of a cluster.
#[derive(Default)]
pub struct ClusterConflicts {
    /// Each conflict with its sequence number and the node that recorded it, oldest first.
    pub conflicts: Vec<(u64, NodeId, Conflict)>,
    /// The nodes that did not respond.
    pub unresponsive: Vec<NodeId>,
}

/// Collects conflicts from all nodes, because other regions may send their writes to any node.
pub(crate) async fn gather(node: &Node, network: &dyn Network, query: &ConflictQuery) -> ClusterConflicts {
    let request = Bytes::from(stator_format::encode(query, 64));
    let nodes: Vec<NodeId> = node.catalog().joined_nodes().map(|node| node.id).collect();
    let calls = nodes.iter().map(|node| network.call(*node, Service::Conflicts, request.clone(), QUERY_TIMEOUT));
    let mut seen = ClusterConflicts::default();
    for (answer, node) in join_all(calls).await.into_iter().zip(nodes) {
        match answer.ok().and_then(|answer| stator_format::decode(&answer).ok()) {
            Some(NodeConflicts(all)) => seen.conflicts.extend(all.into_iter().map(|(number, one)| (number, node, one))),
            None => seen.unresponsive.push(node),
        }
    }
    seen.conflicts.sort_by_key(|(number, ..)| *number);
    seen
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct TableLabel {
    table: String,
}

#[derive(Default)]
struct RecentConflicts {
    /// Conflicts with their sequence numbers, oldest first.
    conflicts: VecDeque<(u64, Conflict)>,
    bytes: usize,
}

/// The most recent write conflicts that this node has seen, and a counter of all conflicts per table.
pub(crate) struct Conflicts {
    node: NodeId,
    latest: Mutex<RecentConflicts>,
    count: Family<TableLabel, Counter>,
}

impl Conflicts {
    pub(crate) fn new(node: NodeId, registry: &mut Registry) -> Conflicts {
        let registry = registry.sub_registry_with_prefix("stator_regions");
        let help = "Writes to global tables from other regions that lost to a later, concurrent write in this region";
        Conflicts { node, latest: Mutex::default(), count: registry.metric("conflicts", help) }
    }

    /// Records a conflict. A redelivered write is counted only once.
    pub(crate) fn record(&self, table: &str, conflict: Conflict, now_ms: u64) {
        let mut latest = self.latest.lock();
        if latest.conflicts.iter().rev().any(|(_, known)| known.is_same(&conflict)) {
            return;
        }
        self.count.get_or_create(&TableLabel { table: table.to_owned() }).inc();
        // Derive sequence numbers from the clock, so that they keep increasing across restarts and order the conflicts
        // of all nodes.
        let number = latest.conflicts.back().map_or(0, |(last, _)| last + 1).max(now_ms.saturating_mul(1_000));
        latest.bytes += conflict.bytes();
        latest.conflicts.push_back((number, conflict));
        while (latest.conflicts.len() > RETAINED_MAX || latest.bytes > RETAINED_BYTES_MAX)
            && let Some((_, oldest)) = latest.conflicts.pop_front()
        {
            latest.bytes -= oldest.bytes();
        }
    }

    fn answer(&self, query: &ConflictQuery) -> NodeConflicts {
        let (latest, after) = (self.latest.lock(), query.after.get(&self.node));
        let is_match = |(number, conflict): &&(u64, Conflict)| Some(number) > after && conflict.table == query.table;
        let mut matching: Vec<_> = latest.conflicts.iter().filter(is_match).cloned().collect();
        if !query.with_items {
            matching.iter_mut().for_each(|(_, conflict)| conflict.lost_item = None);
        }
        NodeConflicts(matching)
    }
}

impl Handler for Conflicts {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let query = stator_format::decode(&body).map_err(|error| error.to_string());
        Box::pin(std::future::ready(query.map(|query| stator_format::encode(&self.answer(&query), 64).into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_item::KeyPart;

    fn conflict(item: &str, wall_ms: u64) -> Conflict {
        let version = |node| Timestamp { wall_ms, counter: 0, node };
        let key = Key { hash: KeyPart::String(item.to_owned()), range: None };
        Conflict { table: TableId(1), key, lost: version(1), winner: version(2), lost_item: None }
    }

    #[test]
    fn recorded_write_conflicts_are_deduplicated_paginated_and_evicted_oldest_first() {
        let conflicts = Conflicts::new(NodeId(1), &mut Registry::default());
        for (item, wall_ms) in [("a", 1), ("b", 1), ("a", 1), ("a", 2)] {
            conflicts.record("table", conflict(item, wall_ms), 1);
        }
        let numbers = |table, after| {
            let query = ConflictQuery { table: TableId(table), after: [(NodeId(1), after)].into(), with_items: false };
            conflicts.answer(&query).0.into_iter().map(|(number, _)| number).collect::<Vec<_>>()
        };
        assert_eq!((numbers(1, 0), numbers(1, 1_001), numbers(2, 0)), (vec![1_000, 1_001, 1_002], vec![1_002], vec![]));
        for number in 0..RETAINED_MAX as u64 {
            conflicts.record("table", conflict("c", number), 1);
        }
        assert_eq!(numbers(1, 0).first(), Some(&1_003), "the oldest conflicts should be evicted at the count limit");
        for now_ms in 7..10 {
            let lost_item = Some(vec![0; RETAINED_BYTES_MAX / 2].into());
            conflicts.record("table", Conflict { lost_item, ..conflict("d", now_ms) }, now_ms);
        }
        assert_eq!(numbers(1, 0), [8_000, 9_000], "the oldest conflicts should be evicted at the byte limit");
    }
}

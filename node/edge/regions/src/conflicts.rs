//! Writes that were lost: two regions have written an item without knowing of each other's write, and the later one stays. Nobody else is
//! told, so this is where an application's author finds out.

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

/// Conflicts that a node remembers, and the bytes of their lost items.
const REMEMBERED_MAX: usize = 1_000;
const REMEMBERED_BYTES_MAX: usize = 8 << 20;
/// How long a node may take to tell them.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A write of another region that came too late.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conflict {
    pub table: TableId,
    pub key: Key,
    /// The version that is lost. Its last part is the region that wrote it.
    pub lost: Timestamp,
    /// The version that stands, written here.
    pub standing: Timestamp,
    /// As `stator_item::row` encodes items. `None`: a delete is lost, or items were not asked for.
    pub lost_item: Option<Bytes>,
}

impl Conflict {
    /// Whether both tell of the same lost write, which may have come twice.
    pub fn is_same(&self, other: &Conflict) -> bool {
        (self.table, self.lost, &self.key) == (other.table, other.lost, &other.key)
    }

    fn bytes(&self) -> usize {
        self.lost_item.as_ref().map_or(0, Bytes::len)
    }
}

/// Which conflicts are asked for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConflictQuery {
    pub table: TableId,
    /// Of each of these nodes only those with a higher number.
    pub after: BTreeMap<NodeId, u64>,
    pub with_items: bool,
}

/// What one node answers: conflicts with their numbers.
#[derive(Serialize, Deserialize)]
struct Numbered(Vec<(u64, Conflict)>);

first_version!(1, ConflictQuery => "question for conflicts", Numbered => "conflicts of a node");

/// What the nodes of a cluster have seen.
#[derive(Default)]
pub struct SeenConflicts {
    /// Each with its number and its node, the oldest first.
    pub conflicts: Vec<(u64, NodeId, Conflict)>,
    /// Nodes that do not answer.
    pub silent: Vec<NodeId>,
}

/// Asks all nodes, as other regions speak to any of them.
pub(crate) async fn gather(node: &Node, network: &dyn Network, query: &ConflictQuery) -> SeenConflicts {
    let question = Bytes::from(stator_format::encode(query, 64));
    let nodes: Vec<NodeId> = node.catalog().joined_nodes().map(|node| node.id).collect();
    let asked = nodes.iter().map(|node| network.call(*node, Service::Conflicts, question.clone(), ANSWER_MAX));
    let mut seen = SeenConflicts::default();
    for (answer, node) in join_all(asked).await.into_iter().zip(nodes) {
        match answer.ok().and_then(|answer| stator_format::decode(&answer).ok()) {
            Some(Numbered(all)) => seen.conflicts.extend(all.into_iter().map(|(number, one)| (number, node, one))),
            None => seen.silent.push(node),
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
struct Latest {
    /// With their numbers, the oldest first.
    conflicts: VecDeque<(u64, Conflict)>,
    bytes: usize,
}

/// The latest conflicts that this node has seen, and how many there were.
pub(crate) struct Conflicts {
    node: NodeId,
    latest: Mutex<Latest>,
    count: Family<TableLabel, Counter>,
}

impl Conflicts {
    pub(crate) fn new(node: NodeId, registry: &mut Registry) -> Conflicts {
        let registry = registry.sub_registry_with_prefix("stator_regions");
        let help = "Writes of other regions to global tables that were lost to later ones of this region, which did not know them";
        Conflicts { node, latest: Mutex::default(), count: registry.metric("conflicts", help) }
    }

    /// A write that comes again is lost once.
    pub(crate) fn note(&self, table: &str, conflict: Conflict, now_ms: u64) {
        let mut latest = self.latest.lock();
        if latest.conflicts.iter().rev().any(|(_, known)| known.is_same(&conflict)) {
            return;
        }
        self.count.get_or_create(&TableLabel { table: table.to_owned() }).inc();
        // Numbers follow the clock, so that they rise through a restart, and put the conflicts of all nodes in order.
        let number = latest.conflicts.back().map_or(0, |(last, _)| last + 1).max(now_ms.saturating_mul(1_000));
        latest.bytes += conflict.bytes();
        latest.conflicts.push_back((number, conflict));
        while (latest.conflicts.len() > REMEMBERED_MAX || latest.bytes > REMEMBERED_BYTES_MAX)
            && let Some((_, oldest)) = latest.conflicts.pop_front()
        {
            latest.bytes -= oldest.bytes();
        }
    }

    fn answer(&self, query: &ConflictQuery) -> Numbered {
        let (latest, after) = (self.latest.lock(), query.after.get(&self.node));
        let is_wanted = |(number, conflict): &&(u64, Conflict)| Some(number) > after && conflict.table == query.table;
        let mut wanted: Vec<_> = latest.conflicts.iter().filter(is_wanted).cloned().collect();
        if !query.with_items {
            wanted.iter_mut().for_each(|(_, conflict)| conflict.lost_item = None);
        }
        Numbered(wanted)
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
        Conflict { table: TableId(1), key, lost: version(1), standing: version(2), lost_item: None }
    }

    #[test]
    fn a_conflict_is_told_once_and_then_those_behind_it() {
        let conflicts = Conflicts::new(NodeId(1), &mut Registry::default());
        for (item, wall_ms) in [("a", 1), ("b", 1), ("a", 1), ("a", 2)] {
            conflicts.note("table", conflict(item, wall_ms), 1);
        }
        let numbers = |table, after| {
            let query = ConflictQuery { table: TableId(table), after: [(NodeId(1), after)].into(), with_items: false };
            conflicts.answer(&query).0.into_iter().map(|(number, _)| number).collect::<Vec<_>>()
        };
        assert_eq!((numbers(1, 0), numbers(1, 1_001), numbers(2, 0)), (vec![1_000, 1_001, 1_002], vec![1_002], vec![]));
        for number in 0..REMEMBERED_MAX as u64 {
            conflicts.note("table", conflict("c", number), 1);
        }
        assert_eq!(numbers(1, 0).first(), Some(&1_003), "the oldest are forgotten");
        for now_ms in 7..10 {
            let lost_item = Some(vec![0; REMEMBERED_BYTES_MAX / 2].into());
            conflicts.note("table", Conflict { lost_item, ..conflict("d", now_ms) }, now_ms);
        }
        assert_eq!(numbers(1, 0), [8_000, 9_000], "so are those whose items have no room");
    }
}

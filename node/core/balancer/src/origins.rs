//! The zones that a partition's requests come from. Between distant zones, its leader belongs in the busiest one.

use crate::round::{Group, Round};
use stator_item::NodeId;
use std::collections::BTreeMap;

/// Earlier requests weigh at most as much as those of the last measurement, or as this many if that had fewer.
const HISTORY_REQUESTS: f64 = 16.0;
/// A leader moves to a zone that sends this many times the requests of its own, and `MOVE_MARGIN` more.
const MOVE_RATIO: f64 = 2.0;
const MOVE_MARGIN: f64 = 4.0;
/// Other rules may put a leader in a zone unless another sends this many times its requests, and `KEEP_MARGIN` more.
/// Both are well below the values for a move, so that the rules do not undo each other.
const KEEP_RATIO: f64 = 1.5;
const KEEP_MARGIN: f64 = 1.0;

/// The number of recent requests from each node. It is empty between near zones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins(BTreeMap<NodeId, f64>);

impl Origins {
    /// Adds a measurement. Only newer requests displace older ones, so an idle partition stays with its last clients.
    pub fn add(&mut self, counts: Option<&BTreeMap<NodeId, u64>>) {
        let Some(counts) = counts else { return self.0.clear() };
        let (old, new) = (self.0.values().sum::<f64>(), counts.values().map(|count| *count as f64).sum::<f64>());
        let weight = (new.max(HISTORY_REQUESTS) / old).min(1.0);
        self.0.values_mut().for_each(|count| *count *= weight);
        self.0.retain(|_, count| *count >= 0.01);
        for (node, count) in counts {
            *self.0.entry(*node).or_default() += *count as f64;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the number of the group's requests that come from the zone of `node`.
pub(crate) fn requests_near(round: &Round<'_>, group: &Group<'_>, node: NodeId) -> f64 {
    let is_near = |origin: NodeId| round.nodes.contains(origin) && round.nodes[origin].zone == round.nodes[node].zone;
    group.stats.origins.0.iter().filter(|(origin, _)| is_near(**origin)).map(|(_, count)| count).sum()
}

/// Returns whether the group's requests call for moving its leader from `from` to `to`.
pub(crate) fn is_much_nearer(round: &Round<'_>, group: &Group<'_>, from: NodeId, to: NodeId) -> bool {
    requests_near(round, group, to) >= MOVE_RATIO * requests_near(round, group, from) + MOVE_MARGIN
}

/// Returns whether a leader on `node` would be about as near to the group's requests as on any healthy member.
pub(crate) fn is_near_enough(round: &Round<'_>, group: &Group<'_>, node: NodeId) -> bool {
    let limit = KEEP_RATIO * requests_near(round, group, node) + KEEP_MARGIN;
    group.nodes().all(|other| !round.nodes[other].is_healthy || requests_near(round, group, other) <= limit)
}

//! The parts of rules 2 and 3 that concern stream records: keep nodes below their stream quota, and replicas small
//! enough to move.

use crate::{
    Reason,
    replicas::{can_make_room, can_receive, exchange},
    round::{Group, Round},
};
use stator_item::NodeId;
use std::cmp::Reverse;

/// Stream records leave a node that has used more than this fraction of its quota.
const QUOTA_USED_MAX: f64 = 0.85;
/// No move fills a node's quota beyond this fraction, except for a repair.
const QUOTA_TARGET_MAX: f64 = 0.75;

/// The stream records of a node's replicas, and the node's quota for them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StreamSpace {
    pub used_bytes: u64,
    pub quota_bytes: Option<u64>,
}

impl StreamSpace {
    fn is_above(self, fraction: f64, added_bytes: u64) -> bool {
        self.quota_bytes.is_some_and(|quota| self.used_bytes as f64 + added_bytes as f64 > fraction * quota as f64)
    }

    pub fn has_room_for(self, group: &Group<'_>) -> bool {
        let bytes = group.stats.log.stream_bytes;
        bytes == 0 || !self.is_above(QUOTA_TARGET_MAX, bytes)
    }
}

/// Returns whether the partition should split because of its stream. The records stay in the retired partition, so a
/// split helps only while more are added.
pub(crate) fn is_outgrowing(round: &Round<'_>, group: &Group<'_>) -> bool {
    let log = group.stats.log;
    log.stream_growth > 0 && log.stream_bytes > round.settings.split_stream_bytes()
}

/// Moves the replicas with the most stream records off nodes that are near their quota.
pub(crate) fn relieve_quotas(round: &mut Round<'_>) {
    let is_full = |round: &Round<'_>, node: NodeId| round.nodes[node].streams.is_above(QUOTA_USED_MAX, 0);
    let full: Vec<NodeId> = round.nodes.healthy().filter(|id| is_full(round, *id)).collect();
    for from in full {
        let mut largest = round.nodes[from].groups.clone();
        largest.sort_by_key(|at| Reverse(round.groups[*at].stats.log.stream_bytes));
        for at in largest {
            let group = round.groups[at];
            if !is_full(round, from) || group.stats.log.stream_bytes == 0 {
                break;
            }
            let targets = round.nodes.healthy().filter(|to| can_receive(round, &group, from, *to));
            if can_make_room(round, &group, from)
                && let Some(to) = targets.min_by_key(|to| round.nodes[*to].streams.used_bytes)
            {
                exchange(round, at, (from, to), Reason::Disk);
            }
        }
    }
}

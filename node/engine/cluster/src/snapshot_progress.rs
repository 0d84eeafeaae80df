//! Reports the progress of snapshot transfers to the catalog leader, so that it rolls back only stalled membership
//! changes and not slow ones.

use crate::{
    catalog::{Answer, Message},
    host::Host,
    node::Node,
    peer_requests::ask_all,
};
use stator_item::{NodeId, ReplicaId};
use std::collections::{BTreeMap, BTreeSet};

/// Asks the nodes `senders` about the snapshots that they send for planned membership changes. Returns, for each
/// receiving replica, the bytes received in the current transfer. Unresponsive senders are omitted.
pub async fn snapshot_progress(node: &Node, senders: BTreeSet<NodeId>) -> BTreeMap<ReplicaId, u64> {
    let mut received = BTreeMap::new();
    for answer in ask_all(node, senders, &Message::SnapshotProgress).await.into_values() {
        if let Answer::SnapshotProgress(of_sender) = answer {
            received.extend(of_sender);
        }
    }
    received
}

pub(crate) fn answer(host: &Host) -> Answer {
    let catalog = host.client.copy.catalog();
    let groups = catalog.plans().filter_map(|(partition, _)| host.group(partition));
    // Report only the groups that this node leads, because a former leader still has the stats of its last transfer.
    let led = groups.filter(|group| group.leadership().borrow().leads);
    Answer::SnapshotProgress(led.flat_map(|group| group.snapshot_progress()).collect())
}

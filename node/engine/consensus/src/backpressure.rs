//! Holds followers back while the node's rows cannot take more writes. See "A slow disk" in `docs/design/disks.md`.

use crate::{
    adapter::{Entry, Payload, Proposal},
    replica::Replica,
};
use stator_environment::WRITES_STOPPED;
use stator_item::PartitionId;
use std::{sync::atomic::Ordering, time::Duration};

/// Interval at which a waiting follower checks whether it may continue.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until a follower may apply more entries. A leader does not wait, because its reads depend on what it has
/// applied. It admits no new commands instead.
pub(crate) async fn wait_to_apply(replica: &Replica) {
    while replica.read(|raft| raft.leads()) == Some(false) {
        match replica.state.write_delay() {
            WRITES_STOPPED => replica.node.environment.sleep(POLL_INTERVAL).await,
            delay => return replica.node.environment.sleep(delay).await,
        }
    }
}

/// Returns whether a follower must refuse `entries`, because the node has accepted too many that it cannot apply. Its
/// log would otherwise grow until the disk is full. Entries without data are accepted, because a new leader needs one.
pub(crate) fn refuses(replica: &Replica, entries: &[Entry]) -> bool {
    let accepted = &replica.node.unapplied_bytes;
    if replica.partition == PartitionId::CATALOG {
        return false;
    }
    if replica.state.write_delay().is_zero() {
        if accepted.load(Ordering::Relaxed) > 0 {
            accepted.store(0, Ordering::Relaxed);
        }
        return false;
    }
    let size = |entry: &Entry| if let Payload::Normal(Proposal(Some(data))) = &entry.payload { data.len() } else { 0 };
    let bytes: usize = entries.iter().map(size).sum();
    bytes > 0 && accepted.fetch_add(bytes, Ordering::Relaxed) > replica.node.settings.unapplied_bytes_max
}

//! Tracks which partitions wait for their predecessors before they send changes to a global index, so that the wait is
//! not reported as stalled work. If a predecessor stalls, its own leader reports that.

use parking_lot::Mutex;
use stator_item::{PartitionId, TableId};
use std::{collections::BTreeSet, sync::Arc};

/// The pairs of partition and index that are waiting on this node.
#[derive(Clone, Default)]
pub(crate) struct WaitingFeeds(Arc<Mutex<BTreeSet<(PartitionId, TableId)>>>);

/// Lists a partition as waiting until it is dropped.
pub(super) struct Waiting<'w> {
    all: &'w WaitingFeeds,
    feed: (PartitionId, TableId),
}

impl WaitingFeeds {
    pub fn contains(&self, partition: PartitionId, index: TableId) -> bool {
        self.0.lock().contains(&(partition, index))
    }

    pub(super) fn enter(&self, partition: PartitionId, index: TableId) -> Waiting<'_> {
        self.0.lock().insert((partition, index));
        Waiting { all: self, feed: (partition, index) }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.feed);
    }
}

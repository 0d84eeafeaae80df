//! The routing table, which maps the position of a key to the partition that owns it.

use crate::partition::PartitionDescription;
use rpds::RedBlackTreeMapSync;
use stator_item::{KeyPosition, PartitionId, TableId};
use std::sync::Arc;

/// The routing table: the partitions of all tables and global indexes, in key order.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Routing {
    by_position: RedBlackTreeMapSync<(TableId, KeyPosition), Arc<PartitionDescription>>,
}

impl Routing {
    /// Builds the routing table from the given partitions. Skips the catalog's own Raft group, because it stores no
    /// table data and has no key range.
    pub(crate) fn of<'a>(partitions: impl Iterator<Item = &'a Arc<PartitionDescription>>) -> Routing {
        let mut routing = Routing::default();
        partitions.for_each(|partition| routing.put(partition));
        routing
    }

    pub(crate) fn put(&mut self, partition: &Arc<PartitionDescription>) {
        if partition.id != PartitionId::CATALOG {
            self.by_position.insert_mut((partition.table, partition.span.first), partition.clone());
        }
    }

    pub(crate) fn remove(&mut self, partition: &PartitionDescription) {
        self.by_position.remove_mut(&(partition.table, partition.span.first));
    }

    /// Returns the partition that owns the position, or `None` if the table or index does not exist.
    pub fn partition(&self, table: TableId, position: KeyPosition) -> Option<&Arc<PartitionDescription>> {
        let (_, partition) = self.by_position.range((table, KeyPosition::MIN)..=(table, position)).next_back()?;
        partition.span.contains(position).then_some(partition)
    }

    /// Returns a table's partitions in key order.
    pub fn partitions(&self, table: TableId) -> impl DoubleEndedIterator<Item = &Arc<PartitionDescription>> {
        self.by_position.range((table, KeyPosition::MIN)..=(table, KeyPosition::MAX)).map(|(_, partition)| partition)
    }
}

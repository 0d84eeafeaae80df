//! The routing table, which maps a token (partition key hash) to the partition that owns it.

use crate::partition::PartitionDescription;
use rpds::RedBlackTreeMapSync;
use stator_item::{PartitionId, TableId, Token};
use std::sync::Arc;

/// The routing table: the partitions of all tables and global indexes, ordered by their hash ranges.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Routing {
    by_token: RedBlackTreeMapSync<(TableId, Token), Arc<PartitionDescription>>,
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
            self.by_token.insert_mut((partition.table, partition.tokens.first), partition.clone());
        }
    }

    pub(crate) fn remove(&mut self, partition: &PartitionDescription) {
        self.by_token.remove_mut(&(partition.table, partition.tokens.first));
    }

    /// Returns the partition that owns the partition key hash (token), or `None` if the table or index does not exist.
    pub fn partition(&self, table: TableId, token: Token) -> Option<&Arc<PartitionDescription>> {
        let (_, partition) = self.by_token.range((table, Token::MIN)..=(table, token)).next_back()?;
        partition.tokens.contains(token).then_some(partition)
    }

    /// Returns a table's partitions in the order of their hash ranges.
    pub fn partitions(&self, table: TableId) -> impl DoubleEndedIterator<Item = &Arc<PartitionDescription>> {
        self.by_token.range((table, Token::MIN)..=(table, Token::MAX)).map(|(_, partition)| partition)
    }
}

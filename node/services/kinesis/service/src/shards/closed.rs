//! Asks closed shards which of a sender's records they have.

use bytes::Bytes;
use parking_lot::Mutex;
use stator_cluster::Deadline;
use stator_messages::EntityId;
use stator_messaging::{Messages, MessagesError};
use std::collections::BTreeMap;

/// The capacity of the cache. An entry takes about 150 bytes.
pub(crate) const ENTRIES_MAX: usize = 50_000;

/// A cache of the last sequence number that each closed shard has from each sender. These numbers never change.
#[derive(Default)]
pub struct ClosedShards(pub(crate) Mutex<BTreeMap<(EntityId, Bytes), Option<u64>>>);

impl ClosedShards {
    pub(crate) async fn last_sequence(
        &self,
        messages: &Messages,
        shard: EntityId,
        sender: &Bytes,
        by: Deadline,
    ) -> Result<Option<u64>, MessagesError> {
        let key = (shard, sender.clone());
        if let Some(last) = self.0.lock().get(&key) {
            return Ok(*last);
        }
        let (last, _) = messages.last_sequence(shard, sender.clone(), by).await?;
        let mut cached = self.0.lock();
        if cached.len() >= ENTRIES_MAX {
            // Evict one entry, because clearing the cache would make every sender ask all its shards again.
            cached.pop_first();
        }
        cached.insert(key, last);
        Ok(last)
    }
}

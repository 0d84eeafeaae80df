//! Decides whether a cache entry may be served, and serves the encoded replies that are kept with an item.

use super::Accelerator;
use crate::{
    cache::{CacheEntry, CachedValue},
    metrics::Kind,
};
use bytes::Bytes;
use stator_catalog::ConsistencyLevel;
use stator_cluster::ReplyKey;
use stator_commands::{Reply, items::Get};
use stator_item::{IndexNumber, TableId, key};
use stator_mutants::Mutant;
use stator_replica::WaitPolicy;
use std::sync::Arc;

/// Larger items get no encoded replies, because a request must reserve memory before it encodes them.
const ITEM_BYTES_MAX: usize = 16 << 10;

impl Accelerator {
    /// Returns the entry under `key`, if there is one and it may be served now at this consistency level.
    pub(super) fn valid_entry(&self, key: &[u8], level: ConsistencyLevel) -> Option<Arc<CacheEntry>> {
        let entry = self.cache.get(key)?;
        // An entry cached at another consistency level may be staler than the current level allows.
        let is_same_level =
            entry.watch.wait_policy == wait_policy(level) || stator_mutants::is(Mutant::IgnoreCacheConsistencyLevel);
        (is_same_level && entry.watch.is_leased(self.node.environment().clock.elapsed())).then_some(entry)
    }

    /// Returns the encoded reply for a cached item. The first hit encodes and keeps it, so that items that are read
    /// only once take no extra memory.
    pub(super) fn encoded_reply(
        &self,
        (table, get, level): (TableId, &Get, ConsistencyLevel),
        reply_key: ReplyKey<'_>,
        encode: &dyn Fn(Reply) -> Option<Vec<u8>>,
    ) -> Option<Bytes> {
        let row_key = key::row_key(table, IndexNumber::ITEMS, &get.key);
        let entry = self.valid_entry(&row_key, level)?;
        let CachedValue::Item(item) = &entry.value else { return None };
        let reply = match item.replies.get(reply_key) {
            Some(reply) => reply,
            None if item.item_bytes() > ITEM_BYTES_MAX => return None,
            None => {
                let reply = encode(Reply::Get(item.to_reply().project(get.projection.as_ref()).ok()?))?;
                self.cache.add_reply(&row_key, &entry, reply_key, &reply);
                reply.into()
            }
        };
        self.metrics.hit(Kind::Item);
        Some(reply)
    }
}

/// Returns which replies the partition leader must hold back until this cache has confirmed their invalidations, or
/// `None` if the cache needs no invalidations.
pub(super) fn wait_policy(level: ConsistencyLevel) -> Option<WaitPolicy> {
    match level {
        ConsistencyLevel::Dax => None,
        ConsistencyLevel::Bounded => Some(WaitPolicy::Never),
        ConsistencyLevel::Fresh => Some(WaitPolicy::Writes),
        ConsistencyLevel::Strong => Some(WaitPolicy::WritesAndReads),
    }
}

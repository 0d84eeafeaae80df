//! Decides whether a cache entry may be served, and serves the encoded replies that are kept with items and pages.

use super::{Accelerator, page_key};
use crate::{
    cache::{CacheEntry, CachedValue},
    metrics::Kind,
};
use bytes::Bytes;
use stator_catalog::ConsistencyLevel;
use stator_cluster::ReplyKey;
use stator_commands::{Command, Reply, codec};
use stator_item::{IndexNumber, KeyPosition, TableId, key};
use stator_mutants::Mutant;
use stator_replica::WaitPolicy;
use std::sync::Arc;

/// Larger items get no encoded replies, because a request must reserve memory before it encodes them.
const ITEM_BYTES_MAX: usize = 16 << 10;
/// The same limit for the items of a page.
const PAGE_BYTES_MAX: usize = 256 << 10;

impl Accelerator {
    /// Returns the entry under `key`, if there is one and it may be served now at this consistency level.
    pub(super) fn valid_entry(&self, key: &[u8], level: ConsistencyLevel) -> Option<Arc<CacheEntry>> {
        let entry = self.cache.get_leased(key, || self.node.environment().clock.elapsed())?;
        // An entry cached at another consistency level may be staler than the current level allows.
        let is_same_level =
            entry.watch.wait_policy == wait_policy(level) || stator_mutants::is(Mutant::IgnoreCacheConsistencyLevel);
        is_same_level.then_some(entry)
    }

    /// Returns the encoded reply for a cached item or page. The first hit encodes and keeps it, so that data that is
    /// read only once takes no extra memory.
    pub(super) fn encoded_reply(
        &self,
        (table, position, command): (TableId, KeyPosition, &Command),
        level: ConsistencyLevel,
        reply_key: ReplyKey<'_>,
        encode: &dyn Fn(Reply) -> Option<Vec<u8>>,
    ) -> Option<Bytes> {
        let (key, kind) = match command {
            Command::Get(get) => (key::row_key(table, IndexNumber::ITEMS, &get.key), Kind::Item),
            page => page_key(self.node.catalog().routing().partition(table, position)?, position, page),
        };
        let entry = self.valid_entry(&key, level)?;
        let reply = match (&entry.value, command) {
            (CachedValue::Item(item), Command::Get(get)) => match item.replies.get(reply_key) {
                Some(reply) => reply,
                None if item.item_bytes() > ITEM_BYTES_MAX => return None,
                None => {
                    let reply = encode(Reply::Get(item.to_reply().project(get.projection.as_ref()).ok()?))?;
                    self.cache.add_reply(&key, &entry, reply_key, &reply);
                    reply.into()
                }
            },
            (CachedValue::Pages(pages), Command::Page(_)) => {
                let cached = pages.get(&codec::encode_command(command))?;
                match cached.replies.get(reply_key) {
                    Some(reply) => reply,
                    None if cached.page.items.iter().map(Bytes::len).sum::<usize>() > PAGE_BYTES_MAX => return None,
                    None => {
                        let reply = encode(Reply::Page(cached.page.clone()))?;
                        self.cache.add_page_reply(&key, (&entry, cached), reply_key, &reply);
                        reply.into()
                    }
                }
            }
            _ => return None,
        };
        self.metrics.hit(kind);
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

//! A size-bounded in-memory cache of items and pages.

mod replies;

use crate::watch::{WRITE_SLOTS, Watch, slot};
use bytes::Bytes;
use moka::sync::Cache as Library;
use parking_lot::{Mutex, MutexGuard};
use replies::Replies;
use stator_cluster::ReplyKey;
use stator_commands::items::{GetReply, PageReply, Position};
use stator_item::{KeyPart, PartitionId};
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};

/// Size in bytes of a cache entry without its key and value. Includes one invalidation subscription (`Watch`), because
/// an entry may be the only owner of its subscription.
const ENTRY_BYTES: usize = 336 + size_of::<Watch>() + 2 * size_of::<usize>();
/// To reduce allocator padding, a cached item may be split into two allocations. This is done only if the allocator's
/// size classes around the item's size are at least this many bytes apart.
const STEP_BYTES_MIN: usize = 64;
/// Maximum number of Query or Scan result pages under one cache key. Adding a page beyond the limit discards the
/// others.
const PAGES_MAX: usize = 64;

/// A cached value and the cache watch (invalidation subscription) that keeps it valid. The cache key is the storage key
/// for an item, the storage key's prefix up to the partition key hash for Query pages, and [`partition_key`] for Scan
/// pages. These kinds of keys differ in length, so they cannot collide.
pub(crate) struct CacheEntry {
    /// Determines whether the value may still be served.
    pub watch: Arc<Watch>,
    pub value: CachedValue,
}

pub(crate) enum CachedValue {
    Item(CachedItem),
    Pages(Pages),
}

/// A complete encoded item, or no bytes if the item does not exist. The bytes are split into two allocations to reduce
/// waste: the allocator has only four size classes per power of two, so a 1,060-byte item would take 1,280 bytes.
#[derive(Clone)]
pub(crate) struct CachedItem {
    /// The first part of the item. If the item is split, this length is exactly one of the allocator's size classes.
    head: Box<[u8]>,
    tail: Box<[u8]>,
    read_bytes: u64,
    pub replies: Replies,
}

impl CachedItem {
    fn from_reply(got: &GetReply) -> CachedItem {
        let item = got.item.as_deref().unwrap_or_default();
        let step = item.len().next_power_of_two() / 8;
        let beyond = if step < STEP_BYTES_MIN { 0 } else { item.len() % step };
        let (head, tail) = item.split_at(item.len() - beyond);
        CachedItem { head: head.into(), tail: tail.into(), read_bytes: got.read_bytes, replies: Replies::default() }
    }

    /// Returns the size of the encoded item in bytes.
    pub fn item_bytes(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    pub fn to_reply(&self) -> GetReply {
        let item = (!self.head.is_empty()).then(|| [&*self.head, &*self.tail].concat().into());
        GetReply { item, read_bytes: self.read_bytes }
    }
}

/// The cached pages under one key. This is a `Vec` because most keys have one page, whereas a `BTreeMap` node allocates
/// space for eleven.
#[derive(Default)]
pub(crate) struct Pages(Vec<CachedPage>);

#[derive(Clone)]
pub(crate) struct CachedPage {
    /// The encoded command that requested the page.
    command: Vec<u8>,
    pub page: PageReply,
    pub replies: Replies,
}

impl Pages {
    pub fn get(&self, command: &[u8]) -> Option<&CachedPage> {
        self.0.iter().find(|cached| cached.command == command)
    }

    /// Returns a copy of the list with `page` added, replacing any earlier page for the same command.
    fn with(&self, page: CachedPage) -> Pages {
        let mut pages = Vec::with_capacity(self.0.len() + 1);
        pages.extend(self.0.iter().filter(|cached| cached.command != page.command).cloned());
        pages.push(page);
        Pages(pages)
    }
}

impl CachedPage {
    fn bytes(&self) -> usize {
        size_of::<CachedPage>() + self.command.capacity() + bytes_of(&self.page) + self.replies.bytes()
    }
}

impl CachedValue {
    fn bytes(&self) -> usize {
        match self {
            CachedValue::Item(item) => item.item_bytes() + item.replies.bytes(),
            CachedValue::Pages(pages) => pages.0.iter().map(CachedPage::bytes).sum(),
        }
    }
}

fn bytes_of(page: &PageReply) -> usize {
    let items: usize = page.items.iter().map(|item| item.len() + size_of::<Bytes>()).sum();
    let stopped: usize = page.stopped.iter().flat_map(key_parts).map(|part| part.size() + size_of::<KeyPart>()).sum();
    items + stopped + page.fetched_bytes.capacity() * size_of::<u64>()
}

fn key_parts(position: &Position) -> impl Iterator<Item = &KeyPart> {
    let Position { key, index_range, index_key } = position;
    std::iter::once(&key.hash).chain(&key.range).chain(index_range).chain(index_key)
}

/// Copies the binary keys of a pagination position, so that the position shares no buffer with the message or storage
/// block that it came from.
fn detached(mut position: Position) -> Position {
    let Position { key, index_range, index_key } = &mut position;
    for part in std::iter::once(&mut key.hash).chain(&mut key.range).chain(index_range).chain(index_key) {
        if let KeyPart::Binary(bytes) = part {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
    position
}

/// A cache with a size limit in bytes. The least used entries are evicted first.
pub(crate) struct Cache {
    entries: Library<Vec<u8>, Arc<CacheEntry>>,
    /// Serializes the changes of an entry, so that [`Cache::replace`] cannot bring back a removed entry. Keys with the
    /// same [`slot`] share a lock. Reads take no lock.
    locks: [Mutex<()>; WRITE_SLOTS],
}

impl Cache {
    pub fn new(bytes_max: u64) -> Cache {
        let weigh = |key: &Vec<u8>, entry: &Arc<CacheEntry>| {
            u32::try_from(ENTRY_BYTES + key.len() + entry.value.bytes()).unwrap_or(u32::MAX)
        };
        let entries = Library::builder().max_capacity(bytes_max).weigher(weigh).build();
        Cache { entries, locks: std::array::from_fn(|_| Mutex::new(())) }
    }

    fn lock(&self, key: &[u8]) -> MutexGuard<'_, ()> {
        self.locks[slot(key)].lock()
    }

    fn get(&self, key: &[u8]) -> Option<Arc<CacheEntry>> {
        self.entries.get(key)
    }

    /// Returns the entry under `key` if its watch has a lease. `now` reads the monotonic clock.
    pub fn get_leased(&self, key: &[u8], now: impl FnOnce() -> Duration) -> Option<Arc<CacheEntry>> {
        let first = self.get(key).filter(|entry| entry.watch.is_leased(now()))?;
        // A lease covers only what is read after its check: the update that renewed it may have evicted `first`.
        self.get(key).filter(|entry| Arc::ptr_eq(&entry.watch, &first.watch))
    }

    pub fn put_item(&self, key: &[u8], watch: &Arc<Watch>, got: &GetReply) {
        let _lock = self.lock(key);
        self.entries.insert(
            key.into(),
            Arc::new(CacheEntry { watch: watch.clone(), value: CachedValue::Item(CachedItem::from_reply(got)) }),
        );
    }

    /// Keeps a reply that was encoded from the item in `entry`. Does nothing if that entry has been removed or replaced
    /// in the meantime, or has no room for the reply.
    pub fn add_reply(&self, key: &[u8], entry: &Arc<CacheEntry>, reply_key: ReplyKey<'_>, reply: &[u8]) {
        let CachedValue::Item(item) = &entry.value else { return };
        let Some(replies) = item.replies.with(reply_key, reply) else { return };
        self.replace(key, entry, CachedValue::Item(CachedItem { replies, ..item.clone() }));
    }

    /// Like [`add_reply`](Cache::add_reply), for a reply that was encoded from `page`, one of the pages in `entry`.
    pub fn add_page_reply(
        &self,
        key: &[u8],
        (entry, page): (&Arc<CacheEntry>, &CachedPage),
        reply_key: ReplyKey<'_>,
        reply: &[u8],
    ) {
        let CachedValue::Pages(pages) = &entry.value else { return };
        let Some(replies) = page.replies.with(reply_key, reply) else { return };
        self.replace(key, entry, CachedValue::Pages(pages.with(CachedPage { replies, ..page.clone() })));
    }

    /// Changes the value of `entry`, unless that entry has been removed or replaced.
    fn replace(&self, key: &[u8], entry: &Arc<CacheEntry>, value: CachedValue) {
        let _lock = self.lock(key);
        // Insert a new entry instead of changing the old one, because an entry is weighed only when it is inserted.
        if self.get(key).is_some_and(|current| Arc::ptr_eq(&current, entry)) {
            self.entries.insert(key.into(), Arc::new(CacheEntry { watch: entry.watch.clone(), value }));
        }
    }

    /// Adds a page to the pages cached under `key`. Calls for the same partition must not run concurrently.
    pub fn put_page(&self, key: &[u8], watch: &Arc<Watch>, mut command: Vec<u8>, page: PageReply) {
        command.shrink_to_fit();
        let others = self.entries.get(key).filter(|entry| Arc::ptr_eq(&entry.watch, watch));
        let none = Pages::default();
        let others = match others.as_deref() {
            Some(CacheEntry { value: CachedValue::Pages(pages), .. }) if pages.0.len() < PAGES_MAX => pages,
            _ => &none,
        };
        // Copy the items, because the items of a page that was read on this node point into much larger buffers.
        let items = page.items.iter().map(|part| Bytes::copy_from_slice(part)).collect();
        let page = PageReply { items, stopped: page.stopped.map(detached), ..page };
        let pages = others.with(CachedPage { command, page, replies: Replies::default() });
        let _lock = self.lock(key);
        self.entries
            .insert(key.into(), Arc::new(CacheEntry { watch: watch.clone(), value: CachedValue::Pages(pages) }));
    }

    pub fn remove(&self, key: &[u8]) {
        let is_missing =
            |entry: Arc<CacheEntry>| matches!(&entry.value, CachedValue::Item(item) if item.head.is_empty());
        if stator_mutants::is(Mutant::KeepNegativeEntry) && self.get(key).is_some_and(is_missing) {
            return;
        }
        let _lock = self.lock(key);
        // Look the key up before removing it, because a lookup is cheaper and most written items are not cached.
        if self.entries.contains_key(key) {
            self.entries.invalidate(key);
        }
    }

    /// Returns the approximate number of entries and their total size in bytes.
    pub fn size(&self) -> (u64, u64) {
        (self.entries.entry_count(), self.entries.weighted_size())
    }
}

/// Returns the cache key for the Scan pages of a partition.
pub(crate) fn partition_key(partition: PartitionId) -> [u8; 8] {
    partition.0.to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_cluster::ReplyFormat;

    fn item(length: usize) -> GetReply {
        GetReply { item: Some((0..length).map(|at| at as u8).collect()), read_bytes: 1 }
    }

    #[test]
    fn cached_items_of_all_sizes_round_trip() {
        for got in (1..3_000).map(item).chain([GetReply { item: None, read_bytes: 0 }]) {
            assert_eq!(CachedItem::from_reply(&got).to_reply(), got);
        }
        assert_eq!(CachedItem::from_reply(&item(1_060)).head.len(), 1_024);
    }

    #[test]
    fn cache_stays_within_its_byte_limit() {
        let (cache, watch) = (Cache::new(100_000), Arc::new(Watch::new(None, Duration::ZERO)));
        for number in 0..1_000_u64 {
            cache.put_item(&number.to_be_bytes(), &watch, &item(1_000));
        }
        cache.entries.run_pending_tasks();
        let (entries, bytes) = cache.size();
        assert!(entries > 10 && bytes <= 100_000, "{entries} entries with {bytes} bytes");
        cache.put_item(b"large", &watch, &item(200_000));
        cache.entries.run_pending_tasks();
        assert!(cache.get(b"large").is_none() && cache.size().1 <= 100_000);
    }

    const REPLY_KEY: ReplyKey<'static> = ReplyKey { format: ReplyFormat::Json, request: b"request" };

    fn kept_reply(cache: &Cache) -> Option<Bytes> {
        match &cache.get(b"key")?.value {
            CachedValue::Item(item) => item.replies.get(REPLY_KEY),
            CachedValue::Pages(_) => None,
        }
    }

    /// Caches an item under the key "key", and returns its entry.
    fn put(cache: &Cache) -> Arc<CacheEntry> {
        cache.put_item(b"key", &Arc::new(Watch::new(None, Duration::ZERO)), &item(100));
        cache.get(b"key").expect("the item should be cached")
    }

    #[test]
    fn entry_is_not_served_under_a_lease_that_was_renewed_after_its_eviction() {
        for is_evicted in [false, true] {
            let cache = Cache::new(1 << 20);
            let entry = put(&cache);
            let update_during_the_read = || {
                cache.remove(if is_evicted { b"key" } else { b"any" });
                entry.watch.extend_lease(Duration::from_secs(1));
                Duration::ZERO
            };
            assert_eq!(cache.get_leased(b"key", update_during_the_read).is_none(), is_evicted);
        }
    }

    #[test]
    fn encoded_reply_counts_towards_the_cache_size_and_is_dropped_with_its_item() {
        let cache = Cache::new(1 << 20);
        let size = || {
            cache.entries.run_pending_tasks();
            cache.size().1
        };
        let (entry, before) = (put(&cache), size());
        cache.add_reply(b"key", &entry, REPLY_KEY, &[7; 1_000]);
        assert_eq!(kept_reply(&cache), Some(Bytes::from(vec![7; 1_000])));
        assert!(size() >= before + 1_000);
        let replaced = put(&cache);
        assert_eq!((kept_reply(&cache), size()), (None, before));
        cache.add_reply(b"key", &replaced, REPLY_KEY, b"reply");
        cache.remove(b"key");
        assert_eq!((kept_reply(&cache), size()), (None, 0));
    }

    #[test]
    fn reply_is_not_kept_if_its_item_was_removed_or_replaced_while_it_was_encoded() {
        let cache = Cache::new(1 << 20);
        let old = put(&cache);
        cache.remove(b"key");
        cache.add_reply(b"key", &old, REPLY_KEY, b"stale");
        assert!(cache.get(b"key").is_none());
        put(&cache);
        cache.add_reply(b"key", &old, REPLY_KEY, b"stale");
        assert_eq!(kept_reply(&cache), None);
    }

    #[test]
    fn reply_of_a_page_counts_towards_the_cache_size_and_is_not_kept_if_the_page_was_removed() {
        let (cache, watch) = (Cache::new(1 << 20), Arc::new(Watch::new(None, Duration::ZERO)));
        let page_of = |entry: &CacheEntry, command: u8| match &entry.value {
            CachedValue::Pages(pages) => pages.get(&[command]).expect("the page should be cached").clone(),
            CachedValue::Item(_) => panic!("expected pages"),
        };
        for command in [0, 1] {
            cache.put_page(b"key", &watch, vec![command], PageReply::default());
        }
        let before = cache.get(b"key").expect("the pages should be cached");
        cache.add_page_reply(b"key", (&before, &page_of(&before, 0)), REPLY_KEY, &[7; 1_000]);
        let after = cache.get(b"key").expect("the pages should still be cached");
        assert_eq!(page_of(&after, 0).replies.get(REPLY_KEY), Some(Bytes::from(vec![7; 1_000])));
        assert_eq!(page_of(&after, 1).replies.get(REPLY_KEY), None);
        assert!(after.value.bytes() >= before.value.bytes() + 1_000);
        cache.remove(b"key");
        cache.add_page_reply(b"key", (&after, &page_of(&after, 1)), REPLY_KEY, b"stale");
        assert!(cache.get(b"key").is_none());
    }

    #[test]
    fn memory_estimate_of_an_empty_cached_page_includes_its_last_key_and_other_metadata() {
        let key = stator_item::Key { hash: KeyPart::String("k".repeat(2_000)), range: None };
        let stopped = Some(Position { key, index_range: None, index_key: Vec::new() });
        let page = PageReply { stopped, fetched_bytes: vec![1; 1_000], ..PageReply::default() };
        assert!(bytes_of(&page) >= 2_000 + 8_000);
    }

    #[test]
    fn query_pages_with_the_same_cache_key_share_one_entry_and_are_removed_together() {
        let cache = Cache::new(1 << 20);
        let watch = Arc::new(Watch::new(None, Duration::ZERO));
        let pages = |cache: &Cache| match cache.get(b"key").as_deref() {
            Some(CacheEntry { value: CachedValue::Pages(pages), .. }) => pages.0.len(),
            _ => 0,
        };
        for number in [0, 1, 2, 1] {
            cache.put_page(b"key", &watch, vec![number], PageReply::default());
        }
        assert_eq!(pages(&cache), 3);
        cache.put_page(b"key", &Arc::new(Watch::new(None, Duration::ZERO)), vec![9], PageReply::default());
        assert_eq!(pages(&cache), 1, "pages cached under a previous watch must be discarded");
        cache.remove(b"key");
        assert_eq!(pages(&cache), 0);
    }
}

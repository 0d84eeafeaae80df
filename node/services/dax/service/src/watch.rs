//! A read cache's state for one partition: the lease that lets the cache serve reads, and the partition's recent
//! writes.

use parking_lot::Mutex;
use stator_commands::EntryNumber;
use stator_item::key::TOKEN_PREFIX_BYTES;
use stator_mutants::Mutant;
use stator_replica::{CACHE_LEASE_DURATION, WaitPolicy};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Number of slots in the hash table of recent writes. The table stores no keys, so its size does not depend on the
/// workload.
pub(crate) const WRITE_SLOTS: usize = 256;
/// Memory in bytes of an active invalidation subscription, including its hash table of recent writes and its entry in
/// the map of subscriptions.
pub(crate) const WATCH_BYTES: usize = WRITE_SLOTS * size_of::<EntryNumber>() + 512;

/// A subscription to the invalidations of one partition from one leader. Cache entries belong to the watch under which
/// they were read, and become invalid when it ends.
pub(crate) struct Watch {
    /// Which replies the partition leader holds back until this cache confirms their invalidations. `None` if the
    /// cached entries only expire by TTL and get no invalidations.
    pub wait_policy: Option<WaitPolicy>,
    /// The end of the cache lease, in microseconds on the monotonic clock.
    leased_until_us: AtomicU64,
    /// When an item was last served or cached, in seconds on the monotonic clock.
    used_s: AtomicU64,
    recent_writes: Mutex<RecentWrites>,
}

/// Recent writes, so that the result of a read that raced with one is not cached.
#[derive(Default)]
struct RecentWrites {
    /// The Raft log entry after which the leader sends an invalidation for every write, or `None` if the subscription
    /// is not active.
    from: Option<EntryNumber>,
    last: EntryNumber,
    /// A hash table of recent writes. An item's key and its partition key each hash to a [`slot`], which holds the last
    /// Raft log entry that wrote such an item. A collision only prevents a read from being cached. Empty before the
    /// first write and after the invalidation subscription has ended.
    slots: Vec<EntryNumber>,
}

/// The set of items whose writes invalidate a cache entry.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InvalidationScope<'k> {
    /// The item with this row key.
    Item(&'k [u8]),
    /// All items with one partition key hash (token), identified by this common prefix of their storage keys.
    Token(&'k [u8]),
    Partition,
}

impl RecentWrites {
    /// Returns an upper bound on the last Raft log entry that wrote an item in `scope`, or `None` if the invalidation
    /// subscription is not active.
    fn last_write(&self, scope: InvalidationScope<'_>) -> Option<EntryNumber> {
        let last = match scope {
            InvalidationScope::Item(key) | InvalidationScope::Token(key) => {
                self.slots.get(slot(key)).copied().unwrap_or_default()
            }
            InvalidationScope::Partition => self.last,
        };
        self.from.map(|from| last.max(from))
    }

    fn record(&mut self, row_key: &[u8], entry: EntryNumber) {
        if self.from.is_none() {
            return;
        }
        self.slots.resize(WRITE_SLOTS, EntryNumber::default());
        for key in [row_key, token_prefix(row_key)] {
            let last = &mut self.slots[slot(key)];
            *last = entry.max(*last);
        }
    }
}

/// Returns the slot in the hash table of recent writes for an item's storage key or for a prefix of such keys, using
/// FNV-1a.
pub(crate) fn slot(key: &[u8]) -> usize {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = key.iter().fold(0x811c_9dc5, step);
    (hash ^ (hash >> 16)) as usize % WRITE_SLOTS
}

impl Watch {
    pub fn new(wait_policy: Option<WaitPolicy>, now: Duration) -> Watch {
        Watch {
            wait_policy,
            leased_until_us: AtomicU64::new(0),
            used_s: AtomicU64::new(now.as_secs()),
            recent_writes: Mutex::default(),
        }
    }

    /// Creates a `Watch` that receives no invalidations. Items cached with it may be served until the given time,
    /// regardless of writes.
    pub fn expiring_at(until: Duration) -> Watch {
        let watch = Watch::new(None, until);
        watch.start(EntryNumber(0));
        watch.extend_lease(until);
        watch
    }

    /// Activates the invalidation subscription. The leader reports the writes of all Raft log entries after `from`.
    pub fn start(&self, from: EntryNumber) {
        *self.recent_writes.lock() = RecentWrites { from: Some(from), last: from, ..RecentWrites::default() };
    }

    pub fn extend_lease(&self, until: Duration) {
        self.leased_until_us.fetch_max(until.as_micros() as u64, Ordering::AcqRel);
    }

    /// Ends the invalidation subscription, which invalidates all cache entries that depend on it.
    pub fn end(&self) {
        self.leased_until_us.store(0, Ordering::Release);
        // Free the hash table of recent writes now, because cache entries keep this `Watch` alive until they are
        // evicted.
        *self.recent_writes.lock() = RecentWrites::default();
    }

    /// Returns whether the leader's lease still lets this cache serve reads at `now`. If so, also records that the
    /// subscription is in use.
    pub fn is_leased(&self, now: Duration) -> bool {
        let is_leased = self.leased_until_us.load(Ordering::Acquire) > now.as_micros() as u64;
        // Update the last-used time at most once per second, to avoid contention between threads.
        if is_leased && self.used_s.load(Ordering::Relaxed) != now.as_secs() {
            self.used_s.store(now.as_secs(), Ordering::Relaxed);
        }
        is_leased
    }

    /// Returns the time since the latest cache lease started, or `None` if there was no lease or the invalidation
    /// subscription has ended.
    pub fn age(&self, now: Duration) -> Option<Duration> {
        let leased_until = Duration::from_micros(self.leased_until_us.load(Ordering::Acquire));
        leased_until.checked_sub(CACHE_LEASE_DURATION).map(|from| now.saturating_sub(from))
    }

    pub fn unused_for(&self, now: Duration) -> Duration {
        Duration::from_secs(now.as_secs().saturating_sub(self.used_s.load(Ordering::Relaxed)))
    }

    /// Records that the Raft log entry `entry` wrote these items, and calls `evict` to evict each. Older versions
    /// cannot be cached afterwards.
    pub fn invalidate(&self, row_keys: Vec<Vec<u8>>, entry: EntryNumber, evict: impl Fn(&[u8])) {
        let mut recent_writes = self.recent_writes.lock();
        recent_writes.last = recent_writes.last.max(entry);
        for row_key in row_keys {
            evict(&row_key);
            recent_writes.record(&row_key, entry);
        }
    }

    /// Calls `store` to cache a result that was read at `read_at`, unless it may be stale. Returns whether it was
    /// cached.
    pub fn store(
        &self,
        scope: InvalidationScope<'_>,
        read_at: EntryNumber,
        now: Duration,
        store: impl FnOnce(),
    ) -> bool {
        // Hold the lock while storing, so that a concurrent invalidation runs afterwards and evicts the entry.
        let recent_writes = self.recent_writes.lock();
        let is_newest = recent_writes.last_write(scope).is_some_and(|last| read_at >= last);
        let may_cache = is_newest && self.is_leased(now) || stator_mutants::is(Mutant::CacheStaleLoad);
        if may_cache {
            store();
        }
        may_cache
    }
}

/// Returns the prefix that an item's storage key shares with the keys of all items that have the same partition key
/// hash (token).
pub(crate) fn token_prefix(row_key: &[u8]) -> &[u8] {
    row_key.get(..TOKEN_PREFIX_BYTES).unwrap_or(row_key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    const NOW: Duration = Duration::from_secs(10);
    const KEY: &[u8] = b"table---ixtoken---a";

    fn watched(from: u64) -> Watch {
        let watch = Watch::new(Some(WaitPolicy::Writes), NOW);
        watch.start(EntryNumber(from));
        watch.extend_lease(NOW + Duration::from_millis(300));
        watch
    }

    fn is_cacheable(watch: &Watch, scope: InvalidationScope<'_>, read_at: u64) -> bool {
        watch.store(scope, EntryNumber(read_at), NOW, || ())
    }

    #[test]
    fn read_result_is_not_cached_if_a_later_write_has_already_invalidated_it() {
        let watch = watched(5);
        assert!(
            !is_cacheable(&watch, InvalidationScope::Item(KEY), 4)
                && is_cacheable(&watch, InvalidationScope::Item(KEY), 5)
        );
        let evicted = RefCell::new(Vec::new());
        watch.invalidate(vec![KEY.to_vec()], EntryNumber(7), |row_key| evicted.borrow_mut().push(row_key.to_vec()));
        assert_eq!(evicted.into_inner(), [KEY.to_vec()]);
        for (scope, read_at, is_cached) in [
            (InvalidationScope::Item(KEY), 6, false),
            (InvalidationScope::Item(KEY), 7, true),
            (InvalidationScope::Item(b"table---ixtoken---b"), 6, true),
            (InvalidationScope::Token(token_prefix(KEY)), 6, false),
            (InvalidationScope::Token(b"table---ixtoken2--"), 6, true),
            (InvalidationScope::Partition, 6, false),
            (InvalidationScope::Partition, 7, true),
        ] {
            assert_eq!(is_cacheable(&watch, scope, read_at), is_cached, "{scope:?} at {read_at}");
        }
    }

    #[test]
    fn tracking_recent_writes_uses_constant_memory_that_is_freed_on_unsubscribing() {
        let watch = watched(0);
        let key = |entry: u64| format!("{entry:2000}").into_bytes();
        let bytes = || watch.recent_writes.lock().slots.capacity() * size_of::<EntryNumber>();
        for entry in 1..=2_000 {
            watch.invalidate(vec![key(entry)], EntryNumber(entry), |_| ());
        }
        assert!(bytes() < WATCH_BYTES);
        assert!(
            (1..=2_000).all(|entry| !is_cacheable(&watch, InvalidationScope::Item(&key(entry)), entry - 1)),
            "every write must prevent caching of older reads"
        );
        assert!(is_cacheable(&watch, InvalidationScope::Item(b"another"), 2_000));
        watch.end();
        watch.invalidate(vec![key(1)], EntryNumber(2_001), |_| ());
        assert_eq!(bytes(), 0);
    }

    #[test]
    fn cache_is_not_used_without_a_lease() {
        let watch = watched(0);
        assert!(watch.is_leased(NOW) && !watch.is_leased(NOW + Duration::from_millis(300)));
        assert_eq!(watch.age(NOW + Duration::from_millis(300)), Some(CACHE_LEASE_DURATION));
        watch.end();
        assert_eq!(watch.age(NOW), None);
        assert!(!watch.is_leased(NOW) && !is_cacheable(&watch, InvalidationScope::Item(KEY), 9));
        watch.extend_lease(NOW + Duration::from_secs(1));
        assert!(
            !is_cacheable(&watch, InvalidationScope::Item(KEY), 9),
            "an ended watch gets no invalidations, so it must not cache"
        );
    }
}

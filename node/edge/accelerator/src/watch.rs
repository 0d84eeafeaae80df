//! What a node knows of one partition whose items it keeps: until when it may use them, and what was written lately.

use parking_lot::Mutex;
use stator_item::key::TOKEN_PREFIX_BYTES;
use stator_mutants::Mutant;
use stator_partition::EntryNumber;
use stator_replica::{Holds, LENT_FOR};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The size of the hash table of recent writes. It has no keys, so its memory does not depend on the workload.
const WRITE_SLOTS: usize = 256;
/// The memory of a watch that has not ended: its hash table, itself, and its entry in the map of watches.
pub(crate) const WATCH_BYTES: usize = WRITE_SLOTS * size_of::<EntryNumber>() + 512;

/// One partition, for as long as one leader tells of it. What is read in that time belongs to it, and is of no use afterwards.
pub(crate) struct Watch {
    /// What the leader waits for; `None`: it tells nothing, as items may be used whatever is written.
    pub holds: Option<Holds>,
    /// Until when items may be used, in microseconds of the elapsed clock.
    lent_until_us: AtomicU64,
    /// When an item was last used or kept, in seconds of the elapsed clock.
    used_s: AtomicU64,
    written: Mutex<Written>,
}

/// Recent writes, so that the result of a read that raced with one is not cached.
#[derive(Default)]
struct Written {
    /// `None`: the leader does not tell of the partition yet.
    from: Option<EntryNumber>,
    last: EntryNumber,
    /// The last entry that wrote a row key or token of each [`slot`]. A collision only keeps a read from being cached.
    /// Empty before the first write and after the end of the watch.
    slots: Vec<EntryNumber>,
}

/// Which writes make something outdated.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Covers<'k> {
    /// Those of the item with this row key.
    Item(&'k [u8]),
    /// Those of items whose row keys begin like this.
    Token(&'k [u8]),
    Partition,
}

impl Written {
    /// An entry that is not before the last one that wrote any of `covers`. `None`: writes are not reported.
    fn last_of(&self, covers: Covers<'_>) -> Option<EntryNumber> {
        let last = match covers {
            Covers::Item(key) | Covers::Token(key) => self.slots.get(slot(key)).copied().unwrap_or_default(),
            Covers::Partition => self.last,
        };
        self.from.map(|from| last.max(from))
    }

    fn note(&mut self, row_key: &[u8], entry: EntryNumber) {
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

/// The index of a row key or token prefix in the hash table of writes, by FNV-1a.
fn slot(key: &[u8]) -> usize {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = key.iter().fold(0x811c_9dc5, step);
    (hash ^ (hash >> 16)) as usize % WRITE_SLOTS
}

impl Watch {
    pub fn new(holds: Option<Holds>, now: Duration) -> Watch {
        Watch {
            holds,
            lent_until_us: AtomicU64::new(0),
            used_s: AtomicU64::new(now.as_secs()),
            written: Mutex::default(),
        }
    }

    /// For items that may be used until then, whatever is written.
    pub fn timed(until: Duration) -> Watch {
        let watch = Watch::new(None, until);
        watch.begin(EntryNumber(0));
        watch.lend(until);
        watch
    }

    /// The leader tells of all entries after this one.
    pub fn begin(&self, from: EntryNumber) {
        *self.written.lock() = Written { from: Some(from), last: from, ..Written::default() };
    }

    pub fn lend(&self, until: Duration) {
        self.lent_until_us.fetch_max(until.as_micros() as u64, Ordering::AcqRel);
    }

    /// Nothing that was kept under this watch is used any more.
    pub fn end(&self) {
        self.lent_until_us.store(0, Ordering::Release);
        // Frees the hash table, because cached entries hold on to the watch until they are evicted.
        *self.written.lock() = Written::default();
    }

    /// Whether items may be used now. Notes that they are.
    pub fn is_lent(&self, now: Duration) -> bool {
        let is_lent = self.lent_until_us.load(Ordering::Acquire) > now.as_micros() as u64;
        // Not every time, as other threads would wait for that.
        if is_lent && self.used_s.load(Ordering::Relaxed) != now.as_secs() {
            self.used_s.store(now.as_secs(), Ordering::Relaxed);
        }
        is_lent
    }

    /// How long ago the time began that was lent last; `None`: none was, or the watch has ended.
    pub fn age(&self, now: Duration) -> Option<Duration> {
        let lent_until = Duration::from_micros(self.lent_until_us.load(Ordering::Acquire));
        lent_until.checked_sub(LENT_FOR).map(|from| now.saturating_sub(from))
    }

    pub fn unused_for(&self, now: Duration) -> Duration {
        Duration::from_secs(now.as_secs().saturating_sub(self.used_s.load(Ordering::Relaxed)))
    }

    /// These items were written. `forget` removes what is kept of them; nothing older comes after it.
    pub fn note(&self, row_keys: Vec<Vec<u8>>, entry: EntryNumber, forget: impl Fn(&[u8])) {
        let mut written = self.written.lock();
        written.last = written.last.max(entry);
        for row_key in row_keys {
            forget(&row_key);
            written.note(&row_key, entry);
        }
    }

    /// Has `keep` store what was read at that entry, unless it may be outdated. `false`: it may be.
    pub fn keep(&self, covers: Covers<'_>, read_at: EntryNumber, now: Duration, keep: impl FnOnce()) -> bool {
        // The lock is held: a write that is told meanwhile removes what is stored here.
        let written = self.written.lock();
        let is_newest = written.last_of(covers).is_some_and(|last| read_at >= last);
        let may_keep = is_newest && self.is_lent(now) || stator_mutants::is(Mutant::StoreOutdated);
        if may_keep {
            keep();
        }
        may_keep
    }
}

/// What all row keys of an item's token begin with.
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
        let watch = Watch::new(Some(Holds::Writes), NOW);
        watch.begin(EntryNumber(from));
        watch.lend(NOW + Duration::from_millis(300));
        watch
    }

    fn keeps(watch: &Watch, covers: Covers<'_>, read_at: u64) -> bool {
        watch.keep(covers, EntryNumber(read_at), NOW, || ())
    }

    #[test]
    fn what_was_read_before_a_write_is_not_kept() {
        let watch = watched(5);
        assert!(!keeps(&watch, Covers::Item(KEY), 4) && keeps(&watch, Covers::Item(KEY), 5));
        let forgotten = RefCell::new(Vec::new());
        watch.note(vec![KEY.to_vec()], EntryNumber(7), |row_key| forgotten.borrow_mut().push(row_key.to_vec()));
        assert_eq!(forgotten.into_inner(), [KEY.to_vec()]);
        for (covers, read_at, is_kept) in [
            (Covers::Item(KEY), 6, false),
            (Covers::Item(KEY), 7, true),
            (Covers::Item(b"table---ixtoken---b"), 6, true),
            (Covers::Token(token_prefix(KEY)), 6, false),
            (Covers::Token(b"table---ixtoken2--"), 6, true),
            (Covers::Partition, 6, false),
            (Covers::Partition, 7, true),
        ] {
            assert_eq!(keeps(&watch, covers, read_at), is_kept, "{covers:?} at {read_at}");
        }
    }

    #[test]
    fn writes_with_long_keys_take_constant_memory_and_none_after_the_end() {
        let watch = watched(0);
        let key = |entry: u64| format!("{entry:2000}").into_bytes();
        let bytes = || watch.written.lock().slots.capacity() * size_of::<EntryNumber>();
        for entry in 1..=2_000 {
            watch.note(vec![key(entry)], EntryNumber(entry), |_| ());
        }
        assert!(bytes() < WATCH_BYTES);
        assert!((1..=2_000).all(|entry| !keeps(&watch, Covers::Item(&key(entry)), entry - 1)), "no write is lost");
        assert!(keeps(&watch, Covers::Item(b"another"), 2_000));
        watch.end();
        watch.note(vec![key(1)], EntryNumber(2_001), |_| ());
        assert_eq!(bytes(), 0);
    }

    #[test]
    fn nothing_is_used_without_a_lease() {
        let watch = watched(0);
        assert!(watch.is_lent(NOW) && !watch.is_lent(NOW + Duration::from_millis(300)));
        assert_eq!(watch.age(NOW + Duration::from_millis(300)), Some(LENT_FOR));
        watch.end();
        assert_eq!(watch.age(NOW), None);
        assert!(!watch.is_lent(NOW) && !keeps(&watch, Covers::Item(KEY), 9));
        watch.lend(NOW + Duration::from_secs(1));
        assert!(!keeps(&watch, Covers::Item(KEY), 9), "its leader tells nothing");
    }
}

//! Caches on other nodes that hold items of a partition: its leader tells each which items are written, when the write is evaluated, and
//! replies wait until all of them know.
//!
//! A cache may answer reads for as long as it is lent a part of the leader's lease. Guarantees: whoever was told that a write had its effect
//! finds the item's former value in no cache. A cache that is silent delays replies only until what it was lent has ended.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_environment::Environment;
use stator_item::PartitionId;
use stator_mutants::Mutant;
use stator_partition::{Effects, EntryNumber, effects::StateChange};
use std::{
    collections::VecDeque,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// Bytes of news that a cache has not confirmed. Beyond that it is not told of the partition any more.
const UNCONFIRMED_BYTES_MAX: usize = 4 << 20;
/// What one of the news takes beside its keys.
const NEWS_BYTES: usize = 64;

/// Says that items of a partition are written in the entry of that number.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct News {
    pub partition: PartitionId,
    pub entry: EntryNumber,
    pub row_keys: Vec<Vec<u8>>,
}

impl News {
    fn bytes(&self) -> usize {
        NEWS_BYTES + self.row_keys.iter().map(|row_key| NEWS_BYTES + row_key.len()).sum::<usize>()
    }
}

/// Which replies of a partition wait until a cache knows of all writes before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Holds {
    Nothing,
    Writes,
    /// Strong reads, too: nobody reads what a cache does not know of.
    Everything,
}

/// A cache on some node, which all partitions that are led here tell the same way: in order, until it confirms.
pub struct Watcher {
    unconfirmed: Mutex<Unconfirmed>,
    /// The number of the last news that the cache may be sent.
    told: watch::Sender<u64>,
    confirmed: watch::Sender<u64>,
}

#[derive(Default)]
struct Unconfirmed {
    news: VecDeque<(u64, News)>,
    bytes: usize,
    last: u64,
}

impl Default for Watcher {
    fn default() -> Watcher {
        let (told, confirmed) = (watch::Sender::new(0), watch::Sender::new(0));
        Watcher { unconfirmed: Mutex::default(), told, confirmed }
    }
}

impl Watcher {
    /// The cache has taken in all news up to that number.
    pub fn confirm(&self, number: u64) {
        let mut unconfirmed = self.unconfirmed.lock();
        while let Some((_, news)) = unconfirmed.news.pop_front_if(|(told, _)| *told <= number) {
            unconfirmed.bytes -= news.bytes();
        }
        drop(unconfirmed);
        self.confirmed.send_if_modified(|confirmed| {
            let is_later = number > *confirmed;
            *confirmed = number.max(*confirmed);
            is_later
        });
    }

    /// Waits until there are unconfirmed news.
    pub async fn has_news(&self) {
        let confirmed = *self.confirmed.borrow();
        // The sender is here, so it is not gone.
        let _ = self.told.subscribe().wait_for(|told| *told > confirmed).await;
    }

    /// All news that are not confirmed, and the number of the last one.
    pub fn news(&self) -> (Vec<News>, u64) {
        let unconfirmed = self.unconfirmed.lock();
        (unconfirmed.news.iter().map(|(_, news)| news.clone()).collect(), unconfirmed.last)
    }

    /// `None`: it has too many already.
    fn push(&self, news: News) -> Option<u64> {
        let mut unconfirmed = self.unconfirmed.lock();
        let bytes = news.bytes();
        if unconfirmed.bytes + bytes > UNCONFIRMED_BYTES_MAX {
            return None;
        }
        unconfirmed.last += 1;
        unconfirmed.bytes += bytes;
        let number = unconfirmed.last;
        unconfirmed.news.push_back((number, news));
        Some(number)
    }

    fn announce(&self) {
        let last = self.unconfirmed.lock().last;
        self.told.send_if_modified(|told| std::mem::replace(told, last) != last);
    }

    fn has_confirmed(&self, number: u64) -> bool {
        *self.confirmed.borrow() >= number || stator_mutants::is(Mutant::AcknowledgeUnconfirmed)
    }
}

/// One cache that a partition tells.
struct Watched {
    watcher: Arc<Watcher>,
    holds: Holds,
    /// The number of the last news about this partition; `None`: its lease is not renewed, because it has missed
    /// news or the table is being deleted.
    last: Option<u64>,
    /// Until when it may answer reads, on the elapsed clock.
    lent_until: Duration,
}

/// The caches that hold items of one partition, while it is led here.
#[derive(Default)]
pub(crate) struct Watchers {
    is_watched: AtomicBool,
    /// Until when caches may answer reads that watched before the replica was opened, on the elapsed clock.
    inherited_until: OnceLock<Duration>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The term in which commands are evaluated; `None`: none are now.
    term: Option<u64>,
    /// The term that the caches below know.
    watched_term: u64,
    /// The last entry with effects.
    last_entry: EntryNumber,
    watched: Vec<Watched>,
}

impl Watchers {
    /// Caches of which nothing is known any more may answer reads for so long. They cannot be told, so replies wait until that is over.
    pub fn inherit(&self, environment: &Environment, lent: Duration) {
        if !lent.is_zero() {
            self.inherited_until.get_or_init(|| environment.clock.elapsed() + lent);
        }
    }

    /// A new evaluation begins. Caches that watched another term are told no more: what they were lent ended with its lease.
    pub fn begin(&self, term: u64, last_entry: EntryNumber) {
        let mut state = self.state.lock();
        state.last_entry = last_entry;
        state.term = Some(term);
        if std::mem::replace(&mut state.watched_term, term) != term {
            state.watched.clear();
            self.is_watched.store(false, Ordering::Release);
        }
    }

    /// The evaluation ended.
    pub fn end(&self) {
        self.state.lock().term = None;
    }

    /// Has the partition tell a cache from now on. Returns the entry at or after which an item must have been read to be kept; `None`: the
    /// partition is not led here.
    pub fn add(&self, watcher: &Arc<Watcher>, holds: Holds) -> Option<EntryNumber> {
        let mut state = self.state.lock();
        state.term?;
        state.watched.retain(|watched| !Arc::ptr_eq(&watched.watcher, watcher));
        state.watched.push(Watched { watcher: watcher.clone(), holds, last: Some(0), lent_until: Duration::ZERO });
        self.is_watched.store(true, Ordering::Release);
        Some(state.last_entry)
    }

    /// The cache answers no more reads of this partition.
    pub fn remove(&self, watcher: &Arc<Watcher>) {
        let mut state = self.state.lock();
        state.watched.retain(|watched| !Arc::ptr_eq(&watched.watcher, watcher));
        self.is_watched.store(!state.watched.is_empty(), Ordering::Release);
    }

    /// Notes that the cache may answer reads until then. `false`: it is not told of this partition in that term.
    pub fn lend(&self, watcher: &Arc<Watcher>, term: u64, until: Duration) -> bool {
        let mut state = self.state.lock();
        if state.watched_term != term {
            return false;
        }
        let of = |watched: &&mut Watched| Arc::ptr_eq(&watched.watcher, watcher) && watched.last.is_some();
        state.watched.iter_mut().find(of).map(|watched| watched.lent_until = until).is_some()
    }

    /// Tells the caches what a command has written. Called in the order of entries, before the effects can be in any entry.
    pub fn tell(&self, partition: PartitionId, entry: EntryNumber, effects: &Effects) {
        let mut state = self.state.lock();
        state.last_entry = entry;
        if state.watched.is_empty() {
            return;
        }
        if matches!(effects.state, Some(StateChange::Close)) {
            // The table's name can be reused after the reply, which therefore waits for the leases of the caches.
            state.watched.iter_mut().for_each(|watched| watched.last = None);
            return;
        }
        let row_keys: Vec<Vec<u8>> = effects.written_items().map(|row_key| row_key.to_vec()).collect();
        if row_keys.is_empty() {
            return;
        }
        for watched in state.watched.iter_mut().filter(|watched| watched.last.is_some()) {
            watched.last = watched.watcher.push(News { partition, entry, row_keys: row_keys.clone() });
            if watched.last.is_none() {
                tracing::info!(%partition, "a cache does not keep up with the writes, and is not told of them any more");
            }
        }
    }

    /// Has the caches hear what they were told.
    pub fn announce(&self) {
        if self.is_watched.load(Ordering::Acquire) {
            self.state.lock().watched.iter().for_each(|watched| watched.watcher.announce());
        }
    }

    /// Waits until all caches with at least these promises know what they were told so far, or what they were lent has ended.
    pub async fn settled(&self, environment: &Environment, holds: Holds) {
        if let Some(left) = self.inherited_until.get().and_then(|until| until.checked_sub(environment.clock.elapsed()))
        {
            environment.sleep(left).await;
        }
        if !self.is_watched.load(Ordering::Acquire) {
            return;
        }
        let told: Vec<(Arc<Watcher>, Option<u64>, Duration)> = {
            let state = self.state.lock();
            let held = state.watched.iter().filter(|watched| watched.holds >= holds);
            held.map(|watched| (watched.watcher.clone(), watched.last, watched.lent_until)).collect()
        };
        for (watcher, last, lent_until) in told {
            // Without news to confirm, wait only for the present lease: a later one belongs to a new, empty watch.
            let until_max = if last.is_some() { Duration::MAX } else { lent_until };
            // Nobody confirms what could not be told.
            let last = last.unwrap_or(u64::MAX);
            while !watcher.has_confirmed(last) {
                let left = self.lent_to(&watcher).min(until_max).saturating_sub(environment.clock.elapsed());
                if left.is_zero() {
                    break;
                }
                let mut confirmed = watcher.confirmed.subscribe();
                environment.timeout(left, confirmed.wait_for(|confirmed| *confirmed >= last)).await;
            }
        }
    }

    fn lent_to(&self, watcher: &Arc<Watcher>) -> Duration {
        let state = self.state.lock();
        let mut watched = state.watched.iter().filter(|watched| Arc::ptr_eq(&watched.watcher, watcher));
        watched.next().map_or(Duration::ZERO, |watched| watched.lent_until)
    }
}

#[cfg(test)]
mod tests;

//! Tracks the caches that hold items of a partition. When the leader evaluates a write, it sends each cache an
//! invalidation, and delays replies until the caches have confirmed it.
//!
//! A cache may serve reads while it holds a cache lease, which lies within the leader's own lease. Guarantees: once a
//! write is acknowledged, no cache serves the item's old value, except caches with `WaitPolicy::Never`. An unresponsive
//! cache delays replies only until its lease expires.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_commands::EntryNumber;
use stator_environment::Environment;
use stator_item::PartitionId;
use stator_mutants::Mutant;
use stator_partition::{Effects, effects::StateChange};
use std::{
    collections::VecDeque,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// Maximum bytes of unconfirmed invalidations per cache. A cache that exceeds this loses its subscription to the
/// partition.
const UNCONFIRMED_BYTES_MAX: usize = 4 << 20;
/// Estimated memory overhead in bytes of an invalidation, and of each of its keys.
const OVERHEAD_BYTES: usize = 64;

/// Notifies a cache that a log entry writes these items of a partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Invalidation {
    pub partition: PartitionId,
    pub entry: EntryNumber,
    pub row_keys: Vec<Vec<u8>>,
}

impl Invalidation {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.row_keys.iter().map(|row_key| OVERHEAD_BYTES + row_key.len()).sum::<usize>()
    }
}

/// Selects which replies a partition delays until a cache has confirmed all earlier invalidations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum WaitPolicy {
    Never,
    Writes,
    /// Replies to writes and to strong reads wait, so that no client reads a value before the cache has dropped the old
    /// one.
    WritesAndReads,
}

/// The queue of invalidations for one cache, shared by all partitions that this node leads. Invalidations are resent in
/// order until the cache confirms them.
pub struct Watcher {
    unconfirmed: Mutex<Unconfirmed>,
    /// The sequence number of the last invalidation that is ready to be sent to the cache.
    announced: watch::Sender<u64>,
    confirmed: watch::Sender<u64>,
}

#[derive(Default)]
struct Unconfirmed {
    invalidations: VecDeque<(u64, Invalidation)>,
    bytes: usize,
    last: u64,
}

impl Default for Watcher {
    fn default() -> Watcher {
        let (announced, confirmed) = (watch::Sender::new(0), watch::Sender::new(0));
        Watcher { unconfirmed: Mutex::default(), announced, confirmed }
    }
}

impl Watcher {
    /// Records that the cache has applied all invalidations up to the sequence number `number`.
    pub fn confirm(&self, number: u64) {
        let mut unconfirmed = self.unconfirmed.lock();
        while let Some((_, invalidation)) =
            unconfirmed.invalidations.pop_front_if(|(announced, _)| *announced <= number)
        {
            unconfirmed.bytes -= invalidation.bytes();
        }
        drop(unconfirmed);
        self.confirmed.send_if_modified(|confirmed| {
            let is_later = number > *confirmed;
            *confirmed = number.max(*confirmed);
            is_later
        });
    }

    /// Waits until there are unconfirmed invalidations.
    pub async fn wait_for_invalidations(&self) {
        let confirmed = *self.confirmed.borrow();
        // This cannot fail, because `self` owns the sender.
        let _ = self.announced.subscribe().wait_for(|announced| *announced > confirmed).await;
    }

    /// Returns all unconfirmed invalidations, and the sequence number of the last one.
    pub fn invalidations(&self) -> (Vec<Invalidation>, u64) {
        let unconfirmed = self.unconfirmed.lock();
        (unconfirmed.invalidations.iter().map(|(_, invalidation)| invalidation.clone()).collect(), unconfirmed.last)
    }

    /// Queues an invalidation and returns its sequence number, or `None` if the queue is full.
    fn push(&self, invalidation: Invalidation) -> Option<u64> {
        let mut unconfirmed = self.unconfirmed.lock();
        let bytes = invalidation.bytes();
        if unconfirmed.bytes + bytes > UNCONFIRMED_BYTES_MAX {
            return None;
        }
        unconfirmed.last += 1;
        unconfirmed.bytes += bytes;
        let number = unconfirmed.last;
        unconfirmed.invalidations.push_back((number, invalidation));
        Some(number)
    }

    fn announce(&self) {
        let last = self.unconfirmed.lock().last;
        self.announced.send_if_modified(|announced| std::mem::replace(announced, last) != last);
    }

    fn has_confirmed(&self, number: u64) -> bool {
        *self.confirmed.borrow() >= number || stator_mutants::is(Mutant::AcknowledgeBeforeInvalidation)
    }
}

/// One cache's subscription to a partition's invalidations.
struct Subscription {
    watcher: Arc<Watcher>,
    wait_policy: WaitPolicy,
    /// The sequence number of this partition's last invalidation. `None` if the cache lease must not be renewed,
    /// because the cache may have missed an invalidation or the table is being deleted.
    last: Option<u64>,
    /// The end of the cache lease, on the monotonic clock.
    leased_until: Duration,
}

/// The caches that watch one partition while this node leads it.
#[derive(Default)]
pub(crate) struct Watchers {
    is_watched: AtomicBool,
    /// The end of any cache leases granted before the replica was opened, on the monotonic clock.
    inherited_until: OnceLock<Duration>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The Raft term in which this replica is evaluating commands as the leader, or `None` if it is not.
    term: Option<u64>,
    /// The term in which the caches in `watched` subscribed.
    watched_term: u64,
    /// The number of the partition's last log entry that contains writes.
    last_entry: EntryNumber,
    watched: Vec<Subscription>,
}

impl Watchers {
    /// Records that cache leases from before a restart may last for another `remaining`. Those caches cannot be sent
    /// invalidations, so replies wait until then.
    pub fn inherit(&self, environment: &Environment, remaining: Duration) {
        if !remaining.is_zero() {
            self.inherited_until.get_or_init(|| environment.clock.elapsed() + remaining);
        }
    }

    /// Records that the leader starts evaluating commands. Ends the cache subscriptions of earlier Raft terms. Replies
    /// still wait for their leases, because a sole voter is elected without a no-vote period.
    pub fn start(&self, term: u64, last_entry: EntryNumber, now: Duration) {
        let mut state = self.state.lock();
        state.last_entry = last_entry;
        state.term = Some(term);
        if std::mem::replace(&mut state.watched_term, term) != term {
            state.watched.retain(|watched| watched.leased_until > now);
            state.watched.iter_mut().for_each(|watched| watched.last = None);
            self.is_watched.store(!state.watched.is_empty(), Ordering::Release);
        }
    }

    /// Records that the leader has stopped evaluating commands. No cache can subscribe until evaluation starts again.
    pub fn end(&self) {
        self.state.lock().term = None;
    }

    /// Subscribes a cache to the partition's invalidations. Returns the log entry number from which read results may be
    /// cached, or `None` if this node does not lead the partition.
    pub fn add(&self, watcher: &Arc<Watcher>, wait_policy: WaitPolicy) -> Option<EntryNumber> {
        let mut state = self.state.lock();
        state.term?;
        state.watched.retain(|watched| !Arc::ptr_eq(&watched.watcher, watcher));
        state.watched.push(Subscription {
            watcher: watcher.clone(),
            wait_policy,
            last: Some(0),
            leased_until: Duration::ZERO,
        });
        self.is_watched.store(true, Ordering::Release);
        Some(state.last_entry)
    }

    /// Unsubscribes a cache that no longer serves reads of this partition.
    pub fn remove(&self, watcher: &Arc<Watcher>) {
        let mut state = self.state.lock();
        state.watched.retain(|watched| !Arc::ptr_eq(&watched.watcher, watcher));
        self.is_watched.store(!state.watched.is_empty(), Ordering::Release);
    }

    /// Records a cache lease that lasts until `until`. Returns `false` if the cache has no valid subscription in
    /// `term`.
    pub fn grant_lease(&self, watcher: &Arc<Watcher>, term: u64, until: Duration) -> bool {
        let mut state = self.state.lock();
        if state.watched_term != term {
            return false;
        }
        let of = |watched: &&mut Subscription| Arc::ptr_eq(&watched.watcher, watcher) && watched.last.is_some();
        state.watched.iter_mut().find(of).map(|watched| watched.leased_until = until).is_some()
    }

    /// Queues cache invalidations for the items that a command writes. Must be called in log order, before the writes
    /// are added to a log entry.
    pub fn invalidate(&self, partition: PartitionId, entry: EntryNumber, effects: &Effects) {
        let mut state = self.state.lock();
        state.last_entry = entry;
        if state.watched.is_empty() {
            return;
        }
        if matches!(effects.state, Some(StateChange::Close)) || effects.starts_following() {
            // A deleted table's name can be reused as soon as this command is answered, and a shared table acknowledges
            // writes before this partition has them. So the reply must wait for all cache leases to expire.
            state.watched.iter_mut().for_each(|watched| watched.last = None);
            return;
        }
        let row_keys: Vec<Vec<u8>> = effects.written_items().map(|row_key| row_key.to_vec()).collect();
        if row_keys.is_empty() {
            return;
        }
        for watched in state.watched.iter_mut().filter(|watched| watched.last.is_some()) {
            watched.last = watched.watcher.push(Invalidation { partition, entry, row_keys: row_keys.clone() });
            if watched.last.is_none() {
                tracing::info!(
                    %partition,
                    "a read cache cannot keep up with a partition's writes; closing the stream that sends it \
                     invalidations"
                );
            }
        }
    }

    /// Wakes the caches' pending polls, so that the queued invalidations are sent.
    pub fn announce(&self) {
        if self.is_watched.load(Ordering::Acquire) {
            self.state.lock().watched.iter().for_each(|watched| watched.watcher.announce());
        }
    }

    /// Waits until every cache whose wait policy is at least `wait_policy` has confirmed the invalidations queued so
    /// far, or its lease has expired.
    pub async fn wait_for_caches(&self, environment: &Environment, wait_policy: WaitPolicy) {
        if let Some(left) = self.inherited_until.get().and_then(|until| until.checked_sub(environment.clock.elapsed()))
        {
            environment.sleep(left).await;
        }
        if !self.is_watched.load(Ordering::Acquire) {
            return;
        }
        let pending: Vec<(Arc<Watcher>, Option<u64>, Duration)> = {
            let state = self.state.lock();
            let held = state.watched.iter().filter(|watched| watched.wait_policy >= wait_policy);
            held.map(|watched| (watched.watcher.clone(), watched.last, watched.leased_until)).collect()
        };
        for (watcher, last, leased_until) in pending {
            // If the cache's subscription has ended, wait only for the current cache lease. A later lease belongs to a
            // new subscription, which starts with no cached items.
            let until_max = if last.is_some() { Duration::MAX } else { leased_until };
            // If the invalidation was never queued, the cache cannot confirm it, so wait until the cache's lease
            // expires.
            let last = last.unwrap_or(u64::MAX);
            while !watcher.has_confirmed(last) {
                let left = self.lease_end(&watcher).min(until_max).saturating_sub(environment.clock.elapsed());
                if left.is_zero() {
                    break;
                }
                let mut confirmed = watcher.confirmed.subscribe();
                environment.timeout(left, confirmed.wait_for(|confirmed| *confirmed >= last)).await;
            }
        }
    }

    fn lease_end(&self, watcher: &Arc<Watcher>) -> Duration {
        let state = self.state.lock();
        let mut watched = state.watched.iter().filter(|watched| Arc::ptr_eq(&watched.watcher, watcher));
        watched.next().map_or(Duration::ZERO, |watched| watched.leased_until)
    }
}

#[cfg(test)]
mod tests;

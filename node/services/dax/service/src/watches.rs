//! The caching node's side of the watch protocol: polls partition leaders for invalidations and applies them.
//!
//! There is one watch stream to each node that leads a watched partition. A poll returns when there are invalidations,
//! or after [`LONG_POLL_WAIT`]. The next poll confirms the invalidations.

use crate::{
    cache::{Cache, partition_key},
    messages::{WatchRequest, WatchResponse, WatchStart, WatchUpdate},
    metrics::Metrics,
    watch::{WATCH_BYTES, Watch, token_prefix},
};
use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use stator_catalog::PartitionDescription;
use stator_cluster::Node;
use stator_environment::{Network, NetworkError, Service};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use stator_replica::{CACHE_LEASE_DURATION, WaitPolicy};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::mpsc;

/// How long a poll waits for invalidations. It must be short, so that the next poll returns before the cache lease
/// expires.
pub(crate) const LONG_POLL_WAIT: Duration = Duration::from_millis(50);
/// Timeout of one poll, including the network round trip.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of failed polls after which this node stops polling a node for invalidations. By then the partition has a new
/// leader.
const FAILED_POLLS_MAX: u32 = 3;
/// Delay after a failed poll, and between two attempts to subscribe to a partition's invalidations.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// This node unsubscribes from a partition's invalidations when none of the partition's cached items were used for this
/// long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum time between two searches for ended invalidation subscriptions, because each search visits all subscriptions
/// under the lock.
const PRUNE_INTERVAL: Duration = Duration::from_millis(100);
/// The node may always subscribe to the invalidations of at least this many partitions, even if its cache is tiny.
const WATCHES_MIN: usize = 16;

struct WatchedPartition {
    watch: Arc<Watch>,
    leader: NodeId,
    state: WatchState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchState {
    /// The partition's leader has not started the invalidation subscription yet.
    Pending,
    Active,
    /// The invalidation subscription has ended. Contains the earliest time for a new attempt, and a hint about the
    /// leader's node.
    Ended(Duration, Option<NodeId>),
}

/// This node's subscriptions to cache invalidations, one per partition.
pub(crate) struct Watches {
    node: Arc<Node>,
    network: Arc<dyn Network>,
    cache: Arc<Cache>,
    metrics: Arc<Metrics>,
    watched: Mutex<BTreeMap<PartitionId, WatchedPartition>>,
    /// Maximum number of partitions whose invalidations this node subscribes to. Reads of further partitions are not
    /// cached.
    watched_max: usize,
    /// When [`make_room`] may next search for ended subscriptions. Locked only while `watched` is locked.
    next_prune: Mutex<Duration>,
    /// The nodes that this node is polling for invalidations.
    open_streams: Mutex<BTreeSet<NodeId>>,
    /// Queue of nodes that this node must start polling for invalidations.
    new_streams: mpsc::UnboundedSender<NodeId>,
}

impl Watches {
    /// Starts the task that polls partition leaders for invalidations until the node stops. The subscriptions use at
    /// most `bytes_max` bytes.
    pub fn start(
        node: &Arc<Node>,
        network: &Arc<dyn Network>,
        cache: Arc<Cache>,
        metrics: Arc<Metrics>,
        bytes_max: u64,
    ) -> Arc<Watches> {
        // The channel is bounded in practice, because it holds each node at most once.
        let (new_streams, mut stream_requests) = mpsc::unbounded_channel();
        let (watched, open_streams) = (Mutex::default(), Mutex::default());
        let watched_max = (bytes_max as usize / WATCH_BYTES).max(WATCHES_MIN);
        let watches = Arc::new(Watches {
            node: node.clone(),
            network: network.clone(),
            cache,
            metrics,
            watched,
            watched_max,
            next_prune: Mutex::default(),
            open_streams,
            new_streams,
        });
        let task_watches = watches.clone();
        node.run("cache invalidations", async move {
            let mut streams = FuturesUnordered::new();
            loop {
                tokio::select! {
                    Some(leader) = stream_requests.recv() => streams.push(WatchStream::new(task_watches.clone(),
                    leader).run()),
                    Some(()) = streams.next() => {}
                }
            }
        });
        watches
    }

    /// Returns the partition's cache watch (invalidation subscription), creating one if necessary. Nothing can be
    /// cached for the partition until its leader starts the watch.
    pub fn get_or_start(&self, partition: &PartitionDescription, wait_policy: WaitPolicy) -> Arc<Watch> {
        let now = self.node.environment().clock.elapsed();
        let mut watched = self.watched.lock();
        if let Some(known) = watched.get(&partition.id)
            && known.watch.wait_policy == Some(wait_policy)
            && !matches!(known.state, WatchState::Ended(until, _) if until <= now)
        {
            return known.watch.clone();
        }
        let mut leader = None;
        if let Some(former) = watched.remove(&partition.id) {
            former.watch.end();
            if let WatchState::Ended(_, hinted) = former.state {
                leader = hinted;
            }
        }
        let leader = leader.unwrap_or_else(|| self.node.locator().probable_leader(partition));
        let watch = Arc::new(Watch::new(Some(wait_policy), now));
        if !make_room(&mut watched, self.watched_max, &mut self.next_prune.lock(), now) {
            // The limit on invalidation subscriptions is reached. Return a subscription that is never started, so that
            // the read is not cached.
            return watch;
        }
        watched.insert(partition.id, WatchedPartition { watch: watch.clone(), leader, state: WatchState::Pending });
        drop(watched);
        if self.open_streams.lock().insert(leader) {
            // Sending fails only while the node is shutting down.
            let _ = self.new_streams.send(leader);
        }
        watch
    }

    /// Returns the number of active invalidation subscriptions.
    pub fn count(&self) -> usize {
        self.watched.lock().values().filter(|watched| watched.state == WatchState::Active).count()
    }

    /// Returns the age of the oldest lease that a partition leader has granted to this cache.
    pub fn age(&self) -> Duration {
        let now = self.node.environment().clock.elapsed();
        self.watched.lock().values().filter_map(|watched| watched.watch.age(now)).max().unwrap_or_default()
    }

    /// Evicts a written item and all cached pages that could contain it.
    fn evict(&self, row_key: &[u8], partition: PartitionId) {
        self.cache.remove(row_key);
        if !stator_mutants::is(Mutant::KeepStaleQueryPages) {
            self.cache.remove(token_prefix(row_key));
            self.cache.remove(&partition_key(partition));
        }
    }
}

/// Returns whether another invalidation subscription fits within `count_max`. If necessary, first removes ended
/// subscriptions, but not before the time `next_prune`.
fn make_room(
    watched: &mut BTreeMap<PartitionId, WatchedPartition>,
    count_max: usize,
    next_prune: &mut Duration,
    now: Duration,
) -> bool {
    if watched.len() >= count_max && now >= *next_prune {
        *next_prune = now + PRUNE_INTERVAL;
        watched.retain(|_, watched| !matches!(watched.state, WatchState::Ended(until, _) if until <= now));
    }
    watched.len() < count_max
}

/// The loop that polls one node for cache invalidations. It runs until that node leads no partition that this node
/// subscribes to.
struct WatchStream {
    watches: Arc<Watches>,
    leader: NodeId,
    /// `None` before the first response.
    session: Option<u128>,
    /// The sequence number of the last applied invalidation.
    last_applied: u64,
    failed_polls: u32,
}

impl WatchStream {
    fn new(watches: Arc<Watches>, leader: NodeId) -> WatchStream {
        WatchStream { watches, leader, session: None, last_applied: 0, failed_polls: 0 }
    }

    async fn run(mut self) {
        let (environment, network) = (self.watches.node.environment().clone(), self.watches.network.clone());
        for number in 1.. {
            let sent_at = environment.clock.elapsed();
            let Some(request) = self.next_request(number, sent_at) else { return };
            let request = stator_format::encode(&request, 64).into();
            let reply = network.call(self.leader, Service::Caches, request, POLL_TIMEOUT).await;
            // If the leader's process has exited, it has forgotten this node's subscriptions and the cache leases that
            // it granted.
            let is_gone = matches!(reply, Err(NetworkError::Unreachable(..) | NetworkError::NotSent(..)));
            let answer = reply.ok().and_then(|reply| stator_format::decode::<WatchResponse>(&reply).ok());
            let now = environment.clock.elapsed();
            match answer {
                Some(WatchResponse(Some(update))) => {
                    self.failed_polls = 0;
                    // Count the lease from when the request was sent, which is safe because the leader counts from a
                    // later time.
                    let lease_start = if stator_mutants::is(Mutant::CacheLeaseFromResponse) { now } else { sent_at };
                    self.apply_update(update, lease_start + CACHE_LEASE_DURATION, now);
                }
                Some(WatchResponse(None)) => self.reset_session(now),
                None => {
                    self.failed_polls += 1;
                    if is_gone || self.failed_polls >= FAILED_POLLS_MAX {
                        self.reset_session(now);
                    }
                    environment.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Builds the next poll for invalidations. Returns `None` if this node no longer subscribes to any partition on the
    /// polled node.
    fn next_request(&self, number: u64, now: Duration) -> Option<WatchRequest> {
        // Lock the set of polled nodes before reading the subscriptions. A task that adds a subscription checks that
        // set afterwards, so either this loop sees the new subscription or the task starts a new loop.
        let mut open_streams = self.watches.open_streams.lock();
        let mut watched = self.watches.watched.lock();
        let (mut start, mut end) = (Vec::new(), Vec::new());
        let mut is_needed = false;
        watched.retain(|partition, watched| {
            if let WatchState::Ended(until, _) = watched.state {
                return until + IDLE_TIMEOUT > now;
            }
            if watched.leader != self.leader {
                return true;
            }
            match watched.state {
                WatchState::Pending => {
                    start.extend(watched.watch.wait_policy.map(|wait_policy| (*partition, wait_policy)))
                }
                WatchState::Active if watched.watch.unused_for(now) > IDLE_TIMEOUT => {
                    watched.watch.end();
                    end.push(*partition);
                    return false;
                }
                WatchState::Active | WatchState::Ended(..) => {}
            }
            is_needed = true;
            true
        });
        if !is_needed && end.is_empty() {
            open_streams.remove(&self.leader);
            return None;
        }
        Some(WatchRequest { session: self.session, number, confirmed: self.last_applied, start, end })
    }

    fn apply_update(&mut self, update: WatchUpdate, lease_end: Duration, now: Duration) {
        let mut watched = self.watches.watched.lock();
        for (partition, wait_policy, started) in update.started {
            let is_requested = |watched: &&mut WatchedPartition| {
                watched.leader == self.leader && watched.watch.wait_policy == Some(wait_policy)
            };
            let Some(watched) = watched.get_mut(&partition).filter(is_requested) else { continue };
            match started {
                WatchStart::From(entry) => {
                    watched.watch.start(entry);
                    watched.state = WatchState::Active;
                }
                WatchStart::NotLeader(leader) => watched.state = WatchState::Ended(now + RETRY_DELAY, leader),
            }
        }
        // Skip the invalidations at the start of the list that an earlier response has already delivered.
        let new = update.last.saturating_sub(self.last_applied) as usize;
        let known = update.invalidations.len().saturating_sub(new);
        for invalidation in update.invalidations.into_iter().skip(known) {
            let Some(watched) = watched.get(&invalidation.partition) else { continue };
            self.watches.metrics.invalidations.inc();
            watched.watch.invalidate(invalidation.row_keys, invalidation.entry, |row_key| {
                self.watches.evict(row_key, invalidation.partition)
            });
        }
        (self.session, self.last_applied) = (Some(update.session), update.last);
        for (partition, watched) in watched.iter_mut() {
            if watched.leader != self.leader || watched.state != WatchState::Active {
                continue;
            }
            if update.leased.contains(partition) || stator_mutants::is(Mutant::KeepCacheAfterGap) {
                watched.watch.extend_lease(lease_end);
            } else if !update.waiting.contains(partition) {
                watched.watch.end();
                watched.state = WatchState::Ended(now, None);
            }
        }
    }

    /// Ends all invalidation subscriptions on the polled node, because that node has forgotten them or does not
    /// respond.
    fn reset_session(&mut self, now: Duration) {
        (self.session, self.last_applied, self.failed_polls) = (None, 0, 0);
        if stator_mutants::is(Mutant::KeepCacheAfterGap) {
            return;
        }
        let mut watched = self.watches.watched.lock();
        for watched in watched.values_mut().filter(|watched| watched.leader == self.leader) {
            watched.watch.end();
            watched.state = WatchState::Ended(now, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_at_its_subscription_limit_evicts_only_subscriptions_that_have_ended() {
        let now = Duration::from_secs(1);
        let watch = |state| WatchedPartition { watch: Arc::new(Watch::new(None, now)), leader: NodeId(1), state };
        let mut watched =
            BTreeMap::from([(PartitionId(1), watch(WatchState::Active)), (PartitionId(2), watch(WatchState::Pending))]);
        let mut next_prune = Duration::ZERO;
        assert!(make_room(&mut watched, 3, &mut next_prune, now));
        assert!(!make_room(&mut watched, 2, &mut next_prune, now));
        watched.insert(PartitionId(2), watch(WatchState::Ended(now, None)));
        assert!(
            !make_room(&mut watched, 2, &mut next_prune, now),
            "pruning must not run again before the interval has passed"
        );
        assert!(make_room(&mut watched, 2, &mut next_prune, now + PRUNE_INTERVAL));
        assert!(watched.contains_key(&PartitionId(1)));
    }
}

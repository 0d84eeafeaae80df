//! Keeps a replica from helping to elect a leader while a lease that relies on it may be valid.
//!
//! openraft's followers refuse votes after contact with their leader, but only for their own timeout, which may differ
//! from the leader's. Its leaders vote at once after they restart or step down, and cache leases outlast both.

use crate::{CLOCK_RATIO, node::Node, settings::NO_VOTE_MAX};
use parking_lot::Mutex;
use stator_environment::Clock;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The shortest time between two heartbeats for caches, so that many caches cause no more than one does.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The time by which a cache's next poll may take longer than its last.
const POLL_JITTER: Duration = Duration::from_millis(10);

/// All times are on the node's monotonic clock.
pub(crate) struct Leases {
    clock: Arc<dyn Clock>,
    /// End of the no-vote period after a start or a snapshot message.
    votes_from: Mutex<Duration>,
    /// End of the no-vote period after an append that this replica has received, or that a follower has acknowledged.
    append_votes_from: Mutex<Duration>,
    /// The last term in which a leadership transfer was attempted. The leader has no lease for the rest of that term,
    /// because a vote request from the target may still be in flight, and voters grant it even while the lease is
    /// valid.
    transfer_term: AtomicU64,
    /// When the last lease that this replica granted to a caching node expires, in milliseconds.
    cache_lease_until_ms: AtomicU64,
    /// When a cache last asked for a lease, and when that last caused a heartbeat.
    renewal: Mutex<(Duration, Duration)>,
}

impl Leases {
    pub(crate) fn new(node: &Node) -> Leases {
        Leases {
            clock: node.environment.clock.clone(),
            votes_from: Mutex::default(),
            append_votes_from: Mutex::default(),
            transfer_term: AtomicU64::new(0),
            cache_lease_until_ms: AtomicU64::new(0),
            renewal: Mutex::default(),
        }
    }

    pub(crate) fn start_no_vote_period(&self) {
        *self.votes_from.lock() = self.clock.elapsed() + NO_VOTE_MAX;
    }

    /// Returns how much longer this replica takes no part in elections, because it has lost track of earlier leases.
    pub(crate) fn no_vote_left(&self) -> Duration {
        self.votes_from.lock().saturating_sub(self.clock.elapsed())
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.no_vote_left().is_zero()
    }

    /// Records that a follower has acknowledged an append that named the period `no_vote`. Must be called before
    /// openraft extends the lease.
    pub(crate) fn record_acknowledgement(&self, sent_at: Duration, no_vote: Duration) {
        self.refuse_votes_until(sent_at + no_vote);
    }

    /// Records an append whose leader relies on the period `no_vote`. Must be called before openraft handles it.
    pub(crate) fn record_append(&self, no_vote: Duration) {
        self.refuse_votes_until(self.clock.elapsed() + no_vote);
    }

    fn refuse_votes_until(&self, end: Duration) {
        let mut votes_from = self.append_votes_from.lock();
        *votes_from = end.max(*votes_from);
    }

    /// Returns the end of the no-vote period after the last append.
    pub(crate) fn append_votes_from(&self) -> Duration {
        *self.append_votes_from.lock()
    }

    /// Returns whether a vote may leave this replica. The leader of a transfer has given up its leases.
    pub(crate) fn may_grant(&self, for_transfer: bool) -> bool {
        self.may_vote() && (for_transfer || self.clock.elapsed() >= self.append_votes_from())
    }

    pub(crate) fn record_transfer(&self, term: u64) {
        self.transfer_term.fetch_max(term, Ordering::SeqCst);
    }

    /// Records a lease granted to a caching node for the duration `time`. Must be called before the leader lease is
    /// checked.
    pub(crate) fn record_cache_lease(&self, time: Duration) {
        let until = self.clock.elapsed() + CLOCK_RATIO * time;
        self.cache_lease_until_ms.fetch_max(until.as_millis() as u64 + 1, Ordering::SeqCst);
    }

    /// Returns the time until all leases that this replica granted to caching nodes have expired.
    pub(crate) fn cache_lease_remaining(&self) -> Duration {
        Duration::from_millis(self.cache_lease_until_ms.load(Ordering::SeqCst)).saturating_sub(self.clock.elapsed())
    }

    /// Records that a cache has asked for a lease, which the leader's own outlasts by `spare`. Returns whether a
    /// heartbeat must renew that now, because the next poll would find too little left.
    pub(crate) fn record_poll(&self, spare: Duration) -> bool {
        let (now, mut renewal) = (self.clock.elapsed(), self.renewal.lock());
        let (polled_at, renewed_at) = *renewal;
        let until_next_poll = now.saturating_sub(polled_at).max(RENEWAL_INTERVAL_MIN) + POLL_JITTER;
        let is_due = spare < until_next_poll && now >= renewed_at + RENEWAL_INTERVAL_MIN;
        *renewal = (now, if is_due { now } else { renewed_at });
        is_due
    }

    /// Returns whether this replica started a leadership transfer in `term`. If so, it has no lease in that term, even
    /// if the transfer fails.
    pub(crate) fn is_transferring(&self, term: u64) -> bool {
        self.transfer_term.load(Ordering::SeqCst) == term
    }
}

//! Counts the request tokens that the replicas of a node hold in memory, and says when they may expire. Each is kept
//! for ten minutes, and SDKs send one with every transaction.
//!
//! A token that expires early lets a retry be applied twice. So it expires only when ten minutes have passed on the
//! wall clock, and this replica has held it for ten minutes on the monotonic clock.

use parking_lot::Mutex;
use stator_partition::{
    Entry,
    parts::PartChange,
    transactions::{REQUEST_AGE_MS_MAX, TransactionChange},
};
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

const LIFETIME: Duration = Duration::from_millis(REQUEST_AGE_MS_MAX);
/// Tokens that arrive within this time share a [`Hold`], so a replica has about 120 holds at most.
const HOLD_INTERVAL: Duration = Duration::from_secs(5);
/// The memory that one token takes, about.
const TOKEN_BYTES: usize = 300;

/// Keeps the tokens that were decided at or after a time of the wall clock, until a time of the monotonic clock.
struct Hold {
    decided_ms: u64,
    until: Duration,
}

/// One replica's part of the node's count.
pub(crate) struct RequestTokens {
    own: AtomicUsize,
    of_node: Arc<AtomicUsize>,
    /// In the order of `until`.
    holds: Mutex<VecDeque<Hold>>,
}

impl RequestTokens {
    pub fn new(of_node: Arc<AtomicUsize>) -> RequestTokens {
        RequestTokens { own: AtomicUsize::new(0), of_node, holds: Mutex::default() }
    }

    /// Starts the lifetime of the tokens in an entry. Followers do so too, so that a new leader need not start over.
    pub fn hold_tokens_of(&self, entry: &Entry, now: impl FnOnce() -> Duration) {
        let decided = entry.effects.iter().flat_map(|effects| &effects.parts).filter_map(|part| match part {
            PartChange::Transactions(TransactionChange::Remember { request, .. }) => Some(request.decided_ms),
            _ => None,
        });
        if let Some(decided_ms) = decided.min() {
            self.hold(decided_ms, now());
        }
    }

    /// Starts the lifetime of all tokens, after a restart or a snapshot. Their age is unknown then, because downtime
    /// cannot be told from a jump of the wall clock.
    pub fn hold_all(&self, now: Duration) {
        if !self.is_empty() {
            self.hold(0, now);
        }
    }

    fn hold(&self, decided_ms: u64, now: Duration) {
        let mut holds = self.holds.lock();
        match holds.back_mut() {
            Some(last) if last.until >= now + LIFETIME => last.decided_ms = last.decided_ms.min(decided_ms),
            _ => {
                holds.retain(|hold| hold.until > now);
                holds.push_back(Hold { decided_ms, until: now + LIFETIME + HOLD_INTERVAL });
            }
        }
    }

    /// The time by which tokens expire, in milliseconds since 1970: `wall_ms`, or less if a held token would expire.
    pub fn expiry_time_ms(&self, wall_ms: u64, now: Duration) -> u64 {
        let holds = self.holds.lock();
        let active = holds.iter().filter(|hold| hold.until > now);
        active.map(|hold| hold.decided_ms.saturating_add(REQUEST_AGE_MS_MAX)).fold(wall_ms, u64::min)
    }

    pub fn set(&self, count: usize) {
        let before = self.own.swap(count, Ordering::Relaxed);
        if count != before {
            // Atomic additions wrap around, so this subtracts, too.
            self.of_node.fetch_add(count.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.own.load(Ordering::Relaxed) == 0
    }

    pub fn bytes_of_node(&self) -> usize {
        self.of_node.load(Ordering::Relaxed).saturating_mul(TOKEN_BYTES)
    }
}

impl Drop for RequestTokens {
    fn drop(&mut self) {
        self.set(0);
    }
}

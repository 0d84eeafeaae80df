//! Decides when the request tokens of a partition's transactions may expire.
//!
//! If a token expires early, a retried transaction can be applied twice. So a token expires only when ten minutes have
//! passed on the wall clock, and this replica has also held it for ten minutes on the monotonic clock.

use parking_lot::Mutex;
use stator_commands::transactions::{CLAIM_MARGIN_MS, REQUEST_AGE_MS_MAX};
use stator_partition::{Entry, parts::PartChange, transactions::TransactionChange};
use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

const LIFETIME: Duration = Duration::from_millis(REQUEST_AGE_MS_MAX);
/// Request tokens that arrive within this interval are kept until the same time and share one [`Hold`]. A replica
/// therefore tracks at most about 120 holds.
const HOLD_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps request tokens until the monotonic time `until`, if their transactions were decided at or after the wall-clock
/// time `decided_ms`.
struct Hold {
    decided_ms: u64,
    until: Duration,
}

/// Tracks whether a replica has request tokens, and how long they must at least be kept ([`Hold`]).
#[derive(Default)]
pub(crate) struct RequestTokens {
    has_any: AtomicBool,
    /// The minimum retention times of request tokens, ordered by `until`.
    holds: Mutex<VecDeque<Hold>>,
}

impl RequestTokens {
    /// Starts the retention timer for the request tokens in a log entry. The tokens cannot expire before it runs out.
    /// Followers start the timer too, so that a new leader need not restart it.
    pub fn hold_tokens_of(&self, entry: &Entry, now: impl FnOnce() -> Duration) {
        let requests = entry.effects.iter().flat_map(|effects| &effects.parts).filter_map(|part| match part {
            PartChange::Transactions(TransactionChange::Remember { request, .. }) => Some(request),
            _ => None,
        });
        if let Some(first) = requests.min_by_key(|request| request.decided_ms) {
            // A partition has either claims or the tokens of commits.
            self.hold(first.decided_ms, now() + Duration::from_millis(first.claimant.map_or(0, |_| CLAIM_MARGIN_MS)));
        }
    }

    /// Restarts the minimum retention period of all request tokens. Called after a node restart or a snapshot. The
    /// tokens' age is unknown then, because downtime cannot be distinguished from a jump of the wall clock.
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

    /// Returns the Unix time in milliseconds to use for expiring request tokens: `wall_ms`, or earlier if that would
    /// expire a token that this replica has not yet kept long enough.
    pub fn expiry_time_ms(&self, wall_ms: u64, now: Duration) -> u64 {
        let holds = self.holds.lock();
        let active = holds.iter().filter(|hold| hold.until > now);
        active.map(|hold| hold.decided_ms.saturating_add(REQUEST_AGE_MS_MAX)).fold(wall_ms, u64::min)
    }

    pub fn set(&self, has_any: bool) {
        self.has_any.store(has_any, Ordering::Relaxed);
    }

    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }
}

//! Delays a planned transfer of leadership until the partition's event source mappings have finished their calls.
//!
//! A transfer ends these calls, but cannot recall requests that a function has already sent. Such a request could
//! overwrite the results of the next leader's calls.

use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// How long mappings start no new calls, so that a transfer finds a moment without any.
const PAUSE: Duration = Duration::from_secs(5);
/// The least time between two pauses, so that one long call does not stop the partition's other mappings.
const PAUSE_EVERY: Duration = Duration::from_secs(60);
/// How long a transfer is delayed at most: as long as a function may run.
const DELAY_MAX: Duration = Duration::from_secs(900);

/// Decides when a planned transfer may proceed. All times are on the node's elapsed clock.
#[derive(Debug, Default)]
pub struct HandoverGate {
    /// Each guard holds a clone.
    guards: Arc<()>,
    pending: Mutex<Option<Pending>>,
}

/// Delays planned transfers until it is dropped.
#[derive(Debug)]
pub struct HandoverGuard {
    _guards: Arc<()>,
}

/// A transfer that is being requested again and again.
#[derive(Clone, Copy, Debug)]
struct Pending {
    term: u64,
    first_request: Duration,
    last_request: Duration,
    paused_at: Duration,
    /// When a granted request last started a pause.
    granted_at: Option<Duration>,
}

impl HandoverGate {
    pub fn guard(&self) -> HandoverGuard {
        HandoverGuard { _guards: self.guards.clone() }
    }

    /// Requests a transfer of this term's leadership, and returns whether it may proceed now. If not, the caller
    /// retries.
    pub fn request(&self, term: u64, now: Duration) -> bool {
        let mut slot = self.pending.lock();
        let earlier = slot.take().filter(|pending| pending.term == term && now < pending.last_request + PAUSE_EVERY);
        let first = Pending { term, first_request: now, last_request: now, paused_at: now, granted_at: None };
        let pending = slot.insert(earlier.unwrap_or(first));
        pending.last_request = now;
        if now >= pending.paused_at + PAUSE_EVERY {
            pending.paused_at = now;
        }
        let is_granted = Arc::strong_count(&self.guards) == 1 || now >= pending.first_request + DELAY_MAX;
        // No call may start during the transfer. But a transfer that keeps failing must not stop the mappings.
        if is_granted && pending.granted_at.is_none_or(|at| now >= at + PAUSE_EVERY) {
            pending.paused_at = now;
            pending.granted_at = Some(now);
        }
        is_granted
    }

    /// The time until which no new call may start in this term; `None` if calls may start now.
    pub fn paused_until(&self, term: u64, now: Duration) -> Option<Duration> {
        let pending = (*self.pending.lock())?;
        let until = pending.paused_at + PAUSE;
        (pending.term == term && now < until).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_waits_for_guards_and_pauses_only_its_term() {
        let (gate, now) = (HandoverGate::default(), Duration::ZERO);
        let guard = gate.guard();
        assert_eq!(gate.paused_until(1, now), None);
        assert!(!gate.request(1, now));
        assert_eq!((gate.paused_until(1, now), gate.paused_until(2, now)), (Some(PAUSE), None));
        drop(guard);
        assert!(gate.request(1, now));
    }

    #[test]
    fn transfer_granted_between_pauses_starts_one_pause() {
        let (gate, later) = (HandoverGate::default(), PAUSE * 2);
        let guard = gate.guard();
        assert!(!gate.request(1, Duration::ZERO));
        drop(guard);
        assert!(gate.request(1, later));
        assert_eq!(gate.paused_until(1, later), Some(later + PAUSE));
        assert!(gate.request(1, later + PAUSE));
        assert_eq!(gate.paused_until(1, later + PAUSE), None);
    }

    #[test]
    fn endless_calls_bound_both_the_pauses_and_the_delay() {
        let (gate, mut paused_s) = (HandoverGate::default(), 0);
        let _guard = gate.guard();
        for now in (0..DELAY_MAX.as_secs()).map(Duration::from_secs) {
            assert!(!gate.request(1, now));
            paused_s += u64::from(gate.paused_until(1, now).is_some());
        }
        assert_eq!(paused_s, DELAY_MAX.as_secs() / 12);
        assert!(gate.request(1, DELAY_MAX));
    }
}

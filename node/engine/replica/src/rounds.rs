//! Decides when the leaders on a node propose their waiting commands, so that they do it together.
//!
//! The entries of one round share a sync on each node and a message to each peer, which cost far more than a command.
//! On a busy machine, the clients that have just been answered send their next request slightly too late for a round
//! that starts at once, which is then half empty. So if entries take milliseconds to commit, a round waits for most of
//! those clients.
//!
//! A round never waits for entries in flight, so a slow partition cannot hold up the others. A single client that sends
//! one command at a time never waits.
//!
//! Between distant zones, a partition does not wait for its own entries in flight either. Rounds then start at short
//! intervals, so that the partitions still share them.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::{Notify, futures::Notified};

/// The state that all leaders on a node share. All times are on the node's monotonic clock.
#[derive(Default)]
pub struct Rounds {
    state: Mutex<State>,
    started: Notify,
}

#[derive(Default)]
struct State {
    /// When an entry was last proposed.
    proposed_at: Duration,
    /// When commands were last answered.
    answered_at: Duration,
    /// The number of commands answered since the last round, and how many new ones have arrived after them.
    answered: usize,
    returned: usize,
}

impl Rounds {
    /// Completes when a leader next proposes an entry.
    pub(crate) fn started(&self) -> Notified<'_> {
        self.started.notified()
    }

    pub(crate) fn proposed_at(&self) -> Duration {
        self.state.lock().proposed_at
    }

    pub(crate) fn record_proposal(&self, now: Duration) {
        *self.state.lock() = State { proposed_at: now, ..State::default() };
        self.started.notify_waiters();
    }

    /// Records that an entry has completed, which answers `commands` commands.
    pub(crate) fn record_completion(&self, commands: usize, now: Duration) {
        let mut state = self.state.lock();
        state.answered_at = now;
        state.answered = state.answered.saturating_add(commands);
    }

    pub(crate) fn record_arrivals(&self, commands: usize) {
        let mut state = self.state.lock();
        state.returned = state.answered.min(state.returned.saturating_add(commands));
    }

    /// Returns when to start the next round, unless enough commands arrive earlier. The time may be in the past.
    pub(crate) fn due_at(&self, linger: Duration) -> Duration {
        let state = self.state.lock();
        // Do not wait for all clients, because their next request may belong to a leader on another node.
        let awaits_clients = 4 * state.returned < 3 * state.answered;
        if awaits_clients { state.answered_at + linger } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const LINGER: Duration = Duration::from_millis(5);

    #[test]
    fn round_waits_until_most_of_the_answered_clients_have_returned() {
        let rounds = Rounds::default();
        rounds.record_arrivals(20);
        rounds.record_completion(5, 12 * MS);
        rounds.record_completion(3, 13 * MS);
        rounds.record_arrivals(5);
        assert_eq!(rounds.due_at(LINGER), 18 * MS, "commands from before the replies are not from those clients");
        rounds.record_arrivals(1);
        assert_eq!(rounds.due_at(LINGER), Duration::ZERO);
    }

    #[test]
    fn single_client_never_waits_for_a_round() {
        let rounds = Rounds::default();
        for answered_at in [10 * MS, 20 * MS] {
            rounds.record_arrivals(1);
            assert_eq!(rounds.due_at(LINGER), Duration::ZERO);
            rounds.record_proposal(answered_at - MS);
            rounds.record_completion(1, answered_at);
        }
    }
}

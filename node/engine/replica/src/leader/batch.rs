//! The commands that wait for a partition's next log entry.
//!
//! They wait while the partition has entries in flight, unless they are many. Then they wait for the node's next
//! [round](crate::rounds). That wait does not happen if entries take less than [`ENTRY_TIME_MIN`], and lasts no longer
//! than an entry takes or than [`WAIT_MAX`]. A batch preserves the order of its commands, but the leader may defer
//! writes to large items to the next batch.

use super::BATCH_COMMANDS_MAX;
use crate::Rounds;
use std::time::Duration;

/// A batch is not delayed if log entries commit faster than this, because timers have only millisecond resolution.
const ENTRY_TIME_MIN: Duration = Duration::from_millis(2);
/// Maximum time that a batch waits for a round.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// Commands that will share the next Raft log entry.
pub(super) struct Batch<C> {
    commands: Vec<C>,
    /// When the batch began to wait for a round, on the monotonic clock. `None` if the batch is empty or entries are in
    /// flight.
    waits_since: Option<Duration>,
    /// Moving average of the time from proposing a log entry to replying to its commands.
    entry_time: Duration,
}

impl<C> Default for Batch<C> {
    fn default() -> Batch<C> {
        Batch { commands: Vec::new(), waits_since: None, entry_time: Duration::ZERO }
    }
}

impl<C> Batch<C> {
    /// Returns the batched commands. Callers append new ones.
    pub fn commands(&mut self) -> &mut Vec<C> {
        &mut self.commands
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Returns whether the batch can hold more commands.
    pub fn has_capacity(&self) -> bool {
        self.commands.len() < BATCH_COMMANDS_MAX
    }

    /// Starts waiting for a round. Call this when the batch has commands and no entry is in flight.
    pub fn start_waiting(&mut self, now: Duration) {
        self.waits_since.get_or_insert(now);
    }

    /// Returns the time until the batch must be flushed, or `None` if it does not wait for a round.
    pub fn time_left(&self, rounds: &Rounds, now: Duration) -> Option<Duration> {
        let since = self.waits_since?;
        if self.entry_time < ENTRY_TIME_MIN || !self.has_capacity() {
            return Some(Duration::ZERO);
        }
        let linger = self.entry_time.min(WAIT_MAX);
        Some(rounds.due_at(linger).min(since + linger).saturating_sub(now))
    }

    /// Removes and returns the batched commands, so that they can be packed into an entry.
    pub fn take(&mut self) -> Vec<C> {
        self.waits_since = None;
        std::mem::take(&mut self.commands)
    }

    /// Adds the latency of one log entry, from proposal to reply, to the moving average.
    pub fn record_entry_time(&mut self, time: Duration) {
        self.entry_time = (self.entry_time * 7 + time) / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns a batch that has waited since time 1 s. Its partition's entries take `entry_time` on average.
    fn waiting(commands: usize, entry_time: Duration) -> Batch<usize> {
        let mut batch = Batch { entry_time, ..Batch::default() };
        batch.commands().extend(0..commands);
        batch.start_waiting(1_000 * MS);
        batch
    }

    #[test]
    fn batch_waits_for_a_round_at_most_as_long_as_its_own_entries_take() {
        let (rounds, now) = (Rounds::default(), 1_001 * MS);
        rounds.record_completion(50, now);
        for (commands, entry_ms, left_ms) in [(1, 1, 0), (1, 8, 7), (1, 900, 9), (BATCH_COMMANDS_MAX, 8, 0)] {
            let mut batch = waiting(commands, entry_ms * MS);
            batch.start_waiting(now);
            assert_eq!(batch.time_left(&rounds, now), Some(left_ms * MS), "{commands} commands, {entry_ms} ms");
            assert_eq!((batch.take().len(), batch.time_left(&rounds, now)), (commands, None));
        }
    }

    #[test]
    fn batch_does_not_wait_for_an_entry_of_another_partition_that_is_in_flight() {
        let rounds = Rounds::default();
        rounds.record_proposal();
        assert_eq!(waiting(1, 8 * MS).time_left(&rounds, 1_000 * MS), Some(Duration::ZERO));
    }
}

//! The commands that wait for a partition's next log entry.
//!
//! They wait while the partition has entries in flight, unless they are many. Then they wait for the node's next
//! [round](crate::rounds). That wait does not happen if entries take less than [`ENTRY_TIME_MIN`], and lasts no longer
//! than an entry takes or than [`WAIT_MAX`]. A batch preserves the order of its commands, but the leader may defer
//! writes to large items to the next batch.
//!
//! Between distant zones they wait only for the next round, even if the partition has entries in flight.

use super::BATCH_COMMANDS_MAX;
use crate::Rounds;
use std::time::Duration;

/// A batch is not delayed if log entries commit faster than this, because timers have only millisecond resolution.
const ENTRY_TIME_MIN: Duration = Duration::from_millis(2);
/// Maximum time that a batch waits for a round.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// Between distant zones, at most this many rounds start within one round trip.
const ROUNDS_PER_ROUND_TRIP: u32 = 16;

/// Commands that will share the next Raft log entry.
pub(super) struct Batch<C> {
    commands: Vec<C>,
    /// When the batch began to wait for a round, on the monotonic clock. `None` if the batch is empty or waits for
    /// entries in flight.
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

    /// Starts waiting for a round. Call this when the batch has commands and waits for no entry in flight.
    pub fn start_waiting(&mut self, now: Duration) {
        self.waits_since.get_or_insert(now);
    }

    /// Returns the time until the batch must be flushed, or `None` if it does not wait for a round. `distance` is
    /// the round trip to the farthest zone, or zero.
    pub fn time_left(&self, rounds: &Rounds, distance: Duration, now: Duration) -> Option<Duration> {
        let since = self.waits_since?;
        if self.entry_time < ENTRY_TIME_MIN || !self.has_capacity() {
            return Some(Duration::ZERO);
        }
        if !distance.is_zero() {
            // The time that an entry takes beyond the round trip shows how busy the nodes are. As between near zones,
            // there is one entry in that time, so that entries grow with the load.
            let round_trip = distance.min(self.entry_time);
            let interval = (self.entry_time - round_trip).clamp(round_trip / ROUNDS_PER_ROUND_TRIP, round_trip / 2);
            return Some((rounds.proposed_at().min(since) + interval).saturating_sub(now));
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
            assert_eq!(
                batch.time_left(&rounds, Duration::ZERO, now),
                Some(left_ms * MS),
                "{commands} commands, {entry_ms} ms"
            );
            assert_eq!((batch.take().len(), batch.time_left(&rounds, Duration::ZERO, now)), (commands, None));
        }
    }

    #[test]
    fn rounds_between_distant_zones_are_a_sixteenth_of_a_round_trip_apart_unless_the_nodes_are_busy() {
        for (proposed_ms, entry_ms, left_ms) in [(900, 82, 0), (999, 82, 4), (999, 100, 19), (999, 900, 39)] {
            let rounds = Rounds::default();
            rounds.record_proposal(proposed_ms * MS);
            assert_eq!(waiting(1, entry_ms * MS).time_left(&rounds, 80 * MS, 1_000 * MS), Some(left_ms * MS));
        }
    }

    #[test]
    fn batch_does_not_wait_for_an_entry_of_another_partition_that_is_in_flight() {
        let rounds = Rounds::default();
        rounds.record_proposal(1_000 * MS);
        assert_eq!(waiting(1, 8 * MS).time_left(&rounds, Duration::ZERO, 1_000 * MS), Some(Duration::ZERO));
    }
}

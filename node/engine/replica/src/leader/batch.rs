//! Batching: when log entries are slow to commit, commands wait briefly so that they can share an entry.
//!
//! Each entry costs a disk sync on three replicas and a dozen messages between tasks, whereas one more command in an
//! entry costs little. On a busy machine, clients that just got a reply send their next request slightly too late for
//! the next entry, which is then half empty. So if an entry takes milliseconds, the leader delays the next one until as
//! many new commands have arrived as were just answered, but no longer than an entry takes. On three nodes sharing two
//! cores, this lowers every latency percentile.
//!
//! Commands also wait while entries are in flight, unless the batch is large.
//!
//! When one partition flushes its batch, the node's other partitions flush theirs, so that the entries share one sync
//! and their messages. With twelve busy partitions on two cores, this raises transaction throughput by 10 %.
//!
//! Guarantees when no entry is in flight: a single client never waits, no command waits if entries take less than
//! [`ENTRY_TIME_MIN`], and no command waits longer than [`WAIT_MAX`]. A batch preserves the order of its commands, but
//! the leader may defer writes to large items to the next batch.

use super::BATCH_COMMANDS_MAX;
use std::time::Duration;

/// A batch is not delayed if log entries commit faster than this, because timers have only millisecond resolution.
const ENTRY_TIME_MIN: Duration = Duration::from_millis(2);
/// Maximum time that a batch waits for more commands.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// Commands that will share the next Raft log entry.
pub(super) struct Batch<C> {
    commands: Vec<C>,
    /// The latest time to flush the batch, on the monotonic clock. `None` if the batch is empty or entries are in
    /// flight.
    deadline: Option<Duration>,
    /// The number of commands at which the batch is flushed before its deadline.
    expected: usize,
    /// The number of commands in the previous batch.
    last: usize,
    /// Moving average of the time from proposing a log entry to replying to its commands.
    entry_time: Duration,
}

impl<C> Default for Batch<C> {
    fn default() -> Batch<C> {
        Batch { commands: Vec::new(), deadline: None, expected: 0, last: 0, entry_time: Duration::ZERO }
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

    /// Returns whether the batch must be flushed now, even if entries are in flight.
    pub fn is_due(&self, now: Duration, ahead_min: usize) -> bool {
        self.commands.len() >= ahead_min || self.is_ready(now)
    }

    /// Sets the batch's deadline, and returns whether to flush immediately. Call this when no entry is in flight.
    pub fn set_deadline(&mut self, now: Duration) -> bool {
        if self.commands.is_empty() || self.deadline.is_some() {
            return false;
        }
        self.expected = (self.last + self.commands.len()).min(BATCH_COMMANDS_MAX);
        self.deadline = Some(now + self.linger());
        self.is_ready(now)
    }

    fn is_ready(&self, now: Duration) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now || self.commands.len() >= self.expected)
    }

    /// Returns whether the batch can hold more commands.
    pub fn has_capacity(&self) -> bool {
        self.commands.len() < BATCH_COMMANDS_MAX
    }

    /// Returns how long to wait for more commands once no entry is in flight.
    fn linger(&self) -> Duration {
        let shares = self.last > 1 && self.entry_time >= ENTRY_TIME_MIN;
        if shares { self.entry_time.min(WAIT_MAX) } else { Duration::ZERO }
    }

    /// Returns the time until the batch's deadline, if it has one.
    pub fn time_left(&self, now: Duration) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_sub(now))
    }

    /// Removes and returns the batched commands, so that they can be packed into an entry.
    pub fn take(&mut self) -> Vec<C> {
        self.deadline = None;
        self.last = self.commands.len();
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

    const NEVER: usize = usize::MAX;

    /// Adds commands to the batch, and returns whether it must be flushed now.
    fn add(batch: &mut Batch<usize>, commands: &[usize], now: Duration, ahead_min: usize) -> bool {
        batch.commands().extend(commands);
        batch.is_due(now, ahead_min)
    }

    /// Returns an empty batch, as if the previous batch had `last` commands and log entries took `entry_time` on
    /// average.
    fn after(last: usize, entry_time: Duration) -> Batch<usize> {
        let mut batch = Batch::default();
        batch.commands().extend(0..last);
        batch.take();
        (0..100).for_each(|_| batch.record_entry_time(entry_time));
        batch
    }

    #[test]
    fn batch_is_not_delayed_for_a_single_client_or_when_log_entries_commit_quickly() {
        for (last, entry_time) in [(0, 8 * MS), (1, 8 * MS), (8, MS)] {
            let mut batch = after(last, entry_time);
            assert!(!add(&mut batch, &[1], MS, NEVER));
            assert!(batch.set_deadline(MS), "{last} commands in {entry_time:?}");
            assert_eq!(batch.take(), [1]);
            assert_eq!(batch.time_left(MS), None);
            assert!(!batch.set_deadline(MS), "an empty batch must not be flushed");
        }
    }

    #[test]
    fn batch_waits_for_as_many_new_commands_as_the_previous_batch_had() {
        let mut batch = after(2, 8 * MS);
        assert!(!add(&mut batch, &[1, 2], MS, NEVER));
        assert!(!batch.set_deadline(MS));
        assert!(!add(&mut batch, &[3], 2 * MS, NEVER));
        assert!(
            add(&mut batch, &[4], 2 * MS, NEVER),
            "the batch is due: 2 commands were waiting, and 2 more match the previous batch"
        );
        assert_eq!(batch.take(), [1, 2, 3, 4]);
    }

    #[test]
    fn leader_holds_back_a_small_batch_while_earlier_raft_entries_are_in_flight() {
        let mut batch = after(1, MS);
        assert!(!add(&mut batch, &[1, 2], MS, 3));
        assert_eq!(batch.time_left(MS), None, "a batch has no deadline while an entry is in flight");
        assert!(add(&mut batch, &[3], MS, 3));
    }

    #[test]
    fn batch_delay_is_bounded() {
        for (entry_time, longest) in [(8 * MS, 8 * MS), (900 * MS, WAIT_MAX)] {
            let mut batch = after(50, entry_time);
            assert!(!add(&mut batch, &[1], MS, NEVER));
            assert!(!batch.set_deadline(MS));
            let left = batch.time_left(MS).expect("the batch has a deadline");
            assert!(left > longest * 9 / 10 && left <= longest, "{left:?}");
            assert!(add(&mut batch, &[2], MS + longest, NEVER), "the batch must be due at its deadline");
        }
    }

    #[test]
    fn adding_commands_to_a_batch_keeps_its_deadline_and_stops_at_the_size_limit() {
        let mut batch = after(50, 900 * MS);
        for now in [MS, 2 * MS] {
            assert!(!add(&mut batch, &[1], now, NEVER) && !batch.set_deadline(now));
            assert_eq!(batch.time_left(MS), Some(WAIT_MAX));
        }
        for (count, has_capacity) in [(BATCH_COMMANDS_MAX - 1, true), (BATCH_COMMANDS_MAX, false)] {
            batch.commands().resize(count, 1);
            assert_eq!(batch.has_capacity(), has_capacity);
        }
    }
}

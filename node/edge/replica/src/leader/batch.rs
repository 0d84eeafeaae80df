//! Batching: commands wait a moment for others to share an entry with, where entries are slow.
//!
//! An entry costs three replicas a sync, and a dozen messages between tasks; one more command in it costs little. On a busy machine
//! clients that were just answered ask again a moment too late for the next entry, which leaves half empty. So where an entry takes
//! milliseconds, the leader holds the next one back until as many commands wait as were answered, but at most for as long as an entry
//! takes. On three nodes that share two cores this shortens every percentile.
//!
//! While entries are in flight, commands wait too, unless they are many.
//!
//! When one partition of a node flushes its batch, the others flush theirs: one sync makes all entries durable, and they share
//! messages. With twelve partitions at work on two cores that is a tenth more transactions.
//!
//! Guarantees, if nothing is in flight: a single client does not wait, no command waits where entries take less than [`ENTRY_MIN`],
//! and none waits longer than [`WAIT_MAX`]. A batch keeps the order of its commands, but the leader may defer writes to
//! large items to the next batch.

use super::COMMANDS_AT_ONCE;
use std::time::Duration;

/// No batch waits for entries that are faster than this: timers count milliseconds.
const ENTRY_MIN: Duration = Duration::from_millis(2);
/// How long a batch waits at most.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// Commands that will share the next entry.
pub(super) struct Batch<C> {
    commands: Vec<C>,
    /// When it is flushed at the latest, on the elapsed clock. `None` while entries are in flight, or if it is empty.
    deadline: Option<Duration>,
    /// With this many commands it is flushed before its deadline.
    expected: usize,
    /// The number of commands in the batch before.
    last: usize,
    /// About how long an entry takes from proposal to reply.
    entry_time: Duration,
}

impl<C> Default for Batch<C> {
    fn default() -> Batch<C> {
        Batch { commands: Vec::new(), deadline: None, expected: 0, last: 0, entry_time: Duration::ZERO }
    }
}

impl<C> Batch<C> {
    /// The commands so far. New ones are put at the end.
    pub fn commands(&mut self) -> &mut Vec<C> {
        &mut self.commands
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Whether to flush it now, even if entries are in flight.
    pub fn is_due(&self, now: Duration, ahead_min: usize) -> bool {
        self.commands.len() >= ahead_min || self.is_ready(now)
    }

    /// To be called when nothing is in flight: from now on the batch has a deadline. `true`: flush it at once.
    pub fn set_deadline(&mut self, now: Duration) -> bool {
        if self.commands.is_empty() || self.deadline.is_some() {
            return false;
        }
        self.expected = (self.last + self.commands.len()).min(COMMANDS_AT_ONCE);
        self.deadline = Some(now + self.linger());
        self.is_ready(now)
    }

    fn is_ready(&self, now: Duration) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now || self.commands.len() >= self.expected)
    }

    /// Whether it takes more commands.
    pub fn has_room(&self) -> bool {
        self.commands.len() < COMMANDS_AT_ONCE
    }

    /// How long to wait for more commands once nothing is in flight.
    fn linger(&self) -> Duration {
        let shares = self.last > 1 && self.entry_time >= ENTRY_MIN;
        if shares { self.entry_time.min(WAIT_MAX) } else { Duration::ZERO }
    }

    /// The time until its deadline, if it has one.
    pub fn time_left(&self, now: Duration) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_sub(now))
    }

    /// Empties the batch, as its commands now go into an entry.
    pub fn take(&mut self) -> Vec<C> {
        self.deadline = None;
        self.last = self.commands.len();
        std::mem::take(&mut self.commands)
    }

    /// Learns the time that an entry took from its proposal to its reply.
    pub fn record_entry_time(&mut self, time: Duration) {
        self.entry_time = (self.entry_time * 7 + time) / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    const NEVER: usize = usize::MAX;

    /// Adds commands, and says whether the batch is to be flushed now.
    fn add(batch: &mut Batch<usize>, commands: &[usize], now: Duration, ahead_min: usize) -> bool {
        batch.commands().extend(commands);
        batch.is_due(now, ahead_min)
    }

    /// A batch after one of `last` commands, where entries take `entry_time`.
    fn after(last: usize, entry_time: Duration) -> Batch<usize> {
        let mut batch = Batch::default();
        batch.commands().extend(0..last);
        batch.take();
        (0..100).for_each(|_| batch.record_entry_time(entry_time));
        batch
    }

    #[test]
    fn nobody_waits_alone_or_for_fast_entries() {
        for (last, entry_time) in [(0, 8 * MS), (1, 8 * MS), (8, MS)] {
            let mut batch = after(last, entry_time);
            assert!(!add(&mut batch, &[1], MS, NEVER));
            assert!(batch.set_deadline(MS), "{last} commands in {entry_time:?}");
            assert_eq!(batch.take(), [1]);
            assert_eq!(batch.time_left(MS), None);
            assert!(!batch.set_deadline(MS), "nobody waits");
        }
    }

    #[test]
    fn an_entry_waits_for_those_who_were_answered() {
        let mut batch = after(2, 8 * MS);
        assert!(!add(&mut batch, &[1, 2], MS, NEVER));
        assert!(!batch.set_deadline(MS));
        assert!(!add(&mut batch, &[3], 2 * MS, NEVER));
        assert!(add(&mut batch, &[4], 2 * MS, NEVER), "two were answered, two came meanwhile");
        assert_eq!(batch.take(), [1, 2, 3, 4]);
    }

    #[test]
    fn while_entries_are_in_flight_only_many_go_on() {
        let mut batch = after(1, MS);
        assert!(!add(&mut batch, &[1, 2], MS, 3));
        assert_eq!(batch.time_left(MS), None, "the entry in flight is waited for");
        assert!(add(&mut batch, &[3], MS, 3));
    }

    #[test]
    fn the_wait_is_bounded() {
        for (entry_time, longest) in [(8 * MS, 8 * MS), (900 * MS, WAIT_MAX)] {
            let mut batch = after(50, entry_time);
            assert!(!add(&mut batch, &[1], MS, NEVER));
            assert!(!batch.set_deadline(MS));
            let left = batch.time_left(MS).expect("one waits");
            assert!(left > longest * 9 / 10 && left <= longest, "{left:?}");
            assert!(add(&mut batch, &[2], MS + longest, NEVER), "the time is over");
        }
    }

    #[test]
    fn those_who_come_later_do_not_prolong_the_wait_and_fill_the_batch_only_so_far() {
        let mut batch = after(50, 900 * MS);
        for now in [MS, 2 * MS] {
            assert!(!add(&mut batch, &[1], now, NEVER) && !batch.set_deadline(now));
            assert_eq!(batch.time_left(MS), Some(WAIT_MAX));
        }
        for (count, has_room) in [(COMMANDS_AT_ONCE - 1, true), (COMMANDS_AT_ONCE, false)] {
            batch.commands().resize(count, 1);
            assert_eq!(batch.has_room(), has_room);
        }
    }
}

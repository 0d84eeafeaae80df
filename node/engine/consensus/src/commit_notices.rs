//! Delays the messages that only send a follower a new commit position, if a round with entries is expected soon.
//!
//! Under load these messages would be half of the traffic between nodes. The next entry of the same group makes a
//! notice unnecessary, and the entries of another group can share their message with it. If entries are rare, there is
//! no delay.

use std::{collections::BTreeMap, time::Duration};

/// Maximum delay of a commit notice.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// A notice waits this many times the last interval between two rounds. One client's puts go to the nodes at random, so
/// the next interval is often several times as long.
const WAIT_INTERVALS: u32 = 8;

/// The latest commit notice for each receiving replica. All times are on the node's monotonic clock.
pub(crate) struct CommitNotices<N> {
    waiting: BTreeMap<u64, N>,
    due_at: Option<Duration>,
    /// The time of the last round with entries, and the interval since the one before it.
    last_entries: Option<(Duration, Duration)>,
}

impl<N> CommitNotices<N> {
    pub(crate) fn new() -> Self {
        CommitNotices { waiting: BTreeMap::new(), due_at: None, last_entries: None }
    }

    pub(crate) fn due_at(&self) -> Option<Duration> {
        self.due_at
    }

    pub(crate) fn delay(&mut self, receiver: u64, notice: N, now: Duration) {
        let interval = self.last_entries.map(|(_, interval)| interval).filter(|interval| *interval <= WAIT_MAX);
        self.due_at
            .get_or_insert(now + interval.map_or(Duration::ZERO, |interval| WAIT_MAX.min(WAIT_INTERVALS * interval)));
        self.waiting.insert(receiver, notice);
    }

    pub(crate) fn make_due(&mut self, now: Duration) {
        self.due_at = Some(now);
    }

    /// Drops the notice for `receiver`, because a later append has the commit position.
    pub(crate) fn cancel(&mut self, receiver: u64) {
        self.waiting.remove(&receiver);
    }

    /// Returns the notices that are to be sent in this round. Call this once in every round.
    pub(crate) fn take_due(&mut self, has_entries: bool, now: Duration) -> BTreeMap<u64, N> {
        if has_entries {
            let interval = self.last_entries.map_or(Duration::MAX, |(last, _)| now.saturating_sub(last));
            self.last_entries = Some((now, interval));
        } else if self.due_at.is_some_and(|due_at| now < due_at) {
            return BTreeMap::new();
        }
        self.due_at = None;
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns a notice from time 100 ms, after two rounds with entries that were `interval_ms` apart.
    fn delayed(interval_ms: u32) -> CommitNotices<()> {
        let mut notices = CommitNotices::new();
        for at_ms in [99 - interval_ms, 99] {
            notices.take_due(true, at_ms * MS);
        }
        notices.delay(1, (), 100 * MS);
        notices
    }

    #[test]
    fn commit_notice_waits_for_eight_intervals_between_entries_unless_entries_are_rare() {
        for (interval_ms, due_ms) in [(2, 116), (15, 120), (21, 100)] {
            let mut notices = delayed(interval_ms);
            notices.delay(2, (), 101 * MS);
            assert!(notices.take_due(false, (due_ms - 1) * MS).is_empty(), "{interval_ms}");
            assert_eq!((notices.take_due(false, due_ms * MS).len(), notices.due_at()), (2, None));
        }
    }

    #[test]
    fn delayed_commit_notice_joins_the_next_round_with_entries() {
        assert_eq!(delayed(5).take_due(true, 101 * MS), [(1, ())].into());
    }
}

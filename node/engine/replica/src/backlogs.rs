//! Tracks how far the consumers of a partition's changes (indexes, triggers, expiry) lag behind its writes, while this
//! node leads the partition.

use crate::shared::ChangeFeedStatus;
use parking_lot::Mutex;
use stator_changelog::SequenceNumber;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The change records of a partition that one or more consumers, such as indexes or triggers, have not processed yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    pub count: u64,
    /// The time of the oldest change, in milliseconds since 1970; `None` if there is none.
    pub oldest_ms: Option<u64>,
}

impl Backlog {
    /// Returns how long the oldest change has waited, in milliseconds, or 0 if there is none.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        self.oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms))
    }

    /// Returns the sum of two backlogs.
    pub fn merge(self, other: Backlog) -> Backlog {
        let oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        Backlog { count: self.count + other.count, oldest_ms }
    }
}

/// What a consumer last reported for one unit.
#[derive(Clone, Copy, Debug, Default)]
struct Reported {
    backlog: Backlog,
    /// The last processed record, if the consumer reads the partition's change log.
    cursor: Option<SequenceNumber>,
}

impl Reported {
    fn current(&self, last_change: SequenceNumber) -> Backlog {
        let count = self.cursor.map_or(self.backlog.count, |cursor| last_change.0.saturating_sub(cursor.0));
        Backlog { count, oldest_ms: self.backlog.oldest_ms.filter(|_| count > 0) }
    }
}

/// The backlogs of one partition, keyed by consumer name and unit. A unit is one target of a consumer, such as an
/// index.
#[derive(Debug)]
pub struct Backlogs {
    feed_status: watch::Receiver<ChangeFeedStatus>,
    backlogs: Mutex<BTreeMap<(&'static str, u128), Reported>>,
    /// The latest delivery error for each destination (such as an index) to which changes cannot be delivered.
    errors: Mutex<BTreeMap<(&'static str, u128), String>>,
}

impl Backlogs {
    pub(crate) fn new(feed_status: watch::Receiver<ChangeFeedStatus>) -> Backlogs {
        Backlogs { feed_status, backlogs: Mutex::default(), errors: Mutex::default() }
    }

    fn last_change(&self) -> SequenceNumber {
        self.feed_status.borrow().last_change
    }

    /// Adds an empty backlog for a consumer that has started on this replica.
    pub fn register(&self, consumer: &'static str, unit: u128) {
        self.backlogs.lock().entry((consumer, unit)).or_default();
    }

    /// Updates a backlog. If `reported` has changes but no time for the oldest one, the previous time is kept.
    pub fn update(&self, consumer: &'static str, unit: u128, reported: Backlog) {
        self.store((consumer, unit), Reported { backlog: reported, cursor: None });
    }

    /// Sets a backlog to the change records after `cursor`, including later ones. They are counted when the backlog is
    /// read, because a consumer reports nothing while a delivery is blocked. If `oldest_ms` is `None`, the previous
    /// time is kept.
    pub fn update_cursor(&self, consumer: &'static str, unit: u128, cursor: SequenceNumber, oldest_ms: Option<u64>) {
        self.store((consumer, unit), Reported { backlog: Backlog { count: 0, oldest_ms }, cursor: Some(cursor) });
    }

    fn store(&self, key: (&'static str, u128), mut reported: Reported) {
        let last_change = self.last_change();
        let mut backlogs = self.backlogs.lock();
        let known = backlogs.entry(key).or_default();
        reported.backlog.oldest_ms = reported.backlog.oldest_ms.or(known.backlog.oldest_ms);
        *known = Reported { backlog: reported.current(last_change), ..reported };
    }

    /// Removes the backlog of a consumer that has stopped, because leadership moved or its destination (such as an
    /// index) was deleted.
    pub fn remove(&self, consumer: &'static str, unit: u128) {
        self.backlogs.lock().remove(&(consumer, unit));
        self.set_error(consumer, unit, None);
    }

    /// Records why a consumer cannot deliver changes to a destination, such as an index. `None` clears the error.
    pub fn set_error(&self, consumer: &'static str, unit: u128, error: Option<String>) {
        let mut errors = self.errors.lock();
        match error {
            Some(error) => errors.insert((consumer, unit), error),
            None => errors.remove(&(consumer, unit)),
        };
    }

    /// Returns the delivery errors of one change log consumer, by destination (such as an index).
    pub fn errors(&self, consumer: &'static str) -> Vec<(u128, String)> {
        let errors = self.errors.lock();
        errors.range((consumer, 0)..=(consumer, u128::MAX)).map(|((_, unit), error)| (*unit, error.clone())).collect()
    }

    /// Returns the total backlog of each consumer that runs on this replica.
    pub fn by_consumer(&self) -> BTreeMap<&'static str, Backlog> {
        let mut all: BTreeMap<&'static str, Backlog> = BTreeMap::new();
        let last_change = self.last_change();
        for ((consumer, _), reported) in self.backlogs.lock().iter() {
            let sum = all.entry(consumer).or_default();
            *sum = sum.merge(reported.current(last_change));
        }
        all
    }

    /// Returns the backlogs of one change log consumer, by destination (such as an index).
    pub fn of(&self, consumer: &'static str) -> Vec<(u128, Backlog)> {
        let last_change = self.last_change();
        let backlogs = self.backlogs.lock();
        let units = backlogs.range((consumer, 0)..=(consumer, u128::MAX));
        units.map(|((_, unit), reported)| (*unit, reported.current(last_change))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty() -> Backlogs {
        Backlogs::new(watch::channel(ChangeFeedStatus::default()).1)
    }

    #[test]
    fn backlog_age_grows_until_the_backlog_is_empty() {
        let backlogs = empty();
        let age_ms = |now_ms| backlogs.by_consumer().get("indexes").map(|all| (all.count, all.age_ms(now_ms)));
        assert_eq!(age_ms(9), None);
        backlogs.register("indexes", 1);
        assert_eq!(age_ms(9), Some((0, 0)));
        backlogs.update("indexes", 1, Backlog { count: 3, oldest_ms: Some(100) });
        backlogs.update("indexes", 2, Backlog { count: 1, oldest_ms: Some(140) });
        backlogs.update("triggers", 1, Backlog { count: 1, oldest_ms: Some(20) });
        assert_eq!(age_ms(150), Some((4, 50)));
        backlogs.update("indexes", 1, Backlog { count: 2, oldest_ms: None });
        backlogs.register("indexes", 1);
        assert_eq!(age_ms(200), Some((3, 100)), "an update without a time must keep the previous oldest time");
        backlogs.update("indexes", 1, Backlog::default());
        backlogs.remove("indexes", 2);
        assert_eq!(age_ms(200), Some((0, 0)));
        assert_eq!(backlogs.of("triggers"), [(1, Backlog { count: 1, oldest_ms: Some(20) })]);
    }

    #[test]
    fn backlog_after_a_cursor_grows_with_the_change_log_while_the_consumer_reports_nothing() {
        let (feed_status, receiver) = watch::channel(ChangeFeedStatus::default());
        let append_up_to = |last| feed_status.send_modify(|status| status.last_change = SequenceNumber(last));
        let backlogs = Backlogs::new(receiver);
        append_up_to(12);
        backlogs.update_cursor("regions", 1, SequenceNumber(10), Some(100));
        backlogs.update("expiry", 0, Backlog { count: 1, oldest_ms: Some(5) });
        append_up_to(50);
        assert_eq!(backlogs.of("regions"), [(1, Backlog { count: 40, oldest_ms: Some(100) })]);
        assert_eq!(backlogs.by_consumer().values().map(|all| all.count).collect::<Vec<_>>(), [1, 40]);
        backlogs.update_cursor("regions", 1, SequenceNumber(50), None);
        append_up_to(51);
        assert_eq!(backlogs.of("regions"), [(1, Backlog { count: 1, oldest_ms: None })]);
    }

    #[test]
    fn delivery_error_is_kept_until_cleared_or_until_the_backlog_is_removed() {
        let backlogs = empty();
        for (consumer, unit) in [("a", 1), ("b", 1), ("b", 2), ("b", 3)] {
            backlogs.set_error(consumer, unit, Some("refused".to_owned()));
        }
        backlogs.set_error("b", 1, None);
        backlogs.remove("b", 2);
        assert_eq!(backlogs.errors("b"), [(3, "refused".to_owned())]);
    }

    #[test]
    fn backlogs_are_tracked_separately_per_change_consumer_and_target() {
        let (backlogs, since) = (empty(), |ms| Backlog { count: 1, oldest_ms: Some(ms) });
        for (consumer, unit, ms) in
            [("a", 1, 1), ("b", 0, 2), ("b", 1, 3), ("b", u128::MAX, 4), ("b", 0, 5), ("c", 0, 6)]
        {
            backlogs.update(consumer, unit, since(ms));
        }
        backlogs.remove("b", 1);
        assert_eq!(backlogs.of("b"), [(0, since(5)), (u128::MAX, since(4))]);
        let sums = [("a", since(1)), ("b", Backlog { count: 2, oldest_ms: Some(4) }), ("c", since(6))];
        assert_eq!(backlogs.by_consumer(), sums.into());
        assert_eq!(since(9).merge(Backlog::default()), since(9));
        assert_eq!(Backlog::default().merge(since(9)), since(9));
        assert_eq!(since(9).age_ms(5), 0, "a change with a future timestamp must have age 0");
    }
}

//! How far the consumers of a partition's changes (indexes, triggers, expiry) are behind its writes, while it is led here.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The changes that one or several consumers have not dealt with yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    pub count: u64,
    /// The time of the oldest change, in milliseconds since 1970; `None` if there is none.
    pub oldest_ms: Option<u64>,
}

impl Backlog {
    /// For how long the oldest change has waited; 0 if there is none.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        self.oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms))
    }

    /// The sum of two backlogs.
    pub fn and(self, other: Backlog) -> Backlog {
        let oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        Backlog { count: self.count + other.count, oldest_ms }
    }
}

/// The backlogs of one partition, by the consumer's name and the number of its unit, such as an index.
#[derive(Debug, Default)]
pub struct Backlogs {
    backlogs: Mutex<BTreeMap<(&'static str, u128), Backlog>>,
    /// The latest error of each unit that cannot deliver its changes.
    errors: Mutex<BTreeMap<(&'static str, u128), String>>,
}

impl Backlogs {
    /// Adds an empty backlog for a consumer that has begun to work here.
    pub fn begin(&self, consumer: &'static str, unit: u128) {
        self.backlogs.lock().entry((consumer, unit)).or_default();
    }

    /// Sets a backlog. If `noted` has changes but not the time of the oldest one, the time from before is kept.
    pub fn note(&self, consumer: &'static str, unit: u128, noted: Backlog) {
        let mut backlogs = self.backlogs.lock();
        let backlog = backlogs.entry((consumer, unit)).or_default();
        let oldest_ms = noted.oldest_ms.or(backlog.oldest_ms).filter(|_| noted.count > 0);
        *backlog = Backlog { count: noted.count, oldest_ms };
    }

    /// Removes the backlog of a consumer that does not work here any more: another replica leads, or its unit was deleted.
    pub fn forget(&self, consumer: &'static str, unit: u128) {
        self.backlogs.lock().remove(&(consumer, unit));
        self.set_error(consumer, unit, None);
    }

    /// Records why a unit cannot deliver its changes. `None`: it delivers again.
    pub fn set_error(&self, consumer: &'static str, unit: u128, error: Option<String>) {
        let mut errors = self.errors.lock();
        match error {
            Some(error) => errors.insert((consumer, unit), error),
            None => errors.remove(&(consumer, unit)),
        };
    }

    /// The errors of one consumer, by unit.
    pub fn errors(&self, consumer: &'static str) -> Vec<(u128, String)> {
        let errors = self.errors.lock();
        errors.range((consumer, 0)..=(consumer, u128::MAX)).map(|((_, unit), error)| (*unit, error.clone())).collect()
    }

    /// The sum of the backlogs of each consumer that works here.
    pub fn by_consumer(&self) -> BTreeMap<&'static str, Backlog> {
        let mut all: BTreeMap<&'static str, Backlog> = BTreeMap::new();
        for ((consumer, _), backlog) in self.backlogs.lock().iter() {
            let sum = all.entry(consumer).or_default();
            *sum = sum.and(*backlog);
        }
        all
    }

    /// The backlogs of one consumer, by unit.
    pub fn of(&self, consumer: &'static str) -> Vec<(u128, Backlog)> {
        let backlogs = self.backlogs.lock();
        backlogs.range((consumer, 0)..=(consumer, u128::MAX)).map(|((_, unit), backlog)| (*unit, *backlog)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_grows_until_nothing_waits() {
        let backlogs = Backlogs::default();
        let age_ms = |now_ms| backlogs.by_consumer().get("indexes").map(|all| (all.count, all.age_ms(now_ms)));
        assert_eq!(age_ms(9), None);
        backlogs.begin("indexes", 1);
        assert_eq!(age_ms(9), Some((0, 0)));
        backlogs.note("indexes", 1, Backlog { count: 3, oldest_ms: Some(100) });
        backlogs.note("indexes", 2, Backlog { count: 1, oldest_ms: Some(140) });
        backlogs.note("triggers", 1, Backlog { count: 1, oldest_ms: Some(20) });
        assert_eq!(age_ms(150), Some((4, 50)));
        backlogs.note("indexes", 1, Backlog { count: 2, oldest_ms: None });
        backlogs.begin("indexes", 1);
        assert_eq!(age_ms(200), Some((3, 100)), "it is still the oldest that is known");
        backlogs.note("indexes", 1, Backlog::default());
        backlogs.forget("indexes", 2);
        assert_eq!(age_ms(200), Some((0, 0)));
        assert_eq!(backlogs.of("triggers"), [(1, Backlog { count: 1, oldest_ms: Some(20) })]);
    }

    #[test]
    fn error_is_kept_until_its_unit_delivers_or_is_forgotten() {
        let backlogs = Backlogs::default();
        for (consumer, unit) in [("a", 1), ("b", 1), ("b", 2), ("b", 3)] {
            backlogs.set_error(consumer, unit, Some("refused".to_owned()));
        }
        backlogs.set_error("b", 1, None);
        backlogs.forget("b", 2);
        assert_eq!(backlogs.errors("b"), [(3, "refused".to_owned())]);
    }

    #[test]
    fn each_unit_of_each_consumer_has_its_own_backlog() {
        let (backlogs, since) = (Backlogs::default(), |ms| Backlog { count: 1, oldest_ms: Some(ms) });
        for (consumer, unit, ms) in
            [("a", 1, 1), ("b", 0, 2), ("b", 1, 3), ("b", u128::MAX, 4), ("b", 0, 5), ("c", 0, 6)]
        {
            backlogs.note(consumer, unit, since(ms));
        }
        backlogs.forget("b", 1);
        assert_eq!(backlogs.of("b"), [(0, since(5)), (u128::MAX, since(4))]);
        let sums = [("a", since(1)), ("b", Backlog { count: 2, oldest_ms: Some(4) }), ("c", since(6))];
        assert_eq!(backlogs.by_consumer(), sums.into());
        assert_eq!(since(9).and(Backlog::default()), since(9));
        assert_eq!(Backlog::default().and(since(9)), since(9));
        assert_eq!(since(9).age_ms(5), 0, "its clock was ahead");
    }
}

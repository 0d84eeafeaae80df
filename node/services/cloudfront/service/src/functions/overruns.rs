//! Throttles a source of runs, which is a function and one viewer, while its runs keep exceeding the limit of
//! processor time, so that it cannot occupy a core.
//!
//! CloudFront throttles such functions too, by a rule that it does not publish.

use stator_environment::Holder;
use std::{collections::BTreeMap, time::Duration};

/// The number of runs in a row that may exceed the limit before their source is throttled.
const OVERRUNS_MAX: u32 = 10;
/// The time after an overrun for which a throttled source does not run.
const THROTTLE_TIME: Duration = Duration::from_secs(10);

/// For each source whose last run exceeded the limit: the number of such runs in a row, and the time of the last.
#[derive(Default)]
pub(super) struct Overruns(BTreeMap<Holder, (u32, Duration)>);

impl Overruns {
    pub fn is_throttled(&self, source: Holder, now: Duration) -> bool {
        self.0.get(&source).is_some_and(|(count, last)| *count >= OVERRUNS_MAX && now < *last + THROTTLE_TIME)
    }

    /// Records a run that has ended at the monotonic time `now`.
    pub fn record(&mut self, source: Holder, is_overrun: bool, now: Duration) {
        let count = self.0.remove(&source).map_or(0, |(count, _)| count);
        if is_overrun {
            self.0.retain(|_, (_, last)| now < *last + 2 * THROTTLE_TIME);
            self.0.insert(source, (count.saturating_add(1), now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_that_keeps_overrunning_runs_once_in_ten_seconds_until_a_run_is_within_the_limit() {
        let (mut overruns, source, start) = (Overruns::default(), Holder::of("loop"), Duration::ZERO);
        for _ in 0..OVERRUNS_MAX {
            assert!(!overruns.is_throttled(source, start));
            overruns.record(source, true, start);
        }
        assert!(overruns.is_throttled(source, start) && !overruns.is_throttled(Holder::of("other"), start));
        assert!(!overruns.is_throttled(source, THROTTLE_TIME));
        overruns.record(source, true, THROTTLE_TIME);
        assert!(overruns.is_throttled(source, THROTTLE_TIME));
        overruns.record(source, false, 2 * THROTTLE_TIME);
        overruns.record(source, true, 2 * THROTTLE_TIME);
        assert!(!overruns.is_throttled(source, 2 * THROTTLE_TIME));
    }
}

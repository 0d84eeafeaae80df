//! Shares the results of expensive reads between callers, so that ten open consoles cost about as much as one.

use stator_environment::Clock;
use std::time::Duration;
use tokio::sync::Mutex;

/// The shortest and the longest time for which a result is reused.
const REUSE_MIN: Duration = Duration::from_secs(1);
const REUSE_MAX: Duration = Duration::from_secs(10);

/// Returns how long to reuse a result that is collected from `partitions` partitions. The time grows with their number,
/// so that collecting takes a similar share of the CPU in a cluster of any size.
pub(super) fn reuse_time(partitions: usize, per_partition: Duration) -> Duration {
    per_partition.saturating_mul(u32::try_from(partitions).unwrap_or(u32::MAX)).clamp(REUSE_MIN, REUSE_MAX)
}

/// The latest result of a read, and the time on the monotonic clock at which it was complete.
pub(super) struct Cached<T>(Mutex<Option<(T, Duration)>>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Cached(Mutex::new(None))
    }
}

impl<T: Clone> Cached<T> {
    /// Returns the latest result if it is younger than `age_max`, and runs `collect` otherwise. Concurrent callers wait
    /// for the same result, so `collect` must have a timeout.
    pub async fn get(&self, clock: &dyn Clock, age_max: Duration, collect: impl Future<Output = T>) -> T {
        let mut latest = self.0.lock().await;
        if let Some((value, collected)) = &*latest
            && clock.elapsed().saturating_sub(*collected) < age_max
        {
            return value.clone();
        }
        let value = collect.await;
        *latest = Some((value.clone(), clock.elapsed()));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_environment::Environment;

    #[tokio::test]
    async fn concurrent_callers_share_one_result_until_it_expires() {
        let (cached, clock) = (Cached::<u32>::default(), Environment::system().clock);
        let get = |age_max: Duration, value: u32| {
            cached.get(&*clock, age_max, async move {
                tokio::task::yield_now().await;
                value
            })
        };
        assert_eq!(futures::future::join(get(Duration::MAX, 1), get(Duration::MAX, 2)).await, (1, 1));
        assert_eq!(get(Duration::ZERO, 3).await, 3);
        assert_eq!(get(Duration::MAX, 4).await, 3);
    }

    #[test]
    fn reuse_time_grows_with_the_partitions_within_limits() {
        let seconds = |partitions| reuse_time(partitions, Duration::from_millis(2)).as_secs();
        assert_eq!([0, 2_000, usize::MAX].map(seconds), [1, 4, 10]);
    }
}

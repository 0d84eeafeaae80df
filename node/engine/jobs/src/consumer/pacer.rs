//! Paces low-priority background work by running it in consecutive time slices. If possible, each slice starts when the
//! node is idle.

use stator_cluster::InFlightRequests;
use stator_environment::Environment;
use std::time::Duration;
use tokio::sync::Mutex;

/// Maximum delay, caused by late timers or load, that the pacer makes up for by starting later time slices sooner.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);

/// Grants time slices to the tasks that share it, one at a time.
#[derive(Default)]
pub struct Pacer {
    /// When the previous time slice ends, on the monotonic clock. The task that is next in line holds this lock, and
    /// the other tasks queue for it.
    free_from: Mutex<Duration>,
}

impl Pacer {
    /// Waits for the previous time slice to end. Then waits until the node is idle, but no longer than `max`. Returns
    /// how long the caller may work: as long as it waited for the node to become idle, clamped between `min` and `max`.
    pub async fn next(
        &self,
        environment: &Environment,
        requests: &InFlightRequests,
        min: Duration,
        max: Duration,
    ) -> Duration {
        let elapsed = || environment.clock.elapsed();
        let mut free_from = self.free_from.lock().await;
        let now = elapsed();
        if now.saturating_sub(*free_from) > CATCH_UP_MAX {
            *free_from = now;
        }
        if *free_from > now {
            environment.sleep(*free_from - now).await;
        }
        requests.idle(environment, (*free_from + max).saturating_sub(elapsed())).await;
        let time = elapsed().saturating_sub(*free_from).clamp(min, max);
        *free_from += time;
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_testkit::{TestClock, environment};
    use tokio::time::Instant;

    const SLICE_MIN: Duration = Duration::from_millis(2);
    const SLICE_MAX: Duration = Duration::from_millis(12);
    const WORK: Duration = Duration::from_millis(1);

    struct Node {
        environment: Environment,
        requests: InFlightRequests,
        pacer: Pacer,
    }

    /// Returns a node that has been idle for an hour.
    async fn idle_node() -> Node {
        let environment = environment(TestClock::starting_at(0, Duration::ZERO));
        environment.sleep(Duration::from_secs(3_600)).await;
        Node { environment, requests: InFlightRequests::default(), pacer: Pacer::default() }
    }

    impl Node {
        /// Returns the time slices that the pacer grants to one task during one second.
        async fn slices_in_one_second(&self) -> Vec<Duration> {
            let started = Instant::now();
            let mut times = Vec::new();
            while started.elapsed() < Duration::from_secs(1) {
                times.push(self.pacer.next(&self.environment, &self.requests, SLICE_MIN, SLICE_MAX).await);
                tokio::time::sleep(WORK).await;
            }
            times
        }
    }

    fn assert_total_is_one_second(times: impl IntoIterator<Item = Duration>) {
        let time: Duration = times.into_iter().sum();
        assert!((0.95..1.05).contains(&time.as_secs_f64()), "the slices granted in one second add up to {time:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn busy_node_gives_background_work_the_same_total_time_in_longer_slices() {
        let node = idle_node().await;
        let when_idle = node.slices_in_one_second().await;
        assert!(when_idle.iter().all(|time| *time < 2 * SLICE_MIN), "{when_idle:?}");
        assert_total_is_one_second(when_idle);

        let _endless = node.requests.begin();
        let when_busy = node.slices_in_one_second().await;
        assert!(when_busy[1..].iter().all(|time| (SLICE_MAX - SLICE_MIN..=SLICE_MAX).contains(time)), "{when_busy:?}");
        assert_total_is_one_second(when_busy);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_background_tasks_together_get_no_more_time_than_a_single_task() {
        let node = idle_node().await;
        let (some, others) = tokio::join!(node.slices_in_one_second(), node.slices_in_one_second());
        assert!(some.len() > 50 && others.len() > 50, "{} and {}", some.len(), others.len());
        assert_total_is_one_second(some.into_iter().chain(others));
    }
}

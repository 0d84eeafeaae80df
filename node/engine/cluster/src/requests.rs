//! Counts the requests in flight on this node's replicas, so that low-priority background work can run while there are
//! none.

use stator_environment::Environment;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use tokio::sync::Notify;

#[derive(Default)]
pub struct InFlightRequests {
    in_flight: AtomicUsize,
    idle: Notify,
}

/// A guard that counts one request as in flight until the guard is dropped.
pub struct InFlightGuard<'a>(&'a InFlightRequests);

impl InFlightRequests {
    pub fn begin(&self) -> InFlightGuard<'_> {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        InFlightGuard(self)
    }

    /// Waits until no request is in flight on this node. The timeout is needed because a busy node may never be idle.
    pub async fn idle(&self, environment: &Environment, timeout: Duration) {
        // Register for notifications before reading the count, so that a notification between the two steps is not
        // missed.
        let idle = self.idle.notified();
        if self.in_flight.load(Ordering::Acquire) > 0 && !timeout.is_zero() {
            environment.timeout(timeout, idle).await;
        }
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn idle_wait_ends_when_last_request_finishes_or_on_timeout() {
        let (requests, environment) = (InFlightRequests::default(), Environment::system());
        let started = Instant::now();
        requests.idle(&environment, TIMEOUT).await;
        assert_eq!(started.elapsed(), Duration::ZERO, "the wait should end immediately if no request is in flight");

        let one = async {
            let _first = requests.begin();
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        let other = async {
            let _second = requests.begin();
            tokio::time::sleep(Duration::from_secs(2)).await;
        };
        let idle = async {
            requests.idle(&environment, TIMEOUT).await;
            started.elapsed()
        };
        let ((), (), waited) = tokio::join!(one, other, idle);
        assert_eq!(waited.as_secs(), 2, "the wait should end when the last request finishes");

        let _endless = requests.begin();
        requests.idle(&environment, TIMEOUT).await;
        assert_eq!(started.elapsed().as_secs(), 7, "the wait should end at the timeout");
    }
}

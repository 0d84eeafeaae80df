//! Runs the modular powers of SRP and RSA, which anybody can cause, so that they cannot delay requests for tables.
//!
//! Each job gets a new thread, which costs far less than the job. The threads of `Environment::blocking` are not used,
//! because they also write to the disk, and a thread cannot raise its priority again.

use crate::{
    api::{Answer, generated::errors},
    unavailable,
};
use prometheus_client::metrics::counter::Counter;
use stator_environment::{Environment, FairPool, Holder};
use std::{thread, time::Duration};
use tokio::sync::oneshot;

/// The most jobs that wait or run. One user pool gets at most half.
const JOBS_MAX: usize = 512;
/// With this many waiting jobs, the threads pause between jobs while the cores are busy. Single sign-ins never do.
const FLOOD_JOBS_MIN: usize = 16;
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Threads {
    environment: Environment,
    admitted: FairPool,
    running: FairPool,
    /// Generating keys takes up to seconds, so it has its own slot.
    pub key_generation: FairPool,
    throttles: Counter,
}

impl Threads {
    pub fn new(environment: Environment, throttles: Counter) -> Threads {
        let threads = thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        let (admitted, running) = (FairPool::new(JOBS_MAX), FairPool::taking_turns(threads));
        Threads { environment, admitted, running, key_generation: FairPool::taking_turns(1), throttles }
    }

    /// Runs a job for a user pool. Fails with `TooManyRequestsException` if it cannot start in time.
    pub async fn run<T: Send + 'static>(&self, pool_id: &str, job: impl FnOnce() -> T + Send + 'static) -> Answer<T> {
        let holder = Holder::of(pool_id);
        let throttled = || {
            self.throttles.inc();
            errors::TOO_MANY_REQUESTS.response("The user pool gets too many requests: try again later.")
        };
        let admitted = self.admitted.try_take(holder, 1).ok_or_else(throttled)?;
        let running = self.environment.timeout(WAIT_MAX, self.running.take(holder, 1)).await.ok_or_else(throttled)?;
        let is_flood = self.admitted.used().saturating_sub(self.running.used()) >= FLOOD_JOBS_MIN;
        let (sender, result) = oneshot::channel();
        let work = move || {
            let _admitted = admitted;
            drop(sender.send(job()));
            is_flood.then_some(running)
        };
        self.environment.tasks.spawn_low_priority("user-pools", Box::new(work)).map_err(unavailable)?;
        result.await.map_err(unavailable)
    }
}

//! A seeded runtime, random source and task spawner.

use crate::TestClock;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, Random, Task, Tasks};
use std::{sync::Arc, time::Duration};
use tokio::task::AbortHandle;

/// Runs a test on one thread with paused time. `seed` determines the order in which `select!` polls its branches.
pub fn simulate<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.build().expect("the tokio runtime should start").block_on(test)
}

/// Returns the production environment with its clock replaced by `clock`.
pub fn environment(clock: Arc<TestClock>) -> Environment {
    Environment { clock, ..Environment::system() }
}

/// A linear congruential generator with the constants of Knuth's MMIX. The same seed always gives the same bytes.
pub struct SeededRandom(Mutex<u64>);

impl SeededRandom {
    /// Creates a generator whose initial state is `seed`.
    pub fn new(seed: u64) -> Arc<SeededRandom> {
        Arc::new(SeededRandom(Mutex::new(seed)))
    }

    /// Advances the generator and returns its state. Only the high bits are of good quality.
    pub fn next_state(&self) -> u64 {
        let mut state = self.0.lock();
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *state
    }
}

impl Random for SeededRandom {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| (self.next_state() >> 56) as u8);
    }
}

/// The tasks of one node. Blocking work runs on the runtime's own thread, so that its order is deterministic.
#[derive(Default)]
pub struct TestTasks {
    blocking_delay: Duration,
    handles: Mutex<Vec<AbortHandle>>,
}

impl TestTasks {
    /// Returns a spawner that waits `blocking_delay` before it runs blocking work, like a slow disk.
    pub fn with_blocking_delay(blocking_delay: Duration) -> Arc<TestTasks> {
        Arc::new(TestTasks { blocking_delay, handles: Mutex::default() })
    }

    /// Aborts all tasks that were spawned so far, as a crash of the node does.
    pub fn abort_all(&self) {
        let handles = std::mem::take(&mut *self.handles.lock());
        handles.iter().for_each(AbortHandle::abort);
    }
}

impl Tasks for TestTasks {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        let task = tokio::spawn(future);
        let mut handles = self.handles.lock();
        if handles.len() == handles.capacity() {
            handles.retain(|handle| !handle.is_finished());
        }
        handles.push(task.abort_handle());
        Task::new(task)
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let delay = self.blocking_delay;
        Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            work();
        })
    }
}

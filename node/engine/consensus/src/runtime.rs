//! The async runtime for openraft: tokio's timers and channels, with the clock, randomness and task spawner of the
//! node's environment.
//!
//! openraft reads the time and spawns tasks through static functions, so the environment is stored in a task-local.
//! Every future that calls into openraft runs inside [`scope`], as does every task that openraft spawns from there.
//! This lets one process run several nodes, each with its own clock.

#![allow(clippy::disallowed_methods, reason = "this module adapts the node's environment to openraft")]

use futures::FutureExt;
use openraft_rt::{AsyncRuntime, Instant, OptionalSend, deterministic_rng::DeterministicRng};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use stator_environment::{Clock, Environment, SystemClock};
use std::{
    fmt,
    future::Future,
    ops::{Add, AddAssign, Sub, SubAssign},
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::oneshot;

tokio::task_local! {
    static ENVIRONMENT: Arc<Environment>;
}

/// Runs `future` with `environment` as the task-local environment that openraft uses.
pub(crate) fn scope<F: Future>(environment: Arc<Environment>, future: F) -> impl Future<Output = F::Output> {
    ENVIRONMENT.scope(environment, future)
}

/// Calls `function` with `environment` as the task-local environment that openraft uses.
pub(crate) fn scope_sync<T>(environment: Arc<Environment>, function: impl FnOnce() -> T) -> T {
    ENVIRONMENT.sync_scope(environment, function)
}

/// Reads the current node's monotonic clock. If no task-local environment is set, falls back to the system clock, which
/// openraft then uses only to print metrics.
fn elapsed() -> Duration {
    ENVIRONMENT.try_with(|environment| environment.clock.elapsed()).unwrap_or_else(|_| SystemClock.elapsed())
}

fn real_duration(duration: Duration) -> Duration {
    ENVIRONMENT.try_with(|environment| environment.clock.real_duration(duration)).unwrap_or(duration)
}

/// An instant on the node's monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct StatorInstant(pub(crate) Duration);

impl Add<Duration> for StatorInstant {
    type Output = StatorInstant;

    fn add(self, duration: Duration) -> StatorInstant {
        StatorInstant(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for StatorInstant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for StatorInstant {
    type Output = StatorInstant;

    fn sub(self, duration: Duration) -> StatorInstant {
        StatorInstant(self.0.saturating_sub(duration))
    }
}

impl SubAssign<Duration> for StatorInstant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for StatorInstant {
    type Output = Duration;

    fn sub(self, earlier: StatorInstant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Instant for StatorInstant {
    fn now() -> StatorInstant {
        StatorInstant(elapsed())
    }
}

/// The reason why an openraft task ended without a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum TaskError {
    #[error("the task panicked")]
    Panicked,
    #[error("a Raft background task was stopped before it finished")]
    Stopped,
}

/// A future for the result of a spawned task. Dropping it does not cancel the task.
pub(crate) struct TaskResult<T>(oneshot::Receiver<Result<T, TaskError>>);

impl<T> Future for TaskResult<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map(|received| received.unwrap_or(Err(TaskError::Stopped)))
    }
}

pub(crate) struct StatorRuntime(TokioRuntime);

impl fmt::Debug for StatorRuntime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("StatorRuntime")
    }
}

impl AsyncRuntime for StatorRuntime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = TaskResult<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = StatorInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <DeterministicRng<TokioRuntime> as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> TaskResult<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            let result = AssertUnwindSafe(future).catch_unwind().await;
            // A send error only means that the caller dropped the join handle, as it does for most tasks.
            let _ = sender.send(result.map_err(|_| TaskError::Panicked));
        };
        match ENVIRONMENT.try_with(Arc::clone) {
            Ok(environment) => {
                let tasks = environment.tasks.clone();
                tasks.spawn("raft", Box::pin(scope(environment, task)));
            }
            Err(_) => drop(tokio::spawn(task)),
        }
        TaskResult(receiver)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(real_duration(duration))
    }

    fn sleep_until(deadline: StatorInstant) -> Self::Sleep {
        Self::sleep(deadline - StatorInstant::now())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(real_duration(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: StatorInstant, future: F) -> Self::Timeout<R, F> {
        Self::timeout(deadline - StatorInstant::now(), future)
    }

    fn is_panic(end: &TaskError) -> bool {
        *end == TaskError::Panicked
    }

    /// Returns a newly seeded random number generator on each call. That is sufficient, because openraft uses it only
    /// for election timeouts and tick offsets.
    fn thread_rng() -> Self::ThreadLocalRng {
        let seed = ENVIRONMENT.try_with(|environment| environment.random.next_u64()).unwrap_or_default();
        // `DeterministicRng::scope` is the only way to seed openraft's random number generator without depending
        // directly on the `rand` crate.
        DeterministicRng::<TokioRuntime>::scope(seed, async { DeterministicRng::<TokioRuntime>::thread_rng() })
            .now_or_never()
            .expect("the future has no await point, so it should be ready immediately")
    }

    fn new(threads: usize) -> StatorRuntime {
        StatorRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

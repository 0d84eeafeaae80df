//! openraft's runtime: tokio, with the clock, the random source and the tasks of the node's environment.
//!
//! openraft calls static functions for these, and the simulation runs many nodes in one process. So the instance's
//! context is a task-local value, which each spawned task inherits.

#![allow(clippy::disallowed_methods, reason = "this module adapts the node's environment to openraft")]

use super::{
    Context,
    channels::{MpscChannel, WatchChannel},
};
use futures::FutureExt;
use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use rand::{SeedableRng, rngs::Xoshiro256PlusPlus};
use std::{
    ops::{Add, AddAssign, Sub, SubAssign},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time};

tokio::task_local! {
    static CONTEXT: Arc<Context>;
}

pub(super) fn scope<F: Future>(context: Arc<Context>, future: F) -> impl Future<Output = F::Output> {
    CONTEXT.scope(context, future)
}

/// Converts a duration on the node's clock to one for tokio. It is never rounded to zero, because openraft would then
/// retry forever on the simulation's paused clock.
fn real_duration(duration: Duration) -> Duration {
    let real = CONTEXT.try_with(|context| context.node.environment.clock.real_duration(duration));
    real.unwrap_or(duration).max(Duration::from_nanos(1))
}

/// A time on the node's monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Instant(pub(super) Duration);

impl openraft::Instant for Instant {
    /// Returns zero outside a [`scope`], where openraft needs the time only for its log output.
    fn now() -> Instant {
        Instant(CONTEXT.try_with(|context| context.node.now()).unwrap_or_default())
    }

    fn checked_add(&self, duration: Duration) -> Option<Instant> {
        self.0.checked_add(duration).map(Instant)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Instant> {
        self.0.checked_sub(duration).map(Instant)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(duration))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = time::Sleep;
    type Instant = Instant;
    type TimeoutError = time::error::Elapsed;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = time::Timeout<F>;
    type ThreadLocalRng = Xoshiro256PlusPlus;
    type Mpsc = MpscChannel;
    type Watch = WatchChannel;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    /// A panic stops the node, because openraft would run on without the task.
    fn spawn<F: Future<Output: Send + 'static> + Send + 'static>(future: F) -> oneshot::Receiver<F::Output> {
        let (context, (sender, receiver)) = (CONTEXT.get(), oneshot::channel());
        // An async block would need twice the memory of the future.
        let task = AssertUnwindSafe(future).catch_unwind().map(|result| match result {
            Ok(output) => _ = sender.send(output),
            Err(_) => CONTEXT.get().fail("Raft or its state machine panicked"),
        });
        context.node.spawn("raft", scope(context.clone(), task));
        receiver
    }

    /// `spawn` reports panics itself.
    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn sleep(duration: Duration) -> time::Sleep {
        time::sleep(real_duration(duration))
    }

    fn sleep_until(deadline: Instant) -> time::Sleep {
        Self::sleep(deadline - <Instant as openraft::Instant>::now())
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> time::Timeout<F> {
        time::timeout(real_duration(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> time::Timeout<F> {
        Self::timeout(deadline - <Instant as openraft::Instant>::now(), future)
    }

    fn thread_rng() -> Xoshiro256PlusPlus {
        SeedableRng::seed_from_u64(CONTEXT.with(|context| context.node.environment.random.next_u64()))
    }

    fn new(threads: usize) -> Runtime {
        Runtime(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

//! The queue in which invocations wait for an instance while the node is full or their function has its share.
//!
//! Only the first invocation with a share asks the pool for an instance, so small functions cannot starve a large one.
//! While it does not fit, smaller ones pass it. Its share limits theirs, so the pool drains for it.
//! Synchronous and background invocations are two classes that take turns, so neither starves the other. Within a
//! class, functions take turns, and the invocations of each start in order of arrival.

use crate::{
    RunnerSettings,
    deployment::{RunError, WaitOptions},
    metrics::Metrics,
};
use stator_environment::{Environment, FairPool, Holder, Share};
use std::{
    future::ready,
    ops::ControlFlow::{self, Break, Continue},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use tokio::sync::Notify;

pub(crate) struct WaitQueue {
    /// Held by the first invocation. Only the next of each class waits for it, so the classes alternate.
    first: tokio::sync::Mutex<()>,
    /// The memory of the first invocation in MiB, once it has found no room.
    blocked_mb: AtomicU32,
    synchronous: Class,
    background: Class,
    environment: Environment,
    metrics: Arc<Metrics>,
}

struct Class {
    /// Held by each function's next invocation. Only that waits for a share, so the classes alternate there too.
    next_of_function: FairPool,
    /// Held by the class's next invocation.
    turn: FairPool,
    invocations: FairPool,
    /// For the invocations' payloads.
    bytes: FairPool,
}

/// An invocation, or the start of a provisioned instance.
pub(crate) struct Waiter {
    pub function: Holder,
    pub payload_bytes: usize,
    pub memory_mb: u32,
}

/// Counts an invocation as queued until it is dropped.
struct Entry<'q> {
    queue: &'q WaitQueue,
    _shares: [Share; 2],
    bytes: usize,
    since: Duration,
    outcome: &'static str,
}

impl WaitQueue {
    pub fn new(settings: &RunnerSettings, environment: Environment, metrics: Arc<Metrics>) -> WaitQueue {
        let [synchronous, background] = [(); 2].map(|()| Class {
            next_of_function: FairPool::with_limit(0, usize::MAX / 2),
            turn: FairPool::taking_turns(1),
            invocations: FairPool::new(2 * settings.queued_max),
            bytes: FairPool::new(2 * settings.queued_bytes_max),
        });
        WaitQueue {
            first: tokio::sync::Mutex::new(()),
            blocked_mb: AtomicU32::new(0),
            synchronous,
            background,
            environment,
            metrics,
        }
    }

    pub fn len(&self) -> usize {
        self.synchronous.invocations.used() + self.background.invocations.used()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Queues an invocation. Once `share` is ready and it is the first, or smaller than a first one that does not fit,
    /// calls `acquire` after each notification of `available`, until the result is not [`RunError::NoCapacity`]. Until
    /// then, calls `take_provisioned` instead, because other functions cannot use a provisioned instance.
    ///
    /// # Errors
    /// `NoCapacity` if the function has its share of the class, the deadline passes or the wait is cancelled.
    pub async fn wait<T, F: Future<Output = Result<T, RunError>>>(
        &self,
        options: &WaitOptions,
        Waiter { function, payload_bytes, memory_mb }: Waiter,
        available: &Notify,
        share: impl Future<Output = ()>,
        acquire: impl Fn() -> F,
        take_provisioned: impl Fn() -> Option<T>,
    ) -> Result<T, RunError> {
        let class = if options.is_background { &self.background } else { &self.synchronous };
        let mut entry = self.enter(class, function, payload_bytes).ok_or(RunError::NoCapacity)?;
        let waiting = async {
            let admission = async {
                let next = class.next_of_function.take(function, 1).await;
                share.await;
                next
            };
            let _next = match unless(admission, available, || ready(take_provisioned())).await {
                Continue(next) => next,
                Break(instance) => return Ok(instance),
            };
            let locking = async {
                let turn = class.turn.take(function, 1).await;
                let first = self.first.lock().await;
                self.blocked_mb.store(0, Ordering::Relaxed);
                (first, turn)
            };
            let pass = || async {
                match memory_mb < self.blocked_mb.load(Ordering::Relaxed) {
                    true => acquire().await.ok(),
                    false => take_provisioned(),
                }
            };
            let _first = match unless(locking, available, pass).await {
                Continue(first) => first,
                Break(instance) => return Ok(instance),
            };
            loop {
                // Subscribe before the attempt, so that an instance that becomes free in between is not missed.
                let notified = available.notified();
                match acquire().await {
                    Err(RunError::NoCapacity) if self.blocked_mb.swap(memory_mb, Ordering::Relaxed) != memory_mb => {
                        available.notify_waiters();
                    }
                    Err(RunError::NoCapacity) => notified.await,
                    result => return result,
                }
            }
        };
        let (outcome, result) = tokio::select! {
            biased;
            () = options.cancelled.cancelled() => ("cancelled", Err(RunError::NoCapacity)),
            result = self.environment.timeout(options.deadline.saturating_sub(entry.since), waiting) => match result {
                Some(Ok(acquired)) => ("admitted", Ok(acquired)),
                Some(Err(error)) => ("closed", Err(error)),
                None => ("timeout", Err(RunError::NoCapacity)),
            },
        };
        entry.outcome = outcome;
        result
    }

    fn enter(&self, class: &Class, function: Holder, bytes: usize) -> Option<Entry<'_>> {
        let shares = class.invocations.try_take(function, 1).zip(class.bytes.try_take(function, bytes));
        let Some(_shares) = shares.map(<[Share; 2]>::from) else {
            self.metrics.record_wait("full", Duration::ZERO);
            return None;
        };
        self.metrics.queued_bytes.inc_by(bytes as i64);
        self.metrics.queued_invocations.inc();
        Some(Entry { queue: self, _shares, bytes, since: self.environment.clock.elapsed(), outcome: "cancelled" })
    }
}

/// Waits for `future`, unless `attempt` succeeds first. That runs now, and after each notification of `available`.
async fn unless<G, T, F: Future<Output = Option<T>>>(
    future: impl Future<Output = G>,
    available: &Notify,
    attempt: impl Fn() -> F,
) -> ControlFlow<T, G> {
    let mut future = pin!(future);
    loop {
        let notified = available.notified();
        if let Some(instance) = attempt().await {
            return Break(instance);
        }
        tokio::select! {
            biased;
            output = &mut future => return Continue(output),
            () = notified => {}
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let queue = self.queue;
        queue.metrics.queued_bytes.dec_by(self.bytes as i64);
        queue.metrics.queued_invocations.dec();
        let (outcome, waited) = (self.outcome, queue.environment.clock.elapsed().saturating_sub(self.since));
        queue.metrics.record_wait(outcome, waited);
        tracing::debug!(outcome, ?waited, "an invocation left the queue for function instances");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use prometheus_client::registry::Registry;
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };
    use tokio_util::sync::CancellationToken;

    /// A queue for three invocations and 100 bytes of one function, in front of a pool that is a list of numbers.
    struct Fixture {
        queue: WaitQueue,
        free: Mutex<Vec<u32>>,
        available: Notify,
    }

    impl Fixture {
        fn new() -> Fixture {
            let settings = RunnerSettings { queued_max: 3, queued_bytes_max: 100, ..RunnerSettings::new("/".into()) };
            let metrics = Arc::new(Metrics::new(&mut Registry::default()));
            let queue = WaitQueue::new(&settings, Environment::system(), metrics);
            Fixture { queue, free: Mutex::default(), available: Notify::new() }
        }

        fn options(&self, seconds: u64) -> WaitOptions {
            let deadline = self.queue.environment.clock.elapsed() + Duration::from_secs(seconds);
            WaitOptions { deadline, cancelled: CancellationToken::new(), is_background: false }
        }

        async fn wait(&self, options: &WaitOptions, bytes: usize) -> Option<u32> {
            self.wait_as("f", options, bytes).await
        }

        async fn wait_as(&self, function: &str, options: &WaitOptions, bytes: usize) -> Option<u32> {
            let acquire = || std::future::ready(self.free.lock().pop().ok_or(RunError::NoCapacity));
            let entry = Waiter { function: Holder::of(function), payload_bytes: bytes, memory_mb: 128 };
            self.queue.wait(options, entry, &self.available, async {}, acquire, || None).await.ok()
        }

        fn release(&self, instance: u32) {
            self.free.lock().push(instance);
            self.available.notify_waiters();
        }
    }

    fn poll<F: Future>(future: &mut Pin<&mut F>) -> Poll<F::Output> {
        future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn invocations_get_instances_in_order_of_arrival_and_cancelled_ones_are_skipped() {
        let fixture = Fixture::new();
        let (options, cancelled) = (fixture.options(3_600), fixture.options(3_600));
        let mut first = pin!(fixture.wait(&options, 1));
        let mut second = pin!(fixture.wait(&cancelled, 1));
        let mut third = pin!(fixture.wait(&options, 1));
        assert_eq!([poll(&mut first), poll(&mut second), poll(&mut third)], [Poll::Pending; 3]);
        fixture.release(1);
        assert_eq!([poll(&mut third), poll(&mut second)], [Poll::Pending; 2]);
        assert_eq!(first.await, Some(1));
        fixture.release(2);
        cancelled.cancelled.cancel();
        assert_eq!((second.await, third.await), (None, Some(2)));
        assert!(fixture.queue.is_empty());
    }

    #[tokio::test]
    async fn background_invocations_enter_a_queue_full_of_synchronous_ones_and_get_every_second_instance() {
        let fixture = Fixture::new();
        let synchronous = fixture.options(3_600);
        let background = WaitOptions { is_background: true, ..fixture.options(3_600) };
        let arrivals = [&synchronous, &synchronous, &synchronous, &background, &background];
        let mut waits = arrivals.map(|options| Box::pin(fixture.wait(options, 1)));
        assert!(waits.iter_mut().all(|wait| poll(&mut wait.as_mut()).is_pending()));
        let mut admitted = Vec::new();
        for instance in 0..5 {
            fixture.release(instance);
            for (at, wait) in waits.iter_mut().enumerate() {
                if !admitted.contains(&at) && poll(&mut wait.as_mut()).is_ready() {
                    admitted.push(at);
                }
            }
        }
        assert_eq!(admitted, [0, 3, 1, 4, 2]);
    }

    #[tokio::test]
    async fn other_function_enters_a_queue_that_one_function_has_filled_and_passes_its_backlog() {
        let fixture = Fixture::new();
        let options = fixture.options(3_600);
        let mut waits = ["f", "f", "f", "g"].map(|function| Box::pin(fixture.wait_as(function, &options, 1)));
        assert!(waits.iter_mut().all(|wait| poll(&mut wait.as_mut()).is_pending()));
        assert_eq!(poll(&mut pin!(fixture.wait(&options, 1))), Poll::Ready(None));
        for (instance, at) in [(1, 0), (2, 3), (3, 1), (4, 2)] {
            fixture.release(instance);
            assert_eq!(poll(&mut waits[at].as_mut()), Poll::Ready(Some(instance)));
        }
    }

    #[tokio::test]
    async fn invocation_behind_the_first_takes_its_provisioned_instance_once_that_is_idle() {
        let (fixture, provisioned) = (Fixture::new(), Mutex::new(None));
        let (options, full) = (fixture.options(3_600), || std::future::ready(Err(RunError::NoCapacity)));
        let mut first = pin!(fixture.wait(&options, 1));
        let (entry, take) =
            (Waiter { function: Holder::of("g"), payload_bytes: 1, memory_mb: 128 }, || provisioned.lock().take());
        let mut second = pin!(fixture.queue.wait(&options, entry, &fixture.available, async {}, full, take));
        assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
        *provisioned.lock() = Some(7);
        fixture.available.notify_waiters();
        assert_eq!((poll(&mut first), second.await.ok()), (Poll::Pending, Some(7)));
    }

    #[tokio::test]
    async fn invocation_is_throttled_after_its_deadline_or_if_the_queue_is_full_by_bytes_or_by_count() {
        let fixture = Fixture::new();
        assert_eq!(fixture.wait(&fixture.options(0), 100).await, None);
        let options = fixture.options(3_600);
        let enter = |bytes| fixture.queue.enter(&fixture.queue.synchronous, Holder::of("f"), bytes).unwrap();
        let _large = enter(60);
        assert_eq!(poll(&mut pin!(fixture.wait(&options, 81))), Poll::Ready(None));
        assert_eq!(poll(&mut pin!(fixture.wait(&options, 80))), Poll::Pending);
        let _small = [enter(1), enter(1)];
        assert_eq!(poll(&mut pin!(fixture.wait(&options, 1))), Poll::Ready(None));
        let metrics = &fixture.queue.metrics;
        assert_eq!((metrics.queued_invocations.get(), metrics.queued_bytes.get()), (3, 62));
    }
}

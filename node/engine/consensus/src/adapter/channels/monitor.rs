//! A monitor for tasks: a lock with a condition variable.

use super::Mutex;
use slab::Slab;
use std::{
    future::poll_fn,
    task::{Context, Poll, Waker, ready},
};

pub(super) struct Monitor<S>(Mutex<(S, Waiters)>);

#[derive(Default)]
pub(super) struct Waiters {
    wakers: Slab<Waker>,
    /// Counts the calls of `wake_all`, each of which invalidates all keys of `wakers`.
    generation: u64,
}

/// Removes the waker of a wait that is cancelled.
struct Wait<'a, S> {
    monitor: &'a Monitor<S>,
    /// The waker's generation and key.
    registration: Option<(u64, usize)>,
}

impl<S> Monitor<S> {
    pub(super) fn new(state: S) -> Monitor<S> {
        Monitor(Mutex::new((state, Waiters::default())))
    }

    pub(super) fn with<R>(&self, action: impl FnOnce(&mut S, &mut Waiters) -> R) -> R {
        let (state, waiters) = &mut *self.0.lock();
        action(state, waiters)
    }

    /// Repeats `attempt` after each [`Waiters::wake_all`] until it returns a value.
    pub(super) fn wait<R>(
        &self,
        mut attempt: impl FnMut(&mut S, &mut Waiters) -> Option<R>,
    ) -> impl Future<Output = R> {
        let mut wait = Wait { monitor: self, registration: None };
        poll_fn(move |context| wait.poll(context, &mut attempt))
    }
}

impl Waiters {
    pub(super) fn wake_all(&mut self) {
        self.generation += 1;
        if !self.wakers.is_empty() {
            self.wakers.drain().for_each(Waker::wake);
        }
    }

    fn remove(&mut self, registration: Option<(u64, usize)>) -> Option<Waker> {
        let (_, key) = registration.filter(|(generation, _)| *generation == self.generation)?;
        Some(self.wakers.remove(key))
    }
}

impl<S> Wait<'_, S> {
    fn poll<R>(&mut self, context: &mut Context, attempt: impl FnOnce(&mut S, &mut Waiters) -> Option<R>) -> Poll<R> {
        // A task whose channels are always ready must still yield its thread.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        let (state, waiters) = &mut *self.monitor.0.lock();
        let waker = waiters.remove(self.registration.take()).filter(|waker| waker.will_wake(context.waker()));
        if let Some(result) = attempt(state, waiters) {
            budget.made_progress();
            return Poll::Ready(result);
        }
        let key = waiters.wakers.insert(waker.unwrap_or_else(|| context.waker().clone()));
        self.registration = Some((waiters.generation, key));
        Poll::Pending
    }
}

impl<S> Drop for Wait<'_, S> {
    fn drop(&mut self) {
        if self.registration.is_some() {
            self.monitor.0.lock().1.remove(self.registration);
        }
    }
}

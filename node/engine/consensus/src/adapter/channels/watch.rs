//! A channel that keeps only its latest value.

use super::{RwLock, RwLockReadGuard, monitor::Monitor};
use openraft::{
    OptionalSend, OptionalSync,
    async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender},
};
use std::{mem::replace, sync::Arc};

pub(crate) struct WatchChannel;

/// `value` is locked before `state`.
struct Shared<T> {
    value: RwLock<T>,
    state: Monitor<State>,
}

struct State {
    version: u64,
    senders: usize,
    receivers: usize,
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen_version: u64,
}

impl Watch for WatchChannel {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let state = Monitor::new(State { version: 0, senders: 1, receivers: 1 });
        let shared = Arc::new(Shared { value: RwLock::new(value), state });
        (Sender(shared.clone()), Receiver { shared, seen_version: 0 })
    }
}

impl<T: Send + Sync> WatchSender<WatchChannel, T> for Sender<T> {
    fn send(&self, new: T) -> Result<(), SendError<T>> {
        let mut value = self.0.value.write();
        let old = self.0.state.with(|state, waiters| {
            if state.receivers == 0 {
                return Err(SendError(new));
            }
            let old = replace(&mut *value, new);
            drop(value);
            state.version += 1;
            waiters.wake_all();
            Ok(old)
        });
        old.map(drop)
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        let is_modified = modify(&mut value);
        if is_modified {
            self.0.state.with(|state, waiters| {
                drop(value);
                state.version += 1;
                waiters.wake_all();
            });
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.0.state.with(|state, _| {
            state.receivers += 1;
            Receiver { shared: self.0.clone(), seen_version: state.version }
        })
    }
}

impl<T: Send + Sync> WatchReceiver<WatchChannel, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        wait_for_change(&self.shared.state, &mut self.seen_version)
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen_version = self.shared.state.with(|state, _| state.version);
        value
    }
}

fn wait_for_change(state: &Monitor<State>, seen_version: &mut u64) -> impl Future<Output = Result<(), RecvError>> {
    state.wait(|state, _| {
        let has_changed = replace(seen_version, state.version) != state.version;
        if has_changed { Some(Ok(())) } else { (state.senders == 0).then_some(Err(RecvError(()))) }
    })
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.state.with(|state, _| state.senders += 1);
        Sender(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.state.with(|state, waiters| {
            state.senders -= 1;
            if state.senders == 0 {
                waiters.wake_all();
            }
        });
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.state.with(|state, _| state.receivers += 1);
        Receiver { shared: self.shared.clone(), seen_version: self.seen_version }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.state.with(|state, _| state.receivers -= 1);
    }
}

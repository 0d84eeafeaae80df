//! Tasks of a simulated node. They are paused with the node's process and dropped when it ends.

use parking_lot::Mutex;
use stator_environment::{BoxFuture, Share, Task, Tasks};
use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// Simulated duration of blocking work such as a disk read. Other tasks run in the meantime.
const BLOCKING_TIME: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessState {
    Running,
    Paused,
    Ended,
}

/// One run of a node's process, from start to kill.
pub struct Incarnation {
    state: Mutex<ProcessState>,
    /// The wakers of the node's tasks by task number, used to poll them again when the node resumes or is killed.
    tasks: Mutex<BTreeMap<u64, Waker>>,
    tasks_spawned: Mutex<u64>,
    /// The panic messages of the node's tasks.
    panics: Mutex<Vec<String>>,
    blocking_time: Mutex<Duration>,
}

impl Incarnation {
    pub fn new() -> Arc<Incarnation> {
        Arc::new(Incarnation {
            state: Mutex::new(ProcessState::Running),
            tasks: Mutex::new(BTreeMap::new()),
            tasks_spawned: Mutex::new(0),
            panics: Mutex::default(),
            blocking_time: Mutex::new(BLOCKING_TIME),
        })
    }

    /// Returns the panic messages of the node's tasks.
    pub fn panics(&self) -> Vec<String> {
        self.panics.lock().clone()
    }

    /// Sets the simulated duration of blocking work that starts from now on. `None` restores the default.
    pub fn set_blocking_time(&self, time: Option<Duration>) {
        *self.blocking_time.lock() = time.unwrap_or(BLOCKING_TIME);
    }

    pub fn is_alive(&self) -> bool {
        *self.state.lock() != ProcessState::Ended
    }

    /// Simulates SIGSTOP: none of the node's tasks is polled until [`resume`](Self::resume).
    pub fn pause(&self) {
        let mut state = self.state.lock();
        if *state == ProcessState::Running {
            *state = ProcessState::Paused;
        }
    }

    /// Simulates SIGCONT: the node's tasks are polled again.
    pub fn resume(&self) {
        let mut state = self.state.lock();
        if *state == ProcessState::Paused {
            *state = ProcessState::Running;
        }
        drop(state);
        self.wake_all();
    }

    /// Simulates SIGKILL: the node's tasks are dropped.
    pub fn end(&self) {
        *self.state.lock() = ProcessState::Ended;
        self.wake_all();
    }

    fn wake_all(&self) {
        let wakers: Vec<Waker> = self.tasks.lock().values().cloned().collect();
        for waker in wakers {
            waker.wake();
        }
    }
}

/// A future that is paused with its node and dropped when the node is killed.
struct NodeFuture {
    incarnation: Arc<Incarnation>,
    number: u64,
    /// The wrapped future. `None` once it has finished or its node was killed.
    inner: Option<BoxFuture<'static, ()>>,
    /// Whether the waker is registered with the node. Once is enough, because a Tokio task's waker never changes.
    is_registered: bool,
}

impl Future for NodeFuture {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let state = *self.incarnation.state.lock();
        if state == ProcessState::Ended {
            self.inner = None;
        }
        let Some(inner) = &mut self.inner else { return Poll::Ready(()) };
        if state == ProcessState::Running {
            match std::panic::catch_unwind(AssertUnwindSafe(|| inner.as_mut().poll(context))) {
                Ok(Poll::Pending) => {}
                Ok(Poll::Ready(())) => {
                    self.inner = None;
                    return Poll::Ready(());
                }
                Err(panic) => {
                    let message = panic.downcast_ref::<String>().cloned();
                    let message = message.or_else(|| panic.downcast_ref::<&str>().map(|message| (*message).to_owned()));
                    self.incarnation
                        .panics
                        .lock()
                        .push(message.unwrap_or_else(|| "a panic without a message".to_owned()));
                    self.inner = None;
                    return Poll::Ready(());
                }
            }
        }
        if !std::mem::replace(&mut self.is_registered, true) {
            self.incarnation.tasks.lock().insert(self.number, context.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for NodeFuture {
    fn drop(&mut self) {
        self.incarnation.tasks.lock().remove(&self.number);
    }
}

/// Spawns tasks that belong to one run of a node's process, from its start until it is killed.
pub struct NodeTasks {
    incarnation: Arc<Incarnation>,
}

impl NodeTasks {
    pub fn new(incarnation: Arc<Incarnation>) -> NodeTasks {
        NodeTasks { incarnation }
    }
}

impl Tasks for NodeTasks {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        let number = {
            let mut spawned = self.incarnation.tasks_spawned.lock();
            *spawned += 1;
            *spawned
        };
        Task::new(tokio::spawn(NodeFuture {
            incarnation: self.incarnation.clone(),
            number,
            inner: Some(future),
            is_registered: false,
        }))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let time = *self.incarnation.blocking_time.lock();
        Box::pin(async move {
            tokio::time::sleep(time).await;
            work();
        })
    }

    /// Takes no simulated time. Otherwise a run would depend on the machine's cores, by which callers limit such work.
    fn spawn_low_priority(
        &self,
        _name: &'static str,
        work: Box<dyn FnOnce() -> Option<Share> + Send>,
    ) -> std::io::Result<()> {
        drop(work());
        Ok(())
    }
}

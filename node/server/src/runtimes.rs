//! Keeps public requests off the database's threads. See "Isolation from the database" in `docs/design/http-apis.md`.

use rustix::process::getpriority_process;
use stator_environment::{BoxFuture, Environment, Task, Tasks, os};
use std::{cell::Cell, io, sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    runtime::{Builder, Handle, Runtime},
};

/// Added to the nice value of public threads, which leaves them a quarter of a core that the database also wants. A
/// lower priority would starve them, also while they hold a lock for which the database waits.
const NICE_INCREMENT: i32 = 5;
/// For the two jobs that convert bodies, and for resolving the names of upstream servers.
const BLOCKING_THREADS_MAX: usize = 32;
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The stack size of threads that serve requests. The parsers' depth limits are chosen for 2 MiB and optimised code,
/// and unoptimised code has several times larger frames. Unused stack takes no memory.
pub const STACK_BYTES: usize = if cfg!(debug_assertions) { 32 << 20 } else { 2 << 20 };

thread_local! {
    static IS_PUBLIC_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Returns the system's environment, with all tasks on the current runtime even if a public request spawns them.
///
/// Links to peers, disk readers and function instances start on first use and then serve all callers, so they must not
/// inherit the priority of a public thread.
pub fn node_environment() -> Environment {
    Environment { tasks: Arc::new(NodeTasks(Handle::current())), ..Environment::system() }
}

struct NodeTasks(Handle);

impl Tasks for NodeTasks {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        Task::new(self.0.spawn(future))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        // The calling thread may create a thread for the pool, which would keep the caller's priority for good.
        let running = match IS_PUBLIC_THREAD.get() {
            true => self.0.spawn(async move { drop(tokio::task::spawn_blocking(work).await) }),
            false => self.0.spawn_blocking(work),
        };
        Box::pin(async move { drop(running.await) })
    }
}

/// The low-priority runtime of the public listener. Dropping it ends its tasks.
pub struct PublicRuntime {
    pub handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl PublicRuntime {
    /// Starts half as many worker threads as the current runtime has, rounded up.
    pub fn start() -> io::Result<PublicRuntime> {
        let nice = getpriority_process(None)? + NICE_INCREMENT;
        let runtime = Builder::new_multi_thread()
            .worker_threads(Handle::current().metrics().num_workers().div_ceil(2))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("stator-web")
            .thread_stack_size(STACK_BYTES)
            .on_thread_start(move || {
                IS_PUBLIC_THREAD.set(true);
                if let Err(error) = os::set_thread_nice(nice) {
                    tracing::warn!(%error, "cannot lower the priority of public requests; they may slow down tables");
                }
            })
            .enable_all()
            .build()?;
        Ok(PublicRuntime { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Moves a listener to this runtime, so that new connections wake none of the node's threads.
    pub fn register(&self, listener: TcpListener) -> io::Result<TcpListener> {
        let (listener, _context) = (listener.into_std()?, self.handle.enter());
        TcpListener::from_std(listener)
    }
}

impl Drop for PublicRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Wait, because the tasks keep the node's storage open.
            tokio::task::block_in_place(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    fn nice() -> i32 {
        getpriority_process(None).unwrap()
    }

    /// Returns the nice values of a task and of a blocking job that a public thread starts through `environment`.
    async fn priorities(public: &PublicRuntime, environment: Environment) -> [i32; 2] {
        let spawning = public.handle.spawn(async move {
            let (sender, receiver) = oneshot::channel();
            environment.tasks.spawn("test", Box::pin(async move { sender.send(nice()).unwrap() }));
            [receiver.await.unwrap(), environment.blocking(nice).await.unwrap()]
        });
        spawning.await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn spawn_from_a_public_thread_has_a_low_priority_unless_it_uses_the_node_environment() {
        let public = PublicRuntime::start().unwrap();
        assert_eq!(priorities(&public, Environment::system()).await, [(nice() + NICE_INCREMENT).min(19); 2]);
        assert_eq!(priorities(&public, node_environment()).await, [nice(); 2]);
    }
}

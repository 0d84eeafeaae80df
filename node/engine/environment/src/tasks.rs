//! Task spawning. Every task belongs to a node, so that the simulation can stop polling the tasks of a paused node and
//! drop the tasks of a crashed node.

use crate::{BoxFuture, Share, os};
use std::{
    io, thread,
    time::{Duration, Instant},
};

const LOW_PRIORITY_NICE: i32 = 10;
/// Leaves work of low priority a tenth of its thread's time while the cores are busy.
const PAUSE_FACTOR: u32 = 9;

/// Spawns tasks on behalf of one node.
pub trait Tasks: Send + Sync + 'static {
    /// Spawns `future` as a task. `name` identifies the task in traces and stack dumps.
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> Task;

    /// Runs `work`, which may block on the disk, on a thread where it does not stall async tasks. The number of threads
    /// is bounded, but the queue of waiting work is not.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Starts `work`, which only computes, on a new thread of low priority. The caller bounds the number of threads.
    ///
    /// If `work` returns its share of that bound, and the cores are busy, the thread pauses before it releases the
    /// share. A low priority alone does not suffice: the work would still take all idle time, which other requests need
    /// for their bursts.
    fn spawn_low_priority(
        &self,
        name: &'static str,
        work: Box<dyn FnOnce() -> Option<Share> + Send>,
    ) -> io::Result<()> {
        let started = Instant::now();
        let work = move || {
            // This fails only if the priority is already lower.
            let _ = os::set_thread_nice(LOW_PRIORITY_NICE);
            if let Some(_share) = work() {
                thread::sleep(pause_after(started.elapsed(), os::thread_cpu_time()));
            }
        };
        thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
    }
}

/// Returns the pause after work of low priority. The time that it has waited for a core shows how busy the cores are.
fn pause_after(elapsed: Duration, cpu_time: Duration) -> Duration {
    elapsed.saturating_sub(cpu_time).min(cpu_time) * PAUSE_FACTOR
}

/// A handle to a running task. Dropping the handle detaches the task, and [`Task::stop`] cancels it.
pub struct Task(tokio::task::JoinHandle<()>);

impl Task {
    /// Wraps a tokio join handle. Intended for implementations of [`Tasks`].
    pub fn new(handle: tokio::task::JoinHandle<()>) -> Task {
        Task(handle)
    }

    /// Cancels the task at its next await point.
    pub fn stop(&self) {
        self.0.abort();
    }

    /// Converts this handle into one that cancels the task when dropped.
    pub fn scoped(self) -> ScopedTask {
        ScopedTask(self)
    }

    /// Waits for the task to finish. Returns `false` if it panicked or was cancelled.
    pub async fn join(self) -> bool {
        self.0.await.is_ok()
    }
}

/// A task handle that cancels the task when dropped.
pub struct ScopedTask(Task);

impl Drop for ScopedTask {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Spawns tasks on the current tokio runtime.
pub struct TokioTasks;

impl Tasks for TokioTasks {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> Task {
        Task(tokio::spawn(future))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let running = tokio::task::spawn_blocking(work);
        Box::pin(async move { drop(running.await) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_zero_on_idle_cores_and_grows_with_the_wait_up_to_nine_times_the_cpu_time() {
        let pause_ms =
            |elapsed_ms| pause_after(Duration::from_millis(elapsed_ms), Duration::from_millis(4)).as_millis();
        assert_eq!([3, 4, 5, 8, 60_000].map(pause_ms), [0, 0, 9, 36, 36]);
    }
}

//! Traits for everything that the simulation replaces: clock, randomness, tasks, network, disk and object stores.
//!
//! Production implements them with the operating system, and `node/simulation` implements them deterministically from a
//! seed. Both run on tokio (the simulation on one thread with paused time), so timers are tokio timers. Use them
//! through [`Environment::sleep`], which scales the duration if the node's clock is skewed.

pub mod age;
pub mod agreed_time;
#[cfg(test)]
mod backoff_tests;
pub mod budget;
pub mod child_process;
pub mod clock;
pub mod discards;
pub mod disk;
pub mod fair_pool;
pub mod files;
pub mod in_flight;
pub mod metrics;
pub mod network;
pub mod objects;
pub mod os;
pub mod random;
pub mod regions;
pub mod space;
pub mod tasks;

pub use age::AgeClock;
pub use agreed_time::agreed_ms;
pub use budget::{BackgroundBudget, Priority};
pub use clock::{Clock, SystemClock};
pub use discards::Discards;
pub use disk::{
    Direction, DiskError, DoneCallback, Family, KeyRange, MaxReadTier, RaftLog, ReplicaLogState, Rows, RowsView,
    SortedFiles, WRITES_STOPPED, WriteBatch,
};
pub use fair_pool::{FairPool, Holder, Share};
pub use files::{DamagedFile, Files, RowFiles, StoredFile};
pub use in_flight::InFlight;
pub use metrics::Register;
pub use network::{Handler, Network, NetworkError, Service};
pub use objects::{Bucket, Buckets, Object, ObjectCall, ObjectError, Objects};
pub use random::{Random, SystemRandom};
pub use regions::{NoRegions, REGION_BODY_BYTES_MAX, RegionAddress, RegionError, RegionHandler, Regions};
pub use space::{FreeSpace, Reservation, Space};
pub use stator_backoff::Backoff;
pub use tasks::{ScopedTask, Task, Tasks, TokioTasks};

use std::{sync::Arc, time::Duration};

/// The boxed future that the object-safe traits of this crate return.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A node's clock, random source, task spawner, budget for background I/O and count of discards. The disk and the
/// network have separate interfaces.
#[derive(Clone)]
pub struct Environment {
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub tasks: Arc<dyn Tasks>,
    pub budget: Arc<BackgroundBudget>,
    pub discards: Discards,
}

impl Environment {
    /// Returns the production environment: the system clock, the operating system's randomness and the current tokio
    /// runtime.
    pub fn system() -> Environment {
        Environment {
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            tasks: Arc::new(TokioTasks),
            discards: Default::default(),
            budget: Arc::default(),
        }
    }

    /// Sleeps for `duration`, as measured by this node's clock.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(self.clock.real_duration(duration)).await;
    }

    /// Waits until the node's [`BackgroundBudget`] allows `bytes` more bytes of background I/O. Call it once for each
    /// piece of about 1 MiB or less.
    pub async fn throttle(&self, bytes: usize, priority: Priority) {
        let wait = self.budget.reserve(bytes as u64, priority, self.clock.elapsed());
        if !wait.is_zero() {
            self.sleep(wait).await;
        }
    }

    /// Runs `future` for at most `duration`, as measured by this node's clock. Returns `None` on timeout.
    pub fn timeout<F: Future>(&self, duration: Duration, future: F) -> impl Future<Output = Option<F::Output>> {
        // An async function would need twice the memory of the future.
        futures::FutureExt::map(tokio::time::timeout(self.clock.real_duration(duration), future), Result::ok)
    }

    /// Runs `work`, which may block on the disk, outside the async runtime's threads. Returns `None` if it panicked or
    /// the node is stopping.
    pub async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, done) = tokio::sync::oneshot::channel();
        self.tasks.run_blocking(Box::new(move || drop(sender.send(work())))).await;
        done.await.ok()
    }

    /// Runs a blocking disk write like [`Environment::blocking`], but returns [`DiskError::Failed`] if `work` does not
    /// finish.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        action: &'static str,
        work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        self.blocking(work).await.unwrap_or_else(|| {
            Err(DiskError::Failed { action, reason: "the task panicked or the node is stopping".to_owned() })
        })
    }
}

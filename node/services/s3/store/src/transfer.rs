//! Moves the bytes of objects to and from the store, within a bound on the node's memory.
//!
//! A transfer owns one buffer from its start to its end, so it never waits for memory midway. That buffer is large if
//! the bucket has room for it, and small otherwise, so that many slow clients fit. Further buffers, which let several
//! calls to the store overlap, are taken only if they are free.

mod download;
mod uncommitted;
mod upload;

pub use upload::Written;

use crate::{BucketId, Metrics, StoreError, blob::FRAME_BYTES};
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use stator_environment::{Environment, FairPool, Holder, Objects, Share};
use std::{sync::Arc, time::Duration};
use tokio::sync::{Semaphore, oneshot};

const LARGE_BUFFER_FRAMES: u8 = 32;
const SMALL_BUFFER_FRAMES: u8 = 4;
/// The size of each of the three pools of buffers. One bucket gets at most half of a pool.
const POOL_BYTES: usize = 64 << 20;
/// Maximum number of buffers of one transfer.
const BUFFERS_MAX: usize = 8;
/// Maximum number of threads that hash, encrypt or decrypt.
const THREADS_MAX: usize = 8;
/// How long a transfer waits for its first buffer, or for a thread.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// How long the status reports a failure of the store.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(60);

/// The right to one buffer, until it is dropped.
type Permit = Box<dyn Send + Sync>;

/// The state that a node's uploads and downloads share.
pub(crate) struct Transfers {
    environment: Environment,
    objects: Arc<dyn Objects>,
    metrics: Arc<Metrics>,
    /// The longest time between two segments of an upload, and from the last one to the commit.
    pause_max: Duration,
    large: FairPool,
    small: FairPool,
    further: FairPool,
    threads: FairPool,
    last_failure: Mutex<Option<(StoreError, Duration)>>,
    failed: uncommitted::FailedUploads,
}

impl Transfers {
    pub fn new(
        environment: Environment,
        objects: Arc<dyn Objects>,
        metrics: Arc<Metrics>,
        pause_max: Duration,
    ) -> Transfers {
        let [large, small, further] = [POOL_BYTES; 3].map(FairPool::new);
        let (threads, last_failure) = (FairPool::taking_turns(THREADS_MAX), Mutex::default());
        let failed = uncommitted::FailedUploads::new();
        Transfers { environment, objects, metrics, pause_max, large, small, further, threads, last_failure, failed }
    }

    pub fn recent_failure(&self) -> Option<StoreError> {
        let (error, at) = self.last_failure.lock().clone()?;
        (self.environment.clock.elapsed() < at + FAILURE_AGE_MAX).then_some(error)
    }

    fn record_failure(&self, error: StoreError) -> StoreError {
        self.metrics.failures.inc();
        if self.recent_failure().is_none() {
            tracing::warn!(%error, "cannot transfer the bytes of an object");
            *self.last_failure.lock() = Some((error.clone(), self.environment.clock.elapsed()));
        }
        error
    }

    /// Takes the first buffer of a transfer of at most `size` bytes.
    async fn buffers(&self, bucket: BucketId, size: u64) -> Result<Buffers, StoreError> {
        let holder = Holder::of(&bucket);
        let bytes_of = |frames: u8| size.clamp(FRAME_BYTES as u64, u64::from(frames) * FRAME_BYTES as u64) as usize;
        let (frames, share) = match self.large.try_take(holder, bytes_of(LARGE_BUFFER_FRAMES)) {
            Some(share) => (LARGE_BUFFER_FRAMES, Some(share)),
            None => {
                let taking = self.small.take(holder, bytes_of(SMALL_BUFFER_FRAMES));
                (SMALL_BUFFER_FRAMES, self.environment.timeout(WAIT_MAX, taking).await)
            }
        };
        let Some(_share) = share else {
            self.metrics.refused_transfers.inc();
            return Err(StoreError::SlowDown);
        };
        let (own, further) = (Arc::new(Semaphore::new(1)), self.further.clone());
        Ok(Buffers { holder, frames, bytes: bytes_of(frames), own, further, _share })
    }

    /// Runs `job` outside the threads that serve requests.
    pub async fn compute<T: Send + 'static>(
        &self,
        bucket: BucketId,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        self.threads.run(&self.environment, (Holder::of(&bucket), WAIT_MAX), job).await.ok_or(StoreError::SlowDown)
    }

    /// Starts `work` as a task, so that it continues while the transfer waits for its client. Dropping the result
    /// cancels it.
    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, StoreError>> {
        let (sender, result) = oneshot::channel();
        let task = async move { drop(sender.send(work.await)) };
        let task = self.environment.tasks.spawn("object transfer", Box::pin(task)).scoped();
        let result = result.map(move |result| {
            drop(task);
            result.unwrap_or_else(|_| Err(stopping()))
        });
        result.boxed()
    }
}

fn stopping() -> StoreError {
    StoreError::Unavailable("the transfer was interrupted: try again".to_owned())
}

/// The buffers of one transfer.
struct Buffers {
    holder: Holder,
    /// The most frames that a buffer holds.
    frames: u8,
    bytes: usize,
    /// Has a permit while the transfer's own buffer is unused.
    own: Arc<Semaphore>,
    further: FairPool,
    _share: Share,
}

impl Buffers {
    fn try_take(&self) -> Option<Permit> {
        match self.own.clone().try_acquire_owned() {
            Ok(own) => Some(Box::new(own)),
            Err(_) => Some(Box::new(self.further.try_take(self.holder, self.bytes)?)),
        }
    }

    async fn take(&self) -> Permit {
        match self.try_take() {
            Some(permit) => permit,
            None => Box::new(self.own.clone().acquire_owned().await),
        }
    }
}

//! Deduplicates and limits background work, so that at most one job runs per key.

use crate::Tasks;
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};

/// A bounded set of the keys of running background jobs.
pub struct InFlight<K> {
    capacity: usize,
    keys: Mutex<BTreeSet<K>>,
}

impl<K: Ord + Clone + Send + 'static> InFlight<K> {
    pub fn new(capacity: usize) -> Arc<InFlight<K>> {
        Arc::new(InFlight { capacity, keys: Mutex::default() })
    }

    /// Marks `key` as in flight until the returned guard is dropped. Returns `None` if the key is already in flight or
    /// the limit has been reached.
    pub fn try_start(self: &Arc<Self>, key: K) -> Option<impl Drop + Send + use<K>> {
        let mut keys = self.keys.lock();
        (keys.len() < self.capacity && keys.insert(key.clone())).then(|| InFlightGuard { in_flight: self.clone(), key })
    }

    /// Spawns `work` as the job for `key`. Returns `false` without spawning if the key is already in flight or the
    /// limit has been reached.
    pub fn spawn(
        self: &Arc<Self>,
        tasks: &dyn Tasks,
        name: &'static str,
        key: K,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> bool {
        let Some(guard) = self.try_start(key) else { return false };
        let _task = tasks.spawn(
            name,
            Box::pin(async move {
                let _guard = guard;
                work.await;
            }),
        );
        true
    }

    /// Returns whether the limit on concurrent jobs has been reached.
    pub fn is_full(&self) -> bool {
        self.keys.lock().len() >= self.capacity
    }
}

/// Releases a job's key when dropped, even if the job panicked or was cancelled.
struct InFlightGuard<K: Ord> {
    in_flight: Arc<InFlight<K>>,
    key: K,
}

impl<K: Ord> Drop for InFlightGuard<K> {
    fn drop(&mut self) {
        self.in_flight.keys.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TokioTasks;
    use tokio::sync::Notify;

    #[tokio::test]
    async fn spawn_rejects_duplicate_key_and_releases_key_after_panic() {
        let (in_flight, go_on) = (InFlight::new(2), Arc::new(Notify::new()));
        let begin = |key: u8| {
            let go_on = go_on.clone();
            in_flight.spawn(&TokioTasks, "work", key, async move {
                go_on.notified().await;
                assert_ne!(key, 1, "deliberate panic to test that the key is released");
            })
        };
        assert!(begin(1) && !begin(1) && begin(2));
        assert!(in_flight.is_full() && !begin(3));
        tokio::task::yield_now().await;
        go_on.notify_waiters();
        while in_flight.is_full() {
            tokio::task::yield_now().await;
        }
        assert!(begin(1));
    }
}

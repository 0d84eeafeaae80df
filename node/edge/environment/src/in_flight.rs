//! Work that a node does by itself, each piece at most once at a time.

use crate::Tasks;
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};

/// The pieces of work that are in flight, by their keys. Bound: as many as it was made for.
pub struct InFlight<K> {
    most: usize,
    keys: Mutex<BTreeSet<K>>,
}

impl<K: Ord + Clone + Send + 'static> InFlight<K> {
    pub fn new(most: usize) -> Arc<InFlight<K>> {
        Arc::new(InFlight { most, keys: Mutex::default() })
    }

    /// Counts a piece of work as in flight until what this returns is dropped; `None`: it is already, or there are too many.
    pub fn begin(self: &Arc<Self>, key: K) -> Option<impl Drop + Send + use<K>> {
        let mut keys = self.keys.lock();
        (keys.len() < self.most && keys.insert(key.clone())).then(|| Landing { in_flight: self.clone(), key })
    }

    /// Starts a task for a piece of work; `false`: one is in flight, or there are too many.
    pub fn spawn(
        self: &Arc<Self>,
        tasks: &dyn Tasks,
        name: &'static str,
        key: K,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> bool {
        let Some(landing) = self.begin(key) else { return false };
        let _task = tasks.spawn(
            name,
            Box::pin(async move {
                let _landing = landing;
                work.await;
            }),
        );
        true
    }

    /// Whether nothing more may begin now.
    pub fn is_full(&self) -> bool {
        self.keys.lock().len() >= self.most
    }
}

/// Lets a piece of work begin again when it has ended, however that was.
struct Landing<K: Ord> {
    in_flight: Arc<InFlight<K>>,
    key: K,
}

impl<K: Ord> Drop for Landing<K> {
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
    async fn a_piece_of_work_is_in_flight_once_and_may_begin_again_after_a_panic() {
        let (in_flight, go_on) = (InFlight::new(2), Arc::new(Notify::new()));
        let begin = |key: u8| {
            let go_on = go_on.clone();
            in_flight.spawn(&TokioTasks, "work", key, async move {
                go_on.notified().await;
                assert_ne!(key, 1, "a mistake");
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

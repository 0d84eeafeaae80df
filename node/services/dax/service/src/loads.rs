//! Coalesces concurrent cache misses for the same key into one read of the partition, called a load.

use futures::{
    FutureExt,
    future::{Shared, WeakShared},
};
use parking_lot::Mutex;
use stator_catalog::ConsistencyLevel;
use stator_commands::{Command, Refusal, Reply, codec};
use stator_environment::BoxFuture;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

type Load = BoxFuture<'static, Result<Reply, Refusal>>;

/// Identifies a load (a partition read after a cache miss). Reads with equal keys share one load.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct LoadKey {
    level: ConsistencyLevel,
    /// The cache key of the reply.
    key: Vec<u8>,
    /// The encoded command of a page, because several pages share one cache key. Empty for an item.
    command: Vec<u8>,
}

impl LoadKey {
    pub fn of_item(level: ConsistencyLevel, row_key: &[u8]) -> LoadKey {
        LoadKey { level, key: row_key.to_vec(), command: Vec::new() }
    }

    pub fn of_page(level: ConsistencyLevel, key: &[u8], page: &Command) -> LoadKey {
        LoadKey { level, key: key.to_vec(), command: codec::encode_command(page) }
    }
}

/// The loads (partition reads after cache misses) that are in flight.
#[derive(Default)]
pub(crate) struct Loads {
    /// The in-flight partition read for each key, with a unique number that distinguishes it from later reads of that
    /// key.
    running: Mutex<BTreeMap<LoadKey, (u64, WeakShared<Load>)>>,
    next_number: AtomicU64,
}

/// Unregisters an in-flight cache-miss read when it completes or when all its waiters have been dropped.
struct LoadGuard {
    loads: Arc<Loads>,
    key: LoadKey,
    number: u64,
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        // While an abandoned cache-miss read is being dropped, another thread may already have started a new read of
        // the same key.
        let mut running = self.loads.running.lock();
        if running.get(&self.key).is_some_and(|(number, _)| *number == self.number) {
            running.remove(&self.key);
        }
    }
}

impl Loads {
    /// Joins the in-flight cache-miss read of `key`, or starts `load` if there is none. The returned flag is `true` if
    /// an existing read was joined.
    pub fn join(self: &Arc<Self>, key: LoadKey, load: impl FnOnce() -> Load) -> (Shared<Load>, bool) {
        let mut loads = self.running.lock();
        if let Some(running) = loads.get(&key).and_then(|(_, load)| load.upgrade()) {
            return (running, true);
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (load, guard) = (load(), LoadGuard { loads: self.clone(), key: key.clone(), number });
        let load: Load = Box::pin(async move {
            let _guard = guard;
            load.await
        });
        let load = load.shared();
        if let Some(running) = load.downgrade() {
            loads.insert(key, (number, running));
        }
        (load, false)
    }

    /// Waits until the in-flight cache-miss read of `key`, if any, has completed.
    pub async fn wait_for_load(&self, key: &LoadKey) {
        let running = self.running.lock().get(key).and_then(|(_, load)| load.upgrade());
        if let Some(running) = running {
            let _ = running.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleanup_of_a_cancelled_cache_fill_does_not_affect_a_newer_fill_of_the_same_key() {
        let (loads, key) = (Arc::new(Loads::default()), LoadKey::of_item(ConsistencyLevel::Dax, b"key"));
        let endless = || -> Load { Box::pin(std::future::pending()) };
        drop(loads.join(key.clone(), endless));
        let next = loads.join(key.clone(), endless);
        drop(LoadGuard { loads: loads.clone(), key: key.clone(), number: 0 });
        assert!(loads.wait_for_load(&key).now_or_never().is_none(), "a write must wait for the second load");
        drop(next);
        assert!(loads.running.lock().is_empty());
    }
}

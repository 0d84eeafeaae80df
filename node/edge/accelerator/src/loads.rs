//! One read of a partition for each key, however many requests wait for it.

use futures::{
    FutureExt,
    future::{Shared, WeakShared},
};
use parking_lot::Mutex;
use stator_catalog::Promise;
use stator_environment::BoxFuture;
use stator_partition::{Command, Refusal, Reply, codec};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

type Load = BoxFuture<'static, Result<Reply, Refusal>>;

/// What reads that are answered together have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct LoadKey {
    promise: Promise,
    /// Under which the answer is kept.
    key: Vec<u8>,
    /// Encoded, if several commands keep their answers there.
    command: Vec<u8>,
}

impl LoadKey {
    pub fn of_item(promise: Promise, row_key: &[u8]) -> LoadKey {
        LoadKey { promise, key: row_key.to_vec(), command: Vec::new() }
    }

    pub fn of_page(promise: Promise, key: &[u8], page: &Command) -> LoadKey {
        LoadKey { promise, key: key.to_vec(), command: codec::encode_command(page) }
    }
}

/// Reads that are under way.
#[derive(Default)]
pub(crate) struct Loads {
    /// Each read with its number.
    running: Mutex<BTreeMap<LoadKey, (u64, WeakShared<Load>)>>,
    next_number: AtomicU64,
}

/// Takes a read off the list, also if all that waited for it are gone.
struct Ends {
    loads: Arc<Loads>,
    key: LoadKey,
    number: u64,
}

impl Drop for Ends {
    fn drop(&mut self) {
        // While an abandoned read is dropped, another thread may already have begun the next read of its key.
        let mut running = self.loads.running.lock();
        if running.get(&self.key).is_some_and(|(number, _)| *number == self.number) {
            running.remove(&self.key);
        }
    }
}

impl Loads {
    /// The read of that key that is under way, or else `load`, which is begun. Says whether it was under way.
    pub fn join(self: &Arc<Self>, key: LoadKey, load: impl FnOnce() -> Load) -> (Shared<Load>, bool) {
        let mut loads = self.running.lock();
        if let Some(running) = loads.get(&key).and_then(|(_, load)| load.upgrade()) {
            return (running, true);
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (load, ends) = (load(), Ends { loads: self.clone(), key: key.clone(), number });
        let load: Load = Box::pin(async move {
            let _ends = ends;
            load.await
        });
        let load = load.shared();
        if let Some(running) = load.downgrade() {
            loads.insert(key, (number, running));
        }
        (load, false)
    }

    /// Returns when the read of that key that is under way has ended.
    pub async fn ended(&self, key: &LoadKey) {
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
    fn the_late_end_of_an_abandoned_read_leaves_the_next_read_of_its_key_listed() {
        let (loads, key) = (Arc::new(Loads::default()), LoadKey::of_item(Promise::Dax, b"key"));
        let endless = || -> Load { Box::pin(std::future::pending()) };
        drop(loads.join(key.clone(), endless));
        let next = loads.join(key.clone(), endless);
        drop(Ends { loads: loads.clone(), key: key.clone(), number: 0 });
        assert!(loads.ended(&key).now_or_never().is_none(), "a write waits for the next read");
        drop(next);
        assert!(loads.running.lock().is_empty());
    }
}

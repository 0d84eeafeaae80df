//! One read of a partition for each key, however many requests wait for it.

use futures::{
    FutureExt,
    future::{Shared, WeakShared},
};
use parking_lot::Mutex;
use stator_catalog::Promise;
use stator_environment::BoxFuture;
use stator_partition::{Command, Refusal, Reply, codec};
use std::{collections::BTreeMap, sync::Arc};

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
pub(crate) struct Loads(Mutex<BTreeMap<LoadKey, WeakShared<Load>>>);

/// Takes a read off the list, also if all that waited for it are gone.
struct Ends {
    loads: Arc<Loads>,
    key: LoadKey,
}

impl Drop for Ends {
    fn drop(&mut self) {
        self.loads.0.lock().remove(&self.key);
    }
}

impl Loads {
    /// The read of that key that is under way, or else `load`, which is begun. Says whether it was under way.
    pub fn join(self: &Arc<Self>, key: LoadKey, load: impl FnOnce() -> Load) -> (Shared<Load>, bool) {
        let mut loads = self.0.lock();
        if let Some(running) = loads.get(&key).and_then(WeakShared::upgrade) {
            return (running, true);
        }
        let (load, ends) = (load(), Ends { loads: self.clone(), key: key.clone() });
        let load: Load = Box::pin(async move {
            let _ends = ends;
            load.await
        });
        let load = load.shared();
        if let Some(running) = load.downgrade() {
            loads.insert(key, running);
        }
        (load, false)
    }

    /// Returns when the read of that key that is under way has ended.
    pub async fn ended(&self, key: &LoadKey) {
        let running = self.0.lock().get(key).and_then(WeakShared::upgrade);
        if let Some(running) = running {
            let _ = running.await;
        }
    }
}

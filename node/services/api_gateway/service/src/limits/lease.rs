//! A node's leases: blocks of tokens that it has deducted from a shared item and spends without coordination.

use super::store::{ItemId, Store};
use parking_lot::{Mutex, RwLock};
use stator_api_gateway_model::protocol::GatewayError;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// A lease takes less than 512 bytes, so a full map takes less than 32 MiB.
const LEASES_MAX: usize = 1 << 16;

/// The local state `S` of one throttle or quota.
pub(super) struct Lease<S> {
    pub id: ItemId,
    pub store: Arc<Store>,
    pub state: Mutex<S>,
    /// Held during an update of the item, so that concurrent requests share one renewal.
    pub updating: Arc<tokio::sync::Mutex<()>>,
}

impl<S> Lease<S> {
    /// Runs `renew` until `decide` returns a decision. Returns `None` after `timeout`.
    pub async fn decide<T, F: Future<Output = ()> + Send + 'static>(
        &self,
        timeout: Duration,
        decide: impl Fn() -> Option<T>,
        renew: impl Fn() -> F,
    ) -> Option<T> {
        if let Some(decision) = decide() {
            return Some(decision);
        }
        let environment = &self.store.environment;
        let waiting = async {
            let guard = Arc::new(self.updating.clone().lock_owned().await);
            loop {
                if let Some(decision) = decide() {
                    return Some(decision);
                }
                // The renewal has its own task, so that a client that disconnects does not lose the leased tokens.
                let (guard, renewal) = (guard.clone(), renew());
                let task = Box::pin(async move {
                    renewal.await;
                    drop(guard);
                });
                if !environment.tasks.spawn("API limit renewal", task).join().await {
                    return None;
                }
            }
        };
        // Boxing keeps this rare path out of the future of every request.
        Box::pin(environment.timeout(timeout, waiting)).await.flatten()
    }
}

/// The leases that requests have used recently.
#[derive(Default)]
pub(super) struct Leases<S>(RwLock<BTreeMap<ItemId, Arc<Lease<S>>>>);

impl<S: Default> Leases<S> {
    /// Returns a lease, which is empty at first. Fails with `Throttled` if there is no room for a new one.
    pub fn get(&self, id: ItemId, store: &Arc<Store>) -> Result<Arc<Lease<S>>, GatewayError> {
        if let Some(lease) = self.0.read().get(&id) {
            return Ok(lease.clone());
        }
        let mut leases = self.0.write();
        if leases.len() >= LEASES_MAX {
            tracing::warn!("refused a request, because {LEASES_MAX} limits are in use; set fewer method throttles");
            return Err(GatewayError::Throttled);
        }
        let new = || Arc::new(Lease { id, store: store.clone(), state: Mutex::default(), updating: Arc::default() });
        Ok(leases.entry(id).or_insert_with(new).clone())
    }

    pub fn all(&self) -> Vec<Arc<Lease<S>>> {
        self.0.read().values().cloned().collect()
    }

    /// Removes the idle leases that no request or renewal refers to.
    pub fn evict(&self, is_idle: impl Fn(&S) -> bool) {
        self.0.write().retain(|_, lease| Arc::strong_count(lease) > 1 || !is_idle(&lease.state.lock()));
    }
}

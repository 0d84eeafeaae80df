//! Bounds the memory of the HTTP requests that a node has in flight.

use parking_lot::Mutex;
use stator_sns_model::state::Id;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// The most bytes of all requests.
const BYTES_MAX: usize = if cfg!(test) { 8 << 20 } else { 64 << 20 };
/// JSON makes a text at most this many times longer.
const EXPANSION_MAX: usize = 6;

/// The bytes that the requests of each subscription have reserved.
#[derive(Default)]
pub(super) struct RequestMemory {
    held: Mutex<BTreeMap<Id, usize>>,
    released: Notify,
}

/// The memory of one request. Dropping it releases the memory.
pub(super) struct Reservation<'a> {
    memory: &'a RequestMemory,
    subscription: Id,
    bytes: usize,
}

impl RequestMemory {
    /// Waits for the memory to render a message of this stored size. A subscription gets more only if it then holds no
    /// more than was free, so an endpoint that hangs takes about half of the memory that the others have left.
    pub async fn reserve(&self, subscription: Id, stored_bytes: usize) -> Reservation<'_> {
        let bytes = (EXPANSION_MAX * stored_bytes).clamp(1, BYTES_MAX);
        loop {
            let released = self.released.notified();
            {
                let mut held = self.held.lock();
                let own = held.get(&subscription).unwrap_or(&0) + bytes;
                if own <= BYTES_MAX - held.values().sum::<usize>() {
                    held.insert(subscription, own);
                    return Reservation { memory: self, subscription, bytes };
                }
            }
            released.await;
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut held = self.memory.held.lock();
        match held.get_mut(&self.subscription) {
            Some(own) if *own > self.bytes => *own -= self.bytes,
            _ => _ = held.remove(&self.subscription),
        }
        self.memory.released.notify_waiters();
    }
}

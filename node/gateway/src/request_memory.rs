//! Charges the parsed form of requests to the memory budget for request bodies. See `docs/design/memory.md`.
//!
//! A valid request can need more than the whole budget, and the bodies of waiting requests can fill it. Therefore one
//! request at a time may exceed the budget, and other requests that do not fit queue for their turn.

use crate::{
    admission::{Reservation, shed},
    gateway::Gateway,
};
use stator_aws::Error;
use tokio::sync::MutexGuard;

/// Amounts up to this size are not reserved, so that ordinary requests never wait. The limit on concurrent requests
/// bounds their total.
const FREE_BYTES_MAX: usize = 32 << 10;

/// The memory for the parsed form of one request, released when dropped.
pub struct RequestMemory<'g> {
    gateway: &'g Gateway,
    reservation: Option<Reservation>,
    /// The lock that lets one request at a time exceed the memory budget. Held while this request does so.
    overdraft: Option<MutexGuard<'g, ()>>,
}

impl<'g> RequestMemory<'g> {
    /// Makes a request's initial memory reservation of `bytes`. Fails like [`reserve`](RequestMemory::reserve).
    pub async fn new(gateway: &'g Gateway, bytes: usize) -> Result<RequestMemory<'g>, Error> {
        let mut memory = RequestMemory { gateway, reservation: None, overdraft: None };
        memory.reserve(bytes).await?;
        Ok(memory)
    }

    /// Returns whether this is the one request that exceeds the budget, for whose end other requests may be waiting.
    pub fn is_over_budget(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Reserves `bytes` more. Call this before allocating them.
    ///
    /// # Errors
    /// `Throttled` if the request timeout expires while waiting for memory.
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes <= FREE_BYTES_MAX || self.overdraft.is_some() {
            return Ok(());
        }
        let gateway = self.gateway;
        let reservation = self.reservation.get_or_insert_with(|| Reservation::empty(&gateway.bodies));
        if reservation.grow_for_parsing(bytes) {
            return Ok(());
        }
        // Box this rarely used future, because it would otherwise enlarge the future of every request.
        let waiting = Box::pin(gateway.environment.timeout(gateway.settings.request_timeout, gateway.overdraft.lock()));
        let guard = waiting.await.ok_or_else(|| shed(&gateway.metrics))?;
        if !reservation.grow_for_parsing(bytes) {
            gateway.metrics.requests_over_budget.inc();
            self.overdraft = Some(guard);
        }
        Ok(())
    }
}

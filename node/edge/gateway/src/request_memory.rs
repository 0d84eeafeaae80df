//! Charges the parsed form of requests to the budget of request bodies. See `docs/design/memory.md`.
//!
//! A valid request can need more than the whole budget, and the bodies of waiting requests can fill it. So one request
//! at a time may run beyond the budget, and those that find no room queue for that turn.

use crate::{
    admission::{Reservation, shed},
    gateway::Gateway,
};
use stator_api::ApiError;
use tokio::sync::MutexGuard;

/// A charge up to this size reserves nothing, so that ordinary requests never wait. Their number is limited.
const FREE_BYTES_MAX: usize = 32 << 10;

/// The memory for the parsed form of one request, released when dropped.
pub(crate) struct RequestMemory<'g> {
    gateway: &'g Gateway,
    reservation: Option<Reservation>,
    /// Held while this request runs beyond the budget.
    overdraft: Option<MutexGuard<'g, ()>>,
}

impl<'g> RequestMemory<'g> {
    pub fn new(gateway: &'g Gateway) -> RequestMemory<'g> {
        RequestMemory { gateway, reservation: None, overdraft: None }
    }

    /// Reserves `bytes` more, before they are allocated.
    ///
    /// # Errors
    /// `Throttled` if the request has waited for its time limit.
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), ApiError> {
        if bytes <= FREE_BYTES_MAX || self.overdraft.is_some() {
            return Ok(());
        }
        let gateway = self.gateway;
        let reservation = self.reservation.get_or_insert_with(|| Reservation::empty(&gateway.bodies));
        if reservation.grow_for_parsing(bytes) {
            return Ok(());
        }
        // Boxed, because it is rare and would enlarge the future of every request.
        let waiting =
            Box::pin(gateway.environment.timeout(gateway.settings.request_time_max, gateway.overdraft.lock()));
        let turn = waiting.await.ok_or_else(|| shed(&gateway.metrics))?;
        if !reservation.grow_for_parsing(bytes) {
            gateway.metrics.requests_over_budget.inc();
            self.overdraft = Some(turn);
        }
        Ok(())
    }
}

//! Receives a request, the same way for every service: reads its body within limits and verifies who sent it.

use crate::{
    admission::{Permit, Reservation, shed},
    body::{BODY_BYTES_MAX, BodyError, BodyReader, BodyTimeout, REFUSED_BYTES_MAX, RequestBody},
    gateway::{CloseConnection, Gateway},
    strangers::ClientConnection,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, request};
use hyper::body::{Body, Incoming};
use stator_api::{ApiError, sigv4::Caller};
use stator_lambda::lineage::{self, TRACE_HEADER};
use std::time::Duration;
use tokio::sync::SemaphorePermit;

/// Strangers' bodies of at least this length wait until there is memory for them.
const LARGE_BODY_BYTES_MIN: usize = 1 << 20;
/// Longest such wait. Then the body is read all the same.
const LARGE_BODY_WAIT_MAX: Duration = Duration::from_secs(5);

/// A request that its service may work on.
pub(crate) struct AdmittedRequest {
    pub body: RequestBody,
    /// `None`: signatures are not verified, so it may be anyone.
    pub caller: Option<Caller>,
    /// Counts the request as in flight.
    _permit: Permit,
}

/// A request that was read as far as it will be.
pub(crate) struct ReceivedRequest {
    /// Elapsed time at its last byte or at its refusal.
    pub received_at: Duration,
    /// Whether the body was read to its end. If not, the connection cannot be used for another request.
    pub is_read_whole: bool,
    pub outcome: Result<AdmittedRequest, ApiError>,
}

impl Gateway {
    /// Reads a request's body, of at most `bytes_max` bytes, compressed or not, and verifies who sent it.
    pub(crate) async fn receive(
        &self,
        head: &request::Parts,
        body: Incoming,
        bytes_max: usize,
        client: &ClientConnection,
    ) -> Result<ReceivedRequest, CloseConnection> {
        let headers = self.authenticator.headers(head);
        let claim = match self.settings.is_starting {
            // It may not know the access keys yet. This tells no more than `/readyz`.
            true => Err((self.ready)().err().map_or_else(ApiError::unavailable, ApiError::Unavailable)),
            false => self.authenticator.claim(head, &headers, self.environment.clock.wall_ms()),
        };
        if let Ok(None) = claim {
            client.mark_known();
        }
        let mut stranger_memory = client.stranger_memory();
        let clock = &self.environment.clock;
        let has_memory = client.is_known() || stranger_memory.grow(bytes_of(&head.headers), clock.elapsed());
        let announced_bytes = body.size_hint().lower();
        let uses_stranger_memory = has_memory && claim.is_ok() && !client.is_known();
        let _permit =
            if uses_stranger_memory { self.large_body_permit(announced_bytes, bytes_max).await } else { None };
        let wait_max = self.settings.body_wait_max;
        let timeout =
            if client.is_known() { BodyTimeout::PerPiece(wait_max) } else { BodyTimeout::WholeBody(wait_max) };
        let reader = BodyReader::new(body, &self.environment, timeout);
        let (is_read_whole, outcome) = match claim {
            _ if !has_memory => (false, Err(shed(&self.metrics))),
            // Many clients read the refusal only after they have sent the whole body.
            Err(error) => (reader.discard(REFUSED_BYTES_MAX).await.map_err(|_| CloseConnection)?, Err(error)),
            Ok(claim) => {
                let mut reservation = Reservation::empty(&self.bodies);
                // Access key ids are no secrets: until the signature is verified the body may be a stranger's.
                let reserve = |bytes| {
                    if client.is_known() {
                        reservation.grow(bytes)
                    } else {
                        stranger_memory.grow(bytes, clock.elapsed())
                    }
                };
                match reader.read(bytes_max, reserve).await {
                    Ok(bytes) => {
                        self.metrics.received_bytes.inc_by(bytes.len() as u64);
                        let caller = claim.map(|claim| self.authenticator.prove(&claim, &bytes)).transpose();
                        let outcome = caller.and_then(|caller| {
                            client.mark_known();
                            let has_memory = reservation.grow_to(bytes.len());
                            let body = has_memory.then(|| RequestBody::new(bytes, reservation));
                            self.admit(body.ok_or_else(|| shed(&self.metrics))?, caller)
                        });
                        (true, outcome)
                    }
                    Err(BodyError::Broken) => return Err(CloseConnection),
                    Err(error) => (false, Err(self.body_refusal(error))),
                }
            }
        };
        let received_at = self.environment.clock.elapsed();
        let outcome = outcome.and_then(|admitted| self.decode(admitted, &head.headers, bytes_max));
        Ok(ReceivedRequest { received_at, is_read_whole, outcome })
    }

    /// Verifies who sent a request that came whole, through another region.
    pub(crate) fn receive_whole(&self, head: &request::Parts, body: Bytes) -> ReceivedRequest {
        let received_at = self.environment.clock.elapsed();
        let headers = self.authenticator.headers(head);
        let claim = self.authenticator.claim(head, &headers, self.environment.clock.wall_ms());
        let outcome = claim.and_then(|claim| {
            let caller = claim.map(|claim| self.authenticator.prove(&claim, &body)).transpose()?;
            let mut reservation = Reservation::empty(&self.bodies);
            let body = reservation.grow(body.len()).then(|| RequestBody::new(body, reservation));
            let admitted = self.admit(body.ok_or_else(|| shed(&self.metrics))?, caller)?;
            self.decode(admitted, &head.headers, BODY_BYTES_MAX)
        });
        ReceivedRequest { received_at, is_read_whole: true, outcome }
    }

    fn decode(
        &self,
        admitted: AdmittedRequest,
        headers: &HeaderMap,
        bytes_max: usize,
    ) -> Result<AdmittedRequest, ApiError> {
        let body = admitted.body.decode(headers, bytes_max).map_err(|error| self.body_refusal(error))?;
        Ok(AdmittedRequest { body, ..admitted })
    }

    /// Waits, up to [`LARGE_BODY_WAIT_MAX`], until strangers' memory has room for a large body. `None` if the body is not large.
    async fn large_body_permit(&self, announced_bytes: u64, bytes_max: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = usize::try_from(announced_bytes).ok()?;
        if !(LARGE_BODY_BYTES_MIN..=bytes_max).contains(&bytes) {
            return None;
        }
        self.environment.timeout(LARGE_BODY_WAIT_MAX, self.strangers.large_body_permit(bytes)).await?.ok()
    }

    /// A request that is refused before its body is read.
    pub(crate) fn refused_unread(&self, error: ApiError) -> ReceivedRequest {
        ReceivedRequest { received_at: self.environment.clock.elapsed(), is_read_whole: false, outcome: Err(error) }
    }

    fn body_refusal(&self, error: BodyError) -> ApiError {
        match error {
            BodyError::TooLarge => ApiError::RequestTooLarge,
            BodyError::NoMemory => shed(&self.metrics),
            BodyError::Timeout => ApiError::RequestTimeout,
            BodyError::Broken | BodyError::Encoding => ApiError::Serialization(None),
        }
    }

    /// Removes the number of preceding function calls from the trace header unless a function sent the request. Any other client could
    /// use it to hide its writes from triggers.
    pub(crate) fn check_trace(&self, headers: &mut HeaderMap, caller: Option<&Caller>) {
        let Some(trace) = headers.get(TRACE_HEADER).and_then(|trace| trace.to_str().ok()) else { return };
        if lineage::hops(trace) > 0 && !self.authenticator.may_be_function(caller) {
            match HeaderValue::try_from(lineage::without_hops(trace)) {
                Ok(trace) if !trace.is_empty() => drop(headers.insert(TRACE_HEADER, trace)),
                _ => drop(headers.remove(TRACE_HEADER)),
            }
        }
    }

    /// Admits a request unless too many are in flight.
    pub(crate) fn admit(&self, body: RequestBody, caller: Option<Caller>) -> Result<AdmittedRequest, ApiError> {
        let permit = Permit::acquire(&self.requests, &self.metrics.requests_in_flight);
        Ok(AdmittedRequest { body, caller, _permit: permit.ok_or_else(|| shed(&self.metrics))? })
    }
}

fn bytes_of(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}

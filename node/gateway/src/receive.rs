//! Receives a request for any service: reads its body within limits and authenticates the caller.

use crate::{
    admission::{Counted, Permit, Reservation, shed},
    authentication::{Claim, Sender},
    body::{BODY_BYTES_MAX, BodyError, BodyReader, BodyTimeout, REFUSED_BYTES_MAX, RequestBody},
    error::CloseConnection,
    gateway::Gateway,
    objects::ObjectRequest,
    role_client::SentByService,
    service::Service,
    unauthenticated::{ClientConnection, UnauthenticatedMemory},
};
use bytes::Bytes;
use http::{HeaderMap, header, request};
use hyper::body::{Body, Incoming};
use stator_aws::Error;
use stator_environment::Holder;
use std::time::Duration;
use tokio::sync::SemaphorePermit;

/// An unauthenticated client's body of at least this size waits for memory before it is read.
const LARGE_BODY_BYTES_MIN: usize = 1 << 20;
/// How long a large body waits for memory. After this timeout the body is read anyway.
const LARGE_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of an unsigned request's body. It fits a web identity token of 20,000 characters and a session policy.
pub(crate) const UNSIGNED_BYTES_MAX: usize = 32 << 10;

/// The conditions on which a service accepts a request.
pub(crate) struct Requirements {
    signing_name: &'static str,
    /// Maximum size of the body, both before and after decompression.
    bytes_max: usize,
    accepts_unsigned: bool,
}

impl Requirements {
    pub fn of<S: Service>(request: &S::Request) -> Requirements {
        let bytes_max = S::body_bytes_max(request);
        Requirements { signing_name: S::SIGNING_NAME, bytes_max, accepts_unsigned: S::ACCEPTS_UNSIGNED }
    }
}

/// A request that has passed authentication and admission control.
pub struct AdmittedRequest {
    pub body: RequestBody,
    pub sender: Sender,
    /// Present if the service has [`Service::SERVES_OBJECTS`].
    pub(crate) object: Option<Box<ObjectRequest>>,
    /// Counts the request as in flight.
    pub(crate) _permit: Permit,
}

impl AdmittedRequest {
    /// Returns the signer of the request's form once that has been verified, and otherwise `sender`.
    pub(crate) fn effective_sender(&self) -> &Sender {
        let form = self.object.as_ref().and_then(|object| object.form_signer.get());
        form.map_or(&self.sender, |(signer, _)| signer)
    }
}

/// A request that has been fully read, or rejected while being read.
pub struct ReceivedRequest {
    /// Monotonic time at which the last byte arrived or the request was rejected.
    pub received_at: Duration,
    /// Whether the body was read to its end. If not, the connection cannot be used for another request.
    pub is_fully_read: bool,
    pub outcome: Result<AdmittedRequest, Error>,
}

impl Gateway {
    /// Reads a request's body and authenticates the caller. On an unauthenticated connection, the request is counted in
    /// `unauthenticated_memory`.
    pub(crate) async fn receive(
        &self,
        (head, body): (&request::Parts, &mut Incoming),
        Requirements { signing_name, bytes_max, accepts_unsigned }: Requirements,
        client: &ClientConnection,
        unauthenticated_memory: &mut UnauthenticatedMemory<'_>,
    ) -> Result<ReceivedRequest, CloseConnection> {
        let headers = self.authenticator.headers(head);
        let claim = match self.settings.is_starting {
            true => Err(starting_error(self)),
            // An isolated node may not know a new key, so it tells the client to retry instead.
            false => {
                let claim = self.authenticator.claim(head, &headers, signing_name, Some(&client.signature_cache));
                claim.map_err(|error| self.check_not_isolated().err().unwrap_or(error))
            }
        };
        if let Ok(None) = claim {
            client.mark_authenticated();
        }
        let is_unsigned = accepts_unsigned
            && matches!(claim, Err(Error::MissingAuthenticationToken))
            && !head.headers.contains_key(header::AUTHORIZATION);
        let (claim, bytes_max) =
            if is_unsigned { (Ok(None), bytes_max.min(UNSIGNED_BYTES_MAX)) } else { (claim, bytes_max) };
        let clock = &self.environment.clock;
        let has_memory =
            client.is_authenticated() || unauthenticated_memory.grow(bytes_of(&head.headers), clock.elapsed());
        let announced_bytes = body.size_hint().lower();
        let uses_unauthenticated_memory = has_memory && claim.is_ok() && !client.is_authenticated();
        let _permit =
            if uses_unauthenticated_memory { large_body_permit(self, announced_bytes, bytes_max).await } else { None };
        let limit = self.settings.body_timeout;
        let timeout =
            if client.is_authenticated() { BodyTimeout::PerChunk(limit) } else { BodyTimeout::WholeBody(limit) };
        let reader = BodyReader::new(body, &self.environment, timeout);
        let (is_fully_read, outcome) = match claim {
            _ if !has_memory => (false, Err(shed(&self.metrics))),
            // Drain the body, because many clients read the error only after they have sent the whole body.
            Err(error) => (reader.discard(REFUSED_BYTES_MAX).await.map_err(|_| CloseConnection)?, Err(error)),
            Ok(claim) => {
                let mut reservation = Reservation::empty(&self.bodies);
                // Access key ids are not secret, so the body counts as unauthenticated until its signature is verified.
                let reserve = |bytes| {
                    if client.is_authenticated() {
                        reservation.grow(bytes)
                    } else {
                        unauthenticated_memory.grow(bytes, clock.elapsed())
                    }
                };
                match reader.read(bytes_max, reserve).await {
                    Ok(bytes) => {
                        self.metrics.received_bytes.inc_by(bytes.len() as u64);
                        match is_unsigned {
                            true => (true, self.admit_unsigned(RequestBody::new(bytes, reservation))),
                            false => (true, self.admit_signed(claim, (bytes, reservation), client)),
                        }
                    }
                    Err(BodyError::Broken) => return Err(CloseConnection),
                    Err(error) => (false, Err(self.body_refusal(error))),
                }
            }
        };
        let received_at = self.environment.clock.elapsed();
        let outcome = outcome.and_then(|admitted| decode(self, admitted, &head.headers, bytes_max));
        Ok(ReceivedRequest { received_at, is_fully_read, outcome })
    }

    /// Verifies a request's signature, unless authentication is disabled, and admits the request.
    fn admit_signed(
        &self,
        claim: Option<Claim<'_>>,
        (bytes, reservation): (Bytes, Reservation),
        client: &ClientConnection,
    ) -> Result<AdmittedRequest, Error> {
        let sender = self.authenticator.verify_signature(claim, &bytes)?;
        client.mark_authenticated();
        self.admit_authenticated(sender, bytes, reservation)
    }

    pub(crate) fn admit_authenticated(
        &self,
        sender: Sender,
        bytes: Bytes,
        mut reservation: Reservation,
    ) -> Result<AdmittedRequest, Error> {
        if !reservation.grow_to(bytes.len()) {
            return Err(shed(&self.metrics));
        }
        self.admit(RequestBody::new(bytes, reservation), sender)
    }

    /// Admits an unsigned request. Its connection stays unauthenticated.
    pub(crate) fn admit_unsigned(&self, body: RequestBody) -> Result<AdmittedRequest, Error> {
        self.check_not_isolated()?;
        let permit = Permit::acquire(&self.unsigned_requests, &self.metrics.requests_in_flight);
        Ok(AdmittedRequest {
            body,
            sender: Sender::Unsigned,
            object: None,
            _permit: permit.ok_or_else(|| shed(&self.metrics))?,
        })
    }

    /// Admits a complete request without looking for a signature.
    pub(crate) fn receive_unsigned(&self, body: Bytes) -> ReceivedRequest {
        let outcome = self.admit_unsigned(RequestBody::new(body, Reservation::empty(&self.bodies)));
        ReceivedRequest { received_at: self.environment.clock.elapsed(), is_fully_read: true, outcome }
    }

    /// Authenticates and admits a complete request that did not arrive on a listener.
    pub fn receive_complete(&self, head: &request::Parts, body: Bytes, signing_name: &str) -> ReceivedRequest {
        let received_at = self.environment.clock.elapsed();
        let sender = match head.extensions.get::<SentByService>() {
            Some(sent) if sent.signing_name == signing_name => Ok(sent.sender.clone()),
            _ => {
                let headers = self.authenticator.headers(head);
                let claim = self.authenticator.claim(head, &headers, signing_name, None);
                claim.and_then(|claim| self.authenticator.verify_signature(claim, &body))
            }
        };
        let outcome = sender.and_then(|sender| {
            let admitted = self.admit_authenticated(sender, body, Reservation::empty(&self.bodies))?;
            decode(self, admitted, &head.headers, BODY_BYTES_MAX)
        });
        ReceivedRequest { received_at, is_fully_read: true, outcome }
    }

    /// Returns the result for a request that is rejected before its body is read.
    pub(crate) fn refused_unread(&self, error: Error) -> ReceivedRequest {
        ReceivedRequest { received_at: self.environment.clock.elapsed(), is_fully_read: false, outcome: Err(error) }
    }

    pub(crate) fn body_refusal(&self, error: BodyError) -> Error {
        match error {
            BodyError::TooLarge => Error::RequestTooLarge,
            BodyError::NoMemory => shed(&self.metrics),
            BodyError::Timeout => Error::RequestTimeout,
            BodyError::Broken | BodyError::Encoding => Error::Serialization(None),
        }
    }

    /// Fails with `Unavailable` if the node has been cut off for so long that it may have missed a revocation.
    pub fn check_not_isolated(&self) -> Result<(), Error> {
        self.probes.isolation.check(self.environment.clock.elapsed())
    }

    /// Admits a request unless the node is isolated or too many requests are in flight.
    pub fn admit(&self, body: RequestBody, sender: Sender) -> Result<AdmittedRequest, Error> {
        self.check_not_isolated()?;
        Ok(AdmittedRequest {
            body,
            sender,
            object: None,
            _permit: self.request_permit().ok_or_else(|| shed(&self.metrics))?,
        })
    }

    /// Counts a request as in flight, or returns `None` if too many are.
    pub fn request_permit(&self) -> Option<Permit> {
        Permit::acquire(&self.requests, &self.metrics.requests_in_flight)
    }

    /// Counts a request as a long poll of `resource`, or returns `None` if that has used up its share.
    pub fn long_poll_permit(&self, resource: Holder) -> Option<impl Send + use<>> {
        Some((self.shares.waiters.try_take(resource, 1)?, Counted::new(&self.metrics.waiters)))
    }
}

fn decode(
    gateway: &Gateway,
    admitted: AdmittedRequest,
    headers: &HeaderMap,
    bytes_max: usize,
) -> Result<AdmittedRequest, Error> {
    // Do not decompress an unsigned body, because the result would use the memory of authenticated requests.
    if matches!(admitted.sender, Sender::Unsigned) {
        return Ok(admitted);
    }
    let body = admitted.body.decode(headers, bytes_max).map_err(|error| gateway.body_refusal(error))?;
    Ok(AdmittedRequest { body, ..admitted })
}

/// Waits up to [`LARGE_BODY_TIMEOUT`] until a large body fits in the memory for unauthenticated connections.
/// Returns `None` if the body is not large or the wait times out.
async fn large_body_permit(gateway: &Gateway, announced_bytes: u64, bytes_max: usize) -> Option<SemaphorePermit<'_>> {
    let bytes = usize::try_from(announced_bytes).ok()?;
    if !(LARGE_BODY_BYTES_MIN..=bytes_max).contains(&bytes) {
        return None;
    }
    gateway.environment.timeout(LARGE_BODY_TIMEOUT, gateway.unauthenticated.large_body_permit(bytes)).await?.ok()
}

/// Returns the error for all requests to a starting node, which may not have the access keys yet. It is safe to send to
/// an unauthenticated caller, because it reveals no more than `/readyz` does.
pub(crate) fn starting_error(gateway: &Gateway) -> Error {
    (gateway.probes.ready)().err().map_or_else(Error::unavailable, Error::Unavailable)
}

pub(crate) fn bytes_of(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}

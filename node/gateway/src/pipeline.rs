//! The steps that every request passes: admission, authorization, execution, audit and metrics. See
//! `docs/design/services.md`.

use crate::{
    audit::{AuditGuard, AuditTrail},
    authentication::Sender,
    error::CloseConnection,
    gateway::Gateway,
    objects,
    peer::Peer,
    receive::{AdmittedRequest, ReceivedRequest, Requirements},
    regions::{self, Forwarder},
    reply::{self, ReplyEncoding},
    reply_body::ReplyBody,
    reply_memory::{self, ReplyMemory},
    request_id::RequestId,
    service::{Handler, Service, Throttled},
    unauthenticated::ClientConnection,
};
use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderValue, Response, Version, header, request};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use stator_aws::{Error, sigv4::Caller};
use stator_catalog::LinkedRegion;
use stator_item::Uuid;
use std::{
    borrow::Cow,
    panic::AssertUnwindSafe,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The operation name in metrics and logs for a request without a known operation.
pub const UNKNOWN_OPERATION: &str = "Unknown";
/// The names of [`Error::Throttled`] in the JSON protocols and in the query protocol.
const THROTTLING_ERRORS: [&str; 2] = ["ThrottlingException", "Throttling"];

/// The per-request context that is passed to a service.
pub struct Call<'c> {
    pub gateway: &'c Gateway,
    pub id: &'c RequestId,
    pub head: &'c request::Parts,
    pub peer: Peer,
    pub received: &'c ReceivedRequest,
    pub trail: AuditTrail,
    pub reply_memory: ReplyMemory<'c>,
    /// Whether an authorization decision was made for the request. For an unsigned request, whether it was allowed.
    pub(crate) is_decided: AtomicBool,
    /// The verified web identity that was passed to [`Call::authorize_trust`].
    pub(crate) web_identity: OnceLock<Box<stator_policy::Caller>>,
    /// The sender as of [`Call::refresh`], which replaces the admitted one in decisions.
    pub(crate) refreshed_sender: OnceLock<Box<Sender>>,
    /// Whether the request writes, if the service has called [`Call::classify`].
    pub(crate) is_write: OnceLock<bool>,
    /// The connection on which the request arrived, if it came from an HTTP listener.
    pub(crate) connection: Option<&'c Arc<ClientConnection>>,
}

impl<'c> Call<'c> {
    pub fn new(
        gateway: &'c Gateway,
        id: &'c RequestId,
        head: &'c request::Parts,
        peer: Peer,
        received: &'c ReceivedRequest,
    ) -> Call<'c> {
        let (trail, reply_memory) = (AuditTrail::default(), ReplyMemory::new(&gateway.replies));
        Call {
            gateway,
            id,
            head,
            peer,
            received,
            trail,
            reply_memory,
            is_write: OnceLock::new(),
            is_decided: AtomicBool::new(false),
            web_identity: OnceLock::new(),
            refreshed_sender: OnceLock::new(),
            connection: None,
        }
    }

    /// Counts the request in `classified_writes` or `classified_reads` of the gateway's metrics. This is for operations
    /// that can do either, such as ExecuteStatement. A second call has no effect.
    pub fn classify(&self, is_write: bool) {
        self.is_write.get_or_init(|| is_write);
    }

    /// Returns the admitted request with its body, or the error with which it was rejected.
    pub fn admitted(&self) -> Result<&'c AdmittedRequest, Error> {
        self.received.outcome.as_ref().map_err(Error::clone)
    }

    /// Returns the access key and region of the request's signature. Returns `None` if authentication is disabled, or
    /// the request is unsigned or was rejected. Use [`Call::identity`] to tell these cases apart.
    pub fn caller(&self) -> Option<&'c Caller> {
        self.received.outcome.as_ref().ok()?.effective_sender().caller()
    }

    /// Returns whether the request was admitted without a signature, although authentication is enabled. See
    /// [`Service::ACCEPTS_UNSIGNED`].
    pub fn is_unsigned(&self) -> bool {
        self.received.outcome.as_ref().is_ok_and(|admitted| matches!(admitted.effective_sender(), Sender::Unsigned))
    }

    /// If a request failed with 500 or 503 while a Raft group has no majority, returns an error with the same status
    /// that names the missing nodes. This is done here because the code that waits for a Raft group only sees a
    /// timeout.
    pub fn no_majority_error(&self, status: u16) -> Option<Error> {
        let error = match status {
            500 => Error::Internal,
            503 => Error::Unavailable,
            _ => return None,
        };
        // The error names nodes, so it is only for authenticated callers.
        self.signer().ok()?;
        Some(error(self.gateway.probes.no_majority.as_ref()?()?.to_string()))
    }
}

/// A finished request and its outcome, for metrics and logging.
pub struct CompletedRequest<'c> {
    pub id: &'c RequestId,
    /// The caller's access key id, if the caller was authenticated.
    pub caller: Option<&'c str>,
    pub peer: Peer,
    pub service: &'static str,
    /// See [`Handler::HAS_METRIC_PREFIX`].
    pub has_metric_prefix: bool,
    pub operation: Cow<'static, str>,
    pub resource: Option<&'c str>,
    pub status: u16,
    /// The error's name, if the request failed.
    pub error: Option<Cow<'static, str>>,
    /// The time from the request's last byte until its response was ready.
    pub took: Duration,
    /// Length of the reply's body.
    pub sent_bytes: usize,
}

impl CompletedRequest<'_> {
    /// Writes the request's log line, which must not contain secrets or item data.
    fn log(&self) {
        let CompletedRequest { id, caller, service, resource, status, .. } = *self;
        let (operation, took_us) = (&*self.operation, self.took.as_micros() as u64);
        let peer = self.peer.address.map(tracing::field::display);
        if status >= 500 {
            let error = self.error.as_deref();
            tracing::warn!(
                request = id.as_str(),
                caller,
                peer,
                service,
                operation,
                resource,
                status,
                error,
                took_us,
                "request failed"
            );
        } else {
            tracing::debug!(
                request = id.as_str(),
                caller,
                peer,
                service,
                operation,
                resource,
                status,
                took_us,
                "request"
            );
        }
    }
}

impl Gateway {
    /// Receives an HTTP request and passes it to its service.
    pub(crate) async fn serve_request<S: Service>(
        &self,
        service: &S,
        request: S::Request,
        head: &request::Parts,
        body: &mut Incoming,
        client: &Arc<ClientConnection>,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        let id = if S::HAS_CHECKSUM { self.ids.next() } else { Uuid(self.environment.random.next_u128()).into() };
        let mut memory = client.unauthenticated_memory();
        let receiving = self.receive((head, body), Requirements::of::<S>(&request), client, &mut memory);
        let received = self.catch_panic(&id, receiving).await;
        let received = received.unwrap_or_else(|| Ok(self.refused_unread(Error::internal())))?;
        let mut call = Call::new(self, &id, head, client.peer, &received);
        call.connection = Some(client);
        // An unsigned request counts as unauthenticated memory until it ends.
        let _memory = call.is_unsigned().then_some(memory);
        let mut response = answer(service, request, &call).await;
        // Close the connection, because the unread rest of the body would be parsed as the next request.
        if !received.is_fully_read && head.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    /// Serves a complete request that did not arrive on a listener, such as one that another region has forwarded.
    pub async fn serve_complete<S: Service>(
        &self,
        service: &S,
        request: S::Request,
        (head, body): (&request::Parts, Bytes),
        peer: Peer,
    ) -> Response<ReplyBody> {
        if S::SERVES_OBJECTS {
            let body = Either::Right(Full::new(body));
            return Box::pin(objects::serve(self, service, request, (head, body), (peer, None))).await;
        }
        let (received, id) = (self.receive_complete(head, body, S::SIGNING_NAME), self.ids.next());
        answer(service, request, &Call::new(self, &id, head, peer, &received)).await
    }

    /// Serves a complete request of a public client as unsigned, whatever its headers say, and even if authentication
    /// is disabled. The caller limits the size of the body and counts its memory.
    pub async fn serve_unsigned<S: Service>(
        &self,
        service: &S,
        request: S::Request,
        (head, body): (&request::Parts, Bytes),
        peer: Peer,
    ) -> Response<ReplyBody> {
        let (received, id) = (self.receive_unsigned(body), Uuid(self.environment.random.next_u128()).into());
        answer(service, request, &Call::new(self, &id, head, peer, &received)).await
    }

    /// Like [`serve_complete`](Gateway::serve_complete), with the service that recognizes the request, if one does.
    pub async fn route_complete(&self, head: &request::Parts, body: Bytes, peer: Peer) -> Option<Response<ReplyBody>> {
        let routes = self.services.routes_for(head);
        Some(routes.iter().find_map(|route| route.serve_complete(self, (head, &body), peer, false))?.await)
    }

    /// Rejects a request that belongs to no service, with an error in the default service's format.
    pub(crate) fn refuse(&self, head: &request::Parts, peer: Peer, error: Error) -> Response<ReplyBody> {
        let (id, received) = (self.ids.next(), self.refused_unread(error.clone()));
        (self.services.refuse)(&Call::new(self, &id, head, peer, &received), error)
    }

    /// Records a completed request in the metrics and the log.
    pub fn record(&self, completed: &CompletedRequest<'_>) {
        self.metrics.completed(completed);
        completed.log();
    }

    /// Runs a future and returns its output, or `None` if it panicked.
    pub(crate) fn catch_panic<T>(
        &self,
        id: &RequestId,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        AssertUnwindSafe(work).catch_unwind().map(|outcome| {
            if outcome.is_err() {
                self.metrics.panics.inc();
                let request = id.as_str();
                tracing::error!(request, "a request handler panicked, so the request was answered with status 500");
            }
            outcome.ok()
        })
    }
}

/// Authorizes and executes a request of any transport. Runs the request again if there was not enough memory for its
/// reply. The caller encodes the outcome, ends `audit_guard` and calls [`Gateway::record`].
pub async fn execute<H: Handler>(
    handler: &H,
    request: &mut H::Request,
    call: &Call<'_>,
    audit_guard: &mut AuditGuard<'_, H>,
) -> Result<H::Reply, H::Error> {
    audit_guard.wait_for_log().await?;
    loop {
        reply_memory::wait_for_memory(call).await?;
        let outcome = call.gateway.catch_panic(call.id, attempt(handler, request, call)).await;
        if !call.reply_memory.is_exhausted() {
            return outcome.unwrap_or_else(|| Err(Error::internal().into()));
        }
    }
}

async fn attempt<H: Handler>(handler: &H, request: &mut H::Request, call: &Call<'_>) -> Result<H::Reply, H::Error> {
    if call.received.outcome.is_ok() {
        regions::check_region::<H>(request, call)?;
    }
    let reply = handler.answer(request, call).await?;
    // The types keep a handler from its backends until it has decided, but not from reading the catalog.
    if !call.is_decided.load(Ordering::Relaxed) {
        if call.is_unsigned() {
            return Err(Error::MissingAuthenticationToken.into());
        }
        let operation = H::operation(request).unwrap_or_default();
        tracing::error!(service = H::NAME, %operation, "withheld a reply without an authorization decision");
        return Err(Error::internal().into());
    }
    Ok(reply)
}

pub(crate) async fn answer<S: Service>(service: &S, mut request: S::Request, call: &Call<'_>) -> Response<ReplyBody> {
    S::identify(&mut request, call);
    let mut audit_guard = AuditGuard::start(service, &request, call);
    let outcome = match regions::destination::<S>(&request, call) {
        Some((forwarder, region)) => forward(forwarder, region, call, &mut audit_guard).await,
        None => execute(service, &mut request, call, &mut audit_guard).await,
    };
    complete(&request, call, audit_guard, outcome)
}

/// Like [`execute`], for a request that a linked region authorizes and executes.
async fn forward<S: Service>(
    forwarder: &dyn Forwarder,
    region: LinkedRegion,
    call: &Call<'_>,
    audit_guard: &mut AuditGuard<'_, S>,
) -> Result<Response<ReplyBody>, S::Error> {
    audit_guard.wait_for_log().await?;
    let outcome = call.gateway.catch_panic(call.id, forwarder.forward(&region, call)).await;
    Ok(outcome.unwrap_or_else(|| Err(Error::internal()))?)
}

/// Rejects a request that no service recognized, in the error format of the service `S`.
pub(crate) fn refuse<S: Service<Request: Default>>(call: &Call<'_>, error: Error) -> Response<ReplyBody> {
    complete::<S>(&S::Request::default(), call, AuditGuard::unclaimed(call), Err(error.into()))
}

/// Turns a request's outcome into its response, and records it in the metrics, the log and the audit log.
fn complete<S: Service>(
    request: &S::Request,
    call: &Call<'_>,
    audit_guard: AuditGuard<'_, S>,
    outcome: Result<Response<ReplyBody>, S::Error>,
) -> Response<ReplyBody> {
    let gateway = call.gateway;
    let took = gateway.environment.clock.elapsed().saturating_sub(call.received.received_at);
    let (error, mut response) = match outcome {
        Ok(response) => (None, response),
        Err(error) => {
            let refusal = S::refuse(request, gateway, error);
            let missing = call.no_majority_error(refusal.1.status().as_u16());
            let (name, response) = missing.map_or(refusal, |missing| S::refuse(request, gateway, missing.into()));
            (Some(name), response)
        }
    };
    if error.as_deref().is_some_and(|name| THROTTLING_ERRORS.contains(&name) || S::THROTTLING_ERROR == Some(name)) {
        response.extensions_mut().insert(Throttled);
    }
    if !reply::has_id(&response) {
        if S::HAS_CHECKSUM {
            let (length, length_min) = (response.body().len(), gateway.settings.compressed_reply_bytes_min);
            reply::compress(&mut response, ReplyEncoding::choose(&call.head.headers, length, length_min));
        }
        reply::insert_id(response.headers_mut(), call.id);
    }
    response.body_mut().pending = call.reply_memory.finish(response.body().len());
    // For a forwarded request, the specific error name is in the other region's audit log.
    audit_guard.end(error.clone().or_else(|| (!response.status().is_success()).then(|| "RemoteRegionError".into())));
    if let Some(is_write) = call.is_write.get() {
        gateway.metrics.completed_classified(*is_write, took);
    }
    gateway.record(&CompletedRequest {
        id: call.id,
        caller: call.caller().map(|caller| caller.access_key.as_str()),
        peer: call.peer,
        service: S::NAME,
        has_metric_prefix: S::HAS_METRIC_PREFIX,
        operation: S::operation(request).unwrap_or(UNKNOWN_OPERATION.into()),
        resource: S::resource(request),
        status: response.status().as_u16(),
        error,
        took,
        sent_bytes: response.body().len(),
    });
    response
}

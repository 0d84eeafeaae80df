//! The trait that each AWS service implements, and the request pipeline that all services share.

use crate::{
    accelerator::Accelerator,
    admin::Admin,
    audit::{AuditGuard, AuditTrail},
    authorization::Peer,
    body::BODY_BYTES_MAX,
    dynamodb::DynamoDb,
    gateway::{CloseConnection, Gateway},
    lambda::Lambda,
    logs::Logs,
    other_services::OtherService,
    receive::{AdmittedRequest, ReceivedRequest},
    reply::{self, ReplyEncoding},
    reply_body::ReplyBody,
    reply_memory::{self, ReplyMemory},
    request_id::RequestId,
    scaling::Scaling,
    unauthenticated::ClientConnection,
};
use futures::FutureExt;
use http::{HeaderValue, Method, Response, Version, header, request};
use hyper::body::Incoming;
use stator_dynamodb_api::{ApiError, sigv4::Caller};
use stator_item::Uuid;
use std::{borrow::Cow, panic::AssertUnwindSafe, time::Duration};

/// The operation name in metrics and logs for a request without a known operation.
pub(crate) const UNKNOWN_OPERATION: &str = "Unknown";

/// A request as interpreted by one service, such as DynamoDB or Lambda. [`Gateway::route`] lists the services.
pub(crate) trait Service: Sized + Send {
    /// The service name used in request signatures.
    const NAME: &'static str;
    /// Whether replies follow DynamoDB's conventions: long request ids, CRC32 checksums, and compression if the client
    /// accepts it. Other services use UUIDs as request ids.
    const HAS_DYNAMODB_HEADERS: bool = true;
    type Error: From<ApiError> + Send;

    /// Recognizes a request from its head. Returns `None` if the request is for another service.
    fn claim(head: &request::Parts) -> Option<Self>;

    /// Returns the operation's name, or `None` if the service has no such operation.
    fn operation(&self) -> Option<Cow<'static, str>>;

    /// Returns the table or function that the operation acts on, once it is known.
    fn resource(&self) -> Option<&str> {
        None
    }

    /// Returns the maximum size of the request body, both before and after decompression.
    fn body_bytes_max(&self) -> usize {
        BODY_BYTES_MAX
    }

    /// Handles the request. Also called for requests that were already rejected, because the service may have a more
    /// specific error.
    fn answer(
        &mut self,
        gateway: &Gateway,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<Response<ReplyBody>, Self::Error>> + Send;

    /// Builds the response for an error, in the service's format.
    fn refuse(&self, gateway: &Gateway, error: Self::Error) -> Refusal;
}

/// An error's name and its HTTP response.
pub(crate) type Refusal = (Cow<'static, str>, Response<ReplyBody>);

/// The per-request context that is passed to a service.
pub(crate) struct Call<'c> {
    pub id: &'c RequestId,
    pub head: &'c request::Parts,
    pub peer: Peer,
    pub received: &'c ReceivedRequest,
    pub trail: AuditTrail,
    pub reply_memory: ReplyMemory<'c>,
}

impl<'c> Call<'c> {
    pub fn new(
        gateway: &'c Gateway,
        id: &'c RequestId,
        head: &'c request::Parts,
        peer: Peer,
        received: &'c ReceivedRequest,
    ) -> Call<'c> {
        Call {
            id,
            head,
            peer,
            received,
            trail: AuditTrail::default(),
            reply_memory: ReplyMemory::new(&gateway.replies),
        }
    }

    /// Returns the admitted request with its body, or the error with which it was rejected.
    pub fn admitted(&self) -> Result<&'c AdmittedRequest, ApiError> {
        self.received.outcome.as_ref().map_err(ApiError::clone)
    }

    /// Returns the authenticated caller, or `None` if authentication is disabled or the request was rejected.
    pub fn caller(&self) -> Option<&'c Caller> {
        self.received.outcome.as_ref().ok()?.caller.as_ref()
    }
}

/// A finished request and its outcome, for metrics and logging.
pub(crate) struct CompletedRequest<'c> {
    pub id: &'c RequestId,
    /// The caller's access key id, if the caller was authenticated.
    pub caller: Option<&'c str>,
    pub peer: Peer,
    pub service: &'static str,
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
        let CompletedRequest { caller, service, resource, status, .. } = *self;
        let (id, operation, took_us) = (self.id.as_str(), &*self.operation, self.took.as_micros() as u64);
        let peer = self.peer.address.map(tracing::field::display);
        if status >= 500 {
            let error = self.error.as_deref();
            tracing::warn!(
                request = id,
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
            tracing::debug!(request = id, caller, peer, service, operation, resource, status, took_us, "request");
        }
    }
}

impl Gateway {
    /// Passes a request to the first service that recognizes it.
    pub(crate) async fn route(
        &self,
        head: &mut request::Parts,
        body: Incoming,
        client: &ClientConnection,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        macro_rules! services {
            ($($service:ty),+) => {
                $(if let Some(service) = <$service>::claim(head) {
                    return self.serve_request(service, head, body, client).await;
                })+
            };
        }
        if !client.peer.is_operator {
            // DynamoDB must come last, because it accepts every API request that the other services do not recognize.
            services![Lambda, Logs, Scaling, Accelerator, Admin, OtherService, DynamoDb];
        }
        Ok(self.answer_probe(head, client.peer).await)
    }

    /// Receives a request and passes it to its service.
    async fn serve_request<S: Service>(
        &self,
        service: S,
        head: &mut request::Parts,
        body: Incoming,
        client: &ClientConnection,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        let uuid = || Uuid(self.environment.random.next_u128()).into();
        let id = if S::HAS_DYNAMODB_HEADERS { self.ids.next() } else { uuid() };
        let receiving = self.receive(head, body, service.body_bytes_max(), client);
        let received = self.catch_panic(&id, receiving).await;
        let received = received.unwrap_or_else(|| Ok(self.refused_unread(ApiError::internal())))?;
        if let Ok(admitted) = &received.outcome {
            self.sanitize_trace_header(&mut head.headers, admitted.caller.as_ref());
        }
        let mut response = self.answer(service, &Call::new(self, &id, head, client.peer, &received)).await;
        // Close the connection, because the unread rest of the body would be parsed as the next request.
        if !received.is_fully_read && head.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    /// Runs a request through its service, with auditing. Repeats the request if it runs out of reply memory.
    pub(crate) async fn answer<S: Service>(&self, mut service: S, call: &Call<'_>) -> Response<ReplyBody> {
        let mut audit_guard = AuditGuard::start(self, call, S::NAME, service.operation());
        let outcome = match audit_guard.wait_for_log().await {
            Ok(()) => loop {
                if let Err(error) = reply_memory::wait_for_memory(self, call).await {
                    break Some(Err(error.into()));
                }
                let outcome = self.catch_panic(call.id, service.answer(self, call)).await;
                if !call.reply_memory.is_exhausted() {
                    break outcome;
                }
            },
            Err(error) => Some(Err(error.into())),
        };
        self.complete(&service, call, audit_guard, outcome.unwrap_or_else(|| Err(ApiError::internal().into())))
    }

    /// Rejects a request that belongs to no service, with an error in DynamoDB's format.
    pub(crate) fn refuse(&self, head: &request::Parts, peer: Peer, error: ApiError) -> Response<ReplyBody> {
        let (id, received) = (self.ids.next(), self.refused_unread(error.clone()));
        let call = Call::new(self, &id, head, peer, &received);
        self.complete(&DynamoDb::default(), &call, AuditGuard::start(self, &call, DynamoDb::NAME, None), Err(error))
    }

    /// Turns a request's outcome into its response, and records it in the metrics, the log and the audit log.
    fn complete<S: Service>(
        &self,
        service: &S,
        call: &Call<'_>,
        audit_guard: AuditGuard<'_>,
        outcome: Result<Response<ReplyBody>, S::Error>,
    ) -> Response<ReplyBody> {
        let took = self.environment.clock.elapsed().saturating_sub(call.received.received_at);
        let (error, mut response) = match outcome {
            Ok(response) => (None, response),
            Err(error) => {
                let refusal = service.refuse(self, error);
                let missing = self.no_majority_error(call, refusal.1.status().as_u16());
                let (name, response) = missing.map_or(refusal, |missing| service.refuse(self, missing.into()));
                (Some(name), response)
            }
        };
        let is_complete = reply::has_id(&response);
        if S::HAS_DYNAMODB_HEADERS && !is_complete {
            let (length, length_min) = (response.body().len(), self.settings.compressed_reply_bytes_min);
            reply::compress(&mut response, ReplyEncoding::choose(&call.head.headers, length, length_min));
        }
        if !is_complete {
            reply::insert_id(response.headers_mut(), call.id);
        }
        response.body_mut().pending = call.reply_memory.finish(response.body().len());
        // For a forwarded request, the specific error name is in the other region's audit log.
        audit_guard
            .end(error.clone().or_else(|| (!response.status().is_success()).then(|| "RemoteRegionError".into())));
        self.record(&CompletedRequest {
            id: call.id,
            caller: call.caller().map(|caller| caller.access_key.as_str()),
            peer: call.peer,
            service: S::NAME,
            operation: service.operation().unwrap_or(UNKNOWN_OPERATION.into()),
            resource: service.resource(),
            status: response.status().as_u16(),
            error,
            took,
            sent_bytes: response.body().len(),
        });
        response
    }

    /// If a request failed with 500 or 503 while a Raft group has no majority, returns an error with the same status
    /// that names the missing nodes. This is done here because the code that waits for a Raft group only sees a
    /// timeout.
    pub(crate) fn no_majority_error(&self, call: &Call<'_>, status: u16) -> Option<ApiError> {
        let error = match status {
            500 => ApiError::Internal,
            503 => ApiError::Unavailable,
            _ => return None,
        };
        call.admitted().ok()?;
        Some(error(self.administrator.as_ref()?.no_majority()?.to_string()))
    }

    /// Records a completed request in the metrics and the log.
    pub(crate) fn record(&self, completed: &CompletedRequest<'_>) {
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

/// Returns the `X-Amz-Target` header, which names the operation in AWS's JSON protocols, or an empty string if it is
/// missing. Returns `None` unless the request is a POST to `/`.
pub(crate) fn target(head: &request::Parts) -> Option<&str> {
    let target = head.headers.get("x-amz-target").and_then(|target| target.to_str().ok());
    (head.method == Method::POST && head.uri.path() == "/").then(|| target.unwrap_or_default())
}

/// Returns whether the request uses one of AWS's JSON protocols. Like AWS, this goes by the content type.
pub(crate) fn is_json(head: &request::Parts) -> bool {
    let content_type = head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let essence = content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let known: [&[u8]; 3] = [b"application/x-amz-json-1.0", b"application/x-amz-json-1.1", b"application/json"];
    known.iter().any(|known| essence.eq_ignore_ascii_case(known))
}

//! What a service decides about its requests, and what the gateway does with the requests of every service.

use crate::{
    accelerator::Accelerator,
    admin::Admin,
    audit::{Audited, Trail},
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
    strangers::ClientConnection,
};
use futures::FutureExt;
use http::{HeaderValue, Method, Response, Version, header, request};
use hyper::body::Incoming;
use stator_api::{ApiError, sigv4::Caller};
use stator_item::Uuid;
use std::{borrow::Cow, panic::AssertUnwindSafe, time::Duration};

/// The operation in metrics and log of a request that names none.
pub(crate) const UNKNOWN_OPERATION: &str = "Unknown";

/// A request as its service reads it. The services are listed in [`Gateway::route`].
pub(crate) trait Service: Sized + Send {
    /// The service as signatures name it.
    const NAME: &'static str;
    /// Whether replies have DynamoDB's long request ids and checksums, and are compressed for clients that accept it. Replies of other
    /// services have UUIDs.
    const IS_LIKE_DYNAMODB: bool = true;
    type Error: From<ApiError> + Send;

    /// Reads the head of a request; `None`: it is for another service.
    fn claim(head: &request::Parts) -> Option<Self>;

    /// The operation's name; `None`: the request names none that the service has.
    fn operation(&self) -> Option<Cow<'static, str>>;

    /// The table or function that the operation is on, once that is known.
    fn resource(&self) -> Option<&str> {
        None
    }

    /// Most bytes of the request's body, compressed or not.
    fn body_bytes_max(&self) -> usize {
        BODY_BYTES_MAX
    }

    /// Answers the request. A refused request comes here, too, as its service may have a better reason for the refusal.
    fn answer(
        &mut self,
        gateway: &Gateway,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<Response<ReplyBody>, Self::Error>> + Send;

    /// The response for an error, in the service's format.
    fn refuse(&self, gateway: &Gateway, error: Self::Error) -> Refusal;
}

/// An error's name, and the response for it.
pub(crate) type Refusal = (Cow<'static, str>, Response<ReplyBody>);

/// What a service knows about a request.
pub(crate) struct Call<'c> {
    pub id: &'c RequestId,
    pub head: &'c request::Parts,
    pub peer: Peer,
    pub received: &'c ReceivedRequest,
    pub trail: Trail,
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
        Call { id, head, peer, received, trail: Trail::default(), reply_memory: ReplyMemory::new(&gateway.replies) }
    }

    /// The request with its body, or why it was refused.
    pub fn admitted(&self) -> Result<&'c AdmittedRequest, ApiError> {
        self.received.outcome.as_ref().map_err(ApiError::clone)
    }

    /// `None`: signatures are not verified, or the request was refused.
    pub fn caller(&self) -> Option<&'c Caller> {
        self.received.outcome.as_ref().ok()?.caller.as_ref()
    }
}

/// A request with its outcome, for metrics and log.
pub(crate) struct CompletedRequest<'c> {
    pub id: &'c RequestId,
    /// The caller's access key, if he is known.
    pub caller: Option<&'c str>,
    pub peer: Peer,
    pub service: &'static str,
    pub operation: Cow<'static, str>,
    pub resource: Option<&'c str>,
    pub status: u16,
    /// The error's name, if the response is one.
    pub error: Option<Cow<'static, str>>,
    /// From the request's last byte until its response was ready.
    pub took: Duration,
    /// Length of the reply's body.
    pub sent_bytes: usize,
}

impl CompletedRequest<'_> {
    /// Writes the request's line in the log. It must have no secret and no part of an item.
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
    /// Passes a request to the first service that claims it.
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
            // DynamoDB claims all that the others leave, so it is the last.
            services![Lambda, Logs, Scaling, Accelerator, Admin, OtherService, DynamoDb];
        }
        Ok(self.answer_probe(head, client.peer).await)
    }

    /// Receives a request and has its service answer it.
    async fn serve_request<S: Service>(
        &self,
        service: S,
        head: &mut request::Parts,
        body: Incoming,
        client: &ClientConnection,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        let uuid = || Uuid(self.environment.random.next_u128()).into();
        let id = if S::IS_LIKE_DYNAMODB { self.ids.next() } else { uuid() };
        let receiving = self.receive(head, body, service.body_bytes_max(), client);
        let received = self.catch_panic(&id, receiving).await;
        let received = received.unwrap_or_else(|| Ok(self.refused_unread(ApiError::internal())))?;
        if let Ok(admitted) = &received.outcome {
            self.check_trace(&mut head.headers, admitted.caller.as_ref());
        }
        let mut response = self.answer(service, &Call::new(self, &id, head, client.peer, &received)).await;
        // The rest of the body would be taken for the next request.
        if !received.is_read_whole && head.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    /// Has a service answer a request.
    pub(crate) async fn answer<S: Service>(&self, mut service: S, call: &Call<'_>) -> Response<ReplyBody> {
        let mut audited = Audited::begin(self, call, S::NAME, service.operation());
        let outcome = match audited.wait_for_room().await {
            Ok(()) => loop {
                if let Err(error) = reply_memory::wait_for_room(self, call).await {
                    break Some(Err(error.into()));
                }
                let outcome = self.catch_panic(call.id, service.answer(self, call)).await;
                if !call.reply_memory.is_short() {
                    break outcome;
                }
            },
            Err(error) => Some(Err(error.into())),
        };
        self.complete(&service, call, audited, outcome.unwrap_or_else(|| Err(ApiError::internal().into())))
    }

    /// Refuses a request that is for no service, in DynamoDB's format.
    pub(crate) fn refuse(&self, head: &request::Parts, peer: Peer, error: ApiError) -> Response<ReplyBody> {
        let (id, received) = (self.ids.next(), self.refused_unread(error.clone()));
        let call = Call::new(self, &id, head, peer, &received);
        self.complete(&DynamoDb::default(), &call, Audited::begin(self, &call, DynamoDb::NAME, None), Err(error))
    }

    /// Makes an outcome the response, and records it in metrics, log and audit log.
    fn complete<S: Service>(
        &self,
        service: &S,
        call: &Call<'_>,
        audited: Audited<'_>,
        outcome: Result<Response<ReplyBody>, S::Error>,
    ) -> Response<ReplyBody> {
        let took = self.environment.clock.elapsed().saturating_sub(call.received.received_at);
        let (error, mut response) = match outcome {
            Ok(response) => (None, response),
            Err(error) => {
                let refusal = service.refuse(self, error);
                let missing = self.what_is_missing(call, refusal.1.status().as_u16());
                let (name, response) = missing.map_or(refusal, |missing| service.refuse(self, missing.into()));
                (Some(name), response)
            }
        };
        let is_complete = reply::has_id(&response);
        if S::IS_LIKE_DYNAMODB && !is_complete {
            let (length, length_min) = (response.body().len(), self.settings.compressed_reply_bytes_min);
            reply::compress(&mut response, ReplyEncoding::choose(&call.head.headers, length, length_min));
        }
        if !is_complete {
            reply::insert_id(response.headers_mut(), call.id);
        }
        response.body_mut().pending = call.reply_memory.finish(response.body().len());
        // Another region has the name of its error in its own audit log.
        audited.end(error.clone().or_else(|| (!response.status().is_success()).then(|| "ErrorOfOtherRegion".into())));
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

    /// For a request that failed on this side while nodes are missing: an error of the same status that names them. They are asked for
    /// here, as the many places that wait for a group know only that their time is over.
    pub(crate) fn what_is_missing(&self, call: &Call<'_>, status: u16) -> Option<ApiError> {
        let error = match status {
            500 => ApiError::Internal,
            503 => ApiError::Unavailable,
            _ => return None,
        };
        call.admitted().ok()?;
        Some(error(self.administrator.as_ref()?.no_majority()?.to_string()))
    }

    /// Notes in metrics and log how a request was answered.
    pub(crate) fn record(&self, completed: &CompletedRequest<'_>) {
        self.metrics.completed(completed);
        completed.log();
    }

    /// The output of a future, or `None` if it panicked.
    pub(crate) fn catch_panic<T>(
        &self,
        id: &RequestId,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        AssertUnwindSafe(work).catch_unwind().map(|outcome| {
            if outcome.is_err() {
                self.metrics.panics.inc();
                let request = id.as_str();
                tracing::error!(request, "a request met a mistake in the program and was answered with 500");
            }
            outcome.ok()
        })
    }
}

/// `X-Amz-Target` of a POST to `/`, in which AWS's JSON protocols name the operation; empty without that header.
pub(crate) fn target(head: &request::Parts) -> Option<&str> {
    let target = head.headers.get("x-amz-target").and_then(|target| target.to_str().ok());
    (head.method == Method::POST && head.uri.path() == "/").then(|| target.unwrap_or_default())
}

/// Whether a request is one of AWS's JSON protocols, which AWS tells by the content type.
pub(crate) fn is_json(head: &request::Parts) -> bool {
    let content_type = head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let essence = content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let known: [&[u8]; 3] = [b"application/x-amz-json-1.0", b"application/x-amz-json-1.1", b"application/json"];
    known.iter().any(|known| essence.eq_ignore_ascii_case(known))
}

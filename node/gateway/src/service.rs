//! The traits that a service implements, and the list of services that a gateway serves.

use crate::{
    authentication::OpenSession,
    body::BODY_BYTES_MAX,
    error::CloseConnection,
    gateway::Gateway,
    objects,
    peer::Peer,
    pipeline::{self, Call},
    regions::Forwarder,
    reply_body::ReplyBody,
    reply_stream::Download,
    unauthenticated::ClientConnection,
};
use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderName, HeaderValue, Method, Response, header, request};
use http_body_util::Either;
use hyper::body::Incoming;
use serde_json::{Map, Value};
use stator_aws::{Error, rest};
use stator_environment::BoxFuture;
use std::{borrow::Cow, slice, sync::Arc};

/// Maximum length of the service name in a signature's scope.
const SERVICE_BYTES_MAX: usize = 64;
/// The header that names the operation in AWS's JSON protocols. A lookup by `&str` would validate the name each time.
pub(crate) static TARGET: HeaderName = HeaderName::from_static("x-amz-target");

/// The part of a service that does not depend on the transport. The pipeline authorizes, executes and audits requests
/// through it. A service on the HTTP port also implements [`Service`].
pub trait Handler: Send + Sync + 'static {
    /// The service's name in metrics, logs and audit events, such as `lambda`.
    const NAME: &'static str;
    /// Whether the `operation` label of metrics starts with `NAME:`. The prefix is needed because several services have
    /// a TagResource operation. It is turned off only for services whose metrics existed before the prefix was
    /// introduced.
    const HAS_METRIC_PREFIX: bool = true;
    /// The state of one request, such as its operation.
    type Request: Send + Sync;
    type Reply: Send;
    type Error: From<Error> + Send;

    /// Returns the operation's name, or `None` if the service has no such operation.
    fn operation(request: &Self::Request) -> Option<Cow<'static, str>>;

    /// Returns how the audit log treats the operation. By default every request is recorded.
    fn category(_request: &Self::Request) -> Category {
        Category::Management
    }

    /// Returns the name of the resource that the operation acts on, once it is known, for the request's log line.
    fn resource(_request: &Self::Request) -> Option<&str> {
        None
    }

    /// Returns whether the operation acts on one region's resources. If so, the pipeline never executes a request that
    /// is signed for a linked region. Return `false` for an operation that any region can answer.
    fn is_regional(_request: &Self::Request) -> bool {
        true
    }

    /// Authorizes and executes the request. [`Call::authorize`] returns the proof that the [`Guarded`](crate::Guarded)
    /// backends need, and the reply to a request without a decision is withheld.
    ///
    /// Also called for requests that failed authentication or admission control, because the service may have a more
    /// specific error. Called again if there was not enough memory for the reply.
    fn answer(
        &self,
        request: &mut Self::Request,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<Self::Reply, Self::Error>> + Send;

    /// Returns the audit event's `requestParameters`, which must hold no secrets or item values. `body` is empty if a
    /// data operation was invalid, because an unparsable expression may contain item values.
    fn audit_parameters(&self, _operation: (&str, Category), _head: &request::Parts, _body: &[u8]) -> Value {
        Map::new().into()
    }
}

/// A service on the HTTP port, such as DynamoDB or Lambda.
pub trait Service: Handler<Reply = Response<ReplyBody>> {
    /// The service name that request signatures must have in their scope.
    const SIGNING_NAME: &'static str = Self::NAME;
    /// Whether replies have a long request id and a CRC32 checksum, and are compressed if the client accepts it.
    /// Otherwise the request id is a UUID.
    const HAS_CHECKSUM: bool = false;
    /// Looks up the temporary credentials that this service issues. They are valid for every service.
    const SESSIONS: Option<OpenSession> = None;
    /// Whether a request without any signature is admitted, with a body of at most 32 KiB. It fails unless
    /// [`Call::authorize_trust`] allows it for a web identity. See [`Call::is_unsigned`].
    const ACCEPTS_UNSIGNED: bool = false;
    /// Whether requests follow S3's rules instead:
    /// - The signature covers the head and what that declares about the body. `Content-Encoding` is not decoded.
    /// - An unsigned request is admitted, and [`Call::authorize`] decides it by the resource's policy alone.
    /// - The service answers preflights, which need no decision, and adds all CORS headers.
    const SERVES_OBJECTS: bool = false;
    /// A request whose [`target`] starts with this prefix is offered only to this service, which saves asking all the
    /// services before it.
    const EXCLUSIVE_TARGET_PREFIX: Option<&'static str> = None;

    /// The name of the error with which the service reports an overloaded partition, if it is not the common one.
    /// See [`Throttled`].
    const THROTTLING_ERROR: Option<&'static str> = None;

    /// Recognizes a request from its HTTP method, path and headers. Returns `None` if the request is for another
    /// service.
    fn claim(&self, head: &request::Parts) -> Option<Self::Request>;

    /// Completes the request's state once its body has been received or rejected, before anything is authorized or
    /// audited. The query protocol needs this, because it names the operation in the body.
    fn identify(_request: &mut Self::Request, _call: &Call<'_>) {}

    /// Builds the response for an error, in the service's format.
    fn refuse(request: &Self::Request, gateway: &Gateway, error: Self::Error) -> ErrorReply;

    /// Returns whether a request that is signed for a linked region is forwarded there instead of being refused. Only
    /// infrequent operations with small requests and replies should be, because few are forwarded at a time.
    fn is_forwarded(_request: &Self::Request) -> bool {
        false
    }

    /// Returns the maximum size of the request body, both before and after decompression.
    fn body_bytes_max(_request: &Self::Request) -> usize {
        BODY_BYTES_MAX
    }

    /// Returns whether the handler reads the body from a [`BodyStream`](crate::BodyStream), of any size. Only with
    /// [`SERVES_OBJECTS`](Service::SERVES_OBJECTS).
    fn is_streamed(_request: &Self::Request) -> bool {
        false
    }

    /// Returns the bucket if the request names it in its host. A service that reads buckets from hosts must implement
    /// this, because Signature Version 2 covers the bucket and not the host.
    fn bucket_in_host(_request: &Self::Request) -> Option<&str> {
        None
    }

    /// Returns the values of the `operation` label whose metrics are created in advance. Requests for these operations
    /// are counted without looking up the metric.
    fn metric_labels() -> Vec<&'static str> {
        Vec::new()
    }

    /// Serves a download. Returns `None` if its path is not one of this service's.
    fn download<'a>(&'a self, _download: Download<'a>) -> Option<BoxFuture<'a, Response<ReplyBody>>> {
        None
    }
}

/// The extension of a response to a request that was throttled, and therefore had no effect. With it, the node's own
/// services can retry a request without knowing each service's name for that error.
#[derive(Clone, Copy)]
pub struct Throttled;

/// The extension of an error response that is not sent: the gateway closes the connection instead, or resets the HTTP/2
/// stream. A caller within the process gets the response.
#[derive(Clone, Copy)]
pub struct LostReply;

/// An error's name and its HTTP response.
pub type ErrorReply = (Cow<'static, str>, Response<ReplyBody>);

type Served = Result<Response<ReplyBody>, CloseConnection>;
type Refuse = fn(&Call<'_>, Error) -> Response<ReplyBody>;

/// A [`Service`] with its types erased. This is the only dynamic dispatch on the path of a request.
pub(crate) trait Route: Send + Sync {
    /// Returns [`Service::SERVES_OBJECTS`], or `None` if the request is for another service.
    fn serves_objects(&self, head: &request::Parts) -> Option<bool>;

    /// Returns the future that serves the request, or `None` if the request is for another service. A service that
    /// streams the body takes it.
    fn serve<'a>(
        &'a self,
        gateway: &'a Gateway,
        request: (&'a request::Parts, &'a mut Option<Incoming>),
        client: &'a Arc<ClientConnection>,
    ) -> Option<BoxFuture<'a, Served>>;

    /// Like `serve`, for a request with its whole body. With `is_forwarded`, it also returns `None` for an operation
    /// that linked regions never forward.
    fn serve_complete<'a>(
        &'a self,
        gateway: &'a Gateway,
        request: (&'a request::Parts, &Bytes),
        peer: Peer,
        is_forwarded: bool,
    ) -> Option<BoxFuture<'a, Response<ReplyBody>>>;

    fn serve_download<'a>(&'a self, download: Download<'a>) -> Option<BoxFuture<'a, Response<ReplyBody>>>;
}

impl<S: Service> Route for S {
    fn serves_objects(&self, head: &request::Parts) -> Option<bool> {
        self.claim(head).map(|_| S::SERVES_OBJECTS)
    }

    fn serve<'a>(
        &'a self,
        gateway: &'a Gateway,
        (head, body): (&'a request::Parts, &'a mut Option<Incoming>),
        client: &'a Arc<ClientConnection>,
    ) -> Option<BoxFuture<'a, Served>> {
        let request = self.claim(head)?;
        if S::SERVES_OBJECTS {
            let (body, client) = (Either::Left(body.take()?), (client.peer, Some(client)));
            return Some(Box::pin(objects::serve(gateway, self, request, (head, body), client).map(Ok)));
        }
        Some(Box::pin(gateway.serve_request(self, request, head, body.as_mut()?, client)))
    }

    fn serve_complete<'a>(
        &'a self,
        gateway: &'a Gateway,
        (head, body): (&'a request::Parts, &Bytes),
        peer: Peer,
        is_forwarded: bool,
    ) -> Option<BoxFuture<'a, Response<ReplyBody>>> {
        let request = self.claim(head).filter(|request| !is_forwarded || S::is_forwarded(request))?;
        Some(Box::pin(gateway.serve_complete(self, request, (head, body.clone()), peer)))
    }

    fn serve_download<'a>(&'a self, download: Download<'a>) -> Option<BoxFuture<'a, Response<ReplyBody>>> {
        self.download(download)
    }
}

/// The services of a gateway. A request goes to the first service that recognizes it, and the default service is asked
/// last.
pub struct Services {
    pub(crate) routes: Vec<Arc<dyn Route>>,
    /// The services that have a [`Service::EXCLUSIVE_TARGET_PREFIX`], each with its prefix.
    exclusive_routes: Vec<(&'static str, Arc<dyn Route>)>,
    pub(crate) default_name: &'static str,
    /// Rejects a request that no service recognizes, in the default service's error format.
    pub(crate) refuse: Refuse,
    pub(crate) metric_labels: Vec<&'static str>,
    pub(crate) sessions: Vec<OpenSession>,
    pub(crate) forwarder: Option<Arc<dyn Forwarder>>,
    signing_names: Vec<&'static str>,
}

impl Services {
    /// Starts a list of services with the default service. Its error format is also used for requests that no service
    /// recognizes.
    pub fn new<S: Service<Request: Default>>(default: Arc<S>) -> Services {
        let services = Services {
            routes: Vec::new(),
            exclusive_routes: Vec::new(),
            default_name: S::NAME,
            refuse: pipeline::refuse::<S>,
            metric_labels: Vec::new(),
            sessions: Vec::new(),
            forwarder: None,
            signing_names: Vec::new(),
        };
        services.with(default)
    }

    /// Adds a service, which is offered each request after the services added so far and before the default service.
    pub fn with<S: Service>(mut self, service: Arc<S>) -> Services {
        let route: Arc<dyn Route> = service;
        if let Some(prefix) = S::EXCLUSIVE_TARGET_PREFIX {
            self.exclusive_routes.push((prefix, route.clone()));
        }
        self.routes.insert(self.routes.len().saturating_sub(1), route);
        self.metric_labels.extend(S::metric_labels());
        self.sessions.extend(S::SESSIONS);
        self.signing_names.push(S::SIGNING_NAME);
        self
    }

    /// Sets the forwarder for requests that are signed for a linked region. Without one, they are all refused.
    pub fn with_forwarder(self, forwarder: Arc<dyn Forwarder>) -> Services {
        Services { forwarder: Some(forwarder), ..self }
    }

    /// Returns the service names that request signatures use, for the services added so far.
    pub fn signing_names(&self) -> &[&'static str] {
        &self.signing_names
    }

    /// Returns whether the request goes to a service with [`Service::SERVES_OBJECTS`].
    pub(crate) fn serves_objects(&self, head: &request::Parts) -> bool {
        self.routes_for(head).iter().find_map(|route| route.serves_objects(head)) == Some(true)
    }

    /// Returns the services to offer the request to, in order.
    pub(crate) fn routes_for(&self, head: &request::Parts) -> &[Arc<dyn Route>] {
        let target = target(head).unwrap_or_default();
        match self.exclusive_routes.iter().find(|(prefix, _)| target.starts_with(*prefix)) {
            Some((_, route)) => slice::from_ref(route),
            None => self.routes.as_slice(),
        }
    }
}

/// Returns the `X-Amz-Target` header, which names the operation in AWS's JSON protocols, or an empty string if it is
/// missing. Returns `None` unless the request is a POST to `/`.
pub fn target(head: &request::Parts) -> Option<&str> {
    let target = head.headers.get(&TARGET).and_then(|target| target.to_str().ok());
    (head.method == Method::POST && head.uri.path() == "/").then(|| target.unwrap_or_default())
}

/// Returns whether the request uses one of AWS's JSON protocols. Like AWS, this goes by the content type.
pub fn is_json(head: &request::Parts) -> bool {
    let known: [&[u8]; 3] = [b"application/x-amz-json-1.0", b"application/x-amz-json-1.1", b"application/json"];
    let media_type = media_type(head);
    known.iter().any(|known| media_type.eq_ignore_ascii_case(known))
}

/// Returns whether the request's body is a URL-encoded form, as in AWS's query protocol.
pub fn is_form(head: &request::Parts) -> bool {
    media_type(head).eq_ignore_ascii_case(b"application/x-www-form-urlencoded")
}

/// Returns the content type without its parameters.
fn media_type(head: &request::Parts) -> &[u8] {
    let content_type = head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii()
}

/// Returns whether the request uses AWS's query protocol, and is signed for the service `signing_name` or for none. The
/// signature decides, because the API version is in the body, which has not been read yet.
pub fn is_query(head: &request::Parts, signing_name: &str) -> bool {
    head.uri.path() == "/" && is_query_to_any_path(head, signing_name)
}

/// Like [`is_query`], for a service whose requests may have the path of a resource.
pub fn is_query_to_any_path(head: &request::Parts, signing_name: &str) -> bool {
    let is_get_or_post = matches!(head.method, Method::GET | Method::POST);
    if head.headers.contains_key(&TARGET) || !is_get_or_post {
        return false;
    }
    if let Some(name) = signed_service(head) {
        return name == signing_name;
    }
    let parameters = rest::query(head.uri.query().unwrap_or_default());
    let find = |name: &str| parameters.iter().find(|(other, _)| other == name);
    match find("X-Amz-Credential") {
        Some((_, credential)) => service_of(credential) == Some(signing_name),
        None => find("Action").is_some() || (head.method == Method::POST && is_form(head)),
    }
}

/// Returns the service name in the `Authorization` header: lowercase letters, digits and `-`. The signature is not
/// verified.
pub fn signed_service(head: &request::Parts) -> Option<&str> {
    service_of(credential(head)?)
}

/// Returns the unverified `access key/date/region/service/aws4_request` of the `Authorization` header.
pub(crate) fn credential(head: &request::Parts) -> Option<&str> {
    let authorization = head.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    authorization.split_once("Credential=")?.1.split([',', ' ']).next()
}

/// Returns the service name in a signature's scope, `access key/date/region/service/aws4_request`.
fn service_of(credential: &str) -> Option<&str> {
    let name = credential.strip_suffix("/aws4_request")?.rsplit('/').next()?;
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    ((1..=SERVICE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_name)).then_some(name)
}

/// How the audit log treats an operation. The first two are CloudTrail's event categories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Category {
    /// Always recorded.
    Management,
    /// Recorded only if access is denied, or if the operation accesses a table whose items are audited.
    Data,
    /// Always recorded, but never waits for a mandatory audit log to catch up, because operators use such operations to
    /// find out that the log is stuck.
    Diagnostic,
    /// A read that reveals no items and that dashboards repeat every few seconds. Recorded only if access is denied,
    /// because it would otherwise push other events out of the log. Like `Diagnostic`, it never waits for the log.
    Monitoring,
}

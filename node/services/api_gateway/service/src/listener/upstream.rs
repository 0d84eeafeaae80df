//! The HTTP client for integrations and for the keys of JWT authorizers.
//!
//! An API's owner chooses the URL and may control its DNS records, so the client checks the addresses after name
//! resolution and connects to exactly those.
//!
//! It uses hyper directly, because a proxy must not add headers of its own, as reqwest does with `Accept`.

use crate::listener::{
    AllowedHosts, Body, BodyError, Dialer,
    body::{PolledFrame, TimedBody},
    pool::{IDLE_TIMEOUT, Origin, Pool, UpstreamConnection},
    response::remove_hop_by_hop,
    server::BUFFER_BYTES_MAX,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use http_body_util::BodyExt;
use hyper::{
    body::{Body as HttpBody, Incoming, SizeHint},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, FairPool, Holder, ScopedTask, Share};
use stator_oidc::{Fetcher, LoadTls};
use std::{
    error::Error,
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::sync::Semaphore;
use tokio_util::either::Either;

/// API Gateway's quotas for a discovery document or a key set.
const FETCH_TIMEOUT: Duration = Duration::from_millis(1_500);
const FETCH_BYTES_MAX: usize = 150_000;
/// The IPv6 address of EC2's metadata service, which is not link-local.
const EC2_METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

/// The settings of an [`Upstream`] client.
pub struct UpstreamSettings {
    pub allowed_hosts: AllowedHosts,
    /// The node's listening ports, which are refused on all addresses of this machine.
    pub own_ports: Vec<u16>,
    /// The limit on open connections, including idle ones.
    pub connections_max: usize,
    /// Called at the first HTTPS request. It may block.
    pub load_tls: LoadTls,
}

/// The reason why a request got no response. The text is for logs, and must not reach public clients.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum UpstreamError {
    /// The URL is invalid or its host is not allowed. Nothing was sent.
    #[error("{0}")]
    NotAllowed(String),
    #[error("all upstream connections are in use: retry, or raise --web-connections-max")]
    Overloaded,
    #[error("the upstream server did not respond in time")]
    Timeout,
    /// The request's own body failed.
    #[error(transparent)]
    RequestBody(BodyError),
    /// The connection failed. The server may have received the request.
    #[error("{0}")]
    Failed(String),
}

impl From<hyper::Error> for UpstreamError {
    fn from(error: hyper::Error) -> UpstreamError {
        match error.source().and_then(|source| source.downcast_ref::<BodyError>()) {
            Some(error) => UpstreamError::RequestBody(error.clone()),
            None => UpstreamError::Failed(format!("the upstream request failed: {error}")),
        }
    }
}

/// A request extension that sets `Host`. The URI still determines the server and the name in its certificate.
#[derive(Clone)]
pub struct VirtualHost(pub HeaderValue);

/// An HTTP/1.1 client. Clones share one pool of connections.
#[derive(Clone)]
pub struct Upstream(Arc<Client>);

struct Client {
    environment: Environment,
    settings: UpstreamSettings,
    dialer: Dialer,
    descriptors: Arc<Semaphore>,
    /// The requests in progress, by origin, so that a slow one cannot hold all connections of the listener.
    requests: FairPool,
    pool: Arc<Mutex<Pool>>,
    _expiry: ScopedTask,
}

impl Upstream {
    /// Creates the client and starts the task that closes its idle connections.
    pub fn new(environment: Environment, settings: UpstreamSettings) -> Upstream {
        let pool = Arc::new(Mutex::new(Pool::default()));
        let expiring = Box::pin(expire_periodically(environment.clone(), pool.clone()));
        Upstream(Arc::new(Client {
            _expiry: environment.tasks.spawn("upstream expiry", expiring).scoped(),
            dialer: Dialer::new(settings.load_tls.clone()),
            descriptors: Arc::new(Semaphore::new(settings.connections_max)),
            requests: FairPool::new(settings.connections_max),
            environment,
            settings,
            pool,
        }))
    }

    /// Sends a request with an absolute URI at most once, and does not follow redirects. Replaces `Host` and the
    /// framing headers, and removes hop-by-hop headers in both directions.
    ///
    /// `timeout` limits the time until the response's head, and then each wait for more of its body.
    pub async fn send(&self, request: Request<Body>, timeout: Duration) -> Result<Response<Body>, UpstreamError> {
        self.exchange(request, timeout, false).await
    }

    /// Like [`send`](Upstream::send), but `timeout` limits the sum of all waits for the backend. The time for which a
    /// slow client holds the body back does not count.
    pub async fn send_within(
        &self,
        request: Request<Body>,
        timeout: Duration,
    ) -> Result<Response<Body>, UpstreamError> {
        self.exchange(request, timeout, true).await
    }

    async fn exchange(
        &self,
        mut request: Request<Body>,
        timeout: Duration,
        is_total: bool,
    ) -> Result<Response<Body>, UpstreamError> {
        let invalid = || UpstreamError::NotAllowed("the URL must start with http[s]://HOST[:PORT]".to_owned());
        let origin = prepare(&mut request).ok_or_else(invalid)?;
        let share =
            self.0.requests.try_take(Holder::of(origin.authority.as_str()), 1).ok_or(UpstreamError::Overloaded)?;
        let started = self.0.environment.clock.elapsed();
        let exchanged = self.0.environment.timeout(timeout, self.0.exchange(origin, request)).await;
        let (mut response, connection) = exchanged.ok_or(UpstreamError::Timeout)??;
        remove_hop_by_hop(response.headers_mut());
        Ok(response.map(|incoming| {
            if incoming.is_end_stream() {
                self.0.release(connection);
                return Body::default();
            }
            let waited = if is_total { self.0.environment.clock.elapsed() - started } else { Duration::ZERO };
            let body = TimedBody { incoming, timeout: timeout.saturating_sub(waited), timer: None };
            Body::streamed(UpstreamBody {
                body,
                connection: Some(connection),
                client: self.0.clone(),
                is_total,
                waiting_since: None,
                _share: share,
            })
        }))
    }

    async fn fetch(&self, url: Uri, bytes_max: usize) -> Result<Bytes, String> {
        if url.scheme_str() != Some("https") {
            return Err("the URL must start with https://".to_owned());
        }
        let mut request = Request::new(Body::default());
        *request.uri_mut() = url;
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static("stator"));
        let response = self.send(request, FETCH_TIMEOUT).await.map_err(|error| error.to_string())?;
        if response.status() != StatusCode::OK {
            return Err(format!("the response has status {}", response.status()));
        }
        let body = response.into_body().limited(bytes_max).map_err(|error| error.to_string())?;
        Ok(body.collect().await.map_err(|error| error.to_string())?.to_bytes())
    }
}

impl Fetcher for Upstream {
    fn get(&self, url: Uri, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, String>> {
        let fetching = self.0.environment.timeout(FETCH_TIMEOUT, self.fetch(url, bytes_max.min(FETCH_BYTES_MAX)));
        Box::pin(async move { fetching.await.unwrap_or_else(|| Err(UpstreamError::Timeout.to_string())) })
    }
}

async fn expire_periodically(environment: Environment, pool: Arc<Mutex<Pool>>) {
    loop {
        environment.sleep(IDLE_TIMEOUT).await;
        pool.lock().expire(environment.clock.elapsed());
    }
}

/// Converts a request to the form in which it is sent. Returns its origin, or `None` if the URI is unusable.
fn prepare(request: &mut Request<Body>) -> Option<Origin> {
    let uri = std::mem::take(request.uri_mut());
    let is_https = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))? == "https";
    let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'))?.clone();
    if authority.port().is_none() && authority.host() != authority.as_str() {
        return None;
    }
    *request.uri_mut() = uri.into_parts().path_and_query.map(Uri::from).unwrap_or_default();
    if !request.uri().path().starts_with('/') {
        *request.uri_mut() = format!("/{}", request.uri()).parse().ok()?;
    }
    *request.version_mut() = Version::HTTP_11;
    let expects_body = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
    let length = request.body().length();
    let host = request.extensions_mut().remove::<VirtualHost>().map(|host| host.0);
    let headers = request.headers_mut();
    remove_hop_by_hop(headers);
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::HOST, host.or_else(|| HeaderValue::from_str(authority.as_str()).ok())?);
    // A server that expects no body may read it as a further request, which no authorizer has seen.
    if !expects_body && length != Some(0) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    match length {
        Some(0) if !expects_body => None,
        Some(length) => headers.insert(header::CONTENT_LENGTH, length.into()),
        None => headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
    };
    Some(Origin { is_https, authority })
}

impl Client {
    async fn exchange(
        &self,
        origin: Origin,
        mut request: Request<Body>,
    ) -> Result<(Response<Incoming>, UpstreamConnection), UpstreamError> {
        let idle = self.pool.lock().take(&origin, self.environment.clock.elapsed());
        if let Some(mut connection) = idle {
            match connection.sender.try_send_request(request).await {
                Ok(response) => return Ok((response, connection)),
                // hyper returns the request only if it has written none of it.
                Err(mut error) => request = error.take_message().ok_or_else(|| error.into_error())?,
            }
        }
        // The future is boxed, because the state of a TLS handshake would enlarge the future of every request.
        let mut connection = Box::pin(self.connect(origin)).await?;
        let response = connection.sender.send_request(request).await?;
        Ok((response, connection))
    }

    async fn connect(&self, origin: Origin) -> Result<UpstreamConnection, UpstreamError> {
        let host = origin.authority.host().trim_matches(['[', ']']);
        let port = origin.authority.port_u16().unwrap_or(if origin.is_https { 443 } else { 80 });
        let addresses = self.allowed_addresses(host, port).await?;
        if self.descriptors.available_permits() == 0 && !self.pool.lock().close_oldest() {
            return Err(UpstreamError::Overloaded);
        }
        let descriptor = self.descriptors.clone().acquire_owned().await.map_err(|_| UpstreamError::Overloaded)?;
        let stream = Dialer::connect(&addresses).await.map_err(UpstreamError::Failed)?;
        let stream = match origin.is_https {
            true => Either::Left(Box::new(self.dialer.handshake(host, stream).await.map_err(UpstreamError::Failed)?)),
            false => Either::Right(stream),
        };
        let mut builder = http1::Builder::new();
        builder.max_buf_size(BUFFER_BYTES_MAX).writev(true);
        let (sender, connection) = builder.handshake::<_, Body>(TokioIo::new(stream)).await?;
        let running = Box::pin(async move {
            // The connection reports its errors through the response.
            let _ = connection.await;
            drop(descriptor);
        });
        let task = self.environment.tasks.spawn("upstream connection", running);
        Ok(UpstreamConnection { origin, sender, _task: task.scoped() })
    }

    async fn allowed_addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, UpstreamError> {
        let UpstreamSettings { allowed_hosts, own_ports, .. } = &self.settings;
        if !allowed_hosts.lists_host(host) {
            let reason = format!("requests to {host} are off: the operator can list it in --web-upstream-hosts");
            return Err(UpstreamError::NotAllowed(reason));
        }
        let resolved = match host.parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => self.dialer.resolve(host).await.map_err(UpstreamError::Failed)?,
        };
        let is_own = |ip: IpAddr| own_ports.contains(&port) && is_local(ip);
        let is_allowed = |ip: &IpAddr| allowed_hosts.allows_address(*ip) && !is_always_refused(*ip) && !is_own(*ip);
        let allowed = resolved.iter().map(IpAddr::to_canonical).filter(is_allowed);
        let addresses: Vec<_> = allowed.map(|ip| SocketAddr::new(ip, port)).collect();
        if addresses.is_empty() {
            return Err(UpstreamError::NotAllowed(format!(
                "{host}:{port} has no allowed address among {resolved:?}: list private addresses in \
                 --web-upstream-hosts; link-local addresses and the node's own ports are always refused"
            )));
        }
        Ok(addresses)
    }

    fn release(&self, connection: UpstreamConnection) {
        self.pool.lock().put(connection, self.environment.clock.elapsed());
    }
}

fn is_always_refused(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_unspecified() || address.is_link_local(),
        IpAddr::V6(address) => address.is_unspecified() || address.is_unicast_link_local() || address == EC2_METADATA,
    }
}

/// Returns whether the address may belong to this machine. Only such an address can be bound.
fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// A response body that returns its connection to the pool at its end, and closes it if dropped earlier.
struct UpstreamBody {
    body: TimedBody,
    connection: Option<UpstreamConnection>,
    client: Arc<Client>,
    /// Whether each wait shortens the timeout of the next.
    is_total: bool,
    waiting_since: Option<Duration>,
    _share: Share,
}

impl HttpBody for UpstreamBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let this = self.get_mut();
        if this.connection.is_none() {
            return Poll::Ready(None);
        }
        let now = this.client.environment.clock.elapsed();
        let since = *this.waiting_since.get_or_insert(now);
        let frame = ready!(this.body.poll(&this.client.environment, cx));
        if this.is_total {
            this.body.timeout = this.body.timeout.saturating_sub(now - since);
        }
        this.waiting_since = None;
        this.body.timer = None;
        let has_ended = frame.is_none() || this.body.incoming.is_end_stream();
        if has_ended && let Some(connection) = this.connection.take() {
            this.client.release(connection);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.connection.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.incoming.size_hint()
    }
}

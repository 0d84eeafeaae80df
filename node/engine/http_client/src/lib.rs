//! The HTTP/1.1 client for calls to other servers. This is the only place that configures `reqwest`.
//!
//! A client follows no redirect and uses no proxy, so that a request and its credentials reach only the server that the
//! caller chose. It never repeats a request that was sent. The caller limits the total time.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use reqwest::{
    dns::{Addrs, Name, Resolve, Resolving},
    redirect, retry,
};
use rustls::{ClientConfig, RootCertStore};
use std::{
    error::Error,
    future, io, iter,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

pub use reqwest::Body;

/// Idle connections are dropped after this time, because S3 closes them after 20 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 64;
/// Allows for one lost DNS query, which resolvers repeat after 5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(7);

/// The settings of an [`HttpClient`].
#[derive(Clone, Default)]
pub struct HttpOptions {
    /// With `None`, no certificate is trusted, so only plain HTTP works.
    pub tls: Option<ClientConfig>,
    /// Refuses `http://` URLs.
    pub is_https_only: bool,
    /// Reuses connections. Otherwise each request opens its own.
    pub is_pooled: bool,
    /// The time for the name lookup, TCP and TLS together. It is divided among a host's addresses.
    pub connect_timeout: Option<Duration>,
    /// The only addresses to connect to, in place of a name lookup.
    pub addresses: Option<Vec<IpAddr>>,
}

impl HttpOptions {
    /// Returns the settings for many requests to the same servers.
    pub fn pooled(tls: Option<ClientConfig>) -> HttpOptions {
        HttpOptions { tls, is_pooled: true, connect_timeout: Some(CONNECT_TIMEOUT), ..HttpOptions::default() }
    }
}

/// A failed request. The message never quotes the URL, whose path or query may hold a secret.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct HttpError {
    reason: String,
    /// Whether the connection could not be opened, so that nothing was sent.
    pub is_connect: bool,
    /// Whether TLS failed, for example at an untrusted certificate.
    pub is_tls: bool,
}

impl HttpError {
    fn new(reason: String) -> HttpError {
        HttpError { reason, is_connect: false, is_tls: false }
    }

    /// Keeps the innermost cause, such as "Connection refused". The outer errors only name the libraries' layers.
    fn caused_by(error: &(dyn Error + 'static)) -> HttpError {
        let causes = iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
            // The `source` of an I/O error skips the error that it wraps.
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        });
        let cause = causes.last().unwrap_or(error);
        HttpError { is_tls: cause.is::<rustls::Error>(), ..HttpError::new(cause.to_string()) }
    }
}

impl From<reqwest::Error> for HttpError {
    fn from(error: reqwest::Error) -> HttpError {
        let error = error.without_url();
        HttpError { is_connect: error.is_connect(), ..HttpError::caused_by(&error) }
    }
}

/// An HTTP and HTTPS client. Its clones share the connections.
#[derive(Clone, Debug)]
pub struct HttpClient {
    client: reqwest::Client,
    addresses: Option<Vec<IpAddr>>,
}

impl HttpClient {
    /// Creates a client. This is cheap, and reads no file.
    pub fn new(options: HttpOptions) -> Result<HttpClient, HttpError> {
        let HttpOptions { tls, is_https_only, is_pooled, connect_timeout, addresses } = options;
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.map_or_else(tls_without_roots, Ok)?)
            .https_only(is_https_only)
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .no_proxy()
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(if is_pooled { IDLE_CONNECTIONS_MAX } else { 0 });
        if let Some(timeout) = connect_timeout {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(addresses) = &addresses {
            builder = builder.dns_resolver(FixedAddresses(addresses.clone()));
        }
        Ok(HttpClient { client: builder.build()?, addresses })
    }

    /// Sends a request with an absolute URL, and returns when the response's head has arrived. The caller must bound
    /// what it reads of the body. The URL is normalized, which removes the segments `.` and `..` from its path.
    pub async fn send(&self, request: Request<impl Into<Body>>) -> Result<Response<Body>, HttpError> {
        let request = reqwest::Request::try_from(request)?;
        // A host that the URL parser reads as an address does not reach the resolver.
        if let Some(allowed) = &self.addresses
            && let Some(Ok(address)) = request.url().host_str().map(|host| host.trim_matches(['[', ']']).parse())
            && !allowed.contains(&address)
        {
            return Err(HttpError::new(format!("the URL's host is {address}, which is not an allowed address")));
        }
        Ok(self.client.execute(request).await?.into())
    }

    /// Like [`send`](HttpClient::send), followed by [`read_body`].
    pub async fn fetch(&self, request: Request<Bytes>, bytes_max: usize) -> Result<Response<Bytes>, HttpError> {
        let (head, body) = self.send(request).await?.into_parts();
        Ok(Response::from_parts(head, read_body(body, bytes_max).await?))
    }
}

/// Reads a whole body. Fails as soon as it exceeds `bytes_max`.
pub async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, HttpError> {
    Ok(Limited::new(body, bytes_max).collect().await.map_err(|error| HttpError::caused_by(&*error))?.to_bytes())
}

/// `reqwest` needs TLS settings even for plain HTTP, and its own would read the system's certificates.
#[allow(deprecated, reason = "the whole program uses ring as its crypto provider")]
fn tls_without_roots() -> Result<ClientConfig, HttpError> {
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| HttpError::caused_by(&error))?;
    Ok(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

struct FixedAddresses(Vec<IpAddr>);

impl Resolve for FixedAddresses {
    fn resolve(&self, _: Name) -> Resolving {
        // Port 0 stands for the URL's port.
        let addresses: Addrs = Box::new(self.0.clone().into_iter().map(|address| SocketAddr::new(address, 0)));
        Box::pin(future::ready(Ok(addresses)))
    }
}

//! Listeners and connections: accepts them, does TLS, finds out the version of HTTP, closes them when idle and at the shutdown.

#![allow(clippy::disallowed_methods, reason = "sockets are real wherever they are served")]

use crate::{
    authorization::Peer,
    gateway::Gateway,
    strangers::{ClientConnection, RequestInFlight},
    tls::Tls,
};
use futures::future::{AbortHandle, Abortable, Aborted};
use hyper::{
    Request,
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::graceful::GracefulConnection,
};
use stator_environment::BoxFuture;
use std::{io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::server::TlsStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Longest head of a request, and about the most that is read or written at once: a page of a hundred items of 1 KB goes out in one
/// write, which costs a twentieth less of its processor time than two.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Requests on one HTTP/2 connection at once.
const STREAMS_MAX: u32 = 250;
/// How often a silent HTTP/2 peer is asked whether it is still there, and how long it may take to say so.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_WAIT_MAX: Duration = Duration::from_secs(20);
/// Longest time for a TLS handshake.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause after a listener's error, most likely too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Pause between the first two looks at a connection's first bytes, when fewer than three came; it doubles each time.
const PEEK_PAUSE: Duration = Duration::from_millis(20);
/// First bytes of an HTTP/2 connection without TLS. No method of HTTP/1.1 begins with them.
const HTTP2_PREFACE_START: &[u8] = b"PRI";

/// Who may use a listener.
#[derive(Clone)]
pub enum Port {
    /// Clients: the API and the probes; with TLS if there is some.
    Clients(Option<Tls>),
    /// Operators: only the probes, over plain HTTP.
    Operators,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Protocol {
    Http1,
    Http2,
}

impl Gateway {
    /// Serves a listener until `shutdown`, then waits up to `shutdown_time_max` for the requests in flight.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, port: Port, shutdown: CancellationToken) {
        let (tls, is_operator) = match port {
            Port::Clients(tls) => (tls, false),
            Port::Operators => (None, true),
        };
        let is_secure = tls.is_some() || self.settings.clients_use_tls;
        let tracker = TaskTracker::new();
        let accepted = |stream, address: SocketAddr| {
            let peer = Peer { address: Some(address.ip()), is_secure, is_operator };
            let (gateway, tls) = (self.clone(), tls.clone());
            // With a token of its own no connection contends for the lock of a shared one, which it would take at every poll.
            let shutdown = shutdown.child_token();
            let serve = move |client| gateway.serve_connection(stream, tls, client, shutdown);
            self.spawn_connection(peer, &tracker, serve);
        };
        self.accept_until(shutdown.cancelled(), &listener, accepted).await;
        drop(listener);
        self.wait_for_connections(&tracker).await;
    }

    /// Waits for the last connections of a listener, which were told to close.
    pub(crate) async fn wait_for_connections(&self, tracker: &TaskTracker) {
        tracker.close();
        // Every connection closes itself after `shutdown_time_max`, which takes a moment.
        let time_max = self.settings.shutdown_time_max + Duration::from_secs(1);
        if self.environment.timeout(time_max, tracker.wait()).await.is_none() {
            tracing::warn!(connections = tracker.len(), "connections are left open at the shutdown");
        }
    }

    /// Accepts connections of a listener until `end`.
    pub(crate) async fn accept_until(
        &self,
        end: impl Future<Output = ()>,
        listener: &TcpListener,
        accepted: impl Fn(TcpStream, SocketAddr),
    ) {
        let mut end = pin!(end);
        loop {
            let next = tokio::select! {
                biased;
                () = end.as_mut() => return,
                next = listener.accept() => next,
            };
            match next {
                Ok((stream, address)) => accepted(stream, address),
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    self.environment.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Serves a new connection, at first as a stranger's, in a task of its own.
    pub(crate) fn spawn_connection<F>(
        &self,
        peer: Peer,
        tracker: &TaskTracker,
        serve: impl FnOnce(Arc<ClientConnection>) -> F,
    ) where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        self.metrics.accepted_connections.inc();
        let (abort, registration) = AbortHandle::new_pair();
        let serving = serve(self.strangers.accept(peer, abort));
        let connection = async move {
            match Abortable::new(serving, registration).await {
                Ok(Ok(())) => {}
                Ok(Err(reason)) => tracing::debug!(reason, "a connection broke"),
                Err(Aborted) => tracing::debug!(?peer, "a connection was closed to free memory or a connection slot"),
            }
        };
        self.environment.tasks.spawn("connection", Box::pin(tracker.track_future(connection)));
    }

    async fn serve_connection(
        self: Arc<Self>,
        stream: TcpStream,
        tls: Option<Tls>,
        client: Arc<ClientConnection>,
        shutdown: CancellationToken,
    ) -> Result<(), String> {
        configure_socket(&stream).map_err(|error| error.to_string())?;
        let Some(tls) = tls else {
            let protocol = tokio::select! {
                protocol = self.environment.timeout(self.idle_timeout(&client), first_protocol(&stream)) => protocol,
                () = shutdown.cancelled() => return Ok(()),
            };
            return match protocol {
                Some(Ok(Some(protocol))) => self.serve_http(protocol, stream, client, shutdown).await,
                Some(Ok(None)) => Ok(()),
                Some(Err(error)) => Err(error.to_string()),
                None => Err("nothing was sent".into()),
            };
        };
        let stream = tokio::select! {
            stream = self.tls_stream(&tls, stream) => stream?,
            () = shutdown.cancelled() => return Ok(()),
        };
        let protocol = match stream.get_ref().1.alpn_protocol() {
            Some(b"h2") => Protocol::Http2,
            _ => Protocol::Http1,
        };
        self.serve_http(protocol, stream, client, shutdown).await
    }

    /// Does the TLS handshake with a client.
    pub(crate) async fn tls_stream(&self, tls: &Tls, stream: TcpStream) -> Result<TlsStream<TcpStream>, String> {
        let handshake = Box::pin(self.environment.timeout(HANDSHAKE_WAIT_MAX, tls.acceptor().accept(stream)));
        handshake.await.ok_or("the TLS handshake took too long")?.map_err(|error| error.to_string())
    }

    /// Boxed, so that a connection without requests takes little memory.
    fn serve_http<S>(
        self: Arc<Self>,
        protocol: Protocol,
        stream: S,
        client: Arc<ClientConnection>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<(), String>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (gateway, requesting) = (self.clone(), client.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let in_flight = RequestInFlight::begin(&requesting);
            let gateway = gateway.clone();
            // Boxed, too, as idle connections should not have the size of a request.
            Box::pin(async move { gateway.handle(request, &in_flight.0).await })
        });
        let stream = TokioIo::new(stream);
        match protocol {
            Protocol::Http1 => {
                let connection = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(self.settings.head_wait_max)
                    .max_buf_size(BUFFER_BYTES_MAX)
                    // A client may close its sending half and still wait for the reply.
                    .half_close(true)
                    .serve_connection(stream, service);
                Box::pin(self.run_connection(connection, client, shutdown))
            }
            Protocol::Http2 => {
                let connection = http2::Builder::new(TokioExecutor::new())
                    .timer(TokioTimer::new())
                    .keep_alive_interval(PING_INTERVAL)
                    .keep_alive_timeout(PING_WAIT_MAX)
                    .max_concurrent_streams(STREAMS_MAX)
                    .max_header_list_size(BUFFER_BYTES_MAX as u32)
                    .serve_connection(stream, service);
                Box::pin(self.run_connection(connection, client, shutdown))
            }
        }
    }

    /// Runs a connection until it ends, is idle for too long, or the node shuts down; then its requests in flight may finish.
    async fn run_connection<C>(
        self: Arc<Self>,
        connection: C,
        client: Arc<ClientConnection>,
        shutdown: CancellationToken,
    ) -> Result<(), String>
    where
        C: GracefulConnection,
        C::Error: std::fmt::Display,
    {
        let mut connection = pin!(connection);
        let mut begun_before = 0;
        loop {
            // hyper closes idle HTTP/1.1 connections itself, but for strangers too late, and HTTP/2 connections never.
            let idle = self.environment.sleep(self.idle_timeout(&client));
            tokio::select! {
                ended = connection.as_mut() => return ended.map_err(|error| error.to_string()),
                () = shutdown.cancelled() => break,
                () = idle => {}
            }
            let (begun, have_ended) = client.requests();
            // A function may work longer on a request than a connection may be idle.
            if begun == begun_before && have_ended {
                if client.is_known() {
                    break;
                }
                return Err("a stranger was idle".into());
            }
            begun_before = begun;
        }
        connection.as_mut().graceful_shutdown();
        let ended = self.environment.timeout(self.settings.shutdown_time_max, connection).await;
        ended.unwrap_or(Ok(())).map_err(|error| error.to_string())
    }

    /// How long a connection may be idle, or take for the head of a request.
    pub(crate) fn idle_timeout(&self, client: &ClientConnection) -> Duration {
        let for_all = self.settings.head_wait_max;
        if client.is_known() { for_all } else { for_all.min(self.settings.stranger_wait_max) }
    }
}

/// Sets the options of an accepted HTTP or DAX connection.
pub(crate) fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    // By default Linux reports a full socket writable only after a third of its send buffer (up to 4 MiB) has drained,
    // so a client that reads steadily would look stalled. See `TCP_NOTSENT_LOWAT` in the kernel's ip-sysctl page.
    #[cfg(target_os = "linux")]
    {
        let unsent_bytes_max = crate::reply_memory::PendingReply::PROGRESS_BYTES as u32;
        if let Err(error) = socket2::SockRef::from(stream).set_tcp_notsent_lowat(unsent_bytes_max) {
            // Some sandboxes lack the option, and the connection works without it.
            tracing::debug!(%error, "cannot set TCP_NOTSENT_LOWAT");
        }
    }
    // Replies are written whole: waiting for more would only delay them.
    stream.set_nodelay(true)
}

/// Which HTTP a client speaks, by its first bytes, which are left unread; `None`: it closed the connection.
async fn first_protocol(stream: &TcpStream) -> io::Result<Option<Protocol>> {
    let (mut bytes, mut pause) = ([0; HTTP2_PREFACE_START.len()], PEEK_PAUSE);
    loop {
        let count = stream.peek(&mut bytes).await?;
        let begin = bytes.get(..count).unwrap_or_default();
        if count == 0 {
            return Ok(None);
        }
        if begin == HTTP2_PREFACE_START {
            return Ok(Some(Protocol::Http2));
        }
        if !HTTP2_PREFACE_START.starts_with(begin) {
            return Ok(Some(Protocol::Http1));
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_configured_socket_limits_its_unsent_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        configure_socket(&stream).unwrap();
        assert_eq!(socket2::SockRef::from(&stream).tcp_notsent_lowat().unwrap(), 128 << 10);
        assert!(stream.nodelay().unwrap());
    }
}

//! Connections to other nodes: TCP, TLS, HTTP/2.

use crate::lane::{HTTP_FRAME_BYTES, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, REGION_KEEP_ALIVE_TIMEOUT, WINDOW_BYTES};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader},
    net::{TcpStream, lookup_host},
};
use tonic::transport::{Channel, Endpoint};

/// What the other side of a connection has to prove: that it bears this name.
pub(crate) struct Demand(pub Arc<ClientConfig>, pub ServerName<'static>);

/// A connection to HOST:PORT that ends for good when it ends: it is never opened again by itself.
pub(crate) async fn dial(Demand(config, name): Demand, address: &str) -> io::Result<Channel> {
    let stream = connect(address).await?;
    channel(tokio_rustls::TlsConnector::from(config).connect(name, stream).await?, KEEP_ALIVE_TIMEOUT).await
}

/// The same to a node that may not know this one's authority. TLS says so only after the handshake, and what is written meanwhile would have
/// that lost: so the other side speaks first.
pub(crate) async fn dial_foreign(Demand(config, name): Demand, address: &str) -> io::Result<Channel> {
    let stream = tokio_rustls::TlsConnector::from(config).connect(name, connect(address).await?).await?;
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    channel(stream, REGION_KEEP_ALIVE_TIMEOUT).await
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    let mut failure = None;
    for found in lookup_host(address).await? {
        match TcpStream::connect(found).await {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| io::Error::other("the name has no address")))
}

async fn channel(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    keep_alive_timeout: Duration,
) -> io::Result<Channel> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: tonic::codegen::http::Uri| {
        let stream = stream.take();
        async move { stream.ok_or_else(|| io::Error::other("the connection has ended")) }
    });
    // The name is of no consequence: the connection stands already.
    Endpoint::from_static("http://node.stator")
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(keep_alive_timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP_FRAME_BYTES)
        .connect_with_connector(connector)
        .await
        .map_err(io::Error::other)
}

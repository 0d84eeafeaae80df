//! Opens connections to other nodes: HTTP/2 over TLS over TCP.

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

/// The TLS client configuration for a connection, and the name that the server's certificate must have.
pub(crate) struct TlsTarget(pub Arc<ClientConfig>, pub ServerName<'static>);

/// Opens a connection to `address` (HOST:PORT). The returned channel never reconnects after the connection closes.
pub(crate) async fn dial(TlsTarget(config, name): TlsTarget, address: &str) -> io::Result<Channel> {
    let stream = connect(address).await?;
    channel(tokio_rustls::TlsConnector::from(config).connect(name, stream).await?, KEEP_ALIVE_TIMEOUT).await
}

/// Opens a connection to a node of another region, which may not trust this node's CA. TLS reports that rejection only
/// after the handshake, and writing in the meantime would lose the alert. So this function waits for the server to send
/// data first.
pub(crate) async fn dial_region(TlsTarget(config, name): TlsTarget, address: &str) -> io::Result<Channel> {
    let stream = tokio_rustls::TlsConnector::from(config).connect(name, connect(address).await?).await?;
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    channel(stream, REGION_KEEP_ALIVE_TIMEOUT).await
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    let mut failure = None;
    for resolved in lookup_host(address).await? {
        match TcpStream::connect(resolved).await {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| io::Error::other("the host name does not resolve to any address")))
}

async fn channel(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    keep_alive_timeout: Duration,
) -> io::Result<Channel> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: tonic::codegen::http::Uri| {
        let stream = stream.take();
        async move { stream.ok_or_else(|| io::Error::other("the connection was closed")) }
    });
    // The URI is a placeholder, because the connection is already established.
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

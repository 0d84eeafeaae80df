//! The TLS handshake, with a configuration that depends on the server name (SNI).

use stator_environment::BoxFuture;
use std::{io, sync::Arc};
use tokio::net::TcpStream;
use tokio_rustls::{
    LazyConfigAcceptor, TlsAcceptor,
    rustls::{ServerConfig, server::Acceptor},
    server::TlsStream,
};

/// Selects the TLS configuration of each connection.
pub trait TlsSelector: Send + Sync {
    /// Returns the configuration for a server name in lower case, or `None` to close the connection.
    fn select(&self, server_name: Option<String>) -> BoxFuture<'_, Option<Arc<ServerConfig>>>;
}

/// Uses one configuration for all names.
impl TlsSelector for TlsAcceptor {
    fn select(&self, _: Option<String>) -> BoxFuture<'_, Option<Arc<ServerConfig>>> {
        Box::pin(std::future::ready(Some(self.config().clone())))
    }
}

/// Performs the handshake. The connection table enforces its deadline.
pub(crate) async fn accept(stream: TcpStream, selector: &dyn TlsSelector) -> io::Result<TlsStream<TcpStream>> {
    let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let server_name = handshake.client_hello().server_name().map(str::to_ascii_lowercase);
    let config = selector.select(server_name).await;
    handshake.into_stream(config.ok_or_else(|| io::Error::other("the server name has no certificate"))?).await
}

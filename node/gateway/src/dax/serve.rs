//! The DAX listener and its graceful shutdown.

#![allow(clippy::disallowed_methods, reason = "listeners always use real sockets")]

use super::connection::Connection;
use crate::{
    authorization::Peer, gateway::Gateway, serve::configure_socket, tls::Tls, unauthenticated::ClientConnection,
};
use futures::FutureExt;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How long a stopping node keeps serving so that DAX clients can move to other nodes. Clients refresh the node list
/// every few seconds.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

impl Gateway {
    /// Serves DAX clients until `shutdown`, advertising this node at `address`. Then removes the node from the endpoint
    /// list, keeps serving until clients have moved to other nodes, and finishes the requests in progress.
    pub async fn serve_dax(
        self: Arc<Self>,
        (listener, address): (TcpListener, SocketAddr),
        tls: Option<Tls>,
        shutdown: CancellationToken,
    ) {
        let (tracker, closing) = (TaskTracker::new(), CancellationToken::new());
        let is_secure = tls.is_some();
        let accepted = |stream, address: SocketAddr| {
            let peer = Peer { address: Some(address.ip()), is_secure, is_operator: false };
            let (gateway, tls, closing) = (self.clone(), tls.clone(), closing.child_token());
            self.spawn_connection(peer, &tracker, |client| gateway.serve_dax_connection(stream, tls, client, closing));
        };
        self.accelerators.serve_at(Some(address));
        self.accept_until(shutdown.cancelled(), &listener, &accepted).await;
        tracker.close();
        // If this is the only node, keep advertising it, because clients have no other node to move to.
        if self.accelerators.advertised(&self.tables.catalog()).len() > 1 {
            self.accelerators.serve_at(None);
            let drained = self.environment.timeout(DRAIN_TIMEOUT, tracker.wait()).map(|_| ());
            self.accept_until(drained, &listener, &accepted).await;
        }
        drop(listener);
        closing.cancel();
        self.wait_for_connections(&tracker).await;
    }

    async fn serve_dax_connection(
        self: Arc<Self>,
        stream: TcpStream,
        tls: Option<Tls>,
        client: Arc<ClientConnection>,
        closing: CancellationToken,
    ) -> Result<(), String> {
        configure_socket(&stream).map_err(|error| error.to_string())?;
        let Some(tls) = tls else { return Box::pin(Connection::new(self, client, stream).run(closing)).await };
        let stream = tokio::select! {
            stream = self.tls_stream(&tls, stream) => stream?,
            () = closing.cancelled() => return Ok(()),
        };
        Box::pin(Connection::new(self, client, stream).run(closing)).await
    }
}

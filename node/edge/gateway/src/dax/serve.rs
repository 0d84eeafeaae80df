//! The accelerator's listener, and how a node leaves its clients.

#![allow(clippy::disallowed_methods, reason = "sockets are real wherever they are served")]

use super::connection::Connection;
use crate::{authorization::Peer, gateway::Gateway, serve::configure_socket, strangers::ClientConnection, tls::Tls};
use futures::FutureExt;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How long clients have to hear that a node leaves, which they ask about every few seconds, and to go to others.
const LEAVING: Duration = Duration::from_secs(10);

impl Gateway {
    /// Serves clients of the accelerator, who find this node at `address`, until `shutdown`. Then it tells them to go to other nodes, serves
    /// on until they have, and finishes what is under way.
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
        // Where there is no other node, clients are better off with this one for as long as it is there.
        if self.accelerators.told(&self.tables.catalog()).len() > 1 {
            self.accelerators.serve_at(None);
            let left = self.environment.timeout(LEAVING, tracker.wait()).map(|_| ());
            self.accept_until(left, &listener, &accepted).await;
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

//! Accepts incoming connections, performs the TLS handshake, and passes them to the gRPC server.
//!
//! Every connection is accepted. A connection that does not finish the handshake, or presents no certificate, is closed
//! after a timeout. It is closed earlier if there are too many unauthenticated connections.

use crate::{
    hello::Caller,
    lane::CONNECT_TIMEOUT,
    network::LocalNode,
    unauthenticated::{ConnectionSlot, UnauthenticatedConnections},
};
use futures::{
    FutureExt, Stream,
    future::{BoxFuture, Fuse, FusedFuture},
    stream,
};
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tonic::transport::server::Connected;

/// Maximum lifetime of an unauthenticated connection. It is long enough to join the cluster.
const UNAUTHENTICATED_LIFETIME: Duration = Duration::from_secs(60);
/// How long a connection stays open after its CA stops being trusted, so that final responses are delivered, such as
/// the response to an unlink request. New requests from a region are refused during this time.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Delay before accepting again after a socket error, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// An accepted connection.
pub(crate) struct Connection {
    io: Box<TlsStream<TcpStream>>,
    caller: Caller,
    /// Completes when the connection must close, because it is unauthenticated and was evicted or timed out, or because
    /// its CA is no longer trusted.
    close_signal: Option<Fuse<BoxFuture<'static, ()>>>,
}

/// The queues of connections that have completed the TLS handshake, one for each gRPC server.
#[derive(Clone)]
struct AcceptQueues {
    regions: mpsc::Sender<Connection>,
    others: mpsc::Sender<Connection>,
}

/// Accepts connections until the node stops. The first stream yields the connections from linked regions, and the
/// second yields all others.
pub(crate) fn accept(
    local: &Arc<LocalNode>,
    listener: TcpListener,
) -> [impl Stream<Item = io::Result<Connection>> + use<>; 2] {
    let ((regions, of_regions), (others, of_others)) = (mpsc::channel(64), mpsc::channel(64));
    local
        .environment
        .tasks
        .spawn("accept", Box::pin(accept_all(local.clone(), listener, AcceptQueues { regions, others })));
    [of_regions, of_others].map(|receiver| {
        stream::unfold(receiver, |mut receiver| async { receiver.recv().await.map(|next| (Ok(next), receiver)) })
    })
}

async fn accept_all(local: Arc<LocalNode>, listener: TcpListener, queues: AcceptQueues) {
    let unauthenticated = Arc::new(UnauthenticatedConnections::default());
    loop {
        let accepted = tokio::select! {
            biased;
            () = local.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let tls_handshake =
                    tls_handshake(local.clone(), stream, unauthenticated.register(from.ip()), queues.clone());
                local.environment.tasks.spawn("handshake", Box::pin(tls_handshake));
            }
            Err(error) => {
                tracing::warn!("failed to accept a peer connection: {error}");
                local.environment.sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Performs the TLS handshake of one connection. A client that presents a certificate releases its slot among the
/// unauthenticated connections.
async fn tls_handshake(local: Arc<LocalNode>, stream: TcpStream, slot: ConnectionSlot, queues: AcceptQueues) {
    if stream.set_nodelay(true).is_err() {
        return; // The connection is already closed.
    }
    let address = stream.peer_addr().ok().map(|address| address.ip());
    let handshake = TlsAcceptor::from(local.tls.read().server.clone()).accept(stream);
    let result = tokio::select! {
        biased;
        () = slot.wait_for_eviction() => return,
        // Clients use the same timeout, so waiting longer is pointless.
        result = local.environment.timeout(CONNECT_TIMEOUT, handshake) => result,
    };
    let Some(Ok(stream)) = result else { return };
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    // TLS has only verified that some trusted CA signed the certificate. Find out which cluster that CA belongs to.
    let Some(caller) =
        certificate.map_or(Some(Caller::Unauthenticated(address)), |presented| local.callers.identify(presented))
    else {
        return;
    };
    let close_signal = match &caller {
        Caller::Unauthenticated(_) => {
            let environment = local.environment.clone();
            let close = async move {
                environment.timeout(UNAUTHENTICATED_LIFETIME, slot.wait_for_eviction()).await;
            };
            Some(close.boxed().fuse())
        }
        Caller::ClusterNode(_, revoked) | Caller::Region(_, revoked) => {
            let (environment, revoked) = (local.environment.clone(), revoked.clone());
            let close = async move {
                revoked.cancelled().await;
                environment.sleep(CLOSE_GRACE_PERIOD).await;
            };
            Some(close.boxed().fuse())
        }
        Caller::Dialed => None,
    };
    let queues = if matches!(caller, Caller::Region(..)) { queues.regions } else { queues.others };
    // Sending fails only if the node is stopping.
    let _ = queues.send(Connection { io: Box::new(stream), caller, close_signal }).await;
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(close_signal) = &mut self.close_signal
            && (close_signal.is_terminated() || close_signal.poll_unpin(context).is_ready())
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

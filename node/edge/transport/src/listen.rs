//! Connections from other nodes: accepted, proven, handed to the gRPC server.
//!
//! Guarantees: every connection is accepted; one that does not finish its TLS handshake, or never proves to be a node's,
//! ends by itself, and sooner if there are too many such [`Strangers`].

use crate::{
    hello::Caller,
    lane::CONNECT_MAX,
    network::Local,
    strangers::{Place, Strangers},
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

/// Long enough to join.
const STRANGER_LIFE: Duration = Duration::from_secs(60);
/// For the last answers to who is believed no more, such as the one to a region's farewell. Nothing new of a region is handled meanwhile.
const PARTING: Duration = Duration::from_secs(1);
/// After an error of the socket, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// An accepted connection.
pub(crate) struct Connection {
    io: Box<TlsStream<TcpStream>>,
    caller: Caller,
    /// Ends when a stranger has to leave, or the caller is believed no more.
    stay: Option<Fuse<BoxFuture<'static, ()>>>,
}

/// The queues of proven connections, one for each gRPC server.
#[derive(Clone)]
struct Ready {
    regions: mpsc::Sender<Connection>,
    others: mpsc::Sender<Connection>,
}

/// Accepts until the node stops. Connections of linked regions come out of the first stream, all others out of the
/// second.
pub(crate) fn accept(
    local: &Arc<Local>,
    listener: TcpListener,
) -> [impl Stream<Item = io::Result<Connection>> + use<>; 2] {
    let ((regions, of_regions), (others, of_others)) = (mpsc::channel(64), mpsc::channel(64));
    local.environment.tasks.spawn("accept", Box::pin(accept_all(local.clone(), listener, Ready { regions, others })));
    [of_regions, of_others].map(|receiver| {
        stream::unfold(receiver, |mut receiver| async { receiver.recv().await.map(|next| (Ok(next), receiver)) })
    })
}

async fn accept_all(local: Arc<Local>, listener: TcpListener, ready: Ready) {
    let strangers = Arc::new(Strangers::default());
    loop {
        let accepted = tokio::select! {
            biased;
            () = local.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let prove = prove(local.clone(), stream, strangers.enter(from.ip()), ready.clone());
                local.environment.tasks.spawn("handshake", Box::pin(prove));
            }
            Err(error) => {
                tracing::warn!("accept a connection of a node: {error}");
                local.environment.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The TLS handshake of one connection. Who has shown a certificate needs no stranger's place any more.
async fn prove(local: Arc<Local>, stream: TcpStream, place: Place, ready: Ready) {
    if stream.set_nodelay(true).is_err() {
        return; // it has ended already
    }
    let address = stream.peer_addr().ok().map(|address| address.ip());
    let handshake = TlsAcceptor::from(local.tls.read().server.clone()).accept(stream);
    let proven = tokio::select! {
        biased;
        () = place.lost() => return,
        // No caller waits longer.
        proven = local.environment.timeout(CONNECT_MAX, handshake) => proven,
    };
    let Some(Ok(stream)) = proven else { return };
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    // TLS says only that somebody known has signed it.
    let Some(caller) = certificate.map_or(Some(Caller::Stranger(address)), |shown| local.callers.of(shown)) else {
        return;
    };
    let stay = match &caller {
        Caller::Stranger(_) => {
            let environment = local.environment.clone();
            let leave = async move {
                environment.timeout(STRANGER_LIFE, place.lost()).await;
            };
            Some(leave.boxed().fuse())
        }
        Caller::Proven(_, forgotten) | Caller::Region(_, forgotten) => {
            let (environment, forgotten) = (local.environment.clone(), forgotten.clone());
            let leave = async move {
                forgotten.cancelled().await;
                environment.sleep(PARTING).await;
            };
            Some(leave.boxed().fuse())
        }
        Caller::Known => None,
    };
    let ready = if matches!(caller, Caller::Region(..)) { ready.regions } else { ready.others };
    // Nobody takes it any more if the node is stopping.
    let _ = ready.send(Connection { io: Box::new(stream), caller, stay }).await;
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
        if let Some(stay) = &mut self.stay
            && (stay.is_terminated() || stay.poll_unpin(context).is_ready())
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

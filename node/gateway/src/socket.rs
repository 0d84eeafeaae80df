//! Lets a waiting request find out that its HTTP/1.1 client has closed the connection.
//!
//! hyper does not read from a connection while a request is being answered, because a client may close its sending half
//! and still wait for the reply. But it flushes the socket whenever it has polled the request, so the flush does the
//! check.

use crate::{pipeline::Call, unauthenticated::ClientConnection};
use futures::FutureExt;
use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};

/// Interval at which a waiting request checks its connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a client has closed its sending half. Connections on which no request has asked are never checked.
#[derive(Default)]
pub(crate) struct CloseWatch {
    is_enabled: AtomicBool,
    is_closed: AtomicBool,
}

impl Call<'_> {
    /// Waits until the client has closed its connection. A client that closed only its sending half looks the same, so
    /// the request must still be answered. An HTTP/2 request is dropped instead.
    pub async fn client_closed(&self) {
        let Some(connection) = self.connection else { return std::future::pending().await };
        connection.close_watch.is_enabled.store(true, Relaxed);
        while !connection.close_watch.is_closed.load(Relaxed) {
            self.gateway.environment.sleep(CHECK_INTERVAL).await;
        }
    }
}

/// A client's socket, which updates the [`CloseWatch`] of its connection.
pub(crate) struct Socket {
    pub stream: TcpStream,
    pub client: Arc<ClientConnection>,
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let watch = &self.client.close_watch;
        if watch.is_enabled.load(Relaxed)
            && let Some(Ok(ready)) = self.stream.ready(Interest::READABLE).now_or_never()
            && ready.is_read_closed()
        {
            watch.is_closed.store(true, Relaxed);
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

//! Writes the replies of a DAX connection. The replies to pipelined requests share one write.

use futures::FutureExt;
use stator_environment::Environment;
use stator_gateway::PendingReply;
use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Maximum total size of the queued replies.
const QUEUED_BYTES_MAX: usize = 16 << 10;

/// A client's stream, with the replies that have not been written to it yet.
pub(super) struct Socket<S> {
    pub stream: S,
    queued: Vec<u8>,
    environment: Environment,
    /// How long the client may stop reading.
    write_timeout: Duration,
}

impl<S: AsyncWrite + Unpin> Socket<S> {
    pub fn new(stream: S, environment: Environment, write_timeout: Duration) -> Socket<S> {
        Socket { stream, queued: Vec::new(), environment, write_timeout }
    }

    /// Queues a reply, to be written together with later ones. Returns `false` if it does not fit.
    pub fn queue(&mut self, reply: &[u8]) -> bool {
        let fits = self.queued.len() + reply.len() <= QUEUED_BYTES_MAX;
        if fits {
            self.queued.extend_from_slice(reply);
        }
        fits
    }

    /// Runs a request. While it waits, writes the queued replies, so that a slow request delays no earlier reply.
    pub async fn write_during<F: Future>(&mut self, mut request: Pin<&mut F>) -> F::Output {
        poll_fn(|context| {
            let outcome = request.as_mut().poll(context);
            // Poll even if the queue is empty, because TLS may still buffer bytes that it accepted earlier.
            if outcome.is_pending() {
                self.poll_queued(context);
            }
            outcome
        })
        .await
    }

    /// Writes as many queued bytes as the stream accepts now. Ignores errors, because the next write fails too.
    fn poll_queued(&mut self, context: &mut Context<'_>) {
        while !self.queued.is_empty()
            && let Poll::Ready(Ok(sent @ 1..)) = Pin::new(&mut self.stream).poll_write(context, &self.queued)
        {
            self.queued.drain(..sent);
        }
        let _ = Pin::new(&mut self.stream).poll_flush(context);
    }

    /// Sends the queued replies, if there are any. Fails like [`send`](Socket::send).
    pub async fn send_queued(&mut self) -> Result<(), String> {
        if self.queued.is_empty() { Ok(()) } else { self.send(&[], None).await }
    }

    /// Sends the queued replies and then `reply`. Fails if the client stops reading for too long.
    pub async fn send(&mut self, mut reply: &[u8], pending: Option<&PendingReply>) -> Result<(), String> {
        if !self.queued.is_empty() && pending.is_none() && self.queue(reply) {
            reply = &[];
        }
        // Take the buffer, so that an idle connection holds none.
        let queued = std::mem::take(&mut self.queued);
        for (mut rest, pending) in [(queued.as_slice(), None), (reply, pending)] {
            while !rest.is_empty() {
                let sent = with_timeout(&self.environment, self.write_timeout, self.stream.write(rest)).await?;
                if sent == 0 {
                    return Err("the connection was closed in the middle of a reply".to_owned());
                }
                if let Some(pending) = pending {
                    pending.advance(sent);
                }
                rest = rest.get(sent..).unwrap_or_default();
            }
        }
        with_timeout(&self.environment, self.write_timeout, self.stream.flush()).await
    }
}

/// Waits for a write. Creates the timer only if the write has to wait, which is rare.
async fn with_timeout<T>(
    environment: &Environment,
    timeout: Duration,
    write: impl Future<Output = io::Result<T>>,
) -> Result<T, String> {
    let mut write = pin!(write);
    if let Some(outcome) = write.as_mut().now_or_never() {
        return outcome.map_err(|error| error.to_string());
    }
    let outcome = environment.timeout(timeout, write).await;
    outcome.ok_or("timed out waiting for the client to read a reply")?.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, BufWriter};

    #[test]
    fn queued_replies_are_written_in_order_as_soon_as_a_request_waits_or_a_reply_is_sent() {
        let mut socket = Socket::new(Vec::<u8>::new(), Environment::system(), Duration::ZERO);
        assert!(socket.queue(b"a"));
        assert_eq!(socket.write_during(pin!(std::future::ready(()))).now_or_never(), Some(()));
        assert_eq!(socket.stream, b"");
        assert_eq!(socket.write_during(pin!(std::future::pending::<()>())).now_or_never(), None);
        assert_eq!(socket.stream, b"a");

        assert!(socket.queue(b"b"));
        assert_eq!(socket.send(b"c", None).now_or_never(), Some(Ok(())));
        let large = vec![b'e'; QUEUED_BYTES_MAX];
        assert!(socket.queue(b"d") && !socket.queue(&large));
        assert_eq!(socket.send(&large, None).now_or_never(), Some(Ok(())));
        assert_eq!(socket.stream, [b"abcd".as_slice(), large.as_slice()].concat());
    }

    #[test]
    fn reply_that_the_stream_buffers_is_flushed_while_a_request_waits() {
        let (server, mut client) = tokio::io::duplex(1);
        let mut socket = Socket::new(BufWriter::new(server), Environment::system(), Duration::ZERO);
        assert!(socket.queue(b"ab"));
        let request = pin!(std::future::pending::<()>());
        let mut running = pin!(socket.write_during(request));
        for expected in *b"ab" {
            assert_eq!(running.as_mut().now_or_never(), None);
            assert_eq!(client.read_u8().now_or_never().and_then(Result::ok), Some(expected));
        }
    }
}

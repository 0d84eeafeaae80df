//! Replies whose body is produced after the response's head has been sent.

use crate::{
    Gateway, RequestId,
    pipeline::Call,
    reply_body::ReplyBody,
    reply_memory::{PendingReply, ReplyPool},
    unauthenticated::{ClientConnection, RequestInFlight},
};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use stator_environment::Environment;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// Writes the body of a streamed reply. The body ends when the sender is dropped.
pub struct ReplySender {
    chunks: mpsc::Sender<Bytes>,
    /// Keeps the connection from being closed as idle. `None` if the request did not arrive on a listener.
    in_flight: Option<RequestInFlight>,
    pool: Arc<ReplyPool>,
    environment: Environment,
    stall_timeout: Duration,
    slow_readers: Counter,
    sent_bytes: Counter,
}

/// The client of a streamed reply has disconnected, or was disconnected because it stopped reading.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the client no longer reads the reply")]
pub struct Disconnected;

impl Call<'_> {
    /// Returns a body of unknown length for this request's response, and its sender. Only for services without
    /// checksums, because a checksum needs the whole body.
    pub fn streamed_reply(&self) -> (ReplySender, ReplyBody) {
        ReplySender::new(self.gateway, self.connection)
    }
}

/// An unsigned GET or HEAD request whose path may carry its own proof of permission, as a presigned URL does.
#[derive(Clone, Copy)]
pub struct Download<'a> {
    /// The gateway that received the request.
    pub gateway: &'a Gateway,
    /// The request's path, without its query.
    pub path: &'a str,
    /// The id for the response's header.
    pub id: &'a RequestId,
    pub(crate) connection: &'a Arc<ClientConnection>,
}

impl Download<'_> {
    /// Returns a body for the response, and its sender. Set `Content-Length`, so that the client notices an incomplete
    /// body.
    pub fn streamed_reply(&self) -> (ReplySender, ReplyBody) {
        ReplySender::new(self.gateway, Some(self.connection))
    }
}

impl ReplySender {
    fn new(gateway: &Gateway, connection: Option<&Arc<ClientConnection>>) -> (ReplySender, ReplyBody) {
        let (chunks, receiver) = mpsc::channel(1);
        let sender = ReplySender {
            chunks,
            in_flight: connection.map(RequestInFlight::start),
            pool: gateway.replies.clone(),
            environment: gateway.environment.clone(),
            stall_timeout: gateway.settings.body_timeout,
            slow_readers: gateway.metrics.slow_readers.clone(),
            sent_bytes: gateway.metrics.sent_bytes.clone(),
        };
        (sender, ReplyBody::streamed(receiver))
    }

    /// Waits until the connection has taken `bytes`, which count as reply memory until then. Closes the connection if
    /// the client stops reading for `body_timeout`.
    pub async fn send(&self, bytes: Bytes) -> Result<(), Disconnected> {
        let mut reservation = self.pool.empty();
        reservation.force_to(bytes.len());
        self.send_unreserved(bytes).await
    }

    /// Like [`send`](ReplySender::send), for bytes whose source bounds their memory.
    pub(crate) async fn send_unreserved(&self, mut bytes: Bytes) -> Result<(), Disconnected> {
        while !bytes.is_empty() {
            let chunk = bytes.split_to(bytes.len().min(PendingReply::PROGRESS_BYTES));
            self.sent_bytes.inc_by(chunk.len() as u64);
            let sending = async {
                self.chunks.send(chunk).await.map_err(|_| Disconnected)?;
                // The channel holds one chunk, so it has space again once the connection has taken this one.
                self.chunks.reserve().await.map(drop).map_err(|_| Disconnected)
            };
            self.environment.timeout(self.stall_timeout, sending).await.unwrap_or_else(|| Err(self.disconnect()))?;
        }
        Ok(())
    }

    fn disconnect(&self) -> Disconnected {
        tracing::warn!("closing the connection of a client that does not read its streamed reply");
        self.slow_readers.inc();
        if let Some(RequestInFlight(connection)) = &self.in_flight {
            connection.abort.abort();
        }
        Disconnected
    }

    /// Ends the body, and closes the connection after `grace`, so that a shutdown need not wait for unread bytes.
    pub async fn close_within(self, grace: Duration) {
        drop(self.chunks);
        self.environment.sleep(grace).await;
        if let Some(RequestInFlight(connection)) = &self.in_flight {
            connection.abort.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use http_body_util::BodyExt;
    use hyper::body::Body;
    use prometheus_client::metrics::gauge::Gauge;

    fn streamed_reply(reserved: &Gauge) -> (ReplySender, ReplyBody) {
        let (chunks, receiver) = mpsc::channel(1);
        let sender = ReplySender {
            chunks,
            in_flight: None,
            pool: ReplyPool::new(1 << 30, reserved.clone()),
            environment: Environment::system(),
            stall_timeout: Duration::from_secs(20),
            slow_readers: Counter::default(),
            sent_bytes: Counter::default(),
        };
        (sender, ReplyBody::streamed(receiver))
    }

    #[tokio::test(start_paused = true)]
    async fn send_holds_reply_memory_until_the_connection_has_taken_all_bytes() {
        let (reserved, bytes) = (Gauge::default(), Bytes::from(vec![7; PendingReply::PROGRESS_BYTES + 1]));
        let (sender, body) = streamed_reply(&reserved);
        assert_eq!((body.is_end_stream(), body.size_hint().exact()), (false, None));
        let length = bytes.len();
        let mut sending = Box::pin(async move { sender.send(bytes).await });
        assert_eq!(sending.as_mut().now_or_never(), None);
        assert_eq!(reserved.get(), length as i64);
        let (sent, received) = tokio::join!(sending, body.collect());
        assert_eq!((sent, received.map(|body| body.to_bytes().len())), (Ok(()), Ok(length)));
        assert_eq!(reserved.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn send_fails_if_the_client_stops_reading_or_disconnects() {
        let (sender, body) = streamed_reply(&Gauge::default());
        assert_eq!(sender.send("unread".into()).await, Err(Disconnected));
        drop(body);
        assert_eq!(sender.send("late".into()).await, Err(Disconnected));
        assert_eq!(sender.slow_readers.get(), 1, "only the stall counts as a slow reader");
    }
}

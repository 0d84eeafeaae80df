//! A DAX client connection: a handshake, followed by requests. Each request is executed before the next one is parsed.

use super::{DaxServer, session::Session, socket::Socket};
use bytes::BytesMut;
use stator_dax_model::{
    api::data::wire_error,
    protocol::{MessageFramer, Method, WireError},
};
use stator_dynamodb_model::api::ApiError;
use stator_gateway::{
    BODY_BYTES_MAX, PendingReply,
    transport::{ClientConnection, RequestBody, Reservation, shed},
};
use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// Maximum size of the handshake, and of a request from an unauthenticated client.
const UNAUTHENTICATED_BYTES_MAX: usize = 64 << 10;
/// Minimum free space in the receive buffer before a read. Idle connections hold no more than this.
const READ_BYTES_MIN: usize = 2 << 10;
/// How long to wait for the client to close its side of the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of reading one message from the connection.
enum ReadOutcome<T> {
    Complete(T),
    /// The connection was closed between two messages.
    End,
    /// The message was rejected before its end was read, so the connection cannot be used further.
    Unreadable(ApiError),
}

/// A DAX client connection and its receive buffer.
pub(super) struct Connection<S> {
    session: Session,
    socket: Socket<S>,
    received: BytesMut,
    /// Whether `received` may have grown beyond [`READ_BYTES_MIN`].
    has_grown: bool,
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection<S> {
    pub fn new(server: Arc<DaxServer>, client: Arc<ClientConnection>, stream: S) -> Connection<S> {
        let socket = Socket::new(stream, server.gateway.environment.clone(), server.gateway.settings.body_timeout);
        Connection { session: Session::new(server, client), socket, received: BytesMut::new(), has_grown: false }
    }

    /// Serves requests until the client disconnects or `closing` is cancelled. A request in progress is answered first.
    pub async fn run(mut self, closing: CancellationToken) -> Result<(), String> {
        let ended = self.serve(closing).await;
        // Drain the socket before closing it. Closing with unread data sends a TCP reset, which makes AWS's older
        // JavaScript DAX client crash the whole application.
        let environment = self.session.server.gateway.environment.clone();
        let drain = async {
            let mut is_open = self.socket.stream.shutdown().await.is_ok();
            while is_open {
                self.received.clear();
                is_open = self.socket.stream.read_buf(&mut self.received).await.is_ok_and(|length| length > 0);
            }
        };
        environment.timeout(CLOSE_TIMEOUT, drain).await;
        ended
    }

    async fn serve(&mut self, closing: CancellationToken) -> Result<(), String> {
        // Use one future for all requests, because each new one would have to register with the token.
        let mut closing = pin!(closing.cancelled());
        let mut framer = MessageFramer::new(UNAUTHENTICATED_BYTES_MAX);
        match self.receive(closing.as_mut(), |bytes| framer.handshake(bytes)).await? {
            ReadOutcome::Complete(((_, agent), _)) => self.session.is_python = agent.starts_with("DaxPythonClient"),
            ReadOutcome::End => return Ok(()),
            ReadOutcome::Unreadable(error) => return Err(error.to_string()),
        }
        if self.session.is_accepted() {
            self.session.client.mark_authenticated();
        }
        loop {
            let bytes_max = if self.session.is_accepted() { BODY_BYTES_MAX } else { UNAUTHENTICATED_BYTES_MAX };
            let mut framer = MessageFramer::new(bytes_max);
            match self.receive(closing.as_mut(), |bytes| framer.request(bytes)).await? {
                ReadOutcome::Complete(((_, Method::AuthorizeConnection), body)) => {
                    self.session.authorize(&framer.arguments(&body.bytes));
                }
                ReadOutcome::Complete(((_, method), body)) => {
                    let arguments = framer.arguments(&body.bytes);
                    let (reply, pending) = {
                        let answer = pin!(self.session.answer(method, arguments, body));
                        self.socket.write_during(answer).await
                    };
                    self.send(&reply, pending.as_ref()).await?;
                }
                ReadOutcome::End => return Ok(()),
                ReadOutcome::Unreadable(error) => {
                    let reply = self.session.refuse_unread(error);
                    return self.socket.send(&reply, None).await;
                }
            }
        }
    }

    /// Receives one message. `find` inspects the bytes received so far and, once the message is complete, returns its
    /// length and parsed header.
    async fn receive<T>(
        &mut self,
        mut closing: Pin<&mut WaitForCancellationFuture<'_>>,
        mut find: impl FnMut(&[u8]) -> Result<Option<(usize, T)>, WireError>,
    ) -> Result<ReadOutcome<((usize, T), RequestBody)>, String> {
        let (client, gateway) = (&self.session.client, &self.session.server.gateway);
        let clock = &gateway.environment.clock;
        let mut unauthenticated_memory = client.unauthenticated_memory();
        let mut reservation = Reservation::empty(&gateway.bodies);
        let (mut started_at, mut reserved) = (None, 0);
        loop {
            let more = self.received.len() - reserved;
            let has_memory = if client.is_authenticated() {
                reservation.grow(more)
            } else {
                unauthenticated_memory.grow(more, clock.elapsed())
            };
            if !has_memory {
                return Ok(ReadOutcome::Unreadable(shed(&gateway.metrics).into()));
            }
            reserved += more;
            match find(&self.received) {
                Ok(Some((length, found))) => {
                    let bytes = self.received.split_to(length).freeze();
                    if self.has_grown && self.received.is_empty() {
                        // Replace the buffer, or an idle connection would keep the memory of its largest request.
                        (self.received, self.has_grown) = (BytesMut::new(), false);
                    }
                    gateway.metrics.received_bytes.inc_by(length as u64);
                    return Ok(ReadOutcome::Complete(((length, found), RequestBody::new(bytes, reservation))));
                }
                Ok(None) => {}
                Err(error) => return Ok(ReadOutcome::Unreadable(wire_error(error))),
            }
            self.socket.send_queued().await?;
            let is_idle = self.received.is_empty();
            let timeout = match (client.is_authenticated(), is_idle) {
                // No idle timeout: clients keep connections open indefinitely, and some lose a request if the server
                // closes one.
                (true, true) => None,
                (true, false) => Some(gateway.settings.body_timeout),
                (false, _) => {
                    let now = clock.elapsed();
                    Some((*started_at.get_or_insert(now) + gateway.idle_timeout(client)).saturating_sub(now))
                }
            };
            self.has_grown |= !is_idle;
            self.received.reserve(READ_BYTES_MIN.max(self.received.len().min(BODY_BYTES_MAX / 16)));
            let read = self.socket.stream.read_buf(&mut self.received);
            let read = async {
                match timeout {
                    Some(timeout) => gateway.environment.timeout(timeout, read).await,
                    None => Some(read.await),
                }
            };
            let read = tokio::select! {
                biased;
                read = read => read,
                () = closing.as_mut(), if is_idle => return Ok(ReadOutcome::End),
            };
            match read {
                Some(Ok(0)) if is_idle => return Ok(ReadOutcome::End),
                Some(Ok(0)) => return Err("the client closed the connection in the middle of a request".to_owned()),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error.to_string()),
                None => return Err("timed out waiting for data from the client".to_owned()),
            }
        }
    }

    /// Sends a reply, or queues it if the client has already sent more. `pending` is the memory of a large reply.
    async fn send(&mut self, reply: &[u8], pending: Option<&Arc<PendingReply>>) -> Result<(), String> {
        if let Some(pending) = pending {
            let gateway = &self.session.server.gateway;
            gateway.slow_readers.watch(pending, &self.session.client.abort, &gateway.environment);
        } else if !self.received.is_empty() && self.socket.queue(reply) {
            return Ok(());
        }
        self.socket.send(reply, pending.map(Arc::as_ref)).await
    }
}

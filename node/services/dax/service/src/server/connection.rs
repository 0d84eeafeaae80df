//! A DAX client connection: a handshake, followed by requests. Each request is answered before the next one is read.

use super::{
    DaxServer,
    requests::{self, RequestState},
};
use bytes::{Bytes, BytesMut};
use http::request;
use stator_aws::{Error, sigv4::Caller};
use stator_dax_api::data::wire_error;
use stator_dax_protocol::{MessageFramer, Method, Request, WireError};
use stator_dynamodb_api::ApiError;
use stator_gateway::{
    BODY_BYTES_MAX, Call, Handler, PendingReply, RequestId,
    transport::{
        AuditGuard, ClientConnection, CompletedRequest, ReceivedRequest, RequestBody, Reservation, Sender,
        UNKNOWN_OPERATION, execute, shed,
    },
};
use std::{sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

/// Maximum size of the handshake, and of a request from an unauthenticated client.
const UNAUTHENTICATED_BYTES_MAX: usize = 64 << 10;
/// Minimum free space in the receive buffer before a read. Idle connections hold no more than this.
const READ_BYTES_MIN: usize = 2 << 10;
/// How long to wait for the client to close its side of the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The authentication state of a DAX connection.
enum AuthState {
    /// The client has sent a valid signature, or authentication is disabled.
    Accepted(Sender),
    /// The connection is not authenticated. Every request fails with this error until the client sends a valid
    /// signature.
    Refused(Error),
}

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
    server: Arc<DaxServer>,
    client: Arc<ClientConnection>,
    stream: S,
    received: BytesMut,
    auth: AuthState,
    is_python: bool,
    /// An empty HTTP request head, for the code that is shared with HTTP requests.
    head: request::Parts,
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection<S> {
    pub fn new(server: Arc<DaxServer>, client: Arc<ClientConnection>, stream: S) -> Connection<S> {
        let auth = match server.gateway.authenticator.is_enabled() {
            true => AuthState::Refused(Error::MissingAuthenticationToken),
            false => AuthState::Accepted(Sender::Anyone),
        };
        let head = http::Request::new(()).into_parts().0;
        Connection { server, client, stream, received: BytesMut::new(), auth, is_python: false, head }
    }

    /// Serves requests until the client disconnects or `closing` is cancelled. A request in progress is answered first.
    pub async fn run(mut self, closing: CancellationToken) -> Result<(), String> {
        let ended = self.serve(closing).await;
        // Drain the socket before closing it. Closing with unread data sends a TCP reset, which makes AWS's older
        // JavaScript DAX client crash the whole application.
        let environment = self.server.gateway.environment.clone();
        let drain = async {
            let mut is_open = self.stream.shutdown().await.is_ok();
            while is_open {
                self.received.clear();
                is_open = self.stream.read_buf(&mut self.received).await.is_ok_and(|length| length > 0);
            }
        };
        environment.timeout(CLOSE_TIMEOUT, drain).await;
        ended
    }

    async fn serve(&mut self, closing: CancellationToken) -> Result<(), String> {
        let mut framer = MessageFramer::new(UNAUTHENTICATED_BYTES_MAX);
        match self.receive(&closing, |bytes| framer.handshake(bytes)).await? {
            ReadOutcome::Complete(((_, user_agent), _)) => self.is_python = user_agent.starts_with("DaxPythonClient"),
            ReadOutcome::End => return Ok(()),
            ReadOutcome::Unreadable(error) => return Err(error.to_string()),
        }
        if matches!(self.auth, AuthState::Accepted(_)) {
            self.client.mark_authenticated();
        }
        loop {
            let bytes_max =
                if matches!(self.auth, AuthState::Refused(_)) { UNAUTHENTICATED_BYTES_MAX } else { BODY_BYTES_MAX };
            let mut framer = MessageFramer::new(bytes_max);
            match self.receive(&closing, |bytes| framer.request(bytes)).await? {
                ReadOutcome::Complete(((_, Method::AuthorizeConnection), body)) => {
                    self.authorize(&framer.arguments(&body.bytes));
                }
                ReadOutcome::Complete(((_, method), body)) => {
                    let arguments = framer.arguments(&body.bytes);
                    // Box the future, so that idle connections do not take as much memory as a running request.
                    let (reply, pending) = Box::pin(self.answer(method, arguments, body)).await;
                    self.send(&reply, pending.as_ref()).await?;
                }
                ReadOutcome::End => return Ok(()),
                ReadOutcome::Unreadable(error) => {
                    let reply = self.refuse_unread(error);
                    return self.send(&reply, None).await;
                }
            }
        }
    }

    /// Receives one message. `find` inspects the bytes received so far and, once the message is complete, returns its
    /// length and parsed header.
    async fn receive<T>(
        &mut self,
        closing: &CancellationToken,
        mut find: impl FnMut(&[u8]) -> Result<Option<(usize, T)>, WireError>,
    ) -> Result<ReadOutcome<((usize, T), RequestBody)>, String> {
        let (client, gateway) = (self.client.clone(), self.server.gateway.clone());
        let clock = &gateway.environment.clock;
        let mut unauthenticated_memory = client.unauthenticated_memory();
        let mut reservation = Reservation::empty(&gateway.bodies);
        let (mut started_at, mut reserved) = (clock.elapsed(), 0);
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
                    if self.received.is_empty() {
                        // Replace the buffer, or an idle connection would keep the memory of its largest request.
                        self.received = BytesMut::new();
                    }
                    gateway.metrics.received_bytes.inc_by(length as u64);
                    return Ok(ReadOutcome::Complete(((length, found), RequestBody::new(bytes, reservation))));
                }
                Ok(None) => {}
                Err(error) => return Ok(ReadOutcome::Unreadable(wire_error(error))),
            }
            let is_idle = self.received.is_empty();
            if is_idle {
                started_at = clock.elapsed();
            }
            let left = match (client.is_authenticated(), is_idle) {
                // No idle timeout: clients keep connections open indefinitely, and some lose a request if the server
                // closes one.
                (true, true) => Duration::MAX,
                (true, false) => gateway.settings.body_timeout,
                (false, _) => (started_at + gateway.idle_timeout(&client)).saturating_sub(clock.elapsed()),
            };
            self.received.reserve(READ_BYTES_MIN.max(self.received.len().min(BODY_BYTES_MAX / 16)));
            let read = gateway.environment.timeout(left, self.stream.read_buf(&mut self.received));
            let read = tokio::select! {
                biased;
                read = read => read,
                () = closing.cancelled(), if is_idle => return Ok(ReadOutcome::End),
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

    /// Handles `AuthorizeConnection`, which sets the caller for later requests. It has no reply, so a failure is
    /// reported on the next request.
    fn authorize(&mut self, arguments: &[Bytes]) {
        let gateway = &self.server.gateway;
        let given = match Request::read(Method::AuthorizeConnection, arguments) {
            Ok(Request::AuthorizeConnection(given)) => given,
            Ok(_) => return,
            Err(error) => return self.auth = AuthState::Refused(Error::validation(error.to_string())),
        };
        self.auth = match gateway.authenticator.authenticate_connection(&given.detached()) {
            Ok(sender) => {
                self.client.mark_authenticated();
                AuthState::Accepted(sender)
            }
            Err(error) => {
                // Log the failure, because the JavaScript DAX clients do not show it to their users.
                let (peer, access_key) = (self.client.peer.address.map(tracing::field::display), &*given.access_key);
                tracing::warn!(peer, access_key, %error, "a DAX client sent an invalid signature");
                AuthState::Refused(error)
            }
        };
    }

    /// Returns the sender of the next request, with its current permissions. Fails if its credentials have been revoked
    /// or have expired since the connection was authorized.
    fn sender(&mut self) -> Result<Sender, Error> {
        match &mut self.auth {
            AuthState::Accepted(sender) => {
                *sender = self.server.gateway.authenticator.refresh(sender)?;
                Ok(sender.clone())
            }
            AuthState::Refused(error) => Err(error.clone()),
        }
    }

    /// Executes a request. Returns the reply and, if the reply is large, its memory reservation.
    async fn answer(
        &mut self,
        method: Method,
        arguments: Vec<Bytes>,
        body: RequestBody,
    ) -> (Vec<u8>, Option<Arc<PendingReply>>) {
        let sender = self.sender();
        let (server, gateway) = (&*self.server, &*self.server.gateway);
        let received_at = gateway.environment.clock.elapsed();
        let mut state = RequestState::new(Some(method), arguments, self.is_python);
        // `Endpoints` requests bypass the normal request pipeline and its limits, because clients need the node list
        // promptly even under overload.
        if method == Method::Endpoints
            && let Ok(sender) = &sender
        {
            let reply = requests::endpoints(&server.accelerators, &gateway.tables.catalog());
            self.record((&gateway.ids.next(), received_at), sender.caller(), &state, reply.len());
            return (reply, None);
        }
        let outcome = sender.and_then(|sender| gateway.admit(body, sender));
        let received = ReceivedRequest { received_at, is_fully_read: true, outcome };
        let id = gateway.ids.next();
        let call = Call::new(gateway, &id, &self.head, self.client.peer, &received);
        let mut audit_guard = AuditGuard::start(server, &state, &call);
        let reply = match execute(server, &mut state, &call, &mut audit_guard).await {
            Ok(reply) => reply,
            Err(error) => state.refuse_with_items(server, &call, error).await,
        };
        audit_guard.end(state.refusal.map(|(name, _)| name.into()));
        self.record((&id, received_at), call.caller(), &state, reply.len());
        let pending = call.reply_memory.finish(reply.len());
        (reply, pending)
    }

    /// Builds the error reply for a request that was rejected before it was fully read.
    fn refuse_unread(&self, error: ApiError) -> Vec<u8> {
        let (id, received_at) = (self.server.gateway.ids.next(), self.server.gateway.environment.clock.elapsed());
        let mut state = RequestState::new(None, Vec::new(), self.is_python);
        let reply = state.refuse(&self.server, &id, error);
        self.record((&id, received_at), None, &state, reply.len());
        reply
    }

    fn record(
        &self,
        (id, received_at): (&RequestId, Duration),
        caller: Option<&Caller>,
        state: &RequestState,
        sent_bytes: usize,
    ) {
        let (error, status) = state.refusal.map_or((None, 200), |(name, status)| (Some(name.into()), status));
        self.server.gateway.record(&CompletedRequest {
            id,
            caller: caller.map(|caller| caller.access_key.as_str()),
            peer: self.client.peer,
            service: DaxServer::NAME,
            has_metric_prefix: DaxServer::HAS_METRIC_PREFIX,
            operation: DaxServer::operation(state).unwrap_or(UNKNOWN_OPERATION.into()),
            resource: DaxServer::resource(state),
            status,
            error,
            took: self.server.gateway.environment.clock.elapsed().saturating_sub(received_at),
            sent_bytes,
        });
    }

    /// Sends a reply. Fails if the client stops reading for too long.
    async fn send(&mut self, reply: &[u8], pending: Option<&Arc<PendingReply>>) -> Result<(), String> {
        let (environment, write_timeout) =
            (&self.server.gateway.environment, self.server.gateway.settings.body_timeout);
        if let Some(pending) = pending {
            self.server.gateway.slow_readers.watch(pending, &self.client.abort, environment);
        }
        let mut rest = reply;
        while !rest.is_empty() {
            let sent = environment.timeout(write_timeout, self.stream.write(rest)).await;
            let sent =
                sent.ok_or("timed out waiting for the client to read a reply")?.map_err(|error| error.to_string())?;
            if sent == 0 {
                return Err("the connection was closed in the middle of a reply".to_owned());
            }
            if let Some(pending) = pending {
                pending.advance(sent);
            }
            rest = rest.get(sent..).unwrap_or_default();
        }
        let flushed = environment.timeout(write_timeout, self.stream.flush()).await;
        flushed.ok_or("timed out waiting for the client to read a reply")?.map_err(|error| error.to_string())
    }
}

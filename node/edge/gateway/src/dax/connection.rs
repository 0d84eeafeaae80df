//! One client's connection: a greeting, then requests, each answered before the next is read.

use super::{SERVICE, requests};
use crate::{
    admission::{Reservation, shed},
    audit::Audited,
    body::{BODY_BYTES_MAX, RequestBody},
    gateway::Gateway,
    receive::ReceivedRequest,
    reply_memory::{self, PendingReply},
    request_id::RequestId,
    service::{Call, CompletedRequest, UNKNOWN_OPERATION},
    strangers::ClientConnection,
};
use bytes::{Bytes, BytesMut};
use http::request;
use stator_api::{
    ApiError,
    sigv4::{Caller, Credential},
};
use stator_dax::{MessageFramer, Method, Request, WireError};
use std::{sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

/// Longest greeting, and longest request of somebody whose signature is not valid.
const STRANGER_BYTES_MAX: usize = 64 << 10;
/// Least room for what comes next. Idle connections have no more.
const READ_BYTES_MIN: usize = 2 << 10;
/// How long a client may take to close its end.
const CLOSING_MAX: Duration = Duration::from_secs(2);

/// Who sends the requests of a connection.
enum Sender {
    /// Signatures are not verified.
    Anyone,
    Known(Caller, Credential),
    /// Why nobody can be believed to. Every request is answered with it, until a signature is valid.
    Refused(ApiError),
}

/// A message that has come, or why there will be none.
enum Received<T> {
    Whole(T),
    /// The connection ended between two messages.
    End,
    /// The rest of the message is not read, so nothing can follow it.
    Unreadable(ApiError),
}

/// A client's connection with what has come over it.
pub(super) struct Connection<S> {
    gateway: Arc<Gateway>,
    client: Arc<ClientConnection>,
    stream: S,
    received: BytesMut,
    sender: Sender,
    is_python: bool,
    /// What requests over HTTP have: an empty one.
    head: request::Parts,
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection<S> {
    pub fn new(gateway: Arc<Gateway>, client: Arc<ClientConnection>, stream: S) -> Connection<S> {
        let sender = match gateway.authenticator.verifies() {
            true => Sender::Refused(ApiError::MissingAuthenticationToken),
            false => Sender::Anyone,
        };
        let head = http::Request::new(()).into_parts().0;
        Connection { gateway, client, stream, received: BytesMut::new(), sender, is_python: false, head }
    }

    /// Serves until the client goes, or until `closing`, once the request under way is answered.
    pub async fn run(mut self, closing: CancellationToken) -> Result<(), String> {
        let ended = self.serve(closing).await;
        // The system resets a connection that is closed with something unread, at which AWS's older client for JavaScript ends its
        // whole application.
        let environment = self.gateway.environment.clone();
        let leave = async {
            let mut is_open = self.stream.shutdown().await.is_ok();
            while is_open {
                self.received.clear();
                is_open = self.stream.read_buf(&mut self.received).await.is_ok_and(|length| length > 0);
            }
        };
        environment.timeout(CLOSING_MAX, leave).await;
        ended
    }

    async fn serve(&mut self, closing: CancellationToken) -> Result<(), String> {
        let mut framer = MessageFramer::new(STRANGER_BYTES_MAX);
        match self.receive(&closing, |bytes| framer.greeting(bytes)).await? {
            Received::Whole(((_, user_agent), _)) => self.is_python = user_agent.starts_with("DaxPythonClient"),
            Received::End => return Ok(()),
            Received::Unreadable(error) => return Err(error.to_string()),
        }
        if matches!(self.sender, Sender::Anyone) {
            self.client.mark_known();
        }
        loop {
            let bytes_max = if matches!(self.sender, Sender::Refused(_)) { STRANGER_BYTES_MAX } else { BODY_BYTES_MAX };
            let mut framer = MessageFramer::new(bytes_max);
            match self.receive(&closing, |bytes| framer.request(bytes)).await? {
                Received::Whole(((_, Method::AuthorizeConnection), body)) => {
                    self.authorize(&framer.arguments(&body.bytes));
                }
                Received::Whole(((_, method), body)) => {
                    let arguments = framer.arguments(&body.bytes);
                    // Boxed, as idle connections should not have the size of a request.
                    let (reply, pending) = Box::pin(self.answer(method, &arguments, body)).await;
                    self.send(&reply, pending.as_ref()).await?;
                }
                Received::End => return Ok(()),
                Received::Unreadable(error) => {
                    let reply = self.refuse_unread(error);
                    return self.send(&reply, None).await;
                }
            }
        }
    }

    /// Receives a message, whose end `find` finds in what has come of it: its length, and what else is known by then.
    async fn receive<T>(
        &mut self,
        closing: &CancellationToken,
        mut find: impl FnMut(&[u8]) -> Result<Option<(usize, T)>, WireError>,
    ) -> Result<Received<((usize, T), RequestBody)>, String> {
        let (client, gateway) = (self.client.clone(), self.gateway.clone());
        let clock = &gateway.environment.clock;
        let mut stranger_memory = client.stranger_memory();
        let mut reservation = Reservation::empty(&gateway.bodies);
        let (mut began, mut reserved) = (clock.elapsed(), 0);
        loop {
            let more = self.received.len() - reserved;
            let has_memory =
                if client.is_known() { reservation.grow(more) } else { stranger_memory.grow(more, clock.elapsed()) };
            if !has_memory {
                return Ok(Received::Unreadable(shed(&gateway.metrics)));
            }
            reserved += more;
            match find(&self.received) {
                Ok(Some((length, found))) => {
                    let bytes = self.received.split_to(length).freeze();
                    if self.received.is_empty() {
                        // Else an idle connection would keep the memory of its longest request.
                        self.received = BytesMut::new();
                    }
                    gateway.metrics.received_bytes.inc_by(length as u64);
                    return Ok(Received::Whole(((length, found), RequestBody::new(bytes, reservation))));
                }
                Ok(None) => {}
                Err(error) => return Ok(Received::Unreadable(error.into())),
            }
            let is_idle = self.received.is_empty();
            if is_idle {
                began = clock.elapsed();
            }
            let left = match (client.is_known(), is_idle) {
                // Clients keep connections for as long as they want, and some of them lose a request when one is closed.
                (true, true) => Duration::MAX,
                (true, false) => gateway.settings.body_wait_max,
                (false, _) => (began + gateway.idle_timeout(&client)).saturating_sub(clock.elapsed()),
            };
            self.received.reserve(READ_BYTES_MIN.max(self.received.len().min(BODY_BYTES_MAX / 16)));
            let read = gateway.environment.timeout(left, self.stream.read_buf(&mut self.received));
            let read = tokio::select! {
                biased;
                read = read => read,
                () = closing.cancelled(), if is_idle => return Ok(Received::End),
            };
            match read {
                Some(Ok(0)) if is_idle => return Ok(Received::End),
                Some(Ok(0)) => return Err("it ended within a request".to_owned()),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error.to_string()),
                None => return Err("nothing came for too long".to_owned()),
            }
        }
    }

    /// Finds out who sends the requests from now on. There is no reply: a refusal waits for the next request.
    fn authorize(&mut self, arguments: &[Bytes]) {
        let gateway = &self.gateway;
        let given = match Request::read(Method::AuthorizeConnection, arguments) {
            Ok(Request::AuthorizeConnection(given)) => given,
            Ok(_) => return,
            Err(error) => return self.sender = Sender::Refused(error.into()),
        };
        self.sender = match gateway.authenticator.authorize_connection(&given, gateway.environment.clock.wall_ms()) {
            Ok(None) => Sender::Anyone,
            Ok(Some((caller, credential))) => {
                self.client.mark_known();
                Sender::Known(caller, credential)
            }
            Err(error) => {
                // Clients for JavaScript do not tell their users.
                let (peer, access_key) = (self.client.peer.address.map(tracing::field::display), &*given.access_key);
                tracing::warn!(peer, access_key, %error, "a client of the accelerator has no valid signature");
                Sender::Refused(error)
            }
        };
    }

    /// Who sends the next request. A key that was disabled or deleted since the connection was authorized is refused.
    fn caller(&self) -> Result<Option<Caller>, ApiError> {
        match &self.sender {
            Sender::Anyone => Ok(None),
            Sender::Known(caller, credential) => {
                let is_valid = self.gateway.authenticator.is_valid_still(caller, credential);
                if is_valid { Ok(Some(caller.clone())) } else { Err(ApiError::UnrecognizedClient) }
            }
            Sender::Refused(error) => Err(error.clone()),
        }
    }

    /// The reply to a request and, if it is large, its memory.
    async fn answer(
        &self,
        method: Method,
        arguments: &[Bytes],
        body: RequestBody,
    ) -> (Vec<u8>, Option<Arc<PendingReply>>) {
        let gateway = &*self.gateway;
        let received_at = gateway.environment.clock.elapsed();
        let caller = self.caller();
        let mut asked = requests::Asked::new(Some(method), self.is_python);
        // Whatever else there is to do, clients have to hear soon which nodes there are.
        if method == Method::Endpoints && caller.is_ok() {
            let reply = requests::endpoints(&gateway.accelerators, &gateway.tables.catalog());
            self.record((&gateway.ids.next(), received_at), caller.ok().flatten().as_ref(), &asked, reply.len());
            return (reply, None);
        }
        let outcome = caller.and_then(|caller| gateway.admit(body, caller));
        let received = ReceivedRequest { received_at, is_read_whole: true, outcome };
        let id = gateway.ids.next();
        let call = Call::new(gateway, &id, &self.head, self.client.peer, &received);
        let mut audited = Audited::begin(gateway, &call, SERVICE, Some(method.name().into()));
        let reply = match audited.wait_for_room().await {
            Ok(()) => loop {
                if let Err(error) = reply_memory::wait_for_room(gateway, &call).await {
                    break asked.refuse(gateway, &id, error);
                }
                let reply = asked.answer(gateway, &call, arguments).await;
                if !call.reply_memory.is_short() {
                    break reply;
                }
                asked.refusal = None;
            },
            Err(error) => asked.refuse(gateway, &id, error),
        };
        audited.end(asked.refusal.map(|(name, _)| name.into()));
        self.record((&id, received_at), call.caller(), &asked, reply.len());
        let pending = call.reply_memory.finish(reply.len());
        (reply, pending)
    }

    /// The reply to a request that will not be read to its end.
    fn refuse_unread(&self, error: ApiError) -> Vec<u8> {
        let (id, received_at) = (self.gateway.ids.next(), self.gateway.environment.clock.elapsed());
        let mut asked = requests::Asked::new(None, self.is_python);
        let reply = asked.refuse(&self.gateway, &id, error);
        self.record((&id, received_at), None, &asked, reply.len());
        reply
    }

    fn record(
        &self,
        (id, received_at): (&RequestId, Duration),
        caller: Option<&Caller>,
        asked: &requests::Asked,
        sent_bytes: usize,
    ) {
        let (error, status) = asked.refusal.map_or((None, 200), |(name, status)| (Some(name.into()), status));
        self.gateway.record(&CompletedRequest {
            id,
            caller: caller.map(|caller| caller.access_key.as_str()),
            peer: self.client.peer,
            service: SERVICE,
            operation: asked.method.map_or(UNKNOWN_OPERATION, Method::name).into(),
            resource: asked.table.as_ref().map(|table| table.name.as_str()),
            status,
            error,
            took: self.gateway.environment.clock.elapsed().saturating_sub(received_at),
            sent_bytes,
        });
    }

    /// Sends a reply. A client that takes nothing of it for too long is left.
    async fn send(&mut self, reply: &[u8], pending: Option<&Arc<PendingReply>>) -> Result<(), String> {
        let (environment, wait_max) = (&self.gateway.environment, self.gateway.settings.body_wait_max);
        if let Some(pending) = pending {
            self.gateway.slow_readers.watch(pending, &self.client.abort, environment);
        }
        let mut rest = reply;
        while !rest.is_empty() {
            let sent = environment.timeout(wait_max, self.stream.write(rest)).await;
            let sent = sent.ok_or("a reply was not taken")?.map_err(|error| error.to_string())?;
            if sent == 0 {
                return Err("it ended within a reply".to_owned());
            }
            if let Some(pending) = pending {
                pending.advance(sent);
            }
            rest = rest.get(sent..).unwrap_or_default();
        }
        let flushed = environment.timeout(wait_max, self.stream.flush()).await;
        flushed.ok_or("a reply was not taken")?.map_err(|error| error.to_string())
    }
}

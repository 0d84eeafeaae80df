//! The state that a DAX connection keeps between requests, and the processing of one request.

use super::{
    DaxServer,
    requests::{self, RequestState},
};
use bytes::Bytes;
use http::request;
use stator_aws::{Error, sigv4::Caller};
use stator_dax_model::{
    api::data::PreparedGets,
    protocol::{Method, Request},
};
use stator_dynamodb_model::api::ApiError;
use stator_gateway::{
    Call, Handler, PendingReply, RequestId,
    transport::{
        AuditGuard, ClientConnection, CompletedRequest, ReceivedRequest, RequestBody, Sender, UNKNOWN_OPERATION,
        execute,
    },
};
use std::{sync::Arc, time::Duration};

/// The authentication state of a DAX connection.
enum AuthState {
    /// The client has sent a valid signature, or authentication is disabled.
    Accepted(Sender),
    /// The connection is not authenticated. Every request fails with this error until the client sends a valid
    /// signature.
    Refused(Error),
}

/// The caller of a DAX connection and its prepared requests.
pub(super) struct Session {
    pub server: Arc<DaxServer>,
    pub client: Arc<ClientConnection>,
    pub is_python: bool,
    auth: AuthState,
    prepared: PreparedGets,
    /// An empty HTTP request head, for the code that is shared with HTTP requests.
    head: request::Parts,
}

impl Session {
    pub fn new(server: Arc<DaxServer>, client: Arc<ClientConnection>) -> Session {
        let auth = match server.gateway.authenticator.is_enabled() {
            true => AuthState::Refused(Error::MissingAuthenticationToken),
            false => AuthState::Accepted(Sender::Anyone),
        };
        let head = http::Request::new(()).into_parts().0;
        Session { server, client, is_python: false, auth, prepared: PreparedGets::default(), head }
    }

    /// Returns whether the client's last signature was valid, or authentication is disabled.
    pub fn is_accepted(&self) -> bool {
        matches!(self.auth, AuthState::Accepted(_))
    }

    /// Handles `AuthorizeConnection`, which sets the caller for later requests. It has no reply, so a failure is
    /// reported on the next request.
    pub fn authorize(&mut self, arguments: &[Bytes]) {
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
    pub async fn answer(
        &mut self,
        method: Method,
        arguments: Vec<Bytes>,
        body: RequestBody,
    ) -> (Bytes, Option<Arc<PendingReply>>) {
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
            return (reply.into(), None);
        }
        let outcome = sender.and_then(|sender| gateway.admit(body, sender));
        let received = ReceivedRequest { received_at, is_fully_read: true, outcome };
        let id = gateway.ids.next();
        let call = Call::new(gateway, &id, &self.head, self.client.peer, &received);
        let mut audit_guard = AuditGuard::start(server, &state, &call);
        state.prepared = std::mem::take(&mut self.prepared);
        let reply = match execute(server, &mut state, &call, &mut audit_guard).await {
            Ok(reply) => reply,
            // Box this rarely used future, because it would otherwise enlarge every connection.
            Err(error) => Bytes::from(Box::pin(state.refuse_with_items(server, &call, error)).await),
        };
        self.prepared = std::mem::take(&mut state.prepared);
        audit_guard.end(state.refusal.map(|(name, _)| name.into()));
        self.record((&id, received_at), call.caller(), &state, reply.len());
        let pending = call.reply_memory.finish(reply.len());
        (reply, pending)
    }

    /// Builds the error reply for a request that was rejected before it was fully read.
    pub fn refuse_unread(&self, error: ApiError) -> Vec<u8> {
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
}

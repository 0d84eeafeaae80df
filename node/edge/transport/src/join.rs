//! Joining: how a node without a certificate gets one.

use crate::{
    dial::{Demand, dial},
    error::TransportError,
    hello::Caller,
    lane::CONNECT_MAX,
    secret::{Fingerprint, JoinSecret},
    security::{certificates, client_of},
};
use rustls_pki_types::ServerName;
use stator_environment::{BoxFuture, Environment};
use stator_proto::{
    join::{JoinReply, JoinRequest, join_client::JoinClient, join_server},
    region::{MeetReply, MeetRequest},
};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// A request and its reply are small, except for the list of nodes.
const REQUEST_BYTES_MAX: usize = 16 << 10;
const REPLY_BYTES_MAX: usize = 1 << 20;

/// Why a node may not join, or a cluster not be linked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The token is not right.
    WrongToken,
    /// The cluster cannot take this node or cluster; a sentence says why.
    Impossible(String),
    /// Not now, or not by this node.
    Later(String),
}

impl Refusal {
    /// `secret`: which kind of secret was shown.
    pub(crate) fn status(self, secret: &str) -> Status {
        match self {
            Refusal::WrongToken => {
                Status::permission_denied(format!("the {secret} secret is not (or no longer) valid"))
            }
            Refusal::Impossible(reason) => Status::failed_precondition(reason),
            Refusal::Later(reason) => Status::unavailable(reason),
        }
    }
}

/// Decides who joins, and makes it a node; and which clusters are linked with this one.
pub trait Admission: Send + Sync + 'static {
    /// Checks the request's token, gives the node its id, and signs its certificate.
    fn admit(&self, request: JoinRequest, from: Option<IpAddr>) -> BoxFuture<'static, Result<JoinReply, Refusal>>;

    /// Checks the request's token, and links the clusters.
    fn meet(&self, request: MeetRequest, from: Option<IpAddr>) -> BoxFuture<'static, Result<MeetReply, Refusal>>;

    /// Is told of who wanted to speak as a node of the cluster, and was refused.
    fn refused(&self, _reason: &str, _from: Option<IpAddr>) {}
}

/// Where a call without a certificate comes from.
pub(crate) fn stranger_address<T>(request: &Request<T>) -> Option<IpAddr> {
    if let Some(Caller::Stranger(address)) = request.extensions().get() { *address } else { None }
}

/// Asks the node at HOST:PORT to be let into its cluster, for at most `deadline`. Sets the request's token from the secret.
///
/// The token is sent only to a node with a certificate of the secret's authority.
pub async fn join(
    environment: &Environment,
    address: &str,
    secret: &JoinSecret,
    mut request: JoinRequest,
    deadline: Duration,
) -> Result<JoinReply, TransportError> {
    request.token = secret.token.clone();
    let question =
        |channel| async { JoinClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX).join(request).await };
    let reply = ask(environment, (address, secret), deadline, question).await?;
    check_authority(&reply.ca_pem, address, secret)?;
    Ok(reply)
}

/// Asks a node of the secret's authority, as a stranger.
pub(crate) async fn ask<R, F: Future<Output = Result<Response<R>, Status>>>(
    environment: &Environment,
    (address, secret): (&str, &JoinSecret),
    deadline: Duration,
    question: impl FnOnce(Channel) -> F,
) -> Result<R, TransportError> {
    let any_name = ServerName::try_from("node.stator").expect("a constant that is a name");
    let demand = Demand(client_of(vec![secret.fingerprint], None)?, any_name);
    let unreachable = |reason: String| TransportError::JoinUnreachable { address: address.to_owned(), reason };
    let attempt = async {
        let dialled = environment.timeout(CONNECT_MAX, dial(demand, address)).await;
        let channel = dialled
            .ok_or_else(|| unreachable("no connection in time".to_owned()))?
            .map_err(|error| failed(address, &error))?;
        question(channel).await.map(Response::into_inner).map_err(|status| refused(address, &status))
    };
    let outcome = environment.timeout(deadline, attempt).await;
    outcome.ok_or_else(|| unreachable("no answer in time".to_owned()))?
}

/// Whether the node told of the authority that it has proven; there may be a second one that is to replace it.
pub(crate) fn check_authority(ca_pem: &str, address: &str, secret: &JoinSecret) -> Result<(), TransportError> {
    if certificates(ca_pem)?.iter().any(|told| Fingerprint::of(told) == secret.fingerprint) {
        return Ok(());
    }
    let reason = "the node gave out the certificate of another authority".to_owned();
    Err(TransportError::SecretWrong { address: address.to_owned(), reason })
}

fn failed(address: &str, error: &std::io::Error) -> TransportError {
    let address = address.to_owned();
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        // Our own words, of a certificate that is not the authority's.
        Some(rustls::Error::General(reason)) => {
            TransportError::SecretWrong { address, reason: format!("{reason} than the secret") }
        }
        // Whoever answers speaks no TLS, such as the port for clients.
        Some(rustls::Error::InvalidMessage(_)) => {
            let reason = "nodes do not join there: give the address that the node shows for other nodes".to_owned();
            TransportError::JoinRefused { address, reason }
        }
        _ => TransportError::JoinUnreachable { address, reason: error.to_string() },
    }
}

fn refused(address: &str, status: &Status) -> TransportError {
    let (address, reason) = (address.to_owned(), status.message().to_owned());
    match status.code() {
        Code::PermissionDenied => TransportError::SecretWrong { address, reason },
        Code::FailedPrecondition => TransportError::JoinRefused { address, reason },
        _ => TransportError::JoinUnreachable { address, reason },
    }
}

/// The gRPC service.
pub(crate) struct Joiner {
    admission: Arc<dyn Admission>,
}

/// The service as it is added to the server.
pub(crate) fn service(admission: Arc<dyn Admission>) -> join_server::JoinServer<Joiner> {
    join_server::JoinServer::new(Joiner { admission }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl join_server::Join for Joiner {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let from = stranger_address(&request);
        let admitted = self.admission.admit(request.into_inner(), from).await;
        admitted.map(Response::new).map_err(|refusal| refusal.status("join"))
    }
}

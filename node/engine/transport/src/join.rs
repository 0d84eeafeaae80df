//! The join protocol, by which a new node obtains its certificate.

use crate::{
    dial::{TlsTarget, dial},
    error::TransportError,
    hello::Caller,
    lane::CONNECT_TIMEOUT,
    secret::{Fingerprint, JoinSecret},
    security::{certificates, pinned_client_config},
};
use rustls_pki_types::ServerName;
use stator_environment::{BoxFuture, Environment};
use stator_format::PRE_RELEASE_ADVICE;
use stator_proto::{
    join::{JoinReply, JoinRequest, join_client::JoinClient, join_server},
    region::{LinkRegionReply, LinkRegionRequest},
};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// Size limits of a join request and its reply. Both are small, except for the reply's list of nodes.
const REQUEST_BYTES_MAX: usize = 16 << 10;
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The reason why a node may not join, or why a cluster may not be linked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The authentication token in the join secret or region secret is invalid.
    WrongToken,
    /// The cluster cannot accept this node or cluster. Holds the reason.
    Rejected(String),
    /// The request may succeed later or through another node. Holds the reason.
    Unavailable(String),
}

impl Refusal {
    /// Converts the refusal into a gRPC status. `secret` names the kind of secret that was presented: "join" or
    /// "region".
    pub(crate) fn status(self, secret: &str) -> Status {
        match self {
            Refusal::WrongToken => {
                Status::permission_denied(format!("the {secret} secret is not (or no longer) valid"))
            }
            Refusal::Rejected(reason) => Status::failed_precondition(reason),
            Refusal::Unavailable(reason) => Status::unavailable(reason),
        }
    }
}

/// Decides which nodes may join this cluster and which clusters may link with it, and adds them.
pub trait Admission: Send + Sync + 'static {
    /// Checks the request's join token, gives the node its id, and signs its certificate.
    fn admit(&self, request: JoinRequest, from: Option<IpAddr>) -> BoxFuture<'static, Result<JoinReply, Refusal>>;

    /// Checks the request's authentication token, and links the calling cluster with this one as another region.
    fn admit_region(
        &self,
        request: LinkRegionRequest,
        from: Option<IpAddr>,
    ) -> BoxFuture<'static, Result<LinkRegionReply, Refusal>>;

    /// Called when a connection that claimed to be a node of this cluster was refused.
    fn on_refused(&self, _reason: &str, _from: Option<IpAddr>) {}
}

/// Returns the source address of a request from a client without a certificate.
pub(crate) fn unauthenticated_address<T>(request: &Request<T>) -> Option<IpAddr> {
    if let Some(Caller::Unauthenticated(address)) = request.extensions().get() { *address } else { None }
}

/// Asks the node at `address` (HOST:PORT) to add this node to its cluster, and waits up to `deadline`. The request's
/// token is set from the secret.
///
/// The token is sent only to a node whose certificate was signed by the CA that the secret identifies.
pub async fn join(
    environment: &Environment,
    address: &str,
    secret: &JoinSecret,
    mut request: JoinRequest,
    deadline: Duration,
) -> Result<JoinReply, TransportError> {
    request.token = secret.token.clone();
    let rpc =
        |channel| async { JoinClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX).join(request).await };
    let reply = call_unauthenticated(environment, (address, secret), deadline, rpc).await?;
    check_ca(&reply.ca_pem, address, secret)?;
    Ok(reply)
}

/// Makes one call, without a client certificate, to a node whose certificate was signed by the CA that the secret
/// identifies.
pub(crate) async fn call_unauthenticated<R, F: Future<Output = Result<Response<R>, Status>>>(
    environment: &Environment,
    (address, secret): (&str, &JoinSecret),
    deadline: Duration,
    rpc: impl FnOnce(Channel) -> F,
) -> Result<R, TransportError> {
    let any_name = ServerName::try_from("node.stator").expect("the constant is a valid DNS name");
    let target = TlsTarget(pinned_client_config(vec![secret.fingerprint], None)?, any_name);
    let unreachable = |reason: String| TransportError::JoinUnreachable { address: address.to_owned(), reason };
    let attempt = async {
        let dialled = environment.timeout(CONNECT_TIMEOUT, dial(target, address)).await;
        let channel = dialled
            .ok_or_else(|| unreachable("the connection attempt timed out".to_owned()))?
            .map_err(|error| connect_error(address, &error))?;
        rpc(channel).await.map(Response::into_inner).map_err(|status| status_error(address, &status))
    };
    let outcome = environment.timeout(deadline, attempt).await;
    outcome.ok_or_else(|| unreachable("the request timed out".to_owned()))?
}

/// Checks that `ca_pem` contains the CA whose fingerprint is in the join or region secret. During a CA rotation it may
/// also contain a second CA.
pub(crate) fn check_ca(ca_pem: &str, address: &str, secret: &JoinSecret) -> Result<(), TransportError> {
    if certificates(ca_pem)?.iter().any(|ca| Fingerprint::of(ca) == secret.fingerprint) {
        return Ok(());
    }
    let reason = "the node returned a CA certificate that does not match the secret".to_owned();
    Err(TransportError::SecretWrong { address: address.to_owned(), reason })
}

fn connect_error(address: &str, error: &std::io::Error) -> TransportError {
    let address = address.to_owned();
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        // This error comes from our own verifier, when the certificate was not signed by the expected CA.
        Some(rustls::Error::General(reason)) => {
            TransportError::SecretWrong { address, reason: format!("{reason} than the secret") }
        }
        // The server does not speak TLS. It may be the client port, for example.
        Some(rustls::Error::InvalidMessage(_)) => {
            let reason = "the address is not a peer port, so nodes do not join there. Use the address that the node \
                prints for other nodes"
                .to_owned();
            TransportError::JoinRefused { address, reason }
        }
        _ => TransportError::JoinUnreachable { address, reason: error.to_string() },
    }
}

fn status_error(address: &str, status: &Status) -> TransportError {
    let (address, reason) = (address.to_owned(), status.message().to_owned());
    match status.code() {
        Code::PermissionDenied => TransportError::SecretWrong { address, reason },
        Code::FailedPrecondition => TransportError::JoinRefused { address, reason },
        // TLS has shown that the peer is a Stator node, and only pre-release builds lack these services.
        Code::Unimplemented => {
            let reason =
                format!("that node runs a pre-release build, which cannot work with this one. {PRE_RELEASE_ADVICE}");
            TransportError::JoinRefused { address, reason }
        }
        _ => TransportError::JoinUnreachable { address, reason },
    }
}

/// Implements the gRPC `Join` service.
pub(crate) struct JoinService {
    admission: Arc<dyn Admission>,
}

/// Returns the `Join` service with its message size limit, ready to be added to the server.
pub(crate) fn service(admission: Arc<dyn Admission>) -> join_server::JoinServer<JoinService> {
    join_server::JoinServer::new(JoinService { admission }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl join_server::Join for JoinService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let from = unauthenticated_address(&request);
        let admitted = self.admission.admit(request.into_inner(), from).await;
        admitted.map(Response::new).map_err(|refusal| refusal.status("join"))
    }
}

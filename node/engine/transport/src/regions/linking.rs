//! The client side of linking two clusters. One cluster calls the other and presents the region secret that the other
//! has issued.

use crate::{
    error::TransportError,
    join::{call_unauthenticated, check_ca},
    secret::JoinSecret,
};
use stator_environment::Environment;
use stator_proto::region::{LinkRegionReply, LinkRegionRequest, region_client::RegionClient};
use std::time::Duration;

/// Asks the node at `address` (HOST:PORT) to link its cluster with this one, and waits up to `deadline`. The request's
/// token is set from the secret.
///
/// The token is sent only to a node whose certificate was signed by the CA that the secret identifies. The first
/// cluster in the reply is checked to have that CA.
pub async fn link_region(
    environment: &Environment,
    address: &str,
    secret: &JoinSecret,
    mut request: LinkRegionRequest,
    deadline: Duration,
) -> Result<LinkRegionReply, TransportError> {
    request.token = secret.token.clone();
    let rpc = |channel| async { RegionClient::new(channel).link_region(request).await };
    let reply = call_unauthenticated(environment, (address, secret), deadline, rpc).await.map_err(into_link_error)?;
    let ca_pem = reply.clusters.first().map_or("", |cluster| cluster.ca_pem.as_str());
    check_ca(ca_pem, address, secret).map_err(into_link_error)?;
    Ok(reply)
}

/// Converts a join error into a link error, so that the message does not mention joining.
fn into_link_error(error: TransportError) -> TransportError {
    match error {
        TransportError::SecretWrong { address, reason }
        | TransportError::JoinRefused { address, reason }
        | TransportError::JoinUnreachable { address, reason } => TransportError::LinkFailed { address, reason },
        other => other,
    }
}

//! Admin calls that link this cluster with other clusters (regions).

use super::{Administration, join_secrets::reveal};
use crate::admission::regions;
use stator_catalog::{Change, LinkOrigin, RegionChange, Secret};
use stator_global_tables_service::admin::{linkable, region_names};
use stator_proto::admin::{AddRegionReply, AddRegionRequest, RegionSecretReply, RegionSecretRequest};
use stator_transport::{JoinSecret, LinkRegionRequest, link_region};
use std::{net::SocketAddr, time::Duration};
use tonic::Status;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

impl Administration {
    pub(super) async fn create_region_secret(&self, args: RegionSecretRequest) -> Result<RegionSecretReply, Status> {
        linkable(&self.node)?;
        let mut bytes = [0; 32];
        self.environment.random.fill(&mut bytes);
        let token = Secret(hex::encode(bytes));
        let expires_ms = self.environment.clock.wall_ms().saturating_add(args.lifetime_ms);
        let add = RegionChange::AddToken { token: regions::hash(&token.0), expires_ms, with_keys: args.with_keys };
        self.change(Change::Region(Box::new(add))).await?;
        Ok(RegionSecretReply { secret: reveal(&self.node.catalog(), token)? })
    }

    /// Links this cluster with another region. The remote cluster records the link first, so a rejection changes
    /// nothing locally.
    pub(super) async fn link(&self, args: AddRegionRequest) -> Result<AddRegionReply, Status> {
        let known = linkable(&self.node)?;
        let contacts = known.first().map(|own| own.contacts.as_slice()).unwrap_or_default();
        if !is_loopback(&args.address) && contacts.iter().all(|contact| is_loopback(contact)) {
            return Err(Status::failed_precondition(format!(
                "other regions cannot reach this cluster at {}: start its nodes with --peer-listen, and also with \
                 --peer-advertise if other regions use a different address for them",
                contacts.join(", ")
            )));
        }
        let secret: JoinSecret = args.secret.parse().map_err(failed)?;
        let account_id = regions::account_id(&self.node.catalog());
        let (clusters, with_keys) = (regions::to_proto(known), args.with_keys);
        let request = LinkRegionRequest { account_id, clusters, with_keys, ..LinkRegionRequest::default() };
        let reply =
            link_region(&self.environment, &args.address, &secret, request, HANDSHAKE_TIMEOUT).await.map_err(failed)?;
        let malformed = || {
            Status::internal("the other cluster's reply to the link request has missing or invalid region information")
        };
        let mut regions = regions::from_proto(reply.clusters).ok_or_else(malformed)?;
        // To contact the remote cluster, prefer the address that the handshake just used. It is known to be reachable
        // from here, unlike the addresses that the remote cluster advertises.
        let first = regions.first_mut().ok_or_else(malformed)?;
        first.contacts.retain(|contact| *contact != args.address);
        first.contacts.insert(0, args.address);
        let id = first.id;
        let link = RegionChange::Link { regions, account_id: reply.account_id, by: LinkOrigin::Operator };
        self.change(Change::Region(Box::new(link))).await?;
        let different_keys = if !with_keys {
            Vec::new()
        } else {
            regions::adopt(&self.node).await.map_err(|error| not_copied(error.to_string()))?;
            self.links.replicate_iam(id).await.map_err(not_copied)?
        };
        Ok(AddRegionReply { regions: region_names(&self.node.catalog()), different_keys })
    }
}

fn failed(error: stator_transport::TransportError) -> Status {
    Status::failed_precondition(error.to_string())
}

fn not_copied(reason: String) -> Status {
    Status::unavailable(format!(
        "the region is linked, but access keys were not copied: {reason}; run the same command again to retry"
    ))
}

/// Returns whether `address` is reachable only from this machine.
fn is_loopback(address: &str) -> bool {
    let is_name = address.rsplit_once(':').is_some_and(|(host, _)| host == "localhost");
    is_name || address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
}

//! The receiving side of the handshake that links two clusters, and conversions of the cluster descriptions that they
//! exchange.

use crate::admission::{ADMIT_TIMEOUT, refusal};
use sha2::{Digest, Sha256};
use stator_audit::Identity;
use stator_catalog::{Catalog, Change, LinkOrigin, LinkedRegion, RegionChange, RegionTokenHash};
use stator_cluster::{ChangeError, Node};
use stator_global_tables_service::Links;
use stator_item::RegionId;
use stator_lambda_model::state::LambdaCatalog;
use stator_transport::{Cluster, LinkRegionReply, LinkRegionRequest, Refusal};

/// Links this cluster with another cluster that presents a valid secret for linking regions. Sets `caller`, for the
/// audit log, once the secret is verified.
pub async fn accept_link(
    links: &Links,
    request: LinkRegionRequest,
    caller: &mut Identity,
) -> Result<LinkRegionReply, Refusal> {
    let (node, token) = (links.node(), hash(&request.token));
    let regions = from_proto(request.clusters)
        .ok_or_else(|| Refusal::Rejected("the request contains an invalid cluster ID".to_owned()))?;
    let first = regions.first().map_or(0, |region| region.cluster_id);
    let deadline = node.deadline(ADMIT_TIMEOUT);
    // The caller is unauthenticated, so verify the secret before writing to the catalog. This node's copy of the
    // catalog may lack a new secret, so on failure check again against the latest catalog.
    let admits = |catalog: &Catalog| token.admits(catalog, first, node.environment().clock.wall_ms());
    if !admits(&node.catalog()) && !node.fresh_catalog(deadline).await.is_some_and(|newest| admits(&newest)) {
        return Err(Refusal::WrongToken);
    }
    *caller = Identity::SecretHolder;
    // Access keys are copied between the clusters only if the operators of both opt in. The keys are transferred later,
    // once the clusters are linked.
    let disagreement = match (token.copies_keys(&node.catalog()), request.with_keys) {
        (true, false) => {
            "the region secret was created with --with-keys: add --with-keys here, or create a secret without it"
        }
        (false, true) => {
            "the region secret was created without --with-keys: create another one with it, or omit --with-keys here"
        }
        (true, true) | (false, false) => "",
    };
    if !disagreement.is_empty() {
        return Err(Refusal::Rejected(disagreement.to_owned()));
    }
    let link = RegionChange::Link { regions, account_id: request.account_id, by: LinkOrigin::Token(token) };
    node.change(Change::Region(Box::new(link)), deadline).await.map_err(refusal)?;
    if request.with_keys {
        adopt(node).await.map_err(refusal)?;
    }
    let catalog = node.catalog();
    Ok(LinkRegionReply { account_id: account_id(&catalog), clusters: to_proto(Links::known_regions(&catalog)) })
}

/// Adopts the keys and function roles that predate IAM, which must precede the replication of IAM.
pub async fn adopt(node: &Node) -> Result<(), ChangeError> {
    let catalog = node.catalog();
    let function_roles = || -> Vec<String> {
        let versions = catalog.functions().iter().flat_map(|function| function.all_versions());
        versions.map(|version| version.configuration.role.clone()).collect()
    };
    let adoption = stator_iam::adoption(&catalog, function_roles, node.environment().random.next_u128());
    let Some(adoption) = adoption else { return Ok(()) };
    node.change(adoption.into(), node.deadline(ADMIT_TIMEOUT)).await.map(|_| ())
}

pub fn account_id(catalog: &Catalog) -> String {
    catalog.identity().map(|cluster| cluster.account_id.clone()).unwrap_or_default()
}

/// Returns the SHA-256 hash under which the catalog stores the token that authorizes another cluster to link with this
/// one.
pub fn hash(token: &str) -> RegionTokenHash {
    RegionTokenHash(Sha256::digest(token.as_bytes()).into())
}

pub fn to_proto(regions: Vec<LinkedRegion>) -> Vec<Cluster> {
    let clusters = regions.into_iter().map(|region| Cluster {
        id: region.cluster_id.to_be_bytes().to_vec().into(),
        region: region.name,
        ca_pem: region.ca_pem,
        addresses: region.contacts,
    });
    clusters.collect()
}

/// Converts cluster descriptions from the wire format. Returns `None` if a cluster ID is malformed.
pub fn from_proto(clusters: Vec<Cluster>) -> Option<Vec<LinkedRegion>> {
    let regions = clusters.into_iter().map(|cluster| {
        let cluster_id = u128::from_be_bytes(cluster.id[..].try_into().ok()?);
        Some(LinkedRegion {
            id: RegionId::of_cluster(cluster_id),
            cluster_id,
            name: cluster.region,
            ca_pem: cluster.ca_pem,
            // The remote region reports the version of its CA itself once it is linked.
            ca_version: 0,
            contacts: cluster.addresses,
            // The catalog fills in the time at which the clusters were linked.
            linked_ms: 0,
        })
    });
    regions.collect()
}

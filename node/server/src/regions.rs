//! The first meeting of two clusters, as the one that is asked sees it; and how they describe themselves.

use crate::admission::{ADMIT_MAX, refusal};
use sha2::{Digest, Sha256};
use stator_audit::Identity;
use stator_catalog::{Catalog, Change, Introduction, LinkedRegion, RegionChange, RegionTokenHash};
use stator_item::RegionId;
use stator_regions::Links;
use stator_transport::{Cluster, MeetReply, MeetRequest, Refusal};

/// Links with a cluster that comes with a region secret. `caller` is set once that is found good.
pub async fn meet(links: &Links, request: MeetRequest, caller: &mut Identity) -> Result<MeetReply, Refusal> {
    let (node, token) = (links.node(), hash(&request.token));
    let regions = read(request.clusters).ok_or_else(|| Refusal::Impossible("it does not say who it is".to_owned()))?;
    let first = regions.first().map_or(0, |region| region.cluster_id);
    let deadline = node.deadline(ADMIT_MAX);
    // Anybody may ask: who has no good secret must not have the cluster write. One just made may not be known here yet.
    let admits = |catalog: &Catalog| token.admits(catalog, first, node.environment().clock.wall_ms());
    if !admits(&node.catalog()) && !node.fresh_catalog(deadline).await.is_some_and(|newest| admits(&newest)) {
        return Err(Refusal::WrongToken);
    }
    *caller = Identity::Invited;
    // Both operators have to want it. The keys themselves come later, over the link.
    let disagreement = match (token.copies_keys(&node.catalog()), request.with_keys) {
        (true, false) => {
            "its secret is for clusters that copy each other's access keys: add --with-keys, or have a secret made without it"
        }
        (false, true) => {
            "its secret was made without --with-keys: have another one made with it, or leave --with-keys out here"
        }
        (true, true) | (false, false) => "",
    };
    if !disagreement.is_empty() {
        return Err(Refusal::Impossible(disagreement.to_owned()));
    }
    let link = RegionChange::Link { regions, account_id: request.account_id, by: Introduction::Token(token) };
    node.change(Change::Region(Box::new(link)), deadline).await.map_err(refusal)?;
    let catalog = node.catalog();
    Ok(MeetReply { account_id: account_id(&catalog), clusters: described(Links::known(&catalog)) })
}

pub fn account_id(catalog: &Catalog) -> String {
    catalog.identity().map(|cluster| cluster.account_id.clone()).unwrap_or_default()
}

/// How the catalog knows a region token.
pub fn hash(token: &str) -> RegionTokenHash {
    RegionTokenHash(Sha256::digest(token.as_bytes()).into())
}

pub fn described(regions: Vec<LinkedRegion>) -> Vec<Cluster> {
    let clusters = regions.into_iter().map(|region| Cluster {
        id: region.cluster_id.to_be_bytes().to_vec().into(),
        region: region.name,
        ca_pem: region.authority_pem,
        contacts: region.contacts,
    });
    clusters.collect()
}

/// `None`: an id is none.
pub fn read(clusters: Vec<Cluster>) -> Option<Vec<LinkedRegion>> {
    let regions = clusters.into_iter().map(|cluster| {
        let cluster_id = u128::from_be_bytes(cluster.id[..].try_into().ok()?);
        Some(LinkedRegion {
            id: RegionId::of_cluster(cluster_id),
            cluster_id,
            name: cluster.region,
            authority_pem: cluster.ca_pem,
            // It tells that itself, when it is linked.
            authority_version: 0,
            contacts: cluster.contacts,
            // The catalog says when.
            linked_ms: 0,
        })
    });
    regions.collect()
}

//! Copies access keys between two clusters when they are linked as regions, if both operators have opted in. Only
//! clusters whose format predates IAM do this. Others replicate their keys continuously (`iam.rs`).
//!
//! Keys are sent only over the connection between the clusters, on which both are authenticated by certificates. To
//! link, one cluster issues a secret and the other presents it. The issuer sends its keys only to the cluster that
//! presented the secret, and only if the secret allows copying keys and is still valid.

use crate::{
    handshake::propose_change,
    links::Links,
    messages::{Answer, Message},
};
use stator_catalog::{AccessKey, Catalog, RegionChange};
use stator_cluster::Node;
use stator_environment::RegionError;
use stator_iam::replication::ORIGIN_MARKER;
use stator_item::RegionId;
use std::time::Duration;

const CATALOG_TIMEOUT: Duration = Duration::from_secs(3);
/// Total timeout for exchanging access keys with another region. It allows for retries, because the nodes of both
/// clusters need a moment to learn that the regions are now linked.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Imports another region's access keys and responds with the local keys, if that region is allowed to copy keys.
pub(crate) async fn answer(node: &Node, from: RegionId, keys: Vec<AccessKey>) -> Answer {
    let Some(catalog) = node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await else {
        return Answer::Refused("the remote region's catalog is unavailable".to_owned());
    };
    // A copy would leave out the users' keys, or give them unrestricted access in the other region.
    if catalog.format() >= stator_iam::FORMAT {
        return Answer::Refused("the other cluster has IAM: upgrade all nodes of this cluster first".to_owned());
    }
    let now_ms = node.environment().clock.wall_ms();
    let Some(region) = catalog.regions().with_id(from).filter(|region| region.may_copy_keys(&catalog, now_ms)) else {
        return Answer::Refused(
            "the region secret does not allow copying access keys, or is no longer valid".to_owned(),
        );
    };
    match import_keys(node, &region.name, keys).await {
        Ok(()) => Answer::Keys(all_keys(&catalog)),
        Err(reason) => Answer::Refused(reason),
    }
}

impl Links {
    /// Copies access keys in both directions between this cluster and a region. Returns the ids of the keys that have a
    /// different secret in that region. These keys stay unchanged on both sides.
    pub async fn copy_keys(&self, region: RegionId) -> Result<Vec<String>, String> {
        let node = self.node();
        let catalog = node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await.ok_or("the catalog is unavailable")?;
        let name = catalog.regions().with_id(region).map(|region| &region.name).ok_or("the region was unlinked")?;
        let exchange = self.exchange_keys(region, Message::CopyKeys(all_keys(&catalog)));
        let theirs = node
            .environment()
            .timeout(EXCHANGE_TIMEOUT, exchange)
            .await
            .ok_or("the region did not respond in time")??;
        let different = catalog.access_keys().conflicting_ids(&theirs);
        import_keys(node, name, theirs).await?;
        Ok(different)
    }

    /// Sends the local access keys and returns the region's keys. Retries until the region responds.
    async fn exchange_keys(&self, region: RegionId, own: Message) -> Result<Vec<AccessKey>, String> {
        loop {
            match self.ask(region, &own, EXCHANGE_TIMEOUT).await {
                Ok(Answer::Keys(theirs)) => return Ok(theirs),
                Ok(Answer::Refused(reason)) | Err(RegionError::Refused(_, reason)) => return Err(reason),
                Ok(other) => return Err(format!("unexpected response from the region: {other:?}")),
                Err(RegionError::Unreachable(..) | RegionError::TimedOut(_)) => {
                    self.node().environment().sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

fn all_keys(catalog: &Catalog) -> Vec<AccessKey> {
    catalog.access_keys().iter().cloned().collect()
}

/// Adds a region's access keys to the catalog. Each key's description records the source region, so that an operator
/// can find the keys after unlinking it.
async fn import_keys(node: &Node, region: &str, mut keys: Vec<AccessKey>) -> Result<(), String> {
    let count = keys.len();
    for key in keys.iter_mut().filter(|key| !key.description.contains(ORIGIN_MARKER)) {
        key.description = format!("{}{ORIGIN_MARKER}{region}", key.description);
    }
    propose_change(node, RegionChange::CopyAccessKeys(keys)).await?;
    tracing::info!(region, count, "copied the access keys of a linked region to this cluster");
    Ok(())
}

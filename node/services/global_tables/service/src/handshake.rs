//! Handles another region's handshake. This region links with the regions that the sender lists, and unlinks the sender
//! if the sender has unlinked this region.

use crate::messages::Answer;
use stator_catalog::{Catalog, Change, LinkOrigin, LinkedRegion, Outcome, REGIONS_MAX, RegionChange, Stamp};
use stator_cluster::Node;
use stator_item::RegionId;
use std::time::Duration;

const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles a handshake. Every handshake repeats the full list of regions, so the next one retries any change that fails
/// now.
pub(crate) async fn answer(node: &Node, from: RegionId, regions: Vec<LinkedRegion>) -> Answer {
    let catalog = node.catalog();
    let (Some(own), Some(cluster)) = (catalog.regions().own(), catalog.identity()) else {
        return Answer::Refused("the remote cluster is not bootstrapped yet".to_owned());
    };
    let mut changes = Vec::new();
    if !regions.iter().any(|region| region.id == own) {
        changes.push(RegionChange::Unlink { id: from });
    }
    // Accept new CA certificates of a region only from that region itself.
    let is_renewed = |region: &&LinkedRegion| {
        let known = catalog.regions().with_id(from);
        region.id == from && known.is_some_and(|known| known.ca_version < region.ca_version)
    };
    if let Some(LinkedRegion { id, ca_pem, ca_version, .. }) = regions.iter().find(is_renewed) {
        let (id, ca_pem, version) = (*id, ca_pem.clone(), *ca_version);
        changes.push(RegionChange::ReplaceCa { id, ca_pem, version });
    }
    for region in regions.into_iter().take(REGIONS_MAX + 1).filter(|region| region.id != own) {
        // Accept updates about a linked region only from that region itself, because another region's copy may be
        // outdated.
        if (region.id == from || catalog.regions().with_id(region.id).is_none()) && region.has_new_info(&catalog) {
            let account_id = cluster.account_id.clone();
            changes.push(RegionChange::Link { regions: vec![region], account_id, by: LinkOrigin::Region });
        }
    }
    let mut refusal = None;
    for change in changes {
        if let Err(reason) = propose_change(node, change).await {
            refusal = Some(reason);
        }
    }
    refusal.map_or(Answer::Handshake { now_ms: node.environment().clock.wall_ms() }, Answer::Refused)
}

/// Proposes a catalog change unless a local dry run shows that it would be refused or have no effect. Regions repeat
/// their messages, and even a refused change is written to the Raft log.
pub(crate) async fn propose_change(node: &Node, change: RegionChange) -> Result<(), String> {
    if dry_run(node, &change)? == Outcome::Unchanged {
        return Ok(());
    }
    let result = node.change(Change::Region(Box::new(change)), node.deadline(CHANGE_TIMEOUT)).await;
    result.map(|_| ()).map_err(|error| error.to_string())
}

/// Returns the outcome that a change would have on this node's copy of the catalog.
pub(crate) fn dry_run(node: &Node, change: &RegionChange) -> Result<Outcome, String> {
    let at = Stamp { now_ms: node.environment().clock.wall_ms() };
    let outcome = Catalog::clone(&node.catalog()).step(Change::Region(Box::new(change.clone())), &at);
    outcome.map_err(|refusal| refusal.to_string())
}

//! How a region answers one that meets it: it links with those that it is told of, and forgets who has forgotten it.

use crate::messages::Answer;
use stator_catalog::{Catalog, Change, Introduction, LinkedRegion, Outcome, REGIONS_MAX, RegionChange, Stamp};
use stator_cluster::Node;
use stator_item::RegionId;
use std::time::Duration;

const CHANGE_MAX: Duration = Duration::from_secs(5);

/// Every meeting tells all anew, so what fails now is done with the next one.
pub(crate) async fn answer(node: &Node, from: RegionId, regions: Vec<LinkedRegion>) -> Answer {
    let catalog = node.catalog();
    let (Some(own), Some(cluster)) = (catalog.regions().own(), catalog.identity()) else {
        return Answer::Refused("the cluster is not made yet".to_owned());
    };
    let mut changes = Vec::new();
    if !regions.iter().any(|region| region.id == own) {
        changes.push(RegionChange::Unlink { id: from });
    }
    // Of a region's authorities, too, only its own word counts.
    let is_renewed = |region: &&LinkedRegion| {
        let known = catalog.regions().with_id(from);
        region.id == from && known.is_some_and(|known| known.authority_version < region.authority_version)
    };
    if let Some(LinkedRegion { id, authority_pem, authority_version, .. }) = regions.iter().find(is_renewed) {
        let (id, authority_pem, version) = (*id, authority_pem.clone(), *authority_version);
        changes.push(RegionChange::ReplaceAuthority { id, authority_pem, version });
    }
    for region in regions.into_iter().take(REGIONS_MAX + 1).filter(|region| region.id != own) {
        // Where a linked region is, only its own word counts: another's may be old.
        if (region.id == from || catalog.regions().with_id(region.id).is_none()) && region.is_news(&catalog) {
            let account_id = cluster.account_id.clone();
            changes.push(RegionChange::Link { regions: vec![region], account_id, by: Introduction::Region });
        }
    }
    let mut refusal = None;
    for change in changes {
        if let Err(reason) = make(node, change).await {
            refusal = Some(reason);
        }
    }
    refusal.map_or(Answer::Met { now_ms: node.environment().clock.wall_ms() }, Answer::Refused)
}

/// Makes a change unless this node sees that it would be refused: others repeat what they say, and refusals are written, too.
pub(crate) async fn make(node: &Node, change: RegionChange) -> Result<(), String> {
    if foresee(node, &change)? == Outcome::Unchanged {
        return Ok(());
    }
    let made = node.change(Change::Region(Box::new(change)), node.deadline(CHANGE_MAX)).await;
    made.map(|_| ()).map_err(|error| error.to_string())
}

/// What will come of a change, as far as this node knows.
pub(crate) fn foresee(node: &Node, change: &RegionChange) -> Result<Outcome, String> {
    let at = Stamp { now_ms: node.environment().clock.wall_ms() };
    let outcome = Catalog::clone(&node.catalog()).step(Change::Region(Box::new(change.clone())), &at);
    outcome.map_err(|refusal| refusal.to_string())
}

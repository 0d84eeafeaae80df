//! Pauses of replication that fault rules inject (`docs/design/faults.md`).

use crate::are_replicas_changing;
use stator_catalog::Catalog;
use stator_cluster::Node;
use stator_faults_service::{Faults, Kind};
use stator_item::{RegionId, TableId};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the names of the table and the region if a rule pauses the replication from the one to the other. There is
/// no pause while a replica is added or removed, because that change would wait and be reported as stalled.
pub(crate) fn paused<'c>(
    faults: Option<&Faults>,
    catalog: &'c Catalog,
    (table, region): (TableId, RegionId),
) -> Option<(&'c str, &'c str)> {
    let faults = faults.filter(|faults| faults.has_rules())?;
    let global = catalog.regions().table(table).filter(|global| !are_replicas_changing(global))?;
    let (table, region) = (catalog.table_by_id(table)?.name.as_str(), global.replicas.get(&region)?.region.as_str());
    faults.delay(Kind::PausedReplication, table, Some(region)).map(|_| (table, region))
}

/// Holds back a batch of items while its replication is paused.
pub(super) async fn wait(faults: Option<&Faults>, node: &Node, feed: (TableId, RegionId)) {
    let Some(faults) = faults.filter(|faults| faults.has_rules()) else { return };
    let choice = paused(Some(faults), &node.catalog(), feed)
        .and_then(|(table, region)| faults.choose(Kind::PausedReplication, &[table], region));
    let Some(choice) = choice else { return };
    faults.record(&choice, "");
    while paused(Some(faults), &node.catalog(), feed).is_some() {
        node.environment().sleep(POLL_INTERVAL).await;
    }
}

//! The replication backlog: local writes that linked regions have not received yet.

use futures::{StreamExt, stream};
use stator_cluster::{Deadline, Node, PartitionOutcome};
use stator_commands::regions::{DescribeRegionFeeds, RegionFeedStatus};
use stator_item::RegionId;
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of tables that are queried concurrently.
const CONCURRENT_QUERIES_MAX: usize = 16;

/// The replication backlog of one remote region. It may be overestimated, because partitions save their progress only
/// once a second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    /// Number of tables that are replicated between the local and the remote region.
    pub tables: u64,
    /// Number of change records not yet delivered. Items that a partition sends while copying all its data to the
    /// region are not counted.
    pub changes: u64,
    /// The time of the oldest undelivered change, in milliseconds since 1970.
    pub oldest_pending_ms: Option<u64>,
    /// Number of partitions whose backlog is unknown, because they did not respond or are copying all their items to
    /// the region.
    pub unknown_partitions: u64,
}

/// Returns the replication backlog of each remote region that has a replica of a local table.
pub async fn backlogs(node: &Arc<Node>, deadline: Deadline) -> BTreeMap<RegionId, Backlog> {
    let catalog = node.catalog();
    let Some(own) = catalog.regions().own() else { return BTreeMap::new() };
    let mut backlogs: BTreeMap<RegionId, Backlog> = BTreeMap::new();
    let mut queries = Vec::new();
    for (table, global) in catalog.regions().tables() {
        let partners: Vec<RegionId> = global.partners(own).collect();
        partners.iter().for_each(|region| backlogs.entry(*region).or_default().tables += 1);
        queries.extend((!partners.is_empty()).then_some((table, partners)));
    }
    for strong in catalog.regions().strong().tables.values().filter(|strong| !strong.has_ended()) {
        strong.global.others(own).for_each(|(region, _)| backlogs.entry(region).or_default().tables += 1);
    }
    let (client, catalog) = (&node.partition_client(), &*catalog);
    let answers = stream::iter(queries).map(|(table, partners)| async move {
        (partners, client.ask_with_retired((catalog, table), &DescribeRegionFeeds, deadline).await)
    });
    let mut answers = answers.buffer_unordered(CONCURRENT_QUERIES_MAX);
    while let Some((partners, partitions)) = answers.next().await {
        for PartitionOutcome { is_retired, outcome, .. } in partitions {
            for region in &partners {
                let feed = outcome.iter().flatten().find(|feed| feed.region == *region);
                // A retired partition sends nothing to a region that joined later.
                if feed.is_some() || !is_retired || outcome.is_err() {
                    backlogs.entry(*region).or_default().add(feed);
                }
            }
        }
    }
    backlogs
}

impl Backlog {
    fn add(&mut self, feed: Option<&RegionFeedStatus>) {
        let Some(feed) = feed.filter(|feed| feed.is_backfilled) else {
            self.unknown_partitions += 1;
            return;
        };
        self.changes += feed.last_change.0.saturating_sub(feed.cursor.0);
        self.oldest_pending_ms = [self.oldest_pending_ms, feed.oldest_pending_ms].into_iter().flatten().min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_changelog::SequenceNumber;

    #[test]
    fn replication_backlog_of_a_region_is_summed_over_partitions() {
        let feed = |is_backfilled, cursor, oldest_pending_ms| {
            let (cursor, last_change) = (SequenceNumber(cursor), SequenceNumber(9));
            RegionFeedStatus { region: RegionId(1), is_backfilled, cursor, last_change, oldest_pending_ms }
        };
        let mut backlog = Backlog::default();
        for feed in [None, Some(feed(true, 9, None)), Some(feed(true, 5, Some(70))), Some(feed(true, 8, Some(60)))] {
            backlog.add(feed.as_ref());
        }
        backlog.add(Some(&feed(false, 1, Some(10))));
        assert_eq!(backlog, Backlog { tables: 0, changes: 5, oldest_pending_ms: Some(60), unknown_partitions: 2 });
    }
}

//! The steps that restores and imports share when they build partitions from files (`docs/design/archive.md`).

use crate::{ArchiveError, Settings};
use parking_lot::Mutex;
use stator_catalog::{
    Catalog, Member, PartitionDescription,
    loading::{self, BuildChange},
    placement::configurations,
};
use stator_cluster::Node;
use stator_commands::{Refusal, archive::Seal};
use stator_item::{NodeId, PartitionId, TableId};
use stator_mutants::{Mutant, is};
use stator_replica::Replica;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How often the catalog leader checks the builders while the catalog does not change.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the catalog leader's catalog. A node that has gone back to older data also has an older catalog, in which a
/// complete build may still be running. Building it again would leave the other replicas without its rows.
pub(super) async fn current_catalog(node: &Node) -> Result<Arc<Catalog>, ArchiveError> {
    node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await.ok_or(ArchiveError::NotYet("the catalog has no leader"))
}

/// Returns whether the catalog lists the partition's build as complete, but the partition has lost it. Its only voter
/// must then have gone back to older data. `replica` must be the leader.
pub(super) async fn has_lost_build(replica: &Replica, catalog: &Catalog) -> Result<bool, Refusal> {
    let partition = replica.description().id;
    let build = loading::builds(catalog, replica.table_id()).and_then(|builds| builds.get(&partition));
    if build.is_none_or(|build| !build.is_complete) {
        return Ok(false);
    }
    // Once this entry is applied, so are all earlier ones.
    replica.ask(Seal).await?;
    Ok(replica.applied(|state| state.description().is_none()) == Some(true))
}

/// The partitions that this node builds and whose logs it has purged, so that retries do not flush again.
#[derive(Default)]
pub(super) struct PurgedLogs(Mutex<BTreeSet<PartitionId>>);

impl PurgedLogs {
    /// Purges the start of the log, because a replica that replayed it would get the counts without the rows. This also
    /// flushes the replica's state, which must be durable before any ingested row is.
    pub async fn purge(&self, replica: &Replica, catalog: &Catalog) -> Result<(), Refusal> {
        let partition = replica.description().id;
        if self.0.lock().contains(&partition) || is(Mutant::BuildWithoutLogPurge) {
            return Ok(());
        }
        replica.purge_log_start(PURGE_TIMEOUT).await.map_err(|error| Refusal::Unavailable(error.to_string()))?;
        let mut purged = self.0.lock();
        purged.retain(|other| loading::is_building(catalog, *other));
        purged.insert(partition);
        Ok(())
    }
}

/// The time since which unresponsive or full nodes have kept each partition of a table from getting its voters.
#[derive(Default)]
pub(super) struct BlockedBuilds(BTreeMap<PartitionId, Duration>);

impl BlockedBuilds {
    /// Updates the times, and returns the changes that replace the partitions that have been blocked for too long.
    ///
    /// # Errors
    /// The reason why the restore or import must fail, if such a partition has been replaced too often.
    pub fn replacements(
        &mut self,
        node: &Node,
        table: TableId,
        settings: &Settings,
    ) -> Result<Vec<BuildChange>, String> {
        let (catalog, avoid, now) = (node.catalog(), unusable_nodes(node), node.environment().clock.elapsed());
        let can_replicate = loading::can_replicate(&catalog, &avoid);
        let is_joined = |id: NodeId| catalog.joined_nodes().any(|node| node.id == id);
        let is_down = |member: &Member| {
            avoid.contains(&member.node) || !is_joined(member.node) || catalog.is_lost(member.replica)
        };
        // Planned replicas count too, because rolling back a membership change can take longer than a new build. Other
        // nodes count only once the build is complete, because they may be back by then.
        let is_blocked = |partition: &PartitionDescription| {
            configurations(&catalog, partition).flatten().any(is_down)
                || !can_replicate && !loading::is_building(&catalog, partition.id)
        };
        let blocked = loading::unfinished_partitions(&catalog, table).filter(|partition| is_blocked(partition));
        self.0 = blocked.map(|one| (one.id, self.0.get(&one.id).copied().unwrap_or(now))).collect();
        let expired = self.0.iter().filter(|(_, since)| now >= **since + settings.builder_timeout);
        let replace = |(&partition, _): (&PartitionId, _)| {
            let build = loading::builds(&catalog, table).and_then(|builds| builds.get(&partition));
            let attempts = build.map_or(0, |build| build.replacements).saturating_add(1);
            match can_replicate {
                true if attempts > settings.replacements_max => {
                    return Err(format!(
                        "a partition was built {attempts} times, and each time a node ran out of disk space or stopped \
                         responding: check `stator status`, add space or nodes, and start again"
                    ));
                }
                true => tracing::warn!(%table, %partition, "a new partition lost a replica; building it again"),
                false => tracing::warn!(%table, "too few nodes respond; loading the table again through the Raft log"),
            }
            Ok(BuildChange::Replace { partition, avoid: avoid.clone() })
        };
        expired.map(replace).collect()
    }
}

/// Returns the nodes that are down or have no free disk space. If no node has space, returns only those that are down,
/// because building a partition again would not help.
pub(super) fn unusable_nodes(node: &Node) -> Vec<NodeId> {
    let alive = node.alive();
    let has_space = |id: &NodeId| !node.impairments.lacks_room(*id);
    let with_space: BTreeSet<NodeId> = alive.iter().copied().filter(has_space).collect();
    let usable = if with_space.is_empty() { alive } else { with_space };
    node.catalog().joined_nodes().map(|node| node.id).filter(|id| !usable.contains(id)).collect()
}

//! The steps that restores and imports share when they build partitions from files (`docs/design/archive.md`).

use crate::ArchiveError;
use parking_lot::Mutex;
use stator_catalog::{
    Catalog, Member, PartitionDescription,
    loading::{self, BuildChange},
    placement::configurations,
};
use stator_cluster::{Impairment, Node};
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
    /// Updates the times, and returns the change that replaces a partition that has been blocked for `timeout`.
    pub fn replacement(&mut self, node: &Node, table: TableId, timeout: Duration) -> Option<BuildChange> {
        let (catalog, usable, now) = (node.catalog(), usable_nodes(node), node.environment().clock.elapsed());
        let avoid: Vec<NodeId> = catalog.joined_nodes().map(|node| node.id).filter(|id| !usable.contains(id)).collect();
        let can_replicate = loading::can_replicate(&catalog, &avoid);
        let is_down = |member: &Member| !usable.contains(&member.node) || catalog.is_lost(member.replica);
        // Planned replicas count too, because rolling back a membership change can take longer than a new build. Other
        // nodes count only once the build is complete, because they may be back by then.
        let is_blocked = |partition: &PartitionDescription| {
            configurations(&catalog, partition).flatten().any(is_down)
                || !can_replicate && !loading::is_building(&catalog, partition.id)
        };
        let blocked = loading::unfinished_partitions(&catalog, table).filter(|partition| is_blocked(partition));
        self.0 = blocked.map(|one| (one.id, self.0.get(&one.id).copied().unwrap_or(now))).collect();
        let (&partition, _) = self.0.iter().find(|(_, since)| now >= **since + timeout)?;
        match can_replicate {
            true => tracing::warn!(%table, %partition, "a new partition lost a replica; building it again"),
            false => tracing::warn!(%table, "too few nodes respond; loading the table again through the Raft log"),
        }
        Some(BuildChange::Replace { partition, avoid })
    }
}

/// Returns the live nodes with free disk space. If none has any, returns all live nodes, because building a partition
/// again would not help.
fn usable_nodes(node: &Node) -> BTreeSet<NodeId> {
    let alive = node.alive();
    let has_space = |id: &NodeId| !node.impairments.of(*id).contains(&Impairment::DiskFull);
    let with_space: BTreeSet<NodeId> = alive.iter().copied().filter(has_space).collect();
    if with_space.is_empty() { alive } else { with_space }
}

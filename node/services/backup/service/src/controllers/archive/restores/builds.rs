//! The catalog leader's part in a restore that builds its partitions: it replaces partitions that cannot get their
//! voters, and finishes the restore.

use super::Restores;
use crate::{ArchiveError, loader::items_once_indexed};
use stator_catalog::{
    Catalog, Member, Outcome, PartitionDescription, TableDescription,
    archive::{ArchiveChange, Restore, RestoreChange},
    loading::{self, BuildChange},
    placement::configurations,
};
use stator_cluster::Impairment;
use stator_item::{NodeId, PartitionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How often the nodes' liveness is checked while the catalog does not change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STALLED: &str = "no partition was built or replicated for too long: `stator status` shows failing nodes, full \
    disks and archive errors";

impl Restores {
    /// Waits for the builds, their replicas and the global indexes, and then finishes the restore. Returns early if the
    /// restore has ended, or continues through the Raft log.
    pub(super) async fn finish_builds(&self, table: &TableDescription, restore: &Restore) -> Result<(), ArchiveError> {
        // The table's own partitions get the description at the end of their builds.
        for index in &table.global_indexes {
            self.0.archive.ask_all(index.id, table).await?;
        }
        let Some(built) = self.wait_for_builds(table.id, restore).await? else { return Ok(()) };
        let items = items_once_indexed(&self.0.archive, table.id).await?;
        // A recovery may have replaced partitions meanwhile, which explains a different count.
        if loading::builds(&self.0.node.catalog(), table.id).is_none() {
            return Ok(());
        }
        super::check_count(items, built)?;
        if self.change_builds(table.id, BuildChange::Finish).await? == Outcome::Done {
            self.record_success(restore, items);
        }
        Ok(())
    }

    /// Returns the number of items built, once every partition has its voters. Returns `None` if the builds have ended.
    async fn wait_for_builds(&self, table: TableId, restore: &Restore) -> Result<Option<u64>, ArchiveError> {
        let (node, environment) = (&self.0.node, self.0.node.environment());
        let (mut changes, mut blocked_since) = (node.catalog_changes(), BTreeMap::new());
        let (mut progress, mut progressed_at) = (None, Duration::ZERO);
        loop {
            let (catalog, now) = (node.catalog(), environment.clock.elapsed());
            let Some(builds) = loading::builds(&catalog, table) else { return Ok(None) };
            let items = builds.values().map(|build| build.items).sum();
            let unfinished: Vec<_> = loading::unfinished_partitions(&catalog, table).collect();
            if unfinished.is_empty() {
                return Ok(Some(items));
            }
            if progress.replace((items, unfinished.len())) != Some((items, unfinished.len())) {
                progressed_at = now;
            } else if now >= progressed_at + self.0.archive.settings.stall_timeout {
                self.abort(table, restore, &ArchiveError::NotYet(STALLED)).await;
                return Ok(None);
            }
            self.replace_blocked(&catalog, &unfinished, &mut blocked_since).await?;
            if let Some(Err(_)) = environment.timeout(POLL_INTERVAL, changes.changed()).await {
                return Ok(None);
            }
        }
    }

    /// Replaces a partition that unresponsive or full nodes have blocked for `builder_timeout`. `blocked_since` has the
    /// time since which each partition has been blocked, and is updated.
    async fn replace_blocked(
        &self,
        catalog: &Catalog,
        unfinished: &[&Arc<PartitionDescription>],
        blocked_since: &mut BTreeMap<PartitionId, Duration>,
    ) -> Result<(), ArchiveError> {
        let (usable, now) = (self.usable_nodes(), self.0.node.environment().clock.elapsed());
        let avoid: Vec<NodeId> = catalog.joined_nodes().map(|node| node.id).filter(|id| !usable.contains(id)).collect();
        let can_replicate = loading::can_replicate(catalog, &avoid);
        // Planned replicas count too, because rolling back a membership change can take longer than a new build.
        let is_down = |member: &Member| !usable.contains(&member.node) || catalog.is_lost(member.replica);
        let blocked =
            unfinished.iter().filter(|one| !can_replicate || configurations(catalog, one).flatten().any(is_down));
        *blocked_since = blocked.map(|one| (one.id, blocked_since.get(&one.id).copied().unwrap_or(now))).collect();
        let is_due = |since: &Duration| now >= *since + self.0.archive.settings.builder_timeout;
        let Some(due) = unfinished.iter().find(|one| blocked_since.get(&one.id).is_some_and(is_due)) else {
            return Ok(());
        };
        let (table, partition) = (due.table, due.id);
        if self.change_builds(table, BuildChange::Replace { partition, avoid }).await? == Outcome::Done {
            match can_replicate {
                true => {
                    tracing::warn!(%table, %partition, "a restored partition lost a replica; building it again")
                }
                false => tracing::warn!(%table, "too few nodes respond; restarting the restore through the Raft log"),
            }
        }
        Ok(())
    }

    /// Returns the live nodes with free disk space. If none has any, returns all live nodes, because building a
    /// partition again would not help.
    fn usable_nodes(&self) -> BTreeSet<NodeId> {
        let (node, alive) = (&self.0.node, self.0.node.alive());
        let has_space = |id: &NodeId| !node.impairments.of(*id).contains(&Impairment::DiskFull);
        let with_space: BTreeSet<NodeId> = alive.iter().copied().filter(has_space).collect();
        if with_space.is_empty() { alive } else { with_space }
    }

    pub(super) async fn change_builds(&self, table: TableId, change: BuildChange) -> Result<Outcome, ArchiveError> {
        self.0.archive.change(ArchiveChange::Restore(RestoreChange::Build { table, change })).await
    }
}

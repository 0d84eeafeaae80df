//! The catalog leader's part in a restore that builds its partitions: it replaces partitions that cannot get their
//! voters, and finishes the restore.

use super::Restores;
use crate::{
    ArchiveError,
    controllers::builds::{BlockedBuilds, POLL_INTERVAL},
    loader::items_once_indexed,
};
use stator_catalog::{
    Outcome, TableDescription,
    archive::{ArchiveChange, Restore, RestoreChange},
    loading::{self, BuildChange},
};
use stator_item::TableId;
use std::time::Duration;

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
        let (mut changes, mut blocked) = (node.catalog_changes(), BlockedBuilds::default());
        let (mut progress, mut progressed_at) = (None, Duration::ZERO);
        loop {
            let (catalog, now) = (node.catalog(), environment.clock.elapsed());
            let Some(builds) = loading::builds(&catalog, table) else { return Ok(None) };
            let items = builds.values().map(|build| build.items).sum();
            let unfinished = loading::unfinished_partitions(&catalog, table).count();
            if unfinished == 0 {
                return Ok(Some(items));
            }
            let reached = (items, builds.values().map(|build| build.changes_bytes).sum::<u64>(), unfinished);
            if progress.replace(reached) != Some(reached) {
                progressed_at = now;
            } else if now >= progressed_at + self.0.archive.settings.stall_timeout {
                self.abort(table, restore, &ArchiveError::NotYet(STALLED)).await;
                return Ok(None);
            }
            let replacements = blocked.replacements(node, table, &self.0.archive.settings);
            for replace in replacements.map_err(ArchiveError::Lost)? {
                self.change_builds(table, replace).await?;
            }
            if let Some(Err(_)) = environment.timeout(POLL_INTERVAL, changes.changed()).await {
                return Ok(None);
            }
        }
    }

    pub(super) async fn change_builds(&self, table: TableId, change: BuildChange) -> Result<Outcome, ArchiveError> {
        self.0.archive.change(ArchiveChange::Restore(RestoreChange::Build { table, change })).await
    }
}

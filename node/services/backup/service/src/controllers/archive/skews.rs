//! Handles periods of clock skew, in which a table's write timestamps are ahead of the wall clock. Every node detects
//! such periods. The catalog leader records their end and writes a marker file for each to the archive.

use super::Shared;
use crate::{ArchiveError, ClockSkews, has_diverged};
use stator_backup_model::archive::Folder;
use stator_catalog::{
    Catalog,
    archive::{ArchiveChange, Chain, ChainState, ClockChange, Skew},
};
use stator_item::TableId;
use stator_jobs::Job;
use std::{sync::Arc, time::Duration};

const DETECT_INTERVAL: Duration = Duration::from_secs(1);

/// Periodically compares this node's clock with the timestamps of the partitions that it leads. Polling is needed
/// because the clock can be set back while there are no writes.
pub(super) async fn detect(shared: Arc<Shared>) {
    let Shared { node, archive, .. } = &*shared;
    loop {
        node.environment().sleep(DETECT_INTERVAL).await;
        let inventory = node.catalog().archive.clone();
        if inventory.recovery_days.is_empty() {
            continue;
        }
        for replica in node.locator().led_replicas() {
            if inventory.recovery_days.contains_key(&replica.table_id())
                && let Some((partition, timestamp)) =
                    replica.applied(|state| (state.partition(), state.last_timestamp()))
                && let Err(error) = ClockSkews(archive).record(replica.table_id(), partition, timestamp.wall_ms).await
            {
                shared.record_failure(&partition, &error);
            }
        }
    }
}

pub(super) struct Skews(pub Arc<Shared>);

fn has_passed(skew: &Skew, now_ms: u64) -> bool {
    skew.is_open && skew.until_ms < now_ms
}

fn overlaps(chain: &Chain, skew: &Skew) -> bool {
    !matches!(chain.state, ChainState::Dropped { .. })
        && chain.from_ms < skew.until_ms
        && chain.until_ms().is_none_or(|until_ms| skew.from_ms < until_ms)
}

impl Job for Skews {
    const NAME: &'static str = "skews";
    const CONCURRENCY: usize = 1_024;
    type Id = TableId;
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<TableId> {
        let now_ms = self.0.node.environment().clock.wall_ms();
        let is_due = |skew: &Skew| !skew.is_stored || has_passed(skew, now_ms);
        let tables = catalog.archive_clocks.skews.iter();
        tables.filter(|(_, skews)| skews.iter().any(is_due)).map(|(table, _)| *table).collect()
    }

    async fn work(&self, &table: &TableId) -> Result<(), ArchiveError> {
        let Shared { node, archive, .. } = &*self.0;
        let now_ms = node.environment().clock.wall_ms();
        if node.catalog().archive_clocks.skews_of(table).iter().any(|skew| has_passed(skew, now_ms)) {
            archive.change(ArchiveChange::Clock(ClockChange::CloseSkews { table, now_ms })).await?;
        }
        let catalog = node.catalog();
        let skews: Vec<Skew> =
            catalog.archive_clocks.skews_of(table).iter().filter(|skew| !skew.is_stored).copied().collect();
        if skews.is_empty() {
            return Ok(());
        }
        archive.check_writable().await?;
        for skew in &skews {
            let chains = catalog.archive.chains_of(table).filter(|chain| overlaps(chain, skew) && !has_diverged(chain));
            let folders: Vec<Folder> = chains.map(|chain| Folder::from(&**chain)).collect();
            for folder in folders {
                archive.store.mark_skew(&folder, skew).await?;
            }
        }
        archive.change(ArchiveChange::Clock(ClockChange::SkewsStored { table, skews })).await.map(drop)
    }

    async fn failed(&self, table: &TableId, error: ArchiveError, _stalled: Duration) {
        self.0.record_failure(table, &error);
    }
}

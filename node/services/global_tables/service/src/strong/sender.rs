//! Sends the changes of a shared table's partition to one replica table, while this node leads the partition.
//!
//! The replica table ignores what it already has, so the position is saved only once a second. A replica table that is
//! too far behind, or that has lost changes, gets a copy of all items instead.

use super::{
    StrongTables,
    messages::{Request, Response},
    state::{Records, Stage},
};
use stator_catalog::Catalog;
use stator_cluster::{Deadline, Node};
use stator_commands::{
    Refusal,
    global_indexes::Backfill,
    regions::{MoveRegionFeed, ReadRegionFeed, ReleaseLog},
    resize::Drain,
    strong_tables::{Applied, NextBatch, ReadChangeBatch, RestartCopy},
};
use stator_item::{RegionId, TableId};
use stator_jobs::{Consumer, PartitionLeader};
use stator_partition::cursors;
use stator_replica::Replica;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The consumer's name in logs and backlogs.
pub(super) const NAME: &str = "replica tables";
/// Minimum time between two saves of the position, because each is a Raft entry between regions.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// An idle partition sends an empty batch this often, so that a replica table that was rolled back is noticed.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(20);
/// The limits of a batch's size in bytes. It doubles while batches take less than [`BATCH_TIME`], and otherwise halves.
const BATCH_BYTES: (u64, u64) = (64 << 10, 1 << 20);
const BATCH_TIME: Duration = Duration::from_secs(1);

pub(super) struct Sender {
    pub tables: Arc<StrongTables>,
    /// This process's node in the shared cluster.
    pub shared: Arc<Node>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("{0}")]
    Partition(#[from] Refusal),
    #[error("{0}")]
    Region(String),
}

impl Consumer for Sender {
    const NAME: &'static str = NAME;
    /// The region, and the id of the global table.
    type Unit = (RegionId, u128);
    type Error = SendError;

    fn unit_id((region, _): (RegionId, u128)) -> u128 {
        region.0.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<(RegionId, u128)>> {
        let records = catalog.section::<Records>().0.values().filter(|record| match &record.stage {
            Stage::Active(_) => true,
            Stage::Removing(removal) => removal.failure.is_none(),
            Stage::Creating | Stage::Prepared(_) | Stage::Removed(_) => false,
        });
        let units = records.filter_map(|record| {
            let regions = record.replicas().into_iter().map(|region| (region, record.group));
            Some((catalog.table(&record.shared_name())?.id, regions.collect()))
        });
        units.collect()
    }

    async fn serve(self: &Arc<Self>, leader: &mut PartitionLeader, unit: (RegionId, u128)) -> Result<(), SendError> {
        while leader.is_leader() && !leader.sends_to(unit.0) {
            leader.changed().await;
        }
        let replica = leader.replica.clone();
        let sent = tokio::select! {
            biased;
            sent = self.send(leader, unit) => sent,
            refusal = self.limit_log(&replica, unit.0) => Err(refusal.into()),
        };
        sent.inspect_err(|error| leader.set_error(Some(error.to_string())))
    }
}

impl Sender {
    /// Drops the change records of a region that is too far behind, because they would fill the disks of all three.
    async fn limit_log(&self, replica: &Replica, region: RegionId) -> Refusal {
        loop {
            let is_behind = replica.applied(|state| {
                cursors::region(state, region).is_some_and(|cursor| cursor.processed < state.last_change())
            });
            if is_behind == Some(true)
                && let Err(refusal) = replica.ask(ReleaseLog { region }).await
            {
                return refusal;
            }
            self.shared.environment().sleep(SAVE_INTERVAL).await;
        }
    }

    async fn send(&self, leader: &mut PartitionLeader, (region, group): (RegionId, u128)) -> Result<(), SendError> {
        let environment = self.shared.environment();
        leader.wait_for_predecessors(&self.shared, Drain::Region(region)).await?;
        let mut read = ReadRegionFeed { region, after: None, copied: None, bytes_max: BATCH_BYTES.0 };
        let mut saved_at = environment.clock.elapsed();
        while leader.is_leader() && leader.sends_to(region) {
            let NextBatch { batch, copy, copied } = *leader.ask(ReadChangeBatch(read.clone())).await?;
            let (up_to, sent_at) = (batch.up_to, environment.clock.elapsed());
            let count = batch.changes.len() + batch.page.as_ref().map_or(0, |(_, items)| items.len());
            match self.tables.ask(region, Request::Changes(group, batch), TIMEOUT).await.map_err(SendError::Region)? {
                Response::Applied(Applied::All) => {}
                Response::Applied(Applied::Gap) => return self.skip_changes(leader, region, copy).await,
                other => return Err(SendError::Region(format!("the replica table refused the changes: {other:?}"))),
            }
            leader.set_error(None);
            self.tables.metrics.items_sent.inc_by(count as u64);
            let is_fast = environment.clock.elapsed() < sent_at + BATCH_TIME;
            let bytes_max = if is_fast { read.bytes_max * 2 } else { read.bytes_max / 2 };
            read.bytes_max = bytes_max.clamp(BATCH_BYTES.0, BATCH_BYTES.1);
            (read.after, read.copied) = (Some(up_to), Some((copy, copied.clone())));
            let position = MoveRegionFeed { region, to: up_to, watermark_ms: None, copy, copied };
            // The successors of a retired partition send nothing until its last position is saved.
            let save_at = if leader.is_retired() { sent_at } else { saved_at + SAVE_INTERVAL };
            if !self.wait_for_changes(leader, &position, save_at).await || environment.clock.elapsed() >= save_at {
                leader.ask(position.clone()).await?;
                saved_at = environment.clock.elapsed();
                // A region that was rolled back joins with a new node, and its replica table lacks changes.
                let nodes = self.shared.catalog().nodes().len();
                tokio::select! {
                    biased;
                    _ = self.wait_for_changes(leader, &position, saved_at + PROBE_INTERVAL) => {}
                    true = self.shared.wait_for_catalog(|it| it.nodes().len() != nodes, Deadline(Duration::MAX)) => {}
                }
            }
        }
        Ok(())
    }

    /// Waits until the session has more to do than `sent`, and returns `true`, or until the monotonic time `until`.
    async fn wait_for_changes(&self, leader: &mut PartitionLeader, sent: &MoveRegionFeed, until: Duration) -> bool {
        let environment = self.shared.environment();
        let changed = async {
            while leader.is_leader()
                && sent.copied == Backfill::Done
                && leader.last_change() <= sent.to
                && leader.copy_number(sent.region) == Some(sent.copy)
            {
                leader.changed().await;
            }
        };
        environment.timeout(until.saturating_sub(environment.clock.elapsed()), changed).await.is_some()
    }

    /// Gives up the changes that a replica table cannot take, because it lacks earlier ones.
    async fn skip_changes(&self, leader: &PartitionLeader, region: RegionId, copy: u64) -> Result<(), SendError> {
        if leader.is_retired() {
            // A retired partition has no items to copy. Its successors will find the same gap.
            let to = leader.last_change();
            leader.ask(MoveRegionFeed { region, to, watermark_ms: None, copy, copied: Backfill::Done }).await?;
            leader.leadership_lost().await;
            return Ok(());
        }
        self.tables.metrics.copies.inc();
        let table = self.shared.catalog().table_by_id(leader.replica.table_id()).map(|table| table.name.clone());
        tracing::warn!(
            table,
            %region,
            "a replica table has lost changes, as after a rollback of its region; copying all items to it"
        );
        Ok(leader.ask(RestartCopy { region }).await?)
    }
}

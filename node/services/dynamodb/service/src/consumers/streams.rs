//! Maintains the stream shards of the partitions that this node leads: closes them after some hours and drops them a
//! day later. Only the leader reads the clock. It then proposes a command, so that all replicas close and drop the same
//! shards.

pub mod tail;

use crate::JobSettings;
use stator_catalog::{Catalog, Change, PartitionDescription, ResizeChange, Resizes};
use stator_cluster::{Node, stream_quota};
use stator_commands::{Refusal, TrimGaps, streams::MaintainStreams};
use stator_environment::AgeClock;
use stator_item::PartitionId;
use stator_partition::{PartitionState, streams::shard_boundaries};
use stator_replica::Replica;
use std::{sync::Arc, time::Duration};

/// Timeout for dropping the expired shards of a partition's retired ancestors.
const ANCESTORS_TIMEOUT: Duration = Duration::from_secs(5);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Looks up a partition that the catalog lists or plans. The successors of a split have shards before its plan ends.
pub(crate) fn known_partition(catalog: &Catalog, id: PartitionId) -> Option<&PartitionDescription> {
    catalog.partition(id).map(Arc::as_ref).or_else(|| Resizes(catalog).planned(id))
}

/// The background task that rolls over and drops stream shards.
pub(crate) struct ShardMaintenance {
    node: Arc<Node>,
    settings: JobSettings,
}

impl ShardMaintenance {
    pub fn new(node: &Arc<Node>, settings: &JobSettings) -> ShardMaintenance {
        stream_quota::set_retention(node, settings.stream_retention());
        ShardMaintenance { node: node.clone(), settings: settings.clone() }
    }

    /// Periodically maintains the shards until the node stops.
    pub async fn run(self) {
        let age = AgeClock::new(self.node.environment().clock.clone());
        loop {
            self.node.environment().sleep(self.settings.streams_poll_interval).await;
            self.maintain(age.now_ms()).await;
        }
    }

    async fn maintain(&self, now_ms: u64) {
        let before = |age: Duration| now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let roll_before_ms = before(self.settings.shard_rollover_age);
        let drop_before_ms = before(self.settings.shard_retention);
        let read_state =
            |state: &PartitionState| (state.are_streams_due(roll_before_ms, drop_before_ms), state.has_gaps_to_trim());
        for replica in self.node.replicas().into_iter().filter(|replica| replica.leadership().leads) {
            let partition = replica.description().id;
            let Some((is_due, has_gaps)) = replica.applied(read_state) else { continue };
            let command = MaintainStreams { roll_before_ms, drop_before_ms };
            if is_due && let Err(refusal) = self.roll_and_drop(&replica, command).await {
                tracing::debug!(%partition, %refusal, "could not roll over or drop stream shards; will retry");
            }
            if has_gaps && let Err(refusal) = replica.ask(TrimGaps).await {
                tracing::debug!(
                    %partition, %refusal,
                    "could not drop the change records written after a stream was disabled; will retry"
                );
            }
            self.report_shard_boundaries(&replica).await;
        }
    }

    /// Corrects the catalog if it counts more open shards than the partition has, because those prevent merges.
    async fn report_shard_boundaries(&self, replica: &Replica) {
        let (catalog, partition) = (self.node.catalog(), replica.description().id);
        let counted = Resizes(&catalog).open_shards(replica.description());
        let is_routed = catalog.partition(partition).is_some() && !Resizes(&catalog).is_retired(partition);
        let boundaries = replica.applied(shard_boundaries).filter(|_| is_routed);
        let Some(boundaries) = boundaries.filter(|boundaries| counted > boundaries.len().max(1)) else { return };
        let change = Change::Resize(ResizeChange::RetainShardBoundaries { partition, boundaries });
        if let Err(error) = self.node.change(change, self.node.deadline(CATALOG_TIMEOUT)).await {
            tracing::debug!(%partition, %error, "could not report the partition's open shards; will retry");
        }
    }

    /// Drops the partition's shards only after those of its ancestors, because readers must see parents disappear
    /// before their children. Rolls shards over even if an ancestor is unavailable.
    async fn roll_and_drop(&self, replica: &Replica, command: MaintainStreams) -> Result<(), Refusal> {
        let mut ancestors = Ok(());
        if replica.applied(|state| state.are_streams_due(0, command.drop_before_ms)) == Some(true) {
            ancestors = self.drop_in_ancestors(replica, command.drop_before_ms).await;
        }
        let drop_before_ms = if ancestors.is_ok() { command.drop_before_ms } else { 0 };
        replica.ask(MaintainStreams { drop_before_ms, ..command }).await.and(ancestors)
    }

    async fn drop_in_ancestors(&self, replica: &Replica, drop_before_ms: u64) -> Result<(), Refusal> {
        let ancestors = Resizes(&self.node.catalog()).ancestors(replica.description());
        let (client, deadline) = (self.node.partition_client(), self.node.deadline(ANCESTORS_TIMEOUT));
        for ancestor in ancestors {
            client.ask_partition(ancestor, MaintainStreams { roll_before_ms: 0, drop_before_ms }, deadline).await?;
        }
        Ok(())
    }
}

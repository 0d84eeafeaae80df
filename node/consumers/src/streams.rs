//! Maintains the shards of streams in the partitions that this node leads: closes them after some hours, and drops them a day later.
//! Only the leader looks at the time. It sends a command, so that all replicas close and drop the same shards.

pub mod tail;

use crate::settings::Settings;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use stator_cluster::{
    Node,
    health::{STREAM_QUOTA_WARN_PERCENT, stream_quota_bytes},
};
use stator_environment::{Age, Register};
use stator_partition::{
    PartitionState, TRIM_GAPS_FORMAT, TrimGaps,
    streams::{KeepStreams, stream_bytes, stream_quota_used},
};
use std::{sync::Arc, time::Duration};

/// Rolls and drops the shards of streams.
pub(crate) struct Shards {
    node: Arc<Node>,
    settings: Settings,
    bytes: Gauge,
    fullest_bytes: Gauge,
}

impl Shards {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Shards {
        let registry = registry.sub_registry_with_prefix("stator_streams");
        let bytes = registry.metric("bytes", "Stream records in all replicas on this node, before compression");
        let fullest_bytes =
            registry.metric("fullest_bytes", "Stream records of the partition led here that keeps the most");
        let quota: Gauge =
            registry.metric("quota_bytes", "Stream records that a partition may keep before its writes are throttled");
        set(&quota, stream_quota_bytes(node));
        Shards { node: node.clone(), settings: settings.clone(), bytes, fullest_bytes }
    }

    /// Runs for as long as the node does.
    pub async fn run(self) {
        let age = Age::new(self.node.environment().clock.clone());
        loop {
            self.node.environment().sleep(self.settings.streams_look_every).await;
            self.keep(age.now_ms()).await;
        }
    }

    async fn keep(&self, now_ms: u64) {
        let before = |age: Duration| now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let roll_before_ms = before(self.settings.shard_open_for);
        let drop_before_ms = before(self.settings.shard_listed_for);
        let look = |state: &PartitionState| {
            let is_due = state.are_streams_due(roll_before_ms, drop_before_ms);
            (stream_bytes(state), stream_quota_used(state), is_due, TrimGaps::is_due(state))
        };
        let (mut all_bytes, mut fullest_bytes, quota_bytes) = (0, 0, stream_quota_bytes(&self.node));
        for replica in self.node.replicas() {
            let partition = replica.description().id;
            let Some((bytes, used_bytes, is_due, has_gaps)) = replica.applied(look) else { continue };
            all_bytes += bytes;
            if !replica.leadership().leads {
                continue;
            }
            fullest_bytes = fullest_bytes.max(used_bytes);
            if used_bytes >= quota_bytes / 100 * STREAM_QUOTA_WARN_PERCENT {
                tracing::warn!(%partition, bytes = used_bytes, quota_bytes,
                    "a stream is near its quota, at which the table's writes are throttled; raise --stream-quota");
            }
            if is_due && let Err(refusal) = replica.ask(KeepStreams { roll_before_ms, drop_before_ms }).await {
                tracing::debug!(%partition, %refusal, "the shards of a stream are not kept yet");
            }
            if has_gaps
                && self.node.catalog().format() >= TRIM_GAPS_FORMAT
                && let Err(refusal) = replica.ask(TrimGaps).await
            {
                tracing::debug!(%partition, %refusal, "the change records after a disabled stream are not dropped yet");
            }
        }
        set(&self.bytes, all_bytes);
        set(&self.fullest_bytes, fullest_bytes);
    }
}

fn set(gauge: &Gauge, bytes: u64) {
    gauge.set(i64::try_from(bytes).unwrap_or(i64::MAX));
}

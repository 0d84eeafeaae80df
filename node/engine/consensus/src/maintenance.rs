//! Background tasks for all replicas of a node: purging logs, quiescing idle groups and searching for leaders.

use crate::{adapter::View, leader_search, node::Node, quiescence, replica::Replica};
use stator_environment::DiskError;
use stator_mutants::Mutant;
use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

/// If a follower has not responded for this long, the leader stops retaining log entries for it.
const FOLLOWER_LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Spawns the node's background tasks. They exit when the node is dropped.
pub(crate) fn start(node: &Arc<Node>) {
    node.spawn("raft log purge", purge_all(Arc::downgrade(node)));
    node.spawn("raft quiescence", quiesce_all(Arc::downgrade(node)));
    node.spawn("raft leader search", leader_search::run_all(Arc::downgrade(node)));
}

/// Quiesces idle groups periodically, until the node is dropped.
async fn quiesce_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let Some(after) = alive.settings.quiesce_after_ms else { return };
        quiescence::quiesce_idle(alive.active_replicas()).await;
        let environment = alive.environment.clone();
        drop(alive);
        environment.sleep(Duration::from_millis((after / 4).clamp(10, 1_000))).await;
    }
}

/// Purges the logs of all replicas periodically, until the node is dropped.
async fn purge_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        for replica in alive.all() {
            let is_over_budget = is_over_budget(&alive, alive.settings.log_bytes_max);
            purge(&replica, if is_over_budget { Pressure::High } else { Pressure::Normal });
            // A node may have thousands of replicas.
            tokio::task::consume_budget().await;
        }
        let (environment, interval_ms) = (alive.environment.clone(), alive.settings.purge_interval_ms);
        drop(alive);
        environment.sleep(Duration::from_millis(interval_ms)).await;
    }
}

/// Returns whether the node's Raft log exceeds `bytes_max`. Always `true` while disk space is low.
fn is_over_budget(node: &Node, bytes_max: u64) -> bool {
    node.log.size() > bytes_max || node.is_short_of_space.load(Ordering::Relaxed)
}

/// How aggressively a log is purged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pressure {
    /// Retain entries for slightly lagging followers.
    Normal,
    /// Retain only entries that are not yet durable in the state machine.
    High,
}

/// Starts purging the entries that are durable in the state machine and that no live follower needs.
pub(crate) fn purge(replica: &Arc<Replica>, pressure: Pressure) {
    let kept = if pressure == Pressure::High { 0 } else { replica.node.settings.log_entries_kept };
    let now = replica.node.now();
    if let Some(limit) = replica.read(|raft| limit(raft, pressure, now, kept)).flatten() {
        replica
            .node
            .spawn("raft log purge", purge_durable(replica.clone(), limit.min(snapshot_purge_limit(replica)), kept));
    }
}

/// Purges the first entry of a log that may be large, so that a new member gets a snapshot. Replaying the log would
/// bypass the budget for background I/O, and the retained entries of a bulk load can take gigabytes.
///
/// Does nothing until the state has been flushed. Until then the log is no larger than the write buffers.
pub(crate) async fn prevent_replay(replica: &Arc<Replica>) {
    if replica.read(|raft| raft.purged()) == Some(None)
        && replica.node.log.size() > replica.node.settings.replay_bytes_max
    {
        purge_durable(replica.clone(), 1, 0).await;
    }
}

/// Purges up to the index `limit`, but keeps `kept` entries before the state machine's durable position.
async fn purge_durable(replica: Arc<Replica>, limit: u64, kept: u64) {
    let Ok(instance) = replica.instance() else { return };
    let purged = instance.read(|raft| raft.purged()).map_or(0, |purged| purged.index);
    match replica.state.durable().map(|durable| durable.unwrap_or_default().index.saturating_sub(kept).min(limit)) {
        Ok(index) if index > purged => instance.purge(index).await,
        Ok(_) | Err(DiskError::DamagedFile(_)) => {}
        Err(error) => instance.context.fail(error),
    }
}

/// Returns the highest index that may be purged, or `None` if too few entries would be freed to justify a write.
fn limit(raft: View<'_>, pressure: Pressure, now: Duration, kept: u64) -> Option<u64> {
    let (applied, purged) = (raft.applied()?.index, raft.purged().map_or(0, |purged| purged.index));
    let is_recent = |at: Duration| pressure == Pressure::Normal && now < at + FOLLOWER_LIVENESS_TIMEOUT;
    let live = raft.followers().filter(|follower| follower.acknowledged_at.is_some_and(is_recent));
    let slowest = live.map(|follower| follower.matched.map_or(0, |matched| matched.index)).min();
    // Purge in batches, because each purge writes a marker to the log, and freeing only a few entries is not worth that
    // write.
    let threshold = purged.saturating_add(kept).saturating_add(kept / 4);
    (applied > threshold).then(|| slowest.unwrap_or(applied).min(applied))
}

/// Returns the highest index that can be purged without losing entries that a snapshot receiver needs.
fn snapshot_purge_limit(replica: &Replica) -> u64 {
    let node = &replica.node;
    let is_kept =
        !is_over_budget(node, node.settings.log_bytes_max.saturating_add(node.settings.snapshot_log_bytes_max))
            && !stator_mutants::is(Mutant::PurgeDuringSnapshot);
    replica.outgoing.needs_after(node.now()).filter(|_| is_kept).unwrap_or(u64::MAX)
}

//! Background tasks for all replicas of a node: purging logs, quiescing idle groups and searching for leaders.

use crate::{
    LogPosition, leader_search,
    node::Node,
    quiescence,
    raft_types::{Types, log_id, position},
    replica::{Replica, Running},
};
use openraft::RaftMetrics;
use stator_mutants::Mutant;
use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

/// If a follower has not responded for this long, the leader stops retaining log entries for it.
const FOLLOWER_LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for openraft to record the state machine's durable position.
const REPORT_DURABLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Raft ticks are paused on followers once a log write has waited this long for the disk.
const TICKS_PAUSED_AFTER: Duration = Duration::from_secs(10);

/// Purges the logs of all replicas periodically, until the node is dropped.
pub(crate) async fn purge_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let over_budget = is_over_budget(&alive, alive.settings.log_bytes_max);
        for replica in alive.all() {
            if over_budget
                && is_unloaded_with_purgeable_entries(&replica)
                && let Err(error) = replica.ensure_core().await
            {
                tracing::warn!(
                    replica = replica.id.0,
                    %error,
                    "failed to load an idle replica into memory to delete its old Raft log entries; will retry"
                );
            }
            if let Some(running) = replica.running() {
                purge(&replica, &running).await;
            }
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

/// Returns the highest index that can be purged without losing entries that a snapshot receiver needs.
fn snapshot_purge_limit(replica: &Replica) -> u64 {
    let node = &replica.node;
    let is_kept =
        !is_over_budget(node, node.settings.log_bytes_max.saturating_add(node.settings.snapshot_log_bytes_max))
            && !stator_mutants::is(Mutant::PurgeDuringSnapshot);
    replica.outgoing.needs_after(node.now()).filter(|_| is_kept).unwrap_or(u64::MAX)
}

/// Returns whether the replica has dropped its openraft instance to save memory and has log entries that could be
/// purged.
fn is_unloaded_with_purgeable_entries(replica: &Replica) -> bool {
    let holds = |metrics: &RaftMetrics<Types>| metrics.purged < metrics.last_applied;
    replica.is_unloaded() && replica.with_metrics(holds).unwrap_or(false)
}

/// Quiesces idle groups periodically, until the node is dropped.
pub(crate) async fn quiesce_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let Some(after) = alive.settings.quiesce_after_ms else { return };
        quiescence::maintain(alive.all()).await;
        let environment = alive.environment.clone();
        drop(alive);
        environment.sleep(Duration::from_millis((after / 4).clamp(10, 1_000))).await;
    }
}

/// Pauses the ticks of followers while the disk hangs. Ticks would pile up in the blocked Raft core's queue, and a
/// follower that cannot save its vote cannot be elected anyway.
async fn pause_ticks(node: Weak<Node>) {
    let mut were_paused = false;
    while let Some(alive) = node.upgrade() {
        let hangs = alive.unsynced.has_waited(TICKS_PAUSED_AFTER);
        if std::mem::replace(&mut were_paused, hangs) || hangs {
            for replica in alive.all().iter().filter(|replica| !replica.quiescence.is_quiescent()) {
                if let Some(running) = replica.running() {
                    running.raft.runtime_config().tick(!hangs || replica.leadership.borrow().leads);
                }
            }
        }
        let environment = alive.environment.clone();
        drop(alive);
        environment.sleep(Duration::from_secs(1)).await;
    }
}

/// How aggressively a log is purged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pressure {
    /// Retain entries for slightly lagging followers.
    Normal,
    /// Retain only entries that are not yet durable in the state machine. Used when the log is over budget or a
    /// follower needs a snapshot.
    High,
}

/// Purges entries that are durable in the state machine and that no live follower needs. Never purges beyond the
/// applied position, which would crash openraft's core.
pub(crate) async fn purge(replica: &Replica, running: &Running) {
    let settings = &replica.node.settings;
    let over_budget = is_over_budget(&replica.node, settings.log_bytes_max);
    let is_requested = replica.purge_all.swap(false, Ordering::Relaxed);
    let pressure = if over_budget || is_requested { Pressure::High } else { Pressure::Normal };
    let now = replica.node.now();
    let Some(limit) = running.with_metrics(|metrics| limit(metrics, pressure, now, settings.log_entries_kept)) else {
        return;
    };
    let durable = match replica.state.durable() {
        Ok(Some(durable)) => durable,
        Ok(None) => return,
        Err(error) => return replica.fail(error.to_string()),
    };
    let kept = if pressure == Pressure::High { 0 } else { settings.log_entries_kept };
    let upto = limit.min(durable.index.saturating_sub(kept)).min(snapshot_purge_limit(replica));
    if upto == 0 || running.with_metrics(|metrics| metrics.purged.as_ref().is_some_and(|purged| purged.index >= upto)) {
        return;
    }
    if report_durable(running, durable).await
        && let Err(error) = running.raft.trigger().purge_log(upto).await
    {
        tracing::warn!(replica = replica.id.0, %error, "failed to purge the Raft log");
    }
}

/// Purges the first entry of a log that may be large, so that a new member gets a snapshot. Replaying the log would
/// bypass the budget for background I/O, and the retained entries of a bulk load can take gigabytes.
///
/// Does nothing until the state has been flushed. Until then the log is no larger than the write buffers.
pub(crate) async fn prevent_replay(replica: &Replica, running: &Running) {
    let is_complete = running.with_metrics(|metrics| metrics.purged.is_none());
    if is_complete
        && replica.node.log.size() > replica.node.settings.replay_bytes_max
        && let Ok(Some(durable)) = replica.state.durable()
        && durable.index > 0
        && report_durable(running, durable).await
        && running.raft.trigger().purge_log(1).await.is_ok()
    {
        let wait = running.raft.wait(Some(REPORT_DURABLE_TIMEOUT));
        drop(wait.metrics(|metrics| metrics.purged.is_some(), "the first entry is purged").await);
    }
}

/// Returns the highest index that may be purged, or `None` if too few entries would be freed to justify a write.
fn limit(metrics: &RaftMetrics<Types>, pressure: Pressure, now: Duration, kept: u64) -> Option<u64> {
    let applied = metrics.last_applied.as_ref()?.index;
    let purged = metrics.purged.as_ref().map_or(0, |purged| purged.index);
    if pressure == Pressure::High {
        return Some(applied);
    }
    let slowest = metrics.replication.iter().flatten().filter(|(follower, _)| {
        let responded = metrics.heartbeat.as_ref().and_then(|responded| responded.get(follower).copied().flatten());
        responded.is_some_and(|responded| now.saturating_sub(responded.into_inner().0) < FOLLOWER_LIVENESS_TIMEOUT)
    });
    let slowest = slowest.map(|(_, matched)| matched.as_ref().map_or(0, |matched| matched.index)).min();
    // Purge in batches, because each purge writes a marker to the log, and freeing only a few entries is not worth that
    // write.
    let threshold = purged.saturating_add(kept).saturating_add(kept / 4);
    (applied > threshold).then(|| slowest.unwrap_or(applied).min(applied))
}

/// Reports the state machine's durable log position to openraft as the latest snapshot, because openraft purges only up
/// to a snapshot. Returns whether openraft recorded the position.
async fn report_durable(running: &Running, durable: LogPosition) -> bool {
    let is_recorded = |metrics: &RaftMetrics<Types>| metrics.snapshot.as_ref().map(position) >= Some(durable);
    if running.with_metrics(is_recorded) {
        return true;
    }
    if running.raft.trigger().snapshot().await.is_err() {
        return false;
    }
    let wait = running.raft.wait(Some(REPORT_DURABLE_TIMEOUT));
    wait.metrics(|metrics| metrics.snapshot >= Some(log_id(durable)), "the durable position is recorded").await.is_ok()
}

/// Spawns the node's background tasks. They exit when the node is dropped.
pub(crate) fn start(node: &Arc<Node>) {
    node.spawn("raft log purge", purge_all(Arc::downgrade(node)));
    node.spawn("raft quiescence", quiesce_all(Arc::downgrade(node)));
    node.spawn("raft ticks", pause_ticks(Arc::downgrade(node)));
    node.spawn("raft leader search", leader_search::run_all(Arc::downgrade(node)));
}

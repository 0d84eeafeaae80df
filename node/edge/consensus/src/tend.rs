//! Background work for all replicas of a node: purging logs, making idle groups quiescent, searching for leaders.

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

/// After this time without an answer the log is purged without regard to a follower.
const FOLLOWER_LIVE: Duration = Duration::from_secs(30);

/// How long the core may take to note what is durable.
const NOTE_DEADLINE: Duration = Duration::from_secs(5);

/// When a write has waited for the disk for this long, followers stop ticking.
const TICKS_PAUSED_AFTER: Duration = Duration::from_secs(10);

/// Purges logs, until the node is gone.
pub(crate) async fn purge_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let over_budget = is_over(&alive, alive.settings.log_bytes_max);
        for replica in alive.all() {
            if over_budget
                && holds_log(&replica)
                && let Err(error) = replica.ensure_core().await
            {
                tracing::warn!(replica = replica.id.0, %error, "a dormant replica cannot be purged");
            }
            if let Some(running) = replica.running() {
                purge(&replica, &running).await;
            }
        }
        let (environment, every) = (alive.environment.clone(), alive.settings.purge_every_ms);
        drop(alive);
        environment.sleep(Duration::from_millis(every)).await;
    }
}

/// Whether the log of all groups is past a budget. A disk that is nearly full allows none.
fn is_over(node: &Node, bytes_max: u64) -> bool {
    node.log.size() > bytes_max || node.is_short_of_space.load(Ordering::Relaxed)
}

/// The last index that no receiver of a snapshot needs.
fn limit_of_snapshots(replica: &Replica) -> u64 {
    let node = &replica.node;
    let is_kept = !is_over(node, node.settings.log_bytes_max.saturating_add(node.settings.snapshot_log_bytes_max))
        && !stator_mutants::is(Mutant::PurgeUnderSnapshot);
    replica.outgoing.needs_after(node.now()).filter(|_| is_kept).unwrap_or(u64::MAX)
}

/// Whether the replica is dormant and has entries that could be purged.
fn holds_log(replica: &Replica) -> bool {
    let holds = |metrics: &RaftMetrics<Types>| metrics.purged < metrics.last_applied;
    replica.is_dormant() && replica.look(holds).unwrap_or(false)
}

/// Makes idle groups quiescent, until the node is gone.
pub(crate) async fn quiesce_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let Some(after) = alive.settings.quiesce_after_ms else { return };
        quiescence::tend(alive.all()).await;
        let environment = alive.environment.clone();
        drop(alive);
        environment.sleep(Duration::from_millis((after / 4).clamp(10, 1_000))).await;
    }
}

/// Ticks would pile up before a core that waits for a hanging disk, and a follower that cannot save its vote cannot be elected anyway.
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

/// How much of a log to purge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pressure {
    /// Keep entries for followers that are a little behind.
    Usual,
    /// The log is past its budget, or a follower waits for a snapshot: only what is not durable in the state stays.
    High,
}

/// Purges entries that are durable in the state and that no live follower needs. Never past the applied position: openraft's core would
/// die.
async fn purge(replica: &Replica, running: &Running) {
    let settings = &replica.node.settings;
    let over_budget = is_over(&replica.node, settings.log_bytes_max);
    let wanted = replica.purge_all.swap(false, Ordering::Relaxed);
    let pressure = if over_budget || wanted { Pressure::High } else { Pressure::Usual };
    let now = replica.node.now();
    let Some(limit) = running.look(|metrics| limit(metrics, pressure, now, settings.log_entries_kept)) else { return };
    let durable = match replica.state.durable() {
        Ok(Some(durable)) => durable,
        Ok(None) => return,
        Err(error) => return replica.fail(error.to_string()),
    };
    let kept = if pressure == Pressure::High { 0 } else { settings.log_entries_kept };
    let upto = limit.min(durable.index.saturating_sub(kept)).min(limit_of_snapshots(replica));
    if upto == 0 || running.look(|metrics| metrics.purged.as_ref().is_some_and(|purged| purged.index >= upto)) {
        return;
    }
    if note_durable(running, durable).await
        && let Err(error) = running.raft.trigger().purge_log(upto).await
    {
        tracing::warn!(replica = replica.id.0, %error, "cannot purge");
    }
}

/// The last index that may be purged, or `None` if that is not worth a write.
fn limit(metrics: &RaftMetrics<Types>, pressure: Pressure, now: Duration, kept: u64) -> Option<u64> {
    let applied = metrics.last_applied.as_ref()?.index;
    let purged = metrics.purged.as_ref().map_or(0, |purged| purged.index);
    if pressure == Pressure::High {
        return Some(applied);
    }
    let slowest = metrics.replication.iter().flatten().filter(|(follower, _)| {
        let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(follower).copied().flatten());
        heard.is_some_and(|heard| now.saturating_sub(heard.into_inner().0) < FOLLOWER_LIVE)
    });
    let slowest = slowest.map(|(_, matched)| matched.as_ref().map_or(0, |matched| matched.index)).min();
    // Each purge writes a mark into the log: purging single entries would cost more than it frees.
    let worth = purged.saturating_add(kept).saturating_add(kept / 4);
    (applied > worth).then(|| slowest.unwrap_or(applied).min(applied))
}

/// Tells openraft the durable position as its "snapshot": it purges no entry after that.
async fn note_durable(running: &Running, durable: LogPosition) -> bool {
    let noted = |metrics: &RaftMetrics<Types>| metrics.snapshot.as_ref().map(position) >= Some(durable);
    if running.look(noted) {
        return true;
    }
    if running.raft.trigger().snapshot().await.is_err() {
        return false;
    }
    let wait = running.raft.wait(Some(NOTE_DEADLINE));
    wait.metrics(|metrics| metrics.snapshot >= Some(log_id(durable)), "what is durable").await.is_ok()
}

/// Starts the background work. It ends with the node.
pub(crate) fn start(node: &Arc<Node>) {
    node.spawn("raft log purge", purge_all(Arc::downgrade(node)));
    node.spawn("raft quiescence", quiesce_all(Arc::downgrade(node)));
    node.spawn("raft ticks", pause_ticks(Arc::downgrade(node)));
    node.spawn("raft leader search", leader_search::run_all(Arc::downgrade(node)));
}

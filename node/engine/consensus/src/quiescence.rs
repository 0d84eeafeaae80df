//! Quiescence of idle groups. A quiescent group does not tick, so it has no heartbeats or elections and costs nothing.
//!
//! The leader quiesces the group when nothing has been proposed for a while and all members have applied all entries.
//! It first gives up its lease, then asks the followers to quiesce, and stops ticking once all have agreed. The leader
//! is the first to wake, when its node uses the group. A follower wakes on the next append: if it ticked earlier, its
//! election timeout would already have expired and it would campaign. `Groups::node_is_dead` notifies followers when
//! their leader's node is dead.
//!
//! A follower that has been quiescent for a long time is unloaded: it drops its Raft core to save memory.

use crate::{
    LogPosition, check_quorum,
    encoding::{VoteRecord, encode},
    leader_search,
    raft_types::{MembershipRecord, Types, position},
    replica::{Replica, Running, leadership},
    wire::{Request, RequestBody, Response},
};
use futures::{StreamExt, future::join_all, stream};
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use stator_environment::Service;
use stator_format::decode;
use stator_item::{NodeId, ReplicaId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Whether a replica is quiescent, and since when.
pub(crate) struct Quiescence {
    quiescent: AtomicBool,
    last: Mutex<QuiescenceState>,
}

struct QuiescenceState {
    /// When the group was last used, on the node's monotonic clock.
    used_at: Duration,
    quiesced: Option<QuiescedAt>,
}

/// A follower's state at the time it became quiescent.
#[derive(Clone, Copy)]
struct QuiescedAt {
    at: Duration,
    /// The time since which the follower's Raft core has been unused.
    core_unused_from: Duration,
    vote: VoteRecord,
    position: LogPosition,
}

/// The fields of an append request that are needed to recognize a delayed heartbeat.
pub(crate) struct AppendHeader {
    pub(crate) vote: VoteRecord,
    pub(crate) committed: Option<LogPosition>,
    pub(crate) entries_count: u32,
}

impl Quiescence {
    pub(crate) fn new(now: Duration) -> Quiescence {
        Quiescence {
            quiescent: AtomicBool::new(false),
            last: Mutex::new(QuiescenceState { used_at: now, quiesced: None }),
        }
    }

    pub(crate) fn is_quiescent(&self) -> bool {
        self.quiescent.load(Ordering::SeqCst)
    }

    /// Records that the replica has restarted its openraft instance, which it had dropped to save memory, to handle a
    /// message. The instance is then kept for a while, even if the replica remains quiescent.
    pub(crate) fn core_started(&self, now: Duration) {
        if let Some(quiesced) = &mut self.last.lock().quiesced {
            quiesced.core_unused_from = now;
        }
    }

    /// Records activity on the group, which restarts the idle timer for quiescence.
    pub(crate) fn record_use(&self, now: Duration) {
        self.last.lock().used_at = now;
    }
}

fn set(replica: &Replica, quiescent: bool) {
    if replica.quiescence.quiescent.swap(quiescent, Ordering::SeqCst) != quiescent {
        let gauge = &replica.node.metrics.groups_quiescent;
        if quiescent {
            gauge.inc();
        } else {
            gauge.dec();
            check_quorum::restart(replica);
        }
    }
}

/// Marks a newly started replica as quiescent, so that it does not tick until it knows its leader.
pub(crate) fn start_quiescent(replica: &Replica) {
    set(replica, true);
}

/// Ends the replica's quiescence and resumes its Raft ticks.
pub(crate) fn wake(replica: &Replica, running: &Running) {
    replica.quiescence.record_use(replica.node.now());
    set(replica, false);
    // Prefer the replica's current openraft instance, because the one that the caller passed may have been replaced in
    // the meantime.
    replica.running().as_ref().unwrap_or(running).raft.runtime_config().tick(true);
}

/// Removes a closing replica from the quiescence metrics and cancels its leader search.
pub(crate) fn forget(replica: &Replica) {
    set(replica, false);
    leader_search::found_leader(replica);
}

/// Wakes a quiescent follower that has received an append from its leader or from a new one, unless the append is a
/// delayed heartbeat.
pub(crate) fn received_append(replica: &Replica, running: &Running, received_append: AppendHeader) {
    if !replica.quiescence.is_quiescent() {
        return;
    }
    let quiesced = replica.quiescence.last.lock().quiesced;
    let late = Duration::from_millis(2 * replica.node.settings.heartbeat_ms);
    // A heartbeat sent before the group quiesced must not wake the follower. If the leader is in fact active, its next
    // heartbeat will.
    let is_late = quiesced.is_some_and(|quiesced| {
        received_append.entries_count == 0
            && received_append.vote == quiesced.vote
            && received_append.committed <= Some(quiesced.position)
            && replica.node.now() < quiesced.at + late
    });
    if !is_late {
        leader_search::found_leader(replica);
        wake(replica, running);
    }
}

/// Handles the leader's quiesce request on a follower. The follower agrees only if its log ends at `last` and is fully
/// applied.
pub(crate) fn quiesce(replica: &Replica, running: &Running, vote: VoteRecord, last: LogPosition) -> Response {
    let agrees = running
        .with_metrics(|metrics| VoteRecord::of(&metrics.vote) == vote && vote.elected && is_caught_up(metrics, last));
    if !agrees {
        return Response::Active;
    }
    let now = replica.node.now();
    replica.catch_up.lock().record_commit_index(last.index, last.index, now);
    replica.quiescence.last.lock().quiesced = Some(QuiescedAt { at: now, core_unused_from: now, vote, position: last });
    set(replica, true);
    leader_search::found_leader(replica);
    running.raft.runtime_config().tick(false);
    Response::Quiescent
}

/// Returns whether the log ends at `last` and all its entries are applied.
pub(crate) fn is_caught_up(metrics: &RaftMetrics<Types>, last: LogPosition) -> bool {
    !has_unapplied(metrics) && metrics.last_applied.as_ref().map(position) == Some(last)
}

/// Returns whether the local log has entries that are not yet applied.
fn has_unapplied(metrics: &RaftMetrics<Types>) -> bool {
    metrics.last_log_index != metrics.last_applied.as_ref().map(|applied| applied.index)
}

/// The quiesce request that the leader of an idle group sends, and the followers to send it to.
struct QuiescePlan {
    vote: VoteRecord,
    last: LogPosition,
    followers: Vec<(ReplicaId, NodeId)>,
}

/// Returns the quiesce request for the followers, if this replica is the leader and its group has no pending work.
fn plan(replica: &Replica, metrics: &RaftMetrics<Types>) -> Option<QuiescePlan> {
    // Do not quiesce during a leadership transfer: if it fails, the followers must be active to elect a leader.
    let is_transferring = replica.is_transferring(metrics.current_term);
    if !leadership(replica.id, metrics).leads
        || has_unapplied(metrics)
        || is_transferring
        || !replica.state.may_quiesce()
    {
        return None;
    }
    let applied = metrics.last_applied.as_ref()?;
    let all_matched = metrics.replication.as_ref()?.values().all(|matched| matched.as_ref() == Some(applied));
    let members = MembershipRecord::of(&metrics.membership_config).members();
    // Quiesce only if all followers have responded recently. Otherwise the group would have no lease while the leader
    // waits for an unreachable follower.
    let now = replica.node.now();
    let recent = Duration::from_millis(3 * replica.node.settings.heartbeat_ms);
    let mut last_responses = metrics.heartbeat.iter().flatten().filter(|(follower, _)| **follower != replica.id.0);
    let all_responded = last_responses.all(|(_, at)| at.is_some_and(|at| now < at.into_inner().0 + recent));
    if !all_matched || !all_responded || members.changing || members.position > Some(position(applied)) {
        return None;
    }
    let followers = members.voters.into_iter().chain(members.learners).filter(|(id, _)| *id != replica.id).collect();
    Some(QuiescePlan { vote: VoteRecord::of(&metrics.vote), last: position(applied), followers })
}

fn is_idle(replica: &Replica) -> bool {
    replica.proposal_permits.available_permits() == replica.node.settings.proposals_max
}

/// Quiesces the group if this replica is its leader and the group has been idle for long enough.
pub(crate) async fn quiesce_group(replica: Arc<Replica>) {
    let Some(after) = replica.node.settings.quiesce_after_ms.map(Duration::from_millis) else { return };
    let idle_time = replica.node.now().saturating_sub(replica.quiescence.last.lock().used_at);
    let Some(running) = replica.running() else { return };
    if replica.quiescence.is_quiescent() || idle_time < after || !is_idle(&replica) {
        return;
    }
    let Some(plan) = running.with_metrics(|metrics| plan(&replica, metrics)) else { return };
    // From here on the leader has no lease and rejects proposals.
    set(&replica, true);
    let requests = plan.followers.iter().map(|(to, node)| ask_to_quiesce(&replica, (plan.vote, plan.last), *to, *node));
    let agreed = join_all(requests).await;
    let same = running
        .with_metrics(|metrics| self::plan(&replica, metrics))
        .is_some_and(|now| (now.vote, now.last) == (plan.vote, plan.last));
    // Check again, because a proposal or a read may have woken the group in the meantime.
    if replica.quiescence.is_quiescent() && agreed.into_iter().all(|agreed| agreed) && same && is_idle(&replica) {
        running.raft.runtime_config().tick(false);
        if replica.quiescence.is_quiescent() {
            return;
        }
    }
    // Quiescing failed. The next heartbeats wake any followers that did quiesce.
    wake(&replica, &running);
}

pub(crate) async fn ask_to_quiesce(
    replica: &Replica,
    (vote, last): (VoteRecord, LogPosition),
    to: ReplicaId,
    node: NodeId,
) -> bool {
    let request = Request { to: to.0, vote, body: RequestBody::Quiesce { last } };
    let deadline = Duration::from_millis(2 * replica.node.settings.heartbeat_ms);
    let answer = replica.node.call(node, Service::Raft, encode(&request), deadline).await;
    answer.is_ok_and(|answer| decode(&answer) == Ok(Response::Quiescent))
}

/// Maximum number of groups that are being quiesced concurrently.
const QUIESCE_CONCURRENCY: usize = 64;

/// Quiesces the idle groups that `replicas` lead, and drops the openraft instances of long-quiescent followers to save
/// memory.
pub(crate) async fn maintain(replicas: Vec<Arc<Replica>>) {
    stream::iter(replicas.clone()).map(quiesce_group).buffer_unordered(QUIESCE_CONCURRENCY).collect::<()>().await;
    for replica in replicas.iter().filter(|replica| may_unload(replica)) {
        replica.drop_core().await;
    }
    // Restart the openraft instance of a replica that was woken while it was dropping that instance. Otherwise the
    // replica would not tick, and would not notice a leader failure.
    for replica in replicas.iter().filter(|replica| !replica.quiescence.is_quiescent() && replica.is_unloaded()) {
        // The error can be ignored here, because a Raft core that fails to start already stops the node.
        _ = replica.ensure_core().await;
    }
}

/// Returns whether the replica may drop its openraft instance to save memory. A leader may not, because it would have
/// to be elected again.
fn may_unload(replica: &Replica) -> bool {
    let settings = &replica.node.settings;
    let Some(after) = settings.unload_after_ms.map(Duration::from_millis) else { return false };
    let quiesced = replica.quiescence.last.lock().quiesced;
    let is_long = quiesced.is_some_and(|quiesced| replica.node.now() >= quiesced.core_unused_from + after);
    let is_needed = || {
        let quiesced_position = quiesced.map(|quiesced| quiesced.position);
        replica.running().is_none_or(|running| {
            running.with_metrics(|metrics| {
                metrics.state == ServerState::Leader
                    || quiesced_position.is_none_or(|quiesced| !is_caught_up(metrics, quiesced))
            })
        })
    };
    is_long && replica.quiescence.is_quiescent() && !replica.leader_search.is_needed() && !is_needed()
}

//! Quiescence of idle groups. A quiescent group has no heartbeats or elections, so it costs only memory.
//!
//! The leader quiesces the group when nothing has been proposed for a while and all members have applied all entries.
//! It gives up its lease, stops ticking and asks the followers to quiesce. It wakes again unless all agree. The leader
//! is the first to wake, when its node uses the group. A follower wakes on the next append. `Groups::node_is_dead`
//! notifies followers when their leader's node is dead.

use crate::{
    LogPosition,
    adapter::{Follower, View},
    check_quorum,
    encoding::VoteRecord,
    leader_search,
    replica::Replica,
    wire::{RequestBody, Response},
};
use futures::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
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
    /// When the replica was opened or last left quiescence.
    woken_at: Duration,
    quiesced: Option<QuiescedAt>,
}

/// A follower's state at the time it became quiescent.
#[derive(Clone, Copy)]
struct QuiescedAt {
    at: Duration,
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
            last: Mutex::new(QuiescenceState { used_at: now, woken_at: now, quiesced: None }),
        }
    }

    pub(crate) fn is_quiescent(&self) -> bool {
        self.quiescent.load(Ordering::SeqCst)
    }

    /// Returns when the replica was opened or last left quiescence, on the node's monotonic clock.
    pub(crate) fn woken_at(&self) -> Duration {
        self.last.lock().woken_at
    }

    /// Records activity on the group, which restarts the idle timer for quiescence.
    pub(crate) fn record_use(&self, now: Duration) {
        self.last.lock().used_at = now;
    }
}

fn set(replica: &Replica, quiescent: bool) {
    let (instance, mut last) = (replica.instance(), replica.quiescence.last.lock());
    if replica.quiescence.is_quiescent() == quiescent {
        return;
    }
    if !quiescent {
        last.woken_at = replica.node.now();
        replica.check_quorum.restart();
    } else if let Ok(instance) = instance {
        instance.enable_elections(false);
    }
    replica.quiescence.quiescent.store(quiescent, Ordering::SeqCst);
    replica.node.metrics.groups_quiescent.inc_by(if quiescent { 1 } else { -1 });
}

/// Sets whether the replica may campaign while it is active. openraft's election timeout runs on during quiescence, so
/// a replica that has just woken gives its leader time to make contact.
pub(crate) fn allow_elections(replica: &Replica, is_allowed: bool) {
    let (Ok(instance), last) = (replica.instance(), replica.quiescence.last.lock()) else { return };
    let has_waited = replica.node.now() >= last.woken_at + replica.node.timing().quorum_timeout();
    instance.enable_elections(is_allowed && has_waited && !replica.quiescence.is_quiescent());
}

/// Marks a newly started replica as quiescent, so that it does not tick until it knows its leader.
pub(crate) fn start_quiescent(replica: &Replica) {
    set(replica, true);
}

/// Ends the replica's quiescence and resumes its Raft ticks.
pub(crate) fn wake(replica: &Replica) {
    replica.quiescence.record_use(replica.node.now());
    set(replica, false);
    replica.node.woken.lock().insert(replica.id);
}

/// Removes a closing replica from the quiescence metrics and cancels its leader search.
pub(crate) fn forget(replica: &Replica) {
    set(replica, false);
    leader_search::found_leader(replica);
}

/// Wakes a quiescent follower that has received an append from its leader or from a new one, unless the append is a
/// delayed heartbeat.
pub(crate) fn received_append(replica: &Replica, received_append: &AppendHeader) {
    if !replica.quiescence.is_quiescent() {
        return leader_search::found_leader(replica);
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
        wake(replica);
    }
}

/// Handles the leader's quiesce request on a follower. The follower agrees only if its log ends at `last` and is fully
/// applied.
pub(crate) fn quiesce(replica: &Replica, vote: VoteRecord, last: LogPosition) -> Response {
    let now = replica.node.now();
    let agrees = || replica.read(|raft| raft.vote == vote && vote.elected && raft.is_applied_up_to(last)) == Some(true);
    if !agrees() {
        return Response::Active;
    }
    replica.quiescence.last.lock().quiesced = Some(QuiescedAt { at: now, vote, position: last });
    set(replica, true);
    // Check again, because an append or a vote may have missed the flag.
    if !agrees() {
        wake(replica);
        return Response::Active;
    }
    replica.catch_up.lock().record_commit_index(last.index, last.index, now);
    leader_search::found_leader(replica);
    Response::Quiescent
}

/// The quiesce request that the leader of an idle group sends, and the followers to send it to.
#[derive(PartialEq)]
struct QuiescePlan {
    vote: VoteRecord,
    last: LogPosition,
    followers: Vec<(ReplicaId, NodeId)>,
}

/// Returns the quiesce request for the followers, if this replica is the leader and its group has no pending work.
fn plan(replica: &Replica) -> Option<QuiescePlan> {
    let (now, recent) = (replica.node.now(), 3 * replica.node.timing().heartbeat());
    let plan = |raft: View<'_>| {
        let (vote, last, members) = (raft.vote, raft.applied()?, raft.members());
        // Quiesce only if all followers have responded recently. Otherwise the group would have no lease while the
        // leader waits for an unreachable follower.
        let is_ready = |follower: Follower| {
            follower.matched == Some(last) && follower.acknowledged_at.is_some_and(|at| now < at + recent)
        };
        // Do not quiesce during a leadership transfer: if it fails, the followers must be active to elect a leader.
        let is_idle = raft.is_applied_up_to(last) && !replica.leases.is_transferring(vote.term) && !members.changing;
        let followers = members.voters.into_iter().chain(members.learners).filter(|(id, _)| *id != replica.id);
        (is_idle && raft.leads() && raft.followers().all(is_ready)).then(|| QuiescePlan {
            vote,
            last,
            followers: followers.collect(),
        })
    };
    let has_no_proposals = replica.proposals.available_permits() == replica.node.settings.proposals_max;
    replica.read(plan).flatten().filter(|_| has_no_proposals && replica.state.may_quiesce())
}

/// Quiesces the group if this replica is its leader and the group has been idle for long enough.
async fn quiesce_group(replica: Arc<Replica>) {
    let Some(after) = replica.node.settings.quiesce_after_ms.map(Duration::from_millis) else { return };
    let idle_time = replica.node.now().saturating_sub(replica.quiescence.last.lock().used_at);
    if replica.quiescence.is_quiescent() || idle_time < after {
        return;
    }
    let Some(plan) = plan(&replica) else { return };
    // From here on the leader has no lease and rejects proposals.
    set(&replica, true);
    let requests = plan.followers.iter().map(|(to, node)| ask_to_quiesce(&replica, (plan.vote, plan.last), *to, *node));
    // A follower that misses the request must get a heartbeat before it would campaign.
    let answers = replica.node.environment.timeout(replica.node.timing().heartbeat_timeout(), join_all(requests)).await;
    let have_agreed = answers.is_some_and(|answers| answers.into_iter().all(|agreed| agreed));
    // Check again, because an entry may have been proposed just before the flag was set. If quiescing fails, the next
    // heartbeats wake any followers that did quiesce.
    if !have_agreed || self::plan(&replica) != Some(plan) {
        wake(&replica);
        check_quorum::send_heartbeats(&replica);
    }
}

pub(crate) async fn ask_to_quiesce(
    replica: &Replica,
    (vote, last): (VoteRecord, LogPosition),
    to: ReplicaId,
    node: NodeId,
) -> bool {
    let deadline = 2 * replica.node.timing().heartbeat_timeout();
    let answer = replica.node.request((to, node), vote, RequestBody::Quiesce { last }, deadline).await;
    matches!(answer, Ok(Response::Quiescent))
}

/// Maximum number of groups that are being quiesced concurrently.
const QUIESCE_CONCURRENCY: usize = 64;

/// Quiesces the idle groups that `replicas` lead.
pub(crate) async fn quiesce_idle(replicas: Vec<Arc<Replica>>) {
    stream::iter(replicas).map(quiesce_group).buffer_unordered(QUIESCE_CONCURRENCY).collect::<()>().await;
}

//! Idle groups are quiescent: they have no ticks, so no heartbeats and no elections, and cost nothing. Metrics and `stator status` call
//! them asleep.
//!
//! The leader decides, when nothing was proposed for a while and all members have applied all entries. It gives up its lease first, then
//! tells the followers, and quiesces when all of them have. The leader wakes first, when its node uses the group. A follower wakes by the
//! next append: if it ticked before that, it would find its leader's time over and campaign. `Groups::node_is_dead` tells followers when
//! the node of their leader is dead.
//!
//! A follower that has been quiescent for long drops its core: see `replica.rs`.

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
    last: Mutex<Last>,
}

struct Last {
    /// When the group was last used, on the elapsed clock.
    used_at: Duration,
    quiesced: Option<QuiescedAt>,
}

/// The state of a follower when it became quiescent.
#[derive(Clone, Copy)]
struct QuiescedAt {
    at: Duration,
    /// Since when its core was not used.
    core_unused_from: Duration,
    vote: VoteRecord,
    position: LogPosition,
}

/// The parts of an append by which a late heartbeat is recognized.
pub(crate) struct AppendHeader {
    pub(crate) vote: VoteRecord,
    pub(crate) committed: Option<LogPosition>,
    pub(crate) entries_count: u32,
}

impl Quiescence {
    pub(crate) fn new(now: Duration) -> Quiescence {
        Quiescence { quiescent: AtomicBool::new(false), last: Mutex::new(Last { used_at: now, quiesced: None }) }
    }

    pub(crate) fn is_quiescent(&self) -> bool {
        self.quiescent.load(Ordering::SeqCst)
    }

    /// A dormant replica has started its core to answer a message. It keeps the core for a while, even if it stays quiescent.
    pub(crate) fn core_started(&self, now: Duration) {
        if let Some(quiesced) = &mut self.last.lock().quiesced {
            quiesced.core_unused_from = now;
        }
    }

    /// The group was used, and must not quiesce for a while.
    pub(crate) fn used(&self, now: Duration) {
        self.last.lock().used_at = now;
    }
}

fn set(replica: &Replica, quiescent: bool) {
    if replica.quiescence.quiescent.swap(quiescent, Ordering::SeqCst) != quiescent {
        let gauge = &replica.node.metrics.groups_asleep;
        if quiescent {
            gauge.inc();
        } else {
            gauge.dec();
            check_quorum::restart(replica);
        }
    }
}

/// A replica that has just started does not tick before it knows its leader.
pub(crate) fn start_quiescent(replica: &Replica) {
    set(replica, true);
}

/// The replica ticks from now on.
pub(crate) fn wake(replica: &Replica, running: &Running) {
    replica.quiescence.used(replica.node.now());
    set(replica, false);
    // The replica may have dropped the caller's core meanwhile, and started another.
    replica.running().as_ref().unwrap_or(running).raft.runtime_config().tick(true);
}

/// Takes a replica that is being closed out of the metrics and the searches.
pub(crate) fn forget(replica: &Replica) {
    set(replica, false);
    leader_search::found_leader(replica);
}

/// A follower got an append of its leader, or of a new one. It wakes, unless the append is late.
pub(crate) fn heard(replica: &Replica, running: &Running, heard: AppendHeader) {
    if !replica.quiescence.is_quiescent() {
        return;
    }
    let quiesced = replica.quiescence.last.lock().quiesced;
    let late = Duration::from_millis(2 * replica.node.settings.heartbeat_ms);
    // A heartbeat that was sent before the group became quiescent must not wake it. If the leader is active after all, its next heartbeat
    // wakes the follower.
    let is_late = quiesced.is_some_and(|quiesced| {
        heard.entries_count == 0
            && heard.vote == quiesced.vote
            && heard.committed <= Some(quiesced.position)
            && replica.node.now() < quiesced.at + late
    });
    if !is_late {
        leader_search::found_leader(replica);
        wake(replica, running);
    }
}

/// A follower quiesces at the request of its leader, if its log ends where the leader believes, and is applied.
pub(crate) fn quiesce(replica: &Replica, running: &Running, vote: VoteRecord, last: LogPosition) -> Response {
    let agrees =
        running.look(|metrics| VoteRecord::of(&metrics.vote) == vote && vote.elected && is_caught_up(metrics, last));
    if !agrees {
        return Response::Active;
    }
    let now = replica.node.now();
    replica.catch_up.lock().hear(last.index, last.index, now);
    replica.quiescence.last.lock().quiesced = Some(QuiescedAt { at: now, core_unused_from: now, vote, position: last });
    set(replica, true);
    leader_search::found_leader(replica);
    running.raft.runtime_config().tick(false);
    Response::Quiescent
}

/// Whether the log ends here, and all of it is applied.
pub(crate) fn is_caught_up(metrics: &RaftMetrics<Types>, last: LogPosition) -> bool {
    !has_unapplied(metrics) && metrics.last_applied.as_ref().map(position) == Some(last)
}

/// Whether any entry is not yet applied here.
fn has_unapplied(metrics: &RaftMetrics<Types>) -> bool {
    metrics.last_log_index != metrics.last_applied.as_ref().map(|applied| applied.index)
}

/// What the leader of an idle group tells its followers.
struct Plan {
    vote: VoteRecord,
    last: LogPosition,
    followers: Vec<(ReplicaId, NodeId)>,
}

/// What to tell the followers, if this replica leads and its group has nothing left to do.
fn plan(replica: &Replica, metrics: &RaftMetrics<Types>) -> Option<Plan> {
    // If a transfer of leadership fails, the followers must be active to elect a leader.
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
    // Only if all followers answer. Else the group would have no lease while the leader waits in vain for one that is gone.
    let now = replica.node.now();
    let recent = Duration::from_millis(3 * replica.node.settings.heartbeat_ms);
    let mut heard = metrics.heartbeat.iter().flatten().filter(|(follower, _)| **follower != replica.id.0);
    let all_heard = heard.all(|(_, at)| at.is_some_and(|at| now < at.into_inner().0 + recent));
    if !all_matched || !all_heard || members.changing || members.position > Some(position(applied)) {
        return None;
    }
    let followers = members.voters.into_iter().chain(members.learners).filter(|(id, _)| *id != replica.id).collect();
    Some(Plan { vote: VoteRecord::of(&metrics.vote), last: position(applied), followers })
}

fn is_idle(replica: &Replica) -> bool {
    replica.room.available_permits() == replica.node.settings.proposals_max
}

/// Makes the group of a leader quiescent if it was idle for long enough.
pub(crate) async fn quiesce_group(replica: Arc<Replica>) {
    let Some(after) = replica.node.settings.quiesce_after_ms.map(Duration::from_millis) else { return };
    let quiet = replica.node.now().saturating_sub(replica.quiescence.last.lock().used_at);
    let Some(running) = replica.running() else { return };
    if replica.quiescence.is_quiescent() || quiet < after || !is_idle(&replica) {
        return;
    }
    let Some(plan) = running.look(|metrics| plan(&replica, metrics)) else { return };
    // From here on the leader has no lease, and takes no proposal.
    set(&replica, true);
    let asked = plan.followers.iter().map(|(to, node)| ask_to_quiesce(&replica, (plan.vote, plan.last), *to, *node));
    let agreed = join_all(asked).await;
    let same = running
        .look(|metrics| self::plan(&replica, metrics))
        .is_some_and(|now| (now.vote, now.last) == (plan.vote, plan.last));
    // A proposal or a read may have woken the group meanwhile.
    if replica.quiescence.is_quiescent() && agreed.into_iter().all(|agreed| agreed) && same && is_idle(&replica) {
        running.raft.runtime_config().tick(false);
        if replica.quiescence.is_quiescent() {
            return;
        }
    }
    // The next heartbeats wake the followers that did quiesce.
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

/// How many groups are made quiescent at once.
const TOGETHER: usize = 64;

/// Makes idle groups quiescent that these replicas lead, and drops cores that are not needed.
pub(crate) async fn tend(replicas: Vec<Arc<Replica>>) {
    stream::iter(replicas.clone()).map(quiesce_group).buffer_unordered(TOGETHER).collect::<()>().await;
    for replica in replicas.iter().filter(|replica| may_be_dormant(replica)) {
        replica.drop_core().await;
    }
    // A replica that was woken while it dropped its core must tick, or it would not notice its leader's death.
    for replica in replicas.iter().filter(|replica| !replica.quiescence.is_quiescent() && replica.is_dormant()) {
        // A core that cannot be started stops the node.
        _ = replica.ensure_core().await;
    }
}

/// Whether the replica can drop its core. A leader cannot: a new core would have to be elected again.
fn may_be_dormant(replica: &Replica) -> bool {
    let settings = &replica.node.settings;
    let Some(after) = settings.dormant_after_ms.map(Duration::from_millis) else { return false };
    let quiesced = replica.quiescence.last.lock().quiesced;
    let is_long = quiesced.is_some_and(|quiesced| replica.node.now() >= quiesced.core_unused_from + after);
    let is_needed = || {
        let slept_at = quiesced.map(|quiesced| quiesced.position);
        replica.running().is_none_or(|running| {
            running.look(|metrics| {
                metrics.state == ServerState::Leader || slept_at.is_none_or(|quiesced| !is_caught_up(metrics, quiesced))
            })
        })
    };
    is_long && replica.quiescence.is_quiescent() && !replica.leader_search.is_needed() && !is_needed()
}

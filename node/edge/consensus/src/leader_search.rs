//! A replica that does not know its leader searches for it. Only a few replicas of a node do so at a time, so that a restart with
//! thousands of groups is no storm of elections.
//!
//! A replica forgets its leader when it starts, when the node of a quiescent group's leader dies, and when it votes while it is
//! quiescent. From then on it neither ticks nor campaigns until its search begins. The search asks the other members for the leader. A
//! quiescent leader answers without waking if the replica has all of its log; else it wakes and sends the missing entries. If a majority
//! answers and nobody leads, the replica campaigns. A replica that a client needs does not wait in the queue ([`seek`]).
//!
//! The leader of a quiescent group may vanish unnoticed: its node has lost its log and gives the replica up, or has left the cluster. So
//! when a client needs a quiescent follower, the follower asks its leader whether it is still there.

use crate::{
    LogPosition,
    encoding::{VoteRecord, encode},
    node::Node,
    quiescence,
    raft_types::{MembershipRecord, log_id},
    replica::{Replica, Running, leader_of, leadership},
    wire::{Request, RequestBody, Response},
};
use futures::future::join_all;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use stator_environment::{NetworkError, Service};
use stator_format::decode;
use stator_item::{NodeId, ReplicaId};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Between two rounds, each of which starts some searches.
const ROUND: Duration = Duration::from_millis(100);
/// Searches that a round starts while few groups are active. Each costs some messages, or an election. While many are, it starts one.
const SEARCHES_A_ROUND: usize = 5;
/// Searches that run at once. On a busy machine elections take long, and more of them would take longer still.
const SEARCHES_MAX: usize = 16;
/// Campaigns in one search. The first ones may fail, as the other members may still keep to their no-vote time.
const CAMPAIGNS_MAX: usize = 4;
/// A replica whose search failed goes back by this many ranks.
const RANKS_BACK: u32 = 8;
/// The last rank.
const RANK_MAX: u32 = 1 << 16;
/// A group that was woken only to bring one replica up to date may quiesce again after this time.
const BRIEF_USE: Duration = Duration::from_secs(2);

/// What a replica remembers about the search for its leader.
#[derive(Default)]
pub(crate) struct LeaderSearch {
    needed: AtomicBool,
    /// Whether a task of this replica searches now.
    seeking: AtomicBool,
    /// When its quiescent leader was last asked whether it is there, in milliseconds on the elapsed clock.
    checked_ms: AtomicU64,
}

impl LeaderSearch {
    /// Whether the replica does not know its leader.
    pub(crate) fn is_needed(&self) -> bool {
        self.needed.load(Ordering::SeqCst)
    }

    /// `true` at most once in `every_ms` milliseconds.
    fn may_check(&self, now: Duration, every_ms: u64) -> bool {
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let is_due = |last| (now_ms >= last + every_ms).then_some(now_ms);
        self.checked_ms.fetch_update(Ordering::SeqCst, Ordering::SeqCst, is_due).is_ok()
    }
}

/// Replicas of a node that wait for their search to begin, the lowest rank first.
#[derive(Default)]
pub(crate) struct SearchQueue {
    waiting: Mutex<BTreeSet<(u32, ReplicaId)>>,
    /// How many replicas search now.
    running: AtomicUsize,
}

impl SearchQueue {
    fn push(&self, rank: u32, replica: ReplicaId) {
        self.waiting.lock().insert((rank.min(RANK_MAX), replica));
    }

    fn pop(&self) -> Option<(u32, ReplicaId)> {
        self.waiting.lock().pop_first()
    }
}

/// The replica cannot trust what it knows of its group any more, and queues for a search. It must not tick.
pub(crate) fn forget_leader(replica: &Replica) {
    if !replica.leader_search.needed.swap(true, Ordering::SeqCst) {
        replica.node.searches.push(rank(replica), replica.id);
    }
}

/// The replica heard a leader, or leads.
pub(crate) fn found_leader(replica: &Replica) {
    replica.leader_search.needed.store(false, Ordering::SeqCst);
}

/// The replica that led comes first, and is likely to lead again, so that leaders stay spread over the nodes. If it is gone, another one
/// comes first, a different one in each partition. By the time of the last, most groups have a leader.
fn rank(replica: &Replica) -> u32 {
    let rank = replica.look(|metrics| {
        let leader = metrics.vote.leader_id.voted_for;
        let voters = MembershipRecord::of(&metrics.membership_config).members().voters;
        let others: Vec<u64> = voters.keys().map(|voter| voter.0).filter(|voter| *voter != leader).collect();
        let place = others.iter().position(|voter| *voter == replica.id.0)?;
        Some((place + replica.partition.0 as usize % others.len()) % others.len() + 1)
    });
    match rank {
        Some(Some(rank)) => rank as u32,
        // The leader itself, a learner, or one that has no members yet.
        _ => 0,
    }
}

/// Starts queued searches, until the node is gone.
pub(crate) async fn run_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let metrics = &alive.metrics;
        let active = metrics.groups.get() - metrics.groups_asleep.get();
        let is_calm = active < alive.settings.active_for_searches_max as i64;
        let mut left = if is_calm { SEARCHES_A_ROUND } else { 1 };
        while left > 0
            && alive.searches.running.load(Ordering::SeqCst) < SEARCHES_MAX
            && let Some((rank, id)) = alive.searches.pop()
        {
            if let Some(replica) = alive.replica(id)
                && replica.leader_search.is_needed()
            {
                start(&replica, rank);
                left -= 1;
            }
        }
        let environment = alive.environment.clone();
        drop(alive);
        environment.sleep(ROUND).await;
    }
}

/// A client needs the replica, which does not lead. It searches at once if it does not know its leader. If it is quiescent, it checks that
/// its leader is still there.
pub(crate) fn seek(replica: &Arc<Replica>) {
    let (search, node) = (&replica.leader_search, &replica.node);
    if search.is_needed()
        || replica.quiescence.is_quiescent() && search.may_check(node.now(), node.settings.heartbeat_ms)
    {
        start(replica, 0);
    }
}

fn start(replica: &Arc<Replica>, rank: u32) {
    if replica.leader_search.seeking.swap(true, Ordering::SeqCst) {
        return;
    }
    let seeker = replica.clone();
    replica.node.searches.running.fetch_add(1, Ordering::SeqCst);
    replica.node.spawn("raft leader search", async move {
        if !seeker.leader_search.is_needed() {
            check_leader(&seeker).await;
        }
        if seeker.leader_search.is_needed() {
            find_leader(&seeker).await;
        }
        seeker.leader_search.seeking.store(false, Ordering::SeqCst);
        seeker.node.searches.running.fetch_sub(1, Ordering::SeqCst);
        if seeker.leader_search.is_needed() {
            seeker.node.searches.push(rank + RANKS_BACK, seeker.id);
        }
    });
}

/// Asks the leader of a quiescent group whether it still leads. Unless it says so, the replica forgets it.
async fn check_leader(replica: &Replica) {
    let Ok(Some(last)) = replica.log().last() else { return };
    let Some((vote, Some((leader, node)))) =
        replica.look(|metrics| (VoteRecord::of(&metrics.vote), leader_of(metrics)))
    else {
        return;
    };
    if leader == replica.id {
        return;
    }
    let answer = ask(replica, vote, last, leader, node).await;
    if !matches!(answer, Ok(Response::Quiescent | Response::Active)) {
        tracing::debug!(replica = replica.id.0, leader = leader.0, ?answer, "the leader of a quiescent group is gone");
        forget_leader(replica);
    }
}

/// What the other members say about the group.
enum GroupState {
    /// The leader is quiescent, and this replica has all of its log.
    Quiescent,
    /// The leader is active, so its next heartbeat will come soon.
    Active,
    /// A majority answered, and no member leads.
    Leaderless,
    /// Fewer than a majority answered, and no leader.
    Unknown,
}

/// One search. It may fail: see [`LeaderSearch::is_needed`] afterwards.
async fn find_leader(replica: &Arc<Replica>) {
    let Ok(Some(last)) = replica.log().last() else { return };
    let Some((vote, leads)) =
        replica.look(|metrics| (VoteRecord::of(&metrics.vote), leadership(replica.id, metrics).leads))
    else {
        return;
    };
    if leads {
        // The replica forgot its leader when it was asked for its vote. It refused that vote, and still leads.
        return found_leader(replica);
    }
    match inquire(replica, vote, last).await {
        GroupState::Quiescent => quiesce_with_leader(replica, vote, last).await,
        GroupState::Active => _ = wait(replica, replica.node.settings.no_vote()).await,
        GroupState::Leaderless => campaign(replica).await,
        GroupState::Unknown => {}
    }
}

async fn inquire(replica: &Replica, vote: VoteRecord, last: LogPosition) -> GroupState {
    let members = replica.look(|metrics| MembershipRecord::of(&metrics.membership_config).members());
    let voters = members.unwrap_or_default().voters;
    let others = voters.iter().filter(|(voter, _)| **voter != replica.id);
    let answers: Vec<Response> = join_all(others.map(|(voter, node)| ask(replica, vote, last, *voter, *node)))
        .await
        .into_iter()
        .filter_map(Result::ok)
        .collect();
    let is_majority = answers.len() + usize::from(voters.contains_key(&replica.id)) > voters.len() / 2;
    if answers.contains(&Response::Active) {
        GroupState::Active
    } else if answers.contains(&Response::Quiescent) {
        GroupState::Quiescent
    } else if is_majority {
        GroupState::Leaderless
    } else {
        GroupState::Unknown
    }
}

pub(crate) async fn ask(
    replica: &Replica,
    vote: VoteRecord,
    last: LogPosition,
    to: ReplicaId,
    node: NodeId,
) -> Result<Response, NetworkError> {
    let request = Request { to: to.0, vote, body: RequestBody::Inquire { last } };
    let deadline = replica.node.settings.message_deadline();
    let answer = replica.node.call(node, Service::Raft, encode(&request), deadline).await?;
    decode(&answer).map_err(|error| NetworkError::Refused(node, error.to_string()))
}

/// Answers another member that searches for its leader.
///
/// `Quiescent` may be out of date, which does no harm: a leader elected meanwhile keeps its group active until this replica and the asker
/// have its entries, and with them its vote.
pub(crate) fn answer(replica: &Replica, running: &Running, vote: VoteRecord, last: LogPosition) -> Response {
    let (leads, caught_up) = running.look(|metrics| {
        let there = VoteRecord::of(&metrics.vote) == vote && quiescence::is_caught_up(metrics, last);
        // While a leader transfers its leadership it sends no heartbeats. If the transfer fails, the asker must be free to campaign.
        (leadership(replica.id, metrics).leads && !replica.is_transferring(metrics.current_term), there)
    });
    if !leads {
        return Response::NotLeading;
    }
    if replica.quiescence.is_quiescent() {
        if caught_up {
            return Response::Quiescent;
        }
        wake_briefly(replica, running);
    }
    Response::Active
}

/// Wakes a group that no client uses: it quiesces again soon.
fn wake_briefly(replica: &Replica, running: &Running) {
    quiescence::wake(replica, running);
    if let Some(after) = replica.node.settings.quiesce_after_ms.map(Duration::from_millis) {
        let rest = after.saturating_sub(BRIEF_USE);
        replica.quiescence.used(replica.node.now().saturating_sub(rest));
    }
}

/// The leader is quiescent, and its log ends where this replica's does. So every entry here is committed: applies them, as the leader's
/// heartbeat would have done, and quiesces.
async fn quiesce_with_leader(replica: &Arc<Replica>, vote: VoteRecord, last: LogPosition) {
    let Some(running) = replica.running() else {
        // A dormant replica applied everything before it dropped its core.
        return found_leader(replica);
    };
    let heartbeat = AppendEntriesRequest {
        vote: vote.vote(),
        prev_log_id: Some(log_id(last)),
        entries: Vec::new(),
        leader_commit: Some(log_id(last)),
    };
    if !matches!(running.raft.append_entries(heartbeat).await, Ok(AppendEntriesResponse::Success)) {
        return;
    }
    let applied = running.raft.wait(Some(replica.node.settings.message_deadline()));
    // If this times out, the next search will find the entries applied.
    if applied.metrics(|metrics| quiescence::is_caught_up(metrics, last), "the end of the log").await.is_ok()
        && quiescence::quiesce(replica, &running, vote, last) == Response::Active
    {
        tracing::debug!(replica = replica.id.0, "the group woke meanwhile");
    }
}

/// Campaigns until there is a leader, but at most [`CAMPAIGNS_MAX`] times.
async fn campaign(replica: &Arc<Replica>) {
    let Ok(running) = replica.ensure_core().await else { return };
    let no_vote = replica.no_vote_left();
    if !no_vote.is_zero() && wait(replica, no_vote).await {
        return;
    }
    let settings = &replica.node.settings;
    for _ in 0..CAMPAIGNS_MAX {
        if let Err(error) = running.raft.trigger().elect(true).await {
            tracing::warn!(replica = replica.id.0, %error, "cannot campaign");
            return;
        }
        // The other members may keep to their no-vote time a moment longer.
        let timeout = settings.election_ms_min / 2;
        let timeout = timeout + replica.node.environment.random.next_u64() % timeout.max(1);
        if wait(replica, Duration::from_millis(timeout)).await {
            return;
        }
    }
}

/// Waits until the replica hears a leader, or leads. `false`: neither happened within that time.
async fn wait(replica: &Replica, within: Duration) -> bool {
    let mut leadership = replica.leadership.subscribe();
    let heard = async { while replica.leader_search.is_needed() && leadership.changed().await.is_ok() {} };
    _ = replica.node.environment.timeout(within, heard).await;
    !replica.leader_search.is_needed()
}

/// The replica was elected, perhaps by its search.
pub(crate) fn elected(replica: &Replica, running: &Running) {
    if replica.leader_search.is_needed() {
        found_leader(replica);
        wake_briefly(replica, running);
    }
}

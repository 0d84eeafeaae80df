//! Leader search for replicas that do not know their leader. Only a few replicas of a node search at a time, so that a
//! restart with thousands of groups does not cause an election storm.
//!
//! A replica forgets its leader when it starts, when the node of its quiescent leader dies, and when its vote changes
//! while it is quiescent. It then neither ticks nor campaigns until its search starts. The search asks the other
//! voters who the leader is. A quiescent leader responds without waking if the replica's log is complete. Otherwise the
//! leader wakes and sends the missing entries. If a majority responds and there is no leader, the replica campaigns. A
//! replica that a client needs skips the queue ([`search_now`]).
//!
//! The leader of a quiescent group can disappear unnoticed, for example when its node loses its log and drops the
//! replica, or leaves the cluster. So when a client needs a quiescent follower, the follower checks that its leader
//! still exists.

use crate::{
    LogPosition,
    encoding::VoteRecord,
    failover::ask_unless_silent,
    node::Node,
    quiescence, receive,
    replica::Replica,
    wire::{RequestBody, Response},
};
use futures::future::join_all;
use parking_lot::Mutex;
use stator_environment::NetworkError;
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Interval at which the node starts the next few queued searches, in which a replica asks the other voters who the
/// leader is.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Number of queued leader searches that start per interval while few Raft groups are active. With many active groups
/// only one starts, because each search costs several messages or an election.
const SEARCHES_PER_ROUND: usize = 5;
/// Maximum number of concurrent leader searches. Elections are slow on a busy machine, and more of them at once would
/// be slower still.
const SEARCHES_MAX: usize = 16;
/// Maximum number of election attempts per leader search. The first attempts may fail, because other members may still
/// be in the period in which they refuse to vote.
const CAMPAIGNS_MAX: usize = 4;
/// How far a replica moves back in the queue of leader searches after a failed search. This amount is added to its
/// rank.
const RETRY_RANK_PENALTY: u32 = 8;
/// Largest rank (sort key) in the queue of leader searches. Replicas with this rank search last.
const RANK_MAX: u32 = 1 << 16;
/// Idle time after which a group may quiesce again, if it was woken only to bring one replica up to date.
const BRIEF_WAKE_DURATION: Duration = Duration::from_secs(2);

/// The state of one replica's search for its leader.
#[derive(Default)]
pub(crate) struct LeaderSearch {
    needed: AtomicBool,
    /// Whether a search task is currently running for this replica.
    is_searching: AtomicBool,
    /// When the replica last checked that its quiescent leader still exists, in milliseconds on the node's monotonic
    /// clock.
    checked_ms: AtomicU64,
}

impl LeaderSearch {
    /// Returns whether the replica does not know its leader and therefore needs a search.
    pub(crate) fn is_needed(&self) -> bool {
        self.needed.load(Ordering::SeqCst)
    }

    /// Rate-limits checks that the leader still exists: returns `true` at most once per `interval_ms` milliseconds.
    fn may_check(&self, now: Duration, interval_ms: u64) -> bool {
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let is_due = |last| (now_ms >= last + interval_ms).then_some(now_ms);
        self.checked_ms.fetch_update(Ordering::SeqCst, Ordering::SeqCst, is_due).is_ok()
    }
}

/// This node's replicas that are waiting to search for their Raft group's leader. The replica with the lowest `rank`
/// searches first.
#[derive(Default)]
pub(crate) struct SearchQueue {
    waiting: Mutex<BTreeSet<(u32, ReplicaId)>>,
    /// Number of searches currently running.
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

/// Marks the replica's leader as unknown and queues a search for it. The replica's Raft ticks must be disabled.
pub(crate) fn forget_leader(replica: &Replica) {
    if !replica.leader_search.needed.swap(true, Ordering::SeqCst) {
        replica.node.searches.push(rank(replica), replica.id);
    }
}

/// Ends the leader search, because the replica has received a message from a leader or has become leader itself.
pub(crate) fn found_leader(replica: &Replica) {
    replica.leader_search.needed.store(false, Ordering::SeqCst);
}

/// Returns the replica's turn in searches and campaigns. The previous leader is first and is likely to be re-elected,
/// which keeps leaders spread across nodes. The order of the other voters varies by partition, in case the previous
/// leader is gone. Most groups have a leader before their last-ranked replica searches.
pub(crate) fn rank(replica: &Replica) -> u32 {
    let rank = replica.read(|raft| {
        let (leader, voters) = (raft.vote.candidate, raft.members().voters);
        let others: Vec<u64> = voters.keys().map(|voter| voter.0).filter(|voter| *voter != leader).collect();
        let index = others.iter().position(|voter| *voter == replica.id.0)?;
        Some((index + replica.partition.0 as usize % others.len()) % others.len() + 1)
    });
    match rank {
        Some(Some(rank)) => rank as u32,
        // This replica is the previous leader or a learner, or it does not know the group's members yet.
        _ => 0,
    }
}

/// Starts queued leader searches periodically, until the node is dropped.
pub(crate) async fn run_all(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let metrics = &alive.metrics;
        let active = metrics.groups.get() - metrics.groups_quiescent.get();
        let has_few_active = active < alive.settings.active_for_searches_max as i64;
        let mut left = if has_few_active { SEARCHES_PER_ROUND } else { 1 };
        while left > 0
            && !stator_mutants::is(Mutant::SkipLeaderSearch)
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
        environment.sleep(ROUND_INTERVAL).await;
    }
}

/// Called when a client needs a replica that is not the leader. If the replica does not know its leader, it searches
/// for one immediately. A quiescent replica checks that its leader still exists.
pub(crate) fn search_now(replica: &Arc<Replica>) {
    let (search, node) = (&replica.leader_search, &replica.node);
    if search.is_needed()
        || replica.quiescence.is_quiescent() && search.may_check(node.now(), node.settings.heartbeat_ms)
    {
        start(replica, 0);
    }
}

fn start(replica: &Arc<Replica>, rank: u32) {
    if replica.leader_search.is_searching.swap(true, Ordering::SeqCst) {
        return;
    }
    let searcher = replica.clone();
    replica.node.searches.running.fetch_add(1, Ordering::SeqCst);
    replica.node.spawn("raft leader search", async move {
        let silent = if searcher.leader_search.is_needed() { None } else { check_leader(&searcher).await };
        if searcher.leader_search.is_needed() {
            find_leader(&searcher, silent).await;
        }
        searcher.leader_search.is_searching.store(false, Ordering::SeqCst);
        searcher.node.searches.running.fetch_sub(1, Ordering::SeqCst);
        if searcher.leader_search.is_needed() {
            searcher.node.searches.push(rank + RETRY_RANK_PENALTY, searcher.id);
        }
    });
}

/// Asks the leader of a quiescent group whether it is still the leader. The replica forgets the leader unless it
/// confirms. Returns the leader's node if that is silent.
async fn check_leader(replica: &Replica) -> Option<NodeId> {
    let state = replica.read(|raft| Some((raft.vote, raft.leader()?)));
    let ((vote, (leader, node)), last) = state.flatten().zip(replica.last())?;
    if leader == replica.id {
        return None;
    }
    let answer = ask_unless_silent(replica, (vote, last), (leader, node)).await;
    if !matches!(answer, Some(Ok(Response::Quiescent | Response::Active))) {
        tracing::debug!(
            replica = replica.id.0,
            leader = leader.0,
            ?answer,
            "the leader of a quiescent group did not confirm its leadership"
        );
        forget_leader(replica);
    }
    answer.is_none().then_some(node)
}

/// The state of the group according to the responses of the other voters.
enum GroupState {
    /// The leader is quiescent, and this replica's log matches the leader's.
    Quiescent,
    /// The leader is active, so its next heartbeat will arrive soon.
    Active,
    /// A majority responded, and none of them is the leader.
    Leaderless,
    /// Fewer than a majority responded, and none of them is the leader.
    Unknown,
}

/// Runs one leader search, without asking the node `silent` again. Check [`LeaderSearch::is_needed`] afterwards,
/// because the search may fail.
async fn find_leader(replica: &Replica, silent: Option<NodeId>) {
    let Some(((vote, leads), last)) = replica.read(|raft| (raft.vote, raft.leads())).zip(replica.last()) else {
        return;
    };
    if leads {
        return found_leader(replica);
    }
    match inquire(replica, vote, last, silent).await {
        GroupState::Quiescent => quiesce_with_leader(replica, vote, last).await,
        GroupState::Active => _ = wait(replica, replica.node.timing().message_timeout()).await,
        GroupState::Leaderless => campaign(replica).await,
        GroupState::Unknown => {}
    }
}

async fn inquire(replica: &Replica, vote: VoteRecord, last: LogPosition, silent: Option<NodeId>) -> GroupState {
    let voters = replica.read(|raft| raft.members()).unwrap_or_default().voters;
    let others = voters.iter().filter(|(voter, node)| **voter != replica.id && Some(**node) != silent);
    let answers = others.map(|(voter, node)| ask_unless_silent(replica, (vote, last), (*voter, *node)));
    let answers: Vec<Response> = join_all(answers).await.into_iter().flatten().filter_map(Result::ok).collect();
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
    replica.node.request((to, node), vote, RequestBody::Inquire { last }, replica.node.timing().message_timeout()).await
}

/// Responds to another member that asks who the leader is. Returns `None` if this replica has stopped.
///
/// A stale `Quiescent` response is harmless. A leader elected in the meantime keeps the group active until both this
/// replica and the requester have received its entries, and so have learned of the new leader.
pub(crate) fn answer(replica: &Replica, vote: VoteRecord, last: LogPosition) -> Option<Response> {
    let (leads, caught_up) = replica.read(|raft| {
        // Respond "not the leader" during a leadership transfer, in which no heartbeats are sent, so that the requester
        // can campaign if the transfer fails.
        (
            raft.leads() && !replica.leases.is_transferring(raft.vote.term),
            raft.vote == vote && raft.is_applied_up_to(last),
        )
    })?;
    if !leads {
        return Some(Response::NotLeading);
    }
    if replica.quiescence.is_quiescent() {
        if caught_up {
            return Some(Response::Quiescent);
        }
        wake_briefly(replica);
    }
    Some(Response::Active)
}

/// Wakes a group that no client is using, so that it quiesces again soon instead of after the full idle time.
fn wake_briefly(replica: &Replica) {
    quiescence::wake(replica);
    if let Some(after) = replica.node.settings.quiesce_after_ms.map(Duration::from_millis) {
        let backdate = after.saturating_sub(BRIEF_WAKE_DURATION);
        replica.quiescence.record_use(replica.node.now().saturating_sub(backdate));
    }
}

/// Applies the whole log and quiesces, after this replica has found a quiescent leader with an identical log. All local
/// entries are then committed, so this function simulates the heartbeat that would have reported the commit index.
async fn quiesce_with_leader(replica: &Replica, vote: VoteRecord, last: LogPosition) {
    let apply = async {
        let instance = replica.instance().ok()?;
        receive::append(&instance, vote, (Some(last), Vec::new()), Some(last)).await.ok()?;
        instance.wait_until_applied(last).await
    };
    // Give up after a timeout, because the next leader search will find the entries applied.
    replica.node.environment.timeout(replica.node.timing().message_timeout(), apply).await;
    if quiescence::quiesce(replica, vote, last) == Response::Active {
        tracing::debug!(replica = replica.id.0, "the group woke up before this replica could quiesce");
    }
}

/// Starts elections until the group has a leader, at most [`CAMPAIGNS_MAX`] times.
async fn campaign(replica: &Replica) {
    let no_vote = replica.leases.no_vote_left();
    if !no_vote.is_zero() && wait(replica, no_vote).await {
        return;
    }
    for _ in 0..CAMPAIGNS_MAX {
        if !replica.leases.may_vote() || replica.instance().map(|instance| instance.campaign()).is_err() {
            return;
        }
        // Wait before the next attempt, because other members may still be in the period in which they refuse to vote.
        let timeout = replica.node.timing().quorum_timeout().as_millis() as u64 / 2;
        let timeout = timeout + replica.node.environment.random.next_u64() % timeout.max(1);
        if wait(replica, Duration::from_millis(timeout)).await {
            return;
        }
    }
}

/// Waits until the replica learns of a leader or becomes leader. Returns `false` if neither happens within `within`.
async fn wait(replica: &Replica, within: Duration) -> bool {
    let mut leadership = replica.leadership.subscribe();
    let found = async { while replica.leader_search.is_needed() && leadership.changed().await.is_ok() {} };
    _ = replica.node.environment.timeout(within, found).await;
    !replica.leader_search.is_needed()
}

/// Queues a search on a quiescent replica, because its leader has been deposed and the candidate may still lose.
pub(crate) fn on_vote_changed(replica: &Replica) {
    if replica.quiescence.is_quiescent() {
        forget_leader(replica);
    }
}

/// Ends the leader search and the quiescence of a replica that has been elected leader.
pub(crate) fn on_elected(replica: &Replica) {
    found_leader(replica);
    if replica.quiescence.is_quiescent() {
        wake_briefly(replica);
    }
}

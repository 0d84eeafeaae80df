//! Decides when an active follower campaigns.
//!
//! If the leader's whole node is silent, one follower campaigns as soon as the no-vote period ends, and the others a
//! little later. If that node still sends other Raft messages, it is probably only overloaded, and elections would add
//! to its load. Its followers then wait for the election timeout, and leave the rest to openraft's timer, unless the
//! leader says that it no longer leads, as after a quick restart.
//!
//! This module affects only speed. A campaign starts with a pre-vote, and `leases.rs` guards every vote.

use crate::{
    LogPosition, Member,
    encoding::VoteRecord,
    leader_search::{ask, rank},
    node::Node,
    quiescence,
    replica::Replica,
    wire::{RequestBody, Response},
};
use parking_lot::Mutex;
use stator_environment::NetworkError;
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Time without an append after which a follower campaigns although its leader's node is not silent.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait beyond the no-vote period, which the other voters started at nearly the same time.
const MARGIN: Duration = Duration::from_millis(5);
/// The time between the campaigns of two near followers. It exceeds a round trip, so that they do not split the votes.
const STAGGER: Duration = Duration::from_millis(30);
/// Number of campaigns for one silence. The wait between them doubles.
const CAMPAIGNS_MAX: u32 = 5;
/// Maximum number of concurrent inquiries from this node to overdue leaders, which may be overloaded.
const INQUIRIES_MAX: usize = 64;
/// For this long after one group has found a node silent, the other groups do not wait a whole period for it again.
const SILENCE_REMEMBERED: Duration = Duration::from_secs(10);

/// When this node last received a Raft message or response from each other node.
#[derive(Default)]
pub(crate) struct Contacts(Mutex<ContactTimes>);

/// All times are on the node's monotonic clock.
#[derive(Default)]
struct ContactTimes {
    received_at: BTreeMap<NodeId, Duration>,
    /// When a node was last found silent for the no-vote period, unless it has sent anything since.
    found_silent_at: BTreeMap<NodeId, Duration>,
    /// The number of inquiries to overdue leaders that await a response.
    inquiries: usize,
    ticked_at: Duration,
    /// The first tick after this node started or was paused. It could receive nothing before.
    resumed_at: Duration,
}

impl ContactTimes {
    fn has_missed_a_tick(&self, node: &Node) -> bool {
        node.now() > self.ticked_at + 2 * node.timing().heartbeat()
    }
}

impl Contacts {
    pub(crate) fn record(&self, from: NodeId, now: Duration) {
        let mut times = self.0.lock();
        times.received_at.insert(from, now);
        times.found_silent_at.remove(&from);
    }

    /// Runs an inquiry, unless too many are running.
    async fn limit<T>(&self, inquiry: impl Future<Output = T>) -> Option<T> {
        Some(self.0.lock()).filter(|times| times.inquiries < INQUIRIES_MAX)?.inquiries += 1;
        let response = inquiry.await;
        self.0.lock().inquiries -= 1;
        Some(response)
    }

    pub(crate) fn record_silence(&self, peer: NodeId, now: Duration) {
        self.0.lock().found_silent_at.insert(peer, now);
    }

    fn is_known_silent(&self, peer: NodeId, now: Duration) -> bool {
        self.0.lock().found_silent_at.get(&peer).is_some_and(|at| now < *at + SILENCE_REMEMBERED)
    }
}

/// Returns the time since which `node` has been running and has received nothing from `peer`.
fn node_silent_since(node: &Node, peer: NodeId) -> Duration {
    let times = node.contacts.0.lock();
    let resumed_at = if times.has_missed_a_tick(node) { node.now() } else { times.resumed_at };
    times.received_at.get(&peer).map_or(resumed_at, |at| resumed_at.max(*at))
}

pub(crate) fn record_tick(node: &Node) {
    let mut times = node.contacts.0.lock();
    if times.has_missed_a_tick(node) {
        times.resumed_at = node.now();
    }
    times.ticked_at = node.now();
}

/// The silences for which a replica has last scheduled campaigns.
#[derive(Default)]
pub(crate) struct Failover {
    /// The start of the silence of the leader's node.
    node_silent_since: Mutex<Option<Duration>>,
    /// When the leader's next append became overdue, whether or not its node was silent.
    overdue_at: Mutex<Option<Duration>>,
}

/// Enables the elections of an active replica when they are due, unless `may_campaign` is false.
pub(crate) fn tick(replica: &Arc<Replica>, may_campaign: bool) {
    quiescence::allow_elections(replica, may_campaign && has_timed_out(replica));
    let (node, Some((_, since)), true) = (&replica.node, silent_leader(replica), may_campaign) else { return };
    let (next_tick_at, failover) = (node.now() + node.timing().heartbeat(), &replica.failover);
    if next_tick_at >= since + node.timing().no_vote()
        && failover.node_silent_since.lock().replace(since) != Some(since)
    {
        node.spawn("raft failover", campaign_during_silence(replica.clone(), since));
    }
    let overdue_at = append_overdue_at(replica);
    if next_tick_at >= overdue_at && failover.overdue_at.lock().replace(overdue_at) != Some(overdue_at) {
        node.spawn("raft failover", campaign_if_leader_denies(replica.clone(), overdue_at));
    }
}

/// Returns when an active follower will have waited for an append for the no-vote period.
fn append_overdue_at(replica: &Replica) -> Duration {
    replica.leases.append_votes_from().max(replica.quiescence.woken_at() + replica.node.timing().no_vote())
}

/// Returns whether the replica has had no append for the election timeout. The followers wait one tick more for each
/// rank. A leader's timer runs only during a transfer, and needs no delay.
fn has_timed_out(replica: &Replica) -> bool {
    let (settings, now) = (&replica.node.settings, replica.node.now());
    let timeout_at = replica.leases.append_votes_from() + ELECTION_TIMEOUT.saturating_sub(settings.no_vote());
    replica.read(|raft| raft.leader().is_none() || raft.leads()) == Some(true)
        || now >= timeout_at && now >= timeout_at + replica.node.timing().heartbeat() * rank(replica).saturating_sub(1)
}

/// Returns an active follower's leader, and the time since which that leader's node has been silent.
fn silent_leader(replica: &Replica) -> Option<(Member, Duration)> {
    let (leader, peer) =
        replica.read(|raft| raft.leader().filter(|_| !raft.leads() && raft.is_voter(replica.id.0)))??;
    let since = node_silent_since(&replica.node, peer).max(replica.quiescence.woken_at());
    (!replica.quiescence.is_quiescent()).then_some(((leader, peer), since))
}

fn stagger(node: &Node) -> Duration {
    STAGGER + node.timing().distance
}

fn delay_for_rank(replica: &Replica) -> Duration {
    MARGIN + stagger(&replica.node) * rank(replica).saturating_sub(1)
}

/// Campaigns after the no-vote period, for as long as the silence lasts and no election has begun. A pre-vote fails if
/// another voter has a longer log, or has heard from the leader later.
async fn campaign_during_silence(replica: Arc<Replica>, since: Duration) {
    let node = &replica.node;
    let due_at = (since + node.timing().no_vote()).max(replica.leases.append_votes_from()) + delay_for_rank(&replica);
    let mut wait = due_at.saturating_sub(node.now());
    for count in 1..=CAMPAIGNS_MAX {
        node.environment.sleep(wait).await;
        let silent = silent_leader(&replica).filter(|(_, now_since)| *now_since == since);
        let (Some(((_, peer), _)), Ok(instance)) = (silent, replica.instance()) else { return };
        node.contacts.record_silence(peer, node.now());
        tracing::debug!(replica = replica.id.0, count, "the leader's node is silent; campaigning");
        instance.campaign();
        wait = stagger(node) * (1 << count);
    }
}

/// Asks a leader whose appends have stopped although its node is not silent, and campaigns if it no longer leads.
async fn campaign_if_leader_denies(replica: Arc<Replica>, overdue_at: Duration) {
    let node = &replica.node;
    let leader = || silent_leader(&replica).filter(|_| append_overdue_at(&replica) == overdue_at);
    let mut wait = (overdue_at + delay_for_rank(&replica)).saturating_sub(node.now());
    for count in 1..=CAMPAIGNS_MAX {
        node.environment.sleep(wait).await;
        wait = stagger(node) * (1 << count);
        let (Some(((id, peer), since)), Ok(instance)) = (leader(), replica.instance()) else { return };
        if node.now() >= since + node.timing().no_vote() {
            continue;
        }
        let (vote, last) = (instance.read(|raft| raft.vote), instance.last().unwrap_or_default());
        match node.contacts.limit(ask(&replica, vote, last, id, peer)).await {
            Some(Ok(Response::NotLeading)) if leader().is_some() => instance.campaign(),
            Some(Ok(_)) => return,
            Some(Err(_)) | None => {}
        }
    }
}

/// Asks a member who leads. Returns `None` early if its node then sends nothing at all for the no-vote period, or for
/// a round trip if it is known to be silent. The delay for this replica's rank is added to both.
pub(crate) async fn ask_unless_silent(
    replica: &Replica,
    (vote, last): (VoteRecord, LogPosition),
    to: Member,
) -> Option<Result<Response, NetworkError>> {
    let (node, sent_at, peer) = (&replica.node, replica.node.now(), to.1);
    let (sender, timeout) = (node.clone(), node.timing().message_timeout());
    // In its own task, so that a late response still counts as contact.
    let request = async move { sender.request(to, vote, RequestBody::Inquire { last }, timeout).await };
    let mut request = Box::pin(node.complete("raft inquiry", request));
    let is_known_silent = node.contacts.is_known_silent(peer, sent_at);
    let wait = if is_known_silent { stagger(node) } else { node.timing().no_vote() };
    match node.environment.timeout(wait + delay_for_rank(replica), &mut request).await {
        None if node_silent_since(node, peer) > sent_at => request.await,
        None if !is_known_silent => {
            node.contacts.record_silence(peer, node.now());
            None
        }
        response => response?,
    }
}

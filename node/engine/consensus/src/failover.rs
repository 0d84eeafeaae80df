//! Decides when an active follower campaigns.
//!
//! If the leader's whole node is silent, one follower campaigns as soon as the no-vote period ends, and the others a
//! little later. If that node still sends other Raft messages, it is probably only overloaded, and elections would add
//! to its load. Its followers then wait for the election timeout, and leave the rest to openraft's timer.
//!
//! This module affects only speed. A campaign starts with a pre-vote, and `leases.rs` guards every vote.

use crate::{leader_search::rank, node::Node, quiescence, replica::Replica};
use parking_lot::Mutex;
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Time without an append after which a follower campaigns although its leader's node is not silent.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait beyond the no-vote period, which the other voters started at nearly the same time.
const MARGIN: Duration = Duration::from_millis(5);
/// The time between the campaigns of two followers. It exceeds a round trip, so that they do not split the votes.
const STAGGER: Duration = Duration::from_millis(30);
/// Number of campaigns for one silence. The wait between them doubles.
const CAMPAIGNS_MAX: u32 = 5;

/// When this node last received a Raft message or response from each other node.
#[derive(Default)]
pub(crate) struct Contacts(Mutex<ContactTimes>);

/// All times are on the node's monotonic clock.
#[derive(Default)]
struct ContactTimes {
    received_at: BTreeMap<NodeId, Duration>,
    ticked_at: Duration,
    /// The first tick after this node started or was paused. It could receive nothing before.
    resumed_at: Duration,
}

impl ContactTimes {
    fn has_missed_a_tick(&self, node: &Node) -> bool {
        node.now() > self.ticked_at + 2 * node.settings.heartbeat()
    }
}

impl Contacts {
    pub(crate) fn record(&self, from: NodeId, now: Duration) {
        self.0.lock().received_at.insert(from, now);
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

/// The start of the last silence for which a replica has scheduled campaigns.
#[derive(Default)]
pub(crate) struct Failover(Mutex<Option<Duration>>);

/// Enables the elections of an active replica when they are due, unless `may_campaign` is false.
pub(crate) fn tick(replica: &Arc<Replica>, may_campaign: bool) {
    quiescence::allow_elections(replica, may_campaign && has_timed_out(replica));
    let (node, Some(since)) = (&replica.node, leader_silent_since(replica)) else { return };
    let is_due_before_next_tick = node.now() + node.settings.heartbeat() >= since + node.settings.no_vote();
    if may_campaign && is_due_before_next_tick && replica.failover.0.lock().replace(since) != Some(since) {
        node.spawn("raft failover", campaign(replica.clone(), since));
    }
}

/// Returns whether the replica has had no append for the election timeout. The followers wait one tick more for each
/// rank. A leader's timer runs only during a transfer, and needs no delay.
fn has_timed_out(replica: &Replica) -> bool {
    let (settings, now) = (&replica.node.settings, replica.node.now());
    let timeout_at = replica.leases.append_votes_from() + ELECTION_TIMEOUT.saturating_sub(settings.no_vote());
    replica.read(|raft| raft.leader().is_none() || raft.leads()) == Some(true)
        || now >= timeout_at && now >= timeout_at + settings.heartbeat() * rank(replica).saturating_sub(1)
}

/// Returns the time since which the node of an active follower's leader has been silent.
fn leader_silent_since(replica: &Replica) -> Option<Duration> {
    let (_, peer) = replica.read(|raft| raft.leader().filter(|_| !raft.leads() && raft.is_voter(replica.id.0)))??;
    let since = node_silent_since(&replica.node, peer).max(replica.quiescence.woken_at());
    (!replica.quiescence.is_quiescent()).then_some(since)
}

fn delay_for_rank(replica: &Replica) -> Duration {
    MARGIN + STAGGER * rank(replica).saturating_sub(1)
}

/// Campaigns after the no-vote period, for as long as the silence lasts and no election has begun. A pre-vote fails if
/// another voter has a longer log, or has heard from the leader later.
async fn campaign(replica: Arc<Replica>, since: Duration) {
    let node = &replica.node;
    let due_at = (since + node.settings.no_vote()).max(replica.leases.append_votes_from()) + delay_for_rank(&replica);
    let mut wait = due_at.saturating_sub(node.now());
    for count in 1..=CAMPAIGNS_MAX {
        node.environment.sleep(wait).await;
        let (true, Ok(instance)) = (leader_silent_since(&replica) == Some(since), replica.instance()) else { return };
        tracing::debug!(replica = replica.id.0, count, "the leader's node is silent; campaigning");
        instance.campaign();
        wait = STAGGER * (1 << count);
    }
}

/// Runs a request to `peer`. Returns `None` early if that node then sends nothing at all for the no-vote period.
pub(crate) async fn unless_silent<T>(replica: &Replica, peer: NodeId, request: impl Future<Output = T>) -> Option<T> {
    let (node, sent_at, mut request) = (&replica.node, replica.node.now(), Box::pin(request));
    match node.environment.timeout(node.settings.no_vote() + delay_for_rank(replica), &mut request).await {
        None if node_silent_since(node, peer) > sent_at => Some(request.await),
        response => response,
    }
}

//! Check-quorum: a leader stops sending heartbeats when a majority no longer responds.
//!
//! A replica that receives its leader's heartbeats does not vote for other candidates. A leader that can send but not
//! receive would therefore stay in office forever without committing anything. To prevent that, a leader sends probes
//! instead of appends once no majority has responded for the minimum election timeout. Probes do not stop followers
//! from voting. Appends resume when a majority has responded to the probes.

use crate::{
    LogPosition,
    encoding::{VoteRecord, encode},
    members,
    raft_types::{MembershipRecord, Types},
    replica::Replica,
    wire::{Request, RequestBody},
};
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use stator_environment::{NetworkError, Service};
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{collections::BTreeMap, time::Duration};

#[derive(Default)]
pub(crate) struct CheckQuorum(Mutex<ProbeResponses>);

/// Records when the other voters last responded to the leader's reachability probe. All times are on the node's
/// monotonic clock.
#[derive(Default)]
struct ProbeResponses {
    term: u64,
    /// When the replica became leader or its group last left quiescence. No responses were expected before this time.
    since: Duration,
    /// Send time of the last answered probe, by voter ID.
    answered: BTreeMap<u64, Duration>,
}

/// Restarts the check-quorum timer when the group wakes up, because a quiescent group exchanges no messages.
pub(crate) fn restart(replica: &Replica) {
    replica.check_quorum.0.lock().since = replica.node.now();
}

/// Returns whether this replica is the leader and no majority has responded within the minimum election timeout.
pub(crate) fn has_failed(replica: &Replica) -> bool {
    let now = replica.node.now();
    let timeout = Duration::from_millis(replica.node.settings.election_ms_min);
    let is_recent = |at: Duration| now < at + timeout;
    let is_isolated = |metrics: &RaftMetrics<Types>| {
        if metrics.state != ServerState::Leader
            || stator_mutants::is(Mutant::SkipCheckQuorum)
            || metrics.last_quorum_acked.is_some_and(|acked| is_recent(acked.into_inner().0))
            || members::leads_alone(replica.id, metrics)
        {
            return false;
        }
        let mut responses = replica.check_quorum.0.lock();
        if responses.term != metrics.current_term {
            *responses = ProbeResponses { term: metrics.current_term, since: now, answered: BTreeMap::new() };
        }
        let voters = MembershipRecord::of(&metrics.membership_config).members().voters;
        let answered = |voter: &&ReplicaId| {
            **voter == replica.id || responses.answered.get(&voter.0).is_some_and(|at| is_recent(*at))
        };
        !is_recent(responses.since) && voters.keys().filter(answered).count() <= voters.len() / 2
    };
    replica.with_metrics(is_isolated).unwrap_or(false)
}

/// Probes whether another replica is reachable. Any response counts, including a refusal.
pub(crate) async fn probe(replica: &Replica, to: ReplicaId, node: NodeId, vote: VoteRecord) {
    let sent_at = replica.node.now();
    let request = Request { to: to.0, vote, body: RequestBody::Inquire { last: LogPosition { term: 0, index: 0 } } };
    let deadline = Duration::from_millis(replica.node.settings.heartbeat_ms);
    let answer = replica.node.call(node, Service::Raft, encode(&request), deadline).await;
    if matches!(answer, Ok(_) | Err(NetworkError::Refused(..))) {
        replica.check_quorum.0.lock().answered.insert(to.0, sent_at);
    }
}

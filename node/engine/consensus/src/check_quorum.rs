//! Check-quorum: a leader that no quorum has answered for the quorum timeout sends probes instead of appends.
//!
//! A follower that receives heartbeats votes for no one else. So a leader that can send but not receive would stay in
//! office forever, without committing anything. Probes do not stop followers from voting. openraft's own
//! `quorum_loss_probe_interval` would pause a leader for over a second, even if the quorum is back earlier.

use crate::{LogPosition, Member, encoding::VoteRecord, replica::Replica, wire::RequestBody};
use parking_lot::Mutex;
use stator_environment::NetworkError;
use stator_mutants::Mutant;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

#[derive(Default)]
pub(crate) struct CheckQuorum(Mutex<State>);

/// All times are on the node's monotonic clock.
#[derive(Default)]
struct State {
    term: u64,
    /// The time of the first check after the election or after quiescence. No responses were expected before.
    since: Duration,
    /// The send time of the latest probe that each voter has answered.
    probed_at: BTreeMap<u64, Duration>,
    has_failed: bool,
}

impl CheckQuorum {
    pub(crate) fn restart(&self) {
        *self.0.lock() = State::default();
    }

    pub(crate) fn has_failed(&self, term: u64) -> bool {
        let state = self.0.lock();
        state.has_failed && state.term == term
    }
}

/// Returns whether a quorum has responded recently, or `None` if the replica is not the leader.
fn check(replica: &Replica) -> Option<bool> {
    let now = replica.node.now();
    let is_recent = |at: Duration| now < at + replica.node.timing().quorum_timeout();
    replica.read(|raft| {
        let mut state = raft.leads().then(|| replica.check_quorum.0.lock())?;
        if state.term != raft.vote.term {
            *state = State { term: raft.vote.term, since: now, ..State::default() };
        }
        state.probed_at.retain(|_, at| is_recent(*at));
        let has_quorum = raft.is_quorum(|id| {
            id == replica.id.0
                || state.probed_at.contains_key(&id)
                || raft.followers().any(|other| other.id == id && other.acknowledged_at.is_some_and(is_recent))
        });
        state.has_failed = !has_quorum && !is_recent(state.since) && !stator_mutants::is(Mutant::SkipCheckQuorum);
        Some(!state.has_failed)
    })?
}

/// Sends a leader's heartbeats, or probes if it has no quorum.
pub(crate) fn send_heartbeats(replica: &Arc<Replica>) {
    let (Some(has_quorum), Ok(instance)) = (check(replica), replica.instance()) else { return };
    if !has_quorum {
        let (vote, voters) = instance.read(|raft| (raft.vote, raft.members().voters));
        for voter in voters.into_iter().filter(|(id, _)| *id != replica.id) {
            replica.node.spawn("raft probe", probe(replica.clone(), voter, vote));
        }
    } else if instance.read(|raft| raft.followers().next().is_some()) {
        instance.heartbeat();
    }
}

/// Any response counts, even a refusal.
async fn probe(replica: Arc<Replica>, to: Member, vote: VoteRecord) {
    let (node, body) = (&replica.node, RequestBody::Inquire { last: LogPosition::default() });
    let (sent_at, timeout) = (node.now(), node.timing().heartbeat_timeout());
    if let Ok(_) | Err(NetworkError::Refused(..)) = node.request(to, vote, body, timeout).await {
        replica.check_quorum.0.lock().probed_at.insert(to.0.0, sent_at);
        if replica.check_quorum.has_failed(vote.term) && check(&replica) == Some(true) {
            send_heartbeats(&replica);
        }
    }
}

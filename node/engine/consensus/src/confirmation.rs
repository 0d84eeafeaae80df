//! Bounds the staleness of eventually consistent reads on a leader and on a follower.
//!
//! An isolated leader does not learn that the other replicas have elected a new one. It therefore serves eventually
//! consistent reads only if a majority has confirmed it within `Settings::isolation_timeout`, the same bound that
//! applies to followers. Heartbeats confirm an active leader. A quiescent leader sends no heartbeats, so it polls its
//! followers when a read requires it, without waking the group.
//!
//! A quiescent follower receives no heartbeats, so it cannot distinguish an idle leader from an unreachable one. It
//! polls its leader when a read requires it, and the read waits for the response.
//!
//! Contact with the leader shows that no other has been elected only if the two are a majority, as among three voters.
//! Otherwise the follower also polls the terms of the other voters.

use crate::{
    ConsensusError, Group, leader_search, quiescence,
    replica::Replica,
    wire::{RequestBody, Response},
};
use futures::{StreamExt, future::ready, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::{collections::BTreeSet, time::Duration};

#[derive(Default)]
pub(crate) struct Confirmation {
    /// The send time of this replica's last successful check that it is still in contact with its Raft group, on the
    /// node's monotonic clock. For this check, a leader asks a majority, and a follower asks its leader.
    polled_at: Mutex<Option<Duration>>,
    /// The send time of the last poll in which a majority had no later term than this follower.
    term_polled_at: Mutex<Option<Duration>>,
    /// Lock held while the replica checks its contact with the group, so that concurrent reads share one check.
    polling: tokio::sync::Mutex<()>,
}

/// Returns whether a majority has confirmed this leader recently enough to serve eventually consistent reads.
pub(crate) fn is_recent(replica: &Replica) -> bool {
    let (now, bound) = (replica.node.now(), replica.node.settings.isolation_timeout());
    let is_recent = |at: Duration| now <= at + bound;
    let is_acknowledged = replica.read(|raft| raft.acknowledged_at().is_some_and(is_recent) || raft.leads_alone());
    is_acknowledged == Some(true) || replica.confirmation.polled_at.lock().is_some_and(is_recent)
}

/// Returns whether this follower has had contact with its group recently enough to serve eventually consistent reads.
pub(crate) fn follower_is_recent(replica: &Replica) -> bool {
    has_recent_leader_contact(replica) && has_recent_term(replica)
}

/// Returns whether this follower knows that no later leader had been elected a short time ago, given that it is in
/// contact with its own.
fn has_recent_term(replica: &Replica) -> bool {
    let is_recent = |at: Duration| replica.node.now() <= at + replica.node.settings.isolation_timeout();
    replica.read(|raft| raft.is_quorum(|id| id == replica.id.0 || id == raft.vote.candidate)) == Some(true)
        || replica.confirmation.term_polled_at.lock().is_some_and(is_recent)
}

fn has_recent_leader_contact(replica: &Replica) -> bool {
    let (now, bound) = (replica.node.now(), replica.node.settings.isolation_timeout());
    let is_recent = |at: Duration| now <= at + bound;
    let last_seen_at = replica.catch_up.lock().last_seen_at();
    last_seen_at.is_some_and(is_recent)
        || replica.quiescence.is_quiescent() && replica.confirmation.polled_at.lock().is_some_and(is_recent)
}

impl Group {
    /// Confirms that this replica is still in contact with its group.
    ///
    /// A leader asks a majority whether it is still the leader, and wakes a quiescent group only if no majority agrees.
    /// A quiescent follower asks its leader whether the follower's log is complete. Any other follower without contact
    /// with its leader fails immediately. After a success, [`Group::is_isolated`] returns `false` for several seconds.
    pub async fn confirm_leadership(&self, deadline: Duration) -> Result<(), ConsensusError> {
        let (replica, environment) = (&self.0, &self.0.node.environment);
        let leads = replica.leadership.borrow().leads;
        if !leads {
            // Use a short timeout, so that the read still has time to try another node.
            let deadline = deadline.min(2 * replica.node.timing().heartbeat_timeout());
            let poll = async {
                let _polling = replica.confirmation.polling.lock().await;
                poll_quiescent_leader(replica).await && poll_terms(replica).await
            };
            return match environment.timeout(deadline, poll).await {
                Some(true) => Ok(()),
                Some(false) => {
                    Err(ConsensusError::Refused("no leader confirmed that this replica is up to date".to_owned()))
                }
                None => Err(ConsensusError::TimedOut("confirmation by the leader")),
            };
        }
        let confirm = async {
            let _polling = replica.confirmation.polling.lock().await;
            if is_recent(replica) {
                return Ok(());
            }
            let sent_at = replica.node.now();
            if !poll_quiescent_followers(replica).await {
                self.read_index(replica.node.timing().message_timeout()).await?;
            }
            *replica.confirmation.polled_at.lock() = Some(sent_at);
            Ok(())
        };
        environment
            .timeout(deadline, confirm)
            .await
            .unwrap_or(Err(ConsensusError::TimedOut("confirmation by a quorum")))
    }
}

/// Returns whether the leader is quiescent and its log ends at this follower's last applied entry. An active leader's
/// response does not count, because it may be committing entries that never reach this follower.
async fn poll_quiescent_leader(replica: &Replica) -> bool {
    if has_recent_leader_contact(replica) {
        return true;
    }
    if !replica.quiescence.is_quiescent() || replica.leader_search.is_needed() {
        return false;
    }
    let state = replica.read(|raft| Some((raft.vote, raft.applied()?, raft.leader()?)));
    let Some((vote, last, (leader, node))) = state.flatten() else { return false };
    let sent_at = replica.node.now();
    let is_confirmed = matches!(leader_search::ask(replica, vote, last, leader, node).await, Ok(Response::Quiescent));
    if is_confirmed {
        *replica.confirmation.polled_at.lock() = Some(sent_at);
    }
    is_confirmed
}

/// Returns whether a majority has no later term than this follower.
async fn poll_terms(replica: &Replica) -> bool {
    if has_recent_term(replica) {
        return true;
    }
    let Some((vote, voters)) = replica.read(|raft| (raft.vote, raft.members().voters)) else { return false };
    let (node, sent_at) = (&replica.node, replica.node.now());
    let ask = |voter| async move {
        (voter, node.request(voter, vote, RequestBody::Term, node.timing().message_timeout()).await)
    };
    let mut answers: FuturesUnordered<_> = voters.into_iter().filter(|(id, _)| *id != replica.id).map(ask).collect();
    let mut agreed = BTreeSet::from([replica.id.0]);
    while let Some(((voter, _), answer)) = answers.next().await {
        if matches!(answer, Ok(Response::Term(term)) if term <= vote.term) {
            agreed.insert(voter.0);
        }
        if replica.read(|raft| raft.is_quorum(|id| agreed.contains(&id))) == Some(true) {
            *replica.confirmation.term_polled_at.lock() = Some(sent_at);
            return true;
        }
    }
    false
}

/// Resends the quiesce request to the followers and returns whether a majority agreed. A follower agrees only if it has
/// this leader's vote and an identical log, so a majority proves that no other leader had committed anything when the
/// poll started.
async fn poll_quiescent_followers(replica: &Replica) -> bool {
    let state = replica.read(|raft| {
        let (last, members) = (raft.applied()?, raft.members());
        let is_stable = raft.leads() && raft.is_applied_up_to(last) && !members.changing;
        is_stable.then_some((raft.vote, last, members.voters))
    });
    let Some((vote, last, voters)) = state.flatten().filter(|_| replica.quiescence.is_quiescent()) else {
        return false;
    };
    let needed = voters.len() / 2 + usize::from(!voters.contains_key(&replica.id));
    let answers = FuturesUnordered::new();
    for (voter, node) in voters.into_iter().filter(|(voter, _)| *voter != replica.id) {
        answers.push(quiescence::ask_to_quiesce(replica, (vote, last), voter, node));
    }
    answers.filter(|agrees| ready(*agrees)).take(needed).count().await == needed
}

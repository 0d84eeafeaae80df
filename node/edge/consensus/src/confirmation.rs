//! Bounds the staleness of eventual reads on a leader, and on a quiescent follower.
//!
//! A leader that is cut off does not learn that the others have elected a new one. So it answers eventual reads only
//! while a majority has confirmed it within `Settings::silence_max`, the bound that followers obey. Heartbeats confirm
//! an active leader. A quiescent leader sends none: it polls its followers when a read needs that, and stays quiescent.
//!
//! A quiescent follower hears no heartbeats, so it cannot tell an idle leader from one whose messages do not reach it.
//! It asks its leader when a read needs that, and the read waits for the answer.

use crate::{
    ConsensusError, Group,
    encoding::VoteRecord,
    leader_search, members, quiescence,
    raft_types::{MembershipRecord, position},
    replica::{Replica, leader_of},
    runtime,
    wire::Response,
};
use futures::{StreamExt, future::ready, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Confirmation {
    /// When the last successful poll was sent, on the elapsed clock. A leader polls a majority, a follower its leader.
    polled_at: Mutex<Option<Duration>>,
    /// Held during a poll, so that concurrent reads share it.
    polling: tokio::sync::Mutex<()>,
}

/// Whether a majority has confirmed this leader recently enough for eventual reads.
pub(crate) fn is_recent(replica: &Replica) -> bool {
    let (now, bound) = (replica.node.now(), replica.node.settings.silence_max());
    let is_recent = |at: Duration| now <= at + bound;
    let is_acknowledged = replica.look(|metrics| {
        metrics.last_quorum_acked.is_some_and(|sent| is_recent(sent.into_inner().0))
            || members::leads_alone(replica.id, metrics)
    });
    is_acknowledged == Some(true) || replica.confirmation.polled_at.lock().is_some_and(is_recent)
}

/// Whether this follower has heard its leader recently enough for eventual reads.
pub(crate) fn has_heard_leader(replica: &Replica) -> bool {
    let (now, bound) = (replica.node.now(), replica.node.settings.silence_max());
    let is_recent = |at: Duration| now <= at + bound;
    let heard_at = replica.catch_up.lock().heard_at();
    heard_at.is_some_and(is_recent)
        || replica.quiescence.is_quiescent() && replica.confirmation.polled_at.lock().is_some_and(is_recent)
}

impl Group {
    /// A leader asks a majority whether it still leads, and wakes a quiescent group only if no majority agrees. A
    /// quiescent follower asks its leader whether it has the whole log. Any other follower fails at once.
    ///
    /// On success [`Group::is_cut_off`] is false for some seconds.
    pub async fn confirm_leadership(&self, deadline: Duration) -> Result<(), ConsensusError> {
        let (replica, environment) = (&self.0, &self.0.node.environment);
        let leads = replica.leadership.borrow().leads;
        if !leads {
            // Give up soon, so that the read has time to try another node.
            let deadline = deadline.min(Duration::from_millis(2 * replica.node.settings.heartbeat_ms));
            return match environment.timeout(deadline, poll_quiescent_leader(replica)).await {
                Some(true) => Ok(()),
                Some(false) => Err(ConsensusError::Refused("no leader confirms this replica's state".to_owned())),
                None => Err(ConsensusError::TimedOut("asking the leader")),
            };
        }
        let confirm = runtime::scope(environment.clone(), async {
            let _polling = replica.confirmation.polling.lock().await;
            if is_recent(replica) {
                return Ok(());
            }
            let sent_at = replica.node.now();
            if !poll_quiescent_followers(replica).await {
                self.read_index(replica.node.settings.message_deadline()).await?;
            }
            *replica.confirmation.polled_at.lock() = Some(sent_at);
            Ok(())
        });
        environment.timeout(deadline, confirm).await.unwrap_or(Err(ConsensusError::TimedOut("asking a quorum")))
    }
}

/// Whether the leader is quiescent, and its log ends at the entry that this follower applied last. An active leader
/// confirms nothing: it may be committing entries that never arrive here.
async fn poll_quiescent_leader(replica: &Replica) -> bool {
    let _polling = replica.confirmation.polling.lock().await;
    if has_heard_leader(replica) {
        return true;
    }
    if !replica.quiescence.is_quiescent() || replica.leader_search.is_needed() {
        return false;
    }
    let state = replica.look(|metrics| {
        let last = position(metrics.last_applied.as_ref()?);
        Some((VoteRecord::of(&metrics.vote), last, leader_of(metrics)?))
    });
    let Some((vote, last, (leader, node))) = state.flatten() else { return false };
    let sent_at = replica.node.now();
    let is_confirmed = matches!(leader_search::ask(replica, vote, last, leader, node).await, Ok(Response::Quiescent));
    if is_confirmed {
        *replica.confirmation.polled_at.lock() = Some(sent_at);
    }
    is_confirmed
}

/// Repeats the request to quiesce. A follower agrees only if it has this leader's vote and exactly its log, so after a
/// majority has agreed, no other leader had committed anything when the poll began.
async fn poll_quiescent_followers(replica: &Replica) -> bool {
    let state = replica.look(|metrics| {
        let last = position(metrics.last_applied.as_ref()?);
        let members = MembershipRecord::of(&metrics.membership_config).members();
        let is_settled = quiescence::is_caught_up(metrics, last) && !members.changing;
        is_settled.then(|| (VoteRecord::of(&metrics.vote), last, members.voters))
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

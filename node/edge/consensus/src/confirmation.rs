//! Bounds the staleness of eventual reads on a leader.
//!
//! A leader that is cut off does not learn that the others have elected a new one. So it answers eventual reads only
//! while a majority has confirmed it within `Settings::silence_max`, the bound that followers obey. Heartbeats confirm
//! an active leader. A quiescent leader sends none: it polls its followers when a read needs that, and stays quiescent.

use crate::{
    ConsensusError, Group,
    encoding::VoteRecord,
    members, quiescence,
    raft_types::{MembershipRecord, position},
    replica::Replica,
    runtime,
};
use futures::{StreamExt, future::ready, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Confirmation {
    /// When the last poll that a majority confirmed was sent, on the elapsed clock.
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

impl Group {
    /// Asks a majority whether this replica still leads. On success [`Group::is_cut_off`] is false for some seconds.
    /// Wakes a quiescent group only if no majority agrees with its leader.
    pub async fn confirm_leadership(&self, deadline: Duration) -> Result<(), ConsensusError> {
        let (replica, environment) = (&self.0, &self.0.node.environment);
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

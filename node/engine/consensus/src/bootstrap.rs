//! Bootstraps a Raft group: sets its initial members and elects its first leader.

use crate::{
    ConsensusError, Member,
    raft::{MembershipRecord, Raft},
    replica::Replica,
};
use std::{sync::Arc, time::Duration};

/// The first interval between the pre-votes for a new group's first election.
const PRE_VOTE_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Implements [`crate::Group::initialize`].
pub(crate) async fn initialize(replica: &Arc<Replica>, voters: &[Member]) -> Result<(), ConsensusError> {
    let membership = MembershipRecord::new(voters, &[]);
    if !membership.is_voter(replica.id.0) {
        return Err(ConsensusError::Refused("only one of the initial voters can initialize a group".to_owned()));
    }
    let mut leadership = replica.leadership.subscribe();
    let timeout = Duration::from_millis(replica.node.settings.election_ms_min);
    // Only the voter with the lowest ID starts an election immediately, because several simultaneous candidates could
    // split the vote. The others follow later, in case that candidate fails before it has sent them any entry.
    let is_first = membership.nodes.keys().next() == Some(&replica.id.0);
    let starts_at = replica.node.now() + if is_first { Duration::ZERO } else { timeout };
    while leadership.borrow_and_update().leader.is_none() {
        let initialize = |raft: &mut Raft, now| now >= starts_at && raft.initialize(membership.clone());
        if replica.update(initialize).ok_or(ConsensusError::Stopped)? {
            campaign_first(replica, timeout).await;
        }
        // Ignore a timeout: the next iteration checks for a leader again either way.
        _ = replica.node.environment.timeout(timeout, leadership.changed()).await;
    }
    Ok(())
}

/// Starts a group's first election without waiting for the election timeout. Repeats the pre-vote for at most `within`,
/// because each node opens its replica at a slightly different time.
pub(crate) async fn campaign_first(replica: &Arc<Replica>, within: Duration) {
    let environment = &replica.node.environment;
    let campaign = async {
        // Stop once any election has begun, because another attempt would interrupt it.
        let campaign = |raft: &mut Raft, now| (raft.vote().term == 0).then(|| raft.campaign(now));
        let mut interval = PRE_VOTE_INTERVAL_MIN;
        while replica.update(campaign).flatten().is_some() {
            environment.sleep(interval).await;
            // Back off, because a node may start hundreds of groups at once, and their pre-votes are not batched.
            interval += interval / 4;
        }
    };
    environment.timeout(within, campaign).await;
}

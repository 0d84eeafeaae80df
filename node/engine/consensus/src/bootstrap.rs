//! Bootstraps a Raft group: sets its initial members and elects its first leader.

use crate::{
    ConsensusError, LogPosition, Member,
    adapter::{Entry, Membership, Payload},
    encoding::membership_of,
    replica::{Core, Replica},
};
use futures::FutureExt;
use std::{sync::Arc, time::Duration};

/// The first interval between the pre-votes for a new group's first election.
const PRE_VOTE_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Implements [`crate::Group::initialize`].
pub(crate) async fn initialize(replica: &Arc<Replica>, voters: &[Member]) -> Result<(), ConsensusError> {
    if voters.iter().all(|(id, _)| *id != replica.id) {
        return Err(ConsensusError::Refused("only one of the initial voters can initialize a group".to_owned()));
    }
    let mut leadership = replica.leadership.subscribe();
    let timeout = replica.node.timing().quorum_timeout();
    // Only the voter with the lowest ID starts an election immediately, because several simultaneous candidates could
    // split the vote. The others follow later, in case that candidate fails before it has sent them any entry.
    let is_first = voters.iter().all(|(id, _)| *id >= replica.id);
    let starts_at = replica.node.now() + if is_first { Duration::ZERO } else { timeout };
    while leadership.borrow_and_update().leader.is_none() {
        // The lock waits for another call that is restarting the replica.
        let last = replica.incoming.lock().map(|_guard| replica.instance()).await?.last();
        if last.is_none() && replica.node.now() >= starts_at {
            replica
                .node
                .complete("raft bootstrap", write_first_entry(replica.clone(), membership_of(voters, &[])))
                .await;
            campaign_first(replica, timeout).await;
        }
        // Ignore a timeout: the next iteration checks for a leader again either way.
        _ = replica.node.environment.timeout(timeout, leadership.changed()).await;
    }
    Ok(())
}

/// Writes the first entry, which is identical on all members, unless the log has entries.
///
/// openraft's `initialize` refuses a replica that has voted, so a group would never start if its first candidate were
/// lost. It also campaigns without a pre-vote.
async fn write_first_entry(replica: Arc<Replica>, membership: Membership) {
    let (_guard, log) = (replica.incoming.lock().await, replica.log());
    if !replica.stop_if(Core::Closed, || matches!(log.last(), Ok(None))) {
        return;
    }
    let restart = async {
        // A replica that has an entry but no vote would wait for the no-vote period.
        log.save_vote(log.summary()?.vote.unwrap_or_default(), Box::new(drop));
        let entry = Entry { log_id: LogPosition::default().into(), payload: Payload::Membership(membership) };
        log.append_durably(&[entry]).await?;
        replica.start().await
    };
    restart.await.unwrap_or_else(|error| replica.fail(error.to_string()));
}

/// Starts a group's first election without waiting for the election timeout. Repeats the pre-vote for at most `within`,
/// because each node opens its replica at a slightly different time.
pub(crate) async fn campaign_first(replica: &Arc<Replica>, within: Duration) {
    let (environment, mut leadership) = (&replica.node.environment, replica.leadership.subscribe());
    let campaign = async {
        let mut interval = PRE_VOTE_INTERVAL_MIN + replica.node.timing().distance;
        // Stop once any election has begun, because another attempt would interrupt it.
        // A sole voter has begun one when it started.
        while let Ok(instance) = replica.instance()
            && instance.read(|raft| raft.vote.term == 0 && !raft.is_sole_voter())
        {
            instance.campaign();
            environment.timeout(interval, leadership.changed()).await;
            // Back off, because a node may start hundreds of groups at once, and their pre-votes are not batched.
            interval += interval / 4;
        }
    };
    environment.timeout(within, campaign).await;
}

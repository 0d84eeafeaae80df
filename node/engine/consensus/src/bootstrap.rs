//! Bootstraps a Raft group: sets its initial members and elects its first leader.

use crate::{ConsensusError, Member, raft::MembershipRecord, replica::Replica};
use std::{sync::Arc, time::Duration};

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
        let initialized =
            replica.update(|raft, now| (now >= starts_at).then(|| raft.initialize(membership.clone(), now)));
        initialized.ok_or(ConsensusError::Stopped)?;
        // Ignore a timeout: the next iteration checks for a leader again either way.
        _ = replica.node.environment.timeout(timeout, leadership.changed()).await;
    }
    Ok(())
}

//! Starts groups whose first state does not come from their log, as after a split or a bulk load.
//!
//! Such a group begins like a replica after a snapshot: its state is applied up to [`FIRST_POSITION`], and its log is
//! purged up to there. So every member without that state gets a snapshot.

use crate::{
    Applied, ConsensusError, Group, Groups, LogPosition, Member, bootstrap,
    encoding::{VoteRecord, encode_membership, membership_of},
    maintenance::{self, Pressure},
};
use stator_item::ReplicaId;
use std::time::Duration;

/// The log position of an inherited first state. No leader has term 0.
const FIRST_POSITION: LogPosition = LogPosition { term: 0, index: 1 };
/// Interval between attempts to purge a new group's log.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the applied position and membership to store with an inherited first state.
pub fn first_applied(voters: &[Member], learners: &[Member]) -> Applied {
    let membership = encode_membership(Some(FIRST_POSITION), &membership_of(voters, learners));
    Applied { position: Some(FIRST_POSITION), membership }
}

impl Groups {
    /// Durably creates the log of a replica that will inherit its first state, by saving a vote of term 0. State
    /// without any log would look like a replica that has lost its log. Does nothing if the replica already has a vote.
    pub async fn create_log(&self, replica: ReplicaId) -> Result<(), ConsensusError> {
        if self.0.replica(replica).is_some() {
            return Ok(());
        }
        let log = self.0.log_of(replica);
        let vote = VoteRecord::default();
        // Save the vote of term 0 again, because the write of an earlier call may not be durable yet.
        if log.summary()?.vote.is_none_or(|saved| saved == vote) {
            log.save_vote_durably(vote).await?;
        }
        Ok(())
    }

    /// Makes a replica without state, which is not open yet, wait for a snapshot instead of replaying the log.
    pub fn require_snapshot(&self, replica: ReplicaId) -> Result<(), ConsensusError> {
        Ok(self.0.log_of(replica).begin_install(LogPosition::default())?)
    }
}

impl Group {
    /// Returns whether the group still has the members of its inherited first state.
    pub fn has_first_members(&self) -> bool {
        self.members().position == Some(FIRST_POSITION)
    }

    /// Starts the first election of a group with an inherited state, without waiting for the election timeout. Retries
    /// for at most `within`, because the other members may not be open yet.
    pub async fn campaign_first(&self, within: Duration) {
        bootstrap::campaign_first(&self.0, within).await;
    }

    /// Purges at least the first entries of the log, so that every member that is added later gets a snapshot. The
    /// state must be durable beyond the first entry.
    pub async fn purge_log_start(&self, within: Duration) -> Result<(), ConsensusError> {
        self.purge_log_up_to(1, within).await
    }

    /// Purges the log at least up to `index`, which must be durable in the state. Followers that lack these entries get
    /// a snapshot.
    pub async fn purge_log_up_to(&self, index: u64, within: Duration) -> Result<(), ConsensusError> {
        let environment = &self.0.node.environment;
        let purge = async {
            loop {
                let purged = self.0.read(|raft| raft.purged()).ok_or(ConsensusError::Stopped)?;
                if purged.is_some_and(|purged| purged.index >= index) {
                    return Ok(());
                }
                maintenance::purge(&self.0, Pressure::High);
                environment.sleep(RETRY_INTERVAL).await;
            }
        };
        let purged = environment.timeout(within, purge).await;
        purged.unwrap_or(Err(ConsensusError::TimedOut("log purge")))
    }
}

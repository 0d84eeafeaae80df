//! Lets a follower give up its state, because it is damaged, and get a snapshot instead.

use crate::{
    ConsensusError, Group, LogPosition, Member,
    encoding::VoteRecord,
    replica::{Core, Replica},
    wire::RequestBody,
};
use futures::future::join_all;
use stator_item::ReplicaId;
use std::{sync::Arc, time::Duration};

/// A replica that does not use its state. It accepts no snapshot until this is dropped, so the holder may delete rows.
pub struct DiscardedState(Arc<Replica>);

impl Drop for DiscardedState {
    fn drop(&mut self) {
        self.0.node.snapshots_refused_until.lock().remove(&self.0.id);
    }
}

impl Group {
    /// Durably discards the log and the state, as at the start of a snapshot. The replica keeps voting. Do not cancel
    /// the call.
    ///
    /// It is refused unless the replica's last vote is for `leader`, another replica, or it has no state anyway. The
    /// leader of the latest term therefore keeps its log, which has every committed entry.
    pub async fn discard_state(&self, leader: Option<ReplicaId>) -> Result<DiscardedState, ConsensusError> {
        let (replica, log) = (&self.0, self.0.log());
        let mut incoming = replica.incoming.lock().await;
        *incoming = None;
        let is_leader = |vote: VoteRecord| vote.elected && leader == Some(ReplicaId(vote.candidate));
        let follows = || leader != Some(replica.id) && log.summary().is_ok_and(|log| log.vote.is_some_and(is_leader));
        if !replica.is_installing() && !replica.stop_if(Core::Installing, follows) {
            return Err(ConsensusError::Refused("the replica does not follow that leader".to_owned()));
        }
        replica.leases.start_no_vote_period();
        let marked = async {
            log.begin_install(LogPosition::default())?;
            log.save_vote_durably(log.summary()?.vote.unwrap_or_default()).await
        };
        marked.await.inspect_err(|error| replica.fail(error.to_string()))?;
        replica.node.snapshots_refused_until.lock().insert(replica.id, Duration::MAX);
        Ok(DiscardedState(replica.clone()))
    }

    /// Returns whether the replica has no state, and is receiving a snapshot or waiting for one.
    pub fn is_installing(&self) -> bool {
        self.0.is_installing()
    }

    /// Wakes the leader among `members` if this replica is waiting for a snapshot. A quiescent leader would not notice.
    pub async fn request_snapshot(&self, members: &[Member]) {
        let (replica, node) = (&self.0, &self.0.node);
        if replica.is_installing() {
            let others = members.iter().filter(|(id, _)| *id != replica.id);
            let body = || RequestBody::Inquire { last: LogPosition::default() };
            let timeout = node.timing().message_timeout();
            join_all(others.map(|to| node.request(*to, VoteRecord::default(), body(), timeout))).await;
        }
    }
}

//! The public handle to the local replica of a Raft group.

use crate::{
    Activity, ConsensusError, Failure, Leadership, Lease, LogPosition, Member, Members, ProposeError, Status,
    adapter::{Proposal, Proposer, Types, named_leader, submit},
    bootstrap, check_quorum, confirmation, leader_search, members, quiescence,
    replica::{Core, Replica},
};
use bytes::Bytes;
use openraft::{
    ReadPolicy,
    errors::{ClientWriteError, LinearizableReadError, RaftError},
    raft::ClientWriteResult,
};
use stator_item::{PartitionId, ReplicaId};
use stator_mutants::Mutant;
use std::{future::Future, sync::Arc, time::Duration};
use tokio::sync::{oneshot, watch};

/// A cheaply cloneable handle to a running replica. Dropping it does not stop the replica: call [`close`](Group::close)
/// for that.
#[derive(Clone)]
pub struct Group(pub(crate) Arc<Replica>);

impl Group {
    pub fn partition(&self) -> PartitionId {
        self.0.partition
    }

    pub fn replica(&self) -> ReplicaId {
        self.0.id
    }

    /// Sets `voters` as the initial members of a new group and waits until the group has a leader. The call is
    /// idempotent, and several members may make it with the same voters. A group that already has members is not
    /// changed.
    pub async fn initialize(&self, voters: &[Member], deadline: Duration) -> Result<(), ConsensusError> {
        self.with_timeout(deadline, "group initialization", bootstrap::initialize(&self.0, voters)).await
    }

    /// Returns a watch channel with the group's current leader and all later leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// Proposes an entry. One caller's entries are appended in call order, regardless of when the futures are polled.
    ///
    /// The future resolves to the entry's position once the entry is *applied* locally, or to an error. On an isolated
    /// leader it stays pending until the replica learns of the next leader, so also watch
    /// [`leadership`](Group::leadership).
    ///
    /// A leader that [needs a ReadIndex](Group::needs_read_index) rejects proposals with [`ProposeError::NotLeader`].
    /// So one proposal may be rejected and the next one accepted, in the same term.
    pub fn propose(&self, payload: Bytes) -> impl Future<Output = Result<LogPosition, ProposeError>> + Send + 'static {
        let started = self.start_proposal(payload);
        let replica = self.0.clone();
        let started_at = replica.node.now();
        async move {
            let outcome = match started {
                Ok(receiver) => match receiver.await {
                    Ok(Ok(applied)) => Ok(applied.log_id.into()),
                    Ok(Err(ClientWriteError::ForwardToLeader(error))) => {
                        Err(ProposeError::NotLeader { leader: named_leader(&error) })
                    }
                    // The entry was removed from this log, but a later leader may still have it and commit it.
                    Ok(Err(_)) => Err(ProposeError::Lost),
                    Err(_) => Err(ProposeError::Stopped),
                },
                Err(error) => Err(error),
            };
            let metrics = &replica.node.metrics;
            match &outcome {
                Ok(_) => metrics.commit_seconds.observe((replica.node.now().saturating_sub(started_at)).as_secs_f64()),
                Err(_) => _ = metrics.proposals_refused.inc(),
            }
            outcome
        }
    }

    fn start_proposal(&self, payload: Bytes) -> Result<oneshot::Receiver<ClientWriteResult<Types>>, ProposeError> {
        let replica = &self.0;
        let bytes_max = replica.node.settings.entry_bytes_max;
        if payload.len() > bytes_max {
            return Err(ProposeError::TooLarge { bytes: payload.len(), bytes_max });
        }
        if replica.node.unsynced.is_full() {
            return Err(ProposeError::Overloaded);
        }
        let instance = replica.instance().map_err(|_| ProposeError::Stopped)?;
        let (Leadership { term, leader, leads }, is_alone) =
            instance.read(|raft| (raft.leadership(), raft.leads_alone()));
        if !leads {
            return Err(ProposeError::NotLeader { leader });
        }
        self.keep_active();
        let permit = replica.proposals.clone().try_acquire_owned().map_err(|_| ProposeError::Overloaded)?;
        // A quiescing group sets its flag first and then checks the permits, so either this proposal sees the flag or
        // the group sees the proposal.
        if replica.quiescence.is_quiescent() {
            if !is_alone {
                return Err(ProposeError::NotLeader { leader: None });
            }
            quiescence::wake(replica);
        }
        let (sender, receiver) = oneshot::channel();
        let write = instance.raft.write(Proposal(Some(payload))).with_leader(term).responder(Proposer(sender, permit));
        submit(write).ok_or(ProposeError::Overloaded)?.map_err(|_| ProposeError::Stopped)?;
        replica.node.metrics.proposals.inc();
        Ok(receiver)
    }

    /// Returns whether this replica must call [`read_index`](Group::read_index) before it proposes: the group is
    /// quiescent, or no quorum has acknowledged this leader within the no-vote period.
    pub fn needs_read_index(&self) -> bool {
        let (replica, node) = (&self.0, &self.0.node);
        let is_old = |at: Duration| at + node.settings.no_vote() <= node.now();
        let is_unconfirmed =
            replica.read(|raft| raft.leads() && !raft.is_sole_voter() && raft.acknowledged_at().is_none_or(is_old));
        replica.quiescence.is_quiescent() || is_unconfirmed == Some(true)
    }

    /// Returns the leader lease, if this replica is the leader and has applied an entry of its own term. A lease holder
    /// can serve strongly consistent reads without contacting other members. Cheap enough to call for every read.
    pub fn lease(&self) -> Option<Lease> {
        let replica = &self.0;
        let now = replica.node.now();
        let (node, is_long) = (&replica.node, stator_mutants::is(Mutant::LeaseWithoutMargin));
        let is_quiescent = replica.quiescence.is_quiescent();
        let is_kept = stator_mutants::is(Mutant::LeaseNeverExpires)
            || is_quiescent && stator_mutants::is(Mutant::LeaseWhileQuiescent);
        replica.read(|raft| {
            let term = raft.vote.term;
            if !raft.leads()
                || raft.applied().is_none_or(|applied| applied.term != term)
                    && !stator_mutants::is(Mutant::ReadBeforeOwnTerm)
                || replica.leases.is_transferring(term) && !stator_mutants::is(Mutant::LeaseDuringTransfer)
            {
                return None;
            }
            let full = if is_long { node.timing().no_vote() } else { node.distance.lease(&node.settings) };
            if raft.leads_alone() || is_kept {
                return Some(Lease { term, left: full });
            }
            // The lease starts at the send time of the last message that a quorum acknowledged.
            let sent = raft.acknowledged_at()?;
            let left = (sent + full).checked_sub(now).filter(|left| !left.is_zero() && !is_quiescent)?;
            Some(Lease { term, left })
        })?
    }

    /// Grants another node a cache lease, which lets it serve reads on behalf of this leader for `time`. Returns `None`
    /// if the leader lease would expire earlier. The grant delays leadership transfers until it expires, and counts as
    /// activity that postpones quiescence.
    pub fn grant_cache_lease(&self, time: Duration) -> Option<Lease> {
        // Record the new cache lease before checking the leader lease. A leadership transfer does the reverse: it gives
        // up the leader lease and then checks for cache leases. So either this call sees the transfer, or the transfer
        // sees the cache lease.
        self.0.leases.record_cache_lease(time);
        self.keep_active();
        let lease = self.lease()?;
        if self.0.leases.record_poll(lease.left.saturating_sub(time)) {
            check_quorum::send_heartbeats(&self.0);
        }
        (lease.left >= time).then_some(lease)
    }

    /// Returns the time until all leases that this replica granted to caching nodes have expired, including any from
    /// before a restart.
    pub fn cache_lease_remaining(&self) -> Duration {
        self.0.leases.cache_lease_remaining()
    }

    /// Performs a Raft ReadIndex: confirms with a quorum that this replica was the leader at the time of the call, then
    /// waits until all entries committed by then are applied locally. On the leader, this wakes a quiescent group.
    pub async fn read_index(&self, deadline: Duration) -> Result<LogPosition, ConsensusError> {
        const OPERATION: &str = "confirmation by a quorum";
        let (replica, instance) = (&self.0, self.0.instance()?);
        let mut changes = replica.leadership.subscribe();
        let leadership = instance.read(|raft| raft.leadership());
        if !leadership.leads {
            self.search_for_leader();
            return Err(ConsensusError::NotLeader { leader: leadership.leader });
        }
        quiescence::wake(replica);
        let confirmed = async {
            let read = tokio::select! {
                biased;
                read = Box::pin(instance.raft.ensure_linearizable(ReadPolicy::ReadIndex)) => {
                    read.map_err(RaftError::into_api_error)
                }
                _ = changes.wait_for(|now| now.term > leadership.term) => Err(None),
            };
            match read {
                Ok(read) => Ok((*read.log_id()).into()),
                Err(Some(LinearizableReadError::ForwardToLeader(error))) => {
                    Err(ConsensusError::NotLeader { leader: named_leader(&error) })
                }
                Err(Some(_)) => Err(ConsensusError::TimedOut(OPERATION)),
                Err(None) => Err(members::not_leader(replica)),
            }
        };
        self.with_timeout(deadline, OPERATION, confirmed).await
    }

    /// Changes the group's membership to `voters` and `learners`. The call is idempotent.
    ///
    /// New members join as learners. Once the future voters have caught up, the voter set changes in one step. Members
    /// in neither list are removed. Only the leader of `term` accepts the call, because the caller's decision may be
    /// invalid in a later term. A leader that is not among `voters` transfers its leadership and returns `NotLeader`:
    /// retry on the new leader.
    pub async fn change_members(
        &self,
        term: u64,
        voters: &[Member],
        learners: &[Member],
        deadline: Duration,
    ) -> Result<(), ConsensusError> {
        self.change_members_when_applied(term, (voters, learners), &|_| Box::pin(async { None }), deadline).await
    }

    /// Like [`Group::change_members`], but promotes a learner only once it has applied nearly as much as this leader. A
    /// new voter with a long backlog could serve no reads, and would be slow to take over as the leader.
    pub async fn change_members_when_applied(
        &self,
        term: u64,
        (voters, learners): (&[Member], &[Member]),
        applied_on: &members::AppliedIndexOn<'_>,
        deadline: Duration,
    ) -> Result<(), ConsensusError> {
        self.with_timeout(deadline, "membership change", members::change(&self.0, term, voters, learners, applied_on))
            .await
    }

    /// Transfers leadership to another voter that is nearly up to date.
    ///
    /// The lease is given up first and for the rest of the term, because a delayed vote for the target may still
    /// arrive. After any error other than `Refused`, the group may need an election.
    pub async fn transfer(&self, to: ReplicaId, deadline: Duration) -> Result<(), ConsensusError> {
        self.with_timeout(deadline, "leadership transfer", members::transfer(&self.0, to)).await
    }

    /// Returns the membership as of this replica's last log entry, committed or not. Empty while the replica is not
    /// running.
    pub fn members(&self) -> Members {
        self.0.read(|raft| raft.members()).unwrap_or_default()
    }

    /// Returns the node's [distance](crate::Groups::set_distance) from the farthest zone.
    pub fn distance(&self) -> Duration {
        self.0.node.timing().distance
    }

    /// Records activity on the group, which postpones quiescence. Does not wake a quiescent group.
    pub fn keep_active(&self) {
        self.0.quiescence.record_use(self.0.node.now());
    }

    pub fn activity(&self) -> Activity {
        if self.0.quiescence.is_quiescent() { Activity::Quiescent } else { Activity::Active }
    }

    /// Returns whether this replica knows its leader. After a restart, or after the leader's node dies, this is `false`
    /// until the replica has found a leader, and its state may be stale.
    pub fn knows_leader(&self) -> bool {
        !self.0.leader_search.is_needed()
    }

    /// Returns whether this replica has had no contact with its group for several seconds, so that its state may be
    /// stale.
    ///
    /// - A follower has received nothing from its leader. It still reports that leader, because it keeps its term until
    ///   a majority would vote for it. Or the two are no majority, and it has not polled the other voters.
    /// - A leader has not been confirmed by a majority.
    ///
    /// Both are normal in a quiescent group, which sends no heartbeats. Call [`Group::confirm_leadership`] in that
    /// case.
    pub fn is_isolated(&self) -> bool {
        let replica = &self.0;
        if replica.leadership.borrow().leads {
            return !confirmation::is_recent(replica);
        }
        !confirmation::follower_is_recent(replica)
    }

    /// Returns whether this replica has applied every entry that was committed shortly before its last contact with the
    /// leader. A leader counts as caught up once it has applied an entry of its own term.
    pub fn has_caught_up(&self) -> bool {
        let leadership = *self.0.leadership.borrow();
        self.0.read(|raft| raft.applied()).flatten().is_some_and(|applied| {
            leadership.leads && applied.term == leadership.term || self.0.catch_up.lock().is_done(applied.index)
        })
    }

    /// Returns whether this replica is sending a snapshot. A leadership change would restart that snapshot.
    pub fn is_sending_snapshot(&self) -> bool {
        self.0.outgoing.is_sending(self.0.node.now())
    }

    /// Returns the number of bytes received so far by each replica that this one is sending, or has just sent, a
    /// snapshot to.
    pub fn snapshot_progress(&self) -> std::collections::BTreeMap<ReplicaId, u64> {
        self.0.outgoing.received_bytes()
    }

    /// If this replica does not know its leader, immediately starts asking the other voters for it. Call this when a
    /// client needs the group.
    pub fn search_for_leader(&self) {
        leader_search::search_now(&self.0);
    }

    /// Returns the replica's status. Only the durable position is read from disk.
    pub fn status(&self) -> Result<Status, ConsensusError> {
        let durable = self.0.state.durable()?;
        let activity = self.activity();
        let status = self.0.read(|raft| Status {
            leadership: raft.leadership(),
            activity,
            last: raft.last_index(),
            committed: raft.committed(),
            applied: raft.applied(),
            durable,
            purged: raft.purged(),
            followers: raft.followers().map(|follower| (ReplicaId(follower.id), follower.matched)).collect(),
        });
        status.ok_or(ConsensusError::Stopped)
    }

    /// Returns the failure that stopped the replica, if any. After such a failure the node must stop.
    pub fn failed(&self) -> Option<Failure> {
        self.0.failed()
    }

    /// Stops the replica and waits until it no longer accesses its log or state. The log is kept: `Groups::remove`
    /// deletes it.
    pub async fn close(&self) {
        let replica = &self.0;
        // Holding this lock prevents any further snapshot installation.
        let mut incoming = replica.incoming.lock().await;
        *incoming = None;
        replica.stop(Core::Closed);
        quiescence::forget(replica);
        let mut replicas = replica.node.replicas.lock();
        // Unregister only this instance of the replica, because the application may already have reopened a replica
        // with the same ID.
        if replicas.get(&replica.id).is_some_and(|open| Arc::ptr_eq(open, replica)) {
            replicas.remove(&replica.id);
            replica.node.metrics.groups.dec();
        }
    }

    async fn with_timeout<T>(
        &self,
        deadline: Duration,
        operation: &'static str,
        work: impl Future<Output = Result<T, ConsensusError>>,
    ) -> Result<T, ConsensusError> {
        self.0.node.environment.timeout(deadline, work).await.unwrap_or(Err(ConsensusError::TimedOut(operation)))
    }
}

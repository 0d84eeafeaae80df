//! The public handle to the local replica of a Raft group.

use crate::{
    Activity, ConsensusError, Failure, Leadership, Lease, LogPosition, Member, Members, ProposeError, Status,
    bootstrap, confirmation, leader_search, members, quiescence,
    raft_types::{MembershipRecord, Payload, ProposalResponder, ProposalResult, Types, member, position},
    replica::{Core, Replica, applied_of, fatal_error, leadership},
    runtime,
};
use bytes::Bytes;
use futures::FutureExt;
use openraft::{
    RaftMetrics, ReadPolicy, ServerState,
    errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError},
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
    /// [`leadership`](Group::leadership). A quiescent group rejects proposals with [`ProposeError::NotLeader`]: wake it
    /// with [`read_index`](Group::read_index).
    pub fn propose(&self, payload: Bytes) -> impl Future<Output = Result<LogPosition, ProposeError>> + Send + 'static {
        let started = self.start_proposal(payload);
        let replica = self.0.clone();
        let started_at = replica.node.now();
        async move {
            let outcome = match started {
                Ok(receiver) => finish_proposal(&replica, receiver.await),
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

    fn start_proposal(&self, payload: Bytes) -> Result<oneshot::Receiver<ProposalResult>, ProposeError> {
        let replica = &self.0;
        let bytes_max = replica.node.settings.entry_bytes_max;
        if payload.len() > bytes_max {
            return Err(ProposeError::TooLarge { bytes: payload.len(), bytes_max });
        }
        let running = members::running(replica).map_err(|error| match error {
            ConsensusError::NotLeader { leader } => ProposeError::NotLeader { leader },
            _ => ProposeError::Stopped,
        })?;
        if replica.node.unsynced.is_full() {
            return Err(ProposeError::Overloaded);
        }
        let Ok(permit) = replica.proposal_permits.clone().try_acquire_owned() else {
            return Err(ProposeError::Overloaded);
        };
        replica.quiescence.record_use(replica.node.now());
        // Check for quiescence only after acquiring the proposal's semaphore permit. A quiescing group sets its flag
        // first and then checks for acquired permits, so either this proposal sees the flag or the group sees the
        // permit.
        if replica.quiescence.is_quiescent() {
            if !running.with_metrics(|metrics| members::leads_alone(replica.id, metrics)) {
                return Err(ProposeError::NotLeader { leader: None });
            }
            quiescence::wake(replica, &running);
        }
        let (answer, receiver) = ProposalResponder::new(permit);
        let send = running.raft.client_write_ff(Payload(payload), Some(answer));
        // The Raft core's queue has more slots than there are proposal permits, so a send that would block means
        // overload. The send is `unconstrained`, because an exhausted tokio task budget would otherwise look like a
        // full queue.
        let sent =
            runtime::scope_sync(replica.node.environment.clone(), || tokio::task::unconstrained(send).now_or_never());
        match sent {
            Some(Ok(())) => _ = replica.node.metrics.proposals.inc(),
            Some(Err(_)) => return Err(ProposeError::Stopped),
            None => return Err(ProposeError::Overloaded),
        }
        Ok(receiver)
    }

    /// Returns the leader lease, if this replica is the leader and has applied an entry of its own term. A lease holder
    /// can serve strongly consistent reads without contacting other members. Cheap enough to call for every read.
    pub fn lease(&self) -> Option<Lease> {
        let replica = &self.0;
        let now = replica.node.now();
        let settings = &replica.node.settings;
        let is_long = stator_mutants::is(Mutant::LeaseWithoutMargin);
        let full = if is_long { settings.no_vote() } else { settings.lease() };
        let is_quiescent = replica.quiescence.is_quiescent();
        let is_kept = stator_mutants::is(Mutant::LeaseNeverExpires)
            || is_quiescent && stator_mutants::is(Mutant::LeaseWhileQuiescent);
        replica.with_metrics(|metrics| {
            let term = metrics.current_term;
            if metrics.state != ServerState::Leader
                || applied_of(metrics).is_none_or(|applied| applied.term != term)
                    && !stator_mutants::is(Mutant::ReadBeforeOwnTerm)
                || replica.is_transferring(term) && !stator_mutants::is(Mutant::LeaseDuringTransfer)
            {
                return None;
            }
            if members::leads_alone(replica.id, metrics) || is_kept {
                return Some(Lease { term, left: full });
            }
            // The lease starts at the send time of the last message that a quorum acknowledged.
            let sent = metrics.last_quorum_acked?.into_inner().0;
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
        self.0.record_cache_lease(time);
        self.keep_active();
        self.lease().filter(|lease| lease.left >= time)
    }

    /// Returns the time until all leases that this replica granted to caching nodes have expired, including any from
    /// before a restart.
    pub fn cache_lease_remaining(&self) -> Duration {
        self.0.cache_lease_remaining()
    }

    /// Performs a Raft ReadIndex: confirms with a quorum that this replica was the leader at the time of the call, then
    /// waits until all entries committed by then are applied locally. On the leader, this wakes a quiescent group.
    pub async fn read_index(&self, deadline: Duration) -> Result<LogPosition, ConsensusError> {
        self.with_timeout(deadline, "confirmation by a quorum", async {
            let running = members::running(&self.0).inspect_err(|_| self.search_for_leader())?;
            match running.with_metrics(|metrics| leadership(self.0.id, metrics).leads) {
                true => quiescence::wake(&self.0, &running),
                false => self.search_for_leader(),
            }
            match running.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                Ok(read) => Ok(position(read.log_id())),
                Err(RaftError::Fatal(fatal)) => Err(fatal_error(&fatal)),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                    Err(ConsensusError::NotLeader { leader: member(to.leader_id, to.leader_node) })
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    Err(ConsensusError::TimedOut("confirmation by a quorum"))
                }
            }
        })
        .await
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
        self.0.with_metrics(|metrics| MembershipRecord::of(&metrics.membership_config).members()).unwrap_or_default()
    }

    /// Records activity on the group, which postpones quiescence. Does not wake a quiescent group.
    pub fn keep_active(&self) {
        self.0.quiescence.record_use(self.0.node.now());
    }

    pub fn activity(&self) -> Activity {
        match self.0.quiescence.is_quiescent() {
            false => Activity::Active,
            true if self.0.is_unloaded() => Activity::Unloaded,
            true => Activity::Quiescent,
        }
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
    ///   a majority would vote for it.
    /// - A leader has not been confirmed by a majority.
    ///
    /// Both are normal in a quiescent group, which sends no heartbeats. Call [`Group::confirm_leadership`] in that
    /// case.
    pub fn is_isolated(&self) -> bool {
        let replica = &self.0;
        if replica.leadership.borrow().leads {
            return !confirmation::is_recent(replica);
        }
        !confirmation::has_recent_leader_contact(replica)
    }

    /// Returns whether this replica has applied every entry that was committed shortly before its last contact with the
    /// leader. A leader counts as caught up once it has applied an entry of its own term.
    pub fn has_caught_up(&self) -> bool {
        let leadership = *self.0.leadership.borrow();
        self.0.with_metrics(applied_of).flatten().is_some_and(|applied| {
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
        let status = self.0.with_metrics(|metrics| Status {
            leadership: leadership(self.0.id, metrics),
            activity,
            last: metrics.last_log_index,
            committed: metrics.local_committed.as_ref().map(position),
            applied: applied_of(metrics),
            durable,
            purged: metrics.purged.as_ref().map(position),
            followers: followers(self.0.id, metrics),
        });
        status.ok_or(ConsensusError::Stopped)
    }

    /// Returns the failure that stopped the replica's Raft core, if any. After such a failure the node must stop.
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
        replica.stop(Core::Closed).await;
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
        let environment = &self.0.node.environment;
        let work = runtime::scope(environment.clone(), work);
        environment.timeout(deadline, work).await.unwrap_or(Err(ConsensusError::TimedOut(operation)))
    }
}

fn followers(
    id: ReplicaId,
    metrics: &RaftMetrics<Types>,
) -> std::collections::BTreeMap<ReplicaId, Option<LogPosition>> {
    let others = metrics.replication.iter().flatten().filter(|(follower, _)| **follower != id.0);
    others.map(|(follower, matched)| (ReplicaId(*follower), matched.as_ref().map(position))).collect()
}

fn finish_proposal(
    replica: &Replica,
    result: Result<ProposalResult, oneshot::error::RecvError>,
) -> Result<LogPosition, ProposeError> {
    match result {
        Ok(Ok(written)) => Ok(position(&written.log_id)),
        Ok(Err(ClientWriteError::ForwardToLeader(to))) => {
            Err(ProposeError::NotLeader { leader: member(to.leader_id, to.leader_node) })
        }
        Ok(Err(_)) => Err(ProposeError::Lost),
        // openraft is still running but dropped the proposal's response channel, so the entry may or may not be
        // committed.
        Err(_) if replica.running().is_some_and(|running| running.with_metrics(is_alive)) => Err(ProposeError::Lost),
        Err(_) => Err(ProposeError::Stopped),
    }
}

fn is_alive(metrics: &RaftMetrics<Types>) -> bool {
    !matches!(&metrics.running_state, Err(Fatal::Stopped | Fatal::Panicked | Fatal::StorageError(_)))
}

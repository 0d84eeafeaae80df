//! One replica of one group, as its owner sees it.

use crate::{
    Activity, ConsensusError, Failure, Leadership, Lease, LogPosition, Member, Members, ProposeError, Status,
    confirmation, founding, leader_search, members, quiescence,
    raft_types::{Answer, MembershipRecord, Payload, ProposalResult, Types, member, position},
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

/// A handle to a replica that runs. Cheap to clone; dropping it stops nothing: see [`close`](Group::close).
#[derive(Clone)]
pub struct Group(pub(crate) Arc<Replica>);

impl Group {
    pub fn partition(&self) -> PartitionId {
        self.0.partition
    }

    pub fn replica(&self) -> ReplicaId {
        self.0.id
    }

    /// Makes `voters` the first members of a group that has none, and waits until it has a leader. Safe to repeat, and for several of
    /// the members to call with the same voters; a group that has members already is left as it is.
    pub async fn initialize(&self, voters: &[Member], deadline: Duration) -> Result<(), ConsensusError> {
        self.within(deadline, "initializing a group", founding::initialize(&self.0, voters)).await
    }

    /// Who leads, now and from now on.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// Proposes an entry. Entries of one caller come into the log in the order of the calls, whenever the futures are polled. The
    /// future ends when the entry is *applied* here, with its position, or with an error. On a leader that is cut off it does not end
    /// before the replica hears of the next leader: watch [`leadership`](Group::leadership) as well.
    /// A quiescent group takes no proposals ([`ProposeError::NotLeader`]): wake it by [`read_index`](Group::read_index).
    pub fn propose(&self, payload: Bytes) -> impl Future<Output = Result<LogPosition, ProposeError>> + Send + 'static {
        let started = self.start_proposal(payload);
        let replica = self.0.clone();
        let begun_at = replica.node.now();
        async move {
            let outcome = match started {
                Ok(receiver) => finish_proposal(&replica, receiver.await),
                Err(error) => Err(error),
            };
            let metrics = &replica.node.metrics;
            match &outcome {
                Ok(_) => metrics.commit_seconds.observe((replica.node.now().saturating_sub(begun_at)).as_secs_f64()),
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
        let Ok(room) = replica.room.clone().try_acquire_owned() else {
            return Err(ProposeError::Overloaded);
        };
        replica.quiescence.used(replica.node.now());
        // Checked after the permit was taken. A group that quiesces says so first, and then looks for taken permits: so one of the two
        // sees the other.
        if replica.quiescence.is_quiescent() {
            if !running.look(|metrics| members::leads_alone(replica.id, metrics)) {
                return Err(ProposeError::NotLeader { leader: None });
            }
            quiescence::wake(replica, &running);
        }
        let (answer, receiver) = Answer::new(room);
        let send = running.raft.client_write_ff(Payload(payload), Some(answer));
        // The core's queue is longer than the room for proposals, so a queue that does not take the message at once is flooded.
        // Unconstrained, as a used-up budget of tokio for the caller's task would look like a full queue.
        let sent =
            runtime::scope_sync(replica.node.environment.clone(), || tokio::task::unconstrained(send).now_or_never());
        match sent {
            Some(Ok(())) => _ = replica.node.metrics.proposals.inc(),
            Some(Err(_)) => return Err(ProposeError::Stopped),
            None => return Err(ProposeError::Overloaded),
        }
        Ok(receiver)
    }

    /// The lease, if this replica leads and has applied an entry of its own term. With a lease it can answer strong reads without a
    /// message to the other members. Cheap enough for each read.
    pub fn lease(&self) -> Option<Lease> {
        let replica = &self.0;
        let now = replica.node.now();
        let settings = &replica.node.settings;
        let is_long = stator_mutants::is(Mutant::LeaseWithoutMargin);
        let full = if is_long { settings.no_vote() } else { settings.lease() };
        let is_quiescent = replica.quiescence.is_quiescent();
        let is_kept =
            stator_mutants::is(Mutant::LeaseForEver) || is_quiescent && stator_mutants::is(Mutant::LeaseAsleep);
        replica.look(|metrics| {
            let term = metrics.current_term;
            if metrics.state != ServerState::Leader
                || applied_of(metrics).is_none_or(|applied| applied.term != term)
                    && !stator_mutants::is(Mutant::ReadBeforeOwnTerm)
                || replica.is_transferring(term) && !stator_mutants::is(Mutant::LeaseInTransfer)
            {
                return None;
            }
            if members::leads_alone(replica.id, metrics) || is_kept {
                return Some(Lease { term, left: full });
            }
            // The time at which openraft sent the last message that a quorum has acknowledged.
            let sent = metrics.last_quorum_acked?.into_inner().0;
            let left = (sent + full).checked_sub(now).filter(|left| !left.is_zero() && !is_quiescent)?;
            Some(Lease { term, left })
        })?
    }

    /// Lends a part of the lease to another node, which may then answer reads for this leader for `time`. `None`: the lease ends before.
    /// Leadership is not transferred in that time, and the group does not quiesce soon.
    pub fn lend_lease(&self, time: Duration) -> Option<Lease> {
        // Noted first: a transfer gives up the lease, and then looks at what is lent. So one of the two sees the other.
        self.0.lend(time);
        self.keep_active();
        self.lease().filter(|lease| lease.left >= time)
    }

    /// How long other nodes may still answer reads for this replica, also by what it lent before a restart.
    pub fn lent(&self) -> Duration {
        self.0.lent()
    }

    /// Confirms by a round of messages that this replica led at the time of the call, and waits until all entries committed by then are
    /// applied here. On the leader it wakes a quiescent group.
    pub async fn read_index(&self, deadline: Duration) -> Result<LogPosition, ConsensusError> {
        self.within(deadline, "asking a quorum", async {
            let running = members::running(&self.0).inspect_err(|_| self.seek())?;
            match running.look(|metrics| leadership(self.0.id, metrics).leads) {
                true => quiescence::wake(&self.0, &running),
                false => self.seek(),
            }
            match running.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                Ok(read) => Ok(position(read.log_id())),
                Err(RaftError::Fatal(fatal)) => Err(fatal_error(&fatal)),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                    Err(ConsensusError::NotLeader { leader: member(to.leader_id, to.leader_node) })
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    Err(ConsensusError::TimedOut("asking a quorum"))
                }
            }
        })
        .await
    }

    /// Changes the group to these members. New members join as learners; when the voters among them have caught up, all voters change at
    /// once. Members in neither list leave. Only on the leader of `term`: what the caller has found out in that term may be wrong in a
    /// later one. A leader that has to leave transfers its leadership and returns `NotLeader`: call the next leader. Safe to repeat.
    pub async fn change_members(
        &self,
        term: u64,
        voters: &[Member],
        learners: &[Member],
        deadline: Duration,
    ) -> Result<(), ConsensusError> {
        self.within(deadline, "changing members", async { members::change(&self.0, term, voters, learners).await })
            .await
    }

    /// Transfers leadership to another voter that is nearly up to date. The lease is given up first and for the rest of the term, as a
    /// late vote for the other one may still come. After an error other than `Refused` the group may have to elect a leader.
    pub async fn transfer(&self, to: ReplicaId, deadline: Duration) -> Result<(), ConsensusError> {
        self.within(deadline, "handing leadership over", members::transfer(&self.0, to)).await
    }

    /// The members as of the last entry that this replica has, committed or not. None while it is not running.
    pub fn members(&self) -> Members {
        self.0.look(|metrics| MembershipRecord::of(&metrics.membership_config).members()).unwrap_or_default()
    }

    /// Counts as a use of the group, which delays its quiescence. Does not wake a quiescent group.
    pub fn keep_active(&self) {
        self.0.quiescence.used(self.0.node.now());
    }

    pub fn activity(&self) -> Activity {
        match self.0.quiescence.is_quiescent() {
            false => Activity::Active,
            true if self.0.is_dormant() => Activity::Dormant,
            true => Activity::Quiescent,
        }
    }

    /// Whether this replica knows its leader. After its start, and after the death of its leader's node, it does not until it has
    /// searched for it. Meanwhile its state may be old.
    pub fn knows_leader(&self) -> bool {
        !self.0.leader_search.is_needed()
    }

    /// Whether this replica has had no contact with its group for some seconds, so that its state may be stale.
    ///
    /// - A follower has not heard its leader. It still names that leader, because it keeps its term until a majority
    ///   would vote for it.
    /// - A leader was not confirmed by a majority.
    ///
    /// Both are normal in a quiescent group, which sends no heartbeats: call [`Group::confirm_leadership`].
    pub fn is_cut_off(&self) -> bool {
        let replica = &self.0;
        if replica.leadership.borrow().leads {
            return !confirmation::is_recent(replica);
        }
        !confirmation::has_heard_leader(replica)
    }

    /// Whether this replica has applied what its leader had committed shortly before it was last heard. A leader has, once it has applied
    /// an entry of its own term.
    pub fn has_caught_up(&self) -> bool {
        let leadership = *self.0.leadership.borrow();
        self.0.look(applied_of).flatten().is_some_and(|applied| {
            leadership.leads && applied.term == leadership.term || self.0.catch_up.lock().is_done(applied.index)
        })
    }

    /// Whether this replica sends a snapshot. Another leader would have to begin it again.
    pub fn is_sending_snapshot(&self) -> bool {
        self.0.outgoing.is_sending(self.0.node.now())
    }

    /// For each replica to which this one is sending a snapshot, or has just sent one: the bytes that it has received.
    pub fn snapshot_progress(&self) -> std::collections::BTreeMap<ReplicaId, u64> {
        self.0.outgoing.received_bytes()
    }

    /// A client needs this group: a replica that does not know its leader searches for it at once.
    pub fn seek(&self) {
        leader_search::seek(&self.0);
    }

    /// Reads the durable position from disk; everything else is in memory.
    pub fn status(&self) -> Result<Status, ConsensusError> {
        let durable = self.0.state.durable()?;
        let activity = self.activity();
        let status = self.0.look(|metrics| Status {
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

    /// Why the replica's core died, if it did: the node must stop.
    pub fn failed(&self) -> Option<Failure> {
        self.0.failed()
    }

    /// Stops the replica, and waits until it touches neither its log nor its state any more. Its log stays: see `Groups::remove`.
    pub async fn close(&self) {
        let replica = &self.0;
        // No snapshot is being installed from here on.
        let mut incoming = replica.incoming.lock().await;
        *incoming = None;
        replica.stop(Core::Closed).await;
        quiescence::forget(replica);
        let mut replicas = replica.node.replicas.lock();
        // Its id may have been opened again by an impatient owner.
        if replicas.get(&replica.id).is_some_and(|open| Arc::ptr_eq(open, replica)) {
            replicas.remove(&replica.id);
            replica.node.metrics.groups.dec();
        }
    }

    async fn within<T>(
        &self,
        deadline: Duration,
        what: &'static str,
        work: impl Future<Output = Result<T, ConsensusError>>,
    ) -> Result<T, ConsensusError> {
        let environment = &self.0.node.environment;
        let work = runtime::scope(environment.clone(), work);
        environment.timeout(deadline, work).await.unwrap_or(Err(ConsensusError::TimedOut(what)))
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
        // The core dropped the answer, and still runs: the entry may be committed or not.
        Err(_) if replica.running().is_some_and(|running| running.look(is_alive)) => Err(ProposeError::Lost),
        Err(_) => Err(ProposeError::Stopped),
    }
}

fn is_alive(metrics: &RaftMetrics<Types>) -> bool {
    !matches!(&metrics.running_state, Err(Fatal::Stopped | Fatal::Panicked | Fatal::StorageError(_)))
}

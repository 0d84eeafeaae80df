//! One replica: its Raft instance, and the state that outlasts an instance.

use crate::{
    CACHE_LEASE_DURATION, ConsensusError, Failure, Leadership, LogPosition, SnapshotSource, StateMachine,
    adapter::{Instance, View},
    catch_up::CatchUp,
    check_quorum::CheckQuorum,
    confirmation::Confirmation,
    failover::Failover,
    leader_search::{self, LeaderSearch},
    leases::Leases,
    log_repair::repair_log,
    log_store::LogStore,
    node::Node,
    quiescence::{self, Quiescence},
    snapshot::{IncomingSnapshot, OutgoingSnapshots},
};
use parking_lot::{Mutex, RwLock};
use stator_environment::DiskError;
use stator_item::{PartitionId, ReplicaId};
use stator_mutants::Mutant;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

pub(crate) enum Core {
    Running(Arc<Instance>),
    /// A snapshot installation is in progress or was interrupted, so there is no usable state.
    Installing,
    Closed,
}

pub(crate) struct Replica {
    pub(crate) node: Arc<Node>,
    pub(crate) partition: PartitionId,
    pub(crate) id: ReplicaId,
    pub(crate) state: Arc<dyn StateMachine>,
    /// Held while entries are applied, because another task may take a snapshot or stop the replica.
    pub(crate) applying: Mutex<()>,
    core: RwLock<Core>,
    /// Has a permit for each further proposal that may be in flight.
    pub(crate) proposals: Arc<Semaphore>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// The snapshot being received. This lock is also held while starting or stopping a Raft instance.
    pub(crate) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    pub(crate) outgoing: OutgoingSnapshots,
    pub(crate) catch_up: Mutex<CatchUp>,
    pub(crate) leases: Leases,
    pub(crate) check_quorum: CheckQuorum,
    /// Held during a voter change, and from checking the target of a leadership transfer until the transfer starts.
    /// Otherwise a leader could transfer to a replica that was just removed as voter.
    pub(crate) voter_change_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) quiescence: Quiescence,
    pub(crate) confirmation: Confirmation,
    pub(crate) failover: Failover,
    pub(crate) leader_search: LeaderSearch,
    failed: Mutex<Option<Failure>>,
}

impl Replica {
    pub(crate) fn new(
        node: Arc<Node>,
        partition: PartitionId,
        id: ReplicaId,
        state: Arc<dyn StateMachine>,
    ) -> Arc<Replica> {
        let now = node.now();
        Arc::new(Replica {
            partition,
            id,
            applying: Mutex::new(()),
            state,
            core: RwLock::new(Core::Closed),
            proposals: Arc::new(Semaphore::new(node.settings.proposals_max)),
            leadership: watch::Sender::new(Leadership::default()),
            incoming: tokio::sync::Mutex::new(None),
            outgoing: OutgoingSnapshots::default(),
            catch_up: Mutex::default(),
            leases: Leases::new(&node),
            check_quorum: CheckQuorum::default(),
            voter_change_lock: Arc::default(),
            quiescence: Quiescence::new(now),
            confirmation: Confirmation::default(),
            failover: Failover::default(),
            leader_search: LeaderSearch::default(),
            failed: Mutex::new(None),
            node,
        })
    }

    pub(crate) fn log(&self) -> LogStore {
        self.node.log_of(self.id)
    }

    /// Fails with `Stopped` if the replica has stopped or is installing a snapshot.
    pub(crate) fn instance(&self) -> Result<Arc<Instance>, ConsensusError> {
        if let Core::Running(instance) = &*self.core.read() {
            Ok(instance.clone())
        } else {
            Err(ConsensusError::Stopped)
        }
    }

    /// Calls `read` with the Raft state. Returns `None` if the replica has stopped or is installing a snapshot.
    ///
    /// `read` must not call the state machine or use the leadership channel, because their users call this method.
    pub(crate) fn read<T>(&self, read: impl FnOnce(View<'_>) -> T) -> Option<T> {
        if let Core::Running(instance) = &*self.core.read() { Some(instance.read(read)) } else { None }
    }

    /// Returns the position of the last log entry, if the replica is running.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.instance().ok()?.last()
    }

    pub(crate) fn is_installing(&self) -> bool {
        matches!(&*self.core.read(), Core::Installing)
    }

    /// Takes a snapshot between two batches of entries.
    pub(crate) fn pin(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        let _applying = self.applying.lock();
        self.state.snapshot()
    }

    /// Returns the index of the last applied entry, or 0 if there is no usable state.
    pub(crate) fn applied_index(&self) -> u64 {
        self.read(|raft| raft.applied()).flatten().map_or(0, |applied| applied.index)
    }

    pub(crate) fn failed(&self) -> Option<Failure> {
        self.failed.lock().clone()
    }

    /// Stops the replica, and reports a failure that stops the node.
    pub(crate) fn fail(&self, reason: String) {
        let failure = Failure { replica: self.id, reason };
        self.failed.lock().get_or_insert_with(|| failure.clone());
        self.node.report(failure);
        // Do not wait for the state machine as `stop` does, because it may hang on the same disk.
        self.replace(Core::Closed);
    }

    fn replace(&self, then: Core) {
        let mut core = self.core.write();
        let before = std::mem::replace(&mut *core, if self.failed.lock().is_some() { Core::Closed } else { then });
        drop(core);
        if let Core::Running(instance) = before {
            instance.stop();
        }
        self.publish_leadership();
    }

    /// Replaces the Raft instance with `then`. On return, that instance writes neither to the log nor to the state.
    pub(crate) fn stop(&self, then: Core) {
        self.replace(then);
        drop(self.applying.lock());
    }

    /// Like [`stop`](Replica::stop), if the replica is running and `condition` holds. The log does not change in
    /// between. Returns whether the replica was stopped.
    pub(crate) fn stop_if(&self, then: Core, condition: impl FnOnce() -> bool) -> bool {
        let stops = self.instance().is_ok_and(|instance| instance.context.stop_if(condition));
        if stops {
            self.stop(then);
        }
        stops
    }

    /// Starts a Raft instance from the stored log and state, unless a snapshot installation is incomplete.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), ConsensusError> {
        let log = self.log();
        let summary = log.summary()?;
        *self.catch_up.lock() = CatchUp::default();
        if summary.is_installing() {
            self.leases.start_no_vote_period();
            self.stop(Core::Installing);
            return Ok(());
        }
        let applied = self.state.applied()?;
        repair_log(&log, applied.position)?;
        // A replica that never stored a vote or an entry has acknowledged no leader lease, so it may vote immediately.
        // The same holds for a vote of term 0, with which a replica starts that inherits its state.
        let is_fresh = summary
            .vote
            .map_or(summary.last.is_none() && applied.position.is_none(), |vote| vote.term == 0 && vote.candidate == 0);
        let vote = summary.vote.unwrap_or_default();
        // openraft assumes that the whole log is durable, but an earlier instance may have left writes pending.
        if self.node.unsynced.includes(self.id) {
            log.save_vote_durably(vote).await?;
        }
        let instance = Instance::start(self, vote).await?;
        let is_sole = instance.read(|raft| raft.is_sole_voter());
        // A sole voter becomes leader again immediately, while leases that it granted to caching nodes before its
        // restart may still be valid.
        if is_sole && !is_fresh && !stator_mutants::is(Mutant::ForgetCacheLeases) {
            self.leases.record_cache_lease(CACHE_LEASE_DURATION);
        }
        // The replica may have acknowledged a leader's lease before its restart. Even a sole voter may have, because a
        // leader keeps its office when it commits its own removal.
        let may_have_followed = !is_fresh && (!is_sole || vote.candidate != self.id.0);
        if may_have_followed && !stator_mutants::is(Mutant::VoteAfterRestart) {
            self.leases.start_no_vote_period();
        }
        let is_active = is_fresh || is_sole;
        if !is_active {
            quiescence::start_quiescent(self);
        }
        self.replace(Core::Running(instance.clone()));
        self.node.spawn("raft leadership", instance.watch());
        if is_sole && !may_have_followed {
            instance.campaign();
        }
        if is_active {
            quiescence::wake(self)
        } else {
            leader_search::forget_leader(self)
        }
        Ok(())
    }

    /// Publishes the current leadership. It is read under the channel's lock, so concurrent calls cannot publish an
    /// older value last.
    pub(crate) fn publish_leadership(&self) {
        let (metrics, mut is_elected) = (&self.node.metrics, false);
        self.leadership.send_if_modified(|before| {
            let now = self.read(|raft| raft.leadership()).unwrap_or_default();
            if *before == now {
                return false;
            }
            if now.leader.is_some() && (now.term, now.leader) != (before.term, before.leader) {
                metrics.leader_changes.inc();
            }
            if before.leads != now.leads {
                let (mut leaders, key) = (self.node.leaders.lock(), (self.partition, self.id));
                _ = if now.leads { leaders.insert(key) } else { leaders.remove(&key) };
                metrics.groups_led.set(leaders.len() as i64);
            }
            (*before, is_elected) = (now, now.leads);
            true
        });
        if is_elected {
            leader_search::on_elected(self);
        }
    }
}

pub(crate) fn refuse_early_votes(replica: &Replica) -> Result<(), String> {
    if replica.leases.may_vote() {
        Ok(())
    } else {
        Err("the replica has just started and does not vote yet".to_owned())
    }
}

//! One replica: its Raft state behind a lock, and the state that outlasts a Raft instance.
//!
//! The lock is held only briefly, and never while calling the state machine or publishing the leadership. So callers
//! may hold their own locks, or borrow the leadership, when they use a [`Group`](crate::Group).

use crate::{
    CACHE_LEASE_DURATION, CLOCK_RATIO, ConsensusError, Failure, Leadership, StateMachine,
    apply::{self, LockedStateMachine},
    catch_up::CatchUp,
    confirmation::Confirmation,
    driver::Event,
    leader_search::{self, LeaderSearch},
    log_repair::repair_log,
    log_store::LogStore,
    node::Node,
    quiescence::{self, Quiescence},
    raft::{Leading, Raft},
    snapshot::{IncomingSnapshot, OutgoingSnapshots},
};
use parking_lot::Mutex;
use stator_item::{PartitionId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

pub(crate) enum Core {
    Running(Box<Raft>),
    /// A snapshot installation is in progress or was interrupted, so there is no usable state.
    Installing,
    Closed,
}

pub(crate) struct Replica {
    pub(crate) node: Arc<Node>,
    pub(crate) partition: PartitionId,
    pub(crate) id: ReplicaId,
    pub(crate) state: Arc<dyn StateMachine>,
    pub(crate) gate: LockedStateMachine,
    core: Mutex<Core>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// The snapshot being received. This lock is also held while starting or stopping a Raft instance.
    pub(crate) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    pub(crate) outgoing: OutgoingSnapshots,
    pub(crate) catch_up: Mutex<CatchUp>,
    leases: Leases,
    /// Held during a voter change, and from checking the target of a leadership transfer until the transfer starts.
    /// Otherwise a leader could transfer to a replica that was just removed as voter.
    pub(crate) voter_change_lock: tokio::sync::Mutex<()>,
    pub(crate) quiescence: Quiescence,
    pub(crate) confirmation: Confirmation,
    pub(crate) leader_search: LeaderSearch,
    failed: Mutex<Option<Failure>>,
}

/// The state that prevents conflicting leader leases, and that tracks the leases granted to caching nodes.
struct Leases {
    /// End of the no-vote period after a start: the replica does not vote before this time on the node's monotonic
    /// clock.
    votes_from: Mutex<Duration>,
    /// The last term in which a leadership transfer was attempted. The leader has no lease for the rest of that term,
    /// because a vote request from the target may still be in flight, and voters grant it even while the lease is
    /// valid.
    transfer_term: AtomicU64,
    /// When the last lease that this replica granted to a caching node expires, in milliseconds on the node's monotonic
    /// clock.
    cache_lease_until_ms: AtomicU64,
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
            gate: LockedStateMachine::new(state.clone()),
            state,
            core: Mutex::new(Core::Closed),
            leadership: watch::Sender::new(Leadership::default()),
            incoming: tokio::sync::Mutex::new(None),
            outgoing: OutgoingSnapshots::default(),
            catch_up: Mutex::default(),
            leases: Leases {
                votes_from: Mutex::new(now),
                transfer_term: AtomicU64::new(0),
                cache_lease_until_ms: AtomicU64::new(0),
            },
            voter_change_lock: tokio::sync::Mutex::new(()),
            quiescence: Quiescence::new(now),
            confirmation: Confirmation::default(),
            leader_search: LeaderSearch::default(),
            failed: Mutex::new(None),
            node,
        })
    }

    pub(crate) fn log(&self) -> LogStore {
        self.node.log_of(self.id)
    }

    /// Calls `read` with the Raft state. Returns `None` if the replica has stopped or is installing a snapshot.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Raft) -> T) -> Option<T> {
        if let Core::Running(raft) = &*self.core.lock() { Some(read(raft)) } else { None }
    }

    /// Calls `update` with the Raft state and the time, and then starts the work that results from it. Returns `None`
    /// if the replica has stopped or is installing a snapshot.
    pub(crate) fn update<T>(self: &Arc<Self>, update: impl FnOnce(&mut Raft, Duration) -> T) -> Option<T> {
        let (result, instance, effects) = self.catch_panic(|| {
            let Core::Running(raft) = &mut *self.core.lock() else { return None };
            // Read the clock under the lock, so that successive calls never see it go back.
            Some((update(raft, self.node.now()), raft.instance(), raft.take_effects()))
        })??;
        if effects.needs_round {
            // A send fails only if the node has stopped.
            _ = self.node.events.send(Event::Ready(self.id));
        }
        if let Some(next) = effects.apply {
            apply::start(self, instance, next);
        }
        if let Some(leadership) = effects.leadership {
            if leadership.leads {
                leader_search::on_elected(self);
            }
            self.publish_leadership();
        }
        Some(result)
    }

    /// Like [`update`](Replica::update), for an operation of the leader.
    ///
    /// # Errors
    /// `NotLeader` or `Stopped`, without calling `update`.
    pub(crate) fn lead<T>(
        self: &Arc<Self>,
        update: impl FnOnce(&mut Leading<'_>, Duration) -> T,
    ) -> Result<T, ConsensusError> {
        let result = self.update(|raft, now| raft.leading().map(|mut leading| update(&mut leading, now)));
        result.ok_or(ConsensusError::Stopped)?.map_err(|leader| ConsensusError::NotLeader { leader })
    }

    /// Like [`update`](Replica::update), but does nothing if `instance` has been replaced.
    pub(crate) fn update_instance(self: &Arc<Self>, instance: u64, update: impl FnOnce(&mut Raft, Duration)) {
        self.update(|raft, now| (raft.instance() == instance).then(|| update(raft, now)));
    }

    /// Stops the replica and the node if `work` panics, because it may have left the state inconsistent.
    pub(crate) fn catch_panic<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        catch_unwind(AssertUnwindSafe(work))
            .map_err(|_| self.fail("Raft or its state machine panicked".to_owned()))
            .ok()
    }

    pub(crate) fn is_installing(&self) -> bool {
        matches!(&*self.core.lock(), Core::Installing)
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.no_vote_left().is_zero()
    }

    /// Returns how much longer this replica refuses to vote. The delay protects leader leases that the replica
    /// acknowledged before its restart.
    pub(crate) fn no_vote_left(&self) -> Duration {
        self.leases.votes_from.lock().saturating_sub(self.node.now())
    }

    pub(crate) fn start_no_vote_period(&self) {
        *self.leases.votes_from.lock() = self.node.now() + self.node.settings.no_vote();
    }

    /// Returns the index of the last applied entry, or 0 if there is no usable state.
    pub(crate) fn applied_index(&self) -> u64 {
        self.read(Raft::applied).flatten().map_or(0, |applied| applied.index)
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
        *self.core.lock() = Core::Closed;
        self.publish_leadership();
    }

    /// Like [`fail`](Replica::fail), but ignores the error if `instance` has been replaced.
    pub(crate) fn fail_instance(&self, instance: u64, reason: String) {
        if self.read(Raft::instance) == Some(instance) {
            self.fail(reason);
        }
    }

    /// Replaces the Raft instance with `then`. On return, that instance writes neither to the log nor to the state.
    pub(crate) fn stop(&self, then: Core) {
        *self.core.lock() = then;
        self.gate.set_owner(None);
        self.publish_leadership();
    }

    /// Stops the Raft instance for a snapshot installation if `is_needed` agrees. Returns whether the replica is now
    /// installing.
    pub(crate) fn stop_to_install(&self, is_needed: impl FnOnce(&Raft) -> bool) -> bool {
        let mut core = self.core.lock();
        match &*core {
            Core::Running(raft) if is_needed(raft) => *core = Core::Installing,
            other => return matches!(other, Core::Installing),
        }
        drop(core);
        self.stop(Core::Installing);
        true
    }

    /// Starts a Raft instance from the stored log and state, unless a snapshot installation is incomplete.
    pub(crate) fn start(self: &Arc<Self>) -> Result<(), ConsensusError> {
        let log = self.log();
        let summary = log.summary()?;
        *self.catch_up.lock() = CatchUp::default();
        if summary.is_installing() {
            self.start_no_vote_period();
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
        let mut raft = Raft::open(self.node.clone(), self.id, &applied)?;
        let is_sole = raft.membership().is_sole_voter(self.id.0);
        // A sole voter becomes leader again immediately, while leases that it granted to caching nodes before its
        // restart may still be valid.
        if is_sole && !is_fresh && !stator_mutants::is(Mutant::ForgetCacheLeases) {
            self.record_cache_lease(CACHE_LEASE_DURATION);
        }
        // The replica may have acknowledged a leader's lease before its restart. Even a sole voter may have, because a
        // leader keeps its office when it commits its own removal.
        let may_have_followed = !is_fresh && (!is_sole || raft.vote().candidate != self.id.0);
        if may_have_followed && !stator_mutants::is(Mutant::VoteAfterRestart) {
            self.start_no_vote_period();
        }
        let is_active = is_fresh || is_sole;
        if !is_active {
            quiescence::start_quiescent(self);
        }
        self.gate.set_owner(Some(raft.instance()));
        let mut core = self.core.lock();
        // Write under the lock, because the driver ignores the completion of a write until the instance is in place.
        if self.node.unsynced.includes(self.id) {
            raft.await_earlier_writes();
        }
        *core = Core::Running(Box::new(raft));
        drop(core);
        // This call also publishes the leadership of the stored vote.
        self.update(|raft, now| (is_sole && !may_have_followed).then(|| raft.campaign(now)));
        if is_active {
            quiescence::wake(self)
        } else {
            leader_search::forget_leader(self)
        }
        Ok(())
    }

    /// Publishes the current leadership. It is read under the channel's lock, so concurrent calls cannot publish an
    /// older value last.
    fn publish_leadership(&self) {
        let metrics = &self.node.metrics;
        self.leadership.send_if_modified(|before| {
            let now = self.read(Raft::leadership).unwrap_or_default();
            if *before == now {
                return false;
            }
            if now.leader.is_some() && (now.term, now.leader) != (before.term, before.leader) {
                metrics.leader_changes.inc();
            }
            match (before.leads, now.leads) {
                (false, true) => _ = metrics.groups_led.inc(),
                (true, false) => _ = metrics.groups_led.dec(),
                _ => {}
            }
            *before = now;
            true
        });
    }

    pub(crate) fn record_transfer(&self, term: u64) {
        self.leases.transfer_term.fetch_max(term, Ordering::SeqCst);
    }

    /// Records a lease granted to a caching node for the duration `time`. Must be called before the leader lease is
    /// checked.
    pub(crate) fn record_cache_lease(&self, time: Duration) {
        let until = self.node.now() + CLOCK_RATIO * time;
        self.leases.cache_lease_until_ms.fetch_max(until.as_millis() as u64 + 1, Ordering::SeqCst);
    }

    /// Returns the time until all leases that this replica granted to caching nodes have expired.
    pub(crate) fn cache_lease_remaining(&self) -> Duration {
        Duration::from_millis(self.leases.cache_lease_until_ms.load(Ordering::SeqCst)).saturating_sub(self.node.now())
    }

    /// Returns whether this replica started a leadership transfer in `term`. If so, it has no lease in that term, even
    /// if the transfer fails.
    pub(crate) fn is_transferring(&self, term: u64) -> bool {
        self.leases.transfer_term.load(Ordering::SeqCst) == term
    }
}

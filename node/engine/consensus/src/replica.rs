//! One replica: its Raft core (the openraft instance that runs it) and the state kept outside that core.
//!
//! A follower that has long been quiescent drops its core ([`Core::Unloaded`]), and the next message rebuilds the core
//! from the log and state. After contact with its leader, a follower must not vote for a fixed period, which protects
//! the leader's lease. The new core does not know the time of that contact, but still cannot vote too early:
//! `votes_from` is kept, and the last contact is at least two such periods old, because every message from the leader
//! wakes the replica.

use crate::{
    CACHE_LEASE_DURATION, CLOCK_RATIO, ConsensusError, Failure, Leadership, LogPosition, StateMachine,
    catch_up::CatchUp,
    check_quorum::CheckQuorum,
    confirmation::Confirmation,
    leader_search::{self, LeaderSearch},
    link::LinkFactory,
    log_repair::repair_log,
    log_store::LogStore,
    node::Node,
    quiescence::{self, Quiescence},
    raft_types::{MembershipRecord, Raft, Types, member, position},
    runtime,
    snapshot::{IncomingSnapshot, OutgoingSnapshots},
    state::{LockedStateMachine, State},
};
use openraft::{
    Config, RaftMetrics, ServerState, SnapshotPolicy, StepDownPolicy,
    async_runtime::watch::WatchReceiver,
    errors::Fatal,
    type_config::alias::{StoredMembershipOf, VoteOf, WatchReceiverOf},
};
use parking_lot::{Mutex, RwLock};
use stator_environment::DiskError;
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Semaphore, watch};

/// Slots in a Raft core's queue beyond those for proposals, so that proposals never block votes and appends.
const CORE_MESSAGES_MARGIN: u64 = 1_024;
/// Capacity of a Raft core's notification queue, which must never fill up because the core also sends to itself. Memory
/// is allocated on demand, and ticks are paused while the core may be blocked on the disk.
const NOTIFICATIONS_MAX: u64 = 1 << 22;

/// A running Raft core (an openraft instance) and the metrics that it publishes.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) raft: Raft,
    /// Distinguishes the successive openraft instances of one replica.
    number: u64,
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
}

impl Running {
    /// Calls `read` with the Raft core's latest published metrics, without sending a message to the core.
    pub(crate) fn with_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> T {
        read(&self.metrics.borrow_watched())
    }
}

pub(crate) enum Core {
    Running(Running),
    /// The Raft core was dropped to save memory. Its last metrics are still valid.
    Unloaded(Box<RaftMetrics<Types>>),
    /// A snapshot installation is in progress or was interrupted, so there is no usable state.
    Installing,
    Closed,
}

pub(crate) struct Replica {
    pub(crate) node: Arc<Node>,
    pub(crate) partition: PartitionId,
    pub(crate) id: ReplicaId,
    pub(crate) state: Arc<dyn StateMachine>,
    pub(crate) gate: Arc<LockedStateMachine>,
    core: RwLock<Core>,
    cores: AtomicU64,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Limits the number of proposals that are not yet applied.
    pub(crate) proposal_permits: Arc<Semaphore>,
    /// The snapshot being received. This lock is also held while starting or stopping the Raft core.
    pub(crate) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    pub(crate) outgoing: OutgoingSnapshots,
    pub(crate) catch_up: Mutex<CatchUp>,
    leases: Leases,
    /// Held during a voter change, and from checking the target of a leadership transfer until the transfer starts.
    /// Otherwise a leader could transfer to a replica that was just removed as voter. If the leader were the only voter
    /// left, it would wait for that replica forever.
    pub(crate) voter_change_lock: tokio::sync::Mutex<()>,
    pub(crate) quiescence: Quiescence,
    pub(crate) check_quorum: CheckQuorum,
    pub(crate) confirmation: Confirmation,
    pub(crate) leader_search: LeaderSearch,
    /// Requests a purge of all applied entries, because openraft sends a follower a snapshot only after the entries
    /// that it needs are purged.
    pub(crate) purge_all: AtomicBool,
    failed: Mutex<Option<Failure>>,
}

/// The state that prevents conflicting leader leases, and that tracks the leases granted to caching nodes.
struct Leases {
    /// End of the no-vote period: the replica does not vote before this time on the node's monotonic clock.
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
            core: RwLock::new(Core::Closed),
            cores: AtomicU64::new(0),
            leadership: watch::Sender::new(Leadership::default()),
            proposal_permits: Arc::new(Semaphore::new(node.settings.proposals_max)),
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
            check_quorum: CheckQuorum::default(),
            confirmation: Confirmation::default(),
            leader_search: LeaderSearch::default(),
            purge_all: AtomicBool::new(false),
            failed: Mutex::new(None),
            node,
        })
    }

    pub(crate) fn log(&self) -> LogStore {
        self.node.log_of(self.id)
    }

    pub(crate) fn running(&self) -> Option<Running> {
        match &*self.core.read() {
            Core::Running(running) => Some(running.clone()),
            Core::Unloaded(_) | Core::Installing | Core::Closed => None,
        }
    }

    /// Returns the running openraft instance, starting one first if the previous one was dropped to save memory.
    pub(crate) async fn ensure_core(self: &Arc<Self>) -> Result<Running, ConsensusError> {
        if let Some(running) = self.running() {
            return Ok(running);
        }
        let _guard = self.incoming.lock().await;
        if self.is_unloaded() {
            let (running, _) = self.create_core(true).await.inspect_err(|error| self.fail(error.to_string()))?;
            self.run(&running);
            self.quiescence.core_started(self.node.now());
            // An append may have woken the replica while it was dropping its previous Raft core.
            if !self.quiescence.is_quiescent() {
                quiescence::wake(self, &running);
            }
            // Wait briefly, because openraft counts its own start as contact with the leader and would reject a vote
            // request at that same instant.
            self.node.environment.sleep(Duration::from_millis(1)).await;
        }
        self.running().ok_or(ConsensusError::Stopped)
    }

    /// Calls `read` with the latest Raft metrics. Returns `None` if the replica is closed or installing a snapshot.
    pub(crate) fn with_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> Option<T> {
        match &*self.core.read() {
            Core::Running(running) => Some(running.with_metrics(read)),
            Core::Unloaded(last) => Some(read(last)),
            Core::Installing | Core::Closed => None,
        }
    }

    pub(crate) fn is_installing(&self) -> bool {
        matches!(&*self.core.read(), Core::Installing)
    }

    pub(crate) fn is_unloaded(&self) -> bool {
        matches!(&*self.core.read(), Core::Unloaded(_))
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
        self.with_metrics(applied_of).flatten().map_or(0, |applied| applied.index)
    }

    pub(crate) fn failed(&self) -> Option<Failure> {
        self.failed.lock().clone()
    }

    pub(crate) fn fail(&self, reason: String) {
        let failure = Failure { replica: self.id, reason };
        self.failed.lock().get_or_insert_with(|| failure.clone());
        self.node.report(failure);
    }

    /// Stops the running openraft instance, sets the replica's state to `then`, and waits until the instance has
    /// stopped.
    pub(crate) async fn stop(&self, then: Core) {
        let before = self.replace(then);
        self.publish(Leadership::default());
        if let Core::Running(running) = before {
            self.shut_down(&running).await;
        }
    }

    async fn shut_down(&self, running: &Running) {
        let stopped = runtime::scope(self.node.environment.clone(), running.raft.shutdown()).await;
        self.gate.fence();
        if let Err(error) = stopped {
            tracing::warn!(replica = self.id.0, %error, "a replica's Raft task did not shut down cleanly");
        }
    }

    /// Unloads a quiescent follower: drops its Raft core but keeps the core's last metrics.
    pub(crate) async fn drop_core(&self) {
        // If the lock is already held, a message handler is starting or stopping this replica's openraft instance right
        // now.
        let Ok(_guard) = self.incoming.try_lock() else { return };
        let Some(running) = self.running() else { return };
        self.replace(Core::Unloaded(Box::new(running.with_metrics(Clone::clone))));
        self.shut_down(&running).await;
        let mut last = running.with_metrics(Clone::clone);
        last.running_state = Ok(());
        self.publish(leadership(self.id, &last));
        self.replace(Core::Unloaded(Box::new(last)));
    }

    /// Starts the Raft core from the stored log and state, unless a snapshot installation is incomplete.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), ConsensusError> {
        let log = self.log();
        let summary = log.summary()?;
        *self.catch_up.lock() = CatchUp::default();
        if summary.is_installing() {
            self.start_no_vote_period();
            self.replace(Core::Installing);
            return Ok(());
        }
        let applied = self.state.applied()?.position;
        repair_log(&log, applied)?;
        // A replica that never stored a vote or an entry has acknowledged no leader lease, so it may vote immediately.
        // The same holds for a vote of term 0, with which a replica starts that inherits its state.
        let is_fresh = summary
            .vote
            .map_or(summary.last.is_none() && applied.is_none(), |vote| vote.term == 0 && vote.candidate == 0);
        let (running, is_sole) = self.create_core(is_fresh).await?;
        // A sole voter becomes leader again immediately, while leases that it granted to caching nodes before its
        // restart may still be valid.
        if is_sole && !is_fresh && !stator_mutants::is(stator_mutants::Mutant::ForgetCacheLeases) {
            self.record_cache_lease(CACHE_LEASE_DURATION);
        }
        if is_fresh || is_sole {
            running.raft.runtime_config().elect(true);
            self.run(&running);
            quiescence::wake(self, &running);
        } else {
            self.refuse_votes(&running);
            quiescence::start_quiescent(self);
            self.run(&running);
            leader_search::forget_leader(self);
        }
        Ok(())
    }

    /// Creates a Raft core that does not tick yet. Also returns whether the replica is its group's only voter.
    async fn create_core(&self, enable_elect: bool) -> Result<(Running, bool), ConsensusError> {
        let state = State::new(self.gate.clone())?;
        let config = Arc::new(self.config(enable_elect)?);
        let links = LinkFactory::new(&self.node, self.id);
        let id = self.id;
        let created = async {
            let raft = Raft::new(id.0, config, links, self.log(), state).await?;
            // openraft publishes its metrics before it responds to this call, so they are available afterwards.
            let is_sole = raft.with_raft_state(move |state| {
                MembershipRecord::of(state.membership_state.effective()).is_sole_voter(id)
            });
            Ok((is_sole.await?, raft))
        };
        let created: Result<(bool, Raft), Fatal<Types>> = runtime::scope(self.node.environment.clone(), created).await;
        let (is_sole, raft) = created.map_err(|error| fatal_error(&error))?;
        let number = self.cores.fetch_add(1, Ordering::Relaxed);
        Ok((Running { metrics: raft.metrics(), raft, number }, is_sole))
    }

    /// Installs `running` as the replica's Raft core and spawns a task that publishes its leadership changes.
    fn run(self: &Arc<Self>, running: &Running) {
        self.replace(Core::Running(running.clone()));
        let (replica, running) = (self.clone(), running.clone());
        self.node.spawn("raft leadership", async move { replica.watch_leadership(running).await });
    }

    fn replace(&self, core: Core) -> Core {
        let unloaded = &self.node.metrics.groups_unloaded;
        if matches!(core, Core::Unloaded(_)) {
            unloaded.inc();
        }
        let before = std::mem::replace(&mut *self.core.write(), core);
        if matches!(before, Core::Unloaded(_)) {
            unloaded.dec();
        }
        before
    }

    /// Starts the no-vote period, in which the replica neither votes nor campaigns, because it may have acknowledged a
    /// leader's lease before its restart. A sole voter has no other leader and does not need this period.
    fn refuse_votes(self: &Arc<Self>, running: &Running) {
        if stator_mutants::is(stator_mutants::Mutant::VoteAfterRestart) {
            running.raft.runtime_config().elect(true);
            return;
        }
        self.start_no_vote_period();
        let (replica, raft) = (self.clone(), running.raft.clone());
        self.node.spawn("raft no-vote time", async move {
            while !replica.may_vote() {
                replica.node.environment.sleep(replica.no_vote_left().max(Duration::from_millis(1))).await;
            }
            raft.runtime_config().elect(true);
        });
    }

    fn config(&self, enable_elect: bool) -> Result<Config, ConsensusError> {
        let settings = &self.node.settings;
        let config = Config {
            cluster_name: "stator".to_owned(),
            heartbeat_interval: settings.heartbeat_ms,
            election_timeout_min: settings.election_ms_min,
            election_timeout_max: settings.election_ms_max,
            snapshot_policy: SnapshotPolicy::Never,
            // Only the background purge task purges the log. openraft must never do so on its own.
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(settings.proposals_max as u64 + CORE_MESSAGES_MARGIN),
            notification_channel_size: Some(NOTIFICATIONS_MAX),
            state_machine_channel_size: Some(CORE_MESSAGES_MARGIN),
            enable_elect,
            enable_tick: false,
            enable_pre_vote: Some(true),
            // Do not resume leadership after a restart: a leader that crashed before its fsync could write two
            // different entries with the same term and index.
            enable_leader_restore: Some(false),
            // A follower's log can shrink: it is discarded for a snapshot, which may then be interrupted.
            allow_log_reversion: Some(true),
            // Do not let openraft make a removed leader step down, because the resulting election would ignore the
            // leader lease. The caller transfers leadership instead.
            removed_leader_step_down: StepDownPolicy::Never,
            backoff: format!("{}ms", settings.heartbeat_ms),
            ..Config::default()
        };
        config.validate().map_err(|error| ConsensusError::Refused(error.to_string()))
    }

    /// Publishes leadership changes until the Raft core stops, then reports any fatal error.
    async fn watch_leadership(self: Arc<Self>, running: Running) {
        let mut server = running.raft.server_metrics();
        loop {
            // Read openraft's `server_metrics`, because its full metrics are updated later and without waking this
            // task.
            let now = {
                let metrics = server.borrow_watched();
                leadership_of(self.id, &metrics.vote, metrics.state, metrics.current_leader, &metrics.membership_config)
            };
            if now.leads {
                leader_search::on_elected(&self, &running);
            }
            self.publish_if_current(&running, now);
            if server.changed().await.is_err() {
                break;
            }
        }
        if let Err(fatal) = running.with_metrics(|metrics| metrics.running_state.clone())
            && fatal != Fatal::Stopped
        {
            self.publish_if_current(&running, Leadership::default());
            self.fail(fatal.to_string());
        }
    }

    /// Publishes the leadership reported by `running`, unless that Raft core has since been replaced.
    fn publish_if_current(&self, running: &Running, now: Leadership) {
        let core = self.core.read();
        if matches!(&*core, Core::Running(current) if current.number == running.number) {
            self.publish(now);
        }
    }

    pub(crate) fn publish(&self, now: Leadership) {
        let metrics = &self.node.metrics;
        self.leadership.send_if_modified(|before| {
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

    /// Returns whether this replica started a leadership transfer in `term`. If so, openraft sends no more heartbeats
    /// in that term, even if the transfer fails.
    pub(crate) fn is_transferring(&self, term: u64) -> bool {
        self.leases.transfer_term.load(Ordering::SeqCst) == term
    }
}

pub(crate) fn leadership(id: ReplicaId, metrics: &RaftMetrics<Types>) -> Leadership {
    leadership_of(id, &metrics.vote, metrics.state, metrics.current_leader, &metrics.membership_config)
}

fn leadership_of(
    id: ReplicaId,
    vote: &VoteOf<Types>,
    state: ServerState,
    leader: Option<u64>,
    membership: &StoredMembershipOf<Types>,
) -> Leadership {
    let leads = state == ServerState::Leader && vote.committed && leader == Some(id.0);
    let node = leader.and_then(|leader| membership.get_node(&leader).copied());
    Leadership { term: vote.leader_id.term, leader: member(leader, node), leads }
}

pub(crate) fn leader_of(metrics: &RaftMetrics<Types>) -> Option<(ReplicaId, NodeId)> {
    leadership(ReplicaId(metrics.id), metrics).leader
}

pub(crate) fn fatal_error(error: &Fatal<Types>) -> ConsensusError {
    match error {
        Fatal::StorageError(error) => {
            ConsensusError::Disk(DiskError::Failed { action: "run a replica", reason: error.to_string() })
        }
        Fatal::Panicked | Fatal::Stopped => ConsensusError::Stopped,
    }
}

/// Returns the position of the last applied entry.
pub(crate) fn applied_of(metrics: &RaftMetrics<Types>) -> Option<LogPosition> {
    metrics.last_applied.as_ref().map(position)
}

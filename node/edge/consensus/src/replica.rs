//! One replica: the openraft core that runs it, and state beside that core.
//!
//! A follower that was quiescent for long needs no core ([`Core::Dormant`]). A core can be made from log and state at any time, and the
//! first message makes one. No promise is forgotten by that. `votes_from` is kept. And a core promises its leader not to vote for others
//! for the no-vote time, but the last message of the leader came at least twice that time ago, as each message wakes the replica.

use crate::{
    CLOCK_RATIO, ConsensusError, Failure, LENT_FOR, Leadership, LogPosition, StateMachine,
    catch_up::CatchUp,
    check_quorum::CheckQuorum,
    confirmation::Confirmation,
    encoding::PurgeMark,
    leader_search::{self, LeaderSearch},
    link::Links,
    log_store::LogStore,
    node::Node,
    quiescence::{self, Quiescence},
    raft_types::{MembershipRecord, Raft, Types, member, position},
    runtime,
    snapshot::{Incoming, Outgoing},
    state::{Gate, State},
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

/// Messages that may wait for one core beside proposals, so that proposals never lock out votes and appends.
const CORE_MESSAGES_MARGIN: u64 = 1_024;
/// A core sends notifications to itself, too, so their queue must never be full. It takes memory only as it fills, and `tend.rs` keeps
/// ticks out of it while the core may be waiting for the disk.
const NOTIFICATIONS_MAX: u64 = 1 << 22;

/// A core that runs, and the metrics that it publishes.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) raft: Raft,
    /// Tells the cores of this replica apart.
    number: u64,
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
}

impl Running {
    /// Reads the metrics that the core published last. Sends it no message.
    pub(crate) fn look<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> T {
        read(&self.metrics.borrow_watched())
    }
}

pub(crate) enum Core {
    Running(Running),
    /// The replica needs no core. The metrics of the last one are still true.
    Dormant(Box<RaftMetrics<Types>>),
    /// A snapshot is being installed, or broke off, so there is no usable state.
    Installing,
    Closed,
}

pub(crate) struct Replica {
    pub(crate) node: Arc<Node>,
    pub(crate) partition: PartitionId,
    pub(crate) id: ReplicaId,
    pub(crate) state: Arc<dyn StateMachine>,
    pub(crate) gate: Arc<Gate>,
    core: RwLock<Core>,
    cores: AtomicU64,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Room for proposals that are not yet applied.
    pub(crate) room: Arc<Semaphore>,
    /// The snapshot that is coming in. The lock is also held to start or stop the core.
    pub(crate) incoming: tokio::sync::Mutex<Option<Incoming>>,
    pub(crate) outgoing: Outgoing,
    pub(crate) catch_up: Mutex<CatchUp>,
    /// The replica does not vote before this time on the elapsed clock.
    votes_from: Mutex<Duration>,
    /// The last term in which a transfer was tried. A vote for the new leader may be under way for as long as that term lasts, and
    /// such votes ignore the no-vote time: so there is no lease in that term any more.
    transfer_term: AtomicU64,
    /// Held from the look at a transfer's target until the transfer has begun, and while voters change. A leader that transferred to
    /// a replica which had just lost its vote would wait for it for ever, if it is the only voter left.
    pub(crate) choosing_voters: tokio::sync::Mutex<()>,
    /// Until when other nodes may answer reads on the strength of this replica's lease, in milliseconds of the elapsed clock.
    lent_until_ms: AtomicU64,
    pub(crate) quiescence: Quiescence,
    pub(crate) check_quorum: CheckQuorum,
    pub(crate) confirmation: Confirmation,
    pub(crate) leader_search: LeaderSearch,
    /// A follower needs a snapshot: purge all applied entries, as openraft sends none before that.
    pub(crate) purge_all: AtomicBool,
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
            gate: Gate::new(state.clone()),
            state,
            core: RwLock::new(Core::Closed),
            cores: AtomicU64::new(0),
            leadership: watch::Sender::new(Leadership::default()),
            room: Arc::new(Semaphore::new(node.settings.proposals_max)),
            incoming: tokio::sync::Mutex::new(None),
            outgoing: Outgoing::default(),
            catch_up: Mutex::default(),
            votes_from: Mutex::new(now),
            transfer_term: AtomicU64::new(0),
            choosing_voters: tokio::sync::Mutex::new(()),
            lent_until_ms: AtomicU64::new(0),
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
            Core::Dormant(_) | Core::Installing | Core::Closed => None,
        }
    }

    /// The running core. Starts one if the replica is dormant.
    pub(crate) async fn ensure_core(self: &Arc<Self>) -> Result<Running, ConsensusError> {
        if let Some(running) = self.running() {
            return Ok(running);
        }
        let _turn = self.incoming.lock().await;
        if self.is_dormant() {
            let (running, _) = self.make_core(true).await.inspect_err(|error| self.fail(error.to_string()))?;
            self.run(&running);
            self.quiescence.core_started(self.node.now());
            // An append may have woken the replica while it dropped its last core.
            if !self.quiescence.is_quiescent() {
                quiescence::wake(self, &running);
            }
            // openraft treats the start of a core like a message of the leader, and would refuse a vote at that very time.
            self.node.environment.sleep(Duration::from_millis(1)).await;
        }
        self.running().ok_or(ConsensusError::Stopped)
    }

    /// Reads the core's last metrics without copying them. `None` if the replica has no core and is not dormant.
    pub(crate) fn look<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> Option<T> {
        match &*self.core.read() {
            Core::Running(running) => Some(running.look(read)),
            Core::Dormant(last) => Some(read(last)),
            Core::Installing | Core::Closed => None,
        }
    }

    pub(crate) fn is_installing(&self) -> bool {
        matches!(&*self.core.read(), Core::Installing)
    }

    pub(crate) fn is_dormant(&self) -> bool {
        matches!(&*self.core.read(), Core::Dormant(_))
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.no_vote_left().is_zero()
    }

    /// For how long the replica still refuses to vote, because of promises that it may have made before its restart.
    pub(crate) fn no_vote_left(&self) -> Duration {
        self.votes_from.lock().saturating_sub(self.node.now())
    }

    pub(crate) fn begin_no_vote_time(&self) {
        *self.votes_from.lock() = self.node.now() + self.node.settings.no_vote();
    }

    /// The index of the last applied entry; 0 without a usable state.
    pub(crate) fn applied_index(&self) -> u64 {
        self.look(applied_of).flatten().map_or(0, |applied| applied.index)
    }

    pub(crate) fn failed(&self) -> Option<Failure> {
        self.failed.lock().clone()
    }

    pub(crate) fn fail(&self, reason: String) {
        let failure = Failure { replica: self.id, reason };
        self.failed.lock().get_or_insert_with(|| failure.clone());
        self.node.report(failure);
    }

    /// Takes the core away from all callers and waits until it has stopped.
    pub(crate) async fn stop(&self, then: Core) {
        let before = self.replace(then);
        self.publish(Leadership::default());
        if let Core::Running(running) = before {
            self.shut_down(&running).await;
        }
    }

    async fn shut_down(&self, running: &Running) {
        let stopped = runtime::scope(self.node.environment.clone(), running.raft.shutdown()).await;
        if let Err(error) = stopped {
            tracing::warn!(replica = self.id.0, %error, "the core did not stop in order");
        }
    }

    /// Makes a quiescent follower dormant. The last metrics of its core are kept.
    pub(crate) async fn drop_core(&self) {
        // If the lock is taken, a message is starting or stopping the core just now.
        let Ok(_turn) = self.incoming.try_lock() else { return };
        let Some(running) = self.running() else { return };
        self.replace(Core::Dormant(Box::new(running.look(Clone::clone))));
        self.shut_down(&running).await;
        let mut last = running.look(Clone::clone);
        last.running_state = Ok(());
        self.publish(leadership(self.id, &last));
        self.replace(Core::Dormant(Box::new(last)));
    }

    /// Starts the core over log and state as they are. With an unfinished snapshot it starts none.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), ConsensusError> {
        let log = self.log();
        let summary = log.summary()?;
        *self.catch_up.lock() = CatchUp::default();
        if summary.is_installing() {
            self.begin_no_vote_time();
            self.replace(Core::Installing);
            return Ok(());
        }
        let applied = self.state.applied()?.position;
        mend_log(&log, applied)?;
        // A replica that never saved a vote or an entry has made no promise.
        let is_fresh = summary.vote.is_none() && summary.last.is_none() && applied.is_none();
        let (running, is_sole) = self.make_core(is_fresh).await?;
        // A sole voter leads again at once, while what it lent before the restart may still be in use.
        if is_sole && !stator_mutants::is(stator_mutants::Mutant::ForgetLent) {
            self.lend(LENT_FOR);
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

    /// Makes a core that does not tick yet, and says whether the replica is its group's only voter.
    async fn make_core(&self, enable_elect: bool) -> Result<(Running, bool), ConsensusError> {
        let state = State::new(self.gate.clone())?;
        let config = Arc::new(self.config(enable_elect)?);
        let links = Links::new(&self.node, self.id);
        let id = self.id;
        let made = async {
            let raft = Raft::new(id.0, config, links, self.log(), state).await?;
            // The core publishes its metrics before it answers this.
            let is_sole = raft.with_raft_state(move |state| {
                MembershipRecord::of(state.membership_state.effective()).is_sole_voter(id)
            });
            Ok((is_sole.await?, raft))
        };
        let made: Result<(bool, Raft), Fatal<Types>> = runtime::scope(self.node.environment.clone(), made).await;
        let (is_sole, raft) = made.map_err(|error| fatal_error(&error))?;
        let number = self.cores.fetch_add(1, Ordering::Relaxed);
        Ok((Running { metrics: raft.metrics(), raft, number }, is_sole))
    }

    /// Makes this the replica's core, and follows its leadership.
    fn run(self: &Arc<Self>, running: &Running) {
        self.replace(Core::Running(running.clone()));
        let (replica, running) = (self.clone(), running.clone());
        self.node.spawn("raft leadership", async move { replica.follow(running).await });
    }

    fn replace(&self, core: Core) -> Core {
        let dormant = &self.node.metrics.groups_dormant;
        if matches!(core, Core::Dormant(_)) {
            dormant.inc();
        }
        let before = std::mem::replace(&mut *self.core.write(), core);
        if matches!(before, Core::Dormant(_)) {
            dormant.dec();
        }
        before
    }

    /// Before its restart the replica may have promised a leader not to vote. So it neither votes nor campaigns until that promise would
    /// be over. Not for a sole voter, which made none.
    fn refuse_votes(self: &Arc<Self>, running: &Running) {
        if stator_mutants::is(stator_mutants::Mutant::VoteAfterRestart) {
            running.raft.runtime_config().elect(true);
            return;
        }
        self.begin_no_vote_time();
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
            // The log is purged by `tend.rs`, never as a side effect.
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(settings.proposals_max as u64 + CORE_MESSAGES_MARGIN),
            notification_channel_size: Some(NOTIFICATIONS_MAX),
            state_machine_channel_size: Some(CORE_MESSAGES_MARGIN),
            enable_elect,
            enable_tick: false,
            enable_pre_vote: Some(true),
            // A leader that crashed before its own fsync would write two different entries with the same term and index.
            enable_leader_restore: Some(false),
            // A replica that dropped its log for a snapshot that then broke off answers appends with a conflict.
            allow_log_reversion: Some(true),
            // openraft would step down by an election that ignores the lease. The owner of the group transfers leadership instead.
            removed_leader_step_down: StepDownPolicy::Never,
            backoff: format!("{}ms", settings.heartbeat_ms),
            ..Config::default()
        };
        config.validate().map_err(|error| ConsensusError::Refused(error.to_string()))
    }

    /// Publishes leadership until the core ends, and says why it ended.
    async fn follow(self: Arc<Self>, running: Running) {
        let mut server = running.raft.server_metrics();
        loop {
            // Not the metrics of `look`: openraft updates them after these, and that would not wake this task.
            let now = {
                let said = server.borrow_watched();
                leadership_of(self.id, &said.vote, said.state, said.current_leader, &said.membership_config)
            };
            if now.leads {
                leader_search::elected(&self, &running);
            }
            self.publish_of(&running, now);
            if server.changed().await.is_err() {
                break;
            }
        }
        if let Err(fatal) = running.look(|metrics| metrics.running_state.clone())
            && fatal != Fatal::Stopped
        {
            self.publish_of(&running, Leadership::default());
            self.fail(fatal.to_string());
        }
    }

    /// Publishes the leadership that a core reports, unless the replica has another core by now.
    fn publish_of(&self, running: &Running, now: Leadership) {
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
        self.transfer_term.fetch_max(term, Ordering::SeqCst);
    }

    /// Notes that a part of the lease is lent, before it is looked at.
    pub(crate) fn lend(&self, time: Duration) {
        let until = self.node.now() + CLOCK_RATIO * time;
        self.lent_until_ms.fetch_max(until.as_millis() as u64 + 1, Ordering::SeqCst);
    }

    /// How long what was lent of the lease is still good for.
    pub(crate) fn lent(&self) -> Duration {
        Duration::from_millis(self.lent_until_ms.load(Ordering::SeqCst)).saturating_sub(self.node.now())
    }

    /// Whether this replica, as the leader of that term, transfers its leadership. Then openraft sends no heartbeats in that term any more,
    /// even if the transfer fails.
    pub(crate) fn is_transferring(&self, term: u64) -> bool {
        self.transfer_term.load(Ordering::SeqCst) == term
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

/// After a crash the state may be ahead of the log, as entries are applied once a quorum has made them durable, perhaps before this
/// log's own fsync. Then the log begins anew after the state's position. A state that ends before its log begins cannot be repaired.
fn mend_log(log: &LogStore, applied: Option<LogPosition>) -> Result<(), DiskError> {
    let summary = log.summary()?;
    let purged = match summary.purged {
        Some((_, PurgeMark::Applied(position))) => Some(position),
        _ => None,
    };
    if applied < purged {
        let reason = format!("the state ends at {applied:?}, before its log begins at {purged:?}");
        return Err(DiskError::Damaged(reason));
    }
    match applied {
        Some(applied) if purged != Some(applied) && log.term_at(applied.index)? != Some(applied.term) => {
            log.begin_behind(applied);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The position of the last applied entry.
pub(crate) fn applied_of(metrics: &RaftMetrics<Types>) -> Option<LogPosition> {
    metrics.last_applied.as_ref().map(position)
}

//! The public interface and lifecycle of one replica of a partition.

use crate::{
    Rounds,
    backlogs::Backlogs,
    bulk_load::{BulkLoad, IngestionLock, SortedRuns},
    claims::{Claim, Claims},
    disk_reads::DiskReads,
    effects_memory::EffectsMemory,
    expiry_pass::ExpiryPass,
    leader::Leader,
    mailbox::QueuedCommand,
    messages::{self, ReplicaMessages},
    metering::Meters,
    metrics::Metrics,
    read,
    region_clocks::RegionClocks,
    request::{Consistency, Request},
    resize,
    rows::ViewedRows,
    settings::Settings,
    shared::{ChangeFeedStatus, Shared},
    state_machine::PartitionStateMachine,
    stream_archive::{self, StreamArchive},
    transfer_gate::LeadershipTransferGate,
    vector_codes::{self, SearchMode, VectorPools},
    watchers::{WaitPolicy, Watcher},
};
use parking_lot::Mutex;
use stator_catalog::{KeySpan, PartitionDescription};
use stator_commands::{
    Ask, Command, CommandId, EntryNumber, Refusal, Reply, resize::Resize, transactions::ItemLocation,
};
use stator_consensus::{CLOCK_RATIO, ConsensusError, Digest, Group, Groups, Leadership, StateMachine};
use stator_environment::{DiskError, Environment, Family, MaxReadTier, Rows, WRITES_STOPPED};
use stator_item::{ReplicaId, TableId, Timestamp};
use stator_partition::{Attempt, PartitionState};
use stator_rows::expiry::{self, Window};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::{mpsc, oneshot, watch};

/// Timeout of a command that the node itself issues.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for waking a quiescent Raft group when a cache subscribes to the partition's invalidations.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a command checks whether the rows take writes again.
const STOPPED_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Slots in the command queue that are reserved for commands that decide or finish transactions.
const TRANSACTION_END_SLOTS: usize = 256;

/// The dependencies that all replicas of a node share.
#[derive(Clone)]
pub struct ReplicaDeps {
    pub groups: Arc<Groups>,
    pub rows: Arc<dyn Rows>,
    pub environment: Environment,
    pub settings: Settings,
    pub metrics: Arc<Metrics>,
    pub meters: Arc<Meters>,
    pub region_clocks: Arc<RegionClocks>,
    pub rounds: Arc<Rounds>,
    /// Held while the space of a removed replica is freed, so that many removals occupy only one thread.
    pub compaction_lock: Arc<tokio::sync::Mutex<()>>,
    pub effects_memory: Arc<EffectsMemory>,
    pub disk_reads: DiskReads,
    pub vector_pools: VectorPools,
    pub claims: Arc<Claims>,
    /// Set once the service that archives stream records has started.
    pub stream_archive: Arc<OnceLock<Box<dyn StreamArchive>>>,
    /// Notified when a write waits for the node to measure its messages.
    pub measure_messages: Arc<tokio::sync::Notify>,
    /// Set to the reason when the node must stop because rows can no longer be read or written.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

/// The outcome of a request for a cache lease, which allows a cache to serve reads of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CacheLease {
    Granted,
    /// The leader's own lease expires too soon. The cache may try again.
    NotNow,
    /// The cache no longer receives invalidations for the partition.
    WatchEnded,
}

/// A running replica of a partition.
pub struct Replica {
    pub(crate) shared: Arc<Shared>,
    group: Group,
    leadership: watch::Receiver<Leadership>,
    /// The leader task's command queue, or `None` once the replica is closed.
    mailbox: Mutex<Option<mpsc::Sender<QueuedCommand>>>,
    /// How far each consumer of the partition's change log is behind. Tracked while this replica leads.
    pub backlogs: Backlogs,
    /// Delays planned leadership transfers while Lambda invocations for this partition's events are running.
    pub transfer_gate: LeadershipTransferGate,
    ingestion: IngestionLock,
    pub(crate) stream_archive: Arc<OnceLock<Box<dyn StreamArchive>>>,
    pub(crate) measure_messages: Arc<tokio::sync::Notify>,
}

impl Replica {
    /// Opens the replica from the state stored on this node. If there is none, the replica gets all its data from the
    /// group's leader, and claims the partition's item rows. No other replica may then have a claim on them.
    pub async fn open(
        deps: &ReplicaDeps,
        description: PartitionDescription,
        replica: ReplicaId,
    ) -> Result<Replica, ConsensusError> {
        Replica::start(deps, Shared::open(description, replica, deps)?).await
    }

    /// Opens a new replica of a retired partition. It claims no item rows, and starts from a snapshot, because the
    /// earlier entries of the log would write such rows.
    pub async fn open_retired(
        deps: &ReplicaDeps,
        description: PartitionDescription,
        replica: ReplicaId,
    ) -> Result<Replica, ConsensusError> {
        if !stator_mutants::is(stator_mutants::Mutant::ReplayRetiredLog) {
            deps.groups.require_snapshot(replica)?;
        }
        Replica::start(deps, Shared::open_with(description, replica, deps, Claim::None)?).await
    }

    async fn start(deps: &ReplicaDeps, shared: Shared) -> Result<Replica, ConsensusError> {
        let (partition, replica, shared) = (shared.partition, shared.replica, Arc::new(shared));
        let leads = Arc::new(AtomicBool::new(false));
        let machine = PartitionStateMachine { shared: shared.clone(), leads: leads.clone() };
        let group = deps.groups.open(partition, replica, Arc::new(machine)).await?;
        shared.watchers.inherit(&deps.environment, group.cache_lease_remaining());
        let (sender, mailbox) = mpsc::channel(deps.settings.mailbox_commands_max + TRANSACTION_END_SLOTS);
        let leader = Leader::new(shared.clone(), group.clone(), deps.rounds.clone(), leads, mailbox);
        deps.environment.tasks.spawn("leader", Box::pin(leader.run()));
        vector_codes::start(deps, &shared);
        let leadership = group.leadership();
        let mailbox = Mutex::new(Some(sender));
        let backlogs = Backlogs::new(shared.feed_status.subscribe());
        Ok(Replica {
            shared,
            group,
            leadership,
            mailbox,
            backlogs,
            transfer_gate: LeadershipTransferGate::default(),
            ingestion: IngestionLock::default(),
            stream_archive: deps.stream_archive.clone(),
            measure_messages: deps.measure_messages.clone(),
        })
    }

    /// Returns the replica's Raft group, for membership changes and leadership transfers.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Subscribes to status updates for the consumers of the partition's change log.
    pub fn feed_status(&self) -> watch::Receiver<ChangeFeedStatus> {
        self.shared.feed_status.subscribe()
    }

    /// Returns the partition's description from when the replica was opened. The Raft members may have changed since.
    pub fn description(&self) -> &PartitionDescription {
        self.shared.description()
    }

    /// Returns the id of the table or global index that the partition belongs to.
    pub fn table_id(&self) -> TableId {
        self.description().table
    }

    /// Returns a table id and a position that route commands to this partition.
    pub fn location(&self) -> ItemLocation {
        ItemLocation { table: self.table_id(), position: self.description().span.first }
    }

    /// Returns the keys that the partition owns.
    pub fn span(&self) -> KeySpan {
        self.shared.state.read().span()
    }

    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// Returns the load that this replica has served since the last call.
    pub fn take_load(&self) -> crate::CountedLoad {
        self.shared.metering.load.take()
    }

    /// Returns the load that this replica has served since the last call, by token range, or `None` if there was none.
    pub fn take_load_by_token(&self) -> Option<crate::LoadByToken> {
        self.shared.metering.load.take_by_token(self.description().span)
    }

    /// Sets whether the table has used up its share of the stream quota on one of the partition's nodes. While this
    /// replica leads, it then refuses the writes that would add a stream record.
    pub fn set_stream_full(&self, is_full: bool) {
        self.shared.metering.is_stream_full.store(is_full, Ordering::Relaxed);
    }

    /// Executes a command and waits for its reply until the request's deadline.
    pub async fn submit(&self, request: Request) -> Result<Reply, Refusal> {
        if let Some(reason) = self.shared.unusable() {
            return Err(Refusal::Unavailable(reason.to_owned()));
        }
        resize::admit(&self.shared, &request.command)?;
        let leadership = self.leadership();
        if !leadership.leads {
            self.group.search_for_leader();
        }
        if messages::needs_leader_state(&request.command) {
            // Box this future, so that it does not enlarge the future of every request.
            return Box::pin(messages::submit(self, request, leadership)).await;
        }
        if request.command.is_write() {
            return self.write(request, leadership).await;
        }
        if matches!(*request.command, Command::ReadShard(_) | Command::FindRecord(_)) {
            return Box::pin(stream_archive::read_stream(self, request)).await;
        }
        self.read(request, leadership).await
    }

    pub(crate) async fn read(&self, request: Request, leadership: Leadership) -> Result<Reply, Refusal> {
        let shared = &self.shared;
        let table = shared.enforced_table();
        // Only the token buckets of an enforced table need the time.
        let now = || if table.is_some() { shared.environment.clock.elapsed() } else { Duration::ZERO };
        if leadership.leads {
            shared.metering.admit(&request, table.as_deref(), now()).map_err(Refusal::Throttled)?;
        } else if shared.requires_leader(&request)
            && let Some((_, leader)) = leadership.leader
        {
            return Err(Refusal::NotLeader { leader: Some(leader) });
        }
        let outcome = match request.consistency {
            Consistency::Strong => read::strong(shared, &self.group, &request, leadership).await,
            Consistency::Eventual => read::eventual(shared, &self.group, &request, leadership).await,
        };
        shared.metering.charge(&request, &outcome, table.as_deref(), now()).map_err(Refusal::Throttled)?;
        if request.consistency == Consistency::Strong {
            shared.watchers.wait_for_caches(&shared.environment, WaitPolicy::WritesAndReads).await;
        }
        outcome
    }

    pub(crate) async fn write(&self, request: Request, leadership: Leadership) -> Result<Reply, Refusal> {
        if !leadership.leads {
            return Err(Refusal::NotLeader { leader: leadership.leader.map(|(_, node)| node) });
        }
        // A transaction must be able to end, because reads wait for its intents.
        if !self.shared.rows.write_delay().is_zero() && !request.command.ends_transaction() {
            Box::pin(wait_for_rows(&self.shared, request.deadline)).await?;
        }
        if let Command::Resize(step) = &*request.command
            && let Resize::Retire(plan) = **step
        {
            Box::pin(resize::give_up_leases(&self.shared, &self.group, plan)).await?;
        }
        let environment = &self.shared.environment;
        let left = request.deadline.saturating_sub(environment.clock.elapsed());
        let (reply_to, reply) = oneshot::channel();
        {
            let mailbox = self.mailbox.lock();
            let Some(mailbox) = mailbox.as_ref() else { return Err(closed()) };
            // Keep the last slots of the command queue free, so that an overloaded partition can still finish its
            // transactions.
            if mailbox.capacity() <= TRANSACTION_END_SLOTS && !request.command.ends_transaction() {
                self.shared.metrics.overloaded();
                return Err(Refusal::Overloaded);
            }
            if let Err(error) = mailbox.try_send(QueuedCommand { request, reply_to, read_tier: MaxReadTier::Memory }) {
                self.shared.metrics.overloaded();
                return Err(match error {
                    mpsc::error::TrySendError::Full(_) => Refusal::Overloaded,
                    mpsc::error::TrySendError::Closed(_) => closed(),
                });
            }
        }
        match environment.timeout(left, reply).await {
            Some(Ok(reply)) => {
                self.shared.watchers.wait_for_caches(environment, WaitPolicy::Writes).await;
                reply
            }
            Some(Err(_)) => {
                Err(Refusal::Unavailable("the leader discarded the command while restarting its evaluation".to_owned()))
            }
            None => Err(Refusal::DeadlinePassed),
        }
    }

    /// Executes a command that the node itself issues. Fails unless this replica is the leader.
    pub async fn ask<A: Ask>(&self, command: A) -> Result<A::Answer, Refusal> {
        let environment = &self.shared.environment;
        let request = Request {
            id: CommandId(environment.random.next_u128()),
            start_ts: Timestamp { wall_ms: environment.clock.wall_ms(), counter: 0, node: 0 },
            attempt: Attempt::First,
            // Skip the check for outdated routing (the partition's epoch), because the caller chose this replica
            // directly.
            epoch: u64::MAX,
            deadline: environment.clock.elapsed() + ASK_TIMEOUT,
            consistency: Consistency::Strong,
            command: Arc::new(command.into()),
        };
        A::parse_outcome(self.submit(request).await)
    }

    /// Subscribes a cache to invalidations for as long as this replica leads. Returns the log entry number from which
    /// read results may be cached, or `None` if this replica is not the leader.
    pub async fn watch(&self, watcher: &Arc<Watcher>, wait_policy: WaitPolicy) -> Option<EntryNumber> {
        if !self.shared.retirement.allows_caches() {
            return None;
        }
        let leadership = self.leadership();
        // A quiescent Raft group has no leader lease, so wake the group before the cache subscribes.
        if leadership.leads && self.group.lease().is_none() {
            self.group.read_index(WAKE_TIMEOUT).await.ok()?;
        }
        self.shared.watchers.add(watcher, wait_policy)
    }

    /// Unsubscribes a cache that no longer serves reads of this partition.
    pub fn unwatch(&self, watcher: &Arc<Watcher>) {
        self.shared.watchers.remove(watcher);
    }

    /// Tries to grant a cache lease, which allows the cache to serve reads of this partition for `time`.
    pub fn grant_cache_lease(&self, watcher: &Arc<Watcher>, time: Duration) -> CacheLease {
        let now = self.shared.environment.clock.elapsed();
        if !self.shared.retirement.allows_caches() {
            return CacheLease::WatchEnded;
        }
        match self.group.grant_cache_lease(time) {
            // Check again, because a retirement that began meanwhile may not have seen this lease.
            _ if !self.shared.retirement.allows_caches() => CacheLease::WatchEnded,
            Some(lease) if self.shared.watchers.grant_lease(watcher, lease.term, now + CLOCK_RATIO * time) => {
                CacheLease::Granted
            }
            None if self.leadership().leads => CacheLease::NotNow,
            Some(_) | None => CacheLease::WatchEnded,
        }
    }

    /// Calls `inspect` with the locally applied state, which may be slightly stale on a follower. Returns `None` if the
    /// state is unusable now.
    pub fn applied<T>(&self, inspect: impl FnOnce(&PartitionState) -> T) -> Option<T> {
        self.shared.unusable().is_none().then(|| inspect(&self.shared.state.read()))
    }

    /// Returns how this replica searches, or `None` if it does not belong to a vector index.
    pub fn search_mode(&self) -> Option<SearchMode> {
        self.applied(|state| self.shared.vector_codes().mode(state)).flatten()
    }

    /// Returns whether any item of the partition may have expired, without reading rows.
    pub fn may_have_expired_items(&self, window: Window) -> bool {
        let no_expiry_before_s = self.shared.due.no_expiry_before_s.load(Ordering::Acquire);
        no_expiry_before_s <= window.last_s
            && self.shared.unusable().is_none()
            && self.shared.state.read().has_expiries()
    }

    /// Starts a scan for about `at_most` expired items. Returns `None` if the state is unusable now. Blocks on disk
    /// I/O.
    pub fn start_expiry_pass(&self, window: Window, at_most: usize) -> Option<ExpiryPass> {
        let shared = &self.shared;
        let (table, span, view, mut pass) = {
            // The TTL scan need not see writes applied after this point, because applying a write itself updates the
            // partition's earliest expiry time.
            let state = shared.state.read();
            let pass = ExpiryPass::start(window, shared.due.no_expiry_before_s.clone());
            (state.table(), state.span(), shared.rows.view(), pass)
        };
        let view = view.inspect_err(|error| shared.fail(error)).ok()?;
        if shared.unusable().is_some() {
            return None;
        }
        let found = expiry::due(table, span, pass.scan_window(), at_most, &ViewedRows(view));
        pass.set_result(found.inspect_err(|error| shared.fail(error)).ok()?);
        Some(pass)
    }

    /// Returns the replica's durable messages. Use it only for a partition of their system table.
    pub fn messages(&self) -> ReplicaMessages {
        ReplicaMessages(self.shared.clone())
    }

    /// Starts a set of files with rows of a partition that is being built. Blocks on disk I/O.
    pub fn bulk_load(&self) -> Result<BulkLoad, Refusal> {
        BulkLoad::new(self.shared.clone(), self.ingestion.clone(), Family::Items)
    }

    /// Returns the unmerged items of a partition that an import is building.
    pub fn sorted_runs(&self) -> SortedRuns {
        SortedRuns::new(self.shared.clone(), self.ingestion.clone())
    }

    /// Computes a digest of the replica's state. Reads all rows, so it blocks for as long as a snapshot would.
    pub fn digest(&self) -> Result<Digest, DiskError> {
        let machine = PartitionStateMachine { shared: self.shared.clone(), leads: Arc::default() };
        Digest::of(&*machine.snapshot()?)
    }

    /// Stops the replica. Pending commands fail with a retryable error. The data and the log are kept.
    pub async fn close(&self) {
        self.shared.set_closed();
        drop(self.mailbox.lock().take());
        self.shared.feed_status.send_modify(|status| status.closed = true);
        self.group.close().await;
        self.shared.vector_codes().clear();
        // The caller may delete the rows next.
        self.ingestion.wait(&self.shared.environment).await;
    }
}

/// Waits until the node's rows take more writes. Refuses the command if that needs more than half of its time, so that
/// its client is throttled instead of running into a timeout with an unknown outcome.
async fn wait_for_rows(shared: &Shared, deadline: Duration) -> Result<(), Refusal> {
    let environment = &shared.environment;
    let mut left = deadline.saturating_sub(environment.clock.elapsed()) / 2;
    loop {
        let delay = shared.rows.write_delay();
        let wait = if delay == WRITES_STOPPED { STOPPED_POLL_INTERVAL } else { delay };
        let Some(rest) = left.checked_sub(wait) else {
            shared.metrics.overloaded();
            return Err(Refusal::Overloaded);
        };
        environment.sleep(wait).await;
        if delay != WRITES_STOPPED {
            return Ok(());
        }
        left = rest;
    }
}

fn closed() -> Refusal {
    Refusal::Unavailable("the replica is closed".to_owned())
}

#[cfg(test)]
mod tests;

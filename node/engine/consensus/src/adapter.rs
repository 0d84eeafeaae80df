//! Runs one replica on openraft, by implementing its traits for the log, the state machine, the network and the
//! runtime. See `docs/design/raft.md`.

mod channels;
mod log;
mod network;
mod pipeline;
mod runtime;
mod state;
#[cfg(test)]
mod tests;
mod types;
mod view;

pub(crate) use types::{Entry, Membership, Payload, Proposal, Proposer, StoredMembership, Types, named_leader};
pub(crate) use view::{Follower, View};

use crate::{LogPosition, Settings, encoding::VoteRecord, node::Node, replica::Replica};
use futures::FutureExt;
use log::Log;
use openraft::{
    Config, RaftMetrics, SnapshotPolicy, StepDownPolicy, alias::WatchReceiverOf, async_runtime::WatchReceiver,
};
use parking_lot::Mutex;
use state::State;
use stator_environment::{BoxFuture, DiskError};
use stator_item::PartitionId;
use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// Room in openraft's queue of calls beyond that for proposals.
const CALLS_MARGIN: u64 = 1_024;
/// Capacity of the queue of committed ranges, which take about 100 bytes each. A full queue stops the replica's
/// responses, and so would delay the other groups in the same message.
const COMMITTED_RANGES_MAX: u64 = 1 << 18;
/// Maximum number of entries in one append. Usually `append_bytes_max` is reached first.
const APPEND_ENTRIES_MAX: u64 = 4_096;

/// A running openraft. A replica has none while it installs a snapshot, and gets a new one afterwards.
pub(crate) struct Instance {
    pub(crate) raft: openraft::Raft<Types, State>,
    pub(crate) context: Arc<Context>,
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
}

/// The state that the tasks of one [`Instance`] share.
pub(crate) struct Context {
    node: Arc<Node>,
    replica: Weak<Replica>,
    partition: PartitionId,
    /// Held during each log write. openraft's shutdown does not wait for all its tasks, and hangs if the disk does, so
    /// this flag is what keeps a stopped instance from writing.
    is_stopped: Mutex<bool>,
    /// The latest vote, durable or not. openraft publishes no metrics while it saves a vote.
    vote: Mutex<VoteRecord>,
    /// When a vote for a candidate last became durable, on the node's monotonic clock.
    voted_at: Mutex<Option<Duration>>,
    /// The index after the highest entry that openraft has found in the log or has written to it.
    log_end: AtomicU64,
    /// The index after the last entry that openraft was asked to purge.
    purge_end: AtomicU64,
    /// See [`Instance::force_snapshots`].
    keeps_first_entry: AtomicBool,
}

impl Context {
    fn new(replica: &Arc<Replica>, vote: VoteRecord) -> Arc<Context> {
        Arc::new(Context {
            node: replica.node.clone(),
            replica: Arc::downgrade(replica),
            partition: replica.partition,
            is_stopped: Mutex::new(false),
            vote: Mutex::new(vote),
            voted_at: Mutex::new(None),
            log_end: AtomicU64::new(0),
            purge_end: AtomicU64::new(0),
            keeps_first_entry: AtomicBool::new(false),
        })
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.is_stopped.lock()
    }

    /// Prevents further log writes if `condition` holds, which sees all earlier ones. Returns whether it held.
    pub(crate) fn stop_if(&self, condition: impl FnOnce() -> bool) -> bool {
        let (mut is_stopped, holds) = (self.is_stopped.lock(), condition());
        *is_stopped |= holds;
        holds
    }

    /// Returns the replica, unless this instance has stopped.
    fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.upgrade().filter(|_| !self.is_stopped())
    }

    /// Stops the replica and the node, unless this instance has stopped.
    pub(crate) fn fail(&self, reason: impl ToString) {
        if let Some(replica) = self.replica() {
            replica.fail(reason.to_string());
        }
    }
}

impl Instance {
    /// Starts openraft from the replica's log and state, with the stored `vote`. Elections are disabled at first.
    ///
    /// The future is boxed, because each crate that awaits an async function compiles all generic code behind it again.
    pub(crate) fn start(replica: &Arc<Replica>, vote: VoteRecord) -> BoxFuture<'_, Result<Arc<Instance>, DiskError>> {
        Box::pin(Instance::start_raft(replica, vote))
    }

    async fn start_raft(replica: &Arc<Replica>, vote: VoteRecord) -> Result<Arc<Instance>, DiskError> {
        fn failed(error: impl ToString) -> DiskError {
            DiskError::Failed { action: "start a replica", reason: error.to_string() }
        }
        let context = Context::new(replica, vote);
        let config = Arc::new(config(&replica.node.settings).validate().map_err(failed)?);
        let log = Log::new(context.clone(), replica.log());
        let (state, links) = (State::new(log.clone(), &replica.state.applied()?)?, network::Links(context.clone()));
        let raft = openraft::Raft::new(replica.id.0, config, links, log, state);
        let raft = runtime::scope(context.clone(), raft).await.map_err(failed)?;
        // openraft publishes its first metrics before it answers a call.
        raft.with_raft_state(|_| ()).await.map_err(failed)?;
        Ok(Arc::new(Instance { metrics: raft.metrics(), raft, context }))
    }

    /// On return, the instance no longer writes to the log, and starts to apply no further entries.
    pub(crate) fn stop(&self) {
        self.context.stop_if(|| true);
        submit(self.raft.shutdown());
    }

    /// Calls `read` with the state that openraft last published. It must not block, because openraft waits for it.
    pub(crate) fn read<T>(&self, read: impl FnOnce(View<'_>) -> T) -> T {
        let metrics = self.metrics.borrow_watched();
        let vote = *self.context.vote.lock();
        read(View { metrics: &metrics, vote })
    }

    /// Returns the position of the last log entry, whether or not it is durable.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.raft.data_metrics().borrow_watched().last_log.map(Into::into)
    }

    /// Waits until [`last`](Instance::last) is at least `position`. Returns `None` if the instance stops first.
    pub(crate) async fn wait_until_written(&self, position: Option<LogPosition>) -> Option<()> {
        let mut metrics = self.raft.data_metrics();
        while metrics.borrow_and_update().last_log < position.map(Into::into) {
            metrics.changed().await.ok()?;
        }
        Some(())
    }

    /// Waits until [`read`](Instance::read) shows `position` as applied. Returns `None` if the instance stops first.
    pub(crate) async fn wait_until_applied(&self, position: LogPosition) -> Option<()> {
        let mut metrics = self.metrics.clone();
        while metrics.borrow_and_update().last_applied < Some(position.into()) {
            metrics.changed().await.ok()?;
        }
        Some(())
    }

    /// Runs a call of openraft that reads the clock in the caller's task.
    pub(crate) fn with_clock<F: Future>(&self, call: F) -> impl Future<Output = F::Output> + use<F> {
        runtime::scope(self.context.clone(), call)
    }

    /// Sets whether openraft campaigns when its election timeout expires.
    pub(crate) fn enable_elections(&self, is_enabled: bool) {
        if self.raft.runtime_config().is_elect_enabled() != is_enabled {
            self.raft.runtime_config().elect(is_enabled);
        }
    }

    /// Starts a pre-vote, unless this replica leads, is not a voter or has recently heard from a leader.
    pub(crate) fn campaign(&self) {
        submit(self.raft.trigger().elect(true));
    }

    /// Sends heartbeats if this replica is the leader.
    pub(crate) fn heartbeat(&self) {
        submit(self.raft.trigger().heartbeat());
    }

    /// Starts purging the entries up to `index`, which must be durable in the state machine. Purges less if the state
    /// machine has a backlog.
    pub(crate) async fn purge(&self, index: u64) {
        let (raft, node) = (&self.raft, &self.context.node);
        // openraft purges only the entries that its last snapshot covers, and takes the next after the backlog.
        submit(raft.trigger().snapshot());
        let mut snapshot = raft.watch_snapshot_progress();
        let covered = snapshot.wait_until(|last| last.is_some_and(|last| last.index >= index));
        node.environment.timeout(node.timing().message_timeout(), covered).await;
        if let Some(index) = snapshot.get().map(|last| last.index.min(index))
            && submit(raft.trigger().purge_log(index)).is_some()
        {
            self.context.purge_end.fetch_max(index + 1, Ordering::Relaxed);
        }
    }

    /// Makes openraft send a snapshot to each follower without entries. It sends one only in place of purged entries,
    /// so this purges the first entry in its view. It stays on the disk, because the state may not be durable yet.
    async fn force_snapshots(&self) {
        if self.read(|raft| raft.applied().is_some()) {
            self.context.keeps_first_entry.store(true, Ordering::SeqCst);
            self.purge(0).await;
        }
    }

    /// Returns a task that publishes the replica's leadership until openraft stops, and then reports the reason.
    pub(crate) fn watch(&self) -> impl Future<Output = ()> + use<> {
        let (context, mut metrics) = (self.context.clone(), self.metrics.clone());
        let mut votes = self.raft.watch_vote_progress();
        async move {
            loop {
                // The metrics change with every entry, so watch them only until they show the vote and its leader.
                let are_current = {
                    let (vote, metrics) = (votes.get(), metrics.borrow_and_update());
                    let is_known = |leader| metrics.membership_config.get_node(&leader).is_some();
                    vote == Some(metrics.vote) && metrics.current_leader.is_none_or(is_known)
                };
                context.replica().inspect(|replica| replica.publish_leadership());
                if if are_current { votes.changed().await } else { metrics.changed().await }.is_err() {
                    break;
                }
            }
            let error = metrics.borrow_watched().running_state.clone().err();
            error.inspect(|error| context.fail(error));
        }
    }
}

/// Puts a call into openraft's queue without waiting. Returns `None` if the queue is full.
pub(crate) fn submit<F: IntoFuture>(call: F) -> Option<F::Output> {
    tokio::task::unconstrained(call.into_future()).now_or_never()
}

fn config(settings: &Settings) -> Config {
    Config {
        cluster_name: String::new(),
        heartbeat_interval: settings.heartbeat_ms,
        // This range spaces the retries of an election. `failover.rs` decides when the first one starts.
        election_timeout_min: settings.no_vote_ms * 2 / 3,
        // openraft's followers also refuse votes for this long after contact with their leader.
        election_timeout_max: settings.no_vote_ms,
        backoff: Some(format!("{}ms", settings.heartbeat_ms)),
        max_payload_entries: APPEND_ENTRIES_MAX,
        api_channel_size: Some(settings.proposals_max as u64 + CALLS_MARGIN),
        state_machine_channel_size: Some(COMMITTED_RANGES_MAX),
        // The node's timer triggers the heartbeats and enables elections.
        enable_tick: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A restarted leader would campaign at once, while its cache leases may be valid.
        enable_leader_restore: Some(false),
        // A follower discards its log for a snapshot, which may then be interrupted.
        allow_log_reversion: Some(true),
        // openraft's own transfer would not wait for the leases.
        removed_leader_step_down: StepDownPolicy::Never,
        // Only `maintenance.rs` knows how far the state is durable.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

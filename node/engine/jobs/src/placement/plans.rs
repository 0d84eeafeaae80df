//! Carries out the membership changes that the catalog has planned, and tracks their progress.

use super::progress::PlanProgress;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use stator_catalog::{Catalog, Change, Member, MembershipPlan, placement::target};
use stator_cluster::{
    Node,
    progress::{WorkId, WorkKind},
};
use stator_environment::{Backoff, InFlight};
use stator_item::{PartitionId, ReplicaId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Timeout for recording the completion or reversal of a membership change in the catalog.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum time between two reversals of a membership change that can be neither completed nor rolled back, and so
/// alternates between the two. Each reversal is a catalog change that all nodes must fetch.
const REVERSE_INTERVAL: Duration = Duration::from_secs(5);
/// The times between the starts of two attempts of a membership change.
const BACKOFF: Backoff = Backoff::from_millis(125, 4_000);

pub(super) struct Plans {
    node: Arc<Node>,
    /// Partitions whose membership change is being executed or reversed by a task.
    in_flight: Arc<InFlight<PartitionId>>,
    /// The pending membership changes seen since this node became the catalog leader.
    watched: Mutex<BTreeMap<PartitionId, WatchedPlan>>,
    moves_failed: Counter,
}

/// The tracked state of a pending membership change. Times are on this node's monotonic clock.
struct WatchedPlan {
    members: Vec<Member>,
    progress: PlanProgress,
    /// The earliest time at which the membership change may be reversed.
    reversible_at: Duration,
    last_attempt: Option<Attempt>,
}

/// An attempt to execute a membership change. While the plan has the same epoch, the attempt has not succeeded.
#[derive(Clone, Copy)]
struct Attempt {
    epoch: u64,
    started_at: Duration,
    retry_delay: Duration,
}

impl WatchedPlan {
    fn new(members: Vec<Member>, now: Duration) -> WatchedPlan {
        WatchedPlan { members, progress: PlanProgress::new(now), reversible_at: now, last_attempt: None }
    }
}

impl Plans {
    pub fn new(node: &Arc<Node>, moves_failed: Counter) -> Arc<Plans> {
        let in_flight = InFlight::new(usize::MAX);
        Arc::new(Plans { node: node.clone(), in_flight, watched: Mutex::default(), moves_failed })
    }

    fn now(&self) -> Duration {
        self.node.environment().clock.elapsed()
    }

    pub fn forget(&self) {
        self.watched.lock().clear();
    }

    /// Updates the progress of each pending membership change and returns how long each has been stalled. `received`
    /// has the snapshot bytes that each replica has received.
    pub fn watch(&self, catalog: &Catalog, received: &BTreeMap<ReplicaId, u64>) -> BTreeMap<PartitionId, Duration> {
        let now = self.now();
        let mut watched = self.watched.lock();
        watched
            .retain(|partition, watched| catalog.plan(*partition).is_some_and(|plan| plan.members == watched.members));
        for (partition, plan) in catalog.plans() {
            let new = || WatchedPlan::new(plan.members.clone(), now);
            let progress = &mut watched.entry(partition).or_insert_with(new).progress;
            for Member { replica, .. } in &plan.members {
                progress.observe(*replica, received.get(replica).copied().unwrap_or_default(), now);
            }
            if progress.stalled_for(now).is_zero() {
                self.node.progress.advance(WorkId::in_partition(WorkKind::ReplicaMove, partition, 0));
            }
        }
        watched.iter().map(|(partition, watched)| (*partition, watched.progress.stalled_for(now))).collect()
    }

    fn last_attempt(&self, partition: PartitionId, epoch: u64) -> Option<Attempt> {
        self.watched.lock().get(&partition)?.last_attempt.filter(|attempt| attempt.epoch == epoch)
    }

    /// Attempts the partition's pending membership change again, unless an attempt is running or has just failed.
    pub fn resume(self: &Arc<Plans>, catalog: &Catalog, partition: PartitionId) {
        let Some((plan, description)) = catalog.plan(partition).zip(catalog.partition(partition)) else { return };
        let last = self.last_attempt(partition, plan.epoch);
        if last.is_none_or(|last| self.now() >= last.started_at + last.retry_delay) {
            self.execute(partition, plan.epoch, target(catalog, description).to_vec());
        }
    }

    /// Makes the first attempt of a membership change that has just been planned. Recording this attempt lets the
    /// change be reversed as soon as it has failed.
    pub fn start(self: &Arc<Plans>, partition: PartitionId, plan: MembershipPlan) {
        self.watched.lock().insert(partition, WatchedPlan::new(plan.members.clone(), self.now()));
        self.execute(partition, plan.epoch, plan.members);
    }

    /// Asks the partition's leader to change its membership to `members`, then records the result in the catalog.
    fn execute(self: &Arc<Plans>, partition: PartitionId, epoch: u64, members: Vec<Member>) {
        let plans = self.clone();
        let work = async move {
            plans.node.change_members(partition, &members).await?;
            plans.record(Change::MembersChanged { partition, epoch: epoch + 1, members }).await
        };
        let last = self.last_attempt(partition, epoch);
        let retry_delay = last.map_or(BACKOFF.min, |last| BACKOFF.after(last.retry_delay));
        if self.spawn(partition, work)
            && let Some(watched) = self.watched.lock().get_mut(&partition)
        {
            watched.last_attempt = Some(Attempt { epoch, started_at: self.now(), retry_delay });
        }
    }

    /// Reverses a planned membership change, so that the Raft group returns to its previous members. Returns `false` if
    /// that is not allowed yet, because the change must be attempted first.
    ///
    /// The plan stays in the catalog until the Raft group has its old members again. If it were removed earlier, a node
    /// would delete its newly added replica, which may already be a voter.
    pub fn reverse(self: &Arc<Plans>, catalog: &Catalog, partition: PartitionId) -> bool {
        let Some(epoch) = catalog.plan(partition).map(|plan| plan.epoch) else { return false };
        let (plans, now) = (self.clone(), self.now());
        let work = async move {
            plans.record(Change::ReversePlan { partition, epoch }).await?;
            tracing::info!(
                %partition,
                epoch,
                "a change to a partition's replicas made no progress; returning to the previous set of replicas"
            );
            Ok(())
        };
        let was_attempted = self.last_attempt(partition, epoch).is_some();
        let mut watched = self.watched.lock();
        let Some(watched) = watched.get_mut(&partition) else { return false };
        let has_started = was_attempted && now >= watched.reversible_at && self.spawn(partition, work);
        if has_started {
            watched.reversible_at = now + REVERSE_INTERVAL;
        }
        has_started
    }

    /// Spawns a task for the partition's membership change. Returns `false` if one is already running.
    fn spawn(&self, partition: PartitionId, work: impl Future<Output = Result<(), String>> + Send + 'static) -> bool {
        let failed = self.moves_failed.clone();
        self.in_flight.spawn(&*self.node.environment().tasks, "move", partition, async move {
            if let Err(reason) = work.await {
                failed.inc();
                tracing::info!(%partition, %reason, "failed to change the set of replicas of a partition; will retry");
            }
        })
    }

    async fn record(&self, change: Change) -> Result<(), String> {
        self.node.change(change, self.node.deadline(RECORD_TIMEOUT)).await.map(drop).map_err(|error| error.to_string())
    }
}

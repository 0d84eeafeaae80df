//! Moves replicas and leaders. The catalog leader computes the moves with `stator_catalog::placement` and executes
//! them.

mod progress;

use crate::Settings;
use parking_lot::Mutex;
use progress::PlanProgress;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::{
    Catalog, Change, Member, MembershipPlan, MembershipProposal, Outcome,
    placement::{ClusterView, Move, moves, target},
};
use stator_cluster::{
    Node,
    progress::{WorkId, WorkKind},
};
use stator_environment::{InFlight, Register};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Timeout for recording a new membership change plan in the catalog.
const PLAN_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for recording the completion or reversal of a membership change in the catalog.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum time between two reversals of a membership change that can be neither completed nor rolled back, and so
/// alternates between the two. Each reversal is a catalog change that all nodes must fetch.
const REVERSE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Placement {
    node: Arc<Node>,
    settings: Settings,
    /// Partitions whose membership change is being executed or reversed by a task.
    in_flight: Arc<InFlight<PartitionId>>,
    /// The pending membership changes seen since this node became the catalog leader.
    watched: Mutex<BTreeMap<PartitionId, WatchedPlan>>,
    /// The catalog revision and the state of the cluster at the last rebalancing check, if that check found no replica
    /// or leader to move.
    balanced: Mutex<Option<(u64, ClusterView)>>,
    moves_started: Counter,
    moves_failed: Counter,
}

/// The tracked state of a pending membership change.
struct WatchedPlan {
    members: Vec<Member>,
    progress: PlanProgress,
    /// The earliest time at which the membership change may be reversed, on this node's monotonic clock.
    reversible_at: Duration,
    /// The epoch (version) of the planned membership change at the last attempt to execute it. If the epoch is
    /// unchanged, that attempt has not succeeded.
    tried_epoch: Option<u64>,
}

impl Placement {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Arc<Placement> {
        let registry = registry.sub_registry_with_prefix("stator_placement");
        Arc::new(Placement {
            node: node.clone(),
            settings: settings.clone(),
            in_flight: InFlight::new(usize::MAX),
            watched: Mutex::default(),
            balanced: Mutex::default(),
            moves_started: registry
                .metric("moves_started", "Membership changes and leadership transfers started by this node"),
            moves_failed: registry.metric("moves_failed", "Membership changes and leadership transfers that failed"),
        })
    }

    /// Rebalances replicas and leaders while this node is the catalog leader. Runs until the node stops.
    pub async fn run(self: Arc<Placement>) {
        loop {
            self.node.environment().sleep(self.settings.poll_interval).await;
            let catalog = self.node.catalog();
            // A single-node cluster has nothing to rebalance.
            if self.node.leads_catalog() && catalog.joined_nodes().count() > 1 {
                self.rebalance(&catalog).await;
            } else {
                self.watched.lock().clear();
            }
        }
    }

    async fn rebalance(self: &Arc<Placement>, catalog: &Catalog) {
        let alive = self.node.alive();
        let (leaders, unresponsive) = self.node.leaders_on(&alive).await;
        // A node that did not respond appears to lead no partition. Exclude it from leader balancing, or a single lost
        // message would move leaders to it. Moving the catalog leader also restarts all running jobs.
        let is_impaired = |node: &NodeId| unresponsive.contains(node) || !self.node.impairments.of(*node).is_empty();
        let impaired = alive.iter().copied().filter(is_impaired).collect();
        let stalled_for = self.watch_plans(catalog, &self.snapshot_progress(catalog, &leaders).await);
        let stall_timeout = self.settings.move_stall_timeout;
        let view = ClusterView { alive, impaired, presumed_lost: BTreeSet::new(), leaders, stalled_for, stall_timeout };
        let revision = catalog.revision();
        // Skip planning if nothing has changed. Planning thousands of partitions twice a second would dominate an idle
        // cluster's CPU use.
        if self.balanced.lock().as_ref().is_some_and(|balanced| (balanced.0, &balanced.1) == (revision, &view)) {
            return;
        }
        let moves = moves(catalog, &view, self.settings.moves_max);
        for (partition, plan) in catalog.plans() {
            let Some(description) = catalog.partition(partition) else { continue };
            if !(moves.contains(&Move::Reverse { partition }) && self.reverse(partition, plan)) {
                self.execute(partition, plan.epoch, target(catalog, description).to_vec());
            }
        }
        let is_balanced = moves.is_empty() && view.stalled_for.is_empty();
        *self.balanced.lock() = is_balanced.then(|| (revision, view.clone()));
        for step in moves {
            match step {
                Move::Reverse { .. } => continue,
                Move::Members(plan) => self.plan(plan).await,
                Move::Leader { partition, to } => self.transfer_leadership(&view, partition, to).await,
            }
            self.moves_started.inc();
        }
    }

    /// For each partition with a pending membership change, asks its leader how many snapshot bytes each replica has
    /// received.
    async fn snapshot_progress(
        &self,
        catalog: &Catalog,
        leaders: &BTreeMap<PartitionId, NodeId>,
    ) -> BTreeMap<ReplicaId, u64> {
        let senders = catalog.plans().filter_map(|(partition, _)| leaders.get(&partition).copied()).collect();
        stator_cluster::snapshot_progress(&self.node, senders).await
    }

    /// Updates the progress of each pending membership change and returns how long each has been stalled. `received` is
    /// the result of [`Placement::snapshot_progress`].
    fn watch_plans(&self, catalog: &Catalog, received: &BTreeMap<ReplicaId, u64>) -> BTreeMap<PartitionId, Duration> {
        let now = self.node.environment().clock.elapsed();
        let mut watched = self.watched.lock();
        watched
            .retain(|partition, watched| catalog.plan(*partition).is_some_and(|plan| plan.members == watched.members));
        for (partition, plan) in catalog.plans() {
            let progress = PlanProgress::new(now);
            let new = || WatchedPlan { members: plan.members.clone(), progress, reversible_at: now, tried_epoch: None };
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

    async fn plan(self: &Arc<Placement>, plan: MembershipProposal) {
        let partition = plan.partition;
        match self.node.change(Change::PlanMembers(plan), self.node.deadline(PLAN_TIMEOUT)).await {
            Ok(Outcome::Planned(plan)) => self.execute(partition, plan.epoch, plan.members),
            Ok(_) => {}
            Err(error) => tracing::info!(
                %partition,
                %error,
                "could not save the plan to change a partition's replicas; will retry"
            ),
        }
    }

    /// Asks the partition's leader to change its membership to `members`, then records the result in the catalog.
    fn execute(self: &Arc<Placement>, partition: PartitionId, epoch: u64, members: Vec<Member>) {
        let placement = self.clone();
        let work = async move {
            placement.node.change_members(partition, &members).await?;
            placement.record(Change::MembersChanged { partition, epoch: epoch + 1, members }).await
        };
        if self.spawn_move(partition, work)
            && let Some(watched) = self.watched.lock().get_mut(&partition)
        {
            watched.tried_epoch = Some(epoch);
        }
    }

    /// Reverses a planned membership change, so that the Raft group returns to its previous members. Returns `false` if
    /// that is not allowed yet, because the change must be attempted first.
    ///
    /// The plan stays in the catalog until the Raft group has its old members again. If it were removed earlier, a node
    /// would delete its newly added replica, which may already be a voter.
    fn reverse(self: &Arc<Placement>, partition: PartitionId, plan: &MembershipPlan) -> bool {
        let (placement, epoch, now) = (self.clone(), plan.epoch, self.node.environment().clock.elapsed());
        let work = async move {
            placement.record(Change::ReversePlan { partition, epoch }).await?;
            tracing::info!(
                %partition,
                epoch,
                "a change to a partition's replicas made no progress; returning to the previous set of replicas"
            );
            Ok(())
        };
        let mut watched = self.watched.lock();
        let Some(watched) = watched.get_mut(&partition) else { return false };
        let has_started =
            watched.tried_epoch == Some(epoch) && now >= watched.reversible_at && self.spawn_move(partition, work);
        if has_started {
            watched.reversible_at = now + REVERSE_INTERVAL;
        }
        has_started
    }

    /// Spawns a task for the partition's membership change. Returns `false` if one is already running.
    fn spawn_move(
        &self,
        partition: PartitionId,
        work: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> bool {
        let failed = self.moves_failed.clone();
        self.in_flight.spawn(&*self.node.environment().tasks, "move", partition, async move {
            if let Err(reason) = work.await {
                failed.inc();
                tracing::info!(%partition, %reason, "failed to change the set of replicas of a partition; will retry");
            }
        })
    }

    async fn record(&self, change: Change) -> Result<(), String> {
        self.node
            .change(change, self.node.deadline(RECORD_TIMEOUT))
            .await
            .map(|_| ())
            .map_err(|error| error.to_string())
    }

    async fn transfer_leadership(&self, view: &ClusterView, partition: PartitionId, to: NodeId) {
        let Some(from) = view.leaders.get(&partition) else { return };
        if !self.node.transfer_leadership(partition, *from, to).await {
            self.moves_failed.inc();
        }
    }
}

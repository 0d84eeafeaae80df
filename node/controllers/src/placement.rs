//! Replicas and leaders move: the catalog's leader thinks (in `stator_catalog::placement`) and has it carried out.

mod progress;

use crate::settings::Settings;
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

/// How long the catalog may take for a plan.
const PLAN_MAX: Duration = Duration::from_secs(2);
/// How long the catalog may take for the end of a plan.
const TELL_MAX: Duration = Duration::from_secs(60);
/// Between two reversals of a plan that gets nowhere either way. Each is a change of the catalog, which all nodes fetch.
const REVERSE_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct Placement {
    node: Arc<Node>,
    settings: Settings,
    /// Partitions whose plan a task carries out or reverses.
    in_flight: Arc<InFlight<PartitionId>>,
    /// Plans on their way, since this node leads the catalog.
    watched: Mutex<BTreeMap<PartitionId, Watched>>,
    /// The catalog's revision and what was seen when everything was as it should be.
    settled: Mutex<Option<(u64, ClusterView)>>,
    moves_begun: Counter,
    moves_failed: Counter,
}

/// A plan that is on its way.
struct Watched {
    members: Vec<Member>,
    progress: PlanProgress,
    /// On this node's elapsed clock.
    reversible_at: Duration,
    /// The plan's epoch at the last attempt to carry it out. If the plan still has it, that came to nothing.
    tried: Option<u64>,
}

impl Placement {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Arc<Placement> {
        let registry = registry.sub_registry_with_prefix("stator_placement");
        Arc::new(Placement {
            node: node.clone(),
            settings: settings.clone(),
            in_flight: InFlight::new(usize::MAX),
            watched: Mutex::default(),
            settled: Mutex::default(),
            moves_begun: registry.metric("moves_begun", "Changes of members or leaders begun by this node"),
            moves_failed: registry.metric("moves_failed", "Changes of members or leaders that failed"),
        })
    }

    /// Runs for as long as the node does; works only while this node leads the catalog.
    pub async fn run(self: Arc<Placement>) {
        loop {
            self.node.environment().sleep(self.settings.look_every).await;
            let catalog = self.node.catalog();
            // One node alone has nowhere to move anything.
            if self.node.leads_catalog() && catalog.joined_nodes().count() > 1 {
                self.look(&catalog).await;
            } else {
                self.watched.lock().clear();
            }
        }
    }

    async fn look(self: &Arc<Placement>, catalog: &Catalog) {
        let alive = self.node.alive();
        let leaders = self.node.leaders_on(&alive).await;
        let impaired = alive.iter().copied().filter(|node| !self.node.impairments.of(*node).is_empty()).collect();
        let stalled_for = self.watch_plans(catalog, &self.snapshot_progress(catalog, &leaders).await);
        let stall_timeout = self.settings.move_stall_timeout;
        let view = ClusterView { alive, impaired, given_up: BTreeSet::new(), leaders, stalled_for, stall_timeout };
        let revision = catalog.revision();
        // Thinking about thousands of partitions twice a second would be most of what an idle cluster does.
        if self.settled.lock().as_ref().is_some_and(|settled| (settled.0, &settled.1) == (revision, &view)) {
            return;
        }
        let moves = moves(catalog, &view, self.settings.moves_max);
        for (partition, plan) in catalog.plans() {
            let Some(description) = catalog.partition(partition) else { continue };
            if !(moves.contains(&Move::Reverse { partition }) && self.reverse(partition, plan)) {
                self.carry_out(partition, plan.epoch, target(catalog, description).to_vec());
            }
        }
        let is_settled = moves.is_empty() && view.stalled_for.is_empty();
        *self.settled.lock() = is_settled.then(|| (revision, view.clone()));
        for step in moves {
            match step {
                Move::Reverse { .. } => continue,
                Move::Members(plan) => self.plan(plan).await,
                Move::Leader { partition, to } => self.hand_over(&view, partition, to).await,
            }
            self.moves_begun.inc();
        }
    }

    /// Asks the leaders of the partitions that have a plan how many bytes of snapshot each replica has received.
    async fn snapshot_progress(
        &self,
        catalog: &Catalog,
        leaders: &BTreeMap<PartitionId, NodeId>,
    ) -> BTreeMap<ReplicaId, u64> {
        let senders = catalog.plans().filter_map(|(partition, _)| leaders.get(&partition).copied()).collect();
        stator_cluster::snapshot_progress(&self.node, senders).await
    }

    /// How long each plan has gone without progress. `received`: see [`Placement::snapshot_progress`].
    fn watch_plans(&self, catalog: &Catalog, received: &BTreeMap<ReplicaId, u64>) -> BTreeMap<PartitionId, Duration> {
        let now = self.node.environment().clock.elapsed();
        let mut watched = self.watched.lock();
        watched
            .retain(|partition, watched| catalog.plan(*partition).is_some_and(|plan| plan.members == watched.members));
        for (partition, plan) in catalog.plans() {
            let progress = PlanProgress::new(now);
            let new = || Watched { members: plan.members.clone(), progress, reversible_at: now, tried: None };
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
        match self.node.change(Change::PlanMembers(plan), self.node.deadline(PLAN_MAX)).await {
            Ok(Outcome::Planned(plan)) => self.carry_out(partition, plan.epoch, plan.members),
            Ok(_) => {}
            Err(error) => tracing::info!(%partition, %error, "other members could not be planned now"),
        }
    }

    /// Has the partition's leader change its members to the target of the plan's epoch, then tells the catalog.
    fn carry_out(self: &Arc<Placement>, partition: PartitionId, epoch: u64, members: Vec<Member>) {
        let placement = self.clone();
        let work = async move {
            placement.node.change_members(partition, &members).await?;
            placement.tell(Change::MembersChanged { partition, epoch: epoch + 1, members }).await
        };
        if self.begin(partition, work)
            && let Some(watched) = self.watched.lock().get_mut(&partition)
        {
            watched.tried = Some(epoch);
        }
    }

    /// Reverses a plan whose direction has been tried. `false`: not now.
    ///
    /// The plan stays until the group is back: a member by the plan may be voting already, and without a plan its node would remove it.
    fn reverse(self: &Arc<Placement>, partition: PartitionId, plan: &MembershipPlan) -> bool {
        let (placement, epoch, now) = (self.clone(), plan.epoch, self.node.environment().clock.elapsed());
        let work = async move {
            placement.tell(Change::ReversePlan { partition, epoch }).await?;
            tracing::info!(%partition, epoch, "a plan for the partition's members gets nowhere, and is reversed");
            Ok(())
        };
        let mut watched = self.watched.lock();
        let Some(watched) = watched.get_mut(&partition) else { return false };
        let has_begun = watched.tried == Some(epoch) && now >= watched.reversible_at && self.begin(partition, work);
        if has_begun {
            watched.reversible_at = now + REVERSE_EVERY;
        }
        has_begun
    }

    /// Works on a plan. `false`: a task does so already.
    fn begin(&self, partition: PartitionId, work: impl Future<Output = Result<(), String>> + Send + 'static) -> bool {
        let failed = self.moves_failed.clone();
        self.in_flight.spawn(&*self.node.environment().tasks, "move", partition, async move {
            if let Err(reason) = work.await {
                failed.inc();
                tracing::info!(%partition, %reason, "a plan for the partition's members stays for now");
            }
        })
    }

    async fn tell(&self, change: Change) -> Result<(), String> {
        self.node.change(change, self.node.deadline(TELL_MAX)).await.map(|_| ()).map_err(|error| error.to_string())
    }

    async fn hand_over(&self, view: &ClusterView, partition: PartitionId, to: NodeId) {
        let Some(from) = view.leaders.get(&partition) else { return };
        if !self.node.hand_over(partition, *from, to).await {
            self.moves_failed.inc();
        }
    }
}

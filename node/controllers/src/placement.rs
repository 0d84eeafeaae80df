//! Replicas and leaders move: the catalog's leader thinks (in `stator_catalog::placement`) and has it carried out.

use crate::settings::Settings;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::{
    Catalog, Change, MembershipPlan, MembershipProposal, Outcome,
    placement::{ClusterView, Move, moves},
};
use stator_cluster::Node;
use stator_environment::{InFlight, Register};
use stator_item::{NodeId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long the catalog may take for a plan.
const PLAN_MAX: Duration = Duration::from_secs(2);
/// How long the catalog may take for the end of a plan.
const TELL_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Placement {
    node: Arc<Node>,
    settings: Settings,
    /// Partitions whose plan a task carries out or gives up.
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
    plan: MembershipPlan,
    /// On this node's elapsed clock.
    since: Duration,
    /// What was tried last and, as the plan is still there, came to nothing.
    last: Option<Attempt>,
}

/// What can be done with a plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Attempt {
    CarryOut,
    GiveUp,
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
        let view =
            ClusterView { alive, impaired, given_up: BTreeSet::new(), leaders, plan_ages: self.watch_plans(catalog) };
        let revision = catalog.revision();
        // Thinking about thousands of partitions twice a second would be most of what an idle cluster does.
        if self.settled.lock().as_ref().is_some_and(|settled| (settled.0, &settled.1) == (revision, &view)) {
            return;
        }
        let moves = moves(catalog, &view, self.settings.moves_max);
        let is_hopeless = |partition| moves.contains(&Move::GiveUp { partition });
        for (partition, plan) in catalog.plans() {
            // Turn about: what could not be taken back may have been carried out in the meantime.
            let attempt = match self.watched.lock().get(&partition).and_then(|watched| watched.last) {
                Some(Attempt::CarryOut) if is_hopeless(partition) => Attempt::GiveUp,
                _ => Attempt::CarryOut,
            };
            self.begin(partition, plan.clone(), attempt);
        }
        let is_settled = moves.is_empty() && view.plan_ages.is_empty();
        *self.settled.lock() = is_settled.then(|| (revision, view.clone()));
        for step in moves {
            match step {
                Move::GiveUp { .. } => continue,
                Move::Members(plan) => self.plan(plan).await,
                Move::Leader { partition, to } => self.hand_over(&view, partition, to).await,
            }
            self.moves_begun.inc();
        }
    }

    /// How long each plan has been on its way.
    fn watch_plans(&self, catalog: &Catalog) -> BTreeMap<PartitionId, Duration> {
        let now = self.node.environment().clock.elapsed();
        let mut watched = self.watched.lock();
        watched.retain(|partition, watched| catalog.plan(*partition) == Some(&watched.plan));
        for (partition, plan) in catalog.plans() {
            watched.entry(partition).or_insert_with(|| Watched { plan: plan.clone(), since: now, last: None });
        }
        watched.iter().map(|(partition, watched)| (*partition, now.saturating_sub(watched.since))).collect()
    }

    async fn plan(self: &Arc<Placement>, plan: MembershipProposal) {
        let partition = plan.partition;
        match self.node.change(Change::PlanMembers(plan), self.node.deadline(PLAN_MAX)).await {
            Ok(Outcome::Planned(plan)) => self.begin(partition, plan, Attempt::CarryOut),
            Ok(_) => {}
            Err(error) => tracing::info!(%partition, %error, "other members could not be planned now"),
        }
    }

    /// Works on a plan, unless a task does so already.
    fn begin(self: &Arc<Placement>, partition: PartitionId, plan: MembershipPlan, attempt: Attempt) {
        let placement = self.clone();
        let work = async move {
            let outcome = match attempt {
                Attempt::CarryOut => placement.carry_out(partition, plan).await,
                Attempt::GiveUp => placement.give_up(partition, plan).await,
            };
            if let Err(reason) = outcome {
                placement.moves_failed.inc();
                tracing::info!(%partition, ?attempt, %reason, "a plan for the partition's members stays for now");
            }
        };
        if self.in_flight.spawn(&*self.node.environment().tasks, "move", partition, work)
            && let Some(watched) = self.watched.lock().get_mut(&partition)
        {
            watched.last = Some(attempt);
        }
    }

    /// Has the partition's leader change its members to the plan's, then tells the catalog.
    async fn carry_out(&self, partition: PartitionId, plan: MembershipPlan) -> Result<(), String> {
        self.node.change_members(partition, &plan.members).await?;
        let epoch = plan.epoch + 1;
        self.tell(Change::MembersChanged { partition, epoch, members: plan.members }).await
    }

    /// Brings the partition back to the members that the catalog knows, then drops the plan. Not the other way round: a member
    /// by the plan may be voting already, and without a plan its node would remove it.
    async fn give_up(&self, partition: PartitionId, plan: MembershipPlan) -> Result<(), String> {
        let catalog = self.node.catalog();
        let known = catalog.partition(partition).ok_or("the partition is gone")?;
        self.node.change_members(partition, &known.members).await?;
        self.tell(Change::DropPlan { partition, epoch: plan.epoch }).await?;
        tracing::warn!(%partition, "a plan for the partition's members could not be carried out and is dropped");
        Ok(())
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

//! The placement controller. On the catalog leader, it feeds the nodes' load reports to `stator_balancer`, and starts
//! the moves that the balancer proposes.

mod plans;
mod progress;

use crate::Settings;
use futures::future::join_all;
use plans::Plans;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_balancer::{Balancer, Exchange, Move, Observation, Reason};
use stator_catalog::{Catalog, Change, MembershipProposal, Outcome, ResizeChange};
use stator_cluster::{Node, balance};
use stator_environment::Register;
use stator_item::{NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Timeout for recording a new plan in the catalog.
const PLAN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leadership transfer is retried if the next round would not repeat it. A partition with event source
/// mappings refuses the first attempts, while their function calls finish. Repairs wait for the end of the round.
const TRANSFER_RETRY_PERIOD: Duration = Duration::from_millis(1_500);
const TRANSFER_RETRY_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct Placement {
    node: Arc<Node>,
    settings: Settings,
    plans: Arc<Plans>,
    moves_started: Counter,
    moves_failed: Counter,
}

impl Placement {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Placement {
        let registry = registry.sub_registry_with_prefix("stator_placement");
        let moves_started = registry.metric(
            "moves_started",
            "Membership changes, leadership transfers, splits and merges started by this node",
        );
        let moves_failed: Counter =
            registry.metric("moves_failed", "Membership changes, leadership transfers, splits and merges that failed");
        let plans = Plans::new(node, moves_failed.clone());
        Placement { node: node.clone(), settings: settings.clone(), plans, moves_started, moves_failed }
    }

    /// Runs the balancer while this node is the catalog leader. Runs until the node stops.
    pub async fn run(self) {
        let mut balancer = None;
        loop {
            self.node.environment().sleep(self.settings.poll_interval).await;
            if self.node.leads_catalog() {
                self.round(balancer.get_or_insert_with(|| Balancer::new(self.settings.balancer.clone()))).await;
            } else if balancer.take().is_some() {
                self.plans.forget();
                balance::publish(&self.node, None);
            }
        }
    }

    async fn round(&self, balancer: &mut Balancer) {
        let (node, clock) = (&self.node, &self.node.environment().clock);
        let (now, alive) = (clock.elapsed(), node.alive());
        // A single node has nothing to repair, so it only needs the measurements.
        if node.catalog().joined_nodes().count() == 1 && !balancer.is_measurement_due(now) {
            return;
        }
        let reports = alive.iter().map(|of| {
            let request = balancer.request(*of, now);
            async move { Some((*of, balance::load_report(node, *of, request).await?)) }
        });
        let reports = join_all(reports).await.into_iter().flatten().collect();
        let senders: BTreeSet<NodeId> = node.catalog().plans().filter_map(|(id, _)| balancer.leader(id)).collect();
        let received = stator_cluster::snapshot_progress(node, &alive & &senders).await;
        let catalog = node.catalog();
        let impaired = alive.iter().copied().filter(|other| !node.impairments.of(*other).is_empty()).collect();
        let stalled_for = self.plans.watch(&catalog, &received);
        let observation = Observation { now, wall_ms: clock.wall_ms(), alive, impaired, reports, stalled_for };
        let lost_before = balancer.presumed_lost().clone();
        let Some(moves) = balancer.round(&catalog, observation) else { return };
        log_lost_nodes(&lost_before, balancer.presumed_lost());
        balance::publish(node, Some(balancer.status(&catalog, &received)));
        self.start_all(&catalog, balancer, moves).await;
    }

    async fn start_all(&self, catalog: &Catalog, balancer: &mut Balancer, moves: Vec<Move>) {
        for (partition, _) in catalog.plans() {
            let reversal = Move::Reverse { partition };
            if moves.contains(&reversal) && self.plans.reverse(catalog, partition) {
                balancer.record(&reversal, true);
            } else {
                self.plans.resume(catalog, partition);
            }
        }
        // Start the repairs first, because a transfer of the catalog's leadership would interrupt them.
        let (repairs, others): (Vec<Move>, Vec<Move>) = (moves.into_iter())
            .filter(|step| !matches!(step, Move::Reverse { .. }))
            .partition(|step| matches!(step, Move::Members(_)));
        for batch in [repairs, others] {
            let results = join_all(batch.iter().map(|step| self.start(balancer, step))).await;
            for (step, has_started) in batch.iter().zip(results) {
                balancer.record(step, has_started);
                self.moves_started.inc();
                self.moves_failed.inc_by(u64::from(!has_started));
            }
        }
    }

    /// Starts a move, and returns whether that succeeded.
    async fn start(&self, balancer: &Balancer, step: &Move) -> bool {
        match step {
            Move::Members(proposal) => self.plan_members(proposal).await,
            Move::Reverse { .. } => false,
            Move::Exchange(Exchange { proposal, from, to, interim_leader, reason }) => {
                tracing::info!(partition = %proposal.partition, %from, %to, ?reason, "moving a replica");
                // A Raft group cannot remove its own leader.
                let is_follower = match interim_leader {
                    Some(next) => self.transfer(proposal.partition, (*from, *next), TRANSFER_RETRY_PERIOD).await,
                    None => true,
                };
                is_follower && self.plan_members(proposal).await
            }
            Move::Leader { partition, to, reason } => {
                let retry_for = if *reason == Reason::Count { Duration::ZERO } else { TRANSFER_RETRY_PERIOD };
                let Some(from) = balancer.leader(*partition) else { return false };
                self.transfer(*partition, (from, *to), retry_for).await
            }
            &Move::Split { partition, epoch, cut, reason } => {
                tracing::info!(%partition, ?reason, "splitting a partition");
                self.plan(partition, Change::Resize(ResizeChange::PlanSplit { partition, epoch, cut })).await.is_some()
            }
            &Move::Merge { left, right } => {
                tracing::info!(%left, %right, "merging two small and cold partitions");
                self.plan(left, Change::Resize(ResizeChange::PlanMerge { left, right })).await.is_some()
            }
        }
    }

    async fn plan_members(&self, proposal: &MembershipProposal) -> bool {
        let planned = self.plan(proposal.partition, Change::PlanMembers(proposal.clone())).await;
        let Some(Outcome::Planned(plan)) = planned else { return false };
        self.plans.start(proposal.partition, plan);
        true
    }

    async fn plan(&self, partition: PartitionId, change: Change) -> Option<Outcome> {
        let outcome = self.node.change(change, self.node.deadline(PLAN_TIMEOUT)).await;
        outcome
            .inspect_err(
                |error| tracing::info!(%partition, %error, "could not save a plan for a partition; will retry"),
            )
            .ok()
    }

    async fn transfer(&self, partition: PartitionId, (from, to): (NodeId, NodeId), retry_for: Duration) -> bool {
        let environment = self.node.environment();
        let end = environment.clock.elapsed() + retry_for;
        while !self.node.transfer_leadership(partition, from, to).await {
            if environment.clock.elapsed() >= end {
                return false;
            }
            environment.sleep(TRANSFER_RETRY_DELAY).await;
        }
        true
    }
}

fn log_lost_nodes(before: &BTreeSet<NodeId>, now: &BTreeSet<NodeId>) {
    for node in now.difference(before) {
        tracing::warn!(
            %node,
            "a node has been unresponsive for too long; rebuilding its replicas on other nodes. Restart it, or remove \
             it with `stator nodes remove`"
        );
    }
}

//! Runs this node's share of all provisioned concurrency, and reports its instances in the catalog.

use crate::{Functions, invoke::deployment};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, Change};
use stator_cluster::{
    Node,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_functions::ProvisionedTarget;
use stator_item::NodeId;
use stator_lambda_model::state::{
    Allocation, FunctionId, LambdaCatalog, NodeReport, ProvisionedChange, ProvisionedState,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Interval at which missing instances are started.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two reports of a node, so that crashing instances do not change the catalog all the time.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// This node's view of the cluster's nodes.
pub trait Membership: Send + Sync + 'static {
    /// Returns this node's id.
    fn id(&self) -> NodeId;

    /// Returns the nodes that have recently responded to a heartbeat, and this node.
    fn alive(&self) -> BTreeSet<NodeId>;
}

impl Membership for Node {
    fn id(&self) -> NodeId {
        Node::id(self)
    }

    fn alive(&self) -> BTreeSet<NodeId> {
        Node::alive(self)
    }
}

impl Functions {
    /// Reconciles this node's provisioned instances with the catalog until the node stops.
    pub(crate) async fn run_provisioned_instances(self: Arc<Functions>) {
        let node = self.membership.id();
        let mut next_report = Duration::ZERO;
        loop {
            self.environment.sleep(RECONCILE_INTERVAL).await;
            let catalog = self.tables.catalog();
            let (Ok(owner), Some(own)) = (self.owner(), catalog.joined_nodes().find(|other| other.id == node)) else {
                continue;
            };
            let allocations = self.reconcile(&catalog, &owner);
            let report = NodeReport { start_counter: own.info.start_counter, allocations };
            let is_known = catalog
                .provisioned_concurrency()
                .report(node)
                .map_or(report.allocations.is_empty(), |known| *known == report);
            if is_known || self.environment.clock.elapsed() < next_report {
                continue;
            }
            let change = Change::from(ProvisionedChange::Report(node, report));
            if let Err(error) = self.tables.change(change, self.deadline(REPORT_INTERVAL)).await {
                tracing::debug!(?error, "cannot report provisioned instances; will retry");
            }
            next_report = self.environment.clock.elapsed() + REPORT_INTERVAL;
        }
    }

    /// Passes this node's share to the runner, and returns the state of its instances.
    fn reconcile(&self, catalog: &Catalog, owner: &Owner) -> BTreeMap<(FunctionId, u64), Allocation> {
        let mut targets = Vec::new();
        for function in catalog.functions().iter() {
            for (qualifier, config) in catalog.provisioned_concurrency().of(function.id) {
                for (number, instances) in config.node_share(function, qualifier, catalog) {
                    let Some(version) = function.version(Some(number)) else { continue };
                    let deployment = deployment(function, Some(number), version, catalog, owner);
                    targets.push((
                        (config.generation, (function.id, number)),
                        ProvisionedTarget { deployment, instances },
                    ));
                }
            }
        }
        // Older configurations come first, so that a new one cannot take their memory.
        targets.sort_by_key(|(key, _)| *key);
        let (keys, targets): (Vec<_>, Vec<_>) = targets.into_iter().unzip();
        let counts = keys.into_iter().zip(self.runner.provision(targets));
        counts
            .map(|((generation, key), count)| (key, Allocation { generation, ready: count.ready, error: count.error }))
            .collect()
    }
}

/// Lists the configurations whose instances are not all running, for stall detection.
pub(crate) fn pending_allocations(catalog: &Catalog, pending: &mut Vec<PendingWork>) {
    let nodes = catalog.joined_nodes().map(|node| node.id).collect();
    for function in catalog.functions().iter() {
        for (qualifier, config) in catalog.provisioned_concurrency().of(function.id) {
            let status = catalog.provisioned_concurrency().status(function, (qualifier, config), catalog, &nodes);
            if status.state != ProvisionedState::Ready {
                let id = WorkId::new(WorkKind::ProvisionedConcurrency, config.generation.into());
                let name = format!("provisioned concurrency of function {}:{qualifier}", function.name);
                pending.push(PendingWork::new(id, name).at(status.allocated));
            }
        }
    }
}

//! Starts the background tasks of event source mappings, and lists unprocessed stream records so that stalls can be
//! detected.

use crate::{
    Invoker,
    consumer::{Triggers, function_name, kinesis},
    controller,
    provisioned::pending_allocations,
    queue_triggers,
};
use prometheus_client::registry::Registry;
use stator_catalog::{Catalog, Resizes};
use stator_cluster::{
    Node, PartitionClient,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_environment::{BoxFuture, Buckets};
use stator_faults_service::Faults;
use stator_item::TableId;
use stator_jobs::{Jobs, Scan, WorkSource, scan_partitions};
use stator_lambda_model::state::{LambdaCatalog, TableMapping};
use stator_messaging::Messaging;
use stator_partition::{cursors, resize::predecessors};
use std::{collections::BTreeMap, sync::Arc};

/// The settings of triggers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobSettings {
    /// Whether triggers need the permissions of their function's role. `false` on nodes without authentication.
    pub policies_are_enforced: bool,
}

impl Default for JobSettings {
    fn default() -> JobSettings {
        JobSettings { policies_are_enforced: true }
    }
}

/// Starts the jobs that pass asynchronous events and the records of event source mappings to `invoker`.
/// `buckets` are the buckets that may be on-failure destinations.
pub fn start_jobs(
    jobs: &mut Jobs,
    messaging: &mut Messaging,
    settings: &JobSettings,
    invoker: Arc<dyn Invoker>,
    destinations: (Arc<dyn PartitionClient>, Arc<dyn Buckets>),
    faults: Option<Arc<Faults>>,
    registry: &mut Registry,
) {
    jobs.node.run("mappings", controller::run(jobs.node.clone(), jobs.poll_interval));
    let triggers =
        Triggers::new(&jobs.node, &messaging.messages, settings, invoker.clone(), destinations, faults, registry);
    jobs.run_consumer(triggers.clone());
    kinesis::start(jobs, messaging, triggers);
    jobs.monitor(FunctionWork);
    queue_triggers::start(jobs, &messaging.messages, settings, invoker.clone(), registry);
    invoker.register(messaging);
}

struct FunctionWork;

impl WorkSource for FunctionWork {
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>) {
        for mapping in catalog.table_mappings().iter().filter(controller::is_changing) {
            let name =
                format!("mapping {} of table {} ({})", mapping.id, mapping.source.table_name, mapping.state.name());
            pending.push(PendingWork::new(WorkId::new(WorkKind::Mapping, mapping.id.0), name).at(mapping.version));
        }
        pending_allocations(catalog, pending);
    }

    /// Lists unprocessed stream records for the whole node. This is not done in `in_partition`, because
    /// that would repeat the grouping of event source mappings by table for every partition.
    fn on_node<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Vec<PendingWork>> {
        Box::pin(async move {
            let catalog = node.catalog();
            let mut mappings: BTreeMap<TableId, Vec<TableMapping>> = BTreeMap::new();
            for mapping in catalog.table_mappings().iter().filter(|mapping| mapping.has_started()) {
                mappings.entry(mapping.source.table).or_default().push(mapping);
            }
            if mappings.is_empty() {
                return Vec::new();
            }
            scan_partitions(node, &catalog, |scan| unprocessed_records(scan, &mappings))
        })
    }
}

fn unprocessed_records(scan: &mut Scan, mappings: &BTreeMap<TableId, Vec<TableMapping>>) {
    for mapping in mappings.get(&scan.replica.table_id()).into_iter().flatten() {
        let Some(processed) = cursors::mapping(scan.state, mapping.id, mapping.source.stream) else { continue };
        let function = function_name(&mapping.settings.function);
        let name = || format!("mapping {} from table {} to function {function}", mapping.id, mapping.source.table_name);
        let work = scan.log(WorkKind::Mapping, mapping.id.0, processed.0, name);
        // A successor of a split waits for its predecessor, which reports its own records.
        let is_waiting = !cursors::has_session(scan.state, mapping.id)
            && predecessors(scan.state).iter().any(|id| Resizes(scan.catalog).is_retired(*id));
        scan.pending.extend(work.map(|work| work.waiting_if(is_waiting).paused_if(!mapping.runs())));
    }
}

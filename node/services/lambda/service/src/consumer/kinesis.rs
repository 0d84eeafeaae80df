//! Invokes functions with the records of Kinesis streams. Each partition of `stator:messages` that this node leads has
//! a [`Runner`] for each mapping, which runs a session for each of the stream's shards in that partition.
//! `docs/design/triggers.md` explains the design.

mod position;
mod runner;
mod session;
mod unread;

use super::{Triggers, function_name};
use parking_lot::Mutex;
use runner::Runner;
use stator_catalog::{Catalog, MappingId, SystemTable};
use stator_cluster::{
    CatalogLease, Node,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_environment::{BoxFuture, InFlight};
use stator_item::TableId;
use stator_jobs::{Consumer, Jobs, PartitionLeader, WorkSource};
use stator_lambda_model::state::LambdaCatalog;
use stator_messaging::Messaging;
use stator_replica::Backlog;
use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

/// The parts that the runners of a node share.
pub(crate) struct KinesisTriggers {
    triggers: Arc<Triggers>,
    lease: CatalogLease,
    progress: ShardProgress,
    /// The mappings whose `LastProcessingResult` this node has changed recently.
    results: Arc<InFlight<MappingId>>,
}

/// The saved position and the backlog of each running session, by its mapping and the index of its shard.
#[derive(Clone, Default)]
struct ShardProgress(Arc<Mutex<BTreeMap<(MappingId, u32), Progress>>>);

struct Progress {
    saved_number: u64,
    backlog: Backlog,
}

/// Starts the runners, and registers the entities that store the mappings' positions.
pub(crate) fn start(jobs: &mut Jobs, messaging: &mut Messaging, triggers: Arc<Triggers>) {
    let (lease, progress) =
        (CatalogLease::new(jobs.node.clone(), jobs.node.environment().clone()), ShardProgress::default());
    messaging.add_handler(Arc::new(position::Handler));
    jobs.monitor(progress.clone());
    jobs.run_consumer(Arc::new(KinesisTriggers { triggers, lease, progress, results: InFlight::new(usize::MAX) }));
}

impl Consumer for KinesisTriggers {
    const NAME: &'static str = "kinesis_triggers";
    type Unit = MappingId;
    type Error = Infallible;

    fn unit_id(mapping: MappingId) -> u128 {
        mapping.0
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<MappingId>> {
        let mappings: Vec<MappingId> = catalog.kinesis_mappings().iter().map(|mapping| mapping.id).collect();
        let table = catalog.system_table(SystemTable::MESSAGES).filter(|_| !mappings.is_empty());
        table.map(|table| (table.id, mappings)).into_iter().collect()
    }

    async fn serve(self: &Arc<Self>, leader: &mut PartitionLeader, mapping: MappingId) -> Result<(), Infallible> {
        if leader.is_retired() {
            // The successors of the split or merge have the shards now.
            leader.clear_backlog();
            leader.leadership_lost().await;
            return Ok(());
        }
        let runner = Runner::new(self.clone(), leader.replica.clone(), mapping);
        let end_of_term = async {
            while leader.is_leader() && !leader.is_retired() {
                leader.changed().await;
            }
        };
        tokio::select! {
            biased;
            () = end_of_term => {}
            () = runner.run() => {}
        }
        Ok(())
    }
}

impl ShardProgress {
    /// Returns the sum of a mapping's backlogs in the shards with these indexes.
    fn backlog(&self, mapping: MappingId, shards: impl Iterator<Item = u32>) -> Backlog {
        let all = self.0.lock();
        shards
            .filter_map(|shard| all.get(&(mapping, shard)))
            .fold(Backlog::default(), |sum, one| sum.merge(one.backlog))
    }
}

impl WorkSource for ShardProgress {
    fn in_catalog(&self, _: &Catalog, _: &mut Vec<PendingWork>) {}

    /// Lists each shard with unprocessed records separately, so that the progress of one hides no stall of another.
    fn on_node<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Vec<PendingWork>> {
        let (catalog, now_ms, mut pending) = (node.catalog(), node.environment().clock.wall_ms(), Vec::new());
        for (&(id, shard), progress) in self.0.lock().iter().filter(|(_, progress)| progress.backlog.count > 0) {
            let Some(mapping) = catalog.kinesis_mappings().get(id) else { continue };
            let (stream, function) = (mapping.source.name(), function_name(&mapping.settings.function));
            let name = format!("mapping {id} from stream {stream} to function {function}");
            let work = PendingWork::new(WorkId::new(WorkKind::Mapping, position::number(id, shard)), name);
            pending
                .push(work.at(progress.saved_number).with_age(Duration::from_millis(progress.backlog.age_ms(now_ms))));
        }
        Box::pin(std::future::ready(pending))
    }
}

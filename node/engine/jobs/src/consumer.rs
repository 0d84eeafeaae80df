//! Runs change log consumers, with one task for each pair of a local replica and a *unit*. A unit is a destination of
//! changes, such as an index or an event source mapping. A *session* is one uninterrupted run of delivering changes to
//! a unit.
//!
//! Guarantees: a session runs only while its replica is the leader, and within one Raft term. A task ends when its unit
//! is removed from the catalog or its replica is closed. A failed session is restarted with exponential backoff.

mod lags;
mod leader;
mod pacer;

pub use leader::PartitionLeader;
pub use pacer::Pacer;

use lags::LagMetrics;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use stator_catalog::Catalog;
use stator_cluster::Node;
use stator_environment::{Backoff, Register, ScopedTask};
use stator_item::{ReplicaId, TableId};
use stator_replica::Replica;
use std::{collections::BTreeMap, fmt::Display, sync::Arc};

/// The delays before a consumer's failed delivery of changes is restarted.
const BACKOFF: Backoff = Backoff::from_millis(20, 2_000);

/// A consumer of partition change logs. It delivers changes to *units*, such as indexes, regions or event source
/// mappings.
pub trait Consumer: Send + Sync + 'static {
    /// The consumer's name in logs, metrics and `stator status`.
    const NAME: &'static str;
    type Unit: Copy + Ord + Send + Sync + 'static;
    type Error: Display + Send;

    /// Returns the numeric id under which the backlog of a unit (a destination, such as an index) is reported.
    fn unit_id(unit: Self::Unit) -> u128;

    /// Returns, for each table, the destinations of its changes, such as its indexes.
    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<Self::Unit>>;

    /// Delivers one partition's changes to the destination `unit` until the leadership term ends or delivery must
    /// restart. After an error, this method is called again with backoff.
    fn serve(
        self: &Arc<Self>,
        leader: &mut PartitionLeader,
        unit: Self::Unit,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ConsumerLabel {
    consumer: &'static str,
}

/// Runs the change log consumers of a node.
pub(crate) struct Runner {
    node: Arc<Node>,
    sessions_started: Family<ConsumerLabel, Counter>,
    lags: LagMetrics,
}

impl Runner {
    pub fn new(node: Arc<Node>, registry: &mut Registry) -> Arc<Runner> {
        let registry = registry.sub_registry_with_prefix("stator_consumers");
        let sessions_started = registry.metric(
            "sessions_started",
            "Consumer sessions started on partitions that this node leads, including restarts after failures",
        );
        Arc::new(Runner { node, sessions_started, lags: LagMetrics::new(registry) })
    }

    /// Keeps one task running for each local replica and each of the consumer's destinations, until the node stops.
    pub async fn run<C: Consumer>(self: Arc<Runner>, consumer: Arc<C>) {
        let (mut replicas, mut catalog) = (self.node.locator().changes(), self.node.catalog_changes());
        let mut tasks: BTreeMap<(ReplicaId, C::Unit), ScopedTask> = BTreeMap::new();
        // The units and the ids of the replicas for which `tasks` was last updated.
        let mut known = (BTreeMap::new(), Vec::new());
        loop {
            let units = consumer.units(&self.node.catalog());
            let local = if units.is_empty() { Vec::new() } else { self.node.replicas() };
            let current = (units, local.iter().map(|replica| replica.group().replica()).collect());
            // Most catalog changes concern neither, and updating thousands of tasks takes milliseconds.
            if current != known {
                known = current;
                let desired = desired_tasks(&known.0, &local);
                tasks.retain(|key, _| desired.contains_key(key));
                for (key, replica) in desired {
                    tasks.entry(key).or_insert_with(|| {
                        let serve = self.clone().serve(consumer.clone(), replica, key.1);
                        self.node.environment().tasks.spawn(C::NAME, Box::pin(serve)).scoped()
                    });
                }
            }
            drop(local);
            let changed = tokio::select! {
                changed = replicas.changed() => changed,
                changed = catalog.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Delivers one partition's changes to one destination whenever this node leads the partition, and restarts
    /// delivery whenever it ends.
    async fn serve<C: Consumer>(self: Arc<Runner>, consumer: Arc<C>, replica: Arc<Replica>, unit: C::Unit) {
        let environment = self.node.environment();
        let unit_id = C::unit_id(unit);
        let _backlog_guard = BacklogGuard { consumer: C::NAME, unit_id, replica: &replica };
        let mut wait = BACKOFF.min;
        loop {
            let mut leader = PartitionLeader::wait(replica.clone(), (C::NAME, unit_id)).await;
            self.sessions_started.get_or_create(&ConsumerLabel { consumer: C::NAME }).inc();
            let started = environment.clock.elapsed();
            // Box the future that delivers the changes, so that this task uses little memory while another node is the
            // leader.
            if let Err(error) = Box::pin(consumer.serve(&mut leader, unit)).await {
                let partition = replica.description().id;
                tracing::debug!(consumer = C::NAME, %partition, unit_id, %error, "consumer session failed");
                // Reset the retry backoff if delivery ran for a while before it ended.
                let has_worked = environment.clock.elapsed() >= started + BACKOFF.max;
                wait = if has_worked { BACKOFF.min } else { BACKOFF.after(wait) };
                environment.sleep(wait).await;
            }
        }
    }
}

/// Returns the pairs of local replica and destination (such as an index) that need a task.
fn desired_tasks<U: Copy + Ord>(
    units: &BTreeMap<TableId, Vec<U>>,
    replicas: &[Arc<Replica>],
) -> BTreeMap<(ReplicaId, U), Arc<Replica>> {
    let with_units = replicas.iter().filter_map(|replica| Some((units.get(&replica.table_id())?, replica)));
    with_units
        .flat_map(|(units, replica)| {
            units.iter().map(move |unit| ((replica.group().replica(), *unit), replica.clone()))
        })
        .collect()
}

/// Removes a destination's reported backlog when the task that delivers to the destination ends.
struct BacklogGuard<'a> {
    consumer: &'static str,
    unit_id: u128,
    replica: &'a Replica,
}

impl Drop for BacklogGuard<'_> {
    fn drop(&mut self) {
        self.replica.backlogs.remove(self.consumer, self.unit_id);
    }
}

//! Limits the disk space that the stream records of all this node's replicas take (`docs/design/streams.md`).
//!
//! Each node measures its own replicas, and names the tables that have used up their share in its heartbeats. A leader
//! refuses a table's writes while one of its partition's nodes names that table. So a node exceeds its quota by the
//! writes of about two measurements.

mod forecast;
mod shares;

pub use forecast::{Forecast, Retention};

use crate::{
    balance::sizes::{Sizes, measure_all},
    host::Host,
    node::Node,
};
use parking_lot::{Mutex, RwLock};
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use stator_catalog::Catalog;
use stator_environment::{Family, KeyRange, Register};
use stator_item::{NodeId, PartitionId, TableId};
use stator_replica::StreamArchive;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Unflushed records, whose compressed size is a guess, and deleted ones that still take space may each be this
/// fraction of the quota.
const SLACK_DIVISOR: u64 = 8;

/// The stream records on one node, in bytes after compression.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamUsage {
    pub used_bytes: u64,
    pub quota_bytes: u64,
    /// The records of each table that has any, including deleted tables.
    pub by_table: BTreeMap<TableId, u64>,
    /// The tables with an enabled stream that have used up their share, so that their writes are throttled.
    pub full_streams: BTreeSet<TableId>,
    pub forecast: Forecast,
}

#[derive(Default)]
pub(crate) struct State {
    usage: Mutex<Arc<StreamUsage>>,
    /// [`StreamUsage::full_streams`] of each live node that has any.
    full_streams: RwLock<BTreeMap<NodeId, BTreeSet<TableId>>>,
    retention: OnceLock<Retention>,
    is_archiving: AtomicBool,
}

impl State {
    pub fn full_on(&self, node: NodeId) -> BTreeSet<TableId> {
        self.full_streams.read().get(&node).cloned().unwrap_or_default()
    }

    pub fn set_full_on(&self, node: NodeId, tables: BTreeSet<TableId>) {
        let mut nodes = self.full_streams.write();
        if tables.is_empty() {
            nodes.remove(&node);
        } else {
            nodes.insert(node, tables);
        }
    }
}

/// Returns this node's last measurement.
pub fn usage(node: &Node) -> Arc<StreamUsage> {
    node.host.balance.streams.usage.lock().clone()
}

/// Returns the size of the stream records in each of this node's replicas that has any.
pub fn bytes_by_partition(node: &Node) -> BTreeMap<PartitionId, u64> {
    let sizes = node.host.balance.sizes.lock().clone();
    sizes.iter().map(|(id, measured)| (*id, measured.size.stream_bytes)).filter(|(_, bytes)| *bytes > 0).collect()
}

/// Tells the forecast when records expire. A second call has no effect.
pub fn set_retention(node: &Node, retention: Retention) {
    node.host.balance.streams.retention.get_or_init(|| retention);
}

/// Registers the reader of the records that have moved to the archive. A second call has no effect.
pub fn set_archive(node: &Node, archive: Box<dyn StreamArchive>) {
    node.host.deps.stream_archive.get_or_init(|| archive);
}

/// Tells the forecast whether records are moving to the archive, so that their growth does not add up.
pub fn set_archiving(node: &Node, is_archiving: bool) {
    node.host.balance.streams.is_archiving.store(is_archiving, Ordering::Relaxed);
}

/// The task that measures the node's replicas and enforces the quota.
pub(crate) struct Monitor {
    host: Arc<Host>,
    bytes: Gauge,
    projected_bytes: Gauge,
    retained_bytes_max: Gauge,
    throttled_tables: Gauge,
}

impl Monitor {
    pub fn new(host: Arc<Host>, registry: &mut Registry) -> Monitor {
        let registry = registry.sub_registry_with_prefix("stator_streams");
        let quota: Gauge = registry.metric("quota_bytes", "Disk space that the stream records on this node may take");
        set(&quota, host.settings.stream_quota_bytes);
        Monitor {
            host,
            bytes: registry.metric("bytes", "Disk space of the stream records in all replicas on this node"),
            projected_bytes: registry.metric(
                "projected_bytes",
                "Most disk space that this node's stream records will take within 12 hours, at the present rate",
            ),
            retained_bytes_max: registry
                .metric("retained_bytes_max", "Disk space of the stream records in this node's fullest replica"),
            throttled_tables: registry
                .metric("throttled_tables", "Tables that have used up their share of this node's stream quota"),
        }
    }

    /// Runs until the node stops. A hung disk blocks the measurements, but not the reaction to those of other nodes.
    pub async fn run(self) {
        futures::join!(self.measure_periodically(), self.throttle_periodically());
    }

    async fn measure_periodically(&self) {
        let (host, environment) = (&*self.host, &self.host.deps.environment);
        let (mut growth, mut trimmed_at, mut small_ranges) = (forecast::Growth::default(), Duration::ZERO, Vec::new());
        loop {
            let mut sizes = measure_all(host).await;
            if self.is_too_uncertain(&sizes) {
                let rows = host.deps.rows.clone();
                // The periodic flush reports a failing disk.
                environment.blocking(move || rows.flush()).await;
                sizes = measure_all(host).await;
            }
            let now = environment.clock.elapsed();
            let forecast = host.balance.streams.retention.get().map(|retention| {
                let catalog = host.client.copy.catalog();
                let rate = growth.update(&sizes, now, *retention, |table| has_stream(&catalog, table));
                let is_archiving = host.balance.streams.is_archiving.load(Ordering::Relaxed);
                let rate = if is_archiving { forecast::Rate::default() } else { rate };
                retention.forecast(&sizes, rate, host.settings.stream_quota_bytes, environment.clock.wall_ms())
            });
            self.publish(&sizes, forecast.unwrap_or_default());
            if now.saturating_sub(trimmed_at) >= 10 * host.settings.measure_interval {
                trimmed_at = now;
                self.free_trimmed(&sizes, &mut small_ranges).await;
            }
            environment.sleep(host.settings.measure_interval).await;
        }
    }

    /// Returns whether the unflushed records may decide whether the quota is reached. That needs a quota that is not
    /// much larger than the write buffers.
    fn is_too_uncertain(&self, sizes: &Sizes) -> bool {
        let quota_bytes = self.host.settings.stream_quota_bytes;
        let unflushed: u64 = sizes.values().map(|measured| measured.unflushed_stream_bytes).sum();
        let used: u64 = sizes.values().map(|measured| measured.size.stream_bytes).sum();
        unflushed > quota_bytes / SLACK_DIVISOR && used + unflushed > quota_bytes / 2
    }

    fn publish(&self, sizes: &Sizes, forecast: Forecast) {
        let (host, mut by_table) = (&self.host, BTreeMap::<TableId, u64>::new());
        for measured in sizes.values().filter(|measured| measured.size.stream_bytes > 0) {
            *by_table.entry(measured.table).or_default() += measured.size.stream_bytes;
        }
        let (used_bytes, quota_bytes) = (by_table.values().sum(), host.settings.stream_quota_bytes);
        let catalog = host.client.copy.catalog();
        let mut full_streams = shares::tables_over_their_share(&by_table, quota_bytes);
        full_streams.retain(|table| has_stream(&catalog, *table));
        for table in full_streams.difference(&host.balance.streams.full_on(host.node)) {
            let table = catalog.table_by_id(*table).map(|table| table.name.as_str());
            tracing::warn!(
                table,
                quota_bytes,
                "a table has used up its share of this node's stream quota, so its writes are throttled; see \
                 `stator status`"
            );
        }
        set(&self.bytes, used_bytes);
        set(&self.projected_bytes, forecast.peak_bytes.max(used_bytes));
        set(&self.retained_bytes_max, sizes.values().map(|measured| measured.size.stream_bytes).max().unwrap_or(0));
        set(&self.throttled_tables, full_streams.len() as u64);
        host.balance.streams.set_full_on(host.node, full_streams.clone());
        let usage = StreamUsage { used_bytes, quota_bytes, by_table, full_streams, forecast };
        *host.balance.streams.usage.lock() = Arc::new(usage);
    }

    /// Compacts the records that have expired or moved to the archive, if RocksDB has not done so in time. The quota
    /// does not count them. `small_ranges` are those of the last call that found little, so an idle node reads nothing.
    async fn free_trimmed(&self, sizes: &Sizes, small_ranges: &mut Vec<(Family, KeyRange)>) {
        let (deps, quota_bytes) = (&self.host.deps, self.host.settings.stream_quota_bytes);
        if sizes.values().all(|measured| measured.shards.is_empty()) || deps.compaction_lock.try_lock().is_err() {
            return;
        }
        let ranges: Vec<_> = sizes.values().map(|measured| (Family::Changes, measured.trimmed.clone())).collect();
        if ranges == *small_ranges {
            return;
        }
        let (rows, sized) = (deps.rows.clone(), ranges.clone());
        let sum = move || sized.iter().map(|(family, range)| rows.size(*family, range)).sum::<u64>();
        if deps.environment.blocking(sum).await.is_some_and(|bytes| bytes > quota_bytes / SLACK_DIVISOR) {
            stator_replica::compact_removed(deps, ranges);
        } else {
            *small_ranges = ranges;
        }
    }

    /// Tells followers too, so that a new leader does not accept writes that its predecessor refused.
    async fn throttle_periodically(&self) {
        let (host, mut was_throttling) = (&self.host, false);
        loop {
            let full = host.balance.streams.full_streams.read().clone();
            if was_throttling || !full.is_empty() {
                let catalog = host.client.copy.catalog();
                for replica in host.all() {
                    let opened = replica.description();
                    let members = catalog.partition(opened.id).map_or(&opened.members, |partition| &partition.members);
                    let mut on_its_nodes = members.iter().filter_map(|member| full.get(&member.node));
                    replica.set_stream_full(on_its_nodes.any(|tables| tables.contains(&opened.table)));
                }
            }
            was_throttling = !full.is_empty();
            host.deps.environment.sleep(host.settings.measure_interval / 2).await;
        }
    }
}

fn has_stream(catalog: &Catalog, table: TableId) -> bool {
    catalog.table_by_id(table).is_some_and(|table| table.stream().is_some())
}

fn set(gauge: &Gauge, value: u64) {
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
}

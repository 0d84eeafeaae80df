//! Meters the usage of tables and functions, for `stator usage` (`docs/operations/usage.md`).
//!
//! Each node adds up the work that it has done in records, by hour and by day, and periodically writes the changed
//! records to a system table. A record holds totals and has only one writer, so a repeated write is harmless. A report
//! combines the stored records with those that the nodes have not written yet.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod periods;
mod records;
pub mod render;
mod report;
mod store;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use prost::Message;
use records::Records;
use stator_catalog::{Catalog, SystemTable};
use stator_cluster::Node;
use stator_environment::{BoxFuture, Handler, Network, Service};
use stator_item::NodeId;
use stator_proto::usage::{Counts, PendingRecords, Prices, ResourceType};
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// The interval at which the tables' counters are read. Usage counts for the hour in which it is read.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than [`WRITE_TIMEOUT`], because the last nodes of a stopping cluster have no majority and wait this long.
const SHUTDOWN_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of reports that a node builds at a time, which bounds their memory.
const REPORTS_MAX: usize = 2;

/// A node's settings for metering.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The interval at which the node stores its usage. With `None`, it records no usage.
    pub interval: Option<Duration>,
    pub prices: Prices,
}

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_usage" {
        pub written_records: Counter => "Writes of usage records to the system table",
        pub failed_writes: Counter => "Attempts to store the usage that failed and will be repeated",
        pub dropped_records: Counter => "Usage records that were lost because too many were waiting to be stored",
    }
}

/// Records the usage on one node, and reports that of the cluster.
pub struct Usage {
    node: Arc<Node>,
    network: Arc<dyn Network>,
    settings: Settings,
    metrics: Metrics,
    records: Mutex<Records>,
    /// The catalog at the last sample. It has the names of the tables that were deleted since.
    sampled_catalog: Mutex<Arc<Catalog>>,
    /// Held during a write, so that an older version of a record is not sent after a newer one.
    writing: tokio::sync::Mutex<()>,
    reports: Semaphore,
}

impl Usage {
    /// Starts the background tasks, which stop when the node closes, and begins serving other nodes.
    pub fn start(
        node: &Arc<Node>,
        network: Arc<dyn Network>,
        settings: Settings,
        registry: &mut Registry,
    ) -> Arc<Usage> {
        let usage = Arc::new(Usage {
            node: node.clone(),
            network,
            settings,
            metrics: Metrics::new(registry),
            records: Mutex::new(Records::new(node.environment().random.clone())),
            sampled_catalog: Mutex::new(node.catalog()),
            writing: tokio::sync::Mutex::default(),
            reports: Semaphore::new(REPORTS_MAX),
        });
        usage.network.serve(Service::Usage, usage.clone());
        if let Some(interval) = settings.interval {
            node.run("usage sampler", usage.clone().sample_periodically());
            node.run("usage writer", usage.clone().write_periodically(interval));
        }
        usage
    }

    /// Counts an invocation that ran on this node. `mb_ms` is its memory in MB multiplied by its billed milliseconds.
    pub fn record_invocation(&self, function: &str, is_arm: bool, mb_ms: u64) {
        let (mb_ms_x86, mb_ms_arm) = if is_arm { (0, mb_ms) } else { (mb_ms, 0) };
        self.record(
            ResourceType::Function,
            function,
            Counts { requests: 1, mb_ms_x86, mb_ms_arm, ..Counts::default() },
        );
    }

    /// Stores the remaining usage. Call it when the node has stopped serving clients, and before it closes.
    pub async fn close(&self) {
        if let Err(error) = self.write(SHUTDOWN_WRITE_TIMEOUT).await {
            tracing::warn!(%error, "cannot store this node's most recent usage, so `stator usage` will omit it");
        }
    }

    fn record(&self, resource_type: ResourceType, name: &str, counts: Counts) {
        if self.settings.interval.is_none() {
            return;
        }
        let now_ms = self.node.environment().clock.wall_ms();
        let dropped = self.records.lock().add(now_ms, &(resource_type, name.to_owned()), &counts);
        if dropped > 0 {
            self.metrics.dropped_records.inc_by(dropped);
            tracing::warn!("dropped the oldest usage, because this node has long been unable to store it");
        }
    }

    /// Moves the counters of the tables into the records.
    fn sample(&self) {
        let mut previous = self.sampled_catalog.lock();
        let (used, catalog) = (self.node.meters().take_usage(), self.node.catalog());
        for (id, usage) in used {
            let table = catalog.owning_table(id).or_else(|| previous.owning_table(id));
            if let Some(table) = table.filter(|table| !SystemTable::is_name(&table.name)) {
                let (requests, read_halves, write_halves) = (usage.requests, usage.consumed.read, usage.consumed.write);
                let counts = Counts { requests, read_halves, write_halves, ..Counts::default() };
                self.record(ResourceType::Table, &table.name, counts);
            }
        }
        *previous = catalog;
    }

    /// Also samples after each change of the catalog, to learn the name of a table that exists only briefly.
    async fn sample_periodically(self: Arc<Usage>) {
        let mut changes = self.node.catalog_changes();
        while !matches!(self.node.environment().timeout(SAMPLE_INTERVAL, changes.changed()).await, Some(Err(_))) {
            self.sample();
        }
    }

    async fn write_periodically(self: Arc<Usage>, interval: Duration) {
        loop {
            self.node.environment().sleep(interval).await;
            if let Err(error) = self.write(WRITE_TIMEOUT).await {
                self.metrics.failed_writes.inc();
                tracing::warn!(%error, "cannot store this node's usage; retrying after --usage-interval");
            }
        }
    }

    /// Stores the records that have changed.
    async fn write(&self, timeout: Duration) -> Result<(), String> {
        let deadline = self.node.deadline(timeout);
        let lock = self.node.environment().timeout(timeout, self.writing.lock()).await;
        let _writing = lock.ok_or("an earlier write has not finished")?;
        self.sample();
        let pending = self.records.lock().pending();
        for (record, version) in pending {
            store::put(&self.node, &record, deadline).await?;
            self.records.lock().mark_stored(record.id, version);
            self.metrics.written_records.inc();
        }
        self.records.lock().remove_finished(self.node.environment().clock.wall_ms());
        Ok(())
    }
}

/// Answers the node that builds a report with the records that this node has not stored yet.
impl Handler for Usage {
    fn handle(&self, _from: NodeId, _request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.sample();
        let records = self.records.lock().pending().into_iter().map(|(record, _)| record).collect();
        Box::pin(std::future::ready(Ok(PendingRecords { records }.encode_to_vec().into())))
    }
}

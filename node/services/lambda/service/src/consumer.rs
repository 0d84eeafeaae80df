//! Invokes functions with stream records. Each partition that this node leads runs one task (a *trigger session*) per
//! event source mapping. [`stator_lambda_model::trigger::Batches`] decides when each batch is due; this module adds
//! tasks and I/O.
//!
//! Guarantee: sessions are numbered, and a partition accepts updates of the mapping's read position only from the
//! newest session. A delayed update from an earlier session therefore has no effect.
//!
//! [`kinesis`] does the same for Kinesis streams, and shares the limits, the metrics and the destinations.

mod calls;
mod destination;
mod expired;
pub(crate) mod kinesis;
mod mapped;
mod metrics;
mod permission;
mod saves;
mod session;

pub(crate) use metrics::backlogs;

use crate::{Invoker, JobSettings};
use mapped::MappedPartition;
use metrics::{TriggerMetrics, report_ages};
use prometheus_client::registry::Registry;
use session::SessionError;
use stator_catalog::{Catalog, MappingId};
use stator_cluster::{Node, PartitionClient};
use stator_environment::{AgeClock, Buckets, FairPool};
use stator_faults_service::Faults;
use stator_item::TableId;
use stator_jobs::{Consumer, PartitionLeader};
use stator_lambda_model::state::{EventSource, LambdaCatalog};
use stator_messaging::Messages;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Memory budget in bytes for the stream records that a node buffers for all event source mappings. Above it, only
/// stream readers that need more records for their next call read more.
const BUFFERED_BYTES_MAX: usize = if cfg!(test) { 8 << 20 } else { 256 << 20 };
/// The concurrent invocations that the functions of a node's mappings share. A function without one always gets one.
const CALLS: usize = 256;

pub(crate) struct Triggers {
    node: Arc<Node>,
    partition_client: Arc<dyn PartitionClient>,
    messages: Messages,
    invoker: Arc<dyn Invoker>,
    buckets: Arc<dyn Buckets>,
    faults: Option<Arc<Faults>>,
    metrics: TriggerMetrics,
    policies_are_enforced: bool,
    /// The clock for record ages. It ignores jumps of the wall clock, which would otherwise discard records as too old.
    age: AgeClock,
    calls: FairPool,
    buffered_bytes: AtomicUsize,
}

impl Triggers {
    pub fn new(
        node: &Arc<Node>,
        messages: &Messages,
        settings: &JobSettings,
        invoker: Arc<dyn Invoker>,
        (partition_client, buckets): (Arc<dyn PartitionClient>, Arc<dyn Buckets>),
        faults: Option<Arc<Faults>>,
        registry: &mut Registry,
    ) -> Arc<Triggers> {
        let metrics = TriggerMetrics::new(registry);
        node.run("trigger ages", report_ages(node.clone(), metrics.clone()));
        Arc::new(Triggers {
            node: node.clone(),
            partition_client,
            messages: messages.clone(),
            invoker,
            buckets,
            faults,
            metrics,
            policies_are_enforced: settings.policies_are_enforced,
            age: AgeClock::new(node.environment().clock.clone()),
            calls: FairPool::with_limit(CALLS, usize::MAX),
            buffered_bytes: AtomicUsize::new(0),
        })
    }

    /// Returns a tracker that counts the records buffered by one stream reader against the node's memory budget.
    fn track_buffer(self: &Arc<Triggers>) -> BufferUsage {
        BufferUsage { triggers: self.clone(), bytes: 0 }
    }

    fn is_within_memory_budget(&self) -> bool {
        self.buffered_bytes.load(Ordering::Relaxed) < BUFFERED_BYTES_MAX
    }

    /// Returns whether the node uses less than twice its budget, up to which each Kinesis shard may read small pages.
    fn has_memory_for_small_reads(&self) -> bool {
        self.buffered_bytes.load(Ordering::Relaxed) < 2 * BUFFERED_BYTES_MAX
    }
}

impl Consumer for Triggers {
    const NAME: &'static str = "triggers";
    type Unit = MappingId;
    type Error = SessionError;

    fn unit_id(mapping: MappingId) -> u128 {
        mapping.0
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<MappingId>> {
        let mut by_table: BTreeMap<TableId, Vec<MappingId>> = BTreeMap::new();
        for mapping in catalog.table_mappings().iter().filter(|mapping| mapping.has_started()) {
            by_table.entry(mapping.source.table).or_default().push(mapping.id);
        }
        by_table
    }

    async fn serve(self: &Arc<Triggers>, leader: &mut PartitionLeader, mapping: MappingId) -> Result<(), SessionError> {
        MappedPartition::new(self, leader, mapping).serve().await
    }
}

/// Extracts `NAME` from `arn:aws:lambda:REGION:ACCOUNT:function:NAME`, with or without a qualifier.
pub fn function_name(arn: &str) -> &str {
    arn.split(':').nth(6).unwrap_or(arn)
}

/// Counts the bytes buffered by one stream reader against the node's memory budget, until this value is dropped.
struct BufferUsage {
    triggers: Arc<Triggers>,
    bytes: usize,
}

impl BufferUsage {
    pub fn set(&mut self, bytes: usize) {
        self.triggers.buffered_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.triggers.buffered_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }

    /// Returns whether the node's memory budget allows this stream reader to buffer more records. A reader with an
    /// empty buffer always may.
    pub fn may_grow(&self) -> bool {
        self.bytes == 0 || self.triggers.is_within_memory_budget()
    }
}

impl Drop for BufferUsage {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Returns whether a mapping reads a table's stream or a Kinesis stream.
pub(crate) fn has_stream_mappings(catalog: &Catalog) -> bool {
    catalog.mappings().iter().any(|mapping| !matches!(mapping.source, EventSource::Queue(_)))
}

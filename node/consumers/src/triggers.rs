//! Brings the records of streams to functions: for each partition that this node leads, and each event source mapping of its table's
//! streams, a session. [`stator_trigger::Batches`] decides which batch is due when; this module has tasks and I/O.
//!
//! Guarantees: the partition accepts positions only from the newest session, by its number. So a slow former session changes nothing.

mod calls;
mod expired;
mod mapped;
mod metrics;
mod permission;
mod session;
mod telling;

use crate::{
    runner::{Consumer, Led},
    settings::Settings,
};
use calls::CallLimit;
use mapped::MappedPartition;
use metrics::{TriggerMetrics, tell_ages};
use prometheus_client::registry::Registry;
use session::SessionError;
use stator_catalog::{Catalog, MappingId};
use stator_cluster::{Door, Node};
use stator_environment::Age;
use stator_invocation::Invoker;
use stator_item::TableId;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Bytes of records that the sessions of a node keep in memory. Above it, a session reads on only when it has none left.
const KEPT_BYTES_MAX: usize = 256 << 20;

pub(crate) struct Triggers {
    node: Arc<Node>,
    door: Arc<dyn Door>,
    invoker: Arc<dyn Invoker>,
    metrics: TriggerMetrics,
    policies_are_enforced: bool,
    /// The clock for the age of records. It ignores sudden changes of the wall clock, which would discard records.
    age: Age,
    calls: CallLimit,
    kept_bytes: AtomicUsize,
}

impl Triggers {
    pub fn new(
        node: &Arc<Node>,
        settings: &Settings,
        invoker: Arc<dyn Invoker>,
        registry: &mut Registry,
    ) -> Arc<Triggers> {
        let metrics = TriggerMetrics::new(registry);
        node.run("trigger ages", tell_ages(node.clone(), metrics.clone()));
        Arc::new(Triggers {
            node: node.clone(),
            door: node.door(),
            invoker,
            metrics,
            policies_are_enforced: settings.policies_are_enforced,
            age: Age::new(node.environment().clock.clone()),
            calls: CallLimit::default(),
            kept_bytes: AtomicUsize::new(0),
        })
    }

    /// Counts the bytes of records that a session keeps.
    fn keep(self: &Arc<Triggers>) -> Kept {
        Kept { triggers: self.clone(), bytes: 0 }
    }
}

impl Consumer for Triggers {
    const NAME: &'static str = "triggers";
    type Unit = MappingId;
    type Error = SessionError;

    fn number(mapping: MappingId) -> u128 {
        mapping.0
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<MappingId>> {
        let mut by_table: BTreeMap<TableId, Vec<MappingId>> = BTreeMap::new();
        for mapping in catalog.mappings().iter().filter(|mapping| mapping.has_begun()) {
            by_table.entry(mapping.table).or_default().push(mapping.id);
        }
        by_table
    }

    async fn serve(self: &Arc<Triggers>, led: &mut Led, mapping: MappingId) -> Result<(), SessionError> {
        MappedPartition::new(self, led, mapping).serve().await
    }
}

/// `NAME` of `arn:aws:lambda:REGION:ACCOUNT:function:NAME`, with or without a qualifier.
pub fn function_name(arn: &str) -> &str {
    arn.split(':').nth(6).unwrap_or(arn)
}

/// Counts the bytes of records that one session keeps, until it is dropped.
struct Kept {
    triggers: Arc<Triggers>,
    bytes: usize,
}

impl Kept {
    pub fn set(&mut self, bytes: usize) {
        self.triggers.kept_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.triggers.kept_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }

    /// Whether the session may read more records. Always, if it has none.
    pub fn may_grow(&self) -> bool {
        self.bytes == 0 || self.triggers.kept_bytes.load(Ordering::Relaxed) < KEPT_BYTES_MAX
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.set(0);
    }
}

//! What an operator sees of the accelerator.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use stator_environment::Register;
use std::sync::atomic::AtomicU64;

/// What is read.
pub(crate) const KINDS: [&str; 3] = ["item", "query", "scan"];

pub(crate) struct Metrics {
    hits: [Counter; 3],
    misses: [Counter; 3],
    /// Reads that joined one of the same item that was under way.
    pub joined: Counter,
    /// Loads that were not kept.
    pub not_kept: Counter,
    pub news: Counter,
    pub watched: Gauge,
    pub age: Gauge<f64, AtomicU64>,
    pub entries: Gauge,
    pub bytes: Gauge,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_accelerator");
        let hits: Family<[(&'static str, &'static str); 1], Counter> =
            registry.metric("hits", "Reads answered from memory");
        let misses: Family<[(&'static str, &'static str); 1], Counter> =
            registry.metric("misses", "Reads that had to ask a partition");
        Metrics {
            hits: KINDS.map(|kind| hits.get_or_create_owned(&[("kind", kind)])),
            misses: KINDS.map(|kind| misses.get_or_create_owned(&[("kind", kind)])),
            joined: registry.metric("joined_loads", "Misses that waited for the read of another request"),
            not_kept: registry
                .metric("loads_not_kept", "Reads whose answer was not kept, as it may have been outdated by a write"),
            news: registry.metric("news", "Writes of watched partitions that this node was told of"),
            watched: registry.metric("watched_partitions", "Partitions whose leaders tell this node of writes"),
            age: registry.metric("age_seconds", "Longest time since the leader of a watched partition vouched for it"),
            entries: registry.metric("entries", "Items and pages in memory, about"),
            bytes: registry.metric("bytes", "Bytes of items and pages in memory, about"),
        }
    }

    /// Hits and misses of all kinds.
    pub fn reads(&self) -> (u64, u64) {
        let sum = |counters: &[Counter; 3]| counters.iter().map(Counter::get).sum();
        (sum(&self.hits), sum(&self.misses))
    }

    pub fn hit(&self, kind: Kind) {
        self.hits[kind as usize].inc();
    }

    pub fn missed(&self, kind: Kind) {
        self.misses[kind as usize].inc();
    }
}

/// Of a read, as [`KINDS`] names them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Item,
    Query,
    Scan,
}

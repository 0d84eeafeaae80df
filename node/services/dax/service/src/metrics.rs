//! The read cache's Prometheus metrics.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use stator_environment::Register;
use std::sync::atomic::AtomicU64;

/// The values of the `kind` label, one for each type of read.
pub(crate) const KINDS: [&str; 3] = ["item", "query", "scan"];

pub(crate) struct Metrics {
    hits: [Counter; 3],
    misses: [Counter; 3],
    /// Cache misses that waited for an in-flight read of the same key instead of starting their own.
    pub coalesced_misses: Counter,
    /// Cache-miss reads whose result was not cached.
    pub not_cached: Counter,
    pub invalidations: Counter,
    pub watched: Gauge,
    pub age: Gauge<f64, AtomicU64>,
    pub entries: Gauge,
    pub bytes: Gauge,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_accelerator");
        let hits: Family<[(&'static str, &'static str); 1], Counter> =
            registry.metric("hits", "Reads served from the cache");
        let misses: Family<[(&'static str, &'static str); 1], Counter> =
            registry.metric("misses", "Reads that missed the cache");
        Metrics {
            hits: KINDS.map(|kind| hits.get_or_create_owned(&[("kind", kind)])),
            misses: KINDS.map(|kind| misses.get_or_create_owned(&[("kind", kind)])),
            coalesced_misses: registry
                .metric("coalesced_misses", "Cache misses that shared another request's partition read"),
            not_cached: registry
                .metric("loads_not_cached", "Reads whose result was not cached because a write may have made it stale"),
            invalidations: registry
                .metric("invalidations", "Cache invalidations received from the leaders of watched partitions"),
            watched: registry
                .metric("watched_partitions", "Partitions whose leaders send cache invalidations to this node"),
            age: registry.metric("age_seconds", "Age of the oldest cache lease among the watched partitions"),
            entries: registry.metric("entries", "Approximate number of cache entries (items and pages)"),
            bytes: registry.metric("bytes", "Approximate size of the cached items and pages in bytes"),
        }
    }

    /// Returns the total hits and misses over all kinds of reads.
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

/// The type of a read. The variants are in the order of their labels in [`KINDS`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Item,
    Query,
    Scan,
}

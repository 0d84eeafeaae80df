//! What an operator sees of linked regions, by their names, as this node has met them.

use crate::links::Met;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use stator_catalog::Catalog;
use stator_environment::Register;
use std::{collections::BTreeSet, sync::atomic::AtomicU64};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct RegionLabel {
    region: String,
}

pub(crate) struct Metrics {
    up: Family<RegionLabel, Gauge>,
    call_seconds: Family<RegionLabel, Histogram>,
    clock_ahead_seconds: Family<RegionLabel, Gauge<f64, AtomicU64>>,
    forwarded_requests: Family<RegionLabel, Counter>,
    forwarded_requests_failed: Family<RegionLabel, Counter>,
    pub failing_replicas: Gauge,
    /// The names under which something was noted.
    shown: Mutex<BTreeSet<String>>,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_regions");
        let buckets = || Histogram::new(exponential_buckets(0.000_5, 2.0, 14));
        Metrics {
            up: registry.metric("up", "1: the region answers this node; 0: it does not"),
            call_seconds: registry.metric_of(
                "call_seconds",
                "From a question to the region's answer",
                Family::<RegionLabel, Histogram>::new_with_constructor(buckets),
            ),
            clock_ahead_seconds: registry
                .metric("clock_ahead_seconds", "By how much the region's clock is ahead of this node's"),
            forwarded_requests: registry
                .metric("forwarded_requests", "Requests that the region answered, as clients had signed them for it"),
            forwarded_requests_failed: registry
                .metric("forwarded_requests_failed", "Such requests to which it gave no answer"),
            failing_replicas: registry
                .metric("failing_replicas", "Replicas in other regions that do not accept this node's writes"),
            shown: Mutex::default(),
        }
    }

    /// Leaves out regions that are not linked any more.
    pub fn keep(&self, catalog: &Catalog) {
        self.shown.lock().retain(|region| {
            let is_linked = catalog.regions().named(region).is_some();
            if !is_linked {
                let label = RegionLabel { region: region.clone() };
                self.up.remove(&label);
                self.call_seconds.remove(&label);
                self.clock_ahead_seconds.remove(&label);
                self.forwarded_requests.remove(&label);
                self.forwarded_requests_failed.remove(&label);
            }
            is_linked
        });
    }

    /// Counts a client's request that was signed for the region.
    pub fn forwarded(&self, region: &str, is_answered: bool) {
        let requests = if is_answered { &self.forwarded_requests } else { &self.forwarded_requests_failed };
        requests.get_or_create(&RegionLabel { region: region.to_owned() }).inc();
    }

    /// Notes how a meeting went; `None`: there was no answer.
    pub fn note(&self, region: &str, met: Option<&Met>) {
        let label = RegionLabel { region: region.to_owned() };
        self.up.get_or_create(&label).set(met.is_some().into());
        if let Some(met) = met {
            self.call_seconds.get_or_create(&label).observe(met.took.as_secs_f64());
            self.clock_ahead_seconds.get_or_create(&label).set(met.clock_ahead_ms as f64 / 1_000.0);
        }
        self.shown.lock().insert(label.region);
    }
}

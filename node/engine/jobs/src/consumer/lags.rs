//! Lag metrics of each change log consumer, over the partitions that this node leads.

use super::{ConsumerLabel, Runner};
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use stator_environment::Register;
use stator_replica::Backlog;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

/// Update interval of the lag metrics. They are polled because lag grows even when no event occurs.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct LagMetrics {
    seconds: Family<ConsumerLabel, Gauge<f64, AtomicU64>>,
    waiting: Family<ConsumerLabel, Gauge>,
}

impl LagMetrics {
    pub fn new(registry: &mut Registry) -> LagMetrics {
        LagMetrics {
            seconds: registry.metric(
                "lag_seconds",
                "Age of the oldest change that the consumer has not processed, over the partitions that this node \
                 leads; 0 if there is none",
            ),
            waiting: registry.metric(
                "changes_pending",
                "Changes that the consumer has not processed, in the partitions that this node leads",
            ),
        }
    }
}

impl Runner {
    /// Periodically updates the lag metrics until the node stops.
    pub async fn report_lags(self: Arc<Runner>) {
        let environment = self.node.environment();
        let mut totals: BTreeMap<&'static str, Backlog> = BTreeMap::new();
        loop {
            // A consumer that no longer has a partition on this node keeps its time series, with a lag of 0.
            totals.values_mut().for_each(|backlog| *backlog = Backlog::default());
            for replica in self.node.replicas() {
                for (consumer, backlog) in replica.backlogs.by_consumer() {
                    let sum = totals.entry(consumer).or_default();
                    *sum = sum.merge(backlog);
                }
            }
            let now_ms = environment.clock.wall_ms();
            for (consumer, backlog) in &totals {
                let label = ConsumerLabel { consumer };
                self.lags.seconds.get_or_create(&label).set(backlog.age_ms(now_ms) as f64 / 1_000.0);
                self.lags.waiting.get_or_create(&label).set(i64::try_from(backlog.count).unwrap_or(i64::MAX));
            }
            environment.sleep(REPORT_INTERVAL).await;
        }
    }
}

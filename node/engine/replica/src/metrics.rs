//! Metrics of all replicas of a node.

use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};
use stator_commands::capacity::Throttled;
use stator_environment::Register;
use std::collections::BTreeSet;

/// Labels that identify the exceeded capacity. Only tables and indexes with throttled requests get a time series.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
struct ThrottledLabels {
    table: String,
    /// The index name, or an empty string for the table itself.
    index: String,
    /// The reason, as reported in DynamoDB's `ThrottlingReasons`.
    reason: &'static str,
}

/// Metrics aggregated over all replicas of a node, so that thousands of partitions do not create thousands of time
/// series.
pub struct Metrics {
    commands_evaluated: Counter,
    commands_refused_overload: Counter,
    entries_applied: Counter,
    noop_entries: Counter,
    pub(crate) evaluation_restarts: Counter,
    commands_per_entry: Histogram,
    pub(crate) reads_under_lease: Counter,
    pub(crate) reads_by_quorum: Counter,
    pub(crate) commands_prefetched: Counter,
    pub(crate) commands_deferred: Counter,
    pub(crate) reads_from_disk: Counter,
    pub(crate) leaders: Gauge,
    throttled: Family<ThrottledLabels, Counter>,
    /// The label sets in use in `throttled`, tracked separately because a metric family cannot list them.
    throttled_labels: Mutex<BTreeSet<ThrottledLabels>>,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_replica");
        Metrics {
            commands_evaluated: registry.metric("commands_evaluated", "Commands evaluated by leaders on this node"),
            commands_refused_overload: registry.metric(
                "commands_refused_overload",
                "Commands refused because a partition's mailbox was full or a memory limit was reached",
            ),
            entries_applied: registry.metric("entries_applied", "Log entries that were applied and took effect"),
            noop_entries: registry.metric(
                "noop_entries",
                "Log entries applied as no-ops because they were evaluated in another term or depended on a lost entry",
            ),
            evaluation_restarts: registry.metric(
                "evaluation_restarts",
                "Times a leader discarded its in-flight writes, such as after a lost proposal or lost leadership",
            ),
            commands_per_entry: registry.metric_of(
                "commands_per_entry",
                "Commands packed into one log entry",
                Histogram::new([1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0]),
            ),
            reads_under_lease: registry.metric("reads_under_lease", "Strong reads served under the leader's lease"),
            reads_by_quorum: registry
                .metric("reads_by_quorum", "Strong reads that had to confirm leadership with a quorum"),
            commands_prefetched: registry
                .metric("commands_prefetched", "Commands that were delayed while their rows were prefetched from disk"),
            commands_deferred: registry
                .metric("commands_deferred", "Times that a write to a large item was moved to the next batch"),
            reads_from_disk: registry.metric("reads_from_disk", "Reads that needed at least one row from disk"),
            leaders: registry.metric("leaders", "Partitions that this node leads and serves"),
            throttled: registry.metric(
                "commands_throttled",
                "Commands refused because a table or index has no capacity left, by reason",
            ),
            throttled_labels: Mutex::default(),
        }
    }

    pub(crate) fn applied(&self, had_effect: bool, commands: usize) {
        if had_effect {
            self.entries_applied.inc();
            self.commands_per_entry.observe(commands as f64);
        } else {
            self.noop_entries.inc();
        }
    }

    pub(crate) fn evaluated(&self) {
        self.commands_evaluated.inc();
    }

    pub(crate) fn throttled(&self, throttled: &Throttled) {
        let labels = ThrottledLabels {
            table: throttled.table.clone(),
            index: throttled.index.clone().unwrap_or_default(),
            reason: throttled.reason(),
        };
        self.throttled.get_or_create(&labels).inc();
        self.throttled_labels.lock().insert(labels);
    }

    /// Removes the time series of deleted tables, so that the number of series stays bounded.
    pub fn retain_tables(&self, exists: impl Fn(&str) -> bool) {
        self.throttled_labels.lock().retain(|labels| {
            let stays = exists(&labels.table);
            if !stays {
                self.throttled.remove(labels);
            }
            stays
        });
    }

    pub(crate) fn overloaded(&self) {
        self.commands_refused_overload.inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;
    use stator_catalog::CapacityKind;
    use stator_commands::capacity::Limit;

    fn throttled(table: &str) -> Throttled {
        Throttled {
            table: table.to_owned(),
            index: None,
            kind: CapacityKind::Write,
            limit: Limit::Provisioned,
            is_on_demand: false,
            entry: None,
        }
    }

    #[test]
    fn metric_series_of_a_deleted_table_are_removed() {
        let mut registry = Registry::default();
        let metrics = Metrics::new(&mut registry);
        let series_count = || {
            let mut text = String::new();
            encode(&mut text, &registry).expect("writing to a String cannot fail");
            text.lines().filter(|line| line.starts_with("stator_replica_commands_throttled_total{")).count()
        };
        for table in ["orders", "orders", "gone"] {
            metrics.throttled(&throttled(table));
        }
        assert_eq!(series_count(), 2);
        metrics.retain_tables(|table| table == "orders");
        assert_eq!(series_count(), 1);
        metrics.throttled(&throttled("gone"));
        assert_eq!(series_count(), 2, "a recreated table must get a new series");
    }
}

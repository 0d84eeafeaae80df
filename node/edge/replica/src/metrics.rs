//! Metrics of all replicas of a node.

use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};
use stator_environment::Register;
use stator_partition::Throttled;
use std::collections::BTreeSet;

/// The capacity that was exceeded. Only tables and indexes with throttled requests get a series.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
struct ThrottledLabels {
    table: String,
    /// Empty for the table itself.
    index: String,
    /// As in `ThrottlingReasons`.
    reason: &'static str,
}

/// Counters of all replicas of a node together: thousands of partitions must not become thousands of series.
pub struct Metrics {
    commands_evaluated: Counter,
    commands_refused_overload: Counter,
    entries_applied: Counter,
    entries_without_effect: Counter,
    pub(crate) evaluations_begun_anew: Counter,
    commands_per_entry: Histogram,
    pub(crate) reads_under_lease: Counter,
    pub(crate) reads_by_quorum: Counter,
    pub(crate) commands_read_ahead: Counter,
    pub(crate) commands_deferred: Counter,
    pub(crate) reads_from_disk: Counter,
    pub(crate) leaders: Gauge,
    throttled: Family<ThrottledLabels, Counter>,
    /// The labels of `throttled`, as the family itself cannot list them.
    throttled_labels: Mutex<BTreeSet<ThrottledLabels>>,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let registry = registry.sub_registry_with_prefix("stator_replica");
        Metrics {
            commands_evaluated: registry.metric("commands_evaluated", "Commands evaluated by leaders on this node"),
            commands_refused_overload: registry
                .metric("commands_refused_overload", "Commands refused because a partition's mailbox was full"),
            entries_applied: registry.metric("entries_applied", "Log entries applied with effect"),
            entries_without_effect: registry.metric(
                "entries_without_effect",
                "Log entries applied without effect: evaluated in another term, or on top of an entry that was lost",
            ),
            evaluations_begun_anew: registry
                .metric("evaluations_begun_anew", "Times a leader dropped its effects in flight after a lost proposal"),
            commands_per_entry: registry.metric_of(
                "commands_per_entry",
                "Commands packed into one log entry",
                Histogram::new([1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0]),
            ),
            reads_under_lease: registry.metric("reads_under_lease", "Strong reads answered under the lease"),
            reads_by_quorum: registry.metric("reads_by_quorum", "Strong reads that had to ask a quorum"),
            commands_read_ahead: registry
                .metric("commands_read_ahead", "Commands whose turn waited until their rows were read from disk"),
            commands_deferred: registry
                .metric("commands_deferred", "Times that a write to a large item was moved to the next batch"),
            reads_from_disk: registry.metric("reads_from_disk", "Reads that found not all of their rows in memory"),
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
            self.entries_without_effect.inc();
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

    /// Drops the series of deleted tables, so that their number stays bounded.
    pub fn retain_tables(&self, is_there: impl Fn(&str) -> bool) {
        self.throttled_labels.lock().retain(|labels| {
            let stays = is_there(&labels.table);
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
    use stator_partition::{capacity::CapacityKind, throttle::Limit};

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
    fn a_table_that_is_gone_leaves_no_series() {
        let mut registry = Registry::default();
        let metrics = Metrics::new(&mut registry);
        let told = || {
            let mut text = String::new();
            encode(&mut text, &registry).expect("text takes it");
            text.lines().filter(|line| line.starts_with("stator_replica_commands_throttled_total{")).count()
        };
        for table in ["orders", "orders", "gone"] {
            metrics.throttled(&throttled(table));
        }
        assert_eq!(told(), 2);
        metrics.retain_tables(|table| table == "orders");
        assert_eq!(told(), 1);
        metrics.throttled(&throttled("gone"));
        assert_eq!(told(), 2, "a table of that name again");
    }
}

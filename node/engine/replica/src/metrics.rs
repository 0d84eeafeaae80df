//! Metrics of all replicas of a node.

use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};
use stator_commands::capacity::Throttled;
use std::collections::BTreeSet;

/// Labels of a throttled request. Only tables and indexes that have throttled a request get a time series.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
struct ThrottledLabels {
    table: String,
    /// The index name, or an empty string for the table itself.
    index: String,
    /// The reason, as reported in DynamoDB's `ThrottlingReasons`.
    reason: &'static str,
}

stator_environment::metrics! {
    /// Metrics aggregated over all replicas of a node, so that thousands of partitions do not create thousands of time
    /// series.
    pub struct Metrics in "stator_replica" {
        commands_evaluated: Counter => "Commands evaluated by leaders on this node",
        commands_refused_overload: Counter =>
            "Commands refused because a partition's mailbox was full or a memory limit was reached",
        entries_applied: Counter => "Log entries that were applied and took effect",
        noop_entries: Counter =>
            "Log entries applied as no-ops because they were evaluated in another term or depended on a lost entry",
        pub(crate) evaluation_restarts: Counter =>
            "Times a leader discarded its in-flight writes, such as after a lost proposal or lost leadership",
        commands_per_entry: Histogram = Histogram::new([1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0]) =>
            "Commands packed into one log entry",
        pub(crate) reads_under_lease: Counter => "Strong reads served under the leader's lease",
        pub(crate) reads_by_quorum: Counter => "Strong reads that had to confirm leadership with a quorum",
        pub(crate) commands_prefetched: Counter =>
            "Commands that were delayed while their rows were prefetched from disk",
        pub(crate) commands_deferred: Counter => "Times that a write to a large item was moved to the next batch",
        pub(crate) reads_from_disk: Counter => "Reads that needed at least one row from disk",
        pub(crate) leaders: Gauge => "Partitions that this node leads and serves",
        pub(crate) vector_codes_bytes: Gauge => "Memory for the codes with which vector indexes search approximately",
        throttled: Family<ThrottledLabels, Counter> as "commands_throttled" =>
            "Commands refused because a table or index has no capacity left, by reason",
        /// The label sets in use in `throttled`, tracked separately because a metric family cannot list them.
        throttled_labels: Mutex<BTreeSet<ThrottledLabels>>,
    }
}

impl Metrics {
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
    use prometheus_client::{encoding::text::encode, registry::Registry};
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

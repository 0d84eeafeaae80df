//! Counts the messages, events and records that a node has discarded, for its metrics, its log and `stator status`.

use crate::Environment;
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt::{self, Display},
    sync::Arc,
};

/// The most series. A new one displaces the one whose last discard is oldest.
const SERIES_MAX: usize = 1_000;

/// The resource that held a discarded message, and the reason.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Cause {
    /// The kind of resource, such as `topic`.
    pub kind: &'static str,
    pub resource: String,
    /// A word in snake case. `docs/operations/runbook.md` lists them.
    pub reason: &'static str,
}

/// The discards with one cause since the node started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Total {
    pub count: u64,
    /// The time of the last one, in milliseconds since 1970.
    pub last_ms: u64,
}

/// A node's discards. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Discards(Arc<Mutex<BTreeMap<Cause, Total>>>);

impl Discards {
    /// Returns all series, the latest first.
    pub fn totals(&self) -> Vec<(Cause, Total)> {
        let mut all = Vec::from_iter(self.0.lock().clone());
        all.sort_by_key(|(_, total)| Reverse(total.last_ms));
        all
    }
}

impl Environment {
    /// Counts and logs `count` accepted messages that will reach neither their receiver nor a dead-letter queue.
    /// `detail` must not quote them.
    pub fn discard(
        &self,
        (kind, resource): (&'static str, &str),
        reason: &'static str,
        count: u64,
        detail: &dyn Display,
    ) {
        if count == 0 {
            return;
        }
        tracing::warn!(kind, resource, reason, count, %detail, "discarded messages");
        // The encoder of metrics does not escape label values.
        let resource = resource.replace(|one: char| one.is_control() || matches!(one, '"' | '\\'), "_");
        let mut all = self.discards.0.lock();
        let total = all.entry(Cause { kind, resource, reason }).or_default();
        *total = Total { count: total.count + count, last_ms: self.clock.wall_ms() };
        if all.len() > SERIES_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, total)| total.last_ms).map(|(cause, _)| cause.clone())
        {
            all.remove(&oldest);
        }
    }
}

impl Collector for Discards {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.totals();
        fn labels(Cause { kind, resource, reason }: &Cause) -> [(&str, &str); 3] {
            [("kind", kind), ("resource", resource), ("reason", reason)]
        }
        let help = "Messages, events and records that reached neither their receiver nor a dead-letter queue";
        let mut counts = encoder.encode_descriptor("stator_discarded", help, None, MetricType::Counter)?;
        for (cause, total) in &all {
            ConstCounter::new(total.count).encode(counts.encode_family(&labels(cause))?)?;
        }
        // An alert on the counter would miss the first discard, because the series does not exist before it.
        let (name, help) = ("stator_discarded_last_timestamp_seconds", "Time of the last discard");
        let mut times = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (cause, total) in &all {
            ConstGauge::new((total.last_ms / 1_000) as i64).encode(times.encode_family(&labels(cause))?)?;
        }
        Ok(())
    }
}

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

/// The most series of one kind of resource. A new one displaces the one whose last discard is oldest.
const SERIES_PER_KIND_MAX: usize = 200;
/// The time after its last discard for which a series is [recent](Discards::recent).
const RECENT_MS: u64 = 24 * 60 * 60 * 1_000;

/// The resource that held a discarded message, and the reason.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Cause {
    /// The kind of resource, such as `topic`.
    pub kind: String,
    pub resource: String,
    /// A word in snake case. `docs/operations/runbook.md` lists them.
    pub reason: String,
}

impl Cause {
    fn new(parts: [&str; 3]) -> Cause {
        // Neither the encoder of metrics nor `Discards::encode_recent` escapes them.
        let [kind, resource, reason] =
            parts.map(|part| part.replace(|one: char| one.is_control() || matches!(one, '"' | '\\'), "_"));
        Cause { kind, resource, reason }
    }

    /// Returns whether the resource's owner has asked for the discard, by a deletion or by a queue's retention, or
    /// its receiver or a past outage has caused it. An anonymous client must not be able to degrade the health.
    pub fn is_intended(&self) -> bool {
        matches!(&*self.reason, "deleted" | "late" | "slow_client") || self.kind == "queue" && self.reason == "expired"
    }
}

/// The discards with one cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Total {
    pub count: u64,
    /// The part of `count` since the node started.
    pub count_since_start: u64,
    /// The time of the last one, in milliseconds since 1970.
    pub last_ms: u64,
}

impl Total {
    /// Returns the time since the last discard. A time in the future counts alike, as the clock was wrong then.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.abs_diff(self.last_ms)
    }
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

    /// Returns the series with a discard in the last day, the latest first.
    pub fn recent(&self, now_ms: u64) -> Vec<(Cause, Total)> {
        self.totals().into_iter().filter(|(_, total)| total.age_ms(now_ms) < RECENT_MS).collect()
    }

    /// Returns the recent series for [`restore`](Discards::restore), as lines whose fields are separated by tabs.
    pub fn encode_recent(&self, now_ms: u64) -> String {
        let line = |(Cause { kind, resource, reason }, Total { count, last_ms, .. })| {
            format!("{kind}\t{resource}\t{reason}\t{count}\t{last_ms}\n")
        };
        self.recent(now_ms).into_iter().map(line).collect()
    }

    /// Adds the series from before a restart. Skips malformed lines.
    pub fn restore(&self, text: &str) {
        for line in text.lines() {
            if let [kind, resource, reason, count, last_ms] = Vec::from_iter(line.split('\t'))[..]
                && let (Ok(count), Ok(last_ms)) = (count.parse(), last_ms.parse())
            {
                self.add(Cause::new([kind, resource, reason]), Total { count, count_since_start: 0, last_ms });
            }
        }
    }

    fn add(&self, cause: Cause, added: Total) {
        let mut all = self.0.lock();
        if !all.contains_key(&cause) {
            let of_kind = Vec::from_iter(all.iter().filter(|(other, _)| other.kind == cause.kind));
            let oldest = of_kind.iter().min_by_key(|(_, total)| total.last_ms).map(|(oldest, _)| (*oldest).clone());
            if let Some(oldest) = oldest.filter(|_| of_kind.len() >= SERIES_PER_KIND_MAX) {
                all.remove(&oldest);
            }
        }
        let total = all.entry(cause).or_default();
        total.count = total.count.saturating_add(added.count);
        total.count_since_start += added.count_since_start;
        total.last_ms = added.last_ms;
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
        let added = Total { count, count_since_start: count, last_ms: self.clock.wall_ms() };
        self.discards.add(Cause::new([kind, resource, reason]), added);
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
            ConstCounter::new(total.count_since_start).encode(counts.encode_family(&labels(cause))?)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn total(last_ms: u64) -> Total {
        Total { count: 3, count_since_start: 3, last_ms }
    }

    #[test]
    fn restore_keeps_the_series_of_the_last_day_and_skips_damaged_lines() {
        let (old, new, cause) = (Discards::default(), Discards::default(), Cause::new(["topic", "a\tb", "denied"]));
        old.add(Cause::new(["topic", "old", "denied"]), total(0));
        old.add(cause.clone(), total(1));
        new.restore(&format!("topic\tcut\tden\n\0\n{}topic\tc\tdenied\tx\t1", old.encode_recent(RECENT_MS)));
        assert_eq!(new.totals(), [(cause, Total { count_since_start: 0, ..total(1) })]);
    }

    #[test]
    fn new_series_displaces_only_the_oldest_of_its_own_kind() {
        let (discards, topic) = (Discards::default(), Cause::new(["topic", "t", "denied"]));
        discards.add(topic.clone(), total(0));
        for number in 1..=SERIES_PER_KIND_MAX as u64 + 1 {
            discards.add(Cause::new(["schedule", &number.to_string(), "denied"]), total(number));
        }
        let schedule = Cause::new(["schedule", "2", "denied"]);
        assert_eq!(discards.totals()[SERIES_PER_KIND_MAX - 1..], [(schedule, total(2)), (topic, total(0))]);
    }
}

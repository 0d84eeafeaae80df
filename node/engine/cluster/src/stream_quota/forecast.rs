//! Predicts the size of a node's stream records from their recent growth and the times at which shards expire.

use crate::balance::sizes::{Measured, Sizes};
use stator_commands::streams::LocalShard;
use stator_item::TableId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The growth is averaged over this fraction of the retention, which is 15 minutes by default.
const SUSTAINED_DIVISOR: u32 = 96;
/// The same for the recent growth, which is that of 15 seconds by default.
const RECENT_DIVISOR: u32 = 60 * SUSTAINED_DIVISOR;

/// How long stream records stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// The age at which a shard is closed.
    pub rollover_age: Duration,
    /// How long a closed shard stays.
    pub after_closing: Duration,
}

/// The stream records on a node within half of the retention from now, at the present rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Forecast {
    /// Their largest size in that time.
    pub peak_bytes: u64,
    /// The time until they reach the quota, if they do.
    pub full_in: Option<Duration>,
}

impl Retention {
    /// Returns the time at which the shard will be dropped if its stream stays enabled, in milliseconds since 1970.
    pub fn expires_ms(self, local: &LocalShard, now_ms: u64) -> u64 {
        let rolls_ms = local.shard.id.created_ms.saturating_add(self.rollover_age.as_millis() as u64).max(now_ms);
        let closed_ms = local.shard.closed.map_or(rolls_ms, |closed| closed.at_ms);
        closed_ms.saturating_add(self.after_closing.as_millis() as u64)
    }

    pub(super) fn forecast(self, sizes: &Sizes, rate: Rate, quota_bytes: u64, now_ms: u64) -> Forecast {
        let mut expiries = Vec::new();
        for measured in sizes.values() {
            let all_bytes = measured.shards.iter().map(|local| local.bytes).sum::<u64>().max(1);
            let ratio = measured.size.stream_bytes as f64 / all_bytes as f64;
            expiries.extend(measured.shards.iter().map(|local| {
                let left = Duration::from_millis(self.expires_ms(local, now_ms).saturating_sub(now_ms));
                (left, ratio * local.bytes as f64)
            }));
        }
        rate.project(expiries, quota_bytes as f64, self.after_closing / 2)
    }
}

/// Two moving averages of the growth of stream records, in bytes per second.
#[derive(Clone, Copy, Default)]
pub(super) struct Rate {
    sustained: f64,
    recent: f64,
}

impl Rate {
    fn add(&mut self, bytes: f64, elapsed: Duration, retention: Duration) {
        for (average, divisor) in [(&mut self.sustained, SUSTAINED_DIVISOR), (&mut self.recent, RECENT_DIVISOR)] {
            let weight = elapsed.div_duration_f64(retention / divisor).min(1.0);
            *average += weight * (bytes / elapsed.as_secs_f64() - *average);
        }
    }

    /// The sustained rate decides whether the quota is reached, so that a burst causes no warning. The higher rate
    /// decides when, because the sustained one takes minutes to reach that of a new load.
    fn project(self, expiries: Vec<(Duration, f64)>, quota_bytes: f64, horizon: Duration) -> Forecast {
        let forecast = project(expiries.clone(), self.sustained, quota_bytes, horizon);
        let soonest = |_| project(expiries, self.recent.max(self.sustained), quota_bytes, horizon).full_in;
        Forecast { full_in: forecast.full_in.and_then(soonest), ..forecast }
    }
}

/// `expiries` has the time left and the size of every shard. No new record expires within `horizon`.
fn project(mut expiries: Vec<(Duration, f64)>, rate: f64, quota_bytes: f64, horizon: Duration) -> Forecast {
    let mut kept_bytes: f64 = expiries.iter().map(|(_, bytes)| bytes).sum();
    expiries.retain(|(left, _)| *left < horizon);
    expiries.sort_by_key(|(left, _)| *left);
    let mut forecast = Forecast::default();
    for (left, expiring_bytes) in expiries.into_iter().chain([(horizon, 0.0)]) {
        let bytes = kept_bytes + rate * left.as_secs_f64();
        forecast.peak_bytes = forecast.peak_bytes.max(bytes as u64);
        if bytes >= quota_bytes && forecast.full_in.is_none() {
            forecast.full_in = Some(Duration::try_from_secs_f64((quota_bytes - kept_bytes) / rate).unwrap_or_default());
        }
        kept_bytes -= expiring_bytes;
    }
    forecast
}

/// The rates at which writes add to a node's stream records.
#[derive(Default)]
pub(super) struct Growth {
    by_table: BTreeMap<TableId, Rate>,
    last: Option<(Arc<Sizes>, Duration)>,
}

impl Growth {
    /// Adds a measurement, and returns the sum of the tables that still have a stream.
    pub fn update(
        &mut self,
        sizes: &Arc<Sizes>,
        now: Duration,
        retention: Retention,
        has_stream: impl Fn(TableId) -> bool,
    ) -> Rate {
        if let Some((before, at)) = self.last.replace((sizes.clone(), now)).filter(|(_, at)| *at < now) {
            let mut grown: BTreeMap<TableId, f64> = self.by_table.keys().map(|table| (*table, 0.0)).collect();
            // A replica that has just arrived, or whose oldest records have just left, shows no rate of writes.
            let first = |measured: &Measured| measured.shards.first().map(|local| local.first);
            for (partition, after) in sizes.iter() {
                if let Some(before) = before.get(partition).filter(|before| first(before) == first(after)) {
                    let bytes = after.size.stream_bytes as f64 - before.size.stream_bytes as f64;
                    *grown.entry(after.table).or_default() += bytes;
                }
            }
            for (table, bytes) in grown {
                self.by_table.entry(table).or_default().add(bytes, now - at, retention.after_closing);
            }
        }
        self.by_table.retain(|table, _| has_stream(*table));
        let sum = |average: fn(&Rate) -> f64| self.by_table.values().map(average).sum::<f64>().max(0.0);
        Rate { sustained: sum(|rate| rate.sustained), recent: sum(|rate| rate.recent) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Projects shards given as hours left and bytes, with a quota of 100,000 bytes and one new byte a second.
    fn full_in_s(shards: &[(u32, f64)]) -> Option<u64> {
        let expiries = shards.iter().map(|(hours, bytes)| (*hours * HOUR, *bytes)).collect();
        project(expiries, 1.0, 100_000.0, 12 * HOUR).full_in.map(|left| left.as_secs())
    }

    #[test]
    fn quota_is_predicted_to_be_reached_unless_enough_records_expire_first() {
        assert_eq!(full_in_s(&[(20, 50_000.0)]), None, "it is reached only after the horizon");
        assert_eq!(full_in_s(&[(20, 90_000.0)]), Some(10_000));
        assert_eq!(full_in_s(&[(2, 10_000.0), (20, 80_000.0)]), Some(20_000));
        assert_eq!(full_in_s(&[(20, 120_000.0)]), Some(0));
        let steady: Vec<_> = (1..=6).map(|number| (4 * number, 14_000.0)).collect();
        assert_eq!(full_in_s(&steady), None, "a steady load at 99% of the quota fits");
    }

    #[test]
    fn new_load_is_extrapolated_at_its_own_rate_unless_it_was_a_short_burst() {
        let full_in_s = |load_seconds, quota_bytes| {
            let mut rate = Rate::default();
            (0..load_seconds).for_each(|_| rate.add(1_000.0, Duration::from_secs(1), 24 * HOUR));
            rate.project(Vec::new(), quota_bytes, 12 * HOUR).full_in.map(|left| left.as_secs())
        };
        assert!(matches!(full_in_s(60, 1e6), Some(1_000..1_100)));
        assert_eq!(full_in_s(10, 1e6), None);
    }

    #[test]
    fn full_quota_without_growth_is_reached_now() {
        let forecast = project(vec![(HOUR, 100.0)], 0.0, 100.0, 12 * HOUR);
        assert_eq!(forecast, Forecast { peak_bytes: 100, full_in: Some(Duration::ZERO) });
    }
}

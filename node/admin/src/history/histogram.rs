//! Latency histograms as lists of counts, in the layout of `Counts` in `proto/stator/history.proto`.

use prometheus_client::{encoding::text::encode_registry, metrics::histogram::Histogram, registry::Registry};
use stator_proto::console::Latency;

/// The number of buckets. The last one starts at 13 seconds.
pub(super) const BUCKETS: usize = 20;
/// The end of the first bucket, in microseconds.
const FIRST_BOUND_US: f64 = 50.0;

/// Returns the counts of a Prometheus histogram of seconds. Each of its bounds must be the end of a bucket here. Values
/// above its last bound are counted in the following bucket.
pub(super) fn read(histogram: &Histogram) -> Vec<u64> {
    // The library reveals the buckets of a histogram only to its encoders.
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register("latency", "", histogram.clone());
    if let Err(error) = encode_registry(&mut text, &registry) {
        tracing::warn!(%error, "cannot read a latency histogram for the console");
    }
    let (mut counts, mut bucket, mut below) = (vec![0_u64; BUCKETS], 0_usize, 0_u64);
    for (bound, cumulative) in text.lines().filter_map(parse_bucket) {
        let index = if bound.is_finite() { (bound * 1e6 / FIRST_BOUND_US).log2().round() as usize } else { bucket + 1 };
        bucket = index.min(BUCKETS - 1);
        counts[bucket] += cumulative.saturating_sub(below);
        below = cumulative;
    }
    counts
}

/// Parses a line such as `latency_bucket{le="0.0001"} 7` into the bound and the cumulative count.
fn parse_bucket(line: &str) -> Option<(f64, u64)> {
    let (bound, count) = line.strip_prefix("latency_bucket{le=\"")?.split_once("\"} ")?;
    Some((bound.parse().ok()?, count.parse().ok()?))
}

/// Adds `counts` to `sum`. Ignores buckets beyond [`BUCKETS`].
pub(super) fn add(sum: &mut Vec<u64>, counts: &[u64]) {
    sum.resize(sum.len().max(counts.len().min(BUCKETS)), 0);
    for (sum, count) in sum.iter_mut().zip(counts) {
        *sum = sum.saturating_add(*count);
    }
}

/// Returns the counts that were added between two readings, without trailing zeros.
pub(super) fn difference(now: &[u64], before: &[u64]) -> Vec<u64> {
    let added = |bucket: usize| now[bucket].saturating_sub(before.get(bucket).copied().unwrap_or(0));
    let length = (0..now.len()).rfind(|bucket| added(*bucket) > 0).map_or(0, |last| last + 1);
    (0..length).map(added).collect()
}

pub(super) fn total(counts: &[u64]) -> u64 {
    counts.iter().copied().fold(0, u64::saturating_add)
}

/// Returns the percentiles, or `None` if the histogram is empty.
pub(super) fn latency(counts: &[u64]) -> Option<Latency> {
    Some(Latency { p50_us: quantile_us(counts, 0.5)?, p99_us: quantile_us(counts, 0.99)? })
}

/// Estimates a quantile by linear interpolation within its bucket, as Prometheus's `histogram_quantile` does.
fn quantile_us(counts: &[u64], quantile: f64) -> Option<u64> {
    let mut rank = total(counts) as f64 * quantile;
    let (mut start_us, mut end_us) = (0.0, FIRST_BOUND_US);
    for count in counts.iter().map(|count| *count as f64) {
        if count > 0.0 && rank <= count {
            let estimate_us: f64 = start_us + (end_us - start_us) * rank / count;
            return Some(estimate_us.round() as u64);
        }
        rank -= count;
        (start_us, end_us) = (end_us, end_us * 2.0);
    }
    None
}

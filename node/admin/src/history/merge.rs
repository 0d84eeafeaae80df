//! Merges the samples of several nodes. Samples that the request did not select are ignored, which bounds the result.

use super::{HEAT_MAP_INTERVAL_MS, METRICS_INTERVAL_MS, histogram};
use stator_cluster::history::HEAT_MAP_RANGES;
use stator_proto::{
    console::{HeatMapSample, MetricsSample},
    history::{Counts, SamplesReply, SamplesRequest},
};
use std::collections::BTreeMap;

/// Adds up the counts of each interval. Percentiles are taken from the sum, because they cannot be merged themselves.
pub(super) fn metrics(replies: &[SamplesReply], request: &SamplesRequest) -> Vec<MetricsSample> {
    let mut sums: BTreeMap<u64, Counts> = BTreeMap::new();
    let samples = replies.iter().flat_map(|reply| &reply.counts);
    for sample in samples.filter(|sample| is_selected(sample.end_ms, request, METRICS_INTERVAL_MS)) {
        let Some(counts) = &sample.counts else { continue };
        let sum = sums.entry(sample.end_ms).or_default();
        histogram::add(&mut sum.read_histogram, &counts.read_histogram);
        histogram::add(&mut sum.write_histogram, &counts.write_histogram);
        histogram::add(&mut sum.sync_histogram, &counts.sync_histogram);
        sum.errors = sum.errors.saturating_add(counts.errors);
        sum.throttles = sum.throttles.saturating_add(counts.throttles);
        sum.cache_hits = sum.cache_hits.saturating_add(counts.cache_hits);
        sum.cache_misses = sum.cache_misses.saturating_add(counts.cache_misses);
    }
    let summarize = |(end_ms, sum): (u64, Counts)| MetricsSample {
        end_ms,
        reads: histogram::total(&sum.read_histogram),
        writes: histogram::total(&sum.write_histogram),
        errors: sum.errors,
        throttles: sum.throttles,
        read_latency: histogram::latency(&sum.read_histogram),
        write_latency: histogram::latency(&sum.write_histogram),
        sync_latency: histogram::latency(&sum.sync_histogram),
        cache_hits: sum.cache_hits,
        cache_misses: sum.cache_misses,
    };
    sums.into_iter().map(summarize).collect()
}

/// Adds up the load of each interval and token range.
pub(super) fn heat_map(replies: &[SamplesReply], request: &SamplesRequest) -> Vec<HeatMapSample> {
    let mut sums: BTreeMap<u64, Vec<f32>> = BTreeMap::new();
    let samples = replies.iter().flat_map(|reply| &reply.loads);
    for sample in samples.filter(|sample| is_selected(sample.end_ms, request, HEAT_MAP_INTERVAL_MS)) {
        let sum = sums.entry(sample.end_ms).or_insert_with(|| vec![0.0; HEAT_MAP_RANGES]);
        for (sum, load) in sum.iter_mut().zip(&sample.load) {
            // `max` also replaces NaN, and `min` infinity.
            *sum = (*sum + load.max(0.0)).min(f32::MAX);
        }
    }
    sums.into_iter().map(|(end_ms, load)| HeatMapSample { end_ms, load }).collect()
}

fn is_selected(end_ms: u64, request: &SamplesRequest, interval_ms: u64) -> bool {
    request.after_ms < end_ms && end_ms <= request.until_ms && end_ms.is_multiple_of(interval_ms)
}

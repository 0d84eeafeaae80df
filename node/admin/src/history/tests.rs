use super::{
    HEAT_MAP_INTERVAL_MS, History, METRICS_INTERVAL_MS, RETENTION_MS, TABLES_PER_SAMPLE_MAX, TableLoads,
    finished_intervals,
    histogram::{self, BUCKETS},
    merge,
    ring::Ring,
    sampler::{busiest_tables, interval_to_sample},
};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use proptest::{collection::vec, prelude::*};
use stator_cluster::history::{HEAT_MAP_RANGES, LoadByToken};
use stator_item::TableId;
use stator_proto::{
    console::Latency,
    history::{Counts, CountsSample, LoadSample, SamplesReply, SamplesRequest},
};
use stator_storage::LogMetrics;
use std::time::Duration;

const FIRST_MINUTE: SamplesRequest = SamplesRequest { after_ms: 0, until_ms: 60_000, table_id: None };

fn reads_at(end_ms: u64, read_histogram: Vec<u64>) -> SamplesReply {
    let counts = Some(Counts { read_histogram, errors: 1, ..Counts::default() });
    SamplesReply { counts: vec![CountsSample { end_ms, counts }], loads: Vec::new() }
}

#[test]
fn read_maps_the_buckets_of_the_log_and_the_gateway_to_one_layout() {
    let (log, gateway) = (LogMetrics::default().sync_seconds, Histogram::new(exponential_buckets(0.000_1, 2.0, 18)));
    for seconds in [0.000_01, 0.000_15, 0.000_19, 0.003, 100.0] {
        log.observe(seconds);
        gateway.observe(seconds);
    }
    let used = |source: &Histogram| -> Vec<(usize, u64)> {
        histogram::read(source).into_iter().enumerate().filter(|(_, count)| *count > 0).collect()
    };
    assert_eq!(used(&log), [(0, 1), (2, 2), (6, 1), (18, 1)]);
    assert_eq!(used(&gateway), [(1, 1), (2, 2), (6, 1), (19, 1)]);
}

#[test]
fn latency_interpolates_within_a_bucket_and_is_absent_without_events() {
    assert_eq!(histogram::latency(&[0, 0, 100]), Some(Latency { p50_us: 150, p99_us: 199 }));
    assert_eq!(histogram::latency(&[0, 0]), None);
}

#[test]
fn merged_metrics_take_percentiles_from_the_sum_and_ignore_unselected_samples() {
    let mut replies = vec![reads_at(5_000, vec![0, 98]), reads_at(5_000, vec![0, 0, 0, 0, 2])];
    replies.extend([0, 5_001, 65_000].map(|end_ms| reads_at(end_ms, vec![1])));
    let samples = merge::metrics(&replies, &FIRST_MINUTE);
    assert_eq!(samples.len(), 1);
    assert_eq!((samples[0].end_ms, samples[0].reads, samples[0].writes, samples[0].errors), (5_000, 100, 0, 2));
    assert_eq!(samples[0].read_latency, Some(Latency { p50_us: 76, p99_us: 600 }));
}

#[test]
fn merged_heat_map_adds_the_nodes_and_tolerates_malformed_loads() {
    let reply = |load: Vec<f32>| SamplesReply { counts: Vec::new(), loads: vec![LoadSample { end_ms: 10_000, load }] };
    let samples = merge::heat_map(&[reply(vec![1.0; 100]), reply(vec![2.0, f32::NAN, -5.0])], &FIRST_MINUTE);
    assert_eq!((samples.len(), samples[0].load.len()), (1, HEAT_MAP_RANGES));
    assert_eq!(samples[0].load[..3], [3.0, 1.0, 1.0]);
}

#[test]
fn interval_is_sampled_once_and_only_near_its_end() {
    assert_eq!(interval_to_sample(9_999, 5_000), Some(10_000));
    assert_eq!(interval_to_sample(10_000, 10_000), None);
    assert_eq!(interval_to_sample(11_000, 5_000), Some(10_000));
    assert_eq!(interval_to_sample(11_001, 5_000), None);
    assert_eq!(interval_to_sample(10_000, 900_000), Some(10_000), "the clock has jumped back");
}

#[test]
fn interval_is_reported_only_after_the_slowest_node_has_sampled_it() {
    // The slowest node samples a second late, by a clock that is a second behind.
    assert_eq!(finished_intervals(0, 12_000, METRICS_INTERVAL_MS).until_ms, 5_000);
    assert_eq!(finished_intervals(0, 12_500, METRICS_INTERVAL_MS).until_ms, 10_000);
    assert_eq!(finished_intervals(0, RETENTION_MS + 12_500, METRICS_INTERVAL_MS).after_ms, 10_000);
}

#[test]
fn heat_map_sample_adds_the_replicas_of_a_table_and_keeps_the_busiest_tables() {
    let replicas = (1..=40_u8).chain([40]).map(|id| (TableId(id.into()), [f32::from(id) * 10.0; HEAT_MAP_RANGES]));
    let history = History::new(&LogMetrics::default());
    history.loads.lock().push(10_000, busiest_tables(replicas, Duration::from_secs(10)));
    let load_of = |id: u64| {
        let reply = history.read(&SamplesRequest { table_id: Some(id), ..FIRST_MINUTE });
        reply.loads.first().map(|sample| sample.load[0])
    };
    assert_eq!([40, 9, 8].map(load_of), [Some(80.0), Some(9.0), None]);
}

#[test]
fn full_history_takes_at_most_4_mib() {
    // A ring's capacity may be twice its length.
    let counts = 2 * size_of::<(u64, Counts)>() + 3 * BUCKETS * size_of::<u64>();
    let loads = 2 * size_of::<(u64, TableLoads)>() + TABLES_PER_SAMPLE_MAX * size_of::<(TableId, LoadByToken)>();
    let bytes = RETENTION_MS / METRICS_INTERVAL_MS * counts as u64 + RETENTION_MS / HEAT_MAP_INTERVAL_MS * loads as u64;
    assert!(bytes <= 4 << 20, "{bytes}");
}

proptest! {
    #[test]
    fn ring_keeps_the_last_hour_in_order_when_the_clock_jumps(ends in vec(1..40_u64, 1..30), after in 0..40_u64) {
        let step_ms = RETENTION_MS / 12;
        let (mut ring, mut model) = (Ring::<usize>::default(), Vec::<(u64, usize)>::new());
        for (number, end_ms) in ends.into_iter().map(|end| end * step_ms).enumerate() {
            ring.push(end_ms, number);
            model.retain(|(kept_ms, _)| *kept_ms < end_ms && *kept_ms + RETENTION_MS > end_ms);
            model.push((end_ms, number));
        }
        let (after_ms, until_ms) = (after * step_ms, (after + 8) * step_ms);
        model.retain(|(end_ms, _)| after_ms < *end_ms && *end_ms <= until_ms);
        let found: Vec<_> = ring.range(after_ms, until_ms).map(|(end_ms, number)| (end_ms, *number)).collect();
        prop_assert_eq!(found, model);
    }

    #[test]
    fn difference_returns_the_added_counts(before in vec(0..3_u64, 0..20), mut added in vec(0..3_u64, 0..20)) {
        let mut now = before.clone();
        histogram::add(&mut now, &added);
        while added.last() == Some(&0) {
            added.pop();
        }
        prop_assert_eq!(histogram::difference(&now, &before), added);
    }

    #[test]
    fn merged_metrics_have_ordered_percentiles_for_any_counts(nodes in vec(vec(any::<u64>(), 0..40), 1..4)) {
        let replies: Vec<SamplesReply> = nodes.into_iter().map(|counts| reads_at(5_000, counts)).collect();
        let samples = merge::metrics(&replies, &FIRST_MINUTE);
        prop_assert_eq!(samples[0].read_latency.is_some(), samples[0].reads > 0);
        let latency = samples[0].read_latency.unwrap_or_default();
        prop_assert!(latency.p50_us <= latency.p99_us && latency.p99_us <= 50_u64 << (BUCKETS - 1));
    }
}
